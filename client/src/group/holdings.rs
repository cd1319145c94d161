//! The partitions of a member, what the application has been told of them, and their commits.
//! Law: a partition is held from the poll that announces it until the poll after its revocation.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::ErrorCode;

use super::commits::{Commits, Position};
use crate::consumer::TopicPartition;

/// Partitions, each with the group's committed position if there is one.
pub(super) type Starts = BTreeMap<TopicPartition, Option<Position>>;

/// What the application has to hear, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum News {
    /// Others may read these already.
    Lost(BTreeSet<TopicPartition>),
    /// These go when the application polls next.
    Revoke(BTreeSet<TopicPartition>),
    /// These are read from now on.
    Assign(Starts),
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// What the application reads.
    pub(super) held: BTreeSet<TopicPartition>,
    /// Assigned, and not announced yet.
    pub(super) granted: Starts,
    pub(super) commits: Commits,
    /// The part of `held` that is being revoked.
    going: BTreeSet<TopicPartition>,
    /// The application knows of `going`.
    told: bool,
    /// Lost, and not announced yet.
    lost: BTreeSet<TopicPartition>,
}

impl Holdings {
    pub(super) fn news(&mut self) -> Option<News> {
        if !self.lost.is_empty() {
            return Some(News::Lost(std::mem::take(&mut self.lost)));
        }
        if self.is_revoking() && !self.told {
            self.told = true;
            return Some(News::Revoke(self.going.clone()));
        }
        if !self.granted.is_empty() {
            let granted = std::mem::take(&mut self.granted);
            self.held.extend(granted.keys().cloned());
            return Some(News::Assign(granted));
        }
        None
    }

    pub(super) fn grant(&mut self, starts: Starts) {
        for (partition, position) in &starts {
            self.commits.know(partition, *position);
        }
        self.granted.extend(starts);
    }

    /// Asks the application to give these back.
    pub(super) fn revoke(&mut self, going: BTreeSet<TopicPartition>) {
        self.going = going;
        self.told = false;
    }

    pub(super) fn is_revoking(&self) -> bool {
        !self.going.is_empty()
    }

    /// Ends the revocation that the application was told of; `false` if there is none.
    pub(super) fn release(&mut self) -> bool {
        let is_due = self.is_revoking() && self.told;
        if is_due {
            self.held = &self.held - &std::mem::take(&mut self.going);
        }
        is_due
    }

    /// Whether the application still believes in partitions that are lost.
    pub(super) fn has_untold_loss(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Drops everything. Commits that are not done fail with `code`.
    pub(super) fn lose(&mut self, code: ErrorCode) {
        self.lost.append(&mut self.held);
        self.going.clear();
        self.granted.clear();
        self.commits.give_up(code);
    }
}
