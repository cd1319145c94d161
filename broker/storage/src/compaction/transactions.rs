//! Transaction outcomes and producer state, as compaction needs them.
//!
//! Records of aborted transactions are removed. A marker is kept while any record of its
//! transaction remains, or while it is the only evidence of its producer's epoch. After that it
//! expires like a tombstone.

use std::collections::{HashMap, HashSet};

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Offset, ProducerEpoch, ProducerId};

use crate::producer_state::ProducerStates;
use crate::producer_state::transactions::EndedTransaction;

/// A producer's current epoch, and the last offset that it wrote in that epoch.
type LastWrite = (ProducerEpoch, Option<Offset>);

#[derive(Debug)]
pub(crate) struct TransactionOutcomes {
    producers: HashMap<ProducerId, LastWrite>,
    /// The first offset and marker offset of each producer's aborted transactions, in ascending
    /// order.
    aborted: HashMap<ProducerId, Vec<(Offset, Offset)>>,
    /// The producers whose current transaction has at least one batch that this compaction keeps.
    /// The marker that ends such a transaction must be kept too.
    retained: HashSet<ProducerId>,
}

impl TransactionOutcomes {
    pub(crate) fn new(producers: &ProducerStates) -> Self {
        let known = producers.iter().map(|(id, producer)| {
            let last = producer.batches.back().map(|batch| batch.last_offset);
            (id, (producer.epoch, last))
        });
        Self {
            producers: known.collect(),
            aborted: HashMap::new(),
            retained: HashSet::new(),
        }
    }

    /// Adds aborted transactions, which must be sorted by the offset of their abort marker.
    pub(super) fn learn(&mut self, aborted: &[EndedTransaction]) {
        for one in aborted {
            let those = self.aborted.entry(one.producer_id).or_default();
            those.push((one.first, one.marker));
        }
    }

    /// Returns whether `batch` belongs to an aborted transaction.
    pub(super) fn is_aborted(&self, batch: &BatchView<'_>) -> bool {
        let those = self.aborted.get(&batch.producer_id());
        let Some(those) = those.filter(|_| batch.is_transactional() && !batch.is_control()) else {
            return false;
        };
        let next = those.partition_point(|(_, marker)| *marker <= batch.base_offset());
        let next = those.get(next);
        next.is_some_and(|(first, _)| *first <= batch.base_offset())
    }

    /// Returns whether `batch` is its producer's last, and therefore needed to rebuild the producer
    /// state.
    pub(super) fn is_last_of_its_producer(&self, batch: &BatchView<'_>) -> bool {
        let known = self.producers.get(&batch.producer_id());
        known.is_some_and(|(_, last)| *last == Some(batch.last_offset()))
    }

    /// Notes that compaction keeps `batch`, even if only as an empty batch, so that the marker of
    /// its transaction is kept too.
    pub(super) fn stays(&mut self, batch: &BatchView<'_>) {
        if batch.is_transactional() && !batch.is_control() {
            self.retained.insert(batch.producer_id());
        }
    }

    /// Returns whether compaction must keep a transaction marker. The marker ends its producer's
    /// transaction, so this also clears what was tracked about that transaction.
    pub(super) fn is_needed(&mut self, marker: &BatchView<'_>) -> bool {
        let id = marker.producer_id();
        let tells_epoch = self.producers.get(&id) == Some(&(marker.producer_epoch(), None));
        self.retained.remove(&id) || tells_epoch
    }
}
