//! Examples of what exactly-once guarantees to producers and consumers.

use kuorum_protocol::Sequence;
use kuorum_protocol::messages::fetch::FetchRequest;
use kuorum_protocol::record::{BatchBuilder, Codec, batches};

use super::*;
use crate::testing::fetch;
use crate::testing::{batch, fetch_request, follower_fetch};

/// The result of a consumer's fetch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Read {
    /// Where each batch begins.
    pub offsets: Vec<i64>,
    /// The next offset to fetch.
    pub next: i64,
    /// The producer id and first offset of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
}

impl Fixture {
    pub(super) async fn read(&self, from: i64, committed: bool) -> Read {
        let request = FetchRequest {
            isolation_level: committed.into(),
            ..fetch_request("orders", 0, from)
        };
        let answer = self.ask(&request, 12).await;
        let partition = &answer.responses[0].partitions[0];
        let records = partition.records.as_deref().unwrap_or_default();
        let read: Vec<_> = batches(records)
            .map(|batch| batch.expect("whole"))
            .collect();
        let aborted = partition.aborted_transactions.iter().flatten();
        Read {
            offsets: read.iter().map(|batch| batch.base_offset().0).collect(),
            next: read.last().map_or(from, |batch| batch.next_offset().0),
            aborted: aborted
                .map(|aborted| (aborted.producer_id, aborted.first_offset))
                .collect(),
        }
    }

    /// Fetches from this offset as the follower. Returns whether there are records, and the high
    /// watermark.
    async fn follow(&self, from: i64) -> (bool, i64) {
        let answer = fetch(&self.broker.internal(), follower_fetch(from), 15).await;
        let partition = &answer.responses[0].partitions[0];
        let is_more = partition.records.as_ref().is_some_and(|it| !it.is_empty());
        (is_more, partition.high_watermark)
    }
}

fn nothing(at: i64) -> Read {
    Read {
        offsets: vec![],
        next: at,
        aborted: vec![],
    }
}

/// A producer sends its last batch twice, as if the response had been lost. The batch must be
/// stored once if it has a sequence number, and twice if it has none.
#[tokio::test]
async fn a_retried_record_with_a_sequence_is_stored_once() {
    for (is_numbered, offsets) in [(true, [0, 1, 1]), (false, [0, 1, 2])] {
        let fixture = Fixture::open().await;
        let producer = fixture.init(asks(None, 0), 4).await;
        for (sequence, offset) in [5, 6, 6].into_iter().zip(offsets) {
            let mut record = BatchBuilder::new(Codec::None);
            if is_numbered {
                let id = ProducerId(producer.producer_id);
                record = record.producer(id, ProducerEpoch(0), Sequence(sequence));
            }
            let now = fixture.broker.services.clock.now().wall;
            let record = record.push(now, None, Some(b"Rp50,000"), &[]).build();
            let told = fixture.write_at(None, record, -1, 12).await;
            assert_eq!(told, (ErrorCode::None, offset), "{is_numbered}");
        }
        let there = fixture.read(0, true).await.offsets.len();
        assert_eq!(there, if is_numbered { 2 } else { 3 });
    }
}

/// A `read_committed` consumer sees a transaction only once its commit marker is below the high
/// watermark. The transaction's records are at offsets 200 and 201, and its marker is at 202.
#[tokio::test]
async fn a_transaction_is_read_when_its_marker_is_below_the_high_watermark() {
    let orders = Topic {
        replicas: &[1, 2],
        ..Topic::default()
    };
    let fixture = Fixture::with(vec![orders, topic("__transaction_state")]).await;
    let before = batch(&["x"; 200]);
    assert_eq!(fixture.write_at(None, before, 1, 12).await.1, 0);
    let me = fixture.producer().await;
    for (sequence, offset) in [(0, 200), (1, 201)] {
        let record = fixture.batch(me, sequence);
        let told = fixture.write_at(Some(ID), record, 1, 12).await;
        assert_eq!(told, (ErrorCode::None, offset));
    }
    while fixture.follow(202).await.1 < 202 {}
    assert_eq!(fixture.read(200, true).await, nothing(200));
    assert_eq!(fixture.read(200, false).await.offsets, [200, 201]);

    assert_eq!(fixture.end(me, true, 5).await.0, 0);
    let replicated = async {
        while !fixture.follow(202).await.0 {}
        assert_eq!(fixture.read(200, true).await, nothing(200), "one has it");
        while fixture.follow(203).await.1 < 203 {}
    };
    let (marked, ()) = tokio::join!(fixture.mark(next(me), 2), replicated);
    assert_eq!(marked, ErrorCode::None);
    let read = Read {
        offsets: vec![200, 201, 202],
        next: 203,
        aborted: vec![],
    };
    assert_eq!(fixture.read(200, true).await, read);
}
