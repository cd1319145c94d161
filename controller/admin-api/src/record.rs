//! Reading a topic's records.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::EventOrder;

/// Selects the records to read. The default is the newest records of all partitions, merged by
/// timestamp.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RecordQuery {
    /// The page size, from 1 to 500. Defaults to 50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 500)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only records of this partition. Required if the topic has more than 256 partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Starts at this offset. Use with `partition`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 0)]
    pub offset: Option<i64>,
    /// The record timestamp at which to start reading, in milliseconds since the Unix epoch.
    /// Seconds are also accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 0)]
    pub timestamp: Option<i64>,
    /// Only records with exactly this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Like `key`, but with the key hex-encoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// The sort order. Defaults to oldest first if `offset` or `timestamp` is given, and to newest
    /// first otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(inline)]
    pub order: Option<EventOrder>,
}

/// A page of records. Each request scans only a limited part of the log, so even a short or empty
/// page may have a next page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicRecords {
    pub items: Vec<TopicRecord>,
    pub next_page_token: Option<String>,
    /// How many records the brokers read for this page.
    pub scanned_records: u64,
    /// How many batches were skipped, because they are damaged or expand to more than 64 MiB.
    pub skipped_batches: u64,
    /// Partitions that were not read, because they have no leader or it did not respond.
    pub missing_partitions: Vec<i32>,
}

/// A record below the high watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TopicRecord {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub leader_epoch: i32,
    /// The producer id; `null` if the producer was not idempotent.
    pub producer_id: Option<i64>,
    /// The state of the transaction that wrote the record; `null` if it was written outside a
    /// transaction.
    pub transaction: Option<RecordTransaction>,
    pub key: Option<RecordData>,
    pub value: Option<RecordData>,
    /// The first 20 headers.
    pub headers: Vec<RecordHeader>,
    pub header_count: usize,
}

/// The state of the transaction that wrote a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecordTransaction {
    Open,
    Committed,
    /// `read_committed` consumers skip the record.
    Aborted,
}

/// The first bytes of a key or value. They are in `text` if they are printable UTF-8, and in `hex`
/// otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordData {
    /// The full size in bytes.
    pub size: usize,
    /// The data as text: up to 4,096 bytes of a key or value, or 256 bytes of a header value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The data, hex-encoded: up to 512 bytes of a key or value, or 256 bytes of a header value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
    /// True if only the first part of the data is shown. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordHeader {
    /// Up to 256 bytes of the name.
    pub name: String,
    pub value: Option<RecordData>,
}
