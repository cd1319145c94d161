//! Which producers are rejected, and with which error.

use kuorum_protocol::Sequence;
use kuorum_protocol::record::{BatchBuilder, Codec};

use super::*;

/// A producer's request, with its version.
#[derive(Clone, Copy, Debug)]
enum Asks {
    Begin(i16),
    Add(i16),
    AddOffsets(i16),
    End(i16),
    Write(i16),
}

impl Fixture {
    async fn hears(&self, what: Asks, id: &str, who: Producer) -> ErrorCode {
        let code = match what {
            Asks::Begin(version) => {
                let request = InitProducerIdRequest {
                    producer_id: who.id.0,
                    producer_epoch: who.epoch.0,
                    ..asks(Some(id), 60_000)
                };
                self.init(request, version).await.error_code
            }
            Asks::Add(version) => self.add_to(id, who, orders(&[0]), version).await[0],
            Asks::AddOffsets(version) => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id: id.to_owned(),
                    producer_id: who.id.0,
                    producer_epoch: who.epoch.0,
                    group_id: "billing".to_owned(),
                };
                self.ask(&request, version).await.error_code
            }
            Asks::End(version) => self.end_of(id, who, true, version).await.0,
            Asks::Write(version) => {
                return self.write(Some(id), self.batch(who, 0), version).await;
            }
        };
        code.into()
    }
}

#[tokio::test]
async fn a_fenced_producer_gets_the_error_for_its_version() {
    use Asks::{Add, AddOffsets, Begin, End, Write};
    use ErrorCode::{
        InvalidProducerEpoch as Late, InvalidProducerIdMapping as Stranger, None as Fine,
        ProducerFenced as Fenced,
    };
    let fixture = Fixture::open().await;
    fixture.producer().await;
    let me = fixture.producer().await;
    let in_epoch = |epoch| Producer {
        epoch: ProducerEpoch(epoch),
        ..me
    };
    let other = Producer {
        id: ProducerId(me.id.0 + 1),
        ..me
    };
    // Each row is a request with its version, and the expected results for four senders: one with
    // an unknown transactional id, one with another producer id, one with an older epoch, and one
    // with a newer epoch.
    for (what, expected) in [
        (Begin(3), [Fine, Late, Late, Late]),
        (Begin(4), [Fine, Fenced, Fenced, Fenced]),
        (Add(1), [Stranger, Stranger, Late, Late]),
        (Add(2), [Stranger, Stranger, Fenced, Fenced]),
        (AddOffsets(1), [Stranger, Stranger, Late, Late]),
        (AddOffsets(2), [Stranger, Stranger, Fenced, Fenced]),
        (End(1), [Stranger, Stranger, Late, Late]),
        (End(2), [Stranger, Stranger, Fenced, Fenced]),
        (End(5), [Stranger, Stranger, Fenced, Fenced]),
        (Write(10), [Stranger, Stranger, Late, Late]),
        (Write(12), [Stranger, Stranger, Late, Late]),
    ] {
        let unknown = format!("nobody's, {what:?}");
        let found = [
            fixture.hears(what, &unknown, me).await,
            fixture.hears(what, ID, other).await,
            fixture.hears(what, ID, in_epoch(me.epoch.0 - 1)).await,
            fixture.hears(what, ID, in_epoch(me.epoch.0 + 1)).await,
        ];
        assert_eq!(found, expected, "{what:?}");
    }
    assert_eq!(fixture.state().await, "Empty");
    assert_eq!(fixture.ends(), (0, 0));
}

#[tokio::test]
async fn an_invalid_request_is_rejected_even_by_a_broker_that_is_not_the_coordinator() {
    let timeout = ErrorCode::InvalidTransactionTimeout;
    for (coordinator, sensible) in [(1, ErrorCode::None), (2, ErrorCode::NotCoordinator)] {
        let state = Topic {
            replicas: &[coordinator],
            ..topic("__transaction_state")
        };
        let fixture = Fixture::with(vec![state]).await;
        for (request, expected) in [
            (asks(Some(ID), 900_000), sensible),
            (asks(Some(""), 1000), ErrorCode::InvalidRequest),
            (asks(Some(ID), -1), timeout),
            (asks(Some(ID), 0), timeout),
            (asks(Some(ID), 900_001), timeout),
            (
                InitProducerIdRequest {
                    producer_id: 1000,
                    ..asks(Some(ID), 1000)
                },
                ErrorCode::InvalidRequest,
            ),
        ] {
            let answer = fixture.init(request.clone(), 4).await;
            let found = ErrorCode::from(answer.error_code);
            assert_eq!(found, expected, "{request:?}, by broker {coordinator}");
        }
    }
}

#[tokio::test]
async fn a_second_producer_aborts_what_the_first_began_and_fences_it() {
    let fixture = Fixture::open().await;
    fixture.broker.start_marker_sender();
    let first = fixture.producer().await;
    let written = fixture.write(Some(ID), fixture.batch(first, 0), 12).await;
    assert_eq!(written, ErrorCode::None);
    let second = fixture.producer().await;
    assert_eq!((second.id, second.epoch.0), (first.id, first.epoch.0 + 2));
    assert_eq!(fixture.ends(), (2, 2), "a record and its marker");
    for (what, expected) in [
        (Asks::Write(12), ErrorCode::InvalidProducerEpoch),
        (Asks::Add(3), ErrorCode::ProducerFenced),
        (Asks::End(5), ErrorCode::ProducerFenced),
        (Asks::Begin(5), ErrorCode::ProducerFenced),
    ] {
        assert_eq!(fixture.hears(what, ID, first).await, expected, "{what:?}");
    }
    let written = fixture.write(Some(ID), fixture.batch(second, 0), 12).await;
    assert_eq!(written, ErrorCode::None);
    assert_eq!(fixture.end(second, true, 5).await.0, 0);
    fixture.until("CompleteCommit").await;
    let read = fixture.read(0, true).await;
    assert_eq!(read.offsets, [0, 1, 2, 3]);
    assert_eq!(read.aborted, [(first.id.0, 0)], "only the first one's");
}

#[tokio::test]
async fn a_producer_with_an_open_transaction_cannot_write_outside_it() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    let begun = fixture.write(Some(ID), fixture.batch(me, 0), 12).await;
    assert_eq!(begun, ErrorCode::None);
    let plain = BatchBuilder::new(Codec::None)
        .producer(me.id, me.epoch, Sequence(1))
        .push(
            fixture.broker.services.clock.now().wall,
            None,
            Some(b"v"),
            &[],
        )
        .build();
    for version in [10, 11, 12] {
        let told = fixture.write(Some(ID), plain.clone(), version).await;
        assert_eq!(told, ErrorCode::InvalidTxnState, "{version}");
    }
    assert_eq!(fixture.ends(), (1, 0));
}
