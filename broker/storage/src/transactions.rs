//! The transactions of one log: those that are open, and those that have ended so late that not
//! every replica may know it.
//! Law: pure, and what a replay of the log's batches makes of them. How many have been settled is
//! each replica's own affair.

use std::collections::{BTreeMap, VecDeque};

use kuorum_protocol::{Offset, ProducerId};

/// A transaction that has its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTransaction {
    pub producer_id: ProducerId,
    /// Where it began.
    pub first: Offset,
    /// Where its marker is.
    pub marker: Offset,
    /// No transaction that ends later begins before this.
    pub stable: Offset,
    /// Whether what it wrote counts.
    pub committed: bool,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transactions {
    /// By where they began.
    open: BTreeMap<Offset, ProducerId>,
    /// By their markers, which rise.
    ended: VecDeque<EndedTransaction>,
}

/// Replicas have the same ones open, however far each of them has heard of the others.
impl PartialEq for Transactions {
    fn eq(&self, other: &Self) -> bool {
        self.open == other.open
    }
}

impl Eq for Transactions {}

impl Transactions {
    /// A producer writes for the first time in a transaction.
    pub(crate) fn begin(&mut self, producer_id: ProducerId, first: Offset) {
        self.open.insert(first, producer_id);
    }

    /// What the transaction that began at `first` will be when it has its `marker`.
    pub(crate) fn ending(
        &self,
        (producer_id, first): (ProducerId, Offset),
        marker: Offset,
        committed: bool,
    ) -> EndedTransaction {
        let mut others = self.open.keys().filter(|other| **other != first);
        EndedTransaction {
            producer_id,
            first,
            marker,
            stable: others.next().copied().unwrap_or(marker.plus(1)),
            committed,
        }
    }

    /// It has its marker.
    pub(crate) fn end(&mut self, ended: EndedTransaction) {
        self.open.remove(&ended.first);
        self.ended.push_back(ended);
    }

    /// Where each open transaction begins, and whose it is.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open.iter().map(|(first, id)| (*first, *id))
    }

    /// Where the first transaction begins that is open, or whose marker is not below
    /// `high_watermark`.
    pub(crate) fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let known = self.ended.partition_point(|it| it.marker < high_watermark);
        let unsettled = self.ended.range(known..).map(|ended| ended.first);
        unsettled.chain(self.open.keys().next().copied()).min()
    }

    /// Every replica knows of the markers below `offset`, and whoever reads this log again finds
    /// them.
    pub(crate) fn settle(&mut self, offset: Offset) {
        let settled = self.ended.partition_point(|it| it.marker < offset);
        self.ended.drain(..settled);
    }

    /// Those that have ended and are not settled, by their markers.
    pub(crate) fn ended(&self) -> impl ExactSizeIterator<Item = &EndedTransaction> {
        self.ended.iter()
    }
}
