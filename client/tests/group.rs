//! Tests of a group member against a scripted coordinator on a real socket.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_client::{
    ClientError, Codec, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, GroupConsumer,
    OrderedProcessor, PartitionChange, StartAt, TopicPartition,
};
use kuorum_protocol::frame::{decode_request_header, encode_response};
use kuorum_protocol::messages::Request;
use kuorum_protocol::messages::api_versions::{ApiVersion, ApiVersionsResponse};
use kuorum_protocol::messages::fetch::{
    FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use kuorum_protocol::messages::find_coordinator::{Coordinator, FindCoordinatorResponse};
use kuorum_protocol::messages::heartbeat::HeartbeatResponse;
use kuorum_protocol::messages::join_group::JoinGroupResponse;
use kuorum_protocol::messages::leave_group::LeaveGroupResponse;
use kuorum_protocol::messages::list_offsets::{
    EARLIEST, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};
use kuorum_protocol::messages::metadata::{
    MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use kuorum_protocol::messages::offset_fetch::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};
use kuorum_protocol::messages::sync_group::SyncGroupResponse;
use kuorum_protocol::record::{BatchBuilder, BatchMut};
use kuorum_protocol::{ApiKey, Encoder, ErrorCode, LeaderEpoch, Message, Timestamp};
use kuorum_transport::CallError;
use kuorum_transport::server::{Outcome, Peer, Server, ServerConfig, Service};
use kuorum_transport::tcp::TcpListener;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

const TOPIC: &str = "payments";
const TOPIC_ID: Uuid = Uuid::from_u128(7);
const TIMEOUT: Duration = Duration::from_secs(20);
const PARTITIONS: i32 = 2;
/// The number of records in each partition.
const RECORDS: i64 = 10;

#[derive(Debug, Default)]
struct MockState {
    port: u16,
    generation: i32,
    /// Whether the mock misbehaves by answering Fetch requests with the response of a different
    /// API.
    is_confused: bool,
    /// The member's assignments in the next generations. The last assignment repeats.
    shares: VecDeque<Vec<i32>>,
    /// The error codes of the next heartbeats. Later ones succeed.
    beats: VecDeque<ErrorCode>,
    committed: BTreeMap<i32, i64>,
    /// The requests that the coordinator has received, except heartbeats.
    received: watch::Sender<Vec<String>>,
}

impl MockState {
    fn hear(&self, asked: &str) {
        self.received
            .send_modify(|received| received.push(asked.to_owned()));
    }

    fn share(&mut self) -> Bytes {
        let share = match self.shares.len() {
            1 => self.shares[0].clone(),
            _ => self.shares.pop_front().unwrap(),
        };
        let mut out = Encoder::new();
        out.put_i16(0);
        out.put_count(Some(1)).unwrap();
        out.put_string(Some(TOPIC)).unwrap();
        out.put_count(Some(share.len())).unwrap();
        share.iter().for_each(|partition| out.put_i32(*partition));
        out.put_bytes(None).unwrap();
        out.finish()
    }

    fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let mut parts = Vec::new();
        for at in &request.topics[0].partitions {
            self.committed
                .insert(at.partition_index, at.committed_offset);
            parts.push(OffsetCommitResponsePartition {
                partition_index: at.partition_index,
                ..Default::default()
            });
        }
        OffsetCommitResponse {
            topics: vec![OffsetCommitResponseTopic {
                name: TOPIC.to_owned(),
                partitions: parts,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn offsets(&self) -> OffsetFetchResponse {
        let at = |partition_index| OffsetFetchResponsePartitions {
            partition_index,
            committed_offset: self.committed.get(&partition_index).copied().unwrap_or(-1),
            ..Default::default()
        };
        OffsetFetchResponse {
            groups: vec![OffsetFetchResponseGroup {
                topics: vec![OffsetFetchResponseTopics {
                    name: TOPIC.to_owned(),
                    partitions: (0..PARTITIONS).map(at).collect(),
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn metadata(&self, request: &MetadataRequest) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            ..Default::default()
        };
        let is_wanted = request
            .topics
            .iter()
            .flatten()
            .any(|topic| topic.name.as_deref() == Some(TOPIC));
        let topic = is_wanted.then(|| MetadataResponseTopic {
            name: Some(TOPIC.to_owned()),
            topic_id: TOPIC_ID,
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        });
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: "127.0.0.1".to_owned(),
                port: i32::from(self.port),
                ..Default::default()
            }],
            topics: topic.into_iter().collect(),
            ..Default::default()
        }
    }
}

/// All records of a partition in one batch.
fn log() -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None);
    for offset in 0..RECORDS {
        builder.append(
            Timestamp(offset),
            None,
            Some(offset.to_string().as_bytes()),
            &[],
        );
    }
    let mut bytes = builder.build().to_vec();
    BatchMut::parse(&mut bytes)
        .unwrap()
        .set_leader_epoch(LeaderEpoch(0));
    bytes.into()
}

fn fetch(request: &FetchRequest) -> FetchResponse {
    let topics = request.topics.iter().map(|topic| FetchableTopicResponse {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|asked| PartitionData {
                partition_index: asked.partition,
                high_watermark: RECORDS,
                last_stable_offset: RECORDS,
                records: (asked.fetch_offset < RECORDS).then(log),
                error_code: match asked.fetch_offset > RECORDS {
                    true => ErrorCode::OffsetOutOfRange.code(),
                    false => 0,
                },
                ..Default::default()
            })
            .collect(),
    });
    FetchResponse {
        responses: topics.collect(),
        ..Default::default()
    }
}

fn list_offsets(request: &ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResponse {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|asked| ListOffsetsPartitionResponse {
                partition_index: asked.partition_index,
                offset: if asked.timestamp == EARLIEST {
                    0
                } else {
                    RECORDS
                },
                ..Default::default()
            })
            .collect(),
    });
    ListOffsetsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

struct Broker(Arc<Mutex<MockState>>);

impl Service for Broker {
    type Session = ();

    fn connected(&self, _: &Peer) -> Self::Session {}

    async fn handle(&self, (): &mut (), mut frame: Bytes) -> Outcome {
        let header = decode_request_header(&mut frame).expect("a header");
        let (version, id) = (header.api_version, header.correlation_id);
        let request = Request::decode(header.api_key, version, frame).expect("a request");
        let mut mock = self.0.lock();
        match request {
            Request::ApiVersions(_) => {
                let api_keys = ApiKey::ALL
                    .iter()
                    .filter(|api| **api != ApiKey::ConsumerGroupHeartbeat)
                    .map(|api| ApiVersion::advertise(*api));
                let response = ApiVersionsResponse {
                    api_keys: api_keys.collect(),
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::Metadata(request) => reply(version, id, &mock.metadata(&request)),
            Request::ListOffsets(request) => reply(version, id, &list_offsets(&request)),
            Request::Fetch(_) if mock.is_confused => reply(4, id, &HeartbeatResponse::default()),
            Request::Fetch(request) => reply(version, id, &fetch(&request)),
            Request::FindCoordinator(request) => {
                let coordinator = Coordinator {
                    key: request.coordinator_keys[0].clone(),
                    node_id: 1,
                    ..Default::default()
                };
                let response = FindCoordinatorResponse {
                    coordinators: vec![coordinator],
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::JoinGroup(request) => {
                mock.hear("join");
                mock.generation += 1;
                let response = JoinGroupResponse {
                    generation_id: mock.generation,
                    protocol_name: Some(request.protocols[0].name.clone()),
                    leader: "somebody else".to_owned(),
                    member_id: "me".to_owned(),
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::SyncGroup(_) => {
                let assignment = mock.share();
                reply(
                    version,
                    id,
                    &SyncGroupResponse {
                        assignment,
                        ..Default::default()
                    },
                )
            }
            Request::Heartbeat(_) => {
                let error_code = mock.beats.pop_front().unwrap_or_default().code();
                reply(
                    version,
                    id,
                    &HeartbeatResponse {
                        error_code,
                        ..Default::default()
                    },
                )
            }
            Request::OffsetFetch(_) => reply(version, id, &mock.offsets()),
            Request::OffsetCommit(request) => {
                let response = mock.commit(&request);
                let committed = format!("commit {:?}", mock.committed);
                mock.hear(&committed);
                reply(version, id, &response)
            }
            Request::LeaveGroup(_) => {
                mock.hear("leave");
                reply(version, id, &LeaveGroupResponse::default())
            }
            other => panic!("unexpected request {other:?}"),
        }
    }
}

fn reply<M: Message>(version: i16, correlation_id: i32, message: &M) -> Outcome {
    let frame = encode_response(M::API, version, correlation_id, message).expect("a response");
    Outcome::Reply(frame.into())
}

struct MockCluster {
    mock: Arc<Mutex<MockState>>,
    _stop: DropGuard,
}

impl MockCluster {
    /// Starts a mock coordinator. `shares` lists the partitions that it assigns to the member in
    /// each successive generation of the group.
    async fn new(shares: &[&[i32]]) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mock = Arc::new(Mutex::new(MockState {
            shares: shares.iter().map(|share| share.to_vec()).collect(),
            ..MockState::default()
        }));
        let server = Server::new(
            socket,
            ServerConfig::new("CLIENT"),
            Broker(Arc::clone(&mock)),
        );
        mock.lock().port = server.local_addr().expect("it is bound").port();
        let stop = CancellationToken::new();
        tokio::spawn(server.run(stop.clone()));
        Self {
            mock,
            _stop: stop.drop_guard(),
        }
    }

    fn consumer(&self, settings: &[(&str, &str)]) -> GroupConsumer {
        let bootstrap = format!("127.0.0.1:{}", self.mock.lock().port);
        let mut config = ConsumerConfig::new(&bootstrap).unwrap();
        let usual = [
            ("group.id", "billing"),
            ("auto.offset.reset", "earliest"),
            ("fetch.max.wait.ms", "10"),
            ("retry.backoff.ms", "10"),
            ("heartbeat.interval.ms", "10"),
            ("auto.commit.interval.ms", "3600000"),
            ("max.poll.records", "4"),
        ];
        for (name, value) in usual.iter().chain(settings) {
            config.set(name, value).unwrap();
        }
        let mut consumer = GroupConsumer::new(config).unwrap();
        consumer.subscribe([TOPIC]).unwrap();
        consumer
    }

    fn received(&self) -> Vec<String> {
        self.mock.lock().received.borrow().clone()
    }

    /// Waits until the coordinator has received this many requests.
    async fn hears(&self, count: usize) {
        let mut received = self.mock.lock().received.subscribe();
        let received = received.wait_for(|received| received.len() >= count);
        let received = tokio::time::timeout(TIMEOUT, received).await;
        received.expect("in time").expect("the stage stands");
    }
}

/// Polls until the assignment changes.
async fn change(consumer: &mut GroupConsumer) -> Vec<(i32, PartitionChange)> {
    for _ in 0..1000 {
        consumer.poll(TIMEOUT).await.unwrap();
        let changes = consumer.take_changes();
        if !changes.is_empty() {
            return changes
                .into_iter()
                .map(|(at, change)| (at.partition, change))
                .collect();
        }
    }
    panic!("nothing changes");
}

/// Returns the next records, and checks that the assignment does not change first.
async fn read(consumer: &mut GroupConsumer) -> Vec<ConsumerRecord> {
    let records = consumer.poll(TIMEOUT).await.unwrap();
    assert_eq!(consumer.take_changes(), BTreeMap::new());
    assert!(!records.is_empty(), "none came");
    records
}

fn at(partition: i32) -> TopicPartition {
    TopicPartition::new(TOPIC, partition)
}

#[tokio::test]
async fn auto_commit_covers_only_earlier_polls() {
    use PartitionChange::Assigned;
    let servers = MockCluster::new(&[&[0]]).await;
    servers.mock.lock().committed.insert(0, 1);
    let mut consumer = servers.consumer(&[]);
    assert_eq!(change(&mut consumer).await, [(0, Assigned)]);
    let first = read(&mut consumer).await;
    assert_eq!(
        first.iter().map(|record| record.offset).collect::<Vec<_>>(),
        [1, 2, 3, 4]
    );
    read(&mut consumer).await;
    consumer.close(TIMEOUT).await.unwrap();
    assert_eq!(servers.received(), ["join", "commit {0: 5}", "leave"]);

    let mut consumer = servers.consumer(&[]);
    change(&mut consumer).await;
    assert_eq!(
        read(&mut consumer).await[0].offset,
        5,
        "the second four come again"
    );
    consumer.commit(TIMEOUT).await.unwrap();
    consumer.close(TIMEOUT).await.unwrap();
    assert_eq!(servers.received()[3..], ["join", "commit {0: 9}", "leave"]);
}

#[tokio::test]
async fn partitions_are_given_back_with_the_next_poll_and_committed_first() {
    use PartitionChange::{Assigned, Revoked};
    // Each row has an assignor, then the revocations and the assignments expected when the member
    // loses partition 1. `range` revokes both partitions and gets 0 back; `cooperative-sticky`
    // revokes only partition 1.
    let rows = [
        (
            "range",
            vec![(0, Revoked), (1, Revoked)],
            vec![(0, Assigned)],
        ),
        ("cooperative-sticky", vec![(1, Revoked)], vec![]),
    ];
    for (strategy, revoked, assigned) in rows {
        let servers = MockCluster::new(&[&[0, 1], &[0]]).await;
        let mut consumer = servers.consumer(&[("partition.assignment.strategy", strategy)]);
        assert_eq!(change(&mut consumer).await, [(0, Assigned), (1, Assigned)]);
        while !read(&mut consumer)
            .await
            .iter()
            .any(|record| record.partition == 1)
        {}
        servers
            .mock
            .lock()
            .beats
            .push_back(ErrorCode::RebalanceInProgress);
        assert_eq!(change(&mut consumer).await, revoked, "{strategy}");
        let position = consumer.position(&at(1)).unwrap().unwrap();
        if !assigned.is_empty() {
            assert_eq!(change(&mut consumer).await, assigned, "{strategy}");
        }
        for _ in 0..10 {
            let records = consumer.poll(Duration::from_millis(20)).await.unwrap();
            assert!(
                records.iter().all(|record| record.partition == 0),
                "{strategy}: 1 is gone"
            );
        }
        assert_eq!(servers.mock.lock().committed[&1], position, "{strategy}");
        let received = servers.received();
        let commit = received
            .iter()
            .position(|asked| asked.contains(&format!("1: {position}")));
        let join = received.iter().rposition(|asked| asked == "join");
        assert!(commit < join, "{strategy}: {received:?}");
    }
}

#[tokio::test]
async fn what_is_lost_is_not_handed_out_and_cannot_be_committed() {
    let servers = MockCluster::new(&[&[0, 1], &[1]]).await;
    let mut consumer = servers.consumer(&[]);
    change(&mut consumer).await;
    read(&mut consumer).await;
    servers
        .mock
        .lock()
        .beats
        .push_back(ErrorCode::UnknownMemberId);
    servers.hears(2).await;
    let error = consumer.commit(TIMEOUT).await.unwrap_err().to_string();
    assert!(error.contains("UNKNOWN_MEMBER_ID"), "{error}");
    assert_eq!(
        consumer.poll(TIMEOUT).await.unwrap(),
        [],
        "what was fetched is dropped"
    );
    let lost = PartitionChange::Lost;
    assert_eq!(
        consumer.take_changes(),
        [(at(0), lost), (at(1), lost)].into()
    );
    assert_eq!(
        change(&mut consumer).await,
        [(1, PartitionChange::Assigned)]
    );
    let records = read(&mut consumer).await;
    assert_eq!(
        (records[0].partition, records[0].offset),
        (1, 0),
        "nothing was committed"
    );
}

#[tokio::test]
async fn where_nothing_is_committed_the_policy_says_where_to_begin() {
    for (reset, first) in [("earliest", Some(0)), ("latest", None), ("none", Some(7))] {
        let servers = MockCluster::new(&[&[0]]).await;
        let mut consumer = servers.consumer(&[("auto.offset.reset", reset)]);
        change(&mut consumer).await;
        if reset == "none" {
            // With no committed offset and `auto.offset.reset=none`, the consumer has no position
            // in its assigned partition, and polling must fail.
            assert_eq!(consumer.position(&at(0)).unwrap(), None);
            assert_eq!(consumer.readable_end(&at(0)).unwrap(), None);
            let error = consumer.poll(TIMEOUT).await.unwrap_err();
            assert!(
                matches!(error, ConsumeError::NoCommittedOffset { partition: 0, .. }),
                "{error}"
            );
            assert_eq!(consumer.assignment().collect::<Vec<_>>(), [&at(0)]);
            consumer.seek(&at(0), StartAt::Offset(7)).unwrap();
        }
        match first {
            Some(first) => assert_eq!(read(&mut consumer).await[0].offset, first, "{reset}"),
            None => {
                while consumer.position(&at(0)).unwrap() != Some(RECORDS) {
                    assert_eq!(consumer.poll(Duration::from_millis(10)).await.unwrap(), []);
                }
            }
        }
    }
}

#[tokio::test]
async fn a_dropped_consumer_leaves_without_committing() {
    let servers = MockCluster::new(&[&[0]]).await;
    let mut consumer = servers.consumer(&[]);
    change(&mut consumer).await;
    read(&mut consumer).await;
    drop(consumer);
    servers.hears(2).await;
    assert_eq!(servers.received(), ["join", "leave"]);
}

#[tokio::test]
async fn invalid_group_settings_are_rejected() {
    let rows = [
        ("group.id", "", "group.id must be set"),
        ("heartbeat.interval.ms", "45000", "below session.timeout.ms"),
        ("max.poll.interval.ms", "0", "above 0"),
    ];
    for (name, value, said) in rows {
        let config = ConsumerConfig::default().with("group.id", "g").unwrap();
        let error = GroupConsumer::new(config.with(name, value).unwrap()).unwrap_err();
        assert!(error.to_string().contains(said), "{error}");
    }
}

#[tokio::test]
async fn settings_of_the_other_protocol_are_refused() {
    let rows = [
        ("classic", "group.remote.assignor", "range"),
        ("consumer", "partition.assignment.strategy", "range"),
        ("consumer", "session.timeout.ms", "1000"),
        ("CONSUMER", "heartbeat.interval.ms", "500"),
    ];
    for (protocol, name, value) in rows {
        let config = ConsumerConfig::new("127.0.0.1:0").unwrap();
        let mut config = config.with("group.id", "g").unwrap();
        config.set("group.protocol", protocol).unwrap();
        config.set(name, value).unwrap();
        let said = GroupConsumer::new(config).unwrap_err().to_string();
        assert!(
            said.starts_with(name) && said.contains("group.protocol"),
            "{said}"
        );
    }
}

#[tokio::test]
async fn a_broker_without_the_consumer_protocol_is_an_error() {
    let servers = MockCluster::new(&[]).await;
    let settings = [
        ("group.protocol", "consumer"),
        ("heartbeat.interval.ms", "3000"),
    ];
    let error = servers.consumer(&settings).poll(TIMEOUT).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("do not serve this group.protocol"),
        "{error}"
    );
}

#[tokio::test]
async fn polls_that_never_wait_get_records() {
    let servers = MockCluster::new(&[&[0]]).await;
    let mut consumer = servers.consumer(&[]);
    let polls = async { while consumer.poll(Duration::ZERO).await.unwrap().is_empty() {} };
    tokio::time::timeout(TIMEOUT, polls).await.unwrap();
}

#[tokio::test]
async fn garbage_from_a_broker_is_an_error_and_loses_nothing() {
    let servers = MockCluster::new(&[&[0]]).await;
    servers.mock.lock().is_confused = true;
    let mut consumer = servers.consumer(&[("retry.backoff.ms", "100")]);
    change(&mut consumer).await;
    let error = consumer.poll(TIMEOUT).await.unwrap_err();
    let ConsumeError::Client(ClientError::Call(CallError::Decode(_))) = error else {
        panic!("{error}");
    };
    servers.mock.lock().is_confused = false;
    assert_eq!(consumer.poll(Duration::MAX).await.unwrap()[0].offset, 0);
    consumer.commit(Duration::MAX).await.unwrap();
    consumer.close(Duration::MAX).await.unwrap();
}

#[tokio::test]
async fn what_cannot_be_read_is_named() {
    let servers = MockCluster::new(&[]).await;
    for name in ["", "..", "a,b", "payments\r"] {
        assert!(servers.consumer(&[]).subscribe([name]).is_err(), "{name:?}");
    }
    let config = ConsumerConfig::new(&format!("127.0.0.1:{}", servers.mock.lock().port)).unwrap();
    let mut consumer = Consumer::new(config.with("request.timeout.ms", "300").unwrap());
    consumer.assign([(at(7), StartAt::Beginning)]);
    let error = consumer.poll(TIMEOUT).await.unwrap_err();
    assert_eq!(error.to_string(), "topic payments has no partition 7");
}

/// Records in progress are finished and committed before their partitions are released, so none is
/// handled twice.
#[tokio::test]
async fn an_ordered_processor_commits_what_is_under_way_before_partitions_go() {
    let servers = MockCluster::new(&[&[0, 1], &[0]]).await;
    let handled = Arc::new(Mutex::new(Vec::new()));
    let (mock, seen) = (Arc::clone(&servers.mock), Arc::clone(&handled));
    let handle = move |record: ConsumerRecord| {
        let (mock, seen) = (Arc::clone(&mock), Arc::clone(&seen));
        async move {
            if (record.partition, record.offset) == (1, RECORDS - 1) {
                let news = [ErrorCode::RebalanceInProgress];
                mock.lock().beats.extend(news);
                while !mock.lock().beats.is_empty() {
                    tokio::task::yield_now().await;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
                mock.lock().hear("done");
            }
            seen.lock().push((record.partition, record.offset));
            Ok::<(), ConsumeError>(())
        }
    };
    let mut processor = OrderedProcessor::builder().process(handle).unwrap();
    let handle = processor.handle();
    let consumer = servers.consumer(&[]);
    let run = tokio::spawn(async move { processor.run(consumer).await });
    while handled.lock().len() < 2 * RECORDS as usize {
        tokio::task::yield_now().await;
    }
    servers.hears(4).await;
    handle.stop();
    run.await.unwrap().unwrap();

    let received = servers.received();
    assert_eq!(
        (&*received[0], &*received[1], &*received[3]),
        ("join", "done", "join")
    );
    assert!(received[2].ends_with("1: 10}"), "{received:?}");
    assert_eq!(received.last().unwrap(), "leave");
    assert_eq!(servers.mock.lock().committed, [(0, 10), (1, 10)].into());
    let mut handled = std::mem::take(&mut *handled.lock());
    handled.sort_by_key(|(partition, _)| *partition);
    let each_once = [0, 1].into_iter();
    let each_once = each_once.flat_map(|at| (0..RECORDS).map(move |offset| (at, offset)));
    assert_eq!(handled, each_once.collect::<Vec<_>>());
}

#[tokio::test]
async fn an_ordered_processor_reports_a_reset() {
    let servers = MockCluster::new(&[&[0]]).await;
    servers.mock.lock().committed.insert(0, RECORDS + 5);
    let (sender, mut handled) = tokio::sync::mpsc::channel(RECORDS as usize);
    let handle = move |record: ConsumerRecord| {
        let sender = sender.clone();
        async move { sender.send(record.offset).await }
    };
    let mut processor = OrderedProcessor::builder().process(handle).unwrap();
    let handle = processor.handle();
    let consumer = servers.consumer(&[("auto.offset.reset", "earliest")]);
    let run = tokio::spawn(async move { processor.run(consumer).await });
    let first = tokio::time::timeout(TIMEOUT, handled.recv()).await;
    assert_eq!(first, Ok(Some(0)));
    let reset = handle.status()[&at(0)].reset.unwrap();
    assert_eq!((reset.offset, reset.cut_at), (RECORDS + 5, None));
    handle.stop();
    run.await.unwrap().unwrap();
}
