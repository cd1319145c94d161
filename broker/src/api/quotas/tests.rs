//! Quotas as a client sees them: requests go through the dispatcher, on a paused clock.

use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kuorum_metadata::quota::{QuotaEntity, QuotaKey, QuotaValue};
use kuorum_metadata::record::MetadataRecord;
use kuorum_protocol::message::Message;
use kuorum_protocol::messages::Request;
use kuorum_protocol::messages::describe_client_quotas::{
    ComponentData, DescribeClientQuotasRequest,
};
use kuorum_protocol::messages::fetch::{FetchRequest, FetchResponse};
use kuorum_protocol::messages::metadata::MetadataRequest;
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_transport::{Instant, Service};
use tokio::time::{advance, pause};

use super::{Pause, timed};
use crate::api::dispatch::Dispatch;
use crate::config::{CLIENT, INTERNAL};
use crate::testing::client::Client;
use crate::testing::{TestBroker, Topic, batch, fetch_request};

use QuotaKey::{ConnectionCreationRate, ConsumerByteRate, ProducerByteRate, RequestPercentage};

/// The broker has `batches` batches of a little over 1,000 bytes.
async fn broker(batches: usize) -> TestBroker {
    let topic = Topic {
        configs: &[("acks.durability", "page.cache")],
        ..Topic::default()
    };
    let broker = TestBroker::with(&[topic]).await;
    let mut writer = Client::new(&broker, CLIENT, "writer");
    for _ in 0..batches {
        writer.call(9, &produce(-1, 1000)).await.unwrap();
    }
    pause();
    broker
}

async fn set(broker: &TestBroker, entity: QuotaEntity, key: QuotaKey, value: Option<f64>) {
    let value = value.map(QuotaValue);
    broker
        .apply_metadata(vec![MetadataRecord::ClientQuota { entity, key, value }])
        .await;
}

fn produce(acks: i16, bytes: usize) -> ProduceRequest {
    ProduceRequest {
        acks,
        timeout_ms: 60_000,
        topic_data: vec![TopicProduceData {
            name: "orders".to_owned(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch(&[&"x".repeat(bytes)])),
            }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    }
}

#[tokio::test]
async fn a_producer_over_its_quota_is_told_and_paused() {
    let broker = broker(0).await;
    set(
        &broker,
        QuotaEntity::ClientId(None),
        ProducerByteRate,
        Some(1000.0),
    )
    .await;
    // Each client id has its own bucket, which starts with ten seconds of quota.
    for (listener, id, version, acks, bytes, is_throttled) in [
        (CLIENT, "within", 9, -1, 9_000, false),
        (CLIENT, "within", 9, -1, 2_000, true),
        (CLIENT, "new", 9, -1, 12_000, true),
        (CLIENT, "old", 3, -1, 12_000, true),
        (CLIENT, "silent", 9, 0, 12_000, true),
        (INTERNAL, "node", 9, -1, 12_000, false),
    ] {
        let mut client = Client::new(&broker, listener, id);
        let response = client.call(version, &produce(acks, bytes)).await;
        let paused_ms = client.paused_ms();
        let expected = if is_throttled { 1000..2400 } else { 0..1 };
        assert!(expected.contains(&paused_ms), "{id}: {paused_ms}");
        let reported = response.map(|response| response.throttle_time_ms as u128);
        assert_eq!(reported, (acks != 0).then_some(paused_ms), "{id}");
    }
}

#[tokio::test]
async fn a_changed_quota_applies_to_the_next_request() {
    let broker = broker(0).await;
    for (quota, expected) in [
        (None, 0..1),
        (Some(1000.0), 2000..2200),
        (Some(1e6), 0..1),
        // The pause is bounded by `connections.max.idle.ms`.
        (Some(1.0), 600_000..600_001),
        (None, 0..1),
    ] {
        set(&broker, QuotaEntity::User(None), ProducerByteRate, quota).await;
        let mut client = Client::new(&broker, CLIENT, "app");
        client.call(9, &produce(0, 12_000)).await;
        assert!(expected.contains(&client.paused_ms()), "{quota:?}");
    }
}

fn fetched_bytes(response: &FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .filter_map(|it| it.records.as_ref())
        .map(Bytes::len)
        .sum()
}

#[tokio::test]
async fn a_throttled_fetch_is_empty_and_free_and_keeps_its_session() {
    let broker = broker(3).await;
    let size = batch(&[&"x".repeat(1000)]).len();
    // One batch is more than ten seconds of this quota, so each fetch is limited to one.
    set(
        &broker,
        QuotaEntity::ClientId(None),
        ConsumerByteRate,
        Some(100.0),
    )
    .await;
    let in_session = |session_id, session_epoch, offset| FetchRequest {
        session_id,
        session_epoch,
        ..fetch_request("orders", 0, offset)
    };
    let mut client = Client::new(&broker, CLIENT, "app");
    let first = client.call(12, &in_session(0, 0, 0)).await.unwrap();
    assert_eq!((fetched_bytes(&first), first.throttle_time_ms), (size, 0));
    let (id, throttle_ms) = (first.session_id, size as i32 * 10 - 10_000);

    for (request, session_id) in [(in_session(id, 1, 1), id), (in_session(0, 0, 1), 0)] {
        let empty = Client::new(&broker, CLIENT, "app")
            .call(12, &request)
            .await
            .unwrap();
        assert_eq!(empty.responses, []);
        assert_eq!(
            (empty.session_id, empty.throttle_time_ms),
            (session_id, throttle_ms)
        );
        assert_eq!(broker.services.sessions.counts().0, 1);
    }

    // After the throttle time, a fetch that lists no partitions must return the batch at offset 1.
    // The session remembers that offset from the throttled request.
    advance(Duration::from_millis(throttle_ms as u64)).await;
    let unchanged = FetchRequest {
        topics: Vec::new(),
        ..in_session(id, 2, 0)
    };
    let next = client.call(12, &unchanged).await.unwrap();
    assert_eq!((next.error_code, next.throttle_time_ms), (0, 0));
    let mut records = next.responses[0].partitions[0].records.clone().unwrap();
    assert_eq!((records.len(), records.get_i64()), (size, 1));
}

#[tokio::test]
async fn fetches_of_any_size_average_to_the_quota() {
    let broker = broker(0).await;
    set(
        &broker,
        QuotaEntity::ClientId(None),
        ConsumerByteRate,
        Some(1e6),
    )
    .await;
    let (cx, request) = (broker.client(), Request::Fetch(FetchRequest::default()));
    for size in [
        100_000, 1_000_000, 1_900_000, 4_900_000, 8_000_000, 9_900_000,
    ] {
        let (began, mut bytes) = (Instant::now(), 0);
        // Run for 600 fetches rather than for a fixed time, so that the initial unthrottled burst
        // skews the average equally for every fetch size.
        while bytes < 600 * size {
            let meter = cx.start_meter(&Pause::default(), (&request, 12), 0, Instant::now());
            let meter = meter.unwrap();
            let read = size.min(meter.max_fetch_bytes().unwrap());
            bytes += if meter.admit_fetch(read) { read } else { 0 };
            advance(Duration::from_millis(3 + meter.throttle_time_ms() as u64)).await;
        }
        let rate = bytes as f64 / began.elapsed().as_secs_f64();
        assert!((0.9e6..1.1e6).contains(&rate), "{size}: {rate}");
    }
}

#[tokio::test]
async fn handling_time_counts_and_waiting_does_not() {
    let broker = broker(0).await;
    set(
        &broker,
        QuotaEntity::ClientId(None),
        RequestPercentage,
        Some(1.0),
    )
    .await;
    let request = Request::Metadata(MetadataRequest::default());
    // A `request_percentage` of 1 allows 100 ms of handling time in the first ten seconds. Time
    // spent waiting must not count.
    for (id, handling_ms, waiting_ms, throttle_ms) in [
        ("light", 99, 0, 0),
        ("waits", 0, 5000, 0),
        ("heavy", 105, 0, 500),
        ("capped", 5000, 0, 1000),
    ] {
        let mut cx = broker.client();
        cx.client_id = Some(id.into());
        let began = Instant::now();
        advance(Duration::from_millis(handling_ms)).await;
        let meter = cx
            .start_meter(&Pause::default(), (&request, 12), 0, began)
            .unwrap();
        let wait = tokio::time::sleep(Duration::from_millis(waiting_ms));
        timed(Some(&meter), wait).await;
        meter.check_time();
        assert!(meter.throttle_time_ms().abs_diff(throttle_ms) <= 1, "{id}");
    }
    let mut client = Client::new(&broker, CLIENT, "capped");
    let response = client.call(12, &MetadataRequest::default()).await.unwrap();
    assert_eq!(
        (response.throttle_time_ms(), client.paused_ms()),
        (1000, 1000)
    );
}

#[tokio::test]
async fn connections_over_the_quota_of_their_address_are_held_and_not_counted() {
    let broker = broker(0).await;
    set(
        &broker,
        QuotaEntity::Ip(None),
        ConnectionCreationRate,
        Some(2.0),
    )
    .await;
    let dispatch = Dispatch::new(broker.services.clone());
    let connect =
        |listener, host| dispatch.throttle_connection(listener, IpAddr::from([127, 0, 0, host]));
    assert!((0..20).all(|_| connect(CLIENT, 1).is_none()));
    let held = Some(Duration::from_millis(500));
    for (listener, host, expected) in [
        (CLIENT, 1, held),
        (CLIENT, 1, held),
        (CLIENT, 2, None),
        (INTERNAL, 1, None),
    ] {
        assert_eq!(connect(listener, host), expected, "{listener} {host}");
    }
    advance(Duration::from_millis(500)).await;
    assert_eq!(connect(CLIENT, 1), None);
}

#[tokio::test]
async fn quotas_are_described_by_filter() {
    let broker = broker(0).await;
    set(
        &broker,
        QuotaEntity::User(Some("alice".to_owned())),
        ProducerByteRate,
        Some(5.0),
    )
    .await;
    set(
        &broker,
        QuotaEntity::ClientId(None),
        ConsumerByteRate,
        Some(7.0),
    )
    .await;
    let mut client = Client::new(&broker, CLIENT, "tool");
    for (entity_type, match_type, error, values) in [
        ("user", 2, 0, Some(vec![5.0])),
        ("user", 1, 0, Some(vec![])),
        ("client-id", 1, 0, Some(vec![7.0])),
        ("user", 0, 42, None),
        ("group", 2, 35, None),
    ] {
        let request = DescribeClientQuotasRequest {
            components: vec![ComponentData {
                entity_type: entity_type.to_owned(),
                match_type,
                r#match: None,
            }],
            strict: true,
        };
        let response = client.call(1, &request).await.unwrap();
        let found = response
            .entries
            .map(|all| all.iter().map(|it| it.values[0].value).collect());
        assert_eq!(
            (response.error_code, found),
            (error, values),
            "{entity_type}"
        );
    }
}
