//! Share sessions, bad requests, and changes of leader and stored state.

use ErrorCode::{
    InvalidRecordState, InvalidRequest, InvalidShareSessionEpoch, NotLeaderOrFollower,
    ShareSessionLimitReached, ShareSessionNotFound,
};

use super::*;

#[tokio::test]
async fn a_refused_fetch_changes_nothing() {
    let queue = Queue::new("group.share.max.share.sessions=1", &[]).await;
    queue.produce(0, "a");
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, [(0, 0, 1)]);
    type Row = (fn(&mut ShareFetchRequest), ErrorCode);
    let rows: [Row; 8] = [
        (|it| it.group_id = None, InvalidRequest),
        (|it| it.member_id = None, InvalidRequest),
        (|it| it.member_id = Some("x".repeat(37)), InvalidRequest),
        (|it| it.is_renew_ack = true, InvalidRequest),
        (|it| it.share_session_epoch = 0, InvalidRequest),
        (|it| it.share_session_epoch = 2, InvalidShareSessionEpoch),
        (
            |it| it.share_session_epoch = i32::MIN,
            InvalidShareSessionEpoch,
        ),
        (|it| it.member_id = Some("two".into()), ShareSessionNotFound),
    ];
    let valid = worker.request.clone();
    for (row, (change, error)) in rows.into_iter().enumerate() {
        change(&mut worker.request);
        assert_eq!(
            worker.send(&[(0, 0, ACCEPT)]).await.error_code,
            error.code(),
            "{row}"
        );
        worker.request = valid.clone();
    }
    assert_eq!(
        queue.worker("two").send(&[]).await.error_code,
        ShareSessionLimitReached.code()
    );
    assert_eq!(queue.stored().await.0, 0);
    assert_eq!(worker.acknowledge(&[(0, 0, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(queue.stored().await.0, 1);
}

#[tokio::test]
async fn only_the_holder_acknowledges_or_renews() {
    let queue = Queue::new("", &[]).await;
    queue.produce(0, "ab");
    let [mut holder, mut other] = ["holder", "other"].map(|id| queue.worker(id));
    assert_eq!(holder.fetch(&[]).await, [(0, 1, 1)]);
    assert_eq!(other.fetch(&[]).await, NOTHING);
    assert_eq!(
        other.acknowledge(&[(0, 1, ACCEPT)]).await,
        InvalidRecordState
    );
    let renewal = (1, 1, Acknowledgement::RENEW);
    for range in [(1, 0, ACCEPT), (0, 1, 9), (0, i64::MAX, ACCEPT), renewal] {
        assert_eq!(
            holder.acknowledge(&[range]).await,
            InvalidRequest,
            "{range:?}"
        );
    }
    holder.request.is_renew_ack = true;
    assert_eq!(holder.acknowledge(&[renewal]).await, ErrorCode::None);
    other.request.max_wait_ms = 60_000;
    assert_eq!(other.fetch(&[]).await, [(0, 0, 2)]);
}

#[tokio::test]
async fn records_are_released_when_a_session_is_lost_or_closed_but_not_replaced() {
    let queue = Queue::new("", &[]).await;
    queue.produce(0, "a");
    let [mut old, mut new, mut other] = ["one", "one", "two"].map(|id| queue.worker(id));
    assert_eq!(old.fetch(&[]).await, [(0, 0, 1)]);
    assert_eq!(new.fetch(&[]).await, NOTHING);
    old.client.disconnect();
    assert_eq!(other.fetch(&[]).await, NOTHING);
    new.client.disconnect();
    assert_eq!(other.fetch(&[]).await, [(0, 0, 2)]);
    other.close().await;
    assert_eq!(queue.broker.services.share_sessions.count(), 0);
    assert_eq!(queue.worker("three").fetch(&[]).await, [(0, 0, 3)]);
}

#[tokio::test]
async fn a_session_does_not_collect_unknown_partitions() {
    let queue = Queue::new("", &[]).await;
    let mut worker = queue.worker("one");
    worker.request.topics = vec![orders(2..300)];
    assert_eq!(
        errors(first(&worker.send(&[]).await))[0],
        ErrorCode::UnknownTopicOrPartition
    );
    assert_eq!(
        worker.send(&[]).await.error_code,
        ShareSessionNotFound.code()
    );
}

// KAFKA-20330, KAFKA-18769
#[tokio::test]
async fn an_acknowledgement_fails_if_the_leader_has_changed_since_the_fetch() {
    let queue = Queue::new("", &[]).await;
    queue.produce(0, "ab");
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, [(0, 1, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 0, ACCEPT)]).await, ErrorCode::None);
    queue.elect("orders", None, 1).await;
    assert_eq!(
        errors(first(&worker.send(&[(1, 1, ACCEPT)]).await)),
        [NotLeaderOrFollower; 2]
    );
    queue.elect("orders", Some(1), 2).await;
    assert_ne!(worker.acknowledge(&[(1, 1, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(worker.fetch(&[]).await, [(1, 1, 1)]);
}

#[tokio::test]
async fn an_acknowledgement_that_cannot_be_stored_fails_and_its_records_return() {
    let queue = Queue::new("", &[]).await;
    queue.produce(0, "a");
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, [(0, 0, 1)]);
    queue.elect(SHARE_GROUP_STATE, None, 1).await;
    assert_eq!(
        worker.acknowledge(&[(0, 0, ACCEPT)]).await,
        ErrorCode::CoordinatorNotAvailable
    );
    queue.elect(SHARE_GROUP_STATE, Some(1), 2).await;
    assert_eq!(worker.fetch(&[]).await, [(0, 0, 1)]);
}

#[tokio::test]
async fn the_next_member_sees_a_reset_and_a_change_of_ordering() {
    let queue = Queue::new("", &[]).await;
    queue.produce(0, "aaa");
    let [mut one, mut two, mut three] = ["one", "two", "three"].map(|id| queue.worker(id));
    assert_eq!(one.fetch(&[]).await, [(0, 2, 1)]);
    assert_eq!(one.fetch(&[(0, 2, ACCEPT)]).await, NOTHING);
    one.close().await;
    queue.reset(1).await;
    assert_eq!(two.fetch(&[]).await, [(1, 2, 1)]);
    two.close().await;
    queue.configure(ORDERED).await;
    assert_eq!(three.fetch(&[]).await, [(1, 1, 2)]);
}

#[tokio::test]
async fn a_share_partition_without_members_gives_its_memory_to_another() {
    let queue = Queue::new("share.memory.max.bytes=1", &[]).await;
    queue.produce(1, "a");
    let [mut one, mut two] = ["one", "two"].map(|id| queue.worker(id));
    two.request.topics = vec![orders(1..2)];
    assert_eq!(one.fetch(&[]).await, NOTHING);
    assert_eq!(
        errors(first(&two.send(&[]).await))[0],
        ErrorCode::KafkaStorageError
    );
    one.close().await;
    sleep(Duration::from_secs(21)).await;
    assert_eq!(queue.broker.services.shares.memory_bytes(), 0);
    assert_eq!(two.fetch(&[]).await, [(0, 0, 1)]);
}

#[tokio::test]
async fn idle_members_are_answered_together_and_not_late() {
    let queue = &Queue::new("", &[]).await;
    assert_eq!(queue.worker("first").fetch(&[]).await, NOTHING);
    let wait = |id: &'static str, delay_ms: u64| async move {
        sleep(Duration::from_millis(delay_ms)).await;
        let began = Instant::now();
        assert_eq!(queue.worker(id).fetch(&[]).await, NOTHING);
        assert!((475..=501).contains(&began.elapsed().as_millis()));
        Instant::now()
    };
    let clock = &queue.broker.services.clock;
    clock.next_tick(Duration::from_secs(1)).await;
    let (one, two) = tokio::join!(Box::pin(wait("one", 3)), Box::pin(wait("two", 15)));
    assert_eq!(one, two);
}
