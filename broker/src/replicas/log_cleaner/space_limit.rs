//! Keeps compaction's copies of segments from filling the disk.

use std::io;
use std::time::Duration;

use kuorum_storage::{Pace, SpaceGauge, SpaceLevel};

/// More than compaction writes between two calls of [`Pace::advance`].
pub(super) const MARGIN_BYTES: u64 = 2 * 1024 * 1024;
/// The smallest size into which segments are split for compaction on a full disk.
const MIN_SEGMENT_BYTES: u64 = 256 * 1024;
/// After compaction replaces a segment, it waits at most this long for the old segment's space to
/// show up as free.
const FREED_WITHIN: Duration = Duration::from_secs(10);
const FREED_POLL: Duration = Duration::from_millis(50);

/// The space that the compaction of one log may use. The schedule runs only one compaction at a time
/// on disks without room for all copies, so no other cleaner thread counts on the same space.
#[derive(Clone, Copy)]
pub(super) struct Allowance<'a> {
    space: &'a SpaceGauge,
    level: SpaceLevel,
    /// On a full disk, the size of the largest segment that compaction has room to write.
    pub(super) segment_bytes: Option<u64>,
}

impl<'a> Allowance<'a> {
    /// Works out how much space compaction may use. On a disk that is already full, compaction may
    /// use the reserved space, because compacting eventually frees space. Half of the remaining
    /// space is left for the internal topics.
    pub(super) fn new(space: &'a SpaceGauge) -> Self {
        let level = space.level().clamp(SpaceLevel::Low, SpaceLevel::Full);
        let bytes = space.room().saturating_sub(MARGIN_BYTES) / 2;
        Self {
            space,
            level,
            segment_bytes: (level == SpaceLevel::Full && bytes >= MIN_SEGMENT_BYTES)
                .then_some(bytes),
        }
    }

    /// Wraps `pace` so that it returns an error before compaction exceeds this allowance.
    pub(super) fn limit<P>(self, pace: P) -> SpaceLimit<'a, P> {
        SpaceLimit {
            pace,
            space: self.space,
            allowed: self.level,
        }
    }

    /// Blocks until the disk has room for the next compacted segment, or `FREED_WITHIN` has passed.
    /// The segment that was just replaced may take a while to be freed.
    pub(super) fn wait_for_room(self, mut pace: impl Pace) -> io::Result<()> {
        let needed = self.segment_bytes.map_or(0, |bytes| bytes + MARGIN_BYTES);
        for _ in 0..FREED_WITHIN.as_millis() / FREED_POLL.as_millis() {
            if self.space.room() >= needed {
                break;
            }
            // `advance` returns an error when the broker stops, which ends the wait.
            pace.advance(0)?;
            std::thread::sleep(FREED_POLL);
        }
        Ok(())
    }
}

pub(super) struct SpaceLimit<'a, P> {
    pace: P,
    space: &'a SpaceGauge,
    allowed: SpaceLevel,
}

impl<P: Pace> Pace for SpaceLimit<'_, P> {
    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        if self.space.level_after(MARGIN_BYTES) > self.allowed {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.pace.advance(bytes)
    }

    fn is_yielding(&self) -> bool {
        self.pace.is_yielding()
    }
}

#[cfg(test)]
mod tests {
    use kuorum_storage::Space;

    use super::*;

    #[test]
    fn compaction_neither_fills_a_disk_nor_exhausts_a_full_one() {
        for (before, during, goes_on) in [
            (200, 60, true),
            (200, 52, false),
            (50, 20, true),
            (50, 14, false),
        ] {
            let gauge = SpaceGauge::default();
            let measure = |mib: u64| {
                let space = Space {
                    total_bytes: 512 << 20,
                    available_bytes: mib << 20,
                };
                gauge.measured(space, None);
            };
            measure(before);
            let mut limit = Allowance::new(&gauge).limit(|_: u64| io::Result::Ok(()));
            measure(during);
            assert_eq!(limit.advance(1).is_ok(), goes_on, "{before} {during}");
        }
    }
}
