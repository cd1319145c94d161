//! Types for the cluster health report.
//!
//! Invariant: `healthy` is false exactly when `reasons` is not empty. Each entry of `reasons`
//! describes one problem, with the number of affected resources, examples, a cause and a remedy.
//! The entries of `notes` describe deliberate settings and do not affect `healthy`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The health of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    pub healthy: bool,
    pub reasons: Vec<HealthReason>,
    /// Informational notes, which do not indicate a problem.
    #[serde(default)]
    pub notes: Vec<HealthNote>,
    /// True if the caller's ACLs may hide names from the `sample` lists. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// One reason why the cluster is unhealthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthReason {
    /// A stable upper-case code, such as `LEADERLESS_PARTITIONS`.
    pub code: String,
    /// The total number of affected items.
    pub count: usize,
    /// The first few affected items.
    pub sample: Vec<String>,
    /// The cause of the problem.
    pub cause: String,
    /// How to fix the problem.
    pub cure: String,
    /// The finding's severity: `critical` or `warning` for a problem, and `notice` or `info` for a
    /// note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<String>,
    /// Who is at fault: `cluster` or `application`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The code of the problem that causes this finding. The cause is listed before its
    /// consequences.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<String>,
}

/// A note in the health report about a deliberate setting or state. It does not make the cluster
/// unhealthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HealthNote {
    /// A stable upper-case code, such as `PAGE_CACHE_DURABILITY`.
    pub code: String,
    /// The total number of resources, such as topics or brokers, that the note applies to.
    pub count: usize,
    /// The first few resources, such as topics or brokers, that the note applies to.
    pub sample: Vec<String>,
    /// An explanation of the note.
    pub meaning: String,
    /// The finding's severity: `critical` or `warning` for a problem, and `notice` or `info` for a
    /// note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<String>,
    /// Who is at fault: `cluster` or `application`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The code of the problem that causes this finding. The cause is listed before its
    /// consequences.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<String>,
}
