//! Salvage: records that replicas saved before truncating after an unclean election, and their
//! replay.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A page of salvaged items, sorted by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvagePage {
    pub items: Vec<SalvageItem>,
    pub next_page_token: Option<String>,
    /// Brokers that did not respond in time. They may hold more items.
    pub unreachable_brokers: Vec<i32>,
    /// Whether the caller's ACLs may hide items; omitted if they hide none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

/// A salvaged item. Copies of the same records on several brokers are one item, and the longest of them is shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageItem {
    /// The item id: `{topic_id}-{partition}-{unclean_epoch}-{first_offset}`. If brokers hold
    /// different records under one id, because different leaders wrote to the same offsets, each id
    /// ends with `.{epoch}`, the leader epoch of the item's last record.
    pub id: String,
    /// The topic's name when the item was saved.
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    /// The leader epoch of the unclean election.
    pub unclean_epoch: i32,
    pub first_offset: i64,
    /// The item's end offset (exclusive).
    pub end_offset: i64,
    /// The number of records. Excludes control records, aborted transactions and transactions that
    /// do not end within the item.
    pub records: u64,
    /// The size of the item's batches as stored in the log, in bytes.
    pub bytes: u64,
    /// The timestamp of the first record, in epoch milliseconds.
    pub first_timestamp: Option<i64>,
    pub last_timestamp: Option<i64>,
    pub epochs: Vec<SalvageEpoch>,
    /// The number of transactions whose records are excluded from `records`.
    #[serde(default)]
    pub skipped_transactions: u64,
    /// False if a limit was reached before all truncated records were saved.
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
    /// When the item was saved, in epoch milliseconds.
    pub created_at: i64,
    /// The brokers that hold a copy.
    #[serde(default)]
    pub brokers: Vec<i32>,
    /// The item's past and current replays.
    #[serde(default)]
    pub replays: Vec<SalvageReplay>,
}

/// A leader epoch of an item's records, and its first offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageEpoch {
    pub epoch: i32,
    pub start_offset: i64,
}

/// One salvaged item, with the brokers that could not be queried about it.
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
    /// The record's index among the item's counted records.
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
    /// The topic to replay into. Defaults to the item's own topic.
    #[serde(default)]
    pub target: Option<String>,
}

/// The state of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplayState {
    /// The replay is running on the active controller, and continues after a failover.
    Running,
    /// The replay stopped because no broker could supply the records or the target rejected writes.
    /// Request it again to resume.
    Stopped,
    /// Every record has been written to the target.
    Done,
}

/// The replay of an item into a topic. Each record is written exactly once, however often the
/// replay is requested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SalvageReplay {
    pub id: String,
    /// The target topic.
    pub target: String,
    /// The partition index, which applies to both the item and the target.
    pub partition: i32,
    pub state: ReplayState,
    /// The number of records written to the target.
    pub replayed: u64,
    /// The producer id that writes the records. Each record's index is its sequence number.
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
    /// Brokers that did not respond. Any copies on them remain.
    pub unreachable_brokers: Vec<i32>,
}
