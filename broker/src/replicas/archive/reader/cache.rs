//! A bounded cache of downloads. Readers of the same key share one download, which continues when
//! they stop waiting.
//!
//! Invariant: running downloads count towards the capacity. A finished one is not evicted before
//! its reader has had time to return for it, so a full cache slows readers but does not stop them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use kuorum_archive::ArchiveError;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// How long a failure is returned before the download is tried again.
pub const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// How long a download that nobody has read is safe from eviction.
const UNREAD_LIFETIME: Duration = Duration::from_secs(2);
/// How often a reader that found no room checks whether an unread download has expired.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Small entries are counted as larger, so that there are never more than this.
const MAX_ENTRIES: u64 = 4096;

/// Yields the result and the time at which it arrived.
type Download<V> = Shared<BoxFuture<'static, (Result<V, ArchiveError>, Instant)>>;

pub(super) struct Cache<K, V> {
    capacity: u64,
    state: Mutex<State<K, V>>,
    evictable: Notify,
}

struct State<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// The keys, least recently used first.
    order: BTreeMap<u64, K>,
    uses: u64,
    bytes: u64,
}

struct Entry<V> {
    download: Download<V>,
    _task: AbortOnDropHandle<()>,
    bytes: u64,
    last_use: u64,
    was_read: bool,
}

impl<K: Ord + Clone, V: Clone + Send + Sync + 'static> Cache<K, V> {
    pub fn new(capacity: u64) -> Self {
        Self {
            capacity,
            state: Mutex::new(State {
                entries: BTreeMap::new(),
                order: BTreeMap::new(),
                uses: 0,
                bytes: 0,
            }),
            evictable: Notify::new(),
        }
    }

    /// Returns the value of `key`. If it is absent, waits for room and calls `load`.
    pub async fn get<F>(&self, key: &K, bytes: u64, load: impl Fn() -> F) -> Result<V, ArchiveError>
    where
        F: Future<Output = Result<V, ArchiveError>> + Send + 'static,
    {
        let download = loop {
            let evictable = self.evictable.notified();
            if let Some(download) = self.start(key, bytes, self.capacity, &load) {
                break download;
            }
            let _ = timeout(ROOM_CHECK_INTERVAL, evictable).await;
        };
        let (result, _) = download.await;
        if let Some(entry) = self.state.lock().entries.get_mut(key)
            && !std::mem::replace(&mut entry.was_read, true)
        {
            self.evictable.notify_one();
        }
        result
    }

    /// Starts a download that nobody waits for yet, unless that would leave less than a quarter of
    /// the cache to those who do. Returns whether there was room.
    pub fn prefetch<F>(&self, key: &K, bytes: u64, load: impl Fn() -> F) -> bool
    where
        F: Future<Output = Result<V, ArchiveError>> + Send + 'static,
    {
        let limit = self.capacity / 4 * 3;
        bytes <= limit && self.start(key, bytes, limit, load).is_some()
    }

    fn start<F>(&self, key: &K, bytes: u64, limit: u64, load: impl Fn() -> F) -> Option<Download<V>>
    where
        F: Future<Output = Result<V, ArchiveError>> + Send + 'static,
    {
        let mut state = self.state.lock();
        let entry = match state.remove(key).filter(|it| !it.is_retry_due()) {
            Some(entry) => entry,
            None => {
                let bytes = bytes.max(self.capacity / MAX_ENTRIES);
                // A value that exceeds the limit is admitted alone.
                state.shrink_to(limit.saturating_sub(bytes))?;
                let download = load().map(|it| (it, Instant::now())).boxed().shared();
                Entry {
                    _task: AbortOnDropHandle::new(tokio::spawn(download.clone().map(drop))),
                    download,
                    bytes,
                    last_use: 0,
                    was_read: false,
                }
            }
        };
        let download = entry.download.clone();
        state.insert(key, entry);
        Some(download)
    }
}

impl<K: Ord + Clone, V: Clone> State<K, V> {
    fn insert(&mut self, key: &K, mut entry: Entry<V>) {
        self.uses += 1;
        self.bytes += entry.bytes;
        entry.last_use = self.uses;
        self.order.insert(self.uses, key.clone());
        self.entries.insert(key.clone(), entry);
    }

    fn remove(&mut self, key: &K) -> Option<Entry<V>> {
        let entry = self.entries.remove(key)?;
        self.order.remove(&entry.last_use);
        self.bytes -= entry.bytes;
        Some(entry)
    }

    fn shrink_to(&mut self, bytes: u64) -> Option<()> {
        while self.bytes > bytes {
            let mut keys = self.order.values();
            let key = keys.find(|key| self.entries[*key].is_evictable())?.clone();
            self.remove(&key);
        }
        Some(())
    }
}

impl<V: Clone> Entry<V> {
    fn is_retry_due(&self) -> bool {
        matches!(self.download.peek(), Some((Err(_), at)) if at.elapsed() >= RETRY_BACKOFF)
    }

    fn is_evictable(&self) -> bool {
        let finished = self.download.peek();
        finished.is_some_and(|(_, at)| self.was_read || at.elapsed() >= UNREAD_LIFETIME)
    }
}

impl<K, V> std::fmt::Debug for Cache<K, V> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Cache of {} bytes", self.capacity)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use kuorum_archive::ErrorKind;
    use tokio::time::sleep;

    use super::*;

    const LATENCY: Duration = Duration::from_millis(50);

    async fn load() -> Result<(), ArchiveError> {
        sleep(LATENCY).await;
        Ok(())
    }

    async fn time<T>(work: impl Future<Output = T>) -> Duration {
        let began = Instant::now();
        work.await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn downloads_beyond_the_capacity_take_turns() {
        let (cache, keys) = (Cache::new(40), Vec::from_iter(0..12));
        let all = join_all(keys.iter().map(|key| cache.get(key, 10, load)));
        assert_eq!(time(all).await, 3 * LATENCY);
        assert_eq!(cache.state.lock().bytes, 40);
        assert_eq!(time(cache.get(&99, 500, load)).await, LATENCY);
        assert_eq!(cache.state.lock().entries.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_waits_for_its_reader_but_not_for_ever() {
        let cache = Cache::new(10);
        assert!(cache.get(&1, 10, load).now_or_never().is_none());
        assert!(timeout(9 * LATENCY, cache.get(&2, 10, load)).await.is_err());
        assert_eq!(cache.get(&1, 10, load).now_or_never(), Some(Ok(())));
        assert!(cache.get(&2, 10, load).now_or_never().is_none());
        assert!(time(cache.get(&3, 10, load)).await > UNREAD_LIFETIME);
    }

    #[tokio::test(start_paused = true)]
    async fn prefetching_leaves_room_for_readers() {
        let cache = Cache::new(40);
        let started = [1, 2, 3, 4].map(|key| cache.prefetch(&key, 10, load));
        assert_eq!(started, [true, true, true, false]);
        assert_eq!(time(cache.get(&5, 10, load)).await, LATENCY);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_retried_after_a_backoff() {
        let cache = Cache::new(10);
        let fail = || async {
            Err(ArchiveError {
                kind: ErrorKind::Throttled,
                location: String::new(),
                detail: String::new(),
            })
        };
        assert!(cache.get(&1, 10, fail).await.is_err());
        assert!(cache.get(&1, 10, load).await.is_err());
        sleep(RETRY_BACKOFF).await;
        assert_eq!(cache.get(&1, 10, load).await, Ok(()));
    }
}
