//! Abandons a compaction before its copy of a segment fills the disk.

use std::io;

use kuorum_storage::{Pace, SpaceGauge, SpaceLevel};

/// More than compaction writes between two calls of [`Pace::advance`].
const MARGIN_BYTES: u64 = 2 * 1024 * 1024;

pub(super) struct SpaceLimit<'a, P> {
    pace: P,
    space: &'a SpaceGauge,
    allowed: SpaceLevel,
}

impl<'a, P> SpaceLimit<'a, P> {
    /// On a disk that is already full, compaction may use the reserve, because it frees space.
    pub(super) fn new(pace: P, space: &'a SpaceGauge) -> Self {
        let allowed = space.level().clamp(SpaceLevel::Low, SpaceLevel::Full);
        Self {
            pace,
            space,
            allowed,
        }
    }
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
            let mut limit = SpaceLimit::new(|_: u64| io::Result::Ok(()), &gauge);
            measure(during);
            assert_eq!(limit.advance(1).is_ok(), goes_on, "{before} {during}");
        }
    }
}
