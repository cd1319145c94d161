//! Failovers and unclean elections, summarized from the event history.
//!
//! Times are in epoch milliseconds. Each time comes from the clock of the node that observed it.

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
    /// Only failovers or elections at or after this time, in epoch milliseconds. Seconds are also
    /// accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Only failovers or elections before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// Only the partitions of this topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

/// The timeline of moving leadership away from a broker that failed, restarted or shut down. A time
/// is `null` if that stage has not been reached or was not measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failover {
    /// The id of the event that recorded the broker's failure, restart or shutdown.
    pub id: i64,
    pub broker: i32,
    pub cause: String,
    /// Whether the broker handed its leaderships over in a controlled shutdown.
    pub planned: bool,
    /// The `last_write_ms` of the worst partition.
    pub last_write_ms: Option<i64>,
    /// When the active controller decided to move leadership away from the broker.
    pub detected_ms: i64,
    /// When all affected partitions had a leader again.
    pub elected_ms: Option<i64>,
    /// The `first_write_ms` of the worst partition. Other partitions may be elected later.
    pub first_write_ms: Option<i64>,
    /// When all affected partitions again had as many in-sync replicas as before the failover.
    pub in_sync_ms: Option<i64>,
    /// The length of the worst partition's `pause`, so far; `null` if all partitions were idle.
    pub pause_ms: Option<i64>,
    /// Whether any of the new leaders was elected uncleanly.
    pub unclean: bool,
    /// How many partitions the broker led.
    pub partition_count: usize,
    /// Up to 100 of the partitions that lost their leader or refused writes. The worst comes first:
    /// the one whose writes were delayed most. Idle partitions come last.
    pub partitions: Vec<FailoverPartition>,
}

/// The timeline of a failover in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverPartition {
    pub topic: String,
    pub partition: i32,
    /// The new leader; `null` if none has been elected yet.
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    /// The last write before the pause; `null` unless that was within the ten seconds before the
    /// failover's `detected_ms`, or before the first refused write.
    pub last_write_ms: Option<i64>,
    /// When the new leader began to lead. If it did not report that time, this is when the
    /// controller elected it.
    pub elected_ms: Option<i64>,
    /// The first write after the election or, if writes were refused, after that ended.
    pub first_write_ms: Option<i64>,
    /// When the partition again had as many in-sync replicas as before the failover.
    pub in_sync_ms: Option<i64>,
    pub unclean: bool,
    /// True if the broker was only a follower. `elected_ms` is then `null`.
    #[serde(default)]
    pub kept_leader: bool,
    /// `null` if the partition was idle, or its writes were not measured.
    #[serde(default)]
    pub pause: Option<WritePause>,
}

/// A period without writes in a partition that was being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WritePause {
    pub from_ms: i64,
    /// When the pause ended, or the current time if it is `ongoing`.
    pub to_ms: i64,
    pub ongoing: bool,
    /// Whether the leader refused writes because too few replicas were in sync.
    pub under_min_isr: bool,
}

/// An unclean election, and the records that were lost in it. The loss becomes known only when a
/// replica that had those records returns and truncates its log. Until then, the offsets are
/// `null`.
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
    /// The members of `lost_replicas` that have neither truncated their log nor rejoined the
    /// in-sync replicas since the election. While there are any, the loss may be larger than
    /// reported.
    pub awaited_replicas: Vec<i32>,
    /// The offset of the first record that a replica truncated because of this unclean election.
    pub diverged_offset: Option<i64>,
    /// The offset after the last record that a replica truncated because of this unclean election.
    pub lost_end_offset: Option<i64>,
    /// The leader epoch of the last record that a replica truncated because of this unclean
    /// election.
    pub lost_epoch: Option<i32>,
    /// The number of truncated offsets. This may include records that were never acknowledged to a
    /// producer.
    pub lost_records: Option<i64>,
    pub truncations: Vec<ReplicaTruncation>,
    /// The ids of the copies that replicas saved of the truncated records (see `GET /salvage`).
    pub salvage: Vec<String>,
    /// Whether a replica failed to save a copy of the records that it truncated.
    pub salvage_failed: bool,
}

/// A replica's truncation after an unclean election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicaTruncation {
    pub broker: i32,
    /// The log end offset before the truncation.
    pub from: i64,
    /// The log end offset after the truncation.
    pub to: i64,
    pub records: i64,
    pub at_ms: i64,
}
