//! Consumer groups, with what their coordinators say of them.
//! Law: what nobody could be asked about is `null`, and the answer names who did not answer: it is
//! never taken for "no groups".

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::PageQuery;

/// A page of groups, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupPage {
    pub items: Vec<Group>,
    pub next_page_token: Option<String>,
    /// Brokers that were asked and did not answer in time: coordinators, whose groups are missing then, and leaders of what groups read.
    pub unreachable_brokers: Vec<i32>,
    /// Partitions of `__consumer_offsets` whose groups are missing here: nobody coordinates them, or whoever does did not answer, or is
    /// still reading them.
    pub missing_partitions: Vec<i32>,
}

/// A consumer group. What is said of its lag is a few seconds old at most.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    pub name: String,
    /// Kafka's name of it: `Stable`, `Empty`, `PreparingRebalance`.
    pub state: String,
    /// The broker that coordinates it.
    #[serde(default)]
    pub coordinator: Option<i32>,
    /// Which of Kafka's group protocols it speaks: `classic`, or `consumer` (KIP-848). A group that never had members is kept as a
    /// classic one; `null` if its coordinator is of a version that does not say.
    #[serde(default, rename = "type")]
    pub kind: Option<String>,
    /// `consumer`, or what else its members share out; empty if it never had any.
    pub protocol_type: String,
    /// How many members it has.
    pub members: usize,
    pub generation: i32,
    /// How many generations it has begun since this broker coordinates it.
    pub rebalances: u64,
    /// Records left to read, in all partitions of which that is known; `null` if of none. There may be more if `unknown_partitions`
    /// is not 0. Transaction markers, aborted, undecided and deleted records, and topics that the
    /// group has left do not count.
    pub lag: Option<i64>,
    /// `lag` is an upper bound, because a long backlog has not been counted to its end yet.
    #[serde(default)]
    pub lag_estimated: bool,
    /// How old the oldest of them is at most, by its own timestamp: it waits for so long.
    pub lag_ms: Option<i64>,
    /// Partitions whose lag is not known and not in `lag`: the leader did not answer, nothing is committed yet of what there is to
    /// read, or the committed offset is past the end.
    pub unknown_partitions: usize,
    /// When it last committed an offset, in milliseconds since 1970.
    pub last_commit_ms: Option<i64>,
    /// Why nobody should expect it to read on by itself; `null` if it is not stuck.
    pub stuck: Option<String>,
}

/// One group with its members and partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupDetail {
    #[serde(flatten)]
    pub group: Group,
    /// How the members share the partitions out: `range`. Empty while they do so.
    pub protocol: String,
    pub member_details: Vec<GroupMember>,
    /// All that it has committed offsets of, or reads.
    pub partitions: Vec<GroupPartition>,
    /// Leaders that were asked and did not answer in time.
    pub unreachable_brokers: Vec<i32>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    pub member_id: String,
    /// The name of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Its own protocol, `classic` or `consumer`. During a migration a `consumer` group has members of both; `null` if the
    /// coordinator is of a version that does not say.
    #[serde(default, rename = "type")]
    pub kind: Option<String>,
    /// What it reads; empty during a rebalance, `null` if its group shares out something else than partitions.
    pub assignment: Option<Vec<AssignedTopic>>,
}

/// What a member reads of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssignedTopic {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// How far a group is in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupPartition {
    pub topic: String,
    pub partition: i32,
    /// The next record that the group reads; `null` if it has committed nothing here.
    pub committed_offset: Option<i64>,
    /// The application's note with it.
    pub metadata: Option<String>,
    pub committed_at_ms: Option<i64>,
    pub log_start_offset: Option<i64>,
    /// Where consumers may read up to.
    pub end_offset: Option<i64>,
    /// Records left to read; `null` if that is not known.
    pub lag: Option<i64>,
    /// `lag` is an upper bound.
    #[serde(default)]
    pub lag_estimated: bool,
    /// `end_offset` minus `committed_offset`, which Kafka's tools call lag.
    #[serde(default)]
    pub offset_lag: Option<i64>,
    /// The group's members no longer subscribe to the topic, so `lag` is 0.
    #[serde(default)]
    pub unsubscribed: bool,
    /// How old the oldest of them is, at most.
    pub lag_ms: Option<i64>,
    /// The committed offset is past the end: the log was cut or made anew. Where its reader goes on is not known.
    #[serde(default)]
    pub past_end: bool,
    /// Who reads it.
    pub member_id: Option<String>,
}

/// `PUT /groups/{group}/offsets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetOffsets {
    pub to: ResetTo,
    /// With `offset`, `timestamp` and `shift`: which offset, which time in milliseconds since 1970 (seconds are understood too: the size
    /// tells the unit), or how many records on (back if negative).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// Which topics; everything that the group has committed offsets of when left out. An empty list is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<ResetTopic>>,
    /// Only say what would become of each partition.
    #[serde(default)]
    pub dry_run: bool,
}

/// Where a group is to go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResetTo {
    /// At the first record that is there.
    Earliest,
    /// At what is written from now on.
    Latest,
    /// At the offset `value`.
    Offset,
    /// At the first record from the time `value` on.
    Timestamp,
    /// `value` records after what it has committed.
    Shift,
}

/// A topic, and perhaps some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetTopic {
    pub topic: String,
    /// All of them when left out. An empty list is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<i32>>,
}

/// Where a group goes on, or would.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetsReset {
    pub group: String,
    /// Nothing was changed.
    pub dry_run: bool,
    pub items: Vec<OffsetReset>,
}

/// What becomes of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OffsetReset {
    pub topic: String,
    pub partition: i32,
    /// Where it was.
    pub committed_offset: Option<i64>,
    /// Where the group goes on; `null` if that stays as it is.
    pub new_offset: Option<i64>,
    /// Records left to read from there.
    pub lag: Option<i64>,
    /// What one should know of it: an offset that is not in the log is moved to the nearest that is.
    pub remark: Option<String>,
}

/// Which groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct GroupQuery {
    /// From 1 to 1000; 1000 when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(minimum = 1, maximum = 1000)]
    pub page_size: Option<usize>,
    /// The `next_page_token` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only what is called so; `*` stands for any letters: `billing*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only those that are in this state: `Stable`. Capitals do not matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
}

impl GroupQuery {
    /// The page that is asked for.
    #[must_use]
    pub fn page(&self) -> PageQuery {
        PageQuery {
            page_size: self.page_size,
            page_token: self.page_token.clone(),
        }
    }
}
