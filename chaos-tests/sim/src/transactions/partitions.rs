//! Partitions that transactions write to. They track only which producer has an open transaction,
//! and in which epoch.

use std::collections::BTreeMap;

use kuorum_coordinator::transaction::{Markers, Producer};
use kuorum_protocol::error_code::ErrorCode;

/// A transaction's only write to one partition.
#[derive(Clone, Debug)]
pub(super) struct Written {
    pub id: String,
    pub producer: Producer,
    pub transaction: u64,
    /// Whether the leader adds the partition to the transaction (transaction version 2).
    pub adds: bool,
}

#[derive(Clone, Debug)]
enum Entry {
    Data { producer: i64, transaction: u64 },
    Marker { producer: i64, is_commit: bool },
}

#[derive(Clone, Copy, Debug, Default)]
struct Known {
    epoch: i16,
    is_open: bool,
    coordinator: u32,
    markers: usize,
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    log: Vec<Entry>,
    producers: BTreeMap<i64, Known>,
}

impl Partition {
    fn known(&self, producer: Producer) -> Known {
        let known = self.producers.get(&producer.id.0);
        known.copied().unwrap_or_default()
    }

    /// Returns how many of the producer's transactions have ended in this partition.
    pub(super) fn markers(&self, producer: Producer) -> usize {
        self.known(producer).markers
    }

    /// Accepts a write that is a duplicate or belongs to an open transaction. Returns `false` if it
    /// needs the coordinator's verification.
    ///
    /// # Errors
    /// If the producer is fenced.
    pub(super) fn takes(&mut self, written: &Written) -> Result<bool, ErrorCode> {
        let known = self.known(written.producer);
        if written.producer.epoch.0 < known.epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        let is_here = self.log.iter().any(|entry| {
            matches!(entry, Entry::Data { transaction, .. } if *transaction == written.transaction)
        });
        if is_here {
            return Ok(true);
        }
        let is_open = known.is_open && known.epoch == written.producer.epoch.0;
        if is_open {
            self.append(written);
        }
        Ok(is_open)
    }

    pub(super) fn append(&mut self, written: &Written) {
        let id = written.producer.id.0;
        let known = self.producers.entry(id).or_default();
        known.epoch = written.producer.epoch.0;
        known.is_open = true;
        self.log.push(Entry::Data {
            producer: id,
            transaction: written.transaction,
        });
    }

    /// Applies a marker. Returns `false` if its coordinator is fenced, and `true` if the marker was
    /// applied or is obsolete.
    pub(super) fn mark(&mut self, markers: &Markers, coordinator: u32) -> bool {
        let id = markers.producer.id.0;
        let epoch = markers.producer.epoch.0;
        let known = self.producers.entry(id).or_default();
        if epoch < known.epoch {
            return true;
        }
        if coordinator < known.coordinator {
            return false;
        }
        known.coordinator = coordinator;
        known.epoch = epoch;
        if known.is_open {
            known.is_open = false;
            self.log.push(Entry::Marker {
                producer: id,
                is_commit: markers.is_commit,
            });
        }
        known.markers += 1;
        true
    }

    /// Returns whether each transaction committed in this partition, or `None` if it is open.
    pub(super) fn fates(&self) -> BTreeMap<u64, Option<bool>> {
        let mut fates = BTreeMap::new();
        let mut open: BTreeMap<i64, Vec<u64>> = BTreeMap::new();
        for entry in &self.log {
            match entry {
                Entry::Data {
                    producer,
                    transaction,
                } => {
                    open.entry(*producer).or_default().push(*transaction);
                    fates.insert(*transaction, None);
                }
                Entry::Marker {
                    producer,
                    is_commit,
                } => {
                    for transaction in open.remove(producer).unwrap_or_default() {
                        fates.insert(transaction, Some(*is_commit));
                    }
                }
            }
        }
        fates
    }
}
