//! Groups with `share.ordering=key`.

use kuorum_coordinator::share::partition::Resolution;

use super::*;
use crate::coordinators::shares::failures::DeliveryFailure;

#[tokio::test]
async fn only_heads_are_sent_after_one_write_with_or_without_a_cache() {
    for settings in ["", "share.ordering.cache.bytes=0"] {
        let queue = Queue::new(settings, &[ORDERED]).await;
        for keys in ["aab", "ab", "ac"] {
            queue.produce(0, keys);
        }
        let mut worker = queue.worker("one");
        assert_eq!(
            sent(&worker.send(&[]).await),
            [(0, 2, Codec::None), (5, 1, Codec::None)]
        );
        let (_, version) = queue.stored().await;
        assert_eq!(
            worker.fetch(&[(0, 0, ACCEPT), (2, 2, ACCEPT)]).await,
            [(1, 1, 1), (4, 4, 1)]
        );
        assert_eq!(queue.stored().await, (1, version + 1));
        tokio::time::resume();
    }
}

#[tokio::test]
async fn an_acquisition_that_cannot_be_stored_is_not_sent() {
    let queue = Queue::new("", &[ORDERED]).await;
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, NOTHING);
    queue.elect(SHARE_GROUP_STATE, None, 1).await;
    queue.produce(0, "a");
    let response = worker.send(&[]).await;
    assert_eq!(errors(first(&response))[0], ErrorCode::KafkaStorageError);
    assert!(sent(&response).is_empty());
    let shares = &queue.broker.services.shares;
    assert_eq!(shares.failures(), [(key(0), DeliveryFailure::State)]);
    queue.elect(SHARE_GROUP_STATE, Some(1), 2).await;
    assert_eq!(queue.worker("two").fetch(&[]).await, [(0, 0, 1)]);
    assert!(shares.failures().is_empty());
}

#[tokio::test]
async fn an_acquisition_whose_write_outlasts_its_lock_is_not_sent() {
    let queue = Queue::new("share.coordinator.write.timeout.ms=60000", &[ORDERED]).await;
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, NOTHING);
    queue.elect(SHARE_GROUP_STATE, None, 1).await;
    queue.produce(0, "a");
    let recover = async {
        sleep(Duration::from_secs(31)).await;
        queue.elect(SHARE_GROUP_STATE, Some(1), 2).await;
    };
    assert_eq!(tokio::join!(worker.fetch(&[]), recover).0, NOTHING);
}

#[tokio::test]
async fn a_holders_fetch_ends_when_its_record_gains_a_successor() {
    let queue = Queue::new("", &[ORDERED]).await;
    queue.produce(0, "a");
    let [mut holder, mut other] = ["holder", "other"].map(|id| queue.worker(id));
    holder.request.topics = vec![orders(0..2)];
    assert_eq!(holder.fetch(&[]).await, [(0, 0, 1)]);
    let began = Instant::now();
    let behind_the_other = async {
        sleep(Duration::from_millis(10)).await;
        assert_eq!(holder.fetch(&[]).await, NOTHING);
        assert!((100..110).contains(&began.elapsed().as_millis()));
        holder.acknowledge(&[(0, 0, ACCEPT)]).await
    };
    let produce = async {
        sleep(Duration::from_millis(100)).await;
        queue.produce(0, "a");
    };
    let results = tokio::join!(other.fetch(&[]), behind_the_other, produce);
    assert_eq!(results, (vec![(1, 1, 1)], ErrorCode::None, ()));
}

#[tokio::test]
async fn after_a_reload_only_the_holders_next_session_gets_its_record() {
    let queue = Queue::new("", &[ORDERED]).await;
    queue.produce(0, "aa");
    let [mut holder, mut other] = ["holder", "other"].map(|id| queue.worker(id));
    assert_eq!(holder.fetch(&[]).await, [(0, 0, 1)]);
    queue.elect("orders", Some(1), 1).await;
    queue.produce(0, "b");
    assert_eq!(other.fetch(&[]).await, [(2, 2, 1)]);
    assert!(sent(&holder.send(&[]).await).is_empty());
    assert_eq!(
        holder.acknowledge(&[(0, 0, ACCEPT)]).await,
        ErrorCode::ShareSessionNotFound
    );
    let mut holder = queue.worker("holder");
    assert!(matches!(holder.fetch(&[]).await[..], [(0, 0, _)]));
    holder.client.disconnect();
    assert_eq!(other.fetch(&[(2, 2, ACCEPT)]).await, NOTHING);
}

#[tokio::test]
async fn a_key_continues_when_the_holder_of_a_repeated_record_fetches_again() {
    let queue = Queue::new("", &[ORDERED]).await;
    queue.produce(0, "aa");
    assert_eq!(queue.worker("holder").fetch(&[]).await, [(0, 0, 1)]);
    let [mut holder, mut other] = ["holder", "other"].map(|id| queue.worker(id));
    assert_eq!(holder.fetch(&[]).await, [(0, 0, 2)]);
    assert_eq!(holder.acknowledge(&[(0, 0, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(other.fetch(&[]).await, NOTHING);
    assert_eq!(holder.fetch(&[]).await, [(1, 1, 1)]);
}

#[tokio::test]
async fn a_blocked_key_is_reported_and_resolved_without_members() {
    let queue = Queue::new("", &[ORDERED]).await;
    queue.produce(0, "aaa");
    let mut worker = queue.worker("one");
    assert_eq!(worker.fetch(&[]).await, [(0, 0, 1)]);
    assert_eq!(worker.fetch(&[(0, 0, REJECT)]).await, NOTHING);
    worker.close().await;
    queue.elect("orders", Some(1), 1).await;
    let shares = &queue.broker.services.shares;
    let blocked = shares.load(&key(0)).await.unwrap().status.blocked_records[0];
    assert_eq!((blocked.offset, blocked.waiting), (Offset(0), 2));
    assert_eq!(shares.resolve(&key(0), Resolution::Skip, None).await, Ok(1));
    assert_eq!(queue.worker("two").fetch(&[]).await, [(1, 1, 1)]);
}

#[tokio::test]
async fn a_window_stays_within_the_brokers_memory() {
    let queue = Queue::new("share.memory.max.bytes=100000", &[ORDERED]).await;
    queue.produce(0, &"a".repeat(5000));
    assert_eq!(queue.worker("one").fetch(&[]).await, [(0, 0, 1)]);
    let shares = &queue.broker.services.shares;
    assert!(shares.memory_bytes() < 100_000);
    assert!(shares.statuses()[0].status.window_full.is_some());
}
