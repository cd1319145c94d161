//! Failovers and unclean elections, summarized from the event history.
//!
//! Times are epoch milliseconds, each by the clock of the node that observed the step.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// Filters and paging for failovers and unclean elections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct IncidentQuery {
    /// The page size, from 1 to 1000. Defaults to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only those decided at or after this time. Seconds are also accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Only those decided before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// Considers only the partitions of this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// A decision that took leaderships from a broker that failed, restarted or shut down. A step is
/// `null` if it has not been reached or was not measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failover {
    /// The id of the event about the broker.
    pub id: i64,
    pub broker: i32,
    pub cause: String,
    /// Whether the broker handed its leaderships over in a controlled shutdown.
    pub planned: bool,
    /// The latest `last_write_ms` of the partitions.
    pub last_write_ms: Option<i64>,
    /// When the active controller made the decision.
    pub detected_ms: i64,
    /// When all partitions had a leader again.
    pub elected_ms: Option<i64>,
    /// The earliest `first_write_ms` of the partitions.
    pub first_write_ms: Option<i64>,
    /// When all partitions had as many in-sync replicas as before.
    pub in_sync_ms: Option<i64>,
    /// How long none of the partitions was written: from `last_write_ms` to `first_write_ms`. This
    /// includes any time in which producers had nothing to send.
    pub pause_ms: Option<i64>,
    /// Whether any successor was elected uncleanly.
    pub unclean: bool,
    pub partition_count: usize,
    /// Up to 100 of the partitions, starting with those that were written.
    pub partitions: Vec<FailoverPartition>,
}

/// The steps of a failover in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverPartition {
    pub topic: String,
    pub partition: i32,
    /// The successor; `null` while there is none.
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    /// When the successor last replicated records from the old leader, if that was in the ten
    /// seconds before the decision.
    pub last_write_ms: Option<i64>,
    /// When the successor began to lead or, if it did not report that, when it was chosen.
    pub elected_ms: Option<i64>,
    /// When the successor first appended to its log.
    pub first_write_ms: Option<i64>,
    /// When the partition had as many in-sync replicas as before.
    pub in_sync_ms: Option<i64>,
    pub unclean: bool,
}

/// An unclean election, and the records that it cut off. The loss is known only once a replica that
/// had these records has returned and truncated its log. Until then the offsets are `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UncleanElection {
    /// The id of the election's event.
    pub id: i64,
    pub at_ms: i64,
    pub topic: String,
    pub partition: i32,
    pub leader: i32,
    pub leader_epoch: i32,
    pub cause: String,
    /// The replicas that had all committed records before the election.
    pub lost_replicas: Vec<i32>,
    /// Those of them that have not returned yet, so the loss may be larger than is known.
    pub awaited_replicas: Vec<i32>,
    /// The first offset that was cut off.
    pub diverged_offset: Option<i64>,
    /// The offset after the last one that was cut off.
    pub lost_end_offset: Option<i64>,
    /// The leader epoch of the last record that was cut off.
    pub lost_epoch: Option<i32>,
    /// The number of offsets that were cut off. Not all of them need have been acknowledged.
    pub lost_records: Option<i64>,
    pub truncations: Vec<ReplicaTruncation>,
    /// The ids of the salvaged items that were saved from these truncations.
    pub salvage: Vec<String>,
    /// Whether a replica failed to save what it truncated.
    pub salvage_failed: bool,
}

/// A replica's truncation after an unclean election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaTruncation {
    pub broker: i32,
    /// The log end before.
    pub from: i64,
    /// The log end afterwards.
    pub to: i64,
    pub records: i64,
    pub at_ms: i64,
}
