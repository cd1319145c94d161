//! Transactional Produce requests that a client sends without waiting for the responses.

use bytes::Bytes;
use futures_util::future::join_all;
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};

use super::*;
use crate::testing::client::Client;
use crate::testing::{ME, batch, leader_change, topic_id};

const STATE: &str = "__transaction_state";
const FINE: ErrorCode = ErrorCode::None;
const RETRY: ErrorCode = ErrorCode::NotEnoughReplicas;

/// Returns a broker with twelve partitions of `orders`, a producer, and a connection.
async fn connected() -> (Fixture, Producer, Client) {
    let orders = Topic {
        partitions: 12,
        ..Topic::default()
    };
    let fixture = Fixture::with(vec![orders, topic(STATE)]).await;
    let me = fixture.producer().await;
    let client = Client::new(&fixture.broker, CLIENT, "test");
    (fixture, me, client)
}

fn request(index: i32, records: Bytes) -> ProduceRequest {
    ProduceRequest {
        transactional_id: Some(ID.to_owned()),
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: "orders".to_owned(),
            topic_id: topic_id("orders").0,
            partition_data: vec![PartitionProduceData {
                index,
                records: Some(records),
            }],
        }],
    }
}

/// Sends a Produce request, and returns a future for the response's error code and base offset. The
/// tests run on one thread, so a queued request makes no progress until the test awaits something.
async fn send(
    client: &mut Client,
    version: i16,
    request: ProduceRequest,
) -> impl Future<Output = (ErrorCode, i64)> + use<> {
    let response = client.send(version, &request).await;
    async move {
        let response = response.await.expect("a response");
        let partition = &response.responses[0].partition_responses[0];
        (partition.error_code.into(), partition.base_offset)
    }
}

impl Fixture {
    fn end_of_log(&self, topic: &str, index: i32) -> i64 {
        let hosted = self.broker.services.replicas.get(topic_id(topic), index);
        (hosted.expect("it is here")).with(|it, _| it.log().end_offset().0)
    }
}

#[tokio::test]
async fn queued_requests_share_one_addition() {
    for version in [12, 13] {
        let (fixture, me, mut client) = connected().await;
        let before = fixture.end_of_log(STATE, 0);
        let mut responses = Vec::new();
        for index in 0..12 {
            let request = request(index, fixture.batch(me, 0));
            responses.push(send(&mut client, version, request).await);
        }
        assert!((0..12).all(|index| fixture.end_of_log("orders", index) == 0));
        assert_eq!(join_all(responses).await, [(FINE, 0); 12]);
        assert_eq!(fixture.end_of_log(STATE, 0), before + 1);
    }
}

#[tokio::test]
async fn each_queued_batch_gets_its_own_verdict_and_keeps_its_place() {
    const ABORT: ErrorCode = ErrorCode::TransactionAbortable;
    let (fixture, me, mut client) = connected().await;
    assert_eq!(fixture.add(me, &[0, 1], 3).await, [0, 0]);
    // Columns: the batch's partition, its sequence number, and the expected error code and base
    // offset.
    let rows = [
        (0, 0, (FINE, 0)),
        (2, 0, (ABORT, -1)),
        (1, 0, (FINE, 0)),
        (0, 1, (FINE, 1)),
        (2, 1, (ABORT, -1)),
        (99, 0, (ErrorCode::UnknownTopicOrPartition, -1)),
        (0, 2, (FINE, 2)),
    ];
    let mut responses = Vec::new();
    for (index, sequence, _) in rows {
        let request = request(index, fixture.batch(me, sequence));
        responses.push(send(&mut client, 11, request).await);
    }
    assert_eq!(join_all(responses).await, rows.map(|row| row.2));
}

#[tokio::test]
async fn other_requests_wait_for_the_queue() {
    for (id, acks) in [(None, -1), (Some(ID), -1), (Some(ID), 0)] {
        let (fixture, me, mut client) = connected().await;
        let first = send(&mut client, 12, request(0, fixture.batch(me, 0))).await;
        let plain = ProduceRequest {
            transactional_id: id.map(str::to_owned),
            acks,
            ..request(0, batch(&["plain"]))
        };
        client.call(12, &plain).await;
        assert_eq!(first.await, (FINE, 0), "{id:?}, {acks}");
        assert_eq!(fixture.end_of_log("orders", 0), 2);
    }
}

/// An election or a transaction marker interrupts a queued batch's verification: it comes after the
/// batch has taken its verification guard, and before the coordinator answers.
#[tokio::test]
async fn a_guard_taken_in_the_queue_is_invalidated_like_any_other() {
    for is_election in [true, false] {
        let (fixture, me, mut client) = connected().await;
        // End a transaction while the marker sender is not running. Until its markers are written,
        // the coordinator delays requests that add partitions to the next transaction.
        assert_eq!(fixture.add(me, &[5], 3).await, [0]);
        assert_eq!(fixture.end(me, true, 5).await.0, 0);
        let (me, mut responses) = (next(me), Vec::new());
        for (index, sequence) in [(1, 0), (0, 0), (0, 1), (2, 0)] {
            let request = request(index, fixture.batch(me, sequence));
            responses.push(send(&mut client, 12, request).await);
        }
        if is_election {
            let elected = leader_change("orders", Some(ME.0), 1);
            fixture.broker.apply_metadata(vec![elected]).await;
        } else {
            assert_eq!(fixture.mark(me, 1).await, FINE);
        }
        assert_eq!(fixture.end_of_log("orders", 1), 0, "it is not added yet");
        fixture.broker.start_marker_sender();
        let expected = [(FINE, 0), (RETRY, -1), (RETRY, -1), (FINE, 0)];
        assert_eq!(join_all(responses).await, expected, "{is_election}");
    }
}

#[tokio::test]
async fn the_wait_for_markers_ends_with_the_requests_timeout() {
    let (fixture, me, mut client) = connected().await;
    assert_eq!(fixture.add(me, &[5], 3).await, [0]);
    assert_eq!(fixture.end(me, true, 5).await.0, 0);
    let hurried = ProduceRequest {
        timeout_ms: 1,
        ..request(0, fixture.batch(next(me), 0))
    };
    let hurried = send(&mut client, 12, hurried).await;
    // This request shares one verification request with `hurried`. When `hurried` times out, this
    // request must send the verification request again.
    let patient = send(&mut client, 12, request(1, fixture.batch(next(me), 0))).await;
    assert_eq!(hurried.await, (RETRY, -1));
    fixture.broker.start_marker_sender();
    assert_eq!(patient.await, (FINE, 0));
    assert_eq!(fixture.end_of_log("orders", 0), 0);
}

#[tokio::test]
async fn no_request_overtakes_one_that_was_cancelled() {
    let (fixture, me, mut client) = connected().await;
    let cancelled = send(&mut client, 12, request(0, fixture.batch(me, 0))).await;
    let _next = send(&mut client, 12, request(1, fixture.batch(me, 0))).await;
    drop(cancelled);
    fixture.until("Ongoing").await;
    assert_eq!(fixture.end(me, false, 5).await.0, 0);
    assert_eq!([0, 1].map(|it| fixture.end_of_log("orders", it)), [0, 0]);
}
