//! Partition reassignments (KIP-455).
//!
//! Invariant: a request is accepted for all of its partitions or for none.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /reassignments`. Give either `partitions`, or `topics` with one of `brokers`,
/// `replication_factor` and `replicas_per_rack`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReassignmentRequest {
    /// The partitions to reassign, with their target replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<PartitionAssignment>>,
    /// Topics whose partitions should all move to `brokers`. The controller plans the placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// The brokers to place `topics` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub brokers: Option<Vec<i32>>,
    /// Instead of `brokers`: adds replicas until every partition of `topics` has this many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<usize>,
    /// Instead of `brokers`: adds, moves and removes replicas until every partition of `topics` has
    /// exactly this many in every rack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas_per_rack: Option<usize>,
    /// With `topics`: reassigns at most this many partitions, including those whose reassignment is
    /// already running. If the response lists that many, repeat the request once they have moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub max_partitions: Option<usize>,
    /// The replication throttle for each broker, in bytes per second in each direction. Removed
    /// when the reassignments end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle: Option<i64>,
    /// Whether a partition's replication factor may change.
    #[serde(default)]
    pub allow_replication_factor_change: bool,
    /// Return the plan without starting any reassignment.
    #[serde(default)]
    pub dry_run: bool,
}

/// One partition and its target replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionAssignment {
    pub topic: String,
    pub partition: i32,
    /// The target replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
}

/// The response to `POST /reassignments`: the reassignments that were started (HTTP status 202) or,
/// for a dry run, those that would be started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReassignmentReport {
    pub items: Vec<PlannedReassignment>,
    pub throttle: Option<i64>,
    pub dry_run: bool,
}

/// The planned reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedReassignment {
    pub topic: String,
    pub partition: i32,
    /// The replicas at the time of the request.
    pub before: Vec<i32>,
    /// The target replicas.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// Whether this exact reassignment was already running. If so, `before` is the assignment that
    /// a cancellation would restore.
    #[serde(default)]
    pub under_way: bool,
}

/// A page of running reassignments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReassignmentPage {
    pub items: Vec<Reassignment>,
    pub next_page_token: Option<String>,
    /// The cluster-wide replication throttle for each broker, in bytes per second, if set.
    pub throttle: Option<i64>,
    /// Brokers that did not respond in time.
    pub unreachable_brokers: Vec<i32>,
    /// True if the caller's ACLs may hide some items from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// One running reassignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Reassignment {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<i32>,
    /// All current replicas, including those being removed.
    pub replicas: Vec<i32>,
    /// The target replicas.
    pub target: Vec<i32>,
    /// The replicas that the partition returns to if the reassignment is cancelled.
    pub original: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    pub isr: Vec<i32>,
    /// The size of the leader's log, in bytes; `null` if the leader could not be queried.
    pub size_bytes: Option<u64>,
    /// The progress of each added replica.
    pub progress: Vec<ReassignmentProgress>,
}

/// The progress of one added replica. Values are `null` if the leader could not be queried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReassignmentProgress {
    pub broker: i32,
    pub in_sync: bool,
    /// The replica's log end offset (exclusive).
    pub log_end_offset: Option<i64>,
    /// The number of records that the replica is behind the leader.
    pub lag: Option<i64>,
    /// The approximate number of bytes left to copy.
    pub bytes_remaining: Option<u64>,
}
