//! Paths and types of `/internal/v1`, which brokers serve on `http.listener` to the controllers and
//! to each other.
//!
//! Nodes of different releases use these routes together, so paths and JSON names never change, and
//! a new field needs a default. Groups, transactions, producers and salvaged items are returned in
//! the JSON of the admin API.

use std::collections::BTreeMap;

use kuorum_protocol::{
    BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, TopicId,
};
use serde::{Deserialize, Serialize};

/// GET [`PartitionsQuery`] → an array of [`PartitionReport`].
pub const PATH_PARTITIONS: &str = "/internal/v1/partitions";
/// GET [`EpochsQuery`] → [`EpochReport`], or 404 unless the broker leads the partition.
pub const PATH_EPOCHS: &str = "/internal/v1/epochs";
/// GET → an array of [`ListenerReport`].
pub const PATH_LISTENERS: &str = "/internal/v1/listeners";
/// GET → a [`super::security::SecurityReport`]. Controllers serve it too, on `controller.listener`.
pub const PATH_SECURITY: &str = "/internal/v1/security";
/// GET → an array of [`StrayLog`]: logs that the broker no longer uses but has kept on disk.
pub const PATH_STRAYS: &str = "/internal/v1/strays";
/// GET → an array of [`CommittedTruncation`].
pub const PATH_COMMITTED_TRUNCATIONS: &str = "/internal/v1/committed-truncations";
/// GET → [`UsageReport`].
pub const PATH_USAGE: &str = "/internal/v1/usage";
/// `GET`: the recent failed logins and denied requests, as a list of audit records.
pub const PATH_AUDIT: &str = "/internal/v1/audit";
/// POST: a group coordinator asks a partition leader for the log offsets of partitions and for the
/// number of records that a group has yet to read.
pub const PATH_OFFSETS: &str = "/internal/v1/places";

/// GET [`ListQuery`] → a [`CoordinatorPage`] of groups.
pub const PATH_GROUPS: &str = "/internal/v1/groups";
/// As [`PATH_GROUPS`], for a query with a `topic`. Older brokers would ignore that field, but they
/// refuse this path.
pub const PATH_GROUPS_OF_TOPIC: &str = "/internal/v1/groups/of-topic";
/// POST [`GroupRequest`] → a `Reply` with the group's details.
pub const PATH_DESCRIBE_GROUP: &str = "/internal/v1/groups/describe";
/// POST: resets a group's offsets. The body is the admin API's reset request plus a `group` field,
/// and the response is a `Reply` with the new offsets.
pub const PATH_RESET_GROUP: &str = "/internal/v1/groups/reset";
/// POST [`GroupRequest`] → an empty `Reply`.
pub const PATH_DELETE_GROUP: &str = "/internal/v1/groups/delete";
/// GET → a [`CoordinatorPage`] of the share groups' partitions that need an operator or whose state
/// is unknown, each as a pair of the group's name and the admin API's `GroupPartition`.
pub const PATH_SHARE_PROBLEMS: &str = "/internal/v1/groups/share-problems";
/// POST [`UnblockRequest`] to a partition's leader → a `Reply` with the number of records.
pub const PATH_UNBLOCK_KEYS: &str = "/internal/v1/groups/unblock";

/// GET [`ListQuery`] → a [`CoordinatorPage`] of transactions.
pub const PATH_TRANSACTIONS: &str = "/internal/v1/transactions";
/// POST [`TransactionRequest`] → a `Reply` with the transaction's details.
pub const PATH_DESCRIBE_TRANSACTION: &str = "/internal/v1/transactions/describe";
/// POST [`TransactionRequest`] → an empty `Reply`.
pub const PATH_ABORT_TRANSACTION: &str = "/internal/v1/transactions/abort";
/// POST: looks up the transactions of producers. The body is an array of [`ProducerLookup`]. The
/// response is a [`CoordinatorPage`] with one optional [`ProducerTransaction`] per lookup, in the
/// same order.
pub const PATH_LOOKUP_PRODUCERS: &str = "/internal/v1/transactions/holders";

/// GET [`ProducersQuery`] → a `Reply` with an array of producers.
pub const PATH_PRODUCERS: &str = "/internal/v1/producers";
/// GET [`ProducerQuery`] → [`ProducerReport`].
pub const PATH_PRODUCER: &str = "/internal/v1/producers/{id}";
/// POST [`AbortHangingRequest`] → an empty `Reply`.
pub const PATH_ABORT_HANGING: &str = "/internal/v1/producers/abort";

/// GET [`SalvageQuery`] → a [`SalvageList`] of salvaged items. A salvaged item is a copy of the
/// records that a replica had to truncate after an unclean election.
pub const PATH_SALVAGE: &str = "/internal/v1/salvage";
/// GET or DELETE one salvaged item (records saved from truncation after an unclean election).
pub const PATH_SALVAGE_ITEM: &str = "/internal/v1/salvage/{id}";
/// GET [`RecordsQuery`] → a [`RecordPage`].
pub const PATH_SALVAGE_RECORDS: &str = "/internal/v1/salvage/{id}/records";
/// GET [`SegmentQuery`] → the raw record batches that a replica saved before truncating them after
/// an unclean election.
pub const PATH_SALVAGE_SEGMENT: &str = "/internal/v1/salvage/{id}/segment";
/// GET [`BatchQuery`] → some of the records that a replica saved before truncating them after an
/// unclean election, as one record batch. The body is empty if the query starts past the last
/// record.
pub const PATH_SALVAGE_BATCH: &str = "/internal/v1/salvage/{id}/batch";

/// Fills in the `{id}` of a path. The id must not need URL escaping.
pub fn with_id(path: &str, id: &str) -> String {
    path.replace("{id}", id)
}

/// Selects the partitions to report, which are sorted by topic and index. Brokers up to 0.5.0 read
/// only `topic`, and return all of the partitions that it selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionsQuery {
    /// Selects one topic.
    pub topic: Option<String>,
    /// Selects the partitions that have a silent transaction or a timestamp in the wrong unit.
    pub exceptions: bool,
    /// The last partition of the previous page.
    pub after_topic: String,
    pub after_partition: PartitionIndex,
    pub limit: Option<usize>,
}

impl PartitionsQuery {
    /// Whether a partition is in the selected topic, and comes after the previous page.
    pub fn selects(&self, topic: &str, partition: PartitionIndex) -> bool {
        self.topic.as_deref().is_none_or(|wanted| wanted == topic)
            && (topic, partition) > (self.after_topic.as_str(), self.after_partition)
    }
}

/// A partition as its leader sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartitionReport {
    pub topic: String,
    pub partition: PartitionIndex,
    pub leader_epoch: i32,
    /// The log end offset when the current leader took over.
    #[serde(default)]
    pub leader_epoch_start_offset: Option<i64>,
    #[serde(default)]
    pub log_start_offset: Option<i64>,
    #[serde(default)]
    pub high_watermark: Option<i64>,
    #[serde(default)]
    pub last_stable_offset: Option<i64>,
    #[serde(default)]
    pub log_end_offset: Option<i64>,
    #[serde(default)]
    pub flushed_end_offset: Option<i64>,
    /// The size of the leader's log.
    #[serde(default)]
    pub size_bytes: Option<u64>,
    /// For a compacted topic, the number of bytes in the log that are eligible for compaction and
    /// have never been compacted. `dirty_ratio` is this number as a fraction of all bytes eligible
    /// for compaction.
    #[serde(default)]
    pub dirty_bytes: Option<u64>,
    #[serde(default)]
    pub dirty_ratio: Option<f64>,
    /// The first offset at which a read found corruption.
    #[serde(default)]
    pub damaged_offset: Option<i64>,
    /// The timestamp of the most recent records, if any.
    #[serde(default)]
    pub latest_timestamp: Option<Timestamp>,
    /// Open transactions whose producers have been idle for a minute, ordered by start offset. They
    /// block `read_committed` consumers.
    #[serde(default)]
    pub silent_transactions: Vec<SilentTransaction>,
    #[serde(default)]
    pub replicas: Vec<ReplicaReport>,
}

/// A transaction that is open in a partition while its producer is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilentTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The offset of the transaction's first record in this partition.
    pub start_offset: i64,
    /// The time since the transaction's producer last wrote to this partition.
    pub idle_ms: i64,
}

/// A replica as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub broker: i32,
    #[serde(default)]
    pub leo: Option<i64>,
    /// The approximate lag behind the leader, in bytes.
    #[serde(default)]
    pub bytes_behind: Option<u64>,
    #[serde(default)]
    pub last_fetch_ms_ago: Option<u64>,
    #[serde(default)]
    pub caught_up_ms_ago: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochsQuery {
    pub topic: String,
    pub partition: PartitionIndex,
}

/// The start offsets of a partition's leader epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochReport {
    pub leader_epoch: i32,
    pub log_end_offset: i64,
    /// The epochs that have records in the leader's log, oldest first.
    pub epochs: Vec<EpochStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: i32,
    pub start_offset: i64,
}

/// A listener's connections and logins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenerReport {
    pub name: String,
    pub connections: u64,
    pub limit: u64,
    /// Advice on how to raise the limit.
    pub advice: String,
    /// The number of successful logins (TLS and SASL) since the broker started, including
    /// re-authentications. It is `None` if the listener uses neither TLS nor SASL, or if the
    /// broker's release is 0.4.0 or older.
    pub logins: Option<u64>,
    /// The number of connections that failed TLS or SASL, or 0 if the last failure was more than
    /// five minutes ago.
    pub refused_logins: u64,
    /// Whether the listener requires client certificates, but its trust store contains no CA
    /// certificate.
    pub lacks_issuer: bool,
    /// A certificate in the trust store that has signed a client's certificate, but is not a
    /// certificate authority.
    pub unusable_issuer: Option<String>,
    /// The listener's recent successful and refused logins. It is `None` if the listener uses
    /// neither TLS nor SASL, or if the broker's release is 0.5.0 or older.
    pub recent_logins: Option<RecentLogins>,
}

/// A listener's recent successful and refused logins. The controller compares these between brokers
/// to find a misconfigured listener. User names are hashed, because people sometimes type a
/// password as their user name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentLogins {
    /// The hashed names of the users that logged in most recently.
    pub users: Vec<u32>,
    /// The distinct refusals of the last five minutes.
    pub refusals: Vec<LoginRefusal>,
}

/// A refused login, identified by the client and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LoginRefusal {
    pub kind: RefusalKind,
    /// The hash of the user that the client named, or of the client's address if it named no user.
    pub client: u32,
    /// The hash of the error's text.
    pub reason: u32,
}

/// The kind of a refused login, which indicates whether the client or the broker may be at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    /// The client's password is wrong, or its token has expired. No broker should accept this
    /// client.
    Outdated,
    /// The broker refused a named user because of the broker's own settings, keys or certificates.
    User,
    /// The login failed before the client had named a user.
    #[serde(other)]
    Unnamed,
}

/// A partition log that still holds records but that its broker no longer uses. The broker keeps it
/// on disk until an operator removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayLog {
    pub path: String,
    /// `None` if the log does not say which topic it belongs to.
    pub topic_id: Option<TopicId>,
}

/// Records that a replica has truncated without an unclean election, although they were or may have
/// been committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedTruncation {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub first_offset: Offset,
    pub end_offset: Offset,
    /// The epoch of the leader that lacked the records.
    pub leader_epoch: LeaderEpoch,
    pub salvaged: bool,
    /// Whether a mirror's recopy or fail-back replaced the records.
    #[serde(default)]
    pub by_mirror: bool,
}

/// The sizes of a broker's replicas, and the space on its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// `None` if no file system reports its size.
    pub disk: Option<DiskUsage>,
    /// Whether one of the configured log directories is offline.
    pub some_offline: bool,
    /// The bytes of each replica, by topic.
    pub replicas: BTreeMap<TopicId, Vec<(PartitionIndex, u64)>>,
}

/// The space on the file systems that hold a broker's online log directories, added up. It includes
/// other programs' files, and leaves out blocks that are reserved for root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    pub used_bytes: u64,
    pub available_bytes: u64,
}

impl DiskUsage {
    /// Whether more than `percent` of the space is used.
    pub fn exceeds(self, percent: u64) -> bool {
        let (used, available) = (
            u128::from(self.used_bytes),
            u128::from(self.available_bytes),
        );
        used * 100 > (used + available) * u128::from(percent)
    }

    /// The usage after `bytes` more are written.
    #[must_use]
    pub fn plus(self, bytes: u64) -> Self {
        Self {
            used_bytes: self.used_bytes.saturating_add(bytes),
            available_bytes: self.available_bytes.saturating_sub(bytes),
        }
    }

    /// The usage after `bytes` are deleted.
    #[must_use]
    pub fn minus(self, bytes: u64) -> Self {
        Self {
            used_bytes: self.used_bytes.saturating_sub(bytes),
            available_bytes: self.available_bytes.saturating_add(bytes),
        }
    }
}

/// Selects a page of groups or transactional ids, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListQuery {
    /// List the names after this one.
    #[serde(default, with = "hex")]
    pub after: String,
    pub limit: Option<usize>,
    /// List only stuck groups: those that are not expected to make progress by themselves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
    /// List only the groups that consume this topic, with their lag in it.
    pub topic: Option<String>,
    /// List only transactions that have been open for at least this long.
    pub open_for_ms: Option<i64>,
}

/// Retries or skips the records that block keys of a share group in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnblockRequest {
    pub group: String,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// `None` selects all blocked records.
    pub offset: Option<Offset>,
    pub action: UnblockAction,
}

/// What to do with a record that blocks its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnblockAction {
    Retry,
    Skip,
}

/// One broker's share of a cluster-wide list of groups or transactions: those that it coordinates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinatorPage<T> {
    pub items: Vec<T>,
    /// The partitions of `__consumer_offsets` or `__transaction_state` that this response covers.
    pub partitions: Vec<PartitionIndex>,
    /// The partition leaders that did not respond when the coordinator asked them for data that
    /// this response needs.
    #[serde(default)]
    pub unreachable_brokers: Vec<BrokerId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRequest {
    pub group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionRequest {
    /// The transactional id.
    pub id: String,
}

/// Asks a transaction coordinator which transactional id a producer has, and whether the producer's
/// open transaction includes the given partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerLookup {
    pub producer_id: ProducerId,
    pub topic: String,
    pub partition: PartitionIndex,
}

/// The coordinator's state for a producer's transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerTransaction {
    pub id: String,
    pub state: String,
    pub timeout_ms: i64,
    /// How long the producer's transaction has been open, or `None` if none is open.
    pub open_ms: Option<i64>,
    /// Whether the producer has an open transaction that includes the queried partition.
    #[serde(rename = "holds")]
    pub includes_partition: bool,
}

/// Selects a page of a partition's producers, sorted by id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducersQuery {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// List the producers after this id.
    pub after: Option<i64>,
    pub limit: Option<usize>,
    /// List only the producer whose open transaction starts at this offset.
    pub start_offset: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerQuery {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

/// A partition leader's state for an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerReport {
    /// `None` if the leader does not know the producer.
    pub last_sequence: Option<i32>,
    pub last_offset: Option<i64>,
    pub high_watermark: i64,
}

/// A request to abort the hanging transaction whose first record in this partition is at
/// `start_offset`. Other partitions of the transaction are not affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortHangingRequest {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub start_offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvageQuery {
    /// List the items after this id.
    #[serde(default)]
    pub after: String,
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvageList<T> {
    pub items: Vec<T>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsQuery {
    /// The index of the first record to return.
    #[serde(default)]
    pub from: u64,
    pub limit: Option<usize>,
}

/// A page of a salvaged item's records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordPage<T> {
    pub items: Vec<T>,
    /// The index of the next record.
    pub next: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentQuery {
    /// The position of the first byte to return.
    #[serde(default)]
    pub from: u64,
    pub max_bytes: Option<usize>,
}

/// A query for some of the records that a replica saved before truncating them after an unclean
/// election. The broker returns them as one record batch that can be sent in a Produce request.
/// `from` is the index of the first record to return, and also becomes the batch's base sequence
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchQuery {
    /// The index of the first record to return.
    pub from: u64,
    pub max_bytes: usize,
    pub producer_id: ProducerId,
}

/// Serde helpers that encode a string as the hexadecimal digits of its bytes. Nodes that run
/// existing releases expect this encoding, so it must not change.
mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(name: &str, serializer: S) -> Result<S::Ok, S::Error> {
        let digits: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
        serializer.serialize_str(&digits)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        let digits = String::deserialize(deserializer)?;
        let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = digits.as_bytes().chunks(2).map(byte).collect();
        let name = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
        name.ok_or_else(|| D::Error::custom("expected hex-encoded UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_list_cursor_is_hex_encoded() {
        let query = ListQuery {
            after: "a&é".to_owned(),
            ..ListQuery::default()
        };
        let encoded = serde_json::to_value(&query).unwrap();
        assert_eq!(encoded["after"], "6126c3a9");
        assert_eq!(serde_json::from_value::<ListQuery>(encoded).unwrap(), query);
        for after in ["zz", "ff", "é"] {
            let decoded = serde_json::from_value::<ListQuery>(json!({ "after": after }));
            assert!(decoded.is_err(), "{after}");
        }
    }
}
