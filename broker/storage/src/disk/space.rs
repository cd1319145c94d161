//! How close a disk is to being full.
//!
//! Invariant: bytes count as used from the moment they are written, so a fast writer cannot use up
//! the reserve between two measurements.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::dir::Dir;

const MIB: u64 = 1024 * 1024;

/// The default reserve is a tenth of the disk, up to this size.
const MAX_DEFAULT_RESERVE: u64 = 512 * MIB;

/// A quarter of the reserve, up to this size, is kept for checkpoints and the metadata log.
const MAX_FLOOR: u64 = 16 * MIB;

/// The space of a file system, without the blocks that only root may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The used and the available bytes together.
    pub total_bytes: u64,
    /// The bytes that can still be written.
    pub available_bytes: u64,
}

impl Space {
    pub(super) fn default_reserve(self) -> u64 {
        (self.total_bytes / 10).min(MAX_DEFAULT_RESERVE)
    }
}

/// Returns the part of a reserve that no partition may use.
pub(super) fn floor(reserve: u64) -> u64 {
    (reserve / 4).min(MAX_FLOOR)
}

/// Fails if a copy that can be abandoned must stop. If it filled the disk, it would wait for space
/// that only its own removal can free.
pub(crate) fn check_room_to_copy(dir: &impl Dir) -> io::Result<()> {
    match dir.space_level() {
        SpaceLevel::Exhausted => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }
}

/// What may still be written to a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpaceLevel {
    /// Anything.
    Ample,
    /// Anything, but operators are warned and nothing is preallocated.
    Low,
    /// Only the reserve is left. It is for internal topics and transaction markers.
    Full,
    /// No partition is written to.
    Exhausted,
}

const SHORTAGES: [SpaceLevel; 3] = [SpaceLevel::Exhausted, SpaceLevel::Full, SpaceLevel::Low];

/// Tracks the [`SpaceLevel`] of one directory, which is `Ample` until it is first measured.
#[derive(Debug)]
pub struct SpaceGauge {
    /// The bytes written or preallocated so far.
    used: AtomicU64,
    /// For each of `SHORTAGES`, the value of `used` at which it begins.
    limits: [AtomicU64; 3],
}

impl Default for SpaceGauge {
    fn default() -> Self {
        Self {
            used: AtomicU64::new(0),
            limits: [const { AtomicU64::new(u64::MAX) }; 3],
        }
    }
}

impl SpaceGauge {
    /// Records a measurement. Without `reserve`, the reserve follows from the disk's size.
    #[cfg_attr(feature = "mutations", without(DisksFillUp => {}))]
    pub fn measured(&self, space: Space, reserve: Option<u64>) {
        let reserve = reserve.unwrap_or(space.default_reserve());
        let low = (space.total_bytes / 20).max((reserve / 2).saturating_mul(5));
        let thresholds = SHORTAGES.into_iter().zip([floor(reserve), reserve, low]);
        let (before, used) = (self.level(), self.used());
        for ((level, threshold), limit) in thresholds.zip(&self.limits) {
            // A level ends only with some room to spare, so that it does not flap.
            let margin = if before >= level {
                threshold.min(reserve) / 4
            } else {
                0
            };
            let room = (space.available_bytes).saturating_sub(threshold.saturating_add(margin));
            limit.store(used.saturating_add(room), Ordering::Relaxed);
        }
    }

    pub(super) fn charge(&self, bytes: u64) {
        self.used.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of bytes written or preallocated so far.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the current level.
    pub fn level(&self) -> SpaceLevel {
        self.level_after(0)
    }

    /// Returns the level that writing `bytes` would lead to.
    pub fn level_after(&self, bytes: u64) -> SpaceLevel {
        let used = self.used().saturating_add(bytes);
        let mut levels = SHORTAGES.into_iter().zip(&self.limits);
        let reached = levels.find(|(_, limit)| used >= limit.load(Ordering::Relaxed));
        reached.map_or(SpaceLevel::Ample, |(level, _)| level)
    }

    /// Returns how many bytes can be written before the disk is [exhausted](SpaceLevel::Exhausted).
    pub fn room(&self) -> u64 {
        let [exhausted, ..] = &self.limits;
        (exhausted.load(Ordering::Relaxed)).saturating_sub(self.used())
    }

    /// Returns how many bytes can be written before the disk is [short of space](SpaceLevel::Low).
    pub fn ample_room(&self) -> u64 {
        let [.., low] = &self.limits;
        (low.load(Ordering::Relaxed)).saturating_sub(self.used())
    }

    /// Returns whether `bytes` can be written without touching the reserve.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.level_after(bytes) < SpaceLevel::Full
    }
}

#[cfg(test)]
mod tests {
    use super::SpaceLevel::{Ample, Exhausted, Full, Low};
    use super::*;
    use crate::{AnyDir, DirFile, SimDir};

    fn mib(total: u64, available: u64) -> Space {
        Space {
            total_bytes: total * MIB,
            available_bytes: available * MIB,
        }
    }

    #[test]
    fn the_defaults_suit_small_and_large_disks() {
        let rows = [
            (512, 130, None, Ample),
            (512, 120, None, Low),
            (512, 50, None, Full),
            (512, 12, None, Exhausted),
            (14_000, 1_400, None, Ample),
            (1_000_000, 100_000, None, Ample),
            (1_000_000, 40_000, None, Low),
            (1_000_000, 500, None, Full),
            (1_000_000, 1, Some(0), Low),
            (1_000_000, 900_000, Some(u64::MAX), Full),
        ];
        for row @ (total, available, reserve, level) in rows {
            let gauge = SpaceGauge::default();
            gauge.measured(mib(total, available), reserve);
            assert_eq!(gauge.level(), level, "{row:?}");
        }
    }

    #[test]
    fn a_level_ends_only_with_room_to_spare() {
        let gauge = SpaceGauge::default();
        for (available, level) in [(55, Low), (50, Full), (55, Full), (70, Low), (150, Ample)] {
            gauge.measured(mib(512, available), None);
            assert_eq!(gauge.level(), level, "{available}");
        }
    }

    #[test]
    fn writes_count_before_the_next_measurement() {
        let dir = AnyDir::new(SimDir::new(1));
        dir.activity().space().measured(mib(10, 3), None);
        let file = dir.create_file("a").unwrap();
        assert!(file.allocate(MIB).is_err());
        assert_eq!(dir.space_level(), Ample);
        file.write_at(&vec![0; 2 * MIB as usize], 0).unwrap();
        assert_eq!(dir.space_level(), Full);
    }
}
