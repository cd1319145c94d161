//! Compares a replica's log with the archive, to decide what the replica must load from it.
//!
//! The archive holds only committed records, so where the two differ, the archive is right. Two logs
//! with the same leader epoch at one offset are the same up to that offset.

use std::ops::Range;

use kuorum_metadata::archive::RemoteLog;
use kuorum_protocol::{LeaderEpoch, Offset};

/// The offsets of a log, and the leader epochs in which they were written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    pub offsets: Range<Offset>,
    /// Each epoch with its first offset, oldest first.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
}

impl History {
    fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.epochs.partition_point(|(_, start)| *start <= offset);
        let (epoch, _) = self.epochs[..after].last()?;
        self.offsets.contains(&offset).then_some(*epoch)
    }

    /// Whether this log reaches the archived end and does not contradict the archive. Needs only
    /// the metadata, so an ordinary election does not depend on the bucket.
    #[must_use]
    #[cfg_attr(feature = "mutations", without(
        ArchiveEpochsNotCompared => self.offsets.end >= remote.end.max(remote.start)
    ))]
    pub fn continues(&self, remote: &RemoteLog) -> bool {
        if self.offsets.end < remote.end.max(remote.start) {
            return false;
        }
        let Some(last) = remote.last_epoch.filter(|_| remote.start < remote.end) else {
            return true;
        };
        match self.epoch_at(remote.end.plus(-1)) {
            Some(epoch) => epoch == last,
            None => (self.epoch_at(self.offsets.start)).is_none_or(|first| first >= last),
        }
    }

    /// Returns the offset up to which both logs are the same, or `None` if they share no record.
    #[must_use]
    pub fn common_end(&self, other: &Self) -> Option<Offset> {
        let starts = self.epochs.iter().chain(&other.epochs).map(|it| it.1);
        let ends = starts.chain([self.offsets.end, other.offsets.end]);
        let agree_before = |end: &Offset| {
            let epoch = self.epoch_at(end.plus(-1));
            epoch.is_some() && epoch == other.epoch_at(end.plus(-1))
        };
        ends.filter(agree_before).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One character is one offset: a digit is its epoch, and a space lies before the start.
    fn history(log: &str) -> History {
        let digit =
            |(it, at): (char, i64)| Some((LeaderEpoch(it.to_digit(10)? as i32), Offset(at)));
        let mut epochs: Vec<_> = log.chars().zip(0..).filter_map(digit).collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        let end = Offset(log.len() as i64);
        let offsets = epochs.first().map_or(end, |(_, start)| *start)..end;
        History { offsets, epochs }
    }

    #[test]
    fn a_log_is_compared_with_the_archive_by_its_epochs() {
        // The log, the archive, whether the log continues it, and where they part.
        let rows = [
            ("1133", "1133", true, Some(4)),
            ("113344", "1133", true, Some(4)),
            ("   344", "1133", true, Some(4)),
            ("    34", "1133", true, None),
            ("     4", "1133", true, None),
            ("    ", "1133", true, None),
            ("111", "   ", true, None),
            ("113", "1133", false, Some(3)),
            ("11111", "1133", false, Some(2)),
            ("12222", "1133", false, Some(1)),
            ("11344", "1133", false, Some(3)),
            ("22222", "1133", false, None),
            ("    2", "1133", false, None),
            ("11", "  33", false, None),
            ("11", "   ", false, None),
            ("", "1133", false, None),
        ];
        for (log, archive, continues, common) in rows {
            let (ours, theirs) = (history(log), history(archive));
            let remote = RemoteLog {
                start: theirs.offsets.start,
                end: theirs.offsets.end,
                last_epoch: theirs.epochs.last().map(|(epoch, _)| *epoch),
                ..RemoteLog::default()
            };
            let found = (ours.continues(&remote), ours.common_end(&theirs));
            assert_eq!(
                found,
                (continues, common.map(Offset)),
                "{log:?} and {archive:?}"
            );
        }
    }
}
