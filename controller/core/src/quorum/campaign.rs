//! Starts elections when the leader is silent. Replaces openraft's election timer and pre-vote,
//! which know neither the renewals in `lease` nor the rules in `restart`.
//!
//! Invariant: every election is preceded by a pre-vote, so a partitioned member rejoins in its old
//! term and does not disrupt the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::DirectoryId;
use kuorum_transport::Clock;
use openraft::type_config::TypeConfigExt;
use openraft::{Instant, ServerState};
use parking_lot::Mutex;

use super::lease::Lease;
use super::network::{Network, PreVoteRequest};
use super::pre_vote::{View, is_majority};
use super::restart::Requirement;
use super::state_machine::Raft;
use super::types::{ControllerId, LogId, TypeConfig, Vote, Voter};
use super::{LogInfo, QuorumConfig};

/// The election timer and pre-vote logic of one member.
#[derive(Clone)]
pub(super) struct Campaign {
    pub id: ControllerId,
    pub directory: DirectoryId,
    pub raft: Raft,
    pub network: Network,
    pub log: Arc<dyn LogInfo>,
    pub lease: Arc<Mutex<Lease>>,
    pub requirement: Arc<Mutex<Requirement>>,
    pub config: QuorumConfig,
    pub clock: Clock,
}

/// This member's state, as read from openraft.
struct MemberState {
    state: ServerState,
    vote: Vote,
    /// The voters: one set normally, or the old and the new set during a membership change.
    voters: Vec<Vec<ControllerId>>,
    others: Vec<(ControllerId, Voter)>,
    /// The id of the metadata directory that the Raft membership lists for this controller's node
    /// id. It differs from this controller's own directory id if this controller is replacing an
    /// earlier one with the same node id.
    recorded: Option<DirectoryId>,
    /// Set while this controller's log contains its own removal from the quorum, and the removal is
    /// not known to be committed. The value is the log id of the joint configuration (old and new
    /// voters together) that precedes the removal.
    leaves_after: Option<LogId>,
    view: View,
}

impl Campaign {
    /// Monitors the leader and starts elections. Runs until dropped.
    pub(super) async fn run(self) {
        let mut timeout = self.random_timeout();
        loop {
            let rest = match self.read_state().await {
                Some(member) if self.may_campaign(&member) => {
                    let left = member.view.time_until_pre_vote(timeout, &self.config);
                    if left.is_zero() {
                        timeout = self.random_timeout();
                        self.campaign(&member).await;
                        timeout
                    } else {
                        left
                    }
                }
                _ => self.config.election_timeout_min,
            };
            self.clock.sleep(rest).await;
        }
    }

    /// Starts an election at once if this member is the only voter, since nobody else can lead.
    pub(super) async fn elect_if_alone(&self) {
        if let Some(member) = self.read_state().await
            && member.others.is_empty()
            && self.may_campaign(&member)
        {
            self.campaign(&member).await;
        }
    }

    /// Draws a random election timeout, so that a split vote is unlikely to repeat.
    fn random_timeout(&self) -> Duration {
        let (min, max) = (
            self.config.election_timeout_min,
            self.config.election_timeout_max,
        );
        let spread = max.saturating_sub(min).as_micros() as u64;
        min + Duration::from_micros(self.clock.random_below(spread))
    }

    /// Reads openraft's state after all queued messages are processed. Returns `None` if openraft
    /// has stopped.
    async fn read_state(&self) -> Option<MemberState> {
        let (me, now) = (self.id, TypeConfig::now());
        let log = Arc::clone(&self.log);
        let read = self.raft.with_raft_state(move |state| {
            let membership = state.membership_state.effective();
            let sets = membership.get_joint_config().iter();
            let voters: Vec<_> = sets
                .map(|set| Vec::from_iter(set.iter().copied()))
                .collect();
            let others = membership.nodes().filter(|(id, _)| **id != me);
            let others = others.filter(|(id, _)| voters.iter().any(|set| set.contains(id)));
            let heard = state.vote_last_modified();
            let recorded = membership.get_node(&me).map(|node| node.directory_id);
            let committed = state.membership_state.committed();
            let is_leaving = recorded.is_none() && committed.get_node(&me).is_some();
            MemberState {
                recorded,
                leaves_after: committed.log_id().filter(|_| is_leaving),
                state: state.server_state,
                vote: *state.vote_ref(),
                others: others.map(|(id, voter)| (*id, voter.clone())).collect(),
                voters,
                view: View {
                    silent: heard.map_or(Duration::MAX, |at| now.saturating_duration_since(at)),
                    elected: state.vote_ref().is_committed(),
                    last_log_id: log.last_log_id(),
                    write_time: log.write_times().latest,
                },
            }
        });
        let mut member = read.await.ok()?;
        let renewed = self.lease.lock().age(self.clock.now().monotonic);
        member.view.silent = member.view.silent.min(renewed);
        Some(member)
    }

    /// Ends the leader's lease for an election, or returns the leader's vote if it has not expired.
    pub(super) fn release_lease(&self) -> Result<(), Vote> {
        let now = self.clock.now().monotonic;
        self.lease
            .lock()
            .release(self.config.election_timeout_max, now)
    }

    /// Whether this member may start an election. A replacement controller that is still catching
    /// up may find its id among the voters, but with the directory id of the controller that it
    /// replaces. It must not act as that voter.
    fn may_campaign(&self, member: &MemberState) -> bool {
        member.state != ServerState::Leader
            && member.recorded == Some(self.directory)
            && (member.others.is_empty() || self.admits(member.view.last_log_id))
            && member.voters.iter().any(|set| set.contains(&self.id))
    }

    /// Whether this member, which may have just restarted, may support a log that ends at `last`.
    pub(super) fn admits(&self, last: Option<LogId>) -> bool {
        self.requirement.lock().admits(last)
    }

    /// Whether this member grants the pre-vote request.
    pub(super) async fn would_vote(&self, request: &PreVoteRequest) -> bool {
        let last_log_id = self.log_to_compare(request.last_log_id).await;
        let member = self.read_state().await;
        self.admits(last_log_id)
            && member.is_some_and(|mine| mine.view.would_vote(last_log_id, &self.config))
    }

    /// Returns the log id that counts as the candidate's last entry when this member decides on a
    /// pre-vote. Normally that is `theirs`, the id that the candidate sent.
    ///
    /// The exception is a leader that restarts after appending its own removal from the quorum.
    /// Having been removed, it cannot start an election itself. But the other voters may not have
    /// the removal yet, so a candidate may still need its vote, and it would reject that candidate
    /// for having a shorter log. The removed member therefore treats any candidate whose log
    /// contains the joint configuration of old and new voters as up to date. That is safe, because
    /// the candidate also needs a majority of the new voters, and any such majority has every entry
    /// committed since.
    pub(super) async fn log_to_compare(&self, theirs: Option<LogId>) -> Option<LogId> {
        match self.read_state().await {
            Some(mine) if mine.leaves_after.is_some() && theirs >= mine.leaves_after => {
                theirs.max(mine.view.last_log_id)
            }
            _ => theirs,
        }
    }

    async fn campaign(&self, member: &MemberState) {
        if !self.would_win(member).await {
            return;
        }
        // Slow pre-votes leave time for this member to win, vote or hear from a leader.
        let is_due = |now: MemberState| self.may_campaign(&now) && now.vote == member.vote;
        if self.read_state().await.is_some_and(is_due) && self.release_lease().is_ok() {
            tracing::info!("no contact with a leader: starting an election");
            // Ignore an error. It means that openraft has stopped, which the task that monitors
            // openraft reports.
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    /// Sends pre-vote requests to all other voters in parallel, and returns as soon as a majority
    /// grants them.
    #[cfg_attr(feature = "mutations", without(OneControllerDecides => true))]
    async fn would_win(&self, member: &MemberState) -> bool {
        let request = PreVoteRequest {
            last_log_id: member.view.last_log_id,
        };
        let requests = member.others.iter().map(|(id, voter)| {
            let granted = self.network.pre_vote(*id, voter, &request);
            async move { (*id, granted.await) }
        });
        let mut responses: FuturesUnordered<_> = requests.collect();
        let mut yes = BTreeSet::from([self.id]);
        let mut patience = self.config.request_timeout();
        while !is_majority(&member.voters, &yes) {
            match tokio::time::timeout(patience, responses.next()).await {
                Ok(Some((voter, Ok(true)))) => yes.extend([voter]),
                // This voter may agree soon, so do not wait long for a silent one before a retry.
                Ok(Some((_, Ok(false)))) => patience = self.config.election_timeout_min,
                Ok(Some((_, Err(_)))) => {}
                Ok(None) | Err(_) => return false,
            }
        }
        true
    }
}
