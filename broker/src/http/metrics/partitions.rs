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

use super::IsrHealth;
use crate::api::services::BrokerServices;
use crate::http::group_watch::Survey;
use crate::metrics::metric_table;
use crate::metrics::traffic::Traffic;

/// Topic and partition.
type PartitionLabels = [(&'static str, String); 2];
/// A topic.
type TopicLabels = [(&'static str, String); 1];

/// Families of gauges, registered on first use.
#[derive(Default)]
struct Page {
    registry: Registry,
    of_partitions: HashMap<&'static str, Family<PartitionLabels, Gauge>>,
}

impl Page {
    fn set(&mut self, labels: &PartitionLabels, name: &'static str, help: &str, value: i64) {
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

/// Builds the `/metrics/partitions` response: the metrics of this broker's replicas, and the lag of
/// the groups that it coordinates. If `topic` is given, only that topic is covered.
pub fn scrape(
    services: &BrokerServices,
    topic: Option<&str>,
    groups: Option<&Survey>,
    format: MetricsFormat,
) -> String {
    let image = services.metadata.image();
    let me = services.membership.id;
    let mut page = Page::default();
    let partitions_of = Family::<TopicLabels, Gauge>::default();
    page.registry.register(
        "kafka_topic_partitions",
        "Partitions of the topic, reported by the leader of partition 0",
        partitions_of.clone(),
    );
    let mut topics = HashMap::new();
    for hosted in services.replicas.all() {
        if topic.is_some_and(|topic| topic != &*hosted.topic) {
            continue;
        }
        topics
            .entry(hosted.topic_id)
            .or_insert_with(|| (hosted.topic.to_string(), Arc::clone(&hosted.traffic)));
        let Some(stats) = hosted.stats() else {
            continue;
        };
        let labels = [
            ("topic", hosted.topic.to_string()),
            ("partition", hosted.index.to_string()),
        ];
        let size = stats.size_bytes.cast_signed();
        page.set(
            &labels,
            "kafka_log_log_size",
            "Size of this replica's log, in bytes",
            size,
        );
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
        let health = IsrHealth::of(&image, &of_topic.name, partition);
        let rows = [
            (
                "kafka_topic_partition_current_offset",
                "The high watermark",
                stats.high_watermark.0,
            ),
            (
                "kafka_topic_partition_oldest_offset",
                "The log start offset",
                stats.log_start.0,
            ),
            (
                "kafka_topic_partition_leader",
                "The id of the leader",
                i64::from(me.0),
            ),
            (
                "kafka_topic_partition_leader_is_preferred",
                "1 while the preferred replica is the leader",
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
                i64::from(health.under_replicated),
            ),
            (
                "kafka_cluster_partition_underreplicated",
                "1 while not all replicas are in sync",
                i64::from(health.under_replicated),
            ),
            (
                "kafka_cluster_partition_underminisr",
                "1 while the ISR is smaller than min.insync.replicas",
                i64::from(health.under_min_isr),
            ),
            (
                "kafka_cluster_partition_atminisr",
                "1 while the ISR size equals min.insync.replicas",
                i64::from(health.at_min_isr),
            ),
        ];
        for (name, help, value) in rows {
            page.set(&labels, name, help, value);
        }
    }
    register_traffic(&mut page.registry, topics.into_values());
    if let Some(groups) = groups {
        super::groups::register_series(&mut page.registry, groups, topic);
        super::shares::register_series(&mut page.registry, groups, topic);
    }
    format.encode(&page.registry)
}

metric_table! {
    /// The per-topic counters of one scrape.
    struct TrafficSeries {
        bytes_in: Family<TopicLabels, Counter> = "kafka_server_brokertopicmetrics_bytesin", "Bytes produced by clients";
        bytes_out: Family<TopicLabels, Counter> = "kafka_server_brokertopicmetrics_bytesout",
            "Bytes fetched by consumers";
        messages_in: Family<TopicLabels, Counter> = "kafka_server_brokertopicmetrics_messagesin",
            "Records produced by clients";
        messages_out: Family<TopicLabels, Counter> = "kafka_server_brokertopicmetrics_messagesout",
            "Records fetched by consumers";
        failed_produces: Family<TopicLabels, Counter> = "kafka_server_brokertopicmetrics_failedproducerequests",
            "Partitions that failed in Produce requests";
    }
}

/// Registers the produce and consume counters of these topics.
fn register_traffic(registry: &mut Registry, topics: impl Iterator<Item = (String, Arc<Traffic>)>) {
    let series = TrafficSeries::default();
    series.register(registry);
    for (topic, traffic) in topics {
        for (family, counted) in [
            (&series.bytes_in, &traffic.bytes_in),
            (&series.bytes_out, &traffic.bytes_out),
            (&series.messages_in, &traffic.messages_in),
            (&series.messages_out, &traffic.messages_out),
            (&series.failed_produces, &traffic.failed_produces),
        ] {
            let counter = family.get_or_create(&[("topic", topic.clone())]);
            counter.inc_by(counted.get());
        }
    }
}
