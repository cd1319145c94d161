//! Transactions as consumers see them.

use kuorum_protocol::messages::describe_producers::{
    DescribeProducersRequest, ProducerState, TopicRequest,
};
use kuorum_protocol::messages::fetch::AbortedTransaction;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::*;
use crate::api::handlers::log::describe_producers::describe_producers;
use crate::api::handlers::log::write_txn_markers::write_txn_markers;
use crate::testing::appends::{end, write};

fn committed_fetch(fetch_offset: i64) -> FetchRequest {
    FetchRequest {
        isolation_level: 1,
        ..fetch_request("orders", 0, fetch_offset)
    }
}

/// A `read_committed` consumer stops before the first open transaction, and gets the list of
/// aborted ones.
#[tokio::test]
async fn read_committed_consumers_get_the_aborted_transactions() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    produced(&cx, "orders", batch(&["a"])).await;
    assert_eq!(write(&broker, 5, 0).await, 1);
    assert_eq!(write(&broker, 6, 0).await, 2);
    produced(&cx, "orders", batch(&["b"])).await;
    end(&broker, 6, false).await;

    let response = fetch(&cx, committed_fetch(0), FETCH).await;
    let partition = the_partition(&response);
    assert_eq!(base_offsets(partition), [0]);
    let ends = (partition.high_watermark, partition.last_stable_offset);
    assert_eq!(ends, (5, 1));
    assert_eq!(partition.aborted_transactions, Some(vec![]));
    let response = fetch(&cx, fetch_request("orders", 0, 0), FETCH).await;
    let partition = the_partition(&response);
    assert_eq!(base_offsets(partition), [0, 1, 2, 3, 4]);
    assert_eq!(partition.aborted_transactions, None);
    for (isolation_level, latest) in [(0, 5), (1, 1)] {
        let request = ListOffsetsRequest {
            isolation_level,
            ..offset_request(-1, -1)
        };
        let mut response = list_offsets(&cx, request, 10).await;
        let found = response.topics.remove(0).partitions.remove(0);
        assert_eq!(found.offset, latest, "{isolation_level}");
    }

    // The end of the transaction wakes a waiting fetch.
    let mut request = committed_fetch(1);
    request.max_wait_ms = 60_000;
    let parked = tokio::spawn({
        let cx = cx.clone();
        async move { fetch(&cx, request, FETCH).await }
    });
    tokio::task::yield_now().await;
    assert_eq!(end(&broker, 5, true).await, 5);
    let response = tokio::time::timeout(Duration::from_secs(10), parked)
        .await
        .expect("long before its own deadline")
        .expect("joined");
    let partition = the_partition(&response);
    assert_eq!(base_offsets(partition), [1, 2, 3, 4, 5]);
    let aborted = AbortedTransaction {
        producer_id: 6,
        first_offset: 2,
    };
    assert_eq!(partition.aborted_transactions, Some(vec![aborted]));
}

/// A request with one transactional record of producer 5.
fn transactional(broker: &TestBroker, sequence: i32) -> ProduceRequest {
    let records = BatchBuilder::new(Codec::None)
        .producer(ProducerId(5), ProducerEpoch(0), Sequence(sequence))
        .transactional()
        .push(broker.services.clock.now().wall, None, Some(b"v"), &[])
        .build();
    ProduceRequest {
        transactional_id: Some("transfers".to_owned()),
        ..produce_request("orders", 0, -1, records)
    }
}

#[tokio::test]
async fn a_sequence_of_an_ended_transaction_is_refused() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    for (sequence, committed) in [(0, false), (1, true)] {
        write(&broker, 5, sequence).await;
        end(&broker, 5, committed).await;
        for version in [7, 12] {
            let answer = produce(&cx, transactional(&broker, sequence), version).await;
            let answer = only(settle(answer).await);
            assert_eq!(answer.error_code, ErrorCode::UnknownProducerId.code());
            // The error response must include the log start offset. Without it, the Java client
            // would retry the batch.
            assert_eq!(answer.log_start_offset, 0);
        }
    }
    assert_eq!(write(&broker, 5, 2).await, 4, "nothing was appended");
}

/// A leader must confirm that it still leads before it acknowledges a transactional batch as a
/// duplicate. If it has been deposed, the transaction may have ended at the new leader. The
/// apparent duplicate could then be a new batch of the next transaction.
#[tokio::test]
async fn a_transactional_duplicate_is_acknowledged_only_by_a_confirmed_leader() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    write(&broker, 5, 0).await;

    let answer = produce(&cx, transactional(&broker, 0), PRODUCE).await;
    let (number, partition_epoch) = hosted.with(|partition, _| {
        let leader = partition.leader().unwrap();
        (leader.next_proposal() - 1, leader.partition_epoch())
    });
    let accepted = IsrReply::Accepted {
        leader_epoch: LeaderEpoch(0),
        partition_epoch,
        isr: [ME].into(),
        elr: [].into(),
    };
    hosted.isr_decided(number, accepted);
    let answer = only(settle(answer).await);
    assert_eq!((answer.error_code, answer.base_offset), (0, 0));

    let answer = produce(&cx, transactional(&broker, 0), PRODUCE).await;
    let deposed = leader_change("orders", None, 1);
    broker.apply_metadata(vec![deposed]).await;
    let answer = only(settle(answer).await);
    assert_eq!(answer.error_code, ErrorCode::NotLeaderOrFollower.code());
}

/// The test broker has no transaction coordinator, so every verification fails.
#[tokio::test]
async fn a_batch_that_could_not_be_verified_is_not_overtaken() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    write(&broker, 5, 0).await;
    end(&broker, 5, true).await;
    for (sequence, reason) in [(1, "coordinator is not available"), (2, "an earlier batch")] {
        let answer = produce(&cx, transactional(&broker, sequence), PRODUCE).await;
        let answer = only(settle(answer).await);
        assert_eq!(answer.error_code, ErrorCode::NotEnoughReplicas.code());
        assert!(answer.error_message.unwrap().contains(reason), "{reason}");
    }
}

/// The log has an aborted batch with sequence 0, and a new batch with sequence 0 is refused.
/// Sequence 1 would follow the aborted batch without a gap, but must not overtake the refused one.
#[tokio::test]
async fn an_aborted_batch_does_not_count_as_the_retry_of_a_refused_one() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let cx = broker.client();
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    write(&broker, 5, 0).await;
    end(&broker, 5, false).await;
    for (sequence, reason) in [
        (0, "being deleted"),
        (1, "an earlier batch"),
        (0, "already used"),
    ] {
        let is_closed = reason == "being deleted";
        hosted.with(|partition, _| partition.set_closed(is_closed, i64::MAX));
        let answer = produce(&cx, transactional(&broker, sequence), PRODUCE).await;
        let message = only(settle(answer).await).error_message.unwrap();
        assert!(message.contains(reason), "{message}");
    }
}

/// One response carries the result of every partition.
#[tokio::test]
async fn markers_are_appended_by_the_leader() {
    let elsewhere = Topic {
        name: "elsewhere",
        replicas: &[2],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[Topic::default(), elsewhere]).await;
    write(&broker, 5, 0).await;
    let places = [
        ("orders", 0, ErrorCode::None),
        ("orders", 7, ErrorCode::UnknownTopicOrPartition),
        ("gone", 0, ErrorCode::UnknownTopicOrPartition),
        ("elsewhere", 0, ErrorCode::NotLeaderOrFollower),
    ];
    let marker = |producer_epoch, coordinator_epoch| WritableTxnMarker {
        producer_id: 5,
        producer_epoch,
        transaction_result: true,
        topics: places
            .iter()
            .map(|(name, index, _)| WritableTxnMarkerTopic {
                name: (*name).to_owned(),
                partition_indexes: vec![*index],
            })
            .collect(),
        coordinator_epoch,
        transaction_version: 0,
    };
    let request = WriteTxnMarkersRequest {
        // The arguments are the producer epoch and the coordinator epoch. The first marker is
        // valid, the second has an old producer epoch, and the third is from a deposed coordinator.
        markers: vec![marker(1, 3), marker(0, 3), marker(2, 2)],
    };
    let Reply::Later(answer) = write_txn_markers(&broker.internal(), request, 2).await else {
        panic!("the replicas are waited for");
    };
    let answer = answer.await;
    let code = |marker: usize, place: usize| {
        ErrorCode::from(answer.markers[marker].topics[place].partitions[0].error_code)
    };
    for (at, (topic, index, expected)) in places.iter().enumerate() {
        assert_eq!(code(0, at), *expected, "{topic}-{index}");
    }
    assert_eq!(code(1, 0), ErrorCode::InvalidProducerEpoch);
    assert_eq!(code(2, 0), ErrorCode::TransactionCoordinatorFenced);
}

#[tokio::test]
async fn producers_are_described_by_the_leader() {
    let other = Topic {
        name: "elsewhere",
        replicas: &[2],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[Topic::default(), other]).await;
    write(&broker, 5, 0).await;
    write(&broker, 6, 0).await;
    end(&broker, 5, true).await;
    let topic = |name: &str| TopicRequest {
        name: name.to_owned(),
        partition_indexes: vec![0],
    };
    let request = DescribeProducersRequest {
        topics: vec![topic("orders"), topic("elsewhere"), topic("gone")],
    };
    let answer = describe_producers(&broker.client(), request, 0).await;
    let of = |topic: usize| &answer.topics[topic].partitions[0];
    let producers = &of(0).active_producers;
    let told = |it: &ProducerState| {
        (
            it.producer_id,
            it.last_sequence,
            it.coordinator_epoch,
            it.current_txn_start_offset,
        )
    };
    let told: Vec<_> = producers.iter().map(told).collect();
    assert_eq!(told, [(5, 0, 0, -1), (6, 0, -1, 1)]);
    let codes = [1, 2].map(|topic| ErrorCode::from(of(topic).error_code));
    let expected = [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(codes, expected);
}
