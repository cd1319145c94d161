//! The key of each unfinished record of an ordered group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kuorum_protocol::{Monotonic, Offset};

use super::types::LargestKey;

/// Bytes, because the alignment of a `u128` would make each entry a third larger.
type KeyHash = [u8; 16];

#[derive(Debug, Default)]
pub(super) struct Keys {
    by_offset: BTreeMap<Offset, KeyHash>,
    by_key: BTreeSet<(KeyHash, Offset)>,
    pauses: BTreeMap<Arc<str>, Pause>,
}

/// The record keys whose delivery is paused because of one member. That member has received a
/// record of each key twice, and may not have processed the second copy yet.
#[derive(Debug, Default)]
struct Pause {
    keys: BTreeSet<KeyHash>,
    until: Monotonic,
}

impl Keys {
    /// Returns the number of records.
    pub fn count(&self) -> usize {
        self.by_offset.len()
    }

    /// Adds a record, unless its key is known already.
    pub fn insert(&mut self, offset: Offset, hash: u128) {
        let key = self.by_offset.entry(offset).or_insert(hash.to_le_bytes());
        self.by_key.insert((*key, offset));
    }

    /// Removes a record and returns the next one of its key.
    pub fn remove(&mut self, offset: Offset) -> Option<Offset> {
        let key = self.by_offset.remove(&offset)?;
        self.by_key.remove(&(key, offset));
        self.records_from(key, offset).next()
    }

    pub fn hash(&self, offset: Offset) -> Option<u128> {
        self.by_offset
            .get(&offset)
            .copied()
            .map(u128::from_le_bytes)
    }

    pub fn offsets(&self, first: Offset, last: Offset) -> Vec<Offset> {
        self.by_offset
            .range(first..=last)
            .map(|(offset, _)| *offset)
            .collect()
    }

    /// Whether this is the oldest unfinished record of its key.
    #[cfg_attr(feature = "mutations", without(ShareIgnoresKeyOrder => true))]
    pub fn is_head(&self, offset: Offset) -> bool {
        let key = self.by_offset.get(&offset);
        key.is_some_and(|key| self.records_from(*key, Offset::ZERO).next() == Some(offset))
    }

    /// Returns the later records of the same key.
    pub fn successors(&self, offset: Offset) -> impl Iterator<Item = Offset> {
        let key = self.by_offset.get(&offset).into_iter();
        key.flat_map(move |key| self.records_from(*key, offset.plus(1)))
    }

    /// Stops delivering records with the same key as the record at `offset`, because `member` may
    /// still have a duplicate of that record to process.
    pub fn pause(&mut self, offset: Offset, member: &str, until: Monotonic) {
        if let Some(key) = self.by_offset.get(&offset) {
            let pause = self.pauses.entry(member.into()).or_default();
            pause.keys.insert(*key);
            pause.until = until;
        }
    }

    /// Resumes the keys that were paused for `member`, and returns the offset of each key's oldest
    /// record.
    pub fn resume(&mut self, member: &str) -> Vec<Offset> {
        let pause = self.pauses.remove(member).unwrap_or_default();
        let keys = pause.keys.into_iter();
        keys.filter_map(|key| self.records_from(key, Offset::ZERO).next())
            .collect()
    }

    pub fn is_paused(&self, offset: Offset) -> bool {
        self.pauses.values().any(|pause| {
            let key = self.by_offset.get(&offset);
            key.is_some_and(|key| pause.keys.contains(key))
        })
    }

    /// Returns the earliest time at which paused keys resume, and the member for which those keys
    /// were paused.
    pub fn next_resume(&self) -> Option<(Monotonic, Arc<str>)> {
        let (member, pause) = self.pauses.iter().min_by_key(|(_, pause)| pause.until)?;
        Some((pause.until, Arc::clone(member)))
    }

    pub fn largest(&self) -> Option<LargestKey> {
        let records: Vec<&(KeyHash, Offset)> = self.by_key.iter().collect();
        let keys = records.chunk_by(|a, b| a.0 == b.0);
        let largest = keys.max_by_key(|records| records.len())?;
        Some(LargestKey {
            head: largest[0].1,
            records: largest.len() as u64,
        })
    }

    fn records_from(&self, key: KeyHash, from: Offset) -> impl Iterator<Item = Offset> {
        let entries = self.by_key.range((key, from)..);
        entries
            .take_while(move |entry| entry.0 == key)
            .map(|entry| entry.1)
    }
}
