//! Consumer group metrics, named after Kafka's MBeans and kafka_exporter's metrics.
//!
//! Invariant: only a group's coordinator reports it, so a sum over the brokers counts it once.

use kuorum_coordinator::State;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::group_watch::Survey;

/// Maximum number of group partitions with their own series. The rest count only in the per-topic
/// totals.
const MOST_PARTITIONS: usize = 10_000;
/// Maximum number of groups with their own series.
const MOST_GROUPS: usize = 10_000;

/// Group counts by state.
#[derive(Debug, Default)]
pub(super) struct GroupCounts {
    all: Gauge,
    by_state: [Gauge; STATES.len()],
    rebalances: Gauge,
}

const STATES: [State; 6] = [
    State::Empty,
    State::PreparingRebalance,
    State::CompletingRebalance,
    State::Assigning,
    State::Reconciling,
    State::Stable,
];

impl GroupCounts {
    pub fn register(&self, registry: &mut Registry) {
        const NAME: &str = "kafka_coordinator_group_groupmetadatamanager_numgroups";
        registry.register(NAME, "Consumer groups coordinated here", self.all.clone());
        for (state, gauge) in STATES.iter().zip(&self.by_state) {
            let name = format!("{NAME}{}", state.name().to_ascii_lowercase());
            let help = format!("Consumer groups coordinated here that are {}", state.name());
            registry.register(name, help, gauge.clone());
        }
        registry.register(
            "kafka_server_group_coordinator_metrics_group_completed_rebalance_count",
            "Generations that consumer groups have begun here since the start",
            self.rebalances.clone(),
        );
    }

    pub fn look(&self, coordinators: &Coordinators<Groups>, rebalances: &Counter) {
        let mut counts = [0; STATES.len()];
        coordinators.for_each_loaded(|shard| {
            for state in shard.states() {
                let place = STATES.iter().position(|known| *known == state);
                counts[place.unwrap_or(0)] += 1;
            }
        });
        self.all.set(counts.iter().sum());
        for (gauge, count) in self.by_state.iter().zip(counts) {
            gauge.set(count);
        }
        self.rebalances.set(rebalances.get().cast_signed());
    }
}

type OfGroup = [(&'static str, String); 1];
type OfTopic = [(&'static str, String); 2];
type OfPartition = [(&'static str, String); 3];

/// Registers the per-group series, for one topic or all.
pub(super) fn tell(registry: &mut Registry, survey: &Survey, topic: Option<&str>) {
    let members = Family::<OfGroup, Gauge>::default();
    let rebalances = Family::<OfGroup, Counter>::default();
    let sums = Family::<OfTopic, Gauge>::default();
    let mut of_partitions = |name: &str, help: &str| {
        let family = Family::<OfPartition, Gauge>::default();
        registry.register(name, help, family.clone());
        family
    };
    let offset = of_partitions(
        "kafka_consumergroup_current_offset",
        "The next record that the group reads",
    );
    let lag = of_partitions(
        "kafka_consumergroup_lag",
        "The end offset minus the committed offset, as in Kafka; not all offsets are records",
    );
    let lag_seconds = of_partitions(
        "kafka_consumergroup_lag_seconds",
        "The age of the oldest unread record, 0 if there is none",
    );
    let unknown = Family::<OfTopic, Gauge>::default();
    let untold = Gauge::<i64>::default();
    let unread = Family::<OfTopic, Gauge>::default();
    let unread_age = Family::<OfTopic, Gauge>::default();
    registry.register(
        "kuorum_consumergroup_unread_records",
        "Records that the group has left to read in the partitions of the topic where that is known",
        unread.clone(),
    );
    registry.register(
        "kuorum_consumergroup_unread_age_seconds",
        "The age of the oldest of them, 0 if there is none",
        unread_age.clone(),
    );
    registry.register("kafka_consumergroup_members", "Members", members.clone());
    registry.register(
        "kafka_consumergroup_rebalances",
        "Generations that the group has begun since this broker coordinates it",
        rebalances.clone(),
    );
    registry.register(
        "kafka_consumergroup_lag_sum",
        "The sum of kafka_consumergroup_lag over the partitions of the topic where it is known",
        sums.clone(),
    );
    registry.register(
        "kafka_consumergroup_unknown_partitions",
        "Partitions of the topic that are not in the sum, because nobody knows how much is left to read",
        unknown.clone(),
    );
    registry.register(
        "kuorum_broker_untold_consumergroup_partitions",
        "Partitions of groups that have no series of their own here, because there are too many",
        untold.clone(),
    );
    let mut told = 0;
    for (place, (name, group)) in survey.groups.iter().enumerate() {
        let labels = [("consumergroup", name.clone())];
        let has_series = place < MOST_GROUPS;
        if has_series {
            members.get_or_create(&labels).set(group.members as i64);
            rebalances.get_or_create(&labels).inc_by(group.rebalances);
        }
        let wanted = |of: &str| topic.is_none_or(|topic| topic == of);
        for reading in group
            .readings
            .iter()
            .filter(|reading| wanted(&reading.topic))
        {
            if !has_series {
                untold.inc();
                continue;
            }
            let [group] = labels.clone();
            let of_topic = [group, ("topic", reading.topic.clone())];
            match reading.offset_lag {
                Some(offsets) => sums.get_or_create(&of_topic).inc_by(offsets),
                None => unknown.get_or_create(&of_topic).inc(),
            };
            if let Some(records) = reading.lag {
                unread.get_or_create(&of_topic).inc_by(records);
            }
            if let Some(age) = reading.lag_ms {
                let oldest = unread_age.get_or_create(&of_topic);
                oldest.set(oldest.get().max(age / 1_000));
            }
            if told == MOST_PARTITIONS {
                untold.inc();
                continue;
            }
            told += 1;
            let [group, topic] = of_topic;
            let labels = [group, topic, ("partition", reading.partition.to_string())];
            if let Some(committed) = reading.committed_offset {
                offset.get_or_create(&labels).set(committed);
            }
            if let Some(offsets) = reading.offset_lag {
                lag.get_or_create(&labels).set(offsets);
            }
            if let Some(age) = reading.lag_ms {
                lag_seconds.get_or_create(&labels).set(age / 1_000);
            }
        }
    }
}
