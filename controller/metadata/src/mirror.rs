//! The metadata of mirrors, which copy topics from another cluster and keep their offsets.
//!
//! A topic of a mirror is first *following*: its leaders copy the source and refuse producers. A
//! promotion or failover makes it *opening*, and each partition accepts producers once its leader's
//! [`MirrorOpened`] is committed. Only a [`MirrorRejoin`] makes an existing log follow a source.

mod access;
mod patterns;
mod rejoin;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, ProducerId, Timestamp, TopicId};
use kuorum_security::Secret;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use access::{AccessFact, AccessFacts};
pub use patterns::Patterns;
pub use rejoin::{CommonPrefix, MirrorRejoin, RejoinKind, RejoinStep};

/// The keyword that, in a mirror's list of principals, selects every reported principal.
pub const ALL_PRINCIPALS: &str = "all";

/// The topic settings that follow the source. Those for replication, durability and tiering
/// describe a cluster's hardware rather than its data, so they are never copied.
pub const COPIED_SETTINGS: [&str; 15] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The copied settings that a mirror with its own retention copies only when it creates a topic.
pub const RETENTION_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The config key under which a mirrored topic names the cluster that it follows. Other clusters'
/// controllers ask for it, so it must not change. Kafka ignores it.
pub const FOLLOWED_CLUSTER: &str = "kuorum.mirror.source.cluster.id";

/// Whether a topic holds a cluster's own state, which has no meaning in another cluster.
pub fn is_never_mirrored(topic: &str) -> bool {
    matches!(
        topic,
        "__consumer_offsets"
            | "__transaction_state"
            | "__cluster_metadata"
            | "__share_group_state"
            | "__remote_log_metadata"
    )
}

/// A mirror: its source, and what it copies from there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorLink {
    pub name: String,
    /// The source's bootstrap servers, each as `host:port`.
    pub addresses: Vec<String>,
    /// Serialized as `credential`, because `kuorum dump-log` masks fields of that name.
    #[serde(rename = "credential")]
    pub properties: SourceProperties,
    /// The cluster that was at `addresses` when the mirror was created. Nothing is copied from
    /// another one.
    pub source_cluster_id: String,
    pub topics: Patterns,
    pub groups: Patterns,
    pub copy_acls: bool,
    /// Needs `kuorum.version` 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy_quotas: bool,
    /// If set, the log start offset and [`RETENTION_SETTINGS`] do not follow the source.
    pub own_retention: bool,
    /// How many bytes per second each broker may fetch from the source.
    pub throttle: Option<u64>,
    pub paused: bool,
    pub created_at: Timestamp,
    /// Set once the whole mirror was promoted or failed over. It then copies nothing any more.
    pub ended: Option<Switch>,
    /// Whether the mirror took over this cluster's topics when it was created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fail_back: bool,
    /// The topics that were promoted and then deleted. Their names belong to this cluster.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub released: BTreeSet<String>,
}

impl MirrorLink {
    /// Whether the mirror copies now: it is neither paused nor ended.
    pub fn is_copying(&self) -> bool {
        !self.paused && self.ended.is_none()
    }

    /// Whether the mirror would take up a source topic of this name.
    pub fn selects(&self, topic: &str) -> bool {
        self.ended.is_none()
            && !is_never_mirrored(topic)
            && self.topics.matches(topic)
            && !self.released.contains(topic)
    }

    /// Whether a setting of an existing topic follows the source.
    pub fn follows_setting(&self, name: &str) -> bool {
        COPIED_SETTINGS.contains(&name)
            && !(self.own_retention && RETENTION_SETTINGS.contains(&name))
    }
}

/// The Kafka client properties with which nodes connect to a source. All values count as secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceProperties(pub BTreeMap<String, Secret>);

impl Serialize for SourceProperties {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, value)| (name, value.expose())))
    }
}

impl<'de> Deserialize<'de> for SourceProperties {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::<String, String>::deserialize(from)?
            .into_iter()
            .collect())
    }
}

impl FromIterator<(String, String)> for SourceProperties {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(properties: I) -> Self {
        let hide = |(name, value)| (name, Secret::new(value));
        Self(properties.into_iter().map(hide).collect())
    }
}

/// A promotion or failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    pub kind: SwitchKind,
    pub at: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SwitchKind {
    /// The source was idle and everything had arrived.
    Promotion,
    /// The source was not asked.
    Failover,
}

/// Makes a topic part of a mirror. It is written again when the topic is promoted or failed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorTopic {
    pub topic_id: TopicId,
    pub mirror: String,
    /// Zero if the source has no topic ids, as before Kafka 2.8.
    pub source_topic_id: TopicId,
    /// `None` while the topic follows the source.
    pub switch: Option<Switch>,
    /// By partition index, the leader epoch that the switch started. Batches of earlier epochs came
    /// from the source. Empty while the topic follows the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub switch_epochs: Vec<LeaderEpoch>,
}

/// Says whether a group follows a mirror's source. A selected group without this record does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorGroup {
    pub mirror: String,
    pub group: String,
    /// `None` while the group follows the source.
    pub switch: Option<Switch>,
    /// When the group last began to follow. Its commits in this cluster carry this value, and those
    /// with a lower one are replaced by the source's offsets.
    pub term: Timestamp,
}

/// Adds an entry to a partition's epochs. It is committed before the batches that it covers are
/// appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorEpoch {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub epoch: CopiedEpoch,
}

/// States that the records which our leader of `leader_epoch` appends from `start` on were written
/// in the source's leader epoch `source_epoch` or before it. Each leader records its own entries,
/// because its successor may have another log. A partition's first entry says where the copy begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedEpoch {
    pub leader_epoch: LeaderEpoch,
    /// −1 if there was no record to copy yet.
    pub source_epoch: LeaderEpoch,
    pub start: Offset,
    /// The mirror had all that the source had at this time.
    pub caught_up_at: Timestamp,
}

impl CopiedEpoch {
    /// Whether this entry may follow `last`. Any other is a repeated or delayed request.
    pub fn follows(&self, last: &Self) -> bool {
        (self.leader_epoch, self.source_epoch) > (last.leader_epoch, last.source_epoch)
    }
}

/// A partition has stopped copying until an operator resumes it, recopies it or fails it over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStop {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub reason: StopReason,
    /// What was found, with the offsets or ids involved.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopReason {
    /// The source no longer has records that the mirror has, as after an unclean election.
    SourceLostRecords,
    /// The source's topic was deleted and created again.
    SourceRecreated,
    /// The source deleted records before the mirror had copied them.
    SourceRanAhead,
    /// A compacted topic lagged for longer than `delete.retention.ms`, so tombstones or transaction
    /// markers may be gone from the source.
    TombstonesExpired,
    /// The source holds a message format before v2.
    OldMessageFormat,
    /// This cluster was recovered from older metadata, which may not show that the topic has been
    /// promoted and written to since.
    ClusterRecovered,
    /// A [`MirrorRejoin`] is under way.
    Comparing,
    /// The log is not known to be the source's history, and was not truncated.
    Diverged,
}

impl StopReason {
    /// The stable name in the admin API, health reports and logs.
    pub fn code(self) -> &'static str {
        match self {
            Self::SourceLostRecords => "SOURCE_LOST_RECORDS",
            Self::SourceRecreated => "SOURCE_RECREATED",
            Self::SourceRanAhead => "SOURCE_RAN_AHEAD",
            Self::TombstonesExpired => "TOMBSTONES_EXPIRED",
            Self::OldMessageFormat => "OLD_MESSAGE_FORMAT",
            Self::ClusterRecovered => "CLUSTER_RECOVERED",
            Self::Comparing => "COMPARING",
            Self::Diverged => "HISTORIES_DIFFER",
        }
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

/// After a promotion or failover, a partition's leader has aborted the source's open transactions
/// and every replica that may lead has the same copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorOpened {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The offset after the last one that came from the source.
    pub end_offset: Offset,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aborted: Vec<AbortedTransaction>,
}

/// Where the copies end in a topic whose mirror is deleted. A partition forgets the source's
/// producers only with its first local write, which may come at any later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerMirror {
    pub topic_id: TopicId,
    /// By partition index, the leader epoch that the switch started and the end of the copy.
    pub ends: Vec<(LeaderEpoch, Offset)>,
}

/// A transaction of the source that was open in a partition when it was failed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
}
