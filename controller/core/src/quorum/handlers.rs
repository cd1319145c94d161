//! Handles the Raft requests of other members.
//!
//! Invariant: openraft sees a request only once the rules in `history`, `lease` and `restart` have
//! admitted its sender.

use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};

use super::messages::{AppendResponse, RaftError, SnapshotChunk};
use super::types::TypeConfig;
use super::{PreVoteRequest, PreVoteResponse, Quorum};

impl Quorum {
    /// Handles a peer's AppendEntries request.
    ///
    /// # Errors
    /// If this member has stopped, or its log contradicts the sender's.
    pub async fn on_append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResponse, RaftError> {
        if !self.may_follow(request.vote.leader_id.node_id).await {
            return Err(RaftError::stopped());
        }
        self.heard_from_leader();
        let (lease, leader) = (&self.inner.campaign.lease, request.vote);
        let elections = lease.lock().elections();
        let result = self.inner.raft.append_entries(request).await;
        let response = result.map_err(|_| RaftError::stopped())?.into();
        if !matches!(response, AppendResponse::HigherVote(_)) {
            lease
                .lock()
                .grant(leader, elections, self.inner.clock.now().monotonic);
        }
        Ok(response)
    }

    /// Handles a peer's RequestVote request.
    ///
    /// # Errors
    /// If this member has stopped.
    pub async fn on_vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError> {
        let campaign = &self.inner.campaign;
        request.last_log_id = campaign.log_to_compare(request.last_log_id).await;
        let refusal = |vote| Ok(VoteResponse::new(vote, self.inner.log.last_log_id(), false));
        if let Err(leader) = campaign.release_lease() {
            return refusal(leader);
        }
        if !campaign.admits(request.last_log_id)
            || self.differs_from(request.vote.leader_id.node_id)
        {
            return refusal(self.inner.raft.metrics().borrow_watched().vote);
        }
        let response = self.inner.raft.vote(request).await;
        response.map_err(|_| RaftError::stopped())
    }

    /// Handles a peer's pre-vote request. A leader with a live majority always rejects it.
    pub async fn on_pre_vote(&self, request: PreVoteRequest) -> PreVoteResponse {
        PreVoteResponse {
            granted: !self.has_recent_majority() && self.inner.campaign.would_vote(&request).await,
        }
    }

    /// Handles one chunk of a snapshot, and installs the snapshot after its last chunk.
    ///
    /// # Errors
    /// As [`Self::on_append`], or if the preceding chunks are missing.
    pub async fn on_snapshot(
        &self,
        chunk: SnapshotChunk,
    ) -> Result<SnapshotResponse<TypeConfig>, RaftError> {
        let (raft, leader) = (&self.inner.raft, chunk.vote);
        if !self.may_follow(leader.leader_id.node_id).await {
            return Err(RaftError::stopped());
        }
        self.heard_from_leader();
        let vote = raft.with_raft_state(|state| *state.vote_ref()).await;
        let vote = vote.map_err(|_| RaftError::stopped())?;
        // A deposed leader's chunk must not replace those of its successor.
        if vote > leader {
            return Ok(SnapshotResponse::new(vote));
        }
        let received = self.inner.incoming_snapshot.lock().push(chunk);
        let Some(snapshot) = received.map_err(RaftError::Chunk)? else {
            return Ok(SnapshotResponse::new(vote));
        };
        let installed = raft.install_full_snapshot(leader, snapshot).await;
        installed.map_err(|_| RaftError::stopped())
    }
}
