//! How the caller controls the speed of a compaction.

use std::io;

/// The size of a read or a synced write while compaction yields. A sync that a producer waits for
/// may queue behind one such step.
const YIELDING_STEP: usize = 256 * 1024;

/// Controls the speed of a compaction. A function implements it as [`Pace::advance`].
pub trait Pace {
    /// Called with the number of bytes that were processed. May sleep.
    ///
    /// # Errors
    /// To abort the compaction.
    fn advance(&mut self, bytes: u64) -> io::Result<()>;

    /// Returns whether to read and write in small steps, which delay other users of the disk less.
    fn is_yielding(&self) -> bool {
        false
    }
}

impl<F: FnMut(u64) -> io::Result<()>> Pace for F {
    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self(bytes)
    }
}

/// Returns the most bytes that one read or write should transfer now.
pub(super) fn step_limit(pace: &impl Pace) -> usize {
    match pace.is_yielding() {
        true => YIELDING_STEP,
        false => usize::MAX,
    }
}
