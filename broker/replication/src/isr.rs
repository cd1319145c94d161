//! The leader's view of a partition's ISR, including any pending change.
//!
//! Invariant: at most one change is in flight. The high watermark waits for the maximal ISR: the
//! committed members plus any follower proposed to join. It does not advance while there are
//! eligible leader replicas (ELR, KIP-966). Only the committed ISR decides whether an `acks=all`
//! request may append.

use std::collections::BTreeSet;

use kuorum_metadata::record::LeaderRecoveryState;
use kuorum_metadata::rpc::AlterPartitionResult;
use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, Monotonic, Offset, PartitionEpoch};

use crate::assignment::Assignment;

/// A set of brokers.
pub type Replicas = BTreeSet<BrokerId>;

/// The committed ISR and any pending change to it (KIP-497).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Isr {
    /// The ISR as committed by the controller, with no change pending.
    Committed { isr: Replicas },
    /// One follower has been proposed as a new member.
    Expanding { isr: Replicas, joining: BrokerId },
    /// Some members have been proposed for removal.
    Shrinking { isr: Replicas, leaving: Replicas },
    /// The leader has proposed the unchanged ISR, to tell the controller that it has recovered
    /// after an unclean election (KIP-704).
    Recovering { isr: Replicas },
    /// The leader has proposed the unchanged ISR, to check that it is still the leader. If the
    /// controller accepts, this broker was the leader when it sent the proposal.
    Confirming { isr: Replicas },
}

impl Isr {
    /// Returns the last ISR known to be committed.
    #[must_use]
    pub fn committed(&self) -> &Replicas {
        match self {
            Self::Committed { isr }
            | Self::Recovering { isr }
            | Self::Confirming { isr }
            | Self::Expanding { isr, .. }
            | Self::Shrinking { isr, .. } => isr,
        }
    }

    /// Returns every replica that may be in the controller's ISR, whether or not a pending change
    /// has been applied there. The high watermark must wait for all of them, because any of them
    /// could be elected.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(
        HighWatermarkIgnoresMaximalIsr => match self {
            Self::Shrinking { isr, leaving } => isr.difference(leaving).copied().collect(),
            _ => self.committed().clone(),
        }
    ))]
    pub fn maximal(&self) -> Replicas {
        match self {
            Self::Committed { isr }
            | Self::Recovering { isr }
            | Self::Confirming { isr }
            | Self::Shrinking { isr, .. } => isr.clone(),
            Self::Expanding { isr, joining } => {
                let mut all = isr.clone();
                all.insert(*joining);
                all
            }
        }
    }

    /// Returns the follower that is proposed to join, if any.
    #[must_use]
    pub fn joining(&self) -> Option<&BrokerId> {
        match self {
            Self::Expanding { joining, .. } => Some(joining),
            _ => None,
        }
    }

    /// Returns the size of the maximal ISR: the committed members plus any follower proposed to
    /// join.
    #[must_use]
    pub fn maximal_len(&self) -> usize {
        self.committed().len() + usize::from(self.joining().is_some())
    }

    /// Returns the proposed ISR, or the committed one if no change is pending.
    #[must_use]
    pub fn proposed(&self) -> Replicas {
        match self {
            Self::Committed { isr } | Self::Recovering { isr } | Self::Confirming { isr } => {
                isr.clone()
            }
            Self::Expanding { isr, joining } => {
                let mut all = isr.clone();
                all.insert(*joining);
                all
            }
            Self::Shrinking { isr, leaving } => isr.difference(leaving).copied().collect(),
        }
    }

    /// Returns whether a proposal is pending.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        !matches!(self, Self::Committed { .. })
    }
}

/// An ISR change to send to the controller in an `AlterPartition` request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrProposal {
    /// Identifies this proposal among those for the same partition on this broker. The caller
    /// passes it back with the response.
    pub number: u64,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The proposed ISR. Each follower is paired with the broker epoch from its last fetch, or −1
    /// if it has not fetched.
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
    /// The leader's recovery state after an unclean election (KIP-704). It is always `Recovered`,
    /// because a leader proposes ISR changes only once its log is usable.
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader's high watermark if the leader is stalled, and otherwise `None`. A leader is
    /// stalled if no follower receives its records, and the controller may then replace it. The
    /// controller uses the offset to avoid endless elections: it replaces a second stalled leader
    /// only if records were committed since the first.
    pub stalled_at: Option<Offset>,
}

/// The outcome of an ISR change that the leader proposed to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IsrReply {
    /// The proposal was committed. Holds the resulting partition state.
    Accepted {
        leader_epoch: LeaderEpoch,
        partition_epoch: PartitionEpoch,
        isr: Replicas,
        /// The eligible leader replicas (KIP-966).
        elr: Replicas,
    },
    /// The proposal was definitely not applied (INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED).
    NotApplied,
    /// The proposal was rejected because the leader and the controller disagree about the
    /// partition's state, which a metadata update will resolve (FENCED_LEADER_EPOCH,
    /// INVALID_UPDATE_VERSION, `UNKNOWN_*`, NEW_LEADER_ELECTED, INVALID_REQUEST).
    WaitForMetadata,
    /// The outcome is unknown (a timeout, NOT_CONTROLLER), so the proposal must be retried.
    Unanswered,
}

impl IsrReply {
    /// Classifies the error code of an `AlterPartition` response.
    #[must_use]
    pub fn from_error(code: i16) -> Self {
        const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
        const INVALID_REQUEST: i16 = 42;
        const OPERATION_NOT_ATTEMPTED: i16 = 55;
        const FENCED_LEADER_EPOCH: i16 = 74;
        const UNKNOWN_LEADER_EPOCH: i16 = 75;
        const INVALID_UPDATE_VERSION: i16 = 95;
        const UNKNOWN_TOPIC_ID: i16 = 100;
        const INELIGIBLE_REPLICA: i16 = 107;
        const NEW_LEADER_ELECTED: i16 = 108;
        match code {
            INELIGIBLE_REPLICA | OPERATION_NOT_ATTEMPTED => Self::NotApplied,
            UNKNOWN_TOPIC_OR_PARTITION
            | INVALID_REQUEST
            | FENCED_LEADER_EPOCH
            | UNKNOWN_LEADER_EPOCH
            | INVALID_UPDATE_VERSION
            | UNKNOWN_TOPIC_ID
            | NEW_LEADER_ELECTED => Self::WaitForMetadata,
            _ => Self::Unanswered,
        }
    }
}

impl From<&AlterPartitionResult> for IsrReply {
    fn from(result: &AlterPartitionResult) -> Self {
        match result.error {
            0 => Self::Accepted {
                leader_epoch: result.leader_epoch,
                partition_epoch: result.partition_epoch,
                isr: result.isr.iter().copied().collect(),
                elr: result.elr.iter().copied().collect(),
            },
            code => Self::from_error(code),
        }
    }
}

/// The ISR state machine: the ISR and its in-flight proposal, updated by controller responses.
#[derive(Clone, Debug)]
pub(crate) struct IsrState {
    pub(crate) isr: Isr,
    /// The eligible leader replicas (KIP-966). They are outside the ISR but can be elected, so the
    /// high watermark does not advance until this set is empty.
    pub(crate) elr: Replicas,
    /// Whether the controller is still waiting for this leader to report recovery from an unclean
    /// election (KIP-704).
    pub(crate) recovering: bool,
    pub(crate) partition_epoch: PartitionEpoch,
    request: Option<Request>,
    next_number: u64,
    /// The sequence number of the newest ISR proposal that the controller accepted. Acceptance
    /// proves that this broker was still the leader when it sent that proposal.
    pub(crate) accepted: Option<u64>,
    /// The earliest time at which the leader may propose another ISR change after the controller
    /// has rejected one.
    not_before: Monotonic,
}

#[derive(Clone, Debug)]
struct Request {
    proposal: IsrProposal,
    awaiting: Awaiting,
    /// Whether at least one attempt to send this proposal got no definite answer
    /// (`IsrReply::Unanswered`), so the controller may or may not have applied it.
    has_unknown_outcome: bool,
}

impl Request {
    /// Schedules a retry of an ISR proposal that the controller did not answer. Without a retry,
    /// the change would stay pending and block all later ones (KAFKA-14144).
    #[cfg_attr(feature = "mutations", without(UnansweredIsForgotten => {}))]
    fn retry_at(&mut self, at: Monotonic) {
        self.awaiting = Awaiting::Retry(at);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaiting {
    Reply,
    /// Resend the proposal at this time.
    Retry(Monotonic),
    Metadata,
}

impl IsrState {
    pub(crate) fn new(assignment: &Assignment, next_number: u64) -> Self {
        Self {
            isr: Isr::Committed {
                isr: assignment.isr.clone(),
            },
            elr: assignment.elr.clone(),
            recovering: assignment.recovering,
            partition_epoch: assignment.partition_epoch,
            request: None,
            next_number,
            accepted: None,
            not_before: Monotonic::default(),
        }
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.next_number
    }

    /// Returns whether a new change may be proposed.
    pub(crate) fn may_propose(&self, now: Monotonic) -> bool {
        !self.isr.is_pending() && now >= self.not_before
    }

    /// Returns whether the pending proposal went unanswered.
    pub(crate) fn is_unanswered(&self) -> bool {
        let request = self.request.as_ref();
        request.is_some_and(|one| one.has_unknown_outcome)
    }

    /// Starts the ISR change that `pending` describes, and returns the proposal to send to the
    /// controller.
    pub(crate) fn propose(
        &mut self,
        pending: Isr,
        leader_epoch: LeaderEpoch,
        stalled_at: Option<Offset>,
        broker_epoch: impl Fn(BrokerId) -> BrokerEpoch,
    ) -> IsrProposal {
        assert!(!self.isr.is_pending(), "one change is in flight at a time");
        assert!(pending.is_pending(), "a proposal must change the ISR");
        let proposal = IsrProposal {
            number: self.next_number,
            leader_epoch,
            partition_epoch: self.partition_epoch,
            new_isr: pending
                .proposed()
                .into_iter()
                .map(|broker| (broker, broker_epoch(broker)))
                .collect(),
            leader_recovery_state: LeaderRecoveryState::Recovered,
            stalled_at,
        };
        self.next_number += 1;
        self.isr = pending;
        self.request = Some(Request {
            proposal: proposal.clone(),
            awaiting: Awaiting::Reply,
            has_unknown_outcome: false,
        });
        proposal
    }

    /// Applies the partition state from the metadata image if its partition epoch is newer than the
    /// known one, which also ends any pending ISR proposal. State with an equal or older epoch is
    /// ignored. Returns whether anything changed.
    #[cfg_attr(feature = "mutations", without(
        MetadataSettlesNothing if self.isr.is_pending() => false
    ))]
    pub(crate) fn on_metadata(&mut self, assignment: &Assignment) -> bool {
        if assignment.partition_epoch <= self.partition_epoch {
            return false;
        }
        self.recovering = assignment.recovering;
        self.settle(
            assignment.isr.clone(),
            assignment.elr.clone(),
            assignment.partition_epoch,
        );
        true
    }

    /// Handles the controller's response to the ISR proposal with this `number`. A lost response is
    /// passed as `IsrReply::Unanswered`. Returns whether the ISR state changed.
    pub(crate) fn on_reply(
        &mut self,
        number: u64,
        reply: IsrReply,
        leader_epoch: LeaderEpoch,
        now: Monotonic,
        backoff: std::time::Duration,
    ) -> bool {
        let Some(request) = &mut self.request else {
            return false;
        };
        if request.proposal.number != number {
            return false; // The response is for an abandoned proposal (KAFKA-12686).
        }
        match reply {
            IsrReply::Accepted {
                leader_epoch: decided_for,
                partition_epoch,
                isr,
                elr,
            } => {
                if decided_for != leader_epoch || partition_epoch < self.partition_epoch {
                    request.awaiting = Awaiting::Metadata;
                    return false;
                }
                // The controller accepted the proposal. The partition epoch may be unchanged, if
                // the controller already had the proposed ISR (KAFKA-12751). Every proposal also
                // tells the controller that the leader has recovered from any unclean election, so
                // `recovering` can be cleared.
                self.recovering = false;
                self.accepted = Some(number);
                self.settle(isr, elr, partition_epoch);
                true
            }
            IsrReply::NotApplied => {
                let committed = self.isr.committed().clone();
                self.isr = Isr::Committed { isr: committed };
                self.request = None;
                self.not_before = now + backoff;
                true
            }
            IsrReply::WaitForMetadata => {
                request.awaiting = Awaiting::Metadata;
                false
            }
            IsrReply::Unanswered => {
                request.has_unknown_outcome = true;
                request.retry_at(now + backoff);
                false
            }
        }
    }

    /// Returns the in-flight proposal if its retry is due.
    pub(crate) fn due_retry(&mut self, now: Monotonic) -> Option<IsrProposal> {
        let request = self.request.as_mut()?;
        match request.awaiting {
            Awaiting::Retry(at) if at <= now => {
                request.awaiting = Awaiting::Reply;
                Some(request.proposal.clone())
            }
            _ => None,
        }
    }

    fn settle(&mut self, isr: Replicas, elr: Replicas, partition_epoch: PartitionEpoch) {
        self.isr = Isr::Committed { isr };
        self.elr = elr;
        self.partition_epoch = partition_epoch;
        self.request = None;
    }
}
