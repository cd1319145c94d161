//! Mirrors, which copy topics and groups' offsets from another cluster and keep every offset.

use std::collections::BTreeMap;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

use crate::{Acl, Password};

/// How to reach a source cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorSource {
    /// The bootstrap servers, each as `host:port`.
    pub addresses: Vec<String>,
    /// Kafka client properties for TLS and SASL, with keys and certificates inline. They are never
    /// returned.
    #[serde(
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "unquoted"
    )]
    pub properties: BTreeMap<String, Password>,
}

/// Reads client properties. If they were sent as one string, serde's own error would quote it.
fn unquoted<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    T::deserialize(from).map_err(|_| Error::custom("expected an object whose values are strings"))
}

/// A request to create a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateMirror {
    /// At most 64 letters, digits, `.`, `_` and `-`.
    pub name: String,
    pub source: MirrorSource,
    /// Globs: `*` stands for any text and `?` for one character, and a leading `!` excludes.
    pub topics: Vec<String>,
    /// Globs for the groups whose offsets are copied. None by default.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Whether to copy the source's ACLs.
    #[serde(default)]
    pub acls: bool,
    /// Whether the source's client quotas are copied. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quotas: bool,
    /// Whether to keep records that the source deletes. `retention.ms`, `retention.bytes` and
    /// `cleanup.policy` are then copied only when a topic is created, and can be changed here.
    #[serde(default)]
    pub own_retention: bool,
    /// How many bytes per second each broker may fetch from the source. 0, the default, is no limit.
    #[serde(default)]
    #[schema(maximum = 9_007_199_254_740_991_u64)]
    pub throttle: u64,
    /// Whether to take over the selected topics that both clusters have. They refuse producers from
    /// now on, keep the prefix that they share with the source, and salvage the rest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fail_back: bool,
    /// The mirror's name. Only `fail_back` needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

/// A request to resume stopped partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResumePartitions {
    pub topic: String,
    /// If absent, all stopped partitions of the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
}

/// A request to copy partitions again from where they differ from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecopyPartitions {
    pub topic: String,
    /// If absent, all partitions of the topic that do not follow the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Whether to salvage the whole log and copy everything, even in partitions that follow.
    #[serde(default)]
    pub from_start: bool,
    /// The mirror's name, because records may be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

/// Changes a mirror. Absent fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MirrorPatch {
    /// Other addresses of the same cluster. `properties` must be given with them, so that stored
    /// credentials are never sent to a new address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addresses: Option<Vec<String>>,
    /// Replaces all client properties.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "unquoted")]
    pub properties: Option<BTreeMap<String, Password>>,
    /// Selects the topics to take up from now on. Topics that are already mirrored stay so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acls: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quotas: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_retention: Option<bool>,
    /// In bytes per second and broker. 0 removes the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 9_007_199_254_740_991_u64)]
    pub throttle: Option<u64>,
}

/// All mirrors, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mirrors {
    pub items: Vec<Mirror>,
}

/// A mirror's settings and a summary of its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Mirror {
    pub name: String,
    pub state: MirrorState,
    pub addresses: Vec<String>,
    pub source_cluster_id: String,
    pub topics: Vec<String>,
    /// The topics that were promoted and then deleted, and are not copied again. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released_topics: Vec<String>,
    pub groups: Vec<String>,
    pub acls: bool,
    /// Whether the source's client quotas are copied. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub quotas: bool,
    pub own_retention: bool,
    /// In bytes per second and broker; 0 for no limit.
    pub throttle: u64,
    pub created_at_ms: i64,
    pub topic_count: usize,
    pub partition_count: usize,
    pub stopped_partitions: usize,
    /// The sum over the partitions that follow the source; `null` if that of one is unknown.
    pub lag_records: Option<u64>,
    /// The largest among the partitions that follow the source; `null` if that of one is unknown.
    pub lag_ms: Option<u64>,
    /// The controller's time when it made this response, in epoch milliseconds.
    pub observed_at_ms: Option<i64>,
    /// When the controller's last read of the source's state began, in epoch milliseconds.
    pub source_reached_at_ms: Option<i64>,
    /// When groups' offsets were last copied, in epoch milliseconds.
    pub offsets_copied_at_ms: Option<i64>,
    /// What needs attention, at most 100 of each code. A problem with the code `PROBLEMS_OMITTED`
    /// counts the others. Empty if all is well.
    pub problems: Vec<MirrorProblem>,
}

/// The state of a mirror, or of one of its topics or partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// Copies the source and refuses producers.
    Following,
    Paused,
    /// A partition that will not copy any more, or a topic that has one.
    Stopped,
    /// Promoted or failed over, but not yet open for writing everywhere.
    Opening,
    Promoted,
    FailedOver,
}

impl MirrorState {
    /// The name in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::Opening => "opening",
            Self::Promoted => "promoted",
            Self::FailedOver => "failed_over",
        }
    }
}

/// Something that is wrong with a mirror, or that prevents its promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorProblem {
    /// A stable upper-case code, such as `SOURCE_UNREACHABLE`, `LAG` or `GROUP_ACTIVE`.
    pub code: String,
    pub topic: Option<String>,
    pub partition: Option<i32>,
    /// The cause, and what to do about it.
    pub message: String,
}

/// A group that a mirror selects, but whose offsets are this cluster's own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LocalGroup {
    pub name: String,
    /// `promoted` or `failed_over`. It is `following` if the group has only committed here.
    pub state: MirrorState,
    pub switched_at_ms: Option<i64>,
}

/// A request to give groups the source's offsets again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FollowGroups {
    pub groups: Vec<String>,
    /// The mirror's name, because what the groups have committed here is given up.
    pub confirm: Option<String>,
}

/// A mirror with its topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorDetail {
    #[serde(flatten)]
    pub mirror: Mirror,
    /// By name.
    pub mirrored_topics: Vec<MirroredTopic>,
    /// The groups that keep their own offsets, by name.
    #[serde(default)]
    pub local_groups: Vec<LocalGroup>,
    /// True if the caller's ACLs may hide some topics and problems. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirroredTopic {
    pub name: String,
    pub state: MirrorState,
    /// When the topic was promoted or failed over, in epoch milliseconds.
    pub switched_at_ms: Option<i64>,
    pub partitions: Vec<MirroredPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirroredPartition {
    pub partition: i32,
    pub state: MirrorState,
    /// The offset after the last one copied and committed. It no longer changes once the partition
    /// is open. `null` if the leader did not answer, and while the partition is opening.
    pub end_offset: Option<i64>,
    /// `end_offset` minus one; `null` also if nothing was copied.
    pub last_mirrored_offset: Option<i64>,
    /// The source's end offset when it was last seen.
    pub source_end_offset: Option<i64>,
    /// The difference of the two end offsets; `null` unless the leader is fetching from the source.
    pub lag_records: Option<u64>,
    /// For how long the partition has not been known to hold all that the source has.
    pub lag_ms: Option<u64>,
    /// Why the partition stopped, such as `SOURCE_LOST_RECORDS`. `COMPARING` ends by itself.
    pub stop_reason: Option<String>,
    /// The source's transactions that were still open at the failover, and were aborted here.
    pub aborted_transactions: Vec<MirrorAbort>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorAbort {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// A request to promote or to fail over. It may be repeated: topics that were already switched are
/// reported again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SwitchMirror {
    /// Topic names. Without these and `groups`, everything is switched, and the mirror ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Group names. These groups get no more offsets from the source, on any topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
    /// The codes of blockers to override. The report's `acceptable` says which can be.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
    /// The mirror's name, because a switch cannot be undone. A dry run does not need it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// Only report what would happen.
    pub dry_run: bool,
    /// The principals that get back their `lost_write` once the topics are switched, or `all`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restore_write: Vec<String>,
    /// The principals whose `narrowed_acls` are created as this cluster's own. `all` creates
    /// everybody's, except those on the wildcard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub widen_acls: Vec<String>,
}

/// The outcome of a promotion or failover. The same offsets and aborted transactions stay readable
/// in the mirror's status until the mirror is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorSwitchReport {
    pub mirror: String,
    pub dry_run: bool,
    /// Whether all the topics are open for writing. If it is false without blockers or a dry run,
    /// some partitions are still `opening`, and will open as soon as they have a leader and enough
    /// replicas in sync.
    pub complete: bool,
    /// What prevents the promotion. If there is any, no topic was switched.
    pub blockers: Vec<MirrorProblem>,
    /// The codes among `blockers` that `accept` can override.
    #[serde(default)]
    pub acceptable: Vec<String>,
    /// Whether a client may repeat the request by itself until it is complete.
    #[serde(default)]
    pub retry: bool,
    /// The accepted blockers, and whatever else an operator should read.
    #[serde(default)]
    pub warnings: Vec<MirrorProblem>,
    /// The groups that the request named.
    #[serde(default)]
    pub groups: Vec<String>,
    /// How old the groups' offsets were at a failover, at most. `null` for a promotion, and if none
    /// are known to have been copied.
    pub offsets_age_ms: Option<u64>,
    pub topics: Vec<MirroredTopic>,
    /// True if the caller's ACLs may hide some topics and blockers. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
    /// The Write that principals have lost since copying began, by a Deny or a removed Allow, and
    /// still lack. Each right has the form of an Allow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_write: Vec<Acl>,
    /// The Write that this request gave back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restored_write: Vec<Acl>,
    /// The source's rules for the topics' clients that apply here only to what is mirrored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub narrowed_acls: Vec<Acl>,
}
