//! Decides which of the oldest segments retention deletes, and why. Does no I/O.
//!
//! Invariant: the active segment and segments that extend above the high watermark are never
//! deleted.

use kuorum_protocol::{Offset, Timestamp};

use crate::config::LogConfig;

/// The properties of a segment that retention needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    pub(crate) size: u64,
    /// The time from which the segment's age is measured, which is its highest timestamp. A record
    /// without a timestamp counts with the time at which it was written. `None` if the segment is
    /// empty.
    pub(crate) newest: Option<Timestamp>,
    /// The highest timestamp of its records, if any has one.
    pub(crate) max_timestamp: Option<Timestamp>,
}

/// What retention deleted in one round, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// The first deleted offset.
    pub first: Offset,
    /// The offset after the last deleted one.
    pub end: Offset,
    /// The total size of the deleted segments.
    pub bytes: u64,
    /// Why the segments were deleted. If several reasons apply, the one that comes last in the
    /// definition of [`DeletionReason`] is reported.
    pub reason: DeletionReason,
    /// The highest timestamp among the deleted records, if any had one.
    pub newest: Option<Timestamp>,
}

/// Why retention deletes a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeletionReason {
    /// The segment is below the log start offset, which `DeleteRecords` or the leader moved.
    StartMoved,
    /// `retention.bytes`.
    Size,
    /// `retention.ms`.
    Time,
}

/// Returns how many of the oldest `segments` to delete, with a summary, or `None` if there are
/// none. The last segment is the active one.
pub(crate) fn expired(
    segments: &[Candidate],
    config: &LogConfig,
    high_watermark: Offset,
    log_start: Offset,
    wall: Timestamp,
) -> Option<(usize, Deletion)> {
    let (_, sealed) = segments.split_last()?;
    let total: i64 = segments.iter().map(|segment| segment.size as i64).sum();
    let mut excess = match config.retention_bytes {
        Some(limit) if config.delete => total - limit.max(0),
        _ => 0,
    };
    let is_too_old = |segment: &Candidate| {
        config.delete
            && config.retention_ms.is_some_and(|keep| {
                let newest = segment.newest;
                newest.is_none_or(|newest| wall.millis_since(newest) > keep)
            })
    };
    let mut found: Option<(usize, Deletion)> = None;
    for segment in sealed {
        let reason = if segment.end > high_watermark {
            break;
        } else if segment.end <= log_start {
            DeletionReason::StartMoved
        } else if is_too_old(segment) {
            DeletionReason::Time
        } else if excess > 0 && excess >= segment.size as i64 {
            DeletionReason::Size
        } else {
            break;
        };
        excess -= segment.size as i64;
        let (count, before) = found.unwrap_or((
            0,
            Deletion {
                first: segment.base,
                end: segment.end,
                bytes: 0,
                reason,
                newest: None,
            },
        ));
        let deletion = Deletion {
            first: before.first,
            end: segment.end,
            bytes: before.bytes + segment.size,
            reason: before.reason.max(reason),
            newest: before.newest.max(segment.max_timestamp),
        };
        found = Some((count + 1, deletion));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(base: i64, size: u64, time: i64) -> Candidate {
        Candidate {
            base: Offset(base),
            end: Offset(base + 10),
            size,
            newest: Some(Timestamp(time)),
            max_timestamp: Some(Timestamp(time)),
        }
    }

    #[test]
    fn rows() {
        let segments = [
            segment(0, 100, 1_000),
            segment(10, 100, 2_000),
            segment(20, 50, 3_000),
        ];
        let keep = |ms, bytes| LogConfig {
            retention_ms: ms,
            retention_bytes: bytes,
            ..LogConfig::default()
        };
        let compacted = LogConfig {
            delete: false,
            ..keep(Some(1), Some(1))
        };
        let by = |count, reason| Some((count, reason));
        let (start, size, time) = (
            DeletionReason::StartMoved,
            DeletionReason::Size,
            DeletionReason::Time,
        );
        // Columns: config, high watermark, log start, time, then the expected count and reason.
        let rows = [
            (
                "nothing is old",
                keep(Some(5_000), None),
                30,
                0,
                3_000,
                None,
            ),
            (
                "one is old",
                keep(Some(1_500), None),
                30,
                0,
                3_000,
                by(1, time),
            ),
            (
                "the active stays",
                keep(Some(10), None),
                30,
                0,
                9_000,
                by(2, time),
            ),
            (
                "high watermark",
                keep(Some(10), None),
                15,
                0,
                9_000,
                by(1, time),
            ),
            (
                "bytes of half a segment",
                keep(None, Some(151)),
                30,
                0,
                9_000,
                None,
            ),
            (
                "bytes of one segment",
                keep(None, Some(150)),
                30,
                0,
                9_000,
                by(1, size),
            ),
            (
                "bytes of all",
                keep(None, Some(0)),
                30,
                0,
                9_000,
                by(2, size),
            ),
            (
                "time and bytes",
                keep(Some(7_500), Some(0)),
                30,
                0,
                9_000,
                by(2, time),
            ),
            ("kept for ever", keep(None, None), 30, 0, i64::MAX, None),
            ("below the start", keep(None, None), 30, 10, 0, by(1, start)),
            (
                "half below the start",
                keep(None, None),
                30,
                15,
                0,
                by(1, start),
            ),
            ("compacted", compacted, 30, 0, 99_999, None),
        ];
        for (name, config, high_watermark, start, wall, expected) in rows {
            let found = expired(
                &segments,
                &config,
                Offset(high_watermark),
                Offset(start),
                Timestamp(wall),
            );
            let expected = expected.map(|(count, reason): (usize, _)| {
                let deletion = Deletion {
                    first: Offset(0),
                    end: Offset(10 * count as i64),
                    bytes: 100 * count as u64,
                    reason,
                    newest: Some(Timestamp(1_000 * count as i64)),
                };
                (count, deletion)
            });
            assert_eq!(found, expected, "{name}");
        }
    }
}
