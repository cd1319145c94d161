//! `/metrics/partitions`: per-partition metrics, named after Kafka's MBeans and kafka_exporter's
//! metrics.
//!
//! The page is built at each scrape, with one set of series for each local replica.
//!
//! Invariant: only the leader reports partition-level values, so a sum over the brokers counts them
//! once.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_transport::metrics::MetricsFormat;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::Standing;
use super::traffic::Traffic;
use crate::context::Rooms;
use crate::group_watch::Survey;

/// Topic and partition.
type OfPartition = [(&'static str, String); 2];
/// A topic.
type OfTopic = [(&'static str, String); 1];

/// Families of gauges, registered on first use.
#[derive(Default)]
struct Page {
    registry: Registry,
    of_partitions: HashMap<&'static str, Family<OfPartition, Gauge>>,
}

impl Page {
    fn set(&mut self, labels: &OfPartition, name: &'static str, help: &str, value: i64) {
        let Self {
            registry,
            of_partitions,
        } = self;
        let family = of_partitions.entry(name).or_insert_with(|| {
            let family = Family::default();
            registry.register(name, help, Family::clone(&family));
            family
        });
        family.get_or_create(labels).set(value);
    }
}

/// Builds the page for the local replicas of one topic or all, plus the lag of the groups that this
/// broker coordinates.
pub fn scrape(
    rooms: &Rooms,
    topic: Option<&str>,
    groups: Option<&Survey>,
    format: MetricsFormat,
) -> String {
    let image = rooms.metadata.image();
    let me = rooms.membership.id;
    let mut page = Page::default();
    let partitions_of = Family::<OfTopic, Gauge>::default();
    page.registry.register(
        "kafka_topic_partitions",
        "Partitions of the topic; the leader of the first says it",
        partitions_of.clone(),
    );
    let mut topics = HashMap::new();
    for hosted in rooms.replicas.all() {
        if topic.is_some_and(|topic| topic != &*hosted.topic) {
            continue;
        }
        topics
            .entry(hosted.topic_id)
            .or_insert_with(|| (hosted.topic.to_string(), Arc::clone(&hosted.traffic)));
        let Some(figures) = hosted.figures() else {
            continue;
        };
        let labels = [
            ("topic", hosted.topic.to_string()),
            ("partition", hosted.index.to_string()),
        ];
        let size = figures.size_bytes.cast_signed();
        page.set(&labels, "kafka_log_log_size", "Bytes of the log here", size);
        let Some(of_topic) = image.topic_by_id(hosted.topic_id) else {
            continue;
        };
        let Some(partition) = of_topic.partition(hosted.index) else {
            continue;
        };
        if partition.leader != Some(me) {
            continue;
        }
        if hosted.index == 0 {
            partitions_of
                .get_or_create(&[("topic", hosted.topic.to_string())])
                .set(of_topic.partitions.len() as i64);
        }
        let standing = Standing::of(partition, image.min_insync_replicas(&of_topic.name));
        let rows = [
            (
                "kafka_topic_partition_current_offset",
                "Where consumers may read up to",
                figures.high_watermark.0,
            ),
            (
                "kafka_topic_partition_oldest_offset",
                "Where the log begins",
                figures.log_start.0,
            ),
            (
                "kafka_topic_partition_leader",
                "The broker that leads",
                i64::from(me.0),
            ),
            (
                "kafka_topic_partition_leader_is_preferred",
                "1 while the first replica leads",
                i64::from(partition.preferred_leader() == Some(me)),
            ),
            (
                "kafka_topic_partition_replicas",
                "Replicas",
                partition.replicas.len() as i64,
            ),
            (
                "kafka_topic_partition_in_sync_replica",
                "Replicas in sync",
                partition.isr.len() as i64,
            ),
            (
                "kafka_topic_partition_under_replicated_partition",
                "1 while not all replicas are in sync",
                i64::from(standing.under_replicated),
            ),
            (
                "kafka_cluster_partition_underreplicated",
                "1 while not all replicas are in sync",
                i64::from(standing.under_replicated),
            ),
            (
                "kafka_cluster_partition_underminisr",
                "1 while fewer are in sync than acks=all needs",
                i64::from(standing.under_min_isr),
            ),
            (
                "kafka_cluster_partition_atminisr",
                "1 while exactly as many are in sync as acks=all needs",
                i64::from(standing.at_min_isr),
            ),
        ];
        for (name, help, value) in rows {
            page.set(&labels, name, help, value);
        }
    }
    tell_traffic(&mut page.registry, topics.into_values());
    if let Some(groups) = groups {
        super::groups::tell(&mut page.registry, groups, topic);
    }
    format.encode(&page.registry)
}

/// Registers the produce and consume counters of these topics.
fn tell_traffic(registry: &mut Registry, topics: impl Iterator<Item = (String, Arc<Traffic>)>) {
    let mut family = |name: &str, help: &str| {
        let family = Family::<OfTopic, Counter>::default();
        let name = format!("kafka_server_brokertopicmetrics_{name}");
        registry.register(name, help, family.clone());
        family
    };
    let bytes_in = family("bytesin", "Bytes produced by clients");
    let bytes_out = family("bytesout", "Bytes fetched by consumers");
    let messages_in = family("messagesin", "Records produced by clients");
    let messages_out = family("messagesout", "Records fetched by consumers");
    for (topic, traffic) in topics {
        for (family, counted) in [
            (&bytes_in, &traffic.bytes_in),
            (&bytes_out, &traffic.bytes_out),
            (&messages_in, &traffic.messages_in),
            (&messages_out, &traffic.messages_out),
        ] {
            let told = family.get_or_create(&[("topic", topic.clone())]);
            told.inc_by(counted.get());
        }
    }
}
