//! The committed records: those that were ever below a high watermark. Only an unclean election may
//! lose them.

use kuorum_protocol::{LeaderEpoch, Offset};

use super::Logged;
use super::state::epoch_at;

/// A partition's unclean elections, each with its leader epoch and the end of the records it kept.
#[derive(Clone, Debug, Default)]
pub struct Cuts(Vec<(LeaderEpoch, Offset)>);

impl Cuts {
    /// Records an unclean election that began `leader_epoch` and kept the records below `keeps`.
    pub fn add(&mut self, leader_epoch: LeaderEpoch, keeps: Offset) {
        self.0.push((leader_epoch, keeps));
    }

    /// Returns the offset below which the log of `epoch` survived all later unclean elections.
    #[must_use]
    pub fn firm_below(&self, epoch: LeaderEpoch) -> Offset {
        self.0
            .iter()
            .filter(|(cut, _)| *cut > epoch)
            .map(|(_, keeps)| *keeps)
            .min()
            .unwrap_or(Offset(i64::MAX))
    }

    /// Whether there was no unclean election.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the offset below which records survived every unclean election.
    #[must_use]
    pub fn shared_by_all(&self) -> Offset {
        self.firm_below(LeaderEpoch::UNKNOWN)
    }
}

/// A partition's committed records by offset, except those lost in unclean elections.
#[derive(Debug, Default)]
pub struct Ledger {
    records: Vec<Logged>,
    epochs: Vec<(LeaderEpoch, Offset)>,
    cuts: Cuts,
}

impl Ledger {
    /// The offset after the last committed record.
    #[must_use]
    pub fn end(&self) -> Offset {
        Offset(self.records.len() as i64)
    }

    /// Each leader epoch that has committed records, with its start offset.
    #[must_use]
    pub fn epochs(&self) -> &[(LeaderEpoch, Offset)] {
        &self.epochs
    }

    /// The record at `offset`.
    #[must_use]
    pub fn get(&self, offset: Offset) -> Option<Logged> {
        self.records.get(usize::try_from(offset.0).ok()?).copied()
    }

    /// The partition's unclean elections.
    #[must_use]
    pub fn cuts(&self) -> &Cuts {
        &self.cuts
    }

    /// Returns the offset up to which a replica's log `[start, end)` matches the committed records.
    /// A record below `start` counts as held, unless its epoch is later than the replica's at
    /// `start`.
    #[must_use]
    pub fn held_by(&self, epochs: &[(LeaderEpoch, Offset)], end: Offset, start: Offset) -> Offset {
        let mut held = self.end().min(end);
        for (place, record) in self.records.iter().enumerate() {
            let offset = Offset(place as i64);
            if offset >= held {
                break;
            }
            let holds = match offset >= start {
                true => epoch_at(epochs, offset) == Some(record.epoch),
                false => epoch_at(epochs, start).is_none_or(|epoch| record.epoch <= epoch),
            };
            if !holds {
                held = offset;
            }
        }
        held
    }

    /// Drops the records from `keeps` on, which the unclean election of `leader_epoch` lost.
    pub fn abandon(&mut self, leader_epoch: LeaderEpoch, keeps: Offset) {
        self.cuts.add(leader_epoch, keeps);
        self.records.truncate(usize::try_from(keeps.0).unwrap_or(0));
        self.epochs.retain(|(_, start)| *start < keeps);
    }

    /// Appends a newly committed record.
    pub fn push(&mut self, record: Logged) {
        if self.epochs.last().map(|last| last.0) != Some(record.epoch) {
            self.epochs.push((record.epoch, self.end()));
        }
        self.records.push(record);
    }
}
