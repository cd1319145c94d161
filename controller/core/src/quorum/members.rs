//! Carries out changes of the quorum's members on the leader. The rules are in `change`.
//!
//! Invariant: the remaining steps of a change can be derived from the log alone. Any leader can
//! therefore finish a change, even if the request or the leader that began it is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_metadata::Refusal;
use kuorum_metadata::rpc::VoterChange;
use kuorum_protocol::Monotonic;
use kuorum_protocol::error_code::ErrorCode;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition};

use super::change::{ChangeError, Facts, Members, Step, address_to_check};
use super::proposals::is_lease_expired;
use super::types::{Membership, Payload, TypeConfig};
use super::{ControllerId, ControllerInfo, Probe, ProposeError, Quorum, Term};

/// The timeout for fetching another controller's identity during a change of the quorum's voters.
/// It is short, because a broker may have forwarded the request to change the voters and be waiting
/// for the answer. Two fetches and the change itself must finish before that broker times out.
const PROBE_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a membership change waits for the previous change to finish its last step.
const TURN_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout for committing one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the leader checks the progress of an unfinished membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type WriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

impl Quorum {
    /// Changes the quorum's voters, or in a dry run only validates the change. Returns the voters
    /// as they will be once the change is complete. An added controller is still a learner when
    /// this returns.
    ///
    /// # Errors
    ///
    /// If the change is refused, or is not confirmed in time.
    pub async fn change_voters(
        &self,
        change: &VoterChange,
        dry_run: bool,
    ) -> Result<Vec<ControllerId>, ChangeError> {
        let turn = tokio::time::timeout(TURN_TIMEOUT, self.inner.change_turn.acquire());
        let Ok(Ok(_turn)) = turn.await else {
            let message = "another change of the voters is under way: try again in a moment";
            return Err(ChangeError::InProgress(message.to_owned()));
        };
        let not_leader = || {
            Refusal::new(
                ErrorCode::NotController,
                "this controller is not the active one",
            )
        };
        let term = self.leading().ok_or_else(not_leader)?;
        let members = self.members().await.ok_or_else(not_leader)?;
        let steps = match self.probe_and_plan(change, &members).await {
            // Retry once, because these two errors can result from a single unanswered identity
            // request. Even a running controller can miss a request if either side pauses or a
            // connection breaks.
            Err(ChangeError::VoterNeeded(_) | ChangeError::Unsuitable(_)) => {
                self.probe_and_plan(change, &members).await?
            }
            planned => planned?,
        };
        // Give up if this controller is no longer leader in the same term, because another leader
        // may have changed the quorum's members in the meantime.
        if self.leading() != Some(term) {
            return Err(not_leader().into());
        }
        for step in steps.into_iter().filter(|_| !dry_run) {
            self.commit(step).await?;
        }
        let mut voters: BTreeSet<_> = members.nodes.into_keys().collect();
        match change {
            VoterChange::Remove { id, .. } => voters.remove(id),
            other => voters.insert(other.id()),
        };
        Ok(voters.into_iter().collect())
    }

    /// Waits up to `timeout` until no change is under way. Returns whether `id` is a voter then, or
    /// `None` on a timeout.
    pub async fn await_voter(&self, id: ControllerId, timeout: Duration) -> Option<bool> {
        let settled = async {
            loop {
                let members = self.members().await?;
                if !members.is_changing() {
                    return Some(members.is_voter(id));
                }
                self.inner.clock.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(timeout, settled).await.ok()?
    }

    /// While this member leads, ends joint configurations, promotes the learner once it has caught
    /// up, and removes it if that takes too long. Runs until dropped.
    pub(super) async fn finish_changes(self) {
        let clock = &self.inner.clock;
        // Tracks how long a learner has been catching up. It holds the current term and the offset
        // of the latest membership entry, and the time at which either of them last changed.
        let mut seen: Option<((Term, i64), Monotonic)> = None;
        loop {
            // In a busy quorum, a learner never quite reaches the leader's log end. It counts as
            // caught up once it has everything that was committed one poll interval ago.
            let committed = self.inner.published.applied_end();
            clock.sleep(POLL_INTERVAL).await;
            let Some(term) = self.leading() else { continue };
            let status = self.status();
            if !status.is_changing {
                continue;
            }
            let Ok(_turn) = self.inner.change_turn.try_acquire() else {
                continue;
            };
            let Some(members) = self.members().await else {
                continue;
            };
            let (key, now) = ((term, members.offset), clock.now().monotonic);
            seen = seen.filter(|(known, _)| *known == key);
            let (_, since) = *seen.get_or_insert((key, now));
            let reached = members.learner().and_then(|id| *status.matched.get(&id)?);
            let has_caught_up = reached >= Some(committed.max(members.offset + 1));
            let is_overdue = now.since(since) >= self.inner.config.learner_timeout;
            let Some(step) = members.next_step(has_caught_up, is_overdue) else {
                continue;
            };
            if let Step::RemoveLearner(id) = step {
                tracing::warn!(
                    "controller {id} did not catch up within quorum.learner.timeout.ms, and is not added"
                );
            }
            if let Err(error) = self.commit(step).await {
                tracing::warn!("{error}");
            }
        }
    }

    /// Reads the membership from openraft's core task, because its metrics may lag behind.
    pub(super) async fn members(&self) -> Option<Members> {
        let applied_end = self.inner.published.applied_end();
        let read = self.inner.raft.with_raft_state(move |state| {
            let effective = state.membership_state.effective();
            let offset = effective.log_id().map(|id| id.index);
            Members::new(offset, effective.membership(), applied_end)
        });
        read.await.ok()
    }

    /// Sends one identity request to each member and to the address in `change`, and plans the
    /// change of voters from the answers.
    async fn probe_and_plan(
        &self,
        change: &VoterChange,
        members: &Members,
    ) -> Result<Vec<Step>, ChangeError> {
        let address = address_to_check(change, members)?;
        let (responding, found) = tokio::join!(self.responding(members), self.find(address));
        let image = self.image();
        let facts = Facts {
            leader: self.identity(),
            image: &image,
            members,
            responding,
            found,
        };
        facts.plan(change)
    }

    async fn responding(&self, members: &Members) -> BTreeMap<ControllerId, ControllerInfo> {
        let probes = members.nodes.iter().map(|(id, node)| async move {
            let address = self
                .inner
                .network
                .routes()
                .last_answered(*id, &node.address);
            match self.probe(*id, &address, PROBE_TIMEOUT).await {
                Probe::Voter(info) => Some((*id, info)),
                Probe::Other(_) | Probe::Unreachable => None,
            }
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    async fn find(
        &self,
        address: Option<String>,
    ) -> Option<(String, Result<ControllerInfo, String>)> {
        let address = address?;
        let request = self.inner.network.fetch_info(&address);
        let found = match tokio::time::timeout(PROBE_TIMEOUT, request).await {
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err("the request timed out".to_owned()),
        };
        Some((address, found))
    }

    async fn commit(&self, step: Step) -> Result<(), Refusal> {
        tracing::info!(?step, "changing the quorum's members");
        let why = match tokio::time::timeout(STEP_TIMEOUT, Box::pin(self.carry_out(step))).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(ProposeError::NotLeader { .. } | ProposeError::Stopped)) => {
                "the active controller changed"
            }
            Ok(Err(ProposeError::NoQuorum)) | Err(_) => "a majority has not answered",
        };
        let message = format!(
            "the change of the voters is not confirmed, because {why}. It may still take effect: \
             see `kuorum quorum status`"
        );
        Err(Refusal::new(ErrorCode::RequestTimedOut, message))
    }

    /// Commits the entry of `step`. If that is a joint configuration, also ends it.
    async fn carry_out(&self, mut step: Step) -> Result<(), ProposeError> {
        loop {
            // openraft takes a change only from a leader that has a lease and a committed entry.
            self.read_barrier().await?;
            let written = match self.append_step(step.clone()).await {
                Ok(written) => written,
                Err(RaftError::APIError(error)) if is_lease_expired(&error) => continue,
                Err(RaftError::APIError(error)) => return Err(error.into()),
                Err(RaftError::Fatal(_)) => return Err(ProposeError::Stopped),
            };
            let sets = written
                .membership
                .as_ref()
                .map(Membership::get_joint_config);
            match sets.map(Vec::as_slice) {
                Some([_, new]) => step = Step::LeaveJoint(new.clone()),
                _ => return Ok(()),
            }
        }
    }

    async fn append_step(&self, step: Step) -> WriteResult {
        let change = match step {
            Step::Promote(id) | Step::RemoveVoter(id) => {
                return self.enter_joint(id, step == Step::Promote(id)).await;
            }
            Step::AddLearner(id, node) => ChangeMembers::AddNodes([(id, node)].into()),
            Step::RemoveLearner(id) => ChangeMembers::RemoveNodes([id].into()),
            Step::SetAddress(id, node) => ChangeMembers::SetNodes([(id, node)].into()),
            Step::LeaveJoint(voters) => ChangeMembers::ReplaceAllVoters(voters),
        };
        // Do not keep a removed voter as a learner, because it would then be promoted to voter
        // again.
        self.inner.raft.change_membership(change, false).await
    }

    /// Commits the joint configuration of the present voters and the same voters with or without
    /// `id`. openraft would skip that entry for a change of one voter. But a removed member decides
    /// from it which candidates it may still vote for (see `Campaign::log_to_compare`).
    async fn enter_joint(&self, id: ControllerId, is_voter: bool) -> WriteResult {
        let raft = &self.inner.raft;
        let read = raft.with_raft_state(|state| state.membership_state.effective().clone());
        let present = read.await?;
        let old: BTreeSet<_> = present.voter_ids().collect();
        let others = old.iter().copied().filter(|voter| *voter != id);
        let new = others.chain(is_voter.then_some(id)).collect();
        let nodes = present.nodes().map(|(id, node)| (*id, node.clone()));
        let Ok(joint) = Membership::new(vec![old, new], BTreeMap::from_iter(nodes)) else {
            // Only another leader can have removed the learner since the step was planned.
            let deposed = ClientWriteError::ForwardToLeader(ForwardToLeader::empty());
            return Err(RaftError::APIError(deposed));
        };
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *present.log_id(),
        };
        raft.append_membership(joint, Payload::Blank, [unchanged])
            .await
    }
}
