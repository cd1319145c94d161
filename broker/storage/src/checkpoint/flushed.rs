//! Tracks the offset up to which a log is flushed, and how much the on-disk checkpoints may claim
//! is flushed.
//!
//! A checkpoint can be stale after a truncation. The "truncation floor", an offset in a small file
//! beside the segments, corrects it: recovery treats nothing at or above the floor as flushed.
//!
//! Invariant: the truncation floor is lowered before truncating anything that a checkpoint may
//! claim is flushed.

use std::io;

use kuorum_protocol::Offset;

use crate::checkpoint::mark::FLOOR;
use crate::disk::dir::Dir;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Flushed {
    /// The offset below which all records are durable.
    pub(crate) end: Offset,
    /// An upper bound on the recovery point that the checkpoint file on disk may currently hold.
    checkpoint_limit: Offset,
    /// The truncation floor: the lowest offset to which the log was truncated since the checkpoints
    /// were last written. It is set only if the checkpoints may claim that later offsets are
    /// flushed. Recovery treats nothing at or above the floor as flushed, whatever the checkpoints
    /// say.
    floor: Option<Offset>,
}

impl Flushed {
    /// Creates the state of a log that is durable up to `end`. `checkpoint_limit` is the highest
    /// recovery point that the checkpoint file on disk may hold for this log.
    pub(crate) fn new(end: Offset, checkpoint_limit: Offset, floor: Option<Offset>) -> Self {
        let checkpoint_limit = checkpoint_limit.max(end);
        Self {
            end,
            checkpoint_limit,
            floor,
        }
    }

    /// Sets the offset below which all records are durable. The new value may be lower than the old
    /// one.
    pub(crate) fn set(&mut self, end: Offset) {
        self.end = end;
        self.checkpoint_limit = self.checkpoint_limit.max(end);
    }

    /// Prepares for truncating the log to `end`. If a checkpoint may claim that later offsets are
    /// flushed, durably records `end` as the truncation floor, above which recovery ignores such
    /// claims.
    pub(crate) fn lower_floor<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        if end
            < self.floor.map_or(self.checkpoint_limit, |floor| {
                floor.min(self.checkpoint_limit)
            })
        {
            FLOOR.write(dir, end)?;
            self.floor = Some(end);
        }
        Ok(())
    }

    /// Notes that the checkpoints are up to date, and removes the truncation floor file, which is
    /// only needed to override checkpoints that predate a truncation.
    pub(crate) fn checkpointed<D: Dir>(&mut self, dir: &D) -> io::Result<()> {
        self.checkpoint_limit = self.end;
        match self.floor.take() {
            Some(_) => FLOOR.remove(dir),
            None => Ok(()),
        }
    }
}
