//! How much of a log is durable, and what the checkpoints on the disk may say of that.
//! Law: nothing that a checkpoint may call flushed is cut away before the floor says that it no
//! longer is.

use std::io;

use kuorum_protocol::Offset;

use crate::dir::Dir;
use crate::mark::FLOOR;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Flushed {
    /// Everything below is durable.
    pub(crate) end: Offset,
    /// The highest offset that a checkpoint may call flushed.
    told: Offset,
    /// At and above it nothing counts as flushed, whatever a checkpoint says.
    floor: Option<Offset>,
}

impl Flushed {
    /// All up to `end` is durable, and checkpoints speak of `told`.
    pub(crate) fn new(end: Offset, told: Offset, floor: Option<Offset>) -> Self {
        let told = told.max(end);
        Self { end, told, floor }
    }

    /// Everything below `end` is durable, and nothing above is known to be.
    pub(crate) fn set(&mut self, end: Offset) {
        self.end = end;
        self.told = self.told.max(end);
    }

    /// Makes sure that no checkpoint calls anything at or above `end` flushed; durable when it
    /// returns.
    pub(crate) fn lower_floor<D: Dir>(&mut self, dir: &D, end: Offset) -> io::Result<()> {
        if end < self.floor.map_or(self.told, |floor| floor.min(self.told)) {
            FLOOR.write(dir, end)?;
            self.floor = Some(end);
        }
        Ok(())
    }

    /// The checkpoints speak of the log as it is now.
    pub(crate) fn checkpointed<D: Dir>(&mut self, dir: &D) -> io::Result<()> {
        self.told = self.end;
        match self.floor.take() {
            Some(_) => FLOOR.remove(dir),
            None => Ok(()),
        }
    }
}
