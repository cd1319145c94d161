//! Decompressed batches for ordered share groups, which deliver one batch over many responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashlink::LinkedHashSet;
use kuorum_coordinator::share::partition::Batch;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::record::{BatchView, IndexedBatch, RecordError};
use kuorum_protocol::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

/// The approximate memory of an entry without its records.
const ENTRY_BYTES: usize = 400;

/// Identifies a log's contents. Entries from before a truncation or compaction are never found
/// again, and age out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogVersion {
    pub partition: Key,
    pub leader_epoch: LeaderEpoch,
    pub history: u64,
    pub read_committed: bool,
}

/// A batch with its records and the hashes of their keys.
#[derive(Debug)]
pub struct DecodedBatch {
    pub header: Batch<'static>,
    /// `None` if the batch is not deliverable.
    pub records: Option<IndexedBatch>,
    keys: Box<[(Offset, u128)]>,
}

/// Holds up to `share.ordering.cache.bytes`, and evicts the least recently used batch.
#[derive(Debug)]
pub struct BatchCache {
    capacity: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_last_offset: BTreeMap<(LogVersion, Offset), Arc<DecodedBatch>>,
    by_use: LinkedHashSet<(LogVersion, Offset)>,
    bytes: usize,
}

impl DecodedBatch {
    pub fn new(header: Batch<'static>, view: &BatchView<'_>) -> Result<Self, RecordError> {
        let records = header
            .deliverable
            .then(|| IndexedBatch::new(view))
            .transpose()?;
        let keys = (records.iter().flat_map(|it| it.records()))
            .map(|(offset, record)| (offset, key_hash(record.key)))
            .collect();
        Ok(Self {
            header,
            records,
            keys,
        })
    }

    pub fn with_keys(&self) -> Batch<'_> {
        Batch {
            keys: &self.keys,
            ..self.header
        }
    }

    pub fn size(&self) -> usize {
        ENTRY_BYTES + size_of_val(&*self.keys) + self.records.as_ref().map_or(0, IndexedBatch::size)
    }
}

/// Hashes are stored with acquisitions, so this function must never change.
fn key_hash(key: Option<&[u8]>) -> u128 {
    key.map_or(0, |key| {
        let hash = digest(&SHA256, key);
        u128::from_be_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
    })
}

impl BatchCache {
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            state: Mutex::default(),
        }
    }

    /// Returns the batch that covers `offset`.
    pub fn get(&self, log: LogVersion, offset: Offset) -> Option<Arc<DecodedBatch>> {
        let state = &mut *self.state.lock();
        let (key, batch) = state.by_last_offset.range((log, offset)..).next()?;
        if key.0 != log || batch.header.first > offset {
            return None;
        }
        state.by_use.to_back(key);
        Some(Arc::clone(batch))
    }

    pub fn insert(&self, log: LogVersion, batch: &Arc<DecodedBatch>) {
        let (mut state, key) = (self.state.lock(), (log, batch.header.last));
        if batch.size() > self.capacity || !state.by_use.insert(key) {
            return;
        }
        state.by_last_offset.insert(key, Arc::clone(batch));
        state.bytes += batch.size();
        while state.bytes > self.capacity
            && let Some(oldest) = state.by_use.pop_front()
        {
            let evicted = state.by_last_offset.remove(&oldest);
            state.bytes -= evicted.map_or(0, |it| it.size());
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;

    use super::*;

    #[test]
    fn key_hashes_are_stable() {
        assert_eq!(key_hash(None), 0);
        assert_eq!(
            key_hash(Some(b"abc")),
            0xba78_16bf_8f01_cfea_4141_40de_5dae_2223
        );
    }

    #[test]
    fn the_least_recently_used_batch_is_evicted() {
        let (cache, leader_epoch) = (BatchCache::new(2 * ENTRY_BYTES), LeaderEpoch(0));
        let log = LogVersion {
            partition: (TopicId::ZERO, 0),
            leader_epoch,
            history: 1,
            read_committed: false,
        };
        let has = |offset| cache.get(log, Offset(offset)).is_some();
        for first in [0, 10, 20].map(Offset) {
            let header = Batch {
                first,
                last: first.plus(9),
                leader_epoch,
                deliverable: false,
                keys: &[],
            };
            cache.insert(
                log,
                &Arc::new(DecodedBatch {
                    header,
                    records: None,
                    keys: Box::default(),
                }),
            );
            assert!(has(5));
        }
        assert_eq!(
            [9, 10, 19, 20, 30].map(has),
            [true, false, false, true, false]
        );
        assert!(
            cache
                .get(LogVersion { history: 0, ..log }, Offset(5))
                .is_none()
        );
    }
}
