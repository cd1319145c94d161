//! Checks a log's line in `log-start-offset-checkpoint` against its `log-start` file.
//!
//! Invariant: while `log-start` is valid, the checkpoint hides no record. Even with a valid
//! checksum it may be an older copy, which describes an earlier topic of the same name.

use std::io;

use super::{Directory, FoundLog};
use crate::checkpoint::LOG_STARTS;
use crate::checkpoint::mark::{FLOOR, Marked, START};
use crate::disk::dir::Dir;
use crate::log::CheckpointedState;
use crate::segment::{LOG, parse_name};

impl<D: Dir> Directory<D> {
    /// Returns the log's checkpointed state, with a start that its own files confirm.
    #[cfg_attr(feature = "mutations", without(LogStartCheckpointIsBelieved => Ok(found.known)))]
    pub(super) fn check_start(&self, found: &FoundLog<D>) -> io::Result<CheckpointedState> {
        let (dir, mut known) = (&found.dir, found.known);
        let first_segment = || {
            let entries = dir.list()?;
            let mut names = entries.iter().filter_map(|entry| parse_name(&entry.name));
            io::Result::Ok(names.find_map(|(base, kind)| (kind == LOG).then_some(base)))
        };
        match START.read(dir)? {
            Marked::At(marked) if marked < known.log_start => {
                // After a reset to a lower offset, the checkpoint is expected to be too high.
                let was_reset = FLOOR.read(dir)? != Marked::Absent;
                let first = first_segment()?.unwrap_or(marked);
                if !was_reset && marked < first && first <= known.log_start {
                    // The segments agree with the checkpoint, so `log-start` is an older copy.
                    START.write(dir, first)?;
                    self.note_rebuilt(dir, START.name);
                    known.log_start = first;
                } else {
                    known.log_start = marked;
                    if !was_reset {
                        self.note_rebuilt(&self.dir, LOG_STARTS);
                    }
                }
            }
            // A power cut can damage the file only until the log's first flush.
            Marked::Damaged | Marked::Unreadable if known.recovery_point.0 > 0 => {
                known.log_start = known.log_start.max(first_segment()?.unwrap_or_default());
                self.note_rebuilt(dir, START.name);
            }
            _ => {}
        }
        Ok(known)
    }
}
