//! Tests Produce requests to a leader that delays ("holds") `acks=1` writes because its leadership
//! may change.

use std::pin::pin;

use futures_util::poll;
use kuorum_metadata::rpc::HeartbeatReply;
use kuorum_metadata::rpc::hold::{HoldRequest, HoldRequestId};
use kuorum_protocol::ControllerEpoch;

use super::*;

async fn leader_of(replicas: &[i32]) -> TestBroker {
    let topic = Topic {
        replicas,
        ..Topic::default()
    };
    TestBroker::with(&[topic]).await
}

/// Delivers a heartbeat reply that grants a session of `session_ms`. If `is_planned`, the reply
/// also asks the broker to delay `acks=1` writes to `orders` for a planned change of leader.
fn reply(broker: &TestBroker, session_ms: u64, is_planned: bool) {
    let partitions = is_planned.then(|| (topic_id("orders"), [0].into()));
    let reply = HeartbeatReply {
        fenced: false,
        caught_up: true,
        may_shut_down: false,
        disks: None,
        hold: Some(HoldRequest {
            id: HoldRequestId {
                controller_epoch: ControllerEpoch(1),
                number: 1,
            },
            session_ms,
            metadata_offset: 0,
            partitions: partitions.into_iter().collect(),
        }),
    };
    let now = broker.services.clock.now().monotonic;
    (broker.services.membership.holds()).send_modify(|holds| holds.on_reply(now, &reply, now));
}

fn request(acks: i16) -> ProduceRequest {
    produce_request("orders", 0, acks, batch(&["a"]))
}

fn log_end(broker: &TestBroker) -> i64 {
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    hosted.with(|partition, _| partition.log().end_offset().0)
}

async fn code(reply: Reply<ProduceResponse>) -> ErrorCode {
    only(settle(reply).await).error_code.into()
}

#[tokio::test]
async fn a_held_write_is_appended_once_or_sent_to_the_new_leader() {
    for (session_ms, is_planned) in [(0, false), (60_000, true)] {
        let broker = leader_of(&[1, 2]).await;
        let cx = broker.client();
        reply(&broker, session_ms, is_planned);
        let mut write = pin!(produce(&cx, request(1), PRODUCE));
        assert!(poll!(&mut write).is_pending());
        assert_eq!(log_end(&broker), 0);
        reply(&broker, 60_000, false);
        assert_eq!(code(write.await).await, ErrorCode::None);

        reply(&broker, session_ms, is_planned);
        let mut write = pin!(produce(&cx, request(1), PRODUCE));
        assert!(poll!(&mut write).is_pending());
        let elected = leader_change("orders", Some(2), 1);
        broker.apply_metadata(vec![elected]).await;
        assert_eq!(code(write.await).await, ErrorCode::NotLeaderOrFollower);
        assert_eq!(log_end(&broker), 1);
    }
}

#[tokio::test]
async fn a_write_that_is_held_too_long_is_refused_and_so_are_those_behind_it() {
    let broker = leader_of(&[1, 2]).await;
    let cx = broker.client();
    reply(&broker, 60_000, true);
    let impatient = || ProduceRequest {
        timeout_ms: 10,
        ..request(1)
    };
    let first = produce(&cx, impatient(), PRODUCE).await;
    assert_eq!(code(first).await, ErrorCode::NotEnoughReplicas);
    assert!(poll!(pin!(produce(&cx, impatient(), PRODUCE))).is_ready());
    assert_eq!(log_end(&broker), 0);
}

#[tokio::test]
async fn only_acks_1_is_held_and_never_by_a_sole_replica() {
    for (replicas, acks) in [(&[1, 2][..], -1), (&[1, 2], 0), (&[1], 1)] {
        let broker = leader_of(replicas).await;
        reply(&broker, 0, true);
        drop(produce(&broker.client(), request(acks), PRODUCE).await);
        assert_eq!(log_end(&broker), 1, "{replicas:?}, acks={acks}");
    }
}

#[tokio::test]
async fn a_successor_needs_only_the_records_that_were_acknowledged_alone() {
    let broker = leader_of(&[1, 2]).await;
    let (cx, follower) = (broker.client(), broker.internal());
    let hosted = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let successors = || hosted.with(|partition, _| partition.successors().replicas);
    drop(produce(&cx, request(-1), PRODUCE).await);
    assert_eq!(successors(), [BrokerId(2)]);
    for acks in [1, -1] {
        drop(produce(&cx, request(acks), PRODUCE).await);
    }
    fetch(&follower, follower_fetch(1), 15).await;
    assert_eq!(successors(), []);
    fetch(&follower, follower_fetch(2), 15).await;
    assert_eq!(successors(), [BrokerId(2)]);
}
