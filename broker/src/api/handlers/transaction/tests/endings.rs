//! Transactions whose partitions, leaders or coordinators are unavailable.

use kuorum_metadata::MetadataRecord;
use kuorum_metadata::record::{ConfigResource, PartitionChange};
use kuorum_protocol::BrokerId;

use super::*;
use crate::coordinators::transactions::WRITE_TIMEOUT;
use crate::testing::{change, leader_change, topic_id};

/// One partition has no leader for a while, another has too few in-sync replicas, and a third is
/// deleted.
#[tokio::test]
async fn markers_are_retried_until_every_remaining_partition_has_one() {
    let short = Topic {
        replicas: &[1, 2],
        configs: &[("min.insync.replicas", "2")],
        ..topic("short")
    };
    let state = topic("__transaction_state");
    let fixture = Fixture::with(vec![Topic::default(), short, topic("doomed"), state]).await;
    let me = fixture.producer().await;
    let written = fixture.write(Some(ID), fixture.batch(me, 0), 12).await;
    assert_eq!(written, ErrorCode::None);
    let others = ["short", "doomed"].map(|name| AddPartitionsToTxnTopic {
        name: name.to_owned(),
        partitions: vec![0],
    });
    assert_eq!(fixture.add_to(ID, me, others.to_vec(), 3).await, [0, 0]);

    let shrunk = PartitionChange {
        isr: Some(vec![BrokerId(1)]),
        ..change("short")
    };
    let deleted = MetadataRecord::RemoveTopic {
        topic_id: topic_id("doomed"),
    };
    let lost = leader_change("orders", None, 1);
    let harm = vec![MetadataRecord::PartitionChange(shrunk), deleted, lost];
    fixture.broker.apply_metadata(harm).await;
    assert_eq!(
        fixture.end(me, true, 5).await.0,
        0,
        "the outcome is decided"
    );
    fixture.broker.start_marker_sender();

    let led = leader_change("orders", Some(1), 2);
    fixture.broker.apply_metadata(vec![led]).await;
    let stable = async {
        while fixture.ends() != (2, 2) {
            tokio::task::yield_now().await;
        }
    };
    let stable = tokio::time::timeout(Duration::from_secs(30), stable).await;
    stable.expect("the new leader hears of it");
    assert_eq!(fixture.state().await, "PrepareCommit");

    let enough = MetadataRecord::Config {
        resource: ConfigResource::Topic("short".to_owned()),
        name: "min.insync.replicas".to_owned(),
        value: Some("1".to_owned()),
    };
    fixture.broker.apply_metadata(vec![enough]).await;
    fixture.until("CompleteCommit").await;
    assert_eq!(
        fixture.add(next(me), &[0], 3).await,
        [0],
        "and the next begins"
    );
}

/// A partition leader that is waiting for the transaction coordinator must give up as soon as the
/// coordinator moves, because the wait blocks the producer's connection.
#[tokio::test]
async fn a_leader_does_not_wait_for_a_coordinator_that_is_lost() {
    let elsewhere = Topic {
        replicas: &[2],
        ..topic("__transaction_state")
    };
    let fixture = Fixture::with(vec![Topic::default(), elsewhere]).await;
    let who = Producer {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
    };
    let partitions = [("orders".to_owned(), [0].into())].into();
    let asked = fixture
        .broker
        .services
        .verifier
        .ask(ID, who, partitions, VerifyMode::Add);
    let lost = async {
        let moved = leader_change("__transaction_state", Some(3), 1);
        fixture.broker.apply_metadata(vec![moved]).await;
    };
    let began = Instant::now();
    let (told, ()) = tokio::join!(asked, lost);
    let unknown = Err(ErrorCode::CoordinatorNotAvailable);
    assert_eq!(told, [(("orders".to_owned(), 0), unknown)].into());
    assert!(began.elapsed() < WRITE_TIMEOUT, "{:?}", began.elapsed());
}
