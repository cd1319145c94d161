//! Racks, which are the sites or zones named by `broker.rack`, and giving up a rack that is lost.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The racks of the registered brokers and of the quorum's voters, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Racks {
    pub items: Vec<Rack>,
    /// The brokers that have no `broker.rack`.
    pub brokers_without_rack: Vec<i32>,
    /// The voters whose rack is unknown, because they have no `broker.rack` or did not respond.
    pub voters_without_rack: Vec<u64>,
}

/// One rack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rack {
    pub name: String,
    /// The brokers that have registered with this rack.
    pub brokers: Vec<i32>,
    /// Those of `brokers` that are serving and in contact with the active controller.
    pub active_brokers: Vec<i32>,
    /// Those of `brokers` that had another rack before. They count for no rack in
    /// `min.insync.racks` until `POST /racks/{rack}/confirm` is called.
    pub unconfirmed_brokers: Vec<i32>,
    /// The quorum's voters that are known to be in this rack.
    pub voters: Vec<u64>,
    /// Whether an operator has given the rack up, and some partitions still go on without it.
    pub given_up: bool,
    /// The number of partitions that acknowledge records without this rack.
    pub waived_partitions: usize,
}

/// The body of `POST /racks/{rack}/give-up`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GiveUpRack {
    /// Report the effect without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// The effect of giving up a rack or, for a dry run, the effect that it would have now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RackGivenUp {
    pub rack: String,
    /// The rack's brokers that the request fences. Its other brokers were fenced already.
    pub fenced_brokers: Vec<i32>,
    /// Those of `fenced_brokers` that are still in contact with the active controller. They return
    /// as followers with their next heartbeats.
    pub running_brokers: Vec<i32>,
    /// The number of partitions that acknowledge records without the rack afterwards. It is 0 if no
    /// partition needs the rack for `min.insync.racks`.
    pub waived_partitions: usize,
    /// The number of partitions that get a new leader. No election is unclean.
    pub new_leaders: usize,
    /// The partitions with a replica in the rack that have no leader afterwards.
    pub leaderless: PartitionSample,
    /// The partitions with a replica in the rack that have a leader afterwards, but still refuse
    /// `acks=all`. Their running replicas are too few for `min.insync.replicas`, or in too few racks
    /// for `min.insync.racks`.
    pub under_min_isr: PartitionSample,
    pub dry_run: bool,
    /// True if the caller's ACLs may hide names from the samples. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A set of partitions: how many there are, and the names of some.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionSample {
    pub count: usize,
    /// Up to 1,000 of the partitions, as `topic-index`.
    pub sample: Vec<String>,
}

/// The body of `POST /racks/{rack}/confirm`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ConfirmRack {
    /// The broker that has really moved to the rack.
    pub broker: i32,
}
