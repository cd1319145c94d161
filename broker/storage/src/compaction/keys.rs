//! Compaction's offset map, from each key to its latest offset, for as many keys as fit in memory.
//!
//! A key is represented by two independently seeded hashes, 128 bits in all. Collisions are assumed
//! not to occur.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher, RandomState};
use std::ops::Range;

use kuorum_protocol::Offset;

/// The maximum number of bits in the [`Survivors`] bitmap. If there are more offsets than this,
/// each bit stands for a range of several offsets.
const MAX_RANGES: i64 = 1 << 25;
/// The size of one entry, including the hash table's control byte.
const ENTRY_BYTES: usize = size_of::<(Hashed, Offset)>() + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hashed(u64, u64);

impl Hash for Hashed {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.0);
    }
}

/// An identity hasher for values that are already hashes.
#[derive(Debug, Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only a u64 hash is written");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

#[derive(Debug)]
pub(super) struct Keys {
    hashers: [RandomState; 2],
    last: HashMap<Hashed, Offset, BuildHasherDefault<IdentityHasher>>,
    max_keys: usize,
}

impl Keys {
    /// Creates a map with capacity for `wanted` keys, or as many as fit into `bytes`.
    pub(super) fn new(bytes: usize, wanted: usize) -> Self {
        // The table has a power-of-two bucket count and a load factor of 7/8.
        let slots = (bytes / ENTRY_BYTES).max(16);
        let max_keys = (1 << slots.ilog2()) / 8 * 7;
        Self {
            hashers: [RandomState::new(), RandomState::new()],
            last: HashMap::with_capacity_and_hasher(
                wanted.min(max_keys),
                BuildHasherDefault::default(),
            ),
            max_keys,
        }
    }

    pub(super) fn hashed(&self, key: &[u8]) -> Hashed {
        let [one, other] = &self.hashers;
        Hashed(one.hash_one(key), other.hash_one(key))
    }

    /// Records `offset` as the latest for `key`. Returns `false` if the key is new and the map is
    /// full.
    pub(super) fn note(&mut self, key: Hashed, offset: Offset) -> bool {
        if self.last.len() < self.max_keys {
            self.last.insert(key, offset);
            return true;
        }
        // `insert` would double a full table even for a key that the table already has.
        self.last.get_mut(&key).map(|last| *last = offset).is_some()
    }

    /// Like [`Self::note`], but a full map grows.
    pub(super) fn note_beyond_limit(&mut self, key: Hashed, offset: Offset) {
        if !self.note(key, offset) {
            self.last.insert(key, offset);
        }
    }

    /// Returns the latest recorded offset of `key`.
    pub(super) fn last(&self, key: &[u8]) -> Option<Offset> {
        self.last.get(&self.hashed(key)).copied()
    }

    /// Builds a bitmap of the offsets in the range `noted` that hold the latest record of some key.
    /// Every keyed record in that range must already have been added to this map.
    pub(super) fn survivors(&self, noted: Range<Offset>) -> Survivors {
        let offsets = noted.end.0 - noted.start.0;
        let width = offsets / MAX_RANGES + 1;
        let mut ranges = vec![0; (offsets / width / 64 + 1) as usize];
        for offset in self.last.values().filter(|last| noted.contains(last)) {
            let stretch = (offset.0 - noted.start.0) / width;
            ranges[(stretch / 64) as usize] |= 1 << (stretch % 64);
        }
        Survivors {
            noted,
            width,
            ranges,
        }
    }
}

/// A bitmap that tells which records survive compaction. Each bit stands for `width` consecutive
/// offsets, and is set if one of them holds the latest record of some key.
#[derive(Debug)]
pub(super) struct Survivors {
    noted: Range<Offset>,
    width: i64,
    /// One bit per range.
    ranges: Vec<u64>,
}

impl Survivors {
    /// Returns whether it is certain that no key has its latest record in `first..=last`.
    pub(super) fn none_within(&self, first: Offset, last: Offset) -> bool {
        let stretch = |offset: Offset| (offset.0 - self.noted.start.0) / self.width;
        let is_noted = self.noted.start <= first && first <= last && last < self.noted.end;
        is_noted && !(stretch(first)..=stretch(last)).any(|stretch| self.holds(stretch))
    }

    /// Returns whether the record at `offset` is the latest record of its key, or `None` if the
    /// bitmap alone cannot tell. Using the bitmap avoids a lookup in the key map, which is too
    /// large for the CPU caches.
    pub(super) fn is_last(&self, offset: Offset) -> Option<bool> {
        let is_known = self.width == 1 && self.noted.contains(&offset);
        is_known.then(|| self.holds(offset.0 - self.noted.start.0))
    }

    fn holds(&self, stretch: i64) -> bool {
        self.ranges[(stretch / 64) as usize] & (1 << (stretch % 64)) != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_noted_offsets_are_said_to_hold_no_survivor() {
        let mut keys = Keys::new(0, 2);
        keys.note(keys.hashed(b"a"), Offset(110));
        keys.note(keys.hashed(b"a"), Offset(150));
        for end in [200, 10 * MAX_RANGES] {
            let survivors = keys.survivors(Offset(100)..Offset(end));
            for (first, last, none) in [
                (100, 130, true),
                (99, 130, false),
                (140, 150, false),
                (150, 170, false),
                (170, end - 1, true),
                (170, end, false),
            ] {
                let said = survivors.none_within(Offset(first), Offset(last));
                assert_eq!(said, none, "{first} to {last} of {end}");
            }
        }
    }

    #[test]
    fn a_record_is_judged_without_its_key_only_where_each_offset_has_a_bit() {
        let mut keys = Keys::new(0, 2);
        keys.note(keys.hashed(b"a"), Offset(110));
        keys.note(keys.hashed(b"a"), Offset(164));
        for (end, offset, is_last) in [
            (200, 99, None),
            (200, 110, Some(false)),
            (200, 163, Some(false)),
            (200, 164, Some(true)),
            (200, 200, None),
            (100 + MAX_RANGES, 164, None),
            (100 + MAX_RANGES, 165, None),
        ] {
            let survivors = keys.survivors(Offset(100)..Offset(end));
            let said = survivors.is_last(Offset(offset));
            assert_eq!(said, is_last, "{offset} of {end}");
        }
    }

    #[test]
    fn the_last_offset_of_each_key_counts_and_too_many_keys_are_refused() {
        let mut keys = Keys::new(0, 1_000_000);
        let names: Vec<String> = (0..14).map(|name| name.to_string()).collect();
        for (at, name) in names.iter().enumerate() {
            assert!(
                keys.note(keys.hashed(name.as_bytes()), Offset(at as i64)),
                "{name}"
            );
        }
        assert!(!keys.note(keys.hashed(b"one more"), Offset(20)));
        assert!(keys.note(keys.hashed(b"3"), Offset(21)));
        assert_eq!(keys.last.capacity(), 14, "a full map does not grow");
        assert_eq!(keys.last(b"3"), Some(Offset(21)));
        assert_eq!(keys.last(b"4"), Some(Offset(4)));
        assert_eq!(keys.last(b"one more"), None);
    }
}
