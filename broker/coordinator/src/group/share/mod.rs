//! A share group's membership (KIP-932). Partitions are not exclusive, so a member gets its new
//! assignment at once, without waiting for others to give anything up.
//!
//! Invariant: a partition is assigned only after its state has been initialized.

pub mod assignor;
mod heartbeat;
mod state_topics;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use kuorum_protocol::{Monotonic, TopicId};

use super::classic::State;
use crate::records::consumer::{GroupEpoch, Partitions};
use crate::records::share::{Current, MemberValue, ShareRecord, StateTopics};
pub use heartbeat::ShareHeartbeat;
pub use state_topics::StateChange;

/// The epoch of a group that no member has joined yet, as in Kafka.
const FIRST_EPOCH: i32 = 1;

/// One share group.
#[derive(Clone, Debug, Default)]
pub struct ShareGroup {
    epoch: Option<GroupEpoch>,
    members: BTreeMap<String, MemberValue>,
    current: BTreeMap<String, Current>,
    topics: Option<StateTopics>,
    /// The assignments of this epoch, once a heartbeat has needed them.
    target: BTreeMap<String, Partitions>,
    last_heartbeats: BTreeMap<String, Monotonic>,
    /// The members that are known to have stopped fetching, although they still send heartbeats.
    pub(crate) stalled: BTreeSet<String>,
    /// The topics for which this group's state is known to exist in the share coordinator. The set
    /// starts empty when the group is loaded or loses its last member. The state must be checked
    /// because a cluster restored from an archive can have the group's records but not its share
    /// state.
    verified: BTreeSet<TopicId>,
    /// The deadline for which the group is in its shard's timer queue.
    pub(crate) due: Option<Monotonic>,
}

/// Records that are applied to a group but not written yet.
#[derive(Debug)]
pub(crate) struct Changes {
    pub now: Monotonic,
    pub records: Vec<ShareRecord>,
    /// What the records replaced, in the same order.
    pub undo: Vec<ShareRecord>,
}

impl ShareGroup {
    pub fn state(&self) -> State {
        match self.members.is_empty() {
            true => State::Empty,
            false => State::Stable,
        }
    }

    pub fn epoch(&self) -> i32 {
        self.epoch.map_or(FIRST_EPOCH, |it| it.epoch)
    }

    /// The newest epoch in which a member has received its assignment.
    pub fn assignment_epoch(&self) -> i32 {
        let epochs = self.current.values().map(|it| it.epoch);
        epochs.max().unwrap_or(self.epoch())
    }

    pub fn members(&self) -> impl Iterator<Item = (&str, &MemberValue, &Current)> {
        let members = self.members.iter();
        members.filter_map(|(id, value)| Some((id.as_str(), value, self.current.get(id)?)))
    }

    /// Returns whether the group must be watched for members that stop fetching. This is needed if
    /// the members have different assignments, or if a member has already stopped. If all members
    /// have the same partitions, the others keep reading them anyway.
    pub fn has_divided_partitions(&self) -> bool {
        let mut assignments = self.current.values().map(|current| &current.assigned);
        let first = assignments.next();
        !self.stalled.is_empty() || assignments.any(|assigned| Some(assigned) != first)
    }

    /// The topics that any member subscribes to.
    pub fn subscriptions(&self) -> BTreeSet<&String> {
        self.members.values().flat_map(|it| &it.topics).collect()
    }

    /// Whether the log has any record of the group. After compaction they come in any order.
    pub(crate) fn exists(&self) -> bool {
        self.epoch.is_some()
            || self.topics.is_some()
            || !self.members.is_empty()
            || !self.current.is_empty()
    }

    /// Applies a record, and returns the one that undoes it.
    pub(crate) fn apply(&mut self, record: ShareRecord, now: Monotonic) -> ShareRecord {
        match record {
            ShareRecord::Epoch(value) => {
                self.target.clear();
                ShareRecord::Epoch(replace(&mut self.epoch, value))
            }
            ShareRecord::Member(id, value) => {
                set(&mut self.last_heartbeats, &id, value.as_ref().map(|_| now));
                let before = set(&mut self.members, &id, value);
                if self.members.is_empty() {
                    self.verified.clear();
                }
                ShareRecord::Member(id, before)
            }
            ShareRecord::Current(id, value) => {
                let before = set(&mut self.current, &id, value);
                ShareRecord::Current(id, before)
            }
            ShareRecord::Topics(value) => ShareRecord::Topics(replace(&mut self.topics, value)),
        }
    }

    fn write(&mut self, record: ShareRecord, changes: &mut Changes) {
        changes.undo.push(self.apply(record.clone(), changes.now));
        changes.records.push(record);
    }

    pub(crate) fn begin_sessions(&mut self, now: Monotonic) {
        self.last_heartbeats.values_mut().for_each(|it| *it = now);
    }

    pub(crate) fn oldest_heartbeat(&self) -> Option<Monotonic> {
        self.last_heartbeats.values().min().copied()
    }
}

fn set<V>(map: &mut BTreeMap<String, V>, key: &str, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}
