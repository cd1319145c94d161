//! Types for salvaged records, which replicas save before truncating their logs after an unclean
//! election, and for replaying those records into a topic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A page of salvaged items, sorted by id. An item is a range of records that a replica saved
/// before truncating them after an unclean election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvagePage {
    pub items: Vec<SalvageItem>,
    pub next_page_token: Option<String>,
    /// Brokers that did not respond in time. They may hold salvaged records that are not listed
    /// here.
    pub unreachable_brokers: Vec<i32>,
    /// True if the caller's ACLs may hide some items from this response. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A salvaged item: records that a replica saved before truncating them after an unclean election.
/// If several brokers saved the same records, their copies form one item, and the longest copy is
/// shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageItem {
    /// The id of these salvaged records: `{topic_id}-{partition}-{unclean_epoch}-{first_offset}`.
    /// Brokers can hold different records for the same id if different leaders wrote to the same
    /// offsets. To tell those apart, each id then gets the suffix `.{epoch}`, which is the leader
    /// epoch of its last record.
    pub id: String,
    /// The topic's name at the time the records were saved.
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    /// The leader epoch of the unclean election.
    pub unclean_epoch: i32,
    pub first_offset: i64,
    /// The item's end offset (exclusive).
    pub end_offset: i64,
    /// The number of saved records. Excludes control records, records of aborted transactions, and
    /// records of transactions whose commit or abort marker is not among the saved batches.
    pub records: u64,
    /// The size of the saved record batches as stored in the log, in bytes.
    pub bytes: u64,
    /// The timestamp of the first record, in epoch milliseconds.
    pub first_timestamp: Option<i64>,
    pub last_timestamp: Option<i64>,
    pub epochs: Vec<SalvageEpoch>,
    /// The number of transactions whose records are not counted in `records`, because the
    /// transaction was aborted or its commit or abort marker was not saved.
    #[serde(default)]
    pub skipped_transactions: u64,
    /// False if only some of the truncated records were saved, because a limit on saving them was
    /// reached.
    pub complete: bool,
    /// Where the saved data is corrupt, if it is. Records after that point are not counted.
    #[serde(default)]
    pub damage: Option<String>,
    /// The id of the unclean election event that caused the truncation (see `GET /events`); `null`
    /// if the event is no longer retained.
    #[serde(default)]
    pub cause: Option<i64>,
    /// A human-readable description of the cause.
    pub reason: String,
    /// When the replica saved these records, in epoch milliseconds.
    pub created_at: i64,
    /// The brokers that hold a copy.
    #[serde(default)]
    pub brokers: Vec<i32>,
    /// The item's past and current replays.
    #[serde(default)]
    pub replays: Vec<SalvageReplay>,
}

/// A leader epoch that occurs in the salvaged records, and the offset of the first salvaged record
/// in that epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageEpoch {
    pub epoch: i32,
    pub start_offset: i64,
}

/// One salvaged item (records that a replica saved before truncating them after an unclean
/// election), and the ids of the brokers that did not respond when asked for their copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageDetail {
    #[serde(flatten)]
    pub item: SalvageItem,
    pub unreachable_brokers: Vec<i32>,
}

/// A page of an item's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageRecords {
    pub items: Vec<SalvageRecord>,
    pub next_page_token: Option<String>,
}

/// A salvaged record. A key or value that is not text is hex-encoded in the matching `_hex` field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageRecord {
    /// The record's position among the records that were salvaged together. Control records,
    /// records of aborted transactions, and records of transactions whose commit or abort marker
    /// was not saved with them are not counted.
    pub index: u64,
    pub offset: i64,
    pub leader_epoch: i32,
    pub timestamp: i64,
    #[serde(default)]
    pub key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    #[serde(default)]
    pub value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_hex: Option<String>,
    #[serde(default)]
    pub headers: Vec<SalvageHeader>,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageHeader {
    pub name: String,
    #[serde(default)]
    pub value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_hex: Option<String>,
}

/// The optional body of `POST /salvage/{id}/replay`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaySalvage {
    /// The topic to write the salvaged records to. Defaults to the topic that they were truncated
    /// from.
    #[serde(default)]
    pub target: Option<String>,
}

/// The state of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplayState {
    /// The active controller is writing the salvaged records to the target topic. If it fails, the
    /// next active controller continues.
    Running,
    /// The replay stopped because no broker could supply the records or the target rejected writes.
    /// Request it again to resume.
    Stopped,
    /// Every salvaged record has been written to the target topic.
    Done,
}

/// The progress of writing salvaged records to a topic. Each record is written exactly once,
/// however often the replay is requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageReplay {
    pub id: String,
    /// The target topic.
    pub target: String,
    /// The index of the partition that the records were salvaged from. They are written to the same
    /// partition index in the target topic.
    pub partition: i32,
    pub state: ReplayState,
    /// The number of salvaged records written to the target topic so far.
    pub replayed: u64,
    /// The producer id under which the salvaged records are written. Each record's index among them
    /// is used as its sequence number, so that brokers can detect duplicates.
    pub producer_id: i64,
    /// When the replay finished, in epoch milliseconds.
    pub finished_at: Option<i64>,
}

/// The result of `DELETE /salvage/{id}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageDeleted {
    pub id: String,
    /// The brokers that deleted their copy.
    pub deleted_from: Vec<i32>,
    /// Brokers that did not respond. Any copies of the salvaged records on these brokers were not
    /// deleted.
    pub unreachable_brokers: Vec<i32>,
}
