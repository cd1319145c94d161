//! Decides which segments can be compacted and whether compaction is due. Does no I/O.
//!
//! Invariant: the active segment and records not yet on all in-sync replicas are never compacted.

use kuorum_protocol::{Offset, Timestamp};

use crate::config::LogConfig;

/// The properties of a segment that planning needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) end: Offset,
    pub(crate) size: u64,
    /// The time that `max.compaction.lag.ms` counts from.
    pub(crate) first: Option<Timestamp>,
    /// The segment's highest timestamp. A record without a timestamp counts with the time at which
    /// it was written.
    pub(crate) newest: Option<Timestamp>,
    /// Whether one of its tombstones has outlived `delete.retention.ms`.
    pub(crate) has_expired: bool,
}

/// The dirty (not yet compacted) part of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirtyBytes {
    pub bytes: u64,
    /// The total size of the segments that can be compacted now, clean or dirty.
    pub total: u64,
}

impl DirtyBytes {
    /// Returns the ratio, from 0 to 1, that is compared with `min.cleanable.dirty.ratio`.
    pub fn ratio(self) -> f64 {
        match self.total {
            0 => 0.0,
            of => self.bytes as f64 / of as f64,
        }
    }
}

/// The result of planning a compaction: which segments can be compacted, and whether compaction is
/// due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The number of segments that can be compacted, counted from the oldest.
    pub(crate) count: usize,
    /// How many bytes of the segments to compact have not been compacted before. If there are none,
    /// there is nothing new to compact.
    pub(crate) dirty_bytes: DirtyBytes,
    /// Whether the dirty ratio or `max.compaction.lag.ms` calls for compaction.
    pub(crate) is_due: bool,
    /// Whether a segment that is not compacted yet has expired tombstones. This happens when a
    /// follower copies batches in which the leader's compaction has already set a delete horizon.
    pub(crate) has_expired_dirty: bool,
}

/// Plans the compaction of a log that is clean up to `cleaned` and may be compacted up to `until`.
/// The last of `segments` is the active one.
pub(crate) fn plan(
    segments: &[Candidate],
    config: &LogConfig,
    cleaned: Offset,
    until: Offset,
    now: Timestamp,
) -> Plan {
    let sealed = segments.split_last().map_or(segments, |(_, sealed)| sealed);
    let is_dirty = |segment: &Candidate| segment.end > cleaned;
    let is_young = |segment: &Candidate| {
        let lag = config.min_compaction_lag_ms;
        lag > 0 && (segment.newest).is_some_and(|newest| now.millis_since(newest) < lag)
    };
    let ready = sealed
        .iter()
        .take_while(|segment| segment.end <= until && !(is_dirty(segment) && is_young(segment)));
    let (mut count, mut dirty_bytes, mut oldest) = (0, DirtyBytes::default(), None);
    let mut has_expired_dirty = false;
    for segment in ready {
        count += 1;
        dirty_bytes.total += segment.size;
        if is_dirty(segment) {
            dirty_bytes.bytes += segment.size;
            oldest = oldest.into_iter().chain(segment.first).min();
            has_expired_dirty |= segment.has_expired;
        }
    }
    let is_overdue = oldest.is_some_and(|at| now.millis_since(at) > config.max_compaction_lag_ms);
    Plan {
        count,
        dirty_bytes,
        has_expired_dirty,
        is_due: is_overdue || dirty_bytes.ratio() * 1e6 > f64::from(config.min_dirty_ppm),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_compacted_and_when() {
        let segment = |end, size, first, newest| Candidate {
            end: Offset(end),
            size,
            first: Some(Timestamp(first)),
            newest: Some(Timestamp(newest)),
            has_expired: false,
        };
        let segments = [
            segment(10, 100, 990, 4_900),
            segment(20, 100, 2_000, 2_000),
            segment(30, 200, 1_990, 3_000),
            segment(40, 500, 3_990, 4_000),
        ];
        let usual = LogConfig::default();
        let lag = |min, max| LogConfig {
            min_compaction_lag_ms: min,
            max_compaction_lag_ms: max,
            ..LogConfig::default()
        };
        // Columns: config, cleaned, until, then the expected segment count, dirty bytes, total
        // bytes and whether compaction is due at time 5,000.
        let rows = [
            ("all that is sealed", &usual, 0, 40, (3, 400, 400, true)),
            ("half of it is clean", &usual, 20, 40, (3, 200, 400, false)),
            ("all of it is clean", &usual, 30, 40, (3, 0, 400, false)),
            ("not on all replicas", &usual, 0, 29, (2, 200, 200, true)),
            (
                "young records",
                &lag(2_500, i64::MAX),
                10,
                40,
                (2, 100, 200, false),
            ),
            (
                "only young records",
                &lag(101, i64::MAX),
                0,
                40,
                (0, 0, 0, false),
            ),
            (
                "old enough by a hair",
                &lag(100, i64::MAX),
                0,
                40,
                (3, 400, 400, true),
            ),
            (
                "waits for long",
                &lag(0, 3_009),
                10,
                40,
                (3, 300, 400, true),
            ),
            (
                "half, and waits for long",
                &lag(0, 3_009),
                20,
                40,
                (3, 200, 400, true),
            ),
            (
                "waits not that long",
                &lag(0, 3_010),
                20,
                40,
                (3, 200, 400, false),
            ),
        ];
        for (name, config, cleaned, until, expected) in rows {
            let now = Timestamp(5_000);
            let plan = plan(&segments, config, Offset(cleaned), Offset(until), now);
            let found = (
                plan.count,
                plan.dirty_bytes.bytes,
                plan.dirty_bytes.total,
                plan.is_due,
            );
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_segment_waits_for_its_newest_record_and_is_overdue_by_its_first() {
        let config = LogConfig {
            min_compaction_lag_ms: 100,
            max_compaction_lag_ms: 1_000,
            min_dirty_ppm: 1_000_000,
            ..LogConfig::default()
        };
        for (first, newest, count, is_due) in [
            (None, 4_950, 0, false),
            (None, 4_900, 1, false),
            (Some(4_000), 4_900, 1, false),
            (Some(1), 4_900, 1, true),
        ] {
            let segment = Candidate {
                end: Offset(10),
                size: 100,
                first: first.map(Timestamp),
                newest: Some(Timestamp(newest)),
                has_expired: false,
            };
            let plan = plan(
                &[segment; 2],
                &config,
                Offset(0),
                Offset(99),
                Timestamp(5_000),
            );
            assert_eq!(
                (plan.count, plan.is_due),
                (count, is_due),
                "{first:?} {newest}"
            );
        }
    }
}
