//! A fetch that waits for `min_bytes` is woken once, when it has something to respond with.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use super::*;
use crate::testing::appends;

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

async fn broker(replicas: &[i32]) -> TestBroker {
    let topic = Topic {
        replicas,
        configs: &[
            ("acks.durability", "page.cache"),
            ("segment.bytes", "1048576"),
        ],
        ..Topic::default()
    };
    TestBroker::with(&[topic]).await
}

fn records(value_bytes: usize) -> Bytes {
    batch(&[&"x".repeat(value_bytes)])
}

async fn write(broker: &TestBroker, value_bytes: usize) {
    let request = produce_request("orders", 0, 1, records(value_bytes));
    let response = settle(produce(&broker.client(), request, PRODUCE).await).await;
    assert_eq!(only(response).error_code, 0);
}

/// Makes `request` wait for that many batches with values of 100 bytes.
fn waiting_for(batches: usize, request: FetchRequest) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 300_000,
        min_bytes: (batches * records(100).len()) as i32,
        ..request
    }
}

/// Runs `step` with 1, 2 and so on until the fetch is woken. Returns the last of those numbers, and
/// the response's error and number of batches.
async fn first_wakeup(
    cx: &Context,
    request: FetchRequest,
    step: impl AsyncFn(usize),
) -> (usize, ErrorCode, usize) {
    let flag = Arc::new(WakeFlag::default());
    let waker = Waker::from(Arc::clone(&flag));
    let mut waiting = pin!(fetch(cx, request, 15));
    let polled = (waiting.as_mut()).poll(&mut std::task::Context::from_waker(&waker));
    assert!(polled.is_pending());
    for number in 1..100 {
        step(number).await;
        if flag.0.load(Ordering::Relaxed) {
            let response = tokio::time::timeout(Duration::from_secs(30), waiting).await;
            let response = response.expect("a response to the first wakeup");
            let partition = the_partition(&response);
            let batches = base_offsets(partition).len();
            return (number, partition.error_code.into(), batches);
        }
    }
    panic!("the fetch was not woken");
}

#[tokio::test]
async fn a_consumer_is_woken_by_enough_bytes_or_by_a_size_limit() {
    let (few, many) = (records(100).len() as i32 * 7 / 2, 1 << 20);
    // (batches before the fetch, the partition's limit, the response's) ⇒ (appends, batches returned)
    let rows = [
        ((0, many, many), (20, 20)),
        ((5, many, many), (15, 20)),
        ((0, few, many), (4, 3)),
        ((2, few, many), (2, 3)),
        ((0, many, few), (4, 3)),
    ];
    for (row @ (before, partition_max_bytes, max_bytes), (appends, batches)) in rows {
        let broker = broker(&[1]).await;
        for _ in 0..before {
            write(&broker, 100).await;
        }
        let mut request = waiting_for(20, fetch_request("orders", 0, 0));
        request.max_bytes = max_bytes;
        request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
        let step = async |_| write(&broker, 100).await;
        let woken = first_wakeup(&broker.client(), request, step).await;
        assert_eq!(woken, (appends, ErrorCode::None, batches), "{row:?}");
    }
}

#[tokio::test]
async fn a_new_segment_ends_the_wait() {
    let broker = broker(&[1]).await;
    let mut request = waiting_for(50_000, fetch_request("orders", 0, 0));
    request.max_bytes = 1 << 24;
    request.topics[0].partitions[0].partition_max_bytes = 1 << 24;
    let step = async |_| write(&broker, 400_000).await;
    let woken = first_wakeup(&broker.client(), request, step).await;
    assert_eq!(woken, (3, ErrorCode::None, 2));
}

#[tokio::test]
async fn a_change_of_leader_ends_the_wait() {
    let broker = broker(&[1]).await;
    let request = waiting_for(20, fetch_request("orders", 0, 0));
    let step = async |number| match number {
        ..5 => write(&broker, 100).await,
        _ => (broker.apply_metadata(vec![leader_change("orders", None, 1)])).await,
    };
    let woken = first_wakeup(&broker.client(), request, step).await;
    assert_eq!(woken, (5, ErrorCode::NotLeaderOrFollower, 0));
}

#[tokio::test]
async fn a_follower_counts_appended_bytes() {
    let broker = broker(&[1, 2]).await;
    let request = waiting_for(20, follower_fetch(0));
    let step = async |_| write(&broker, 100).await;
    let woken = first_wakeup(&broker.internal(), request, step).await;
    assert_eq!(woken, (20, ErrorCode::None, 20));
}

#[tokio::test]
async fn a_consumer_counts_only_replicated_bytes() {
    let broker = broker(&[1, 2]).await;
    let request = waiting_for(5, fetch_request("orders", 0, 0));
    let step = async |number: usize| match number {
        ..=20 => write(&broker, 100).await,
        _ => drop(fetch(&broker.internal(), follower_fetch(number as i64 - 20), 15).await),
    };
    let woken = first_wakeup(&broker.client(), request, step).await;
    assert_eq!(woken, (25, ErrorCode::None, 5));
}

#[tokio::test]
async fn a_read_committed_consumer_counts_only_stable_bytes() {
    let broker = broker(&[1]).await;
    let mut request = waiting_for(5, fetch_request("orders", 0, 0));
    request.isolation_level = 1;
    let step = async |number| match number {
        1 => _ = appends::write(&broker, 5, 0).await,
        2..20 => write(&broker, 100).await,
        _ => _ = appends::end(&broker, 5, true).await,
    };
    let woken = first_wakeup(&broker.client(), request, step).await;
    assert_eq!(woken, (20, ErrorCode::None, 20));
}

#[tokio::test]
async fn the_counted_records_are_returned_at_the_deadline() {
    let broker = broker(&[1]).await;
    let request = waiting_for(20, fetch_request("orders", 0, 0));
    tokio::time::pause();
    let step = async |number| match number {
        ..5 => write(&broker, 100).await,
        _ => tokio::time::sleep(Duration::from_secs(301)).await,
    };
    let woken = first_wakeup(&broker.client(), request, step).await;
    assert_eq!(woken, (5, ErrorCode::None, 4));
}
