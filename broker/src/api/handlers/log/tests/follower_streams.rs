//! Tests the leader's side of streamed replication. The leader sends responses without waiting for
//! requests, and takes the follower's progress only from the follower's progress reports.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kuorum_protocol::messages::fetch::ForgottenTopic;

use super::super::fetch::fetch as handle;
use super::*;

/// Plays broker 2, a follower that streams from the broker under test. The broker under test leads
/// two partitions of `orders`.
struct Follower {
    broker: TestBroker,
    frames: Box<dyn FnMut() -> BoxFuture<'static, Reply<FetchResponse>> + Send>,
    window_bytes: i32,
}

/// One partition's part of a streamed response: the partition index, the offset at which the read
/// began, the number of batches, and the high watermark (−1 after an error).
type Entry = (i32, i64, usize, i64);

/// Builds a follower's progress report. Each item of `reports` is `(partition, stream generation,
/// end offset of the stored records)`.
fn reports(window_bytes: i32, reports: &[(i32, i64, i64)]) -> FetchRequest {
    let entry = |&(partition, stream_generation, fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        stream_generation,
        is_pipelined: true,
        current_leader_epoch: 0,
        high_watermark: 0,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let mut request = follower_fetch(0);
    request.stream_window_bytes = window_bytes;
    request.max_wait_ms = 500;
    request.topics[0].partitions = reports.iter().map(entry).collect();
    request
}

impl Follower {
    async fn open(window_bytes: i32) -> Self {
        let topic = Topic {
            partitions: 2,
            replicas: &[1, 2],
            configs: &[("acks.durability", "page.cache")],
            ..Topic::default()
        };
        let broker = TestBroker::with(&[topic]).await;
        let request = FetchRequest {
            opens_stream: true,
            ..reports(window_bytes, &[(0, 1, 0), (1, 1, 0)])
        };
        let Reply::Frames(frames) = handle(&broker.internal(), request, 18).await else {
            panic!("no stream");
        };
        tokio::time::pause();
        Self {
            broker,
            frames,
            window_bytes,
        }
    }

    async fn send(&self, request: FetchRequest) {
        let reply = handle(&self.broker.internal(), request, 18).await;
        assert!(matches!(reply, Reply::Silent), "{reply:?}");
    }

    async fn report(&self, partition: i32, generation: i64, stored_end: i64) {
        let report = [(partition, generation, stored_end)];
        self.send(reports(self.window_bytes, &report)).await;
    }

    async fn write(&self, partition: i32) {
        let request = produce_request("orders", partition, 1, batch(&["x"]));
        settle(produce(&self.broker.client(), request, PRODUCE).await).await;
    }

    async fn next(&mut self) -> Vec<Entry> {
        entries((self.frames)().await)
    }
}

fn entries(frame: Reply<FetchResponse>) -> Vec<Entry> {
    let Reply::Now(frame) = frame else {
        panic!("{frame:?}");
    };
    let all = frame.responses.iter().flat_map(|topic| &topic.partitions);
    let entry = |data: &PartitionData| {
        let batches = base_offsets(data).len();
        (
            data.partition_index,
            data.stream.offset,
            batches,
            data.high_watermark,
        )
    };
    all.map(entry).collect()
}

#[tokio::test]
async fn frames_need_no_request_and_only_a_report_commits_them() {
    let mut follower = Follower::open(1 << 20).await;
    for offset in 0..3 {
        follower.write(0).await;
        assert_eq!(follower.next().await, [(0, offset, 1, 0)]);
    }
    assert_eq!(follower.next().await, [], "a heartbeat");
    follower.report(0, 1, 2).await;
    assert_eq!(follower.next().await, [(0, 3, 0, 2)]);
    follower.report(0, 1, 2).await;
    assert_eq!(follower.next().await, [], "the high watermark is sent once");
}

#[tokio::test]
async fn a_full_window_holds_back_only_the_partitions_that_have_records_in_flight() {
    let mut follower = Follower::open(1).await;
    follower.write(0).await;
    assert_eq!(follower.next().await, [(0, 0, 1, 0)]);
    for partition in [0, 0, 1] {
        follower.write(partition).await;
    }
    assert_eq!(follower.next().await, [(1, 0, 1, 0)]);
    assert_eq!(follower.next().await, []);
    follower.report(0, 1, 1).await;
    assert_eq!(follower.next().await, [(0, 1, 2, 1)]);
}

#[tokio::test]
async fn frames_are_spaced_until_the_last_one_is_reported() {
    let mut follower = Follower::open(1 << 20).await;
    follower.write(0).await;
    follower.next().await;
    follower.write(0).await;
    let mut next = pin!((follower.frames)());
    assert!(next.as_mut().now_or_never().is_none());
    follower.write(0).await;
    follower.report(0, 1, 1).await;
    let frame = next.now_or_never().expect("the report ends the wait");
    assert_eq!(entries(frame), [(0, 1, 2, 1)]);
}

#[tokio::test]
async fn a_new_stream_starts_at_its_report_and_a_forgotten_one_stops() {
    let mut follower = Follower::open(1 << 20).await;
    follower.write(0).await;
    follower.next().await;
    follower.report(0, 2, 0).await;
    assert_eq!(follower.next().await, [(0, 0, 1, 0)]);
    let forgotten = ForgottenTopic {
        topic_id: topic_id("orders").0,
        partitions: vec![0],
        ..ForgottenTopic::default()
    };
    let request = FetchRequest {
        forgotten_topics_data: vec![forgotten],
        ..reports(1 << 20, &[])
    };
    follower.send(request).await;
    follower.write(0).await;
    assert_eq!(follower.next().await, []);
}

#[tokio::test]
async fn an_error_ends_the_stream_of_one_partition_for_good() {
    let mut follower = Follower::open(1 << 20).await;
    assert_eq!(follower.next().await, []);
    let election = vec![leader_change("orders", Some(1), 1)];
    // A paused clock would jump ahead while the metadata is applied on another thread.
    tokio::time::resume();
    follower.broker.apply_metadata(election).await;
    tokio::time::pause();
    assert_eq!(follower.next().await, [(0, 0, 0, -1)]);
    follower.report(0, 1, 0).await;
    follower.write(1).await;
    assert_eq!(follower.next().await, [(1, 0, 1, 0)]);
    // The follower reports an offset beyond the leader's log end. The leader answers with an error.
    follower.report(1, 1, 9).await;
    assert_eq!(follower.next().await, [(1, 1, 0, -1)]);
}

#[tokio::test]
async fn a_stream_pauses_and_then_closes_without_reports_on_its_own_connection() {
    let mut follower = Follower::open(1 << 20).await;
    let mut other = follower.broker.internal();
    other.connection += 1;
    let reply = handle(&other, reports(1, &[(0, 1, 0)]), 18).await;
    assert!(matches!(reply, Reply::Close(_)), "{reply:?}");
    tokio::time::advance(Duration::from_secs(2)).await;
    follower.write(0).await;
    let mut next = pin!((follower.frames)());
    assert!(
        next.as_mut().now_or_never().is_none(),
        "a report is overdue"
    );
    follower.report(1, 1, 0).await;
    assert_eq!(entries(next.await), [(0, 0, 1, 0)]);
    tokio::time::advance(Duration::from_secs(2)).await;
    let frame = (follower.frames)().await;
    assert!(matches!(frame, Reply::Close(_)), "{frame:?}");
}

#[tokio::test]
async fn a_client_cannot_open_a_stream() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let request = FetchRequest {
        opens_stream: true,
        ..reports(1 << 20, &[(0, 1, 0)])
    };
    let Reply::Now(response) = handle(&broker.client(), request, 18).await else {
        panic!("a stream");
    };
    let refused = ErrorCode::ClusterAuthorizationFailed.code();
    assert_eq!(response.error_code, refused);
}
