//! Tests of a transactional producer against a scripted broker on a real socket.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_client::{
    GroupMetadata, ProducerConfig, ProducerRecord, TopicPartition, TransactionError,
    TransactionalProducer,
};
use kuorum_protocol::frame::{decode_request_header, encode_response};
use kuorum_protocol::messages::Request;
use kuorum_protocol::messages::add_offsets_to_txn::AddOffsetsToTxnResponse;
use kuorum_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
};
use kuorum_protocol::messages::api_versions::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey,
};
use kuorum_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use kuorum_protocol::messages::find_coordinator::{Coordinator, FindCoordinatorResponse};
use kuorum_protocol::messages::init_producer_id::InitProducerIdResponse;
use kuorum_protocol::messages::metadata::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kuorum_protocol::messages::produce::{
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use kuorum_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kuorum_protocol::record::BatchView;
use kuorum_protocol::{ApiKey, ErrorCode, Message};
use kuorum_transport::server::{Outcome, Peer, Server, ServerConfig, Service};
use kuorum_transport::tcp::TcpListener;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

const TOPIC: &str = "payments";
const TOPIC_ID: Uuid = Uuid::from_u128(7);

/// How the broker handles the next EndTxn request.
#[derive(Clone, Copy, Debug)]
enum Action {
    Refuse(ErrorCode),
    /// Ends the transaction, and closes the connection before responding.
    BreakAfter,
    /// Closes the connection without ending the transaction.
    BreakBefore,
}

/// The state of a broker that is the only leader and coordinator.
#[derive(Debug, Default)]
struct MockState {
    port: u16,
    /// The level of `transaction.version`.
    level: i16,
    epoch: i16,
    ends: VecDeque<Action>,
    /// The error codes of the next Produce requests. Later ones succeed.
    writes: VecDeque<ErrorCode>,
    /// The transaction requests received, each with its version.
    received: Vec<String>,
    /// One entry per ended transaction: `true` if it was committed, `false` if it was aborted.
    ended: Vec<bool>,
}

impl MockState {
    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let code = self.writes.pop_front().unwrap_or_default();
        let topics = request.topic_data.iter().map(|topic| {
            let parts = topic.partition_data.iter().map(|part| {
                let batch = part.records.as_deref().unwrap();
                assert!(BatchView::parse(batch).unwrap().is_transactional());
                PartitionProduceResponse {
                    index: part.index,
                    error_code: code.code(),
                    ..Default::default()
                }
            });
            TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses: parts.collect(),
            }
        });
        ProduceResponse {
            responses: topics.collect(),
            ..Default::default()
        }
    }

    /// Handles an EndTxn request. Returns the response, or `None` to close the connection instead.
    fn end(&mut self, request: &EndTxnRequest) -> Option<EndTxnResponse> {
        let turn = self.ends.pop_front();
        match turn {
            Some(Action::BreakBefore) => return None,
            Some(Action::Refuse(code)) => {
                return Some(EndTxnResponse {
                    error_code: code.code(),
                    ..Default::default()
                });
            }
            Some(Action::BreakAfter) | None => {}
        }
        let is_new = request.producer_epoch == self.epoch;
        assert!(is_new || request.producer_epoch + 1 == self.epoch);
        if is_new {
            self.ended.push(request.committed);
            self.epoch += i16::from(self.level == 2);
        }
        turn.is_none().then_some(EndTxnResponse {
            producer_id: 7,
            producer_epoch: self.epoch,
            ..Default::default()
        })
    }

    fn metadata(&self) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: "127.0.0.1".to_owned(),
                port: i32::from(self.port),
                ..Default::default()
            }],
            topics: vec![MetadataResponseTopic {
                name: Some(TOPIC.to_owned()),
                topic_id: TOPIC_ID,
                partitions: (0..2).map(partition).collect(),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn versions(&self) -> ApiVersionsResponse {
        let all = ApiKey::ALL.iter().copied();
        ApiVersionsResponse {
            api_keys: all.map(ApiVersion::advertise).collect(),
            finalized_features_epoch: 1,
            finalized_features: vec![FinalizedFeatureKey {
                name: "transaction.version".to_owned(),
                max_version_level: self.level,
                min_version_level: self.level,
            }],
            ..Default::default()
        }
    }
}

struct Broker(Arc<Mutex<MockState>>);

impl Service for Broker {
    type Session = ();

    fn connected(&self, _: &Peer) -> Self::Session {}

    async fn handle(&self, (): &mut (), mut frame: Bytes) -> Outcome {
        let header = decode_request_header(&mut frame).expect("a header");
        let (version, id) = (header.api_version, header.correlation_id);
        let mut mock = self.0.lock();
        let asked = Request::decode(header.api_key, version, frame).expect("a request");
        if !matches!(
            asked,
            Request::ApiVersions(_) | Request::Metadata(_) | Request::FindCoordinator(_)
        ) {
            let end = match &asked {
                Request::EndTxn(end) if end.committed => " commit",
                Request::EndTxn(_) => " abort",
                _ => "",
            };
            let received = format!("{} {version}{end}", header.api_key.name());
            mock.received.push(received);
        }
        match asked {
            Request::ApiVersions(_) => reply(version, id, &mock.versions()),
            Request::Metadata(_) => reply(version, id, &mock.metadata()),
            Request::FindCoordinator(_) => {
                let response = FindCoordinatorResponse {
                    coordinators: vec![Coordinator {
                        node_id: 1,
                        ..Default::default()
                    }],
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::InitProducerId(request) => {
                assert_eq!(request.transactional_id.as_deref(), Some("transfers-1"));
                mock.epoch += 1;
                let response = InitProducerIdResponse {
                    producer_id: 7,
                    producer_epoch: mock.epoch,
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::AddPartitionsToTxn(request) => {
                let topics = request.v3_and_below_topics.iter();
                let topics = topics.map(|topic| AddPartitionsToTxnTopicResult {
                    name: topic.name.clone(),
                    results_by_partition: topic
                        .partitions
                        .iter()
                        .map(|partition_index| AddPartitionsToTxnPartitionResult {
                            partition_index: *partition_index,
                            ..Default::default()
                        })
                        .collect(),
                });
                let response = AddPartitionsToTxnResponse {
                    results_by_topic_v3_and_below: topics.collect(),
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::AddOffsetsToTxn(_) => reply(version, id, &AddOffsetsToTxnResponse::default()),
            Request::TxnOffsetCommit(request) => {
                let topics = request
                    .topics
                    .iter()
                    .map(|topic| TxnOffsetCommitResponseTopic {
                        name: topic.name.clone(),
                        partitions: vec![TxnOffsetCommitResponsePartition::default()],
                        ..Default::default()
                    });
                let response = TxnOffsetCommitResponse {
                    topics: topics.collect(),
                    ..Default::default()
                };
                reply(version, id, &response)
            }
            Request::Produce(request) => reply(version, id, &mock.produce(&request)),
            Request::EndTxn(request) => match mock.end(&request) {
                Some(response) => reply(version, id, &response),
                None => Outcome::Close("scripted".to_owned()),
            },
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
    async fn new(level: i16) -> (Self, TransactionalProducer) {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mock = Arc::new(Mutex::new(MockState {
            level,
            ..MockState::default()
        }));
        let broker = Broker(Arc::clone(&mock));
        let server = Server::new(socket, ServerConfig::new("CLIENT"), broker);
        let port = server.local_addr().expect("it is bound").port();
        mock.lock().port = port;
        let stop = CancellationToken::new();
        tokio::spawn(server.run(stop.clone()));
        let mut config = ProducerConfig::new(&format!("127.0.0.1:{port}")).unwrap();
        for (name, value) in [
            ("transactional.id", "transfers-1"),
            ("linger.ms", "0"),
            ("retry.backoff.ms", "10"),
        ] {
            config.set(name, value).unwrap();
        }
        let producer = TransactionalProducer::new(config).await.unwrap();
        let servers = Self {
            mock,
            _stop: stop.drop_guard(),
        };
        (servers, producer)
    }

    /// Returns the requests received since the last call.
    fn received(&self) -> Vec<String> {
        std::mem::take(&mut self.mock.lock().received)
    }
}

fn record() -> ProducerRecord {
    ProducerRecord::new(TOPIC, "budi 500000").with_partition(0)
}

#[tokio::test]
async fn the_finalized_transaction_version_is_used() {
    let first = [
        "AddPartitionsToTxn 3",
        "Produce 11",
        "AddOffsetsToTxn 4",
        "TxnOffsetCommit 4",
        "EndTxn 4 commit",
    ];
    let second = ["Produce 13", "TxnOffsetCommit 5", "EndTxn 5 commit"];
    for (level, expected) in [(1, &first[..]), (2, &second)] {
        let (servers, mut producer) = MockCluster::new(level).await;
        assert_eq!(servers.received(), ["InitProducerId 5"]);
        for _ in 0..2 {
            let transaction = producer.begin().await.unwrap();
            let delivery = transaction.send(record()).await.unwrap();
            delivery.await.unwrap();
            let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), 5)]);
            let group = GroupMetadata::new("billing");
            transaction.send_offsets(&group, offsets).await.unwrap();
            transaction.commit().await.unwrap();
            assert_eq!(servers.received(), expected);
        }
        assert_eq!(servers.mock.lock().ended, [true, true]);
        assert!(producer.close(Duration::ZERO).await);
    }
}

#[tokio::test]
async fn a_commit_is_retried_and_applied_once() {
    let refuse = Action::Refuse;
    for turns in [
        &[Action::BreakBefore][..],
        &[Action::BreakAfter],
        &[
            Action::BreakAfter,
            refuse(ErrorCode::ConcurrentTransactions),
        ],
        &[
            refuse(ErrorCode::NotCoordinator),
            refuse(ErrorCode::CoordinatorLoadInProgress),
        ],
    ] {
        let (servers, mut producer) = MockCluster::new(2).await;
        servers.mock.lock().ends = turns.iter().copied().collect();
        for _ in 0..2 {
            let transaction = producer.begin().await.unwrap();
            transaction.send(record()).await.unwrap();
            transaction.commit().await.unwrap();
        }
        assert_eq!(servers.mock.lock().ended, [true, true], "{turns:?}");
    }
}

#[tokio::test]
async fn whatever_is_not_committed_is_aborted_before_the_next_begins() {
    for level in [1, 2] {
        let (servers, mut producer) = MockCluster::new(level).await;
        // A transaction that is dropped without a commit must be aborted before the next one
        // begins.
        let transaction = producer.begin().await.unwrap();
        transaction.send(record()).await.unwrap().await.unwrap();
        drop(transaction);
        // The application aborts this transaction explicitly.
        let transaction = producer.begin().await.unwrap();
        transaction.send(record()).await.unwrap();
        transaction.abort().await.unwrap();
        // One failed record aborts the whole transaction.
        servers.mock.lock().writes = [ErrorCode::None, ErrorCode::InvalidRecord].into();
        let transaction = producer.begin().await.unwrap();
        transaction.send(record()).await.unwrap().await.unwrap();
        transaction.send(record()).await.unwrap();
        let error = transaction.commit().await.unwrap_err();
        assert!(matches!(error, TransactionError::Abortable(_)), "{error}");
        assert!(error.to_string().contains("INVALID_RECORD"), "{error}");
        // A record that `send` rejects also aborts the transaction.
        let transaction = producer.begin().await.unwrap();
        let elsewhere = transaction.send(record().with_partition(9)).await;
        assert!(matches!(elsewhere, Err(TransactionError::Abortable(_))));
        transaction.send(record()).await.unwrap_err();
        transaction.commit().await.unwrap_err();
        let transaction = producer.begin().await.unwrap();
        transaction.send(record()).await.unwrap();
        transaction.commit().await.unwrap();
        let ended = servers.mock.lock().ended.clone();
        assert_eq!(ended, [false, false, false, true], "level {level}");
    }
}

#[tokio::test]
async fn a_commit_that_was_given_up_half_way_has_an_outcome() {
    let (servers, mut producer) = MockCluster::new(2).await;
    servers.mock.lock().ends = [Action::BreakBefore; 100_000].into();
    let transaction = producer.begin().await.unwrap();
    transaction.send(record()).await.unwrap();
    let late = tokio::time::timeout(Duration::from_millis(50), transaction.commit());
    late.await.unwrap_err();
    let error = producer.begin().await.unwrap_err();
    assert!(matches!(error, TransactionError::Unknown(_)), "{error}");
    servers.mock.lock().ends.clear();
    producer.outcome().await.unwrap();
    producer.begin().await.unwrap().abort().await.unwrap();
    assert_eq!(servers.mock.lock().ended, [true]);
}

#[tokio::test]
async fn a_fenced_producer_can_do_nothing_more() {
    let (servers, mut producer) = MockCluster::new(2).await;
    servers.mock.lock().ends = [Action::Refuse(ErrorCode::ProducerFenced)].into();
    let transaction = producer.begin().await.unwrap();
    transaction.send(record()).await.unwrap();
    let error = transaction.commit().await.unwrap_err();
    assert!(error.to_string().contains("another instance"), "{error}");
    for error in [
        error,
        producer.begin().await.unwrap_err(),
        producer.outcome().await.unwrap_err(),
    ] {
        assert!(matches!(error, TransactionError::Fatal { .. }), "{error}");
    }
    let is_ended = producer.close(Duration::ZERO).await;
    assert!(!is_ended, "the producer could not end its transaction");
}
