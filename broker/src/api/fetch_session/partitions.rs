//! The partitions of a fetch, and which of them are due to be read. Consumers' and followers'
//! sessions keep them across requests.
//!
//! Invariant: a partition keeps its position even while it is not wanted, because a replica that
//! was read earlier may still report a change under that position.

use std::collections::HashMap;
use std::sync::Arc;

use super::{MAX_PARTITIONS, PartitionKey, Wanted};
use crate::replicas::parked_fetch::ParkedFetch;

/// The fetch of one partition.
#[derive(Clone, Debug)]
pub struct PendingFetch {
    /// The partition's index in its [`FetchPartitions`].
    pub position: usize,
    /// Orders the fetches, and distinguishes this one from later ones for the same partition.
    pub serial: u64,
    pub wanted: Wanted,
}

/// At most one pending fetch for each position.
#[derive(Debug, Default)]
pub struct FetchPartitions {
    /// Holds the positions that are due.
    pub parked: Arc<ParkedFetch>,
    positions: HashMap<PartitionKey, usize>,
    pending: Vec<Option<PendingFetch>>,
    len: usize,
    last_serial: u64,
}

impl FetchPartitions {
    /// Lists the partitions of a request without a session. They cannot be looked up by key, and one
    /// that is named twice is read twice.
    pub fn sessionless(named: Vec<Wanted>) -> Self {
        let mut partitions = Self {
            pending: vec![None; named.len()],
            ..Self::default()
        };
        for (position, wanted) in named.into_iter().enumerate() {
            partitions.put(position, wanted);
        }
        partitions
    }

    /// Adds a fetch at the end of the order, in place of the partition's earlier one. It is due.
    pub fn insert(&mut self, wanted: Wanted) {
        let position = self.reserve(&wanted.key);
        self.put(position, wanted);
    }

    /// Returns the partition's index in `pending`. Adds an empty slot first if the partition is
    /// new.
    pub fn reserve(&mut self, key: &PartitionKey) -> usize {
        *self.positions.entry(key.clone()).or_insert_with(|| {
            self.pending.push(None);
            self.pending.len() - 1
        })
    }

    pub fn get_mut(&mut self, position: usize) -> Option<&mut Wanted> {
        Some(&mut self.pending[position].as_mut()?.wanted)
    }

    /// Like [`Self::insert`], but a partition that is already wanted keeps its place in the order.
    pub fn update(&mut self, wanted: Wanted) {
        let position = self.position(&wanted.key);
        match position.and_then(|position| self.pending[position].as_mut()) {
            Some(pending) => {
                pending.wanted = wanted;
                self.parked.wake(pending.position);
            }
            None => self.insert(wanted),
        }
    }

    fn put(&mut self, position: usize, wanted: Wanted) {
        self.last_serial += 1;
        let pending = PendingFetch {
            position,
            serial: self.last_serial,
            wanted,
        };
        self.len += usize::from(self.pending[position].replace(pending).is_none());
        self.parked.wake(position);
    }

    pub fn remove(&mut self, position: usize) {
        self.len -= usize::from(self.pending[position].take().is_some());
    }

    pub fn move_to_end(&mut self, position: usize) {
        if let Some(pending) = &mut self.pending[position] {
            self.last_serial += 1;
            pending.serial = self.last_serial;
        }
    }

    pub fn position(&self, key: &PartitionKey) -> Option<usize> {
        self.positions.get(key).copied()
    }

    /// Whether `fetch` has been neither removed nor replaced.
    pub fn contains(&self, fetch: &PendingFetch) -> bool {
        let pending = self.pending[fetch.position].as_ref();
        pending.is_some_and(|pending| pending.serial == fetch.serial)
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns how many partitions have been named, including those that are no longer wanted.
    pub fn size(&self) -> usize {
        self.pending.len()
    }

    /// Whether more partitions have been named than a session may hold.
    pub fn is_too_large(&self) -> bool {
        self.size() > MAX_PARTITIONS
    }

    pub fn mark_all_due(&self) {
        for pending in self.pending.iter().flatten() {
            self.parked.wake(pending.position);
        }
    }

    /// Returns the fetches that are new or whose partitions have changed, in order. A fetch is not
    /// returned again unless its partition is marked as changed again. So the caller must either
    /// remove each fetch, register it to be woken by its partition's next change, or mark it as
    /// changed.
    pub fn take_due(&self) -> Vec<PendingFetch> {
        let changed = self.parked.take_changed().into_iter();
        let mut due: Vec<PendingFetch> = changed
            .filter_map(|position| self.pending[position].clone())
            .collect();
        due.sort_unstable_by_key(|pending| pending.serial);
        due.dedup_by_key(|pending| pending.serial);
        due
    }
}
