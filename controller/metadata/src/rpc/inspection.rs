//! The HTTP endpoints on a broker that the controller's admin API calls to read or delete topic
//! records, and to inspect the broker's settings and clients.
//!
//! The compatibility rules of [`super::internal`] apply.

use std::net::IpAddr;
use std::ops::Range;

use kuorum_protocol::{Offset, PartitionIndex, Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::RpcError;

/// POST [`RecordScan`] → an array of [`ScannedPartition`], without the partitions that the broker
/// could not read.
pub const PATH_SCAN: &str = "/internal/v1/records/scan";
/// POST [`ReadRecord`] → a [`super::Reply`] with the whole record. The error is `OffsetOutOfRange`
/// if there is no such record.
pub const PATH_RECORD: &str = "/internal/v1/records/whole";
/// POST [`TruncateRequest`] → an array of [`Truncated`].
pub const PATH_TRUNCATE: &str = "/internal/v1/records/truncate";
/// POST an array of [`RetentionLimits`] → [`RetentionCount`]. Nothing is deleted.
pub const PATH_RETENTION: &str = "/internal/v1/retention-preview";
/// GET → the settings in the broker's file, as an object. The values of secrets are empty.
pub const PATH_SETTINGS: &str = "/internal/v1/settings";
/// GET → [`ClientsReport`].
pub const PATH_CLIENTS: &str = "/internal/v1/clients";

/// A request to read records from partitions that the broker leads.
///
/// A *position* lies between two records, and is written as the offset of the later one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordScan {
    pub topic_id: TopicId,
    /// The partitions to read, each with the offset at which its scan starts, if that is already
    /// known.
    pub partitions: Vec<(PartitionIndex, Option<Offset>)>,
    /// The record timestamp at which to start reading those partitions that have no offset in
    /// `partitions`. If this is `None` too, they are read from the end of the log if `newest_first`
    /// is set, and otherwise from the start.
    pub timestamp: Option<Timestamp>,
    pub newest_first: bool,
    pub key: Option<Vec<u8>>,
    /// The maximum number of records for each partition.
    pub limit: usize,
    /// Whether `key` is also compared with decoded keys.
    #[serde(default)]
    pub key_is_text: bool,
    /// Older brokers ignore this. Their answers have no [`ScannedPartition::bounds`].
    #[serde(default)]
    pub filter: RecordFilter,
    #[serde(default)]
    pub formats: FormatNames,
}

/// The admin API's names of the formats in which to read keys and values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormatNames {
    pub key: Option<String>,
    pub value: Option<String>,
}

/// Conditions on a record's contents and time. The times are inclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordFilter {
    /// Bytes that the key, the value or a header must contain.
    pub search: Option<Vec<u8>>,
    pub ignores_case: bool,
    pub from_timestamp: Option<Timestamp>,
    pub to_timestamp: Option<Timestamp>,
}

impl RecordFilter {
    /// Whether there is any condition.
    pub fn is_set(&self) -> bool {
        self.search.is_some() || self.from_timestamp.is_some() || self.to_timestamp.is_some()
    }
}

/// A request for one whole record of a partition that the broker leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRecord {
    #[serde(default)]
    pub formats: FormatNames,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
}

/// The records that a scan found in one partition, in the order of the scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScannedPartition<T> {
    pub partition: PartitionIndex,
    pub records: Vec<T>,
    /// The offset to pass in the next request in order to continue this scan, or `None` if no
    /// records are left to scan.
    pub next: Option<Offset>,
    pub scanned_records: u64,
    pub skipped_batches: u64,
    /// The positions at which a backward and a forward scan end. `None` from an older broker.
    #[serde(default)]
    pub bounds: Option<Range<Offset>>,
    #[serde(default)]
    pub scanned_bytes: u64,
    #[serde(default)]
    pub omitted_archived_offsets: u64,
    #[serde(default)]
    pub undecoded_records: u64,
    #[serde(default)]
    pub undecoded_reason: Option<String>,
}

/// A request to delete the oldest records of partitions that the broker leads. If it gives neither
/// an offset nor a time, all records below the high watermark are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TruncateRequest {
    pub topic_id: TopicId,
    pub partitions: Vec<PartitionIndex>,
    pub before_offset: Option<Offset>,
    pub before_timestamp: Option<Timestamp>,
    pub dry_run: bool,
}

/// The result of a [`TruncateRequest`] for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncated {
    pub partition: PartitionIndex,
    /// The log start offset before and after the truncation.
    pub starts: Result<(Offset, Offset), RpcError>,
}

/// The `retention.ms` and `retention.bytes` that a topic would get. `None` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionLimits {
    pub topic_id: TopicId,
    pub ms: Option<i64>,
    pub bytes: Option<i64>,
}

/// What retention would delete from the partitions that a broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionCount {
    /// The number of partitions that were examined.
    pub partitions: usize,
    pub records: u64,
    pub bytes: u64,
    /// The present size of the examined partitions.
    pub total_bytes: u64,
}

/// The clients that are connected to a broker. `U` is the admin API's `ClientUsage`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientsReport<U> {
    pub clients: Vec<ClientReport<U>>,
    /// The clients whose last connection has closed recently.
    #[serde(default = "Vec::new")]
    pub closed: Vec<ClientReport<U>>,
    /// The number of clients left out of the report.
    pub omitted: usize,
}

/// The connections of one client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClientReport<U> {
    pub listener: String,
    pub address: IpAddr,
    pub principal: String,
    pub client_id: Option<String>,
    pub software: Option<String>,
    pub connections: usize,
    /// When the oldest connection was opened.
    pub since: Timestamp,
    /// The client's traffic and errors. It is `None` from brokers up to release 0.4.0, which do not
    /// count them.
    pub usage: Option<U>,
}
