//! Works out which offsets a log should contain according to the files on disk (their "claims"),
//! and which of those offsets are missing after recovery. Does no I/O.
//!
//! There are two sources: the log directory's checkpoint files, and two small files in the log's
//! own directory that hold its start offset and the offset of its last truncation. The log's own
//! files take precedence, because the checkpoints may predate a truncation.

use kuorum_protocol::Offset;

use super::Damage;
use crate::log::CheckpointedState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claims {
    /// The log start offset.
    pub(super) start: Offset,
    /// The checkpointed log start offset. The log once had records up to this offset, so data was
    /// lost if it now ends earlier. The `start` field cannot be used for this check, because it may
    /// come from the `log-start` file and be higher than what had been flushed.
    reached: Offset,
    /// Recovery need not read below this offset.
    pub(super) recovery_point: Offset,
    /// The offset below which the log is known to have been flushed. Damage below it is corruption.
    /// Damage above it is treated as a write that a crash interrupted.
    pub(super) flushed: Offset,
}

impl Claims {
    /// Combines the checkpoints with the log's own files. `marked` is the offset in its `log-start`
    /// file, and `floor` is the offset to which it was truncated after the checkpoints were
    /// written.
    pub(super) fn new(
        known: &CheckpointedState,
        marked: Option<Offset>,
        floor: Option<Offset>,
    ) -> Self {
        let limit = floor.unwrap_or(Offset(i64::MAX));
        let reached = match marked {
            // The log may have been reset to a lower offset since the checkpoint was written, so
            // cap the checkpointed start at the truncation offset.
            Some(_) => known.log_start.min(limit),
            None => known.log_start,
        };
        Self {
            start: reached.max(marked.unwrap_or(reached)),
            reached,
            recovery_point: known.recovery_point.min(limit),
            flushed: known.recovery_point.max(known.high_watermark).min(limit),
        }
    }

    /// Returns the damage, if any, implied by a log that ends at `end`. An `end` of `None` means
    /// that it has no segments.
    pub(super) fn lost(&self, end: Option<Offset>) -> Option<Damage> {
        let Self { start, flushed, .. } = *self;
        let (at, reason) = match end {
            Some(end) if end < self.reached => (
                start,
                format!("the log ends at {end}, and starts at {start}"),
            ),
            _ => {
                let end = end.map_or(start, |end| end.max(start));
                let reason = format!("the log ends at {end}, but was flushed up to {flushed}");
                (end < flushed).then_some((end, reason))?
            }
        };
        Some(Damage { at, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the table, -1 stands for a missing file or segment.
    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn what_is_said_and_what_is_left() {
        // Each row has the checkpoints (log start, recovery point, high watermark), the offsets in
        // the log's own files (log start, last truncation) and the log end. Then come the expected
        // log start and the expected offset of the damage.
        let rows = [
            ("a new log",                              (0, 0, 0),   (-1, -1), -1,  0,  -1),
            ("all of it is there",                     (5, 30, 40), (5, -1),  40,  5,  -1),
            ("its end was not flushed",                (5, 30, 30), (5, -1),  30,  5,  -1),
            ("it lost what was flushed",               (5, 30, 20), (5, -1),  29,  5,  29),
            ("it lost what was committed",             (5, 20, 30), (5, -1),  29,  5,  29),
            ("it lost everything",                     (5, 30, 30), (5, -1),  -1,  5,  5),
            ("it was cut back since",                  (5, 30, 30), (5, 12),  12,  5,  -1),
            ("it lost what the cut had left",          (5, 30, 30), (5, 12),  11,  5,  11),
            ("it was reset to below since",            (50, 90, 90), (0, 0),  0,   0,  -1),
            ("the start was moved since",              (5, 30, 30), (20, -1), 30,  20, -1),
            ("the start was moved above the flushed",  (5, 10, 10), (20, -1), 15,  20, -1),
            ("it ends before a start that was told",   (20, 0, 0),  (5, -1),  15,  20, 20),
            ("an older version's, which has no mark",  (5, 30, 30), (-1, -1), 40,  5,  -1),
            ("an older version's, cut back",           (5, 30, 30), (-1, 12), 12,  5,  -1),
        ];
        let is_there = |offset: i64| (offset >= 0).then_some(Offset(offset));
        for (name, (log_start, recovery_point, high_watermark), (marked, floor), end, start, damaged) in rows {
            let known = CheckpointedState {
                log_start: Offset(log_start),
                recovery_point: Offset(recovery_point),
                high_watermark: Offset(high_watermark),
                ..CheckpointedState::default()
            };
            let claims = Claims::new(&known, is_there(marked), is_there(floor));
            let lost = claims.lost(is_there(end)).map(|lost| lost.at);
            assert_eq!((claims.start, lost), (Offset(start), is_there(damaged)), "{name}");
        }
    }
}
