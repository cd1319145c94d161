//! A replica's leader epoch cache, which maps each epoch to its start offset (KIP-101). Does no
//! I/O.
//!
//! Invariant: epochs and start offsets both increase strictly from entry to entry. Epoch 0 is not
//! special.

use std::ops::RangeInclusive;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::checkpoint::lines_of;

/// One epoch and the first offset written in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochEntry {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The epoch's start offset.
    #[serde(rename = "start_offset")]
    pub start: Offset,
}

/// The epochs of one log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LeaderEpochs {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochs {
    /// Creates an empty cache.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// Returns the newest epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Returns the epoch that the record at `offset` was (or would be) written in.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start <= offset);
        after.checked_sub(1).map(|at| self.entries[at].epoch)
    }

    /// Returns the epoch that a batch was written in. Uses its last offset, because the log may
    /// start inside the batch.
    pub(crate) fn epoch_of(&self, batch: &BatchView<'_>) -> Option<LeaderEpoch> {
        self.epoch_at(batch.last_offset())
    }

    /// Returns the entry before `epoch`, if there is one.
    pub fn before(&self, epoch: LeaderEpoch) -> Option<EpochEntry> {
        let at = self.entries.partition_point(|entry| entry.epoch < epoch);
        at.checked_sub(1).map(|at| self.entries[at])
    }

    /// Notes that `epoch` starts at `start`. Removes any entry that has an equal or higher epoch,
    /// or an equal or higher start offset. Returns whether anything changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if epoch.0 < 0 || start.0 < 0 {
            return false;
        }
        if let Some(last) = self.entries.last() {
            // The cache already ends with this epoch, so keep the start offset that it has for it.
            if last.epoch == epoch && last.start <= start {
                return false;
            }
        }
        self.entries
            .retain(|entry| entry.epoch < epoch && entry.start < start);
        self.entries.push(EpochEntry { epoch, start });
        true
    }

    /// Returns these epochs together with `others`, each at the lowest start that is known for it.
    pub(crate) fn merged(&self, others: &[EpochEntry]) -> Self {
        let mut entries = [&self.entries, others].concat();
        entries.sort_by_key(|entry| (entry.epoch, entry.start));
        let mut merged = Self::new();
        for entry in entries {
            merged.assign(entry.epoch, entry.start);
        }
        merged
    }

    /// Removes the epochs that start at or after `end`, even if no record was truncated
    /// (KAFKA-10706). Returns whether anything changed.
    pub fn truncate_from_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start < end);
        self.entries.len() != before
    }

    /// Removes the epochs that end before `start`, and moves the start of the epoch that covers it
    /// to `start`. Returns whether anything changed.
    pub fn truncate_from_start(&mut self, start: Offset) -> bool {
        let after = self.entries.partition_point(|entry| entry.start <= start);
        let Some(covering) = after.checked_sub(1) else {
            return false;
        };
        if covering == 0 && self.entries[0].start == start {
            return false;
        }
        self.entries.drain(..covering);
        self.entries[0].start = start;
        true
    }

    /// Returns the epochs of the records in `[start, end)`.
    #[must_use]
    pub fn within(&self, start: Offset, end: Offset) -> Self {
        let mut within = self.clone();
        within.truncate_from_end(end);
        within.truncate_from_start(start);
        within
    }

    /// Returns the largest known epoch not above `epoch`, and its end offset in a log that ends at
    /// `log_end`. Returns `None` if `epoch` is negative or above every known epoch.
    ///
    /// | asked for | answer |
    /// |---|---|
    /// | undefined (negative) | `None` |
    /// | the newest | `(it, log_end)` |
    /// | above the newest | `None` |
    /// | below the oldest | `(itself, start of the oldest)` |
    /// | else | (the largest known not above it, start of the next) |
    pub fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if epoch.0 < 0 {
            return None;
        }
        let latest = self.latest()?;
        if epoch == latest {
            return Some((epoch, log_end));
        }
        if epoch > latest {
            return None;
        }
        let next = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let end = self.entries[next].start;
        let floor = next
            .checked_sub(1)
            .map_or(epoch, |at| self.entries[at].epoch);
        Some((floor, end))
    }

    /// Formats the entries as a `leader-epoch-checkpoint` file.
    pub fn to_text(&self) -> String {
        let mut text = format!("0\n{}\n", self.entries.len());
        for entry in &self.entries {
            text.push_str(&format!("{} {}\n", entry.epoch, entry.start));
        }
        text
    }

    /// Parses a `leader-epoch-checkpoint` file. Returns `None` if it is malformed.
    pub fn from_text(text: &str) -> Option<Self> {
        let parse = |[epoch, start]: [&str; 2]| {
            let epoch = LeaderEpoch(epoch.parse().ok()?);
            let start = Offset(start.parse().ok()?);
            Some(EpochEntry { epoch, start })
        };
        let entries = lines_of(text)?.into_iter().map(parse);
        let entries: Vec<EpochEntry> = entries.collect::<Option<_>>()?;
        let rises =
            |pair: &[EpochEntry]| pair[0].epoch < pair[1].epoch && pair[0].start < pair[1].start;
        entries.windows(2).all(rises).then_some(Self { entries })
    }
}

/// Guesses the original value of a corrupted leader epoch, assuming that one bit was flipped.
/// Returns the epoch in `possible` that differs from `epoch` in a single bit, if there is exactly
/// one.
pub(crate) fn epoch_before_bit_flip(
    epoch: LeaderEpoch,
    possible: RangeInclusive<LeaderEpoch>,
) -> Option<LeaderEpoch> {
    let mut candidates = (0..32)
        .map(|bit| LeaderEpoch(epoch.0 ^ (1 << bit)))
        .filter(|candidate| possible.contains(candidate));
    let only = candidates.next()?;
    candidates.next().is_none().then_some(only)
}

#[cfg(test)]
mod tests;
