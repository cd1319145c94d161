//! What the log says of a group, place by place.
//! Law: nothing changes here but by a record, and every record can be taken back as long as it is
//! not in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;

use crate::group::rebalance_history::Rebalance;
use crate::records::consumer::{
    ClassicMetadata, ConsumerRecord, Current, GroupEpoch, MemberValue, Partitions, TargetEpoch,
};

/// A group as its records make it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    pub epoch: Option<GroupEpoch>,
    pub members: BTreeMap<String, MemberValue>,
    pub target_epoch: Option<TargetEpoch>,
    /// What each member is to have.
    pub targets: BTreeMap<String, Partitions>,
    /// What each member has.
    pub current: BTreeMap<String, Current>,
    /// The topics that each expression means.
    pub expressions: BTreeMap<String, BTreeSet<String>>,
}

impl Table {
    /// Takes over a record and returns the one that takes it back.
    pub fn put(&mut self, record: ConsumerRecord) -> ConsumerRecord {
        match record {
            ConsumerRecord::Epoch(value) => ConsumerRecord::Epoch(replace(&mut self.epoch, value)),
            ConsumerRecord::Member(id, value) => {
                let before = swap(&mut self.members, &id, value);
                ConsumerRecord::Member(id, before)
            }
            ConsumerRecord::TargetEpoch(value) => {
                ConsumerRecord::TargetEpoch(replace(&mut self.target_epoch, value))
            }
            ConsumerRecord::Target(id, value) => {
                let before = swap(&mut self.targets, &id, value);
                ConsumerRecord::Target(id, before)
            }
            ConsumerRecord::Current(id, value) => {
                let before = swap(&mut self.current, &id, value);
                ConsumerRecord::Current(id, before)
            }
            ConsumerRecord::Expression(expression, value) => {
                let before = swap(&mut self.expressions, &expression, value);
                ConsumerRecord::Expression(expression, before)
            }
        }
    }

    /// Tombstones for everything in it.
    pub fn tombstones(&self) -> Vec<ConsumerRecord> {
        let ids = |ids: Vec<&String>, of: fn(String) -> ConsumerRecord| -> Vec<ConsumerRecord> {
            ids.into_iter().cloned().map(of).collect()
        };
        let mut all = Vec::new();
        all.extend(ids(self.current.keys().collect(), |id| {
            ConsumerRecord::Current(id, None)
        }));
        all.extend(ids(self.targets.keys().collect(), |id| {
            ConsumerRecord::Target(id, None)
        }));
        all.extend(ids(self.members.keys().collect(), |id| {
            ConsumerRecord::Member(id, None)
        }));
        all.extend(ids(self.expressions.keys().collect(), |id| {
            ConsumerRecord::Expression(id, None)
        }));
        all.extend(self.target_epoch.map(|_| ConsumerRecord::TargetEpoch(None)));
        all.extend(self.epoch.map(|_| ConsumerRecord::Epoch(None)));
        all
    }

    /// The metadata of a member that uses the classic protocol.
    pub fn classic(&self, id: &str) -> Option<&ClassicMetadata> {
        self.members.get(id)?.classic.as_ref()
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn swap<V>(map: &mut BTreeMap<String, V>, key: &str, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}

/// A decision that is being taken: the table already says what it will be.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub table: &'a mut Table,
    pub changes: Changes,
}

/// The records of a decision, and those that take them back in the opposite order.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub records: Vec<ConsumerRecord>,
    pub undo: Vec<ConsumerRecord>,
    /// Everybody has a new target.
    pub rebalance: Option<Rebalance>,
}

impl<'a> Draft<'a> {
    pub fn new(table: &'a mut Table) -> Self {
        Self {
            table,
            changes: Changes::default(),
        }
    }

    /// Decides on a record. One that changes nothing is not written.
    pub fn put(&mut self, record: ConsumerRecord) {
        let before = self.table.put(record.clone());
        if before != record {
            self.changes.records.push(record);
            self.changes.undo.push(before);
        }
    }
}
