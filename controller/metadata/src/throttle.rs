//! The settings that throttle replication while replicas move.

use kuorum_protocol::{BrokerId, PartitionIndex};

use crate::config_def::items;
use crate::image::MetadataImage;

/// The config key that limits how fast a leader sends records to throttled replicas that are not in
/// sync, in bytes per second.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// The config key that limits how fast a follower fetches records for its throttled replicas that
/// are not in sync, in bytes per second.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// The replicas that are throttled on the leader side.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The replicas that are throttled on the follower side.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";
/// The rate that applies while the balancer moves replicas, unless an operator has set one.
pub const BALANCER_RATE: &str = "balancer.throttled.rate";

/// Returns a broker's replication throttle. `name` is [`LEADER_RATE`] or [`FOLLOWER_RATE`]. A rate
/// set by an operator takes precedence. Otherwise, `balancer.throttled.rate` applies while the
/// balancer is moving any replica.
pub fn rate(image: &MetadataImage, broker: BrokerId, name: &str) -> i64 {
    match image.broker_number(broker, name) {
        i64::MAX if image.balancer_moves().next().is_some() => image.cluster_number(BALANCER_RATE),
        rate => rate,
    }
}

/// Whether a throttled replica list (`partition:broker` items, or `*`) includes a replica.
/// Malformed items match nothing.
pub fn is_listed(list: &str, index: PartitionIndex, replica: BrokerId) -> bool {
    items(list).any(|item| {
        item == "*"
            || item.split_once(':').is_some_and(|(partition, broker)| {
                partition.trim().parse() == Ok(index) && broker.trim().parse() == Ok(replica.0)
            })
    })
}
