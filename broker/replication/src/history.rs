//! Checks that a follower's log is a prefix of its leader's log, in the cases that comparing leader
//! epochs cannot detect.
//!
//! A follower that is restored from a disk snapshot may have missed tombstones that the leader has
//! since compacted away. Restoring several machines from snapshots can also make a cluster use a
//! leader epoch twice, for different records.

use kuorum_protocol::record::{BatchView, batches};
use kuorum_protocol::{BrokerId, Offset};

use crate::follower::LogView;

/// Identifies the leader that a follower copies from, together with that leader's progress in
/// compacting away tombstones and transaction markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    pub leader: BrokerId,
    /// Compaction may have removed tombstones and transaction markers below this offset.
    pub purged: Offset,
}

impl Source {
    /// Whether a tombstone or a marker may be missing from `records`, which were fetched at `from`.
    #[must_use]
    pub fn may_have_purged(self, from: Offset, records: &[u8]) -> bool {
        from < self.purged
            && batches(records)
                .map_while(Result::ok)
                .any(|batch| batch.base_offset() < self.purged && lacks_records(&batch))
    }

    /// Whether the follower must fetch `log` again from the start instead of appending `records`.
    /// This is necessary if the leader may have compacted away a tombstone or marker that applies
    /// to a record in `log`.
    ///
    /// `began` is the source that the follower was copying from when `log` was last empty. If
    /// `began` equals `self`, the log is safe: the leader removes records before their tombstones
    /// and markers, so the follower never received those records.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(FollowerSkipsPurges => false))]
    pub fn outdates(self, log: &LogView, began: Option<Self>, records: &[u8]) -> bool {
        log.log_start < log.log_end
            && began != Some(self)
            && self.may_have_purged(log.log_end, records)
    }
}

/// Whether two replicas' batches at one offset prove that the logs have diverged. A batch that
/// compaction or a repair has rewritten proves nothing.
#[must_use]
#[cfg_attr(feature = "mutations", without(EpochsProveHistory => false))]
pub fn differ(own: &BatchView<'_>, leaders: &BatchView<'_>) -> bool {
    let is_original = |batch: &BatchView<'_>| !lacks_records(batch) && !batch.has_delete_horizon();
    is_original(own)
        && is_original(leaders)
        && (own.base_offset(), own.crc()) != (leaders.base_offset(), leaders.crc())
}

fn lacks_records(batch: &BatchView<'_>) -> bool {
    batch.record_count() <= batch.last_offset_delta()
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec, filler};
    use kuorum_protocol::{LeaderEpoch, Timestamp};

    use super::*;

    fn batch(offset: i64, value: &[u8]) -> Vec<u8> {
        let builder = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(value), &[]);
        let mut bytes = builder.build().to_vec();
        let mut patch = BatchMut::parse(&mut bytes).unwrap();
        patch.set_base_offset(Offset(offset));
        bytes
    }

    fn removed(offset: i64) -> Vec<u8> {
        filler(Offset(offset), Offset(offset + 1), LeaderEpoch(0)).to_vec()
    }

    #[test]
    fn a_log_is_outdated_only_by_a_gap_that_a_purge_may_have_left() {
        let source = |leader, purged| Source {
            leader: BrokerId(leader),
            purged: Offset(purged),
        };
        let (whole, gap) = (batch(10, b"a"), [batch(10, b"a"), removed(11)].concat());
        // The follower's log ends at 10, and it fetches from broker 1.
        for (name, log_start, began, purged, records, expected) in [
            ("an old snapshot", 0, None, 12, &gap, true),
            ("nothing is missing yet", 0, None, 12, &whole, false),
            ("the gap is above the purge", 0, None, 11, &gap, false),
            ("nothing was purged", 0, None, 0, &gap, false),
            ("an empty log", 10, None, 12, &gap, false),
            ("a new copy", 0, Some(source(1, 12)), 12, &gap, false),
            ("a purge since", 0, Some(source(1, 5)), 12, &gap, true),
            ("another leader", 0, Some(source(2, 12)), 12, &gap, true),
        ] {
            let log = LogView {
                log_start: Offset(log_start),
                log_end: Offset(10),
                flushed_end: Offset(10),
                high_watermark: Offset(10),
                latest_epoch: Some(LeaderEpoch(0)),
            };
            let found = source(1, purged).outdates(&log, began, records);
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn only_original_batches_can_differ() {
        for (own, leaders, expected) in [
            (batch(9, b"a"), batch(9, b"a"), false),
            (batch(9, b"a"), batch(9, b"b"), true),
            (batch(9, b"a"), batch(8, b"a"), true),
            (batch(9, b"a"), removed(9), false),
            (removed(9), batch(9, b"b"), false),
        ] {
            let [own, leaders] = [&own, &leaders].map(|bytes| BatchView::parse(bytes).unwrap());
            assert_eq!(differ(&own, &leaders), expected, "{own:?} {leaders:?}");
        }
    }
}
