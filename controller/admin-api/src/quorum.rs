//! The state of the controller quorum.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The quorum as the active controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Quorum {
    pub cluster_id: String,
    /// The active controller.
    pub leader: Option<u64>,
    /// The epoch recorded in the metadata log. Increases whenever a controller becomes active.
    pub controller_epoch: i32,
    /// The Raft term.
    pub term: u64,
    /// The end of the committed and applied log on this controller (exclusive).
    pub high_watermark: i64,
    /// This controller's log end offset (exclusive).
    pub log_end_offset: i64,
    /// This controller's log start offset.
    pub log_start_offset: i64,
    /// Milliseconds since a majority last acknowledged the leader.
    pub quorum_acked_ms_ago: Option<u64>,
    pub voters: Vec<QuorumVoter>,
}

/// One voter of the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuorumVoter {
    pub id: u64,
    pub role: QuorumRole,
    /// Whether the controller that served this request can reach the voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reachable: Option<bool>,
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
}
