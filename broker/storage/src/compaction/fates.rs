//! What became of the transactions that a compaction comes by.
//! Law: the records of those that were given up go. A marker stays for as long as anything of its
//! transaction does, or nothing else tells of its producer's epoch; then it goes as late as a
//! tombstone.

use std::collections::{HashMap, HashSet};

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Offset, ProducerEpoch, ProducerId};

use crate::producer_state::ProducerStates;
use crate::transactions::EndedTransaction;

/// What the log's state knows of a producer: its epoch, and the last record it wrote in that.
type Known = (ProducerEpoch, Option<Offset>);

#[derive(Debug)]
pub(crate) struct Fates {
    producers: HashMap<ProducerId, Known>,
    /// From where to where the transactions reach that were given up, rising.
    aborted: HashMap<ProducerId, Vec<(Offset, Offset)>>,
    /// Whose open transaction has left something so far.
    leaving: HashSet<ProducerId>,
}

impl Fates {
    pub(crate) fn new(producers: &ProducerStates) -> Self {
        let known = producers.iter().map(|(id, producer)| {
            let last = producer.batches.back().map(|batch| batch.last_offset);
            (id, (producer.epoch, last))
        });
        Self {
            producers: known.collect(),
            aborted: HashMap::new(),
            leaving: HashSet::new(),
        }
    }

    /// These were given up. They come in the order of their markers.
    pub(super) fn learn(&mut self, aborted: &[EndedTransaction]) {
        for one in aborted {
            let those = self.aborted.entry(one.producer_id).or_default();
            those.push((one.first, one.marker));
        }
    }

    /// Whether it was written in a transaction that was given up.
    pub(super) fn is_aborted(&self, batch: &BatchView<'_>) -> bool {
        let those = self.aborted.get(&batch.producer_id());
        let Some(those) = those.filter(|_| batch.is_transactional() && !batch.is_control()) else {
            return false;
        };
        let next = those.partition_point(|(_, marker)| *marker <= batch.base_offset());
        let next = those.get(next);
        next.is_some_and(|(first, _)| *first <= batch.base_offset())
    }

    /// Whether nothing else tells what its producer wrote last.
    pub(super) fn is_last_of_its_producer(&self, batch: &BatchView<'_>) -> bool {
        let known = self.producers.get(&batch.producer_id());
        known.is_some_and(|(_, last)| *last == Some(batch.last_offset()))
    }

    /// Something of a batch stays.
    pub(super) fn stays(&mut self, batch: &BatchView<'_>) {
        if batch.is_transactional() && !batch.is_control() {
            self.leaving.insert(batch.producer_id());
        }
    }

    /// Whether a marker is still needed. The next batch of its producer is of another transaction.
    pub(super) fn is_needed(&mut self, marker: &BatchView<'_>) -> bool {
        let id = marker.producer_id();
        let tells_epoch = self.producers.get(&id) == Some(&(marker.producer_epoch(), None));
        self.leaving.remove(&id) || tells_epoch
    }
}
