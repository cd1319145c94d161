//! A consumer's session reads only the partitions that changed, and still hears of every change.

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use kuorum_client::{Consumer, ConsumerConfig, StartAt, TopicPartition};
use kuorum_metadata::acl::{AclBinding, Operation, PatternType, Permission, ResourceType};
use kuorum_metadata::record::ConfigResource;

use super::*;
use crate::config::CLIENT;
use crate::testing::{records_of, registration};

const PARTITIONS: i32 = 50;

/// Each read checks the permission. In audit mode and without ACLs, each check is counted as one
/// that would be denied, so that metric counts the partitions read.
const AUDIT: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                     authorizer.mode=audit\n";

/// A partition, its error code, its number of batches, its high watermark and its log start.
type Answer = (i32, ErrorCode, usize, i64, i64);

/// A consumer of all partitions of `orders`, whose session has had its first response.
struct Session {
    broker: TestBroker,
    id: i32,
    epoch: i32,
}

impl Session {
    async fn open() -> Self {
        Self::configured(AUDIT).await
    }

    async fn configured(settings: &str) -> Self {
        let topic = Topic {
            partitions: PARTITIONS,
            configs: &[("acks.durability", "page.cache"), ("retention.ms", "60000")],
            ..Topic::default()
        };
        let mut session = Self {
            broker: TestBroker::configured(settings, &[topic]).await,
            id: 0,
            epoch: 0,
        };
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        let request = session.request(&all);
        session.id = fetch(&session.broker.client(), request, FETCH)
            .await
            .session_id;
        session
    }

    /// Builds the session's next request, which names these partitions and offsets.
    fn request(&mut self, named: &[(i32, i64)]) -> FetchRequest {
        let mut request = fetch_request("orders", 0, 0);
        let entry = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        request.topics[0].partitions = named.iter().map(entry).collect();
        (request.session_id, request.session_epoch) = (self.id, self.epoch);
        request.rack_id = "east".to_owned();
        self.epoch += 1;
        request
    }

    /// Returns the number of partitions that were read, and the response.
    async fn send(&self, request: FetchRequest) -> (u64, Vec<Answer>) {
        let cx = self.broker.client();
        let before = cx.metrics.authorization_would_deny.get();
        let response = fetch(&cx, request, FETCH).await;
        assert_eq!((response.error_code, response.session_id), (0, self.id));
        let reads = cx.metrics.authorization_would_deny.get() - before;
        let all = response.responses.iter().flat_map(|it| &it.partitions);
        let answer = |it: &PartitionData| -> Answer {
            let (error, batches) = (it.error_code.into(), base_offsets(it).len());
            let (end, start) = (it.high_watermark, it.log_start_offset);
            (it.partition_index, error, batches, end, start)
        };
        (reads, all.map(answer).collect())
    }

    async fn ask(&mut self, named: &[(i32, i64)]) -> (u64, Vec<Answer>) {
        let request = self.request(named);
        self.send(request).await
    }

    /// Writes as a node, whose permissions are not checked.
    async fn write(&self, partition: i32, records: Bytes) {
        let request = produce_request("orders", partition, -1, records);
        let response = settle(produce(&self.broker.internal(), request, PRODUCE).await).await;
        assert_eq!(only(response).error_code, 0);
    }
}

fn found(partition: i32, batches: usize, end: i64, start: i64) -> Answer {
    (partition, ErrorCode::None, batches, end, start)
}

#[tokio::test]
async fn one_busy_partition_costs_one_read() {
    let mut session = Session::open().await;
    assert_eq!(session.ask(&[]).await, (0, vec![]));
    for offset in 0..3 {
        session.write(7, batch(&["x"])).await;
        let expected = (1, vec![found(7, 1, offset + 1, 0)]);
        assert_eq!(session.ask(&[]).await, expected);
        assert_eq!(session.ask(&[(7, offset + 1)]).await, (1, vec![]));
        assert_eq!(session.ask(&[]).await, (0, vec![]));
    }
}

#[tokio::test]
async fn min_bytes_adds_up_the_partitions_that_change_during_the_wait() {
    let mut session = Session::open().await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        min_bytes: 1_500,
        ..session.request(&[])
    };
    let mut waiting = pin!(session.send(request));
    for partition in [9, 4] {
        assert!(waiting.as_mut().now_or_never().is_none());
        session.write(partition, batch(&[&"x".repeat(1_000)])).await;
    }
    let expected = vec![found(4, 1, 1, 0), found(9, 1, 1, 0)];
    assert_eq!(waiting.await, (2, expected));
}

#[tokio::test]
async fn partitions_that_did_not_fit_come_first_next_time() {
    let mut session = Session::open().await;
    for partition in [1, 2, 3, 1, 2, 3] {
        session.write(partition, batch(&["x"])).await;
    }
    let (mut named, mut served) = (Vec::new(), Vec::new());
    for turn in 0..6 {
        let request = FetchRequest {
            max_bytes: 1,
            ..session.request(&named)
        };
        let (reads, mut answers) = session.send(request).await;
        assert!(reads <= 3, "{reads}");
        answers.retain(|answer| answer.2 > 0);
        named = Vec::from_iter(answers.iter().map(|answer| (answer.0, turn / 3 + 1)));
        served.extend(answers.iter().map(|answer| answer.0));
    }
    assert_eq!(served, [1, 2, 3, 1, 2, 3]);
}

#[tokio::test]
async fn an_idle_partition_reports_the_log_start_that_retention_moved() {
    let mut session = Session::open().await;
    session.write(5, batch(&["x"])).await;
    assert_eq!(session.ask(&[(5, 1)]).await, (1, vec![found(5, 0, 1, 0)]));
    let services = &session.broker.services;
    let hosted = services.replicas.get(topic_id("orders"), 5).unwrap();
    let mut later = services.clock.now();
    later.wall.0 += 3_600_000;
    let deleted = hosted.with(|partition, fx| partition.delete_expired(later, fx));
    assert!(deleted.is_some());
    assert_eq!(session.ask(&[]).await, (1, vec![found(5, 0, 1, 1)]));
}

#[tokio::test]
async fn an_idle_partition_reports_the_loss_of_its_leader_in_every_response() {
    let mut session = Session::open().await;
    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..session.request(&[])
    };
    let moved = vec![(0, ErrorCode::NotLeaderOrFollower, 0, -1, -1)];
    {
        let mut waiting = pin!(session.send(request));
        assert!(waiting.as_mut().now_or_never().is_none());
        let change = vec![leader_change("orders", None, 1)];
        session.broker.apply_metadata(change).await;
        assert_eq!(waiting.await, (1, moved.clone()));
    }
    assert_eq!(session.ask(&[]).await, (1, moved.clone()));
    assert_eq!(session.ask(&[]).await, (1, moved));
}

/// Denies everybody to read.
fn denial(resource_type: ResourceType, pattern_type: PatternType, name: &str) -> MetadataRecord {
    MetadataRecord::Acl(AclBinding {
        principal: "User:*".to_owned(),
        resource_type,
        pattern_type,
        resource_name: name.to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Deny,
    })
}

#[tokio::test]
async fn a_change_of_the_metadata_is_read_only_in_the_partitions_that_it_concerns() {
    use PatternType::{Literal, Prefixed};
    let setting = |resource, name: &str| MetadataRecord::Config {
        resource,
        name: name.to_owned(),
        value: Some("70000".to_owned()),
    };
    let in_rack = |rack: &str| {
        let mut record = registration(3);
        if let MetadataRecord::RegisterBroker(broker) = &mut record {
            broker.rack = Some(rack.to_owned());
        }
        record
    };
    let bills = ConfigResource::Topic("bills".to_owned());
    let remove_bills = MetadataRecord::RemoveTopic {
        topic_id: topic_id("bills"),
    };
    let all = PARTITIONS as u64;
    let rows = [
        (leader_change("bills", None, 1), 0),
        (setting(bills, "retention.ms"), 0),
        (
            setting(ConfigResource::ClusterDefault, "log.retention.ms"),
            0,
        ),
        (remove_bills, 0),
        (registration(4), 0),
        (in_rack("west"), 0),
        (denial(ResourceType::Topic, Literal, "bills"), 0),
        (denial(ResourceType::Group, Literal, "orders"), 0),
        (leader_change("orders", Some(1), 1), 1),
        (in_rack("east"), all),
        (denial(ResourceType::Topic, Literal, "orders"), all),
        (denial(ResourceType::Topic, Prefixed, "ord"), all),
        (denial(ResourceType::Topic, Literal, "*"), all),
    ];
    let mut session = Session::open().await;
    // The session also reads everything at intervals, so time must not pass.
    tokio::time::pause();
    let bills = Topic {
        name: "bills",
        ..Topic::default()
    };
    session.ask(&[]).await;
    session.broker.apply_metadata(records_of(&bills)).await;
    for (record, reads) in rows {
        assert_eq!(session.ask(&[]).await, (0, vec![]), "before {record:?}");
        session.broker.apply_metadata(vec![record.clone()]).await;
        assert_eq!(session.ask(&[]).await, (reads, vec![]), "{record:?}");
    }
}

#[tokio::test]
async fn idle_partitions_report_a_denial_or_a_deletion_in_the_next_response() {
    let settings = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                    allow.everyone.if.no.acl.found=true\n";
    let denied = denial(ResourceType::Topic, PatternType::Literal, "orders");
    let deleted = MetadataRecord::RemoveTopic {
        topic_id: topic_id("orders"),
    };
    for (record, error) in [
        (denied, ErrorCode::TopicAuthorizationFailed),
        (deleted, ErrorCode::UnknownTopicOrPartition),
    ] {
        let mut session = Session::configured(settings).await;
        let services = Arc::clone(&session.broker.services);
        let mut image = (*services.metadata.image()).clone();
        let offset = image.offset() + 1;
        let delta = image.apply_records(offset, &[record]);
        let image = Arc::new(image);
        services.metadata.set_pending(Arc::clone(&image));
        services.replicas.apply(&image, Some(delta)).await;
        // This request sees the replicas' wakeups, but not the new image.
        session.ask(&[]).await;
        services.metadata.publish(image, offset);
        let errors = Vec::from_iter(session.ask(&[]).await.1.iter().map(|answer| answer.1));
        assert_eq!(errors, [error; PARTITIONS as usize]);
    }
}

#[tokio::test]
async fn a_session_between_requests_is_not_counted_as_a_waiting_fetch() {
    let mut session = Session::open().await;
    let replicas = &session.broker.services.replicas;
    let hosted = replicas.get(topic_id("orders"), 0).unwrap();
    let waiting_fetches = || {
        let mut fetches = HashSet::new();
        hosted.note_parked(&mut fetches);
        fetches.len()
    };
    assert_eq!(waiting_fetches(), 0);
    let request = FetchRequest {
        max_wait_ms: 60_000,
        ..session.request(&[])
    };
    let mut waiting = pin!(session.send(request));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(waiting_fetches(), 1);
}

#[tokio::test]
async fn the_rust_consumer_keeps_one_session_through_seeks_and_pauses() {
    let session = Session::open().await;
    let broker = &session.broker;
    let address = broker.listen(CLIENT).await;
    let (_, port) = address.rsplit_once(':').unwrap();
    let mut brokers: Vec<_> = (1..=3).map(registration).collect();
    for record in &mut brokers {
        if let MetadataRecord::RegisterBroker(it) = record {
            it.listeners[0].port = port.parse().unwrap();
        }
    }
    broker.apply_metadata(brokers).await;
    let config = ConsumerConfig::new(&address).unwrap();
    let mut consumer = Consumer::new(config.with("fetch.max.wait.ms", "10").unwrap());
    let at = |partition: i32| TopicPartition::new("orders", partition);
    consumer.assign((0..PARTITIONS).map(|partition| (at(partition), StartAt::Offset(0))));
    let poll = async |consumer: &mut Consumer| {
        let records = consumer.poll(Duration::from_secs(20)).await.unwrap();
        Vec::from_iter(records.iter().map(|it| (it.partition, it.offset)))
    };
    for (partition, offset) in [(3, 0), (3, 1), (40, 0)] {
        session.write(partition, batch(&["x"])).await;
        assert_eq!(poll(&mut consumer).await, [(partition, offset)]);
    }
    consumer.pause(&at(3), true).unwrap();
    session.write(3, batch(&["x"])).await;
    consumer.seek(&at(40), StartAt::Offset(0)).unwrap();
    assert_eq!(poll(&mut consumer).await, [(40, 0)]);
    consumer.pause(&at(3), false).unwrap();
    assert_eq!(poll(&mut consumer).await, [(3, 2)]);
    assert_eq!(consumer.unreadable().count(), 0);
    // The other session is the one that `Session::open` started.
    assert_eq!(broker.services.sessions.counts(), (2, 0));
}
