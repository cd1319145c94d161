//! The background scrub, and the verification of a partition's replicas.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of a broker's background scrub.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Scrub {
    /// The share of the current pass that is done, from 0 to 1. It is 1 between passes, and null
    /// if the broker does not answer or runs an older version.
    pub progress: Option<f64>,
    /// When the last complete pass ended. Null until every log directory has had one.
    pub last_pass_ms: Option<i64>,
}

/// The body of `POST /topics/{t}/partitions/{p}/verify`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyPartition {
    /// The `next_page_token` of the previous step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// The result of all steps of a verification so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionVerified {
    pub partition: i32,
    pub replicas: Vec<i32>,
    /// The offset up to which the replicas were read.
    pub checked_until: i64,
    /// Records that only some replicas hold, and that were too many to check that a later record
    /// replaces them.
    pub unchecked_records: u64,
    /// The first problem of each kind for each replica.
    pub problems: Vec<ReplicaProblem>,
    /// Null once the verification is complete.
    pub next_page_token: Option<String>,
}

/// A problem of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaProblem {
    pub broker: i32,
    pub kind: ReplicaProblemKind,
    pub offset: i64,
}

/// What is wrong with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaProblemKind {
    /// Bytes are damaged or missing. The broker repairs them from another replica.
    Damaged,
    /// No majority of the replicas agrees with this one about a record.
    Different,
    /// The broker did not answer, runs an older version, or cannot read the replica.
    Unreadable,
    /// The replica is not in the ISR, and ends before the others.
    Behind,
    /// Records were given up because every replica lacked them. Health reports `LOST_RECORDS`.
    Lost,
}
