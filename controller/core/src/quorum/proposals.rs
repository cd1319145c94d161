//! Proposals and read barriers on the leader.
//!
//! Invariant: proposals that are submitted one after another in a term enter the log in that order,
//! without a gap, because each may depend on the records of those before it.

use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::RecordBatch;
use openraft::LinearizerOption;
use openraft::errors::{ClientWriteError, ForwardReason, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::types::{ControllerId, LeaderId, Outcome, TypeConfig};
use super::{Quorum, Term};

/// Why a proposal failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This controller is not the leader. The proposal may still be committed if it was already
    /// written.
    #[error("this controller does not lead the quorum")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<ControllerId>,
    },
    /// A majority does not answer.
    #[error("a majority of the controllers cannot be reached")]
    NoQuorum,
    /// The local quorum member has stopped.
    #[error("the quorum has stopped on this controller")]
    Stopped,
}

impl From<ClientWriteError<TypeConfig>> for ProposeError {
    fn from(error: ClientWriteError<TypeConfig>) -> Self {
        let leader = match error {
            ClientWriteError::ForwardToLeader(forward)
            | ClientWriteError::LogEntryDiscarded(forward) => forward.leader_id,
            ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_) => None,
        };
        Self::NotLeader { leader }
    }
}

impl From<RaftError<TypeConfig, LinearizableReadError<TypeConfig>>> for ProposeError {
    fn from(error: RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> Self {
        match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                Self::NotLeader {
                    leader: forward.leader_id,
                }
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => Self::NoQuorum,
            RaftError::Fatal(_) => Self::Stopped,
        }
    }
}

/// Whether openraft refused an entry only because the last heartbeats were answered late. Slow
/// disks cause that on a leader that is not replaced (see `lease`).
pub(super) fn is_lease_expired(error: &ClientWriteError<TypeConfig>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(forward)
        if forward.reason == ForwardReason::LeaseExpired)
}

/// A proposal that is in the leader's log.
#[derive(Debug)]
pub struct Proposal(Progress);

#[derive(Debug)]
enum Progress {
    Pending(oneshot::Receiver<ClientWriteResult<TypeConfig>>),
    Applied(Outcome),
}

impl Proposal {
    /// Waits until the entry has been applied here.
    ///
    /// # Errors
    /// If leadership was lost first. The entry may still be committed.
    pub async fn applied(self) -> Result<Outcome, ProposeError> {
        match self.0 {
            Progress::Applied(outcome) => Ok(outcome),
            Progress::Pending(result) => Ok(result.await.map_err(|_| ProposeError::Stopped)??.data),
        }
    }
}

impl Quorum {
    /// Appends a batch to the log, if this member leads in `term`. Waits while no majority answers.
    ///
    /// # Errors
    /// If this member does not lead, loses leadership first, or has stopped.
    pub async fn submit(&self, term: Term, batch: RecordBatch) -> Result<Proposal, ProposeError> {
        let leader = LeaderId {
            term: term.0,
            node_id: self.identity().controller_id,
        };
        let (raft, batch) = (&self.inner.raft, Arc::new(batch));
        loop {
            let (responder, mut result) = ProgressResponder::complete_only();
            let write = raft.write(Arc::clone(&batch)).with_leader(leader);
            let queued = write.responder(responder).await;
            // openraft handles its messages in order, so it has accepted or refused the entry once
            // it answers this one.
            let handled = raft.with_raft_state(|_| ()).await;
            queued.and(handled).map_err(|_| ProposeError::Stopped)?;
            match result.try_recv() {
                Ok(Ok(response)) => return Ok(Proposal(Progress::Applied(response.data))),
                Ok(Err(error)) if is_lease_expired(&error) => self.await_lease().await?,
                Ok(Err(error)) => return Err(error.into()),
                Err(oneshot::error::TryRecvError::Closed) => return Err(ProposeError::Stopped),
                Err(oneshot::error::TryRecvError::Empty) => {
                    return Ok(Proposal(Progress::Pending(result)));
                }
            }
        }
    }

    /// Waits until a majority answers a heartbeat, or for one request timeout.
    async fn await_lease(&self) -> Result<(), ProposeError> {
        let timeout = self.config().request_timeout();
        let lease = LinearizerOption::new(None, true).with_wait_timeout(timeout);
        let confirmed = self.inner.raft.get_read_linearizer(lease).await;
        match confirmed.map_err(ProposeError::from) {
            Ok(_) | Err(ProposeError::NoQuorum) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Proposes a batch and waits until it has been applied here.
    ///
    /// # Errors
    /// As [`Self::submit`] and [`Proposal::applied`].
    pub async fn propose(&self, batch: RecordBatch) -> Result<Outcome, ProposeError> {
        let term = self.leading().ok_or_else(|| ProposeError::NotLeader {
            leader: self.leader(),
        })?;
        self.submit(term, batch).await?.applied().await
    }

    /// Confirms with a majority that this member still leads, then waits until everything committed
    /// before this call has been applied here.
    ///
    /// # Errors
    /// If this member no longer leads, or no majority responds.
    pub async fn read_barrier(&self) -> Result<(), ProposeError> {
        let timeout = self.config().request_timeout();
        let fresh = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(timeout);
        self.inner.raft.ensure_linearizable(fresh).await?;
        Ok(())
    }
}
