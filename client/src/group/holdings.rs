//! Tracks a group member's partitions, their offset commits, and the assignment changes that have
//! not been reported to the application yet.
//!
//! Invariant: a partition counts as held from the poll that tells the application that it was
//! assigned. It stays held during the poll that reports its revocation, and is released by the next
//! one.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::ErrorCode;

use super::commits::{Commits, Position};
use crate::consumer::TopicPartition;

/// Partitions, each with the group's committed position if there is one.
pub(super) type Starts = BTreeMap<TopicPartition, Option<Position>>;

/// An assignment change to report to the application. If several are pending, they are reported in
/// the order in which the variants are declared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AssignmentEvent {
    /// Other members may already own these partitions.
    Lost(BTreeSet<TopicPartition>),
    /// These partitions are released at the next poll.
    Revoke(BTreeSet<TopicPartition>),
    /// These partitions are newly assigned.
    Assign(Starts),
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// The partitions that the application is consuming.
    pub(super) held: BTreeSet<TopicPartition>,
    /// Partitions assigned but not yet reported to the application.
    pub(super) granted: Starts,
    pub(super) commits: Commits,
    /// The partitions that are being revoked, a subset of `held`.
    revoking: BTreeSet<TopicPartition>,
    /// Whether `revoking` has been reported to the application.
    reported: bool,
    /// Partitions lost but not yet reported to the application.
    lost: BTreeSet<TopicPartition>,
}

impl Holdings {
    pub(super) fn news(&mut self) -> Option<AssignmentEvent> {
        if !self.lost.is_empty() {
            return Some(AssignmentEvent::Lost(std::mem::take(&mut self.lost)));
        }
        if self.is_revoking() && !self.reported {
            self.reported = true;
            return Some(AssignmentEvent::Revoke(self.revoking.clone()));
        }
        if !self.granted.is_empty() {
            let granted = std::mem::take(&mut self.granted);
            self.held.extend(granted.keys().cloned());
            return Some(AssignmentEvent::Assign(granted));
        }
        None
    }

    pub(super) fn grant(&mut self, starts: Starts) {
        for (partition, position) in &starts {
            self.commits.know(partition, *position);
        }
        self.granted.extend(starts);
    }

    /// Starts revoking these partitions.
    pub(super) fn revoke(&mut self, revoking: BTreeSet<TopicPartition>) {
        self.revoking = revoking;
        self.reported = false;
    }

    pub(super) fn is_revoking(&self) -> bool {
        !self.revoking.is_empty()
    }

    /// Completes a revocation that was reported to the application. Returns `false` if there is
    /// none.
    pub(super) fn release(&mut self) -> bool {
        let is_due = self.is_revoking() && self.reported;
        if is_due {
            self.held = &self.held - &std::mem::take(&mut self.revoking);
        }
        is_due
    }

    /// Returns whether any lost partitions have not been reported to the application yet.
    pub(super) fn has_unreported_loss(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Marks all partitions as lost. Pending commits fail with `code`.
    pub(super) fn lose(&mut self, code: ErrorCode) {
        self.lost.append(&mut self.held);
        self.revoking.clear();
        self.granted.clear();
        self.commits.give_up(code);
    }
}
