//! A follower's pending fetches stay open until there is something to return.

use std::pin::pin;

use futures_util::FutureExt;

use super::*;

async fn broker() -> TestBroker {
    let topic = Topic {
        partitions: 3,
        replicas: &[1, 2],
        configs: &[("acks.durability", "page.cache")],
        ..Topic::default()
    };
    TestBroker::with(&[topic]).await
}

/// Broker 2 fetches in a session: partition, offset, and the high watermark it knows.
fn request(session_id: i32, fetches: &[(i32, i64, i64)]) -> FetchRequest {
    let entry = |&(partition, fetch_offset, high_watermark)| FetchPartition {
        partition,
        fetch_offset,
        high_watermark,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let mut request = follower_fetch(0);
    request.session_id = session_id;
    request.topics[0].partitions = fetches.iter().map(entry).collect();
    request
}

/// The partition, batches and high watermark of each response.
fn answers(response: &FetchResponse) -> Vec<(i32, usize, i64)> {
    let all = response.responses.iter().flat_map(|it| &it.partitions);
    all.map(|it| {
        (
            it.partition_index,
            base_offsets(it).len(),
            it.high_watermark,
        )
    })
    .collect()
}

async fn ask(
    broker: &TestBroker,
    session: i32,
    fetches: &[(i32, i64, i64)],
) -> Vec<(i32, usize, i64)> {
    let response = fetch(&broker.internal(), request(session, fetches), 18).await;
    assert_eq!((response.error_code, response.session_id), (0, session));
    answers(&response)
}

async fn write(broker: &TestBroker, partition: i32) {
    let request = produce_request("orders", partition, 1, batch(&["x"]));
    settle(produce(&broker.client(), request, PRODUCE).await).await;
}

#[tokio::test]
async fn a_pending_fetch_completes_once_when_its_partition_changes() {
    let broker = broker().await;
    assert_eq!(
        ask(&broker, 1, &[(0, 0, 0), (1, 0, 0), (2, 0, 0)]).await,
        []
    );
    write(&broker, 1).await;
    assert_eq!(ask(&broker, 1, &[]).await, [(1, 1, 0)]);
    assert_eq!(ask(&broker, 1, &[]).await, []);
    assert_eq!(ask(&broker, 1, &[(1, 1, 0)]).await, [(1, 0, 1)]);
    assert_eq!(ask(&broker, 1, &[(1, 1, 1)]).await, []);
    broker
        .apply_metadata(vec![leader_change("orders", Some(2), 1)])
        .await;
    assert_eq!(ask(&broker, 1, &[]).await, [(0, 0, -1)]);
}

#[tokio::test]
async fn a_new_session_ends_the_one_before_for_good() {
    for (old, new) in [(1, 2), (i32::MAX, i32::MIN)] {
        let broker = broker().await;
        ask(&broker, old, &[(0, 0, 0)]).await;
        ask(&broker, new, &[(1, 0, 0)]).await;
        for partition in 0..3 {
            write(&broker, partition).await;
        }
        assert_eq!(ask(&broker, old, &[(2, 0, 0)]).await, []);
        assert_eq!(ask(&broker, new, &[]).await, [(1, 1, 0)]);
    }
}

#[tokio::test]
async fn a_follower_that_leaves_the_isr_must_fetch_again() {
    let broker = broker().await;
    ask(&broker, 1, &[(0, 0, 0), (1, 0, 0)]).await;
    let shrunk = PartitionChange {
        isr: Some(vec![ME]),
        ..change("orders")
    };
    broker
        .apply_metadata(vec![MetadataRecord::PartitionChange(shrunk)])
        .await;
    assert_eq!(ask(&broker, 1, &[]).await, [(0, 0, 0)]);
}

#[tokio::test]
async fn a_newer_fetch_takes_over_what_the_older_one_had_read() {
    let broker = broker().await;
    let cx = broker.internal();
    write(&broker, 0).await;
    let wants_more = FetchRequest {
        max_wait_ms: 60_000,
        min_bytes: 10_000,
        ..request(1, &[(0, 0, 0)])
    };
    let mut older = pin!(fetch(&cx, wants_more, 18));
    assert!(older.as_mut().now_or_never().is_none());
    let waits = FetchRequest {
        max_wait_ms: 60_000,
        ..request(1, &[(1, 0, 0)])
    };
    let (newer, older) = tokio::join!(fetch(&cx, waits, 18), older);
    assert_eq!(answers(&older), []);
    assert_eq!(answers(&newer), [(0, 1, 0)]);
}

#[tokio::test]
async fn the_fetchers_of_one_follower_do_not_disturb_each_other() {
    let broker = broker().await;
    let mut cx = broker.internal();
    cx.client_id = Some("broker-2-fetcher-1".into());
    let waits = FetchRequest {
        max_wait_ms: 60_000,
        ..request(2, &[(0, 0, 0)])
    };
    let mut waiting = pin!(fetch(&cx, waits, 18));
    write(&broker, 1).await;
    // The other fetcher uses a lower, the same and a higher session id.
    for session in 1..=3 {
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(ask(&broker, session, &[(1, 0, 0)]).await, [(1, 1, 0)]);
    }
    write(&broker, 0).await;
    assert_eq!(answers(&waiting.await), [(0, 1, 0)]);
}

/// A follower can start streaming a partition only after a response for it. If the leader delayed
/// that response until records arrive, the follower could keep replacing its fetch session first,
/// and would never start streaming an idle partition.
#[tokio::test]
async fn a_follower_without_a_high_watermark_is_answered_at_once_and_offered_a_stream() {
    let broker = broker().await;
    let waits = FetchRequest {
        max_wait_ms: 60_000,
        ..request(1, &[(0, 0, -1), (1, 0, 0)])
    };
    let response = fetch(&broker.internal(), waits, 18).now_or_never().unwrap();
    assert_eq!(
        (answers(&response), response.can_stream),
        (vec![(0, 0, 0)], true)
    );
}
