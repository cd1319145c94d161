//! Decompressed batches for ordered share groups, which deliver one batch over many responses.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use hashlink::LinkedHashSet;
use kuorum_coordinator::share::partition::Batch;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::record::{BatchView, IndexedBatch, RecordError};
use kuorum_protocol::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::time::Instant;

/// The approximate memory of an entry without its records.
const ENTRY_BYTES: usize = 400;
/// The number of partitions whose batches can be decompressed concurrently.
const DECODE_LOCKS: usize = 16;
/// How long unused batches are kept if they are too large for the main cache.
const OVERSIZED_LIFETIME: Duration = Duration::from_secs(60);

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
    ordinary: Mutex<Lru>,
    /// Holds the batches that are too large for the main cache. Without this, each fetch would
    /// decompress its own copy.
    oversized: Mutex<Lru>,
    decoding: [tokio::sync::Mutex<()>; DECODE_LOCKS],
    hasher: RandomState,
}

/// An LRU cache of decoded batches. It always keeps its newest batch, even one that exceeds the
/// capacity.
#[derive(Debug, Default)]
struct Lru {
    capacity: usize,
    last_used: Option<Instant>,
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
    pub fn new(capacity: usize, oversized_capacity: usize) -> Self {
        Self {
            ordinary: Mutex::new(Lru::new(capacity)),
            oversized: Mutex::new(Lru::new(oversized_capacity)),
            decoding: Default::default(),
            hasher: RandomState::new(),
        }
    }

    /// Returns the batch that covers `offset`.
    pub fn get(&self, log: LogVersion, offset: Offset) -> Option<Arc<DecodedBatch>> {
        let ordinary = self.ordinary.lock().get(log, offset);
        ordinary.or_else(|| {
            let mut oversized = self.oversized.lock();
            oversized
                .get(log, offset)
                .inspect(|_| oversized.last_used = Some(Instant::now()))
        })
    }

    pub fn insert(&self, log: LogVersion, batch: &Arc<DecodedBatch>) {
        let mut ordinary = self.ordinary.lock();
        if batch.size() <= ordinary.capacity {
            return ordinary.insert(log, batch);
        }
        let mut oversized = self.oversized.lock();
        oversized.insert(log, batch);
        oversized.last_used = Some(Instant::now());
    }

    /// Returns a guard to hold while decompressing, so that concurrent fetches share one copy.
    pub async fn lock_decoding(&self, log: LogVersion) -> tokio::sync::MutexGuard<'_, ()> {
        self.decoding[self.hasher.hash_one(log.partition) as usize % DECODE_LOCKS]
            .lock()
            .await
    }

    /// Drops the oversized batches if they are no longer used. Returns how many bytes of oversized
    /// batches still count against `share.memory.max.bytes`.
    pub fn trim_oversized(&self) -> usize {
        let mut oversized = self.oversized.lock();
        if oversized
            .last_used
            .is_some_and(|at| at.elapsed() >= OVERSIZED_LIFETIME)
        {
            *oversized = Lru::new(oversized.capacity);
        }
        oversized.bytes.min(oversized.capacity)
    }
}

impl Lru {
    fn new(capacity: usize) -> Self {
        Self {
            capacity,
            ..Self::default()
        }
    }

    fn get(&mut self, log: LogVersion, offset: Offset) -> Option<Arc<DecodedBatch>> {
        let (key, batch) = self.by_last_offset.range((log, offset)..).next()?;
        if key.0 != log || batch.header.first > offset {
            return None;
        }
        self.by_use.to_back(key);
        Some(Arc::clone(batch))
    }

    fn insert(&mut self, log: LogVersion, batch: &Arc<DecodedBatch>) {
        let key = (log, batch.header.last);
        if !self.by_use.insert(key) {
            return;
        }
        self.by_last_offset.insert(key, Arc::clone(batch));
        self.bytes += batch.size();
        while self.bytes > self.capacity
            && self.by_use.len() > 1
            && let Some(oldest) = self.by_use.pop_front()
        {
            let evicted = self.by_last_offset.remove(&oldest);
            self.bytes -= evicted.map_or(0, |batch| batch.size());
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

    const LOG: LogVersion = LogVersion {
        partition: (TopicId::ZERO, 0),
        leader_epoch: LeaderEpoch(0),
        history: 1,
        read_committed: false,
    };

    /// Inserts a batch of ten offsets, whose size is `ENTRY_BYTES`.
    fn insert(cache: &BatchCache, first: i64) {
        let header = Batch {
            first: Offset(first),
            last: Offset(first + 9),
            leader_epoch: LOG.leader_epoch,
            deliverable: false,
            keys: &[],
        };
        cache.insert(
            LOG,
            &Arc::new(DecodedBatch {
                header,
                records: None,
                keys: Box::default(),
            }),
        );
    }

    #[test]
    fn the_least_recently_used_batch_is_evicted() {
        // The first `BatchCache` keeps the batches in its main cache. The second one's main cache
        // is too small, so it keeps them in its separate cache for oversized batches.
        for cache in [
            BatchCache::new(2 * ENTRY_BYTES, 0),
            BatchCache::new(1, 2 * ENTRY_BYTES),
        ] {
            let has = |offset| cache.get(LOG, Offset(offset)).is_some();
            for first in [0, 10, 20] {
                insert(&cache, first);
                assert!(has(5));
            }
            assert_eq!(
                [9, 10, 19, 20, 30].map(has),
                [true, false, false, true, false]
            );
            assert!(
                cache
                    .get(LogVersion { history: 0, ..LOG }, Offset(5))
                    .is_none()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_of_any_size_is_kept_while_it_is_used() {
        let cache = BatchCache::new(1, 2);
        insert(&cache, 0);
        for (idle, is_kept) in [
            (OVERSIZED_LIFETIME / 2, true),
            (OVERSIZED_LIFETIME / 2, true),
            (OVERSIZED_LIFETIME, false),
        ] {
            tokio::time::advance(idle).await;
            assert_eq!(cache.trim_oversized() > 0, is_kept);
            assert_eq!(cache.get(LOG, Offset(0)).is_some(), is_kept);
        }
    }
}
