//! Tests which progress reports a streaming follower sends, and when a replica returns to ordinary
//! fetches. The tests play the leader at the other end of an in-memory connection.

use bytes::Bytes;
use kuorum_protocol::frame;
use kuorum_protocol::messages::fetch::{
    FetchRequest, FetchableTopicResponse, PartitionData, StreamPosition,
};
use kuorum_transport::FrameReader;
use tokio::io::DuplexStream;

use super::tests::{due_requests, fetcher, indexes, record_at, responded};
use super::*;
use crate::testing::{TestBroker, Topic, leader_change, topic_id};

/// A fetcher that streams partition 0 of `orders`, whose log is empty.
struct Streaming {
    broker: TestBroker,
    fetcher: LeaderFetcher,
    hosted: Arc<Hosted>,
    generation: i64,
    leader: DuplexStream,
    reader: FrameReader,
}

impl Streaming {
    async fn start() -> Self {
        let topic = Topic {
            replicas: &[2, 1],
            ..Topic::default()
        };
        let broker = TestBroker::with(&[topic]).await;
        let mut fetcher = fetcher(&broker, 1);
        fetcher.broker_epoch = fetcher.membership.epoch();
        let asked = due_requests(&mut fetcher).await.fetches;
        responded(&mut fetcher, &asked, vec![Vec::new()]);
        let (near, leader) = tokio::io::duplex(1 << 16);
        let (from, to) = tokio::io::split(near);
        fetcher.open_stream(Connection::over(from, to, None));
        fetcher.keepalive_at += KEEPALIVE_INTERVAL;
        let mut this = Self {
            hosted: Arc::clone(&asked[0].hosted),
            broker,
            fetcher,
            generation: -1,
            leader,
            reader: FrameReader::new(0, 1 << 16),
        };
        assert!(this.received().await.opens_stream);
        this.fetcher.send_what_is_due();
        let first = this.report().await;
        this.generation = first.topics[0].partitions[0].stream_generation;
        assert!(this.fetcher.requests.is_empty(), "nothing is fetched");
        this
    }

    async fn received(&mut self) -> FetchRequest {
        let mut bytes = self.reader.next(&mut self.leader).await.unwrap().unwrap();
        frame::decode_request_header(&mut bytes).unwrap();
        frame::decode_body(FETCH_VERSION, bytes).unwrap()
    }

    async fn report(&mut self) -> FetchRequest {
        self.fetcher.send_reports();
        self.received().await
    }

    /// Gives the fetcher a streamed response with one record at `offset`. `change` can alter the
    /// response first.
    fn frame(&mut self, offset: i64, change: impl FnOnce(&mut PartitionData)) {
        let mut data = PartitionData {
            stream: StreamPosition {
                leader_epoch: 0,
                generation: self.generation,
                offset,
            },
            log_start_offset: 0,
            records: Some(Bytes::from(record_at(offset))),
            ..PartitionData::default()
        };
        change(&mut data);
        self.fetcher.take_frames(Ok(FetchResponse {
            stream_time_us: self.fetcher.clock.now().monotonic.0.as_micros() as i64,
            responses: vec![FetchableTopicResponse {
                topic_id: topic_id("orders").0,
                partitions: vec![data],
                ..FetchableTopicResponse::default()
            }],
            ..FetchResponse::default()
        }));
    }

    fn log_end(&self) -> i64 {
        self.hosted
            .with(|partition, _| partition.log_view().log_end.0)
    }
}

#[tokio::test]
async fn a_follower_appends_while_it_syncs_and_reports_only_what_is_flushed() {
    let mut stream = Streaming::start().await;
    let hosted = Arc::clone(&stream.hosted);
    let slow_disk = hosted.flushing.lock();
    for offset in 0..3 {
        stream.frame(offset, |_| {});
    }
    assert_eq!(stream.log_end(), 3);
    stream.fetcher.shared.fetches.lock().report_all();
    let step = hosted.with(|partition, _| partition.next_report());
    assert_eq!(step.unwrap().ticket().unwrap().offset, Offset(0));
    drop(slow_disk);
    hosted.flush_now();
    let report = stream.report().await;
    let partition = &report.topics[0].partitions[0];
    assert_eq!((partition.fetch_offset, partition.is_pipelined), (3, true));
}

#[tokio::test]
async fn whatever_a_frame_cannot_settle_returns_the_replica_to_fetches() {
    // Columns: the case's name, the offset of the streamed response, and a function that makes the
    // response invalid.
    type Row = (&'static str, i64, fn(&mut PartitionData));
    let rows: [Row; 4] = [
        ("a gap", 1, |_| {}),
        ("an error", 0, |data| data.error_code = 6),
        ("a divergence", 0, |data| {
            data.diverging_epoch.end_offset = 0
        }),
        ("bytes that changed on the way", 0, |data| {
            let mut bytes = record_at(0);
            *bytes.last_mut().unwrap() ^= 1;
            data.records = Some(bytes.into());
        }),
    ];
    for (name, offset, change) in rows {
        let mut stream = Streaming::start().await;
        stream.frame(offset, change);
        stream.frame(0, |_| {});
        assert_eq!(stream.log_end(), 0, "{name}");
        let report = stream.report().await;
        assert_eq!(report.forgotten_topics_data[0].partitions, [0], "{name}");
        let due = due_requests(&mut stream.fetcher).await;
        assert_eq!(indexes(&due.fetches), [0], "{name}");
    }
}

#[tokio::test]
async fn a_frame_of_an_earlier_stream_or_leader_epoch_is_ignored() {
    let mut stream = Streaming::start().await;
    stream.frame(0, |data| data.stream.generation -= 1);
    assert_eq!(stream.log_end(), 0);
    // The replica learns of this election, but the fetcher does not. So the replica itself must
    // reject the response from the old leader epoch.
    let election = vec![leader_change("orders", Some(2), 1)];
    stream.broker.apply_metadata(election).await;
    stream.frame(0, |_| {});
    assert_eq!(stream.log_end(), 0);
}

#[tokio::test]
async fn a_silent_leader_ends_the_stream() {
    let mut stream = Streaming::start().await;
    tokio::time::pause();
    stream.fetcher.take_frames(Ok(FetchResponse::default()));
    tokio::time::advance(RESPONSE_TIMEOUT).await;
    let renewal = stream.report().await;
    assert_eq!(renewal.topics[0].partitions[0].fetch_offset, 0);
    tokio::time::advance(stream.fetcher.limits.wait_max).await;
    stream.fetcher.send_reports();
    assert!(stream.fetcher.stream.is_none());
    let due = due_requests(&mut stream.fetcher).await;
    assert_eq!(indexes(&due.fetches), [0]);
}

/// Small responses that are queued on a slow link must mark the link as saturated. Otherwise the
/// follower's lag would be blamed on the leader, and the controller would replace that leader.
#[tokio::test]
async fn small_frames_that_arrive_late_show_saturation_and_shrink_the_window() {
    let mut stream = Streaming::start().await;
    tokio::time::pause();
    stream.frame(0, |_| {});
    assert!(!stream.fetcher.shared.reachability.lock().is_saturated());
    let late = FetchResponse {
        stream_time_us: stream.fetcher.clock.now().monotonic.0.as_micros() as i64,
        ..FetchResponse::default()
    };
    tokio::time::advance(Duration::from_secs(2)).await;
    for _ in 0..4 {
        stream.fetcher.take_frames(Ok(late.clone()));
    }
    assert!(stream.fetcher.shared.reachability.lock().is_saturated());
    stream.hosted.flush_now();
    assert_eq!(stream.report().await.stream_window_bytes, 128 << 10);
}
