//! The state of the controller quorum, and changes of its voters.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The quorum as the active controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Quorum {
    pub cluster_id: String,
    /// The active controller.
    pub leader: Option<u64>,
    /// The controller epoch, as recorded in the metadata log. It increases whenever a controller
    /// becomes the active controller.
    pub controller_epoch: i32,
    /// The Raft term.
    pub term: u64,
    /// The offset (exclusive) up to which the metadata log is committed and has been applied on
    /// this controller.
    pub high_watermark: i64,
    /// This controller's log end offset (exclusive).
    pub log_end_offset: i64,
    /// This controller's log start offset.
    pub log_start_offset: i64,
    /// Milliseconds since a majority of the voters last acknowledged the quorum's leader.
    pub quorum_acked_ms_ago: Option<u64>,
    pub voters: Vec<QuorumVoter>,
    /// The controllers that are catching up in order to become voters.
    #[serde(default)]
    pub learners: Vec<QuorumVoter>,
    /// Whether a change of the voters is under way.
    #[serde(default)]
    pub changing: bool,
}

/// One voter of the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuorumVoter {
    pub id: u64,
    pub role: QuorumRole,
    /// Whether the controller that served this request can reach the voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reachable: Option<bool>,
    /// The voter's `broker.rack`. Absent if it has none, or does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// The `host:port` of the voter's quorum listener.
    pub address: String,
    pub directory_id: String,
    /// The voter's log end offset (exclusive), as known to the leader; `null` if it has never
    /// responded.
    pub log_end_offset: Option<i64>,
    /// The number of records that the voter is behind the leader.
    pub lag: Option<i64>,
}

/// A controller's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum QuorumRole {
    Leader,
    Follower,
    Learner,
}

/// A request to add a running controller to the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddVoter {
    /// The `node.id` of the controller to add.
    pub id: u64,
    /// The `host:port` of the new controller's `controller.listener`.
    pub address: String,
    /// Check the change without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// A request to remove a voter, or to cancel the addition of a controller that is still catching up
/// (a learner).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveVoter {
    /// Check the change without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// A request to replace a voter with a running controller that has the same id but a new metadata
/// directory, for example after a disk failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceVoter {
    /// The `host:port` of the new controller's `controller.listener`. Defaults to the address of
    /// the voter being replaced.
    #[serde(default)]
    pub address: Option<String>,
    /// Check the change without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// A request to record a voter's new address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VoterPatch {
    /// The new `host:port` of the voter's `controller.listener`.
    pub address: String,
    /// Check the change without making it.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of adding, removing or changing a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VoterChangeReport {
    pub dry_run: bool,
    /// Whether the controller being added is still copying the metadata log, and so is not a voter
    /// yet. If so, the response has HTTP status 202.
    pub catching_up: bool,
    /// The voters once the change is complete.
    pub voters: Vec<u64>,
    /// How many of the voters can be down at once without the quorum losing its majority.
    pub tolerated_failures: usize,
}
