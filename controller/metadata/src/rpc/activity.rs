//! The activity feed: a broker endpoint that controllers poll for the broker's recent traffic
//! counts, and for the times at which it became leader of partitions.
//!
//! The compatibility rules of [`super::internal`] apply. Times are by the broker's clock.

use kuorum_protocol::{LeaderEpoch, PartitionEpoch, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

/// GET [`ActivityCursor`] → [`ActivityReport`]. If there is nothing new, the broker waits for up to
/// a second.
pub const PATH_ACTIVITY: &str = "/internal/v1/activity";

/// The length of the time intervals for which a broker reports its total traffic across all topics,
/// in milliseconds.
pub const BROKER_INTERVAL_MS: i64 = 100;
/// The length of the intervals in which a broker counts each topic's traffic.
pub const TOPIC_INTERVAL_MS: i64 = 5_000;

/// A controller's position in a broker's activity feed of traffic counts and leadership changes.
/// The default is the start of the feed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityCursor {
    /// Identifies the run of the broker process that this position refers to, because a broker
    /// numbers its activity feed from the beginning again after a restart.
    pub process: i64,
    /// The number of the next entry.
    pub next: u64,
}

/// The entries after a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityReport {
    pub entries: Vec<ActivityEntry>,
    pub cursor: ActivityCursor,
    /// The time from which the broker's traffic counts and leadership changes are complete. Earlier
    /// ones may be missing.
    pub since: Timestamp,
    /// The time up to which the traffic counts are complete: every interval that ends at or before
    /// this time is covered by this report or an earlier one.
    pub until: Timestamp,
}

/// An entry in a broker's activity feed: the traffic counts of one interval, or a report that it
/// became a partition's leader. An interval without traffic has no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActivityEntry {
    /// The traffic of one topic, or of all topics together, in the interval that starts at `at`.
    Traffic {
        at: Timestamp,
        topic_id: Option<TopicId>,
        counts: TrafficCounts,
    },
    Takeover(Takeover),
}

/// What clients wrote and read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficCounts {
    pub records_in: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub failed_writes: u64,
}

impl std::ops::AddAssign for TrafficCounts {
    fn add_assign(&mut self, other: Self) {
        self.records_in += other.records_in;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.failed_writes += other.failed_writes;
    }
}

/// Reports that a broker became leader of a partition. The broker sends the report again after its
/// first write as leader, and whenever a [`Refusal`] begins or ends. A refusal has no entry of its
/// own, because older controllers could not parse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub leader_epoch: LeaderEpoch,
    /// When this replica last appended records to its log before it became the leader.
    pub last_write: Option<Timestamp>,
    pub at: Timestamp,
    pub first_write: Option<Timestamp>,
    /// The longest time between two of the writes that led up to `last_write`.
    #[serde(default)]
    pub write_gap_ms: Option<i64>,
    /// The latest refusal in this leader epoch.
    #[serde(default)]
    pub refusal: Option<Refusal>,
}

/// A period in which a leader refused writes because too few replicas were in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Tells which change of the ISR caused the refusal, without comparing clocks.
    pub partition_epoch: PartitionEpoch,
    pub last_write: Option<Timestamp>,
    /// When the first write was refused.
    pub at: Timestamp,
    /// The first write after enough replicas were in sync again.
    pub first_write: Option<Timestamp>,
}
