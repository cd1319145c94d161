//! Tracks a log's open transactions, and ended ones whose markers may not be fully replicated yet.
//! Does no I/O.
//!
//! Invariant: the state is determined by replaying the log's batches, with one exception. Each
//! replica forgets ("settles") an ended transaction at its own pace, once it knows that the marker
//! is replicated and flushed.

use std::collections::{BTreeMap, VecDeque};

use kuorum_protocol::{Offset, ProducerId};

/// A transaction whose marker is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedTransaction {
    pub producer_id: ProducerId,
    /// The transaction's first offset.
    pub first: Offset,
    /// The offset of its marker.
    pub marker: Offset,
    /// The last stable offset once this transaction has ended. Every transaction that ends later
    /// starts at or after this offset.
    pub stable: Offset,
    /// Whether the transaction committed rather than aborted.
    pub committed: bool,
}

/// The open transactions of one log, and the ended ones whose markers are not yet known to be both
/// replicated and flushed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transactions {
    /// Open transactions, keyed by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// Ended transactions whose markers are not yet known to be both replicated and flushed, in
    /// marker order.
    ended: VecDeque<EndedTransaction>,
}

/// Compares only the open transactions, since replicas forget ended ones at different times.
impl PartialEq for Transactions {
    fn eq(&self, other: &Self) -> bool {
        self.open == other.open
    }
}

impl Eq for Transactions {}

impl Transactions {
    /// Records a producer's first write in a transaction.
    pub(crate) fn begin(&mut self, producer_id: ProducerId, first: Offset) {
        self.open.insert(first, producer_id);
    }

    /// Builds the description of the completed transaction that starts at offset `first` and is
    /// ended by `marker`, without changing any state.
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

    /// Moves a transaction from open to ended.
    pub(crate) fn end(&mut self, ended: EndedTransaction) {
        self.open.remove(&ended.first);
        self.ended.push_back(ended);
    }

    /// Returns the first offset and producer of each open transaction.
    pub(crate) fn open(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open.iter().map(|(first, id)| (*first, *id))
    }

    /// Returns the lowest first offset among transactions that are open or whose marker is not
    /// below `high_watermark`.
    pub(crate) fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let known = self.ended.partition_point(|it| it.marker < high_watermark);
        let unsettled = self.ended.range(known..).map(|ended| ended.first);
        unsettled.chain(self.open.keys().next().copied()).min()
    }

    /// Drops ended transactions with markers below `offset`. Those markers must be both replicated
    /// and flushed.
    pub(crate) fn settle(&mut self, offset: Offset) {
        let settled = self.ended.partition_point(|it| it.marker < offset);
        self.ended.drain(..settled);
    }

    /// Returns the ended transactions whose markers are not yet known to be both replicated and
    /// flushed, in marker order.
    pub(crate) fn ended(&self) -> impl ExactSizeIterator<Item = &EndedTransaction> {
        self.ended.iter()
    }
}
