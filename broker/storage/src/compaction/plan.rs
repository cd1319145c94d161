//! Which segments of a log may be compacted now, and whether it is time to.
//! Law: pure. The active segment stays as it is, and so does whatever is not on all in-sync
//! replicas.

use kuorum_protocol::{Offset, Timestamp};

use crate::config::LogConfig;

/// What a plan needs to know of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) end: Offset,
    pub(crate) size: u64,
    /// The time that `max.compaction.lag.ms` counts from.
    pub(crate) first: Option<Timestamp>,
    /// The time of its newest record, or of its writing if records have no time.
    pub(crate) newest: Option<Timestamp>,
    /// Whether one of its tombstones has outlived `delete.retention.ms`.
    pub(crate) has_expired: bool,
}

/// How much of a log was never compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dirt {
    pub bytes: u64,
    /// The bytes of all that could be compacted now.
    pub of: u64,
}

impl Dirt {
    /// From 0 to 1: what `min.cleanable.dirty.ratio` is about.
    pub fn ratio(self) -> f64 {
        match self.of {
            0 => 0.0,
            of => self.bytes as f64 / of as f64,
        }
    }
}

/// What a compaction would begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// So many of the oldest segments.
    pub(crate) count: usize,
    /// Nothing new can be compacted if there is none.
    pub(crate) dirt: Dirt,
    /// Whether it is time to.
    pub(crate) is_due: bool,
    /// Whether a dirty one of them has expired tombstones, as a follower may have copied them.
    pub(crate) has_expired_dirt: bool,
}

/// The log was compacted up to `cleaned`, and may be up to `until`. The last of the `segments` is
/// the active one.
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
    let (mut count, mut dirt, mut oldest) = (0, Dirt::default(), None);
    let mut has_expired_dirt = false;
    for segment in ready {
        count += 1;
        dirt.of += segment.size;
        if is_dirty(segment) {
            dirt.bytes += segment.size;
            oldest = oldest.into_iter().chain(segment.first).min();
            has_expired_dirt |= segment.has_expired;
        }
    }
    let is_overdue = oldest.is_some_and(|at| now.millis_since(at) > config.max_compaction_lag_ms);
    Plan {
        count,
        dirt,
        has_expired_dirt,
        is_due: is_overdue || dirt.ratio() * 1e6 > f64::from(config.min_dirty_ppm),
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
        // Its settings, up to where it was compacted and may be; how many segments, their new and
        // all bytes, and whether it is time to at 5,000.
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
            let found = (plan.count, plan.dirt.bytes, plan.dirt.of, plan.is_due);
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
