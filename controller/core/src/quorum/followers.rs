//! Tracks what each follower has acknowledged to this leader, for two cases that openraft misses.
//!
//! A follower's log may lose entries that it has acknowledged. openraft then panics in debug
//! builds, and otherwise keeps counting the lost entries. So the leader steps down, and the next
//! term finds out afresh what each follower has.
//!
//! A link may pass heartbeats but no entries. The leader would then keep its lease without ever
//! committing, so it sends no heartbeats to a follower whose entries are overdue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::{DirectoryId, Monotonic};
use kuorum_transport::Clock;
use openraft::errors::{ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;

use super::network::{Network, Peer, RpcResult};
use super::types::{ControllerId, LogId, Snapshot, TypeConfig, Vote, Voter};

/// How long health names a follower whose log went backwards.
const REPORTED_FOR: Duration = Duration::from_secs(3_600);

/// A [`Network`] that remembers what each follower has acknowledged. Clones share that.
#[derive(Clone, Debug)]
pub(super) struct CheckedNetwork {
    network: Network,
    clock: Clock,
    /// How long entries may stay unanswered before heartbeats stop.
    overdue_after: Duration,
    followers: Arc<Mutex<BTreeMap<(ControllerId, DirectoryId), Follower>>>,
}

#[derive(Debug, Default)]
struct Follower {
    /// The last entry that the follower has acknowledged, with this leader's vote at the time.
    acknowledged: Option<(Vote, LogId)>,
    reverted_at: Option<Monotonic>,
    /// Since when entries or a snapshot have been sent without a response, with this leader's vote.
    unanswered_since: Option<(Vote, Monotonic)>,
}

impl Follower {
    fn note_sending(&mut self, vote: Vote, now: Monotonic) {
        if self.unanswered_since.is_none_or(|(under, _)| under < vote) {
            self.unanswered_since = Some((vote, now));
        }
    }

    fn note_response(&mut self, vote: Vote) {
        self.unanswered_since.take_if(|(under, _)| *under == vote);
    }

    fn unanswered_for(&self, vote: Vote, now: Monotonic) -> Duration {
        match self.unanswered_since {
            Some((under, since)) if under == vote => now.since(since),
            _ => Duration::ZERO,
        }
    }

    fn has_acknowledged(&self, vote: Vote, entry: Option<LogId>) -> bool {
        self.acknowledged
            .is_some_and(|(under, last)| under == vote && entry <= Some(last))
    }

    fn acknowledge(&mut self, vote: Vote, entry: Option<LogId>) {
        let acknowledged = entry.map(|entry| (vote, entry));
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
        }
    }
}

impl CheckedNetwork {
    pub fn new(network: Network, clock: Clock, overdue_after: Duration) -> Self {
        Self {
            network,
            clock,
            overdue_after,
            followers: Arc::default(),
        }
    }

    /// Returns the followers whose logs have recently gone backwards.
    pub fn reverted(&self) -> Vec<ControllerId> {
        let now = self.clock.now().monotonic;
        let is_recent = |at| now.since(at) < REPORTED_FOR;
        let followers = self.followers.lock();
        let reverted = followers
            .iter()
            .filter(|(_, it)| it.reverted_at.is_some_and(is_recent));
        reverted.map(|((id, _), _)| *id).collect()
    }
}

impl RaftNetworkFactory<TypeConfig> for CheckedNetwork {
    type Network = CheckedPeer;

    async fn new_client(&mut self, target: ControllerId, node: &Voter) -> CheckedPeer {
        CheckedPeer {
            peer: self.network.peer(target, node),
            id: target,
            directory: node.directory_id,
            network: self.clone(),
        }
    }
}

pub(super) struct CheckedPeer {
    peer: Peer,
    id: ControllerId,
    directory: DirectoryId,
    network: CheckedNetwork,
}

impl CheckedPeer {
    fn now(&self) -> Monotonic {
        self.network.clock.now().monotonic
    }

    fn is_overdue(&self, vote: Vote) -> bool {
        self.follower(|it| it.unanswered_for(vote, self.now())) > self.network.overdue_after
    }

    fn follower<R>(&self, act: impl FnOnce(&mut Follower) -> R) -> R {
        let mut followers = self.network.followers.lock();
        act(followers.entry((self.id, self.directory)).or_default())
    }
}

impl RaftNetworkV2<TypeConfig> for CheckedPeer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let had_previous = self.follower(|it| it.has_acknowledged(vote, previous));
        let has_entries = !rpc.entries.is_empty();
        if has_entries {
            self.follower(|it| it.note_sending(vote, self.now()));
        } else if self.is_overdue(vote) {
            return Err(Unreachable::from_string("the follower's entries are overdue").into());
        }
        let response = self.peer.append_entries(rpc, option).await?;
        if has_entries {
            self.follower(|it| it.note_response(vote));
        }
        let acknowledged = match response {
            Ok(matching) => matching,
            Err(AppendError::Conflict { .. }) if had_previous => {
                tracing::error!(
                    controller = self.id,
                    "a controller has lost entries that it had acknowledged; it gets them again \
                     after an election"
                );
                self.follower(|it| it.reverted_at = Some(self.now()));
                let next_term = Vote::new(vote.leader_id.term + 1, self.id);
                return Ok(Err(AppendError::HigherVote(next_term)));
            }
            Err(_) => None,
        };
        self.follower(|it| it.acknowledge(vote, acknowledged));
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id;
        self.follower(|it| it.note_sending(vote, self.now()));
        let sent = self.peer.full_snapshot(vote, snapshot, cancel, option);
        let response = sent.await?;
        self.follower(|it| it.note_response(vote));
        if response.vote == vote {
            self.follower(|it| it.acknowledge(vote, last));
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.peer.vote(rpc, option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        self.peer.backoff()
    }
}
