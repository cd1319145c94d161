//! Transactional writes at the partition leader.

use bytes::Bytes;
use kuorum_metadata::MetadataRecord;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::Sequence;
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use kuorum_protocol::record::{BatchBuilder, Codec};

use super::*;
use crate::api::handlers::log::write_txn_markers::write_txn_markers;
use crate::api::reply::Reply;
use crate::testing::{ME, mirror_link, mirror_topic, topic_id};

impl Fixture {
    pub(super) fn batch(&self, who: Producer, sequence: i32) -> Bytes {
        BatchBuilder::new(Codec::None)
            .producer(who.id, who.epoch, Sequence(sequence))
            .transactional()
            .push(self.broker.services.clock.now().wall, None, Some(b"v"), &[])
            .build()
    }

    /// Writes a batch to `orders`, and returns the error code.
    pub(super) async fn write(&self, id: Option<&str>, batch: Bytes, version: i16) -> ErrorCode {
        self.write_at(id, batch, -1, version).await.0
    }

    /// Writes a batch to `orders` with these `acks`, and returns the error code and the batch's
    /// offset.
    pub(super) async fn write_at(
        &self,
        id: Option<&str>,
        batch: Bytes,
        acks: i16,
        version: i16,
    ) -> (ErrorCode, i64) {
        let request = ProduceRequest {
            transactional_id: id.map(str::to_owned),
            acks,
            timeout_ms: 10_000,
            topic_data: vec![TopicProduceData {
                name: "orders".to_owned(),
                topic_id: topic_id("orders").0,
                partition_data: vec![PartitionProduceData {
                    index: 0,
                    records: Some(batch),
                }],
            }],
        };
        let answer = self.ask(&request, version).await;
        let partition = &answer.responses[0].partition_responses[0];
        (partition.error_code.into(), partition.base_offset)
    }

    /// Writes the marker as the coordinator would.
    pub(super) async fn mark(&self, who: Producer, transaction_version: i8) -> ErrorCode {
        let marker = WritableTxnMarker {
            producer_id: who.id.0,
            producer_epoch: who.epoch.0,
            transaction_result: true,
            topics: vec![WritableTxnMarkerTopic {
                name: "orders".to_owned(),
                partition_indexes: vec![0],
            }],
            coordinator_epoch: 0,
            transaction_version,
        };
        let request = WriteTxnMarkersRequest {
            markers: vec![marker],
        };
        let answer = write_txn_markers(&self.broker.internal(), request, 2).await;
        let Reply::Later(answer) = answer else {
            panic!("the replicas are waited for");
        };
        let answer = answer.await;
        answer.markers[0].topics[0].partitions[0].error_code.into()
    }

    /// Where the log of `orders` ends, and up to where it may be read.
    pub(super) fn ends(&self) -> (i64, i64) {
        let replicas = &self.broker.services.replicas;
        let hosted = replicas.get(topic_id("orders"), 0).expect("it is here");
        hosted.with(|it, _| (it.log().end_offset().0, it.last_stable_offset().0))
    }
}

/// The leader must accept a transaction's first batch only if the coordinator confirms it. The
/// cases vary the Produce version, the transactional id, and whether the client has added the
/// partition to the transaction.
#[tokio::test]
async fn a_leader_asks_the_coordinator_before_a_transaction_begins() {
    use ErrorCode::{
        InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState, None as Fine,
        TransactionAbortable, TransactionalIdAuthorizationFailed,
    };
    let rows = [
        ("added", 11, true, Some(ID), (0, 0), Fine),
        ("not added", 10, false, Some(ID), (0, 0), InvalidTxnState),
        (
            "not added",
            11,
            false,
            Some(ID),
            (0, 0),
            TransactionAbortable,
        ),
        ("the leader adds it", 12, false, Some(ID), (0, 0), Fine),
        (
            "another's id",
            12,
            false,
            Some(ID),
            (1, 0),
            InvalidProducerIdMapping,
        ),
        (
            "of before",
            12,
            false,
            Some(ID),
            (0, -1),
            InvalidProducerEpoch,
        ),
        (
            "whose?",
            12,
            false,
            None,
            (0, 0),
            TransactionalIdAuthorizationFailed,
        ),
    ];
    for (name, version, is_added, id, (other, older), expected) in rows {
        let fixture = Fixture::open().await;
        fixture.producer().await;
        let me = fixture.producer().await;
        if is_added {
            assert_eq!(fixture.add(me, &[0], 3).await, [0]);
        }
        let who = Producer {
            id: ProducerId(me.id.0 + other),
            epoch: ProducerEpoch(me.epoch.0 + older),
        };
        let found = fixture.write(id, fixture.batch(who, 0), version).await;
        assert_eq!(found, expected, "{name}, version {version}");
        let is_written = expected == Fine;
        assert_eq!(fixture.ends(), (is_written.into(), 0), "{name}");
        let state = ["Empty", "Ongoing"][usize::from(is_written)];
        assert_eq!(fixture.state().await, state, "{name}");
        // Later batches of an open transaction are not verified again. This one must succeed,
        // although its unknown transactional id would fail a verification.
        if is_written {
            let next = fixture.batch(who, 1);
            assert_eq!(fixture.write(Some("nobody"), next, version).await, Fine);
        }
    }
}

/// KAFKA-14884, KAFKA-19999: a late batch must not open a hanging transaction, and a repeated
/// marker must not end a later one.
#[tokio::test]
async fn late_batches_and_markers_change_nothing() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    let first = fixture.batch(me, 0);
    let fine = ErrorCode::None;
    assert_eq!(fixture.write(Some(ID), first.clone(), 12).await, fine);
    assert_eq!(fixture.ends(), (1, 0));
    let (error, epoch) = fixture.end(me, true, 5).await;
    assert_eq!((error, epoch), (0, me.epoch.0 + 1));
    let next = next(me);
    assert_eq!(fixture.mark(next, 2).await, fine);
    assert_eq!(fixture.ends(), (2, 2));
    let late = fixture.write(Some(ID), fixture.batch(me, 1), 12).await;
    assert_eq!(late, ErrorCode::InvalidProducerEpoch);
    assert_eq!(fixture.mark(next, 2).await, fine);
    assert_eq!(fixture.ends(), (2, 2));
}

#[tokio::test]
async fn older_clients_may_be_trusted() {
    let fixture = Fixture::open().await;
    let me = fixture.producer().await;
    let batch = fixture.batch(me, 0);
    let refused = fixture.write(Some(ID), batch.clone(), 9).await;
    assert_eq!(refused, ErrorCode::InvalidTxnState);
    let setting = MetadataRecord::Config {
        resource: ConfigResource::Broker(ME),
        name: "transaction.partition.verification.enable".to_owned(),
        value: Some("false".to_owned()),
    };
    fixture.broker.apply_metadata(vec![setting]).await;
    assert_eq!(fixture.write(Some(ID), batch, 9).await, ErrorCode::None);
}

#[tokio::test]
async fn a_mirror_is_neither_added_to_a_transaction_nor_written_to() {
    let it = Fixture::open().await;
    let mirrored = vec![
        MetadataRecord::MirrorLink(mirror_link()),
        MetadataRecord::MirrorTopic(mirror_topic("orders")),
    ];
    it.broker.apply_metadata(mirrored).await;
    let (who, refused) = (it.producer().await, ErrorCode::PolicyViolation);
    assert_eq!(it.add(who, &[0], 3).await, [refused.code()]);
    for version in [11, 12] {
        assert_eq!(it.write(Some(ID), it.batch(who, 0), version).await, refused);
    }
    assert_eq!(it.state().await, "Empty");
}
