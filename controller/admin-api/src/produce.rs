//! Producing a record, and resending one.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of `POST /topics/{t}/records`. Give either `source`, or `key`, `value` and `headers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceRecord {
    #[serde(default)]
    pub key: Option<RecordBytes>,
    /// In a compacted topic, a `null` or missing value deletes the key.
    #[serde(default)]
    pub value: Option<RecordBytes>,
    #[serde(default)]
    pub headers: Vec<ProduceHeader>,
    /// Copies the key, value and headers of this record.
    #[serde(default)]
    pub source: Option<RecordSource>,
    /// Defaults to the partition that Java's producer chooses for the key. A record without a key
    /// goes to a random partition that has a leader.
    #[serde(default)]
    pub partition: Option<i32>,
    /// Check the record and report its partition, without writing it.
    #[serde(default)]
    pub dry_run: bool,
}

/// The bytes of a key, value or header value. Give exactly one field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordBytes {
    /// Written as UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
}

/// A header of a new record. Names may repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProduceHeader {
    pub name: String,
    #[serde(default)]
    pub value: Option<RecordBytes>,
}

/// The record to resend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordSource {
    pub topic: String,
    pub partition: i32,
    #[schema(minimum = 0)]
    pub offset: i64,
    /// Resend the record even if its transaction is open or aborted. The copy belongs to no
    /// transaction, so every consumer reads it.
    #[serde(default)]
    pub allow_uncommitted: bool,
}

/// A record that every in-sync replica has, or the result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordProduced {
    pub topic: String,
    pub partition: i32,
    /// Whether the record is a resent copy that was written to the partition from which the
    /// original record came.
    #[serde(default)]
    pub is_original_partition: bool,
    /// `null` in a dry run.
    pub offset: Option<i64>,
    /// The record's timestamp. It is the time of the request, also for a resent record.
    pub timestamp: i64,
    pub dry_run: bool,
}
