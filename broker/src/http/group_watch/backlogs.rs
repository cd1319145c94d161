//! Counts, on a partition's leader, the records that a consumer group has not read yet, and caches
//! the counts between requests.
//!
//! Invariant: counting runs on the log directory's threads, for a limited time per request. A count
//! that does not finish in that time yields an upper bound, and the next request continues it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_protocol::{DirectoryId, LeaderEpoch, Monotonic, Offset};
use kuorum_storage::Backlog;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::replicas::hosted::Hosted;
use kuorum_partition::replica_set;

/// How long one request may spend counting unread records in each log directory.
const COUNT_TIME: Duration = Duration::from_millis(200);
/// How long a request waits for the counts. A disk may be slow, or its threads busy.
const COUNT_TIMEOUT: Duration = Duration::from_millis(300);
/// The minimum number of batches examined in one step of counting unread records, even if the time
/// for that step has run out.
const MIN_BATCHES: usize = 8;
/// The maximum number of batches examined in one step of counting unread records.
const MAX_BATCHES: usize = 10_000;
/// The maximum size and age of one generation of the cache of unread record counts. The cache has a
/// current and a previous generation. When the current generation reaches either limit, it replaces
/// the previous generation, and a new one is started.
const GENERATION: (usize, Duration) = (100_000, Duration::from_secs(10 * 60));

/// Identifies a cached count of unread records: the partition, its leader epoch, and the group's
/// committed offset from which the count starts.
pub(super) type Key = (replica_set::Key, LeaderEpoch, Offset);

/// An unfinished count of unread records, which has not reached the offset `until`.
#[derive(Debug)]
pub(super) struct Pending {
    pub hosted: Arc<Hosted>,
    pub key: Key,
    pub backlog: Backlog,
    pub until: Offset,
}

#[derive(Debug, Default)]
pub(super) struct Backlogs(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    current: HashMap<Key, Backlog>,
    previous: HashMap<Key, Backlog>,
    started: Monotonic,
    /// A counter that selects which partition's unread records a request counts first. Rotating the
    /// start keeps any partition from being starved of time.
    steps: usize,
}

impl Backlogs {
    pub fn get(&self, key: &Key) -> Option<Backlog> {
        let cache = self.0.lock();
        let found = cache.current.get(key).or_else(|| cache.previous.get(key));
        found.copied()
    }

    pub fn put(&self, key: Key, backlog: Backlog, now: Monotonic) {
        let mut cache = self.0.lock();
        if cache.current.len() >= GENERATION.0 || now.since(cache.started) >= GENERATION.1 {
            cache.previous = std::mem::take(&mut cache.current);
            cache.started = now;
        }
        cache.current.insert(key, backlog);
    }

    /// Continues the `pending` counts of unread records until they finish or the request's time
    /// runs out.
    pub async fn count(self: &Arc<Self>, mut pending: Vec<Pending>, clock: &Clock) {
        let first = self.0.lock().steps.checked_rem(pending.len());
        pending.rotate_left(first.unwrap_or(0));
        let mut by_directory: BTreeMap<DirectoryId, Vec<Pending>> = BTreeMap::new();
        for count in pending {
            let directory = count.hosted.directory;
            by_directory.entry(directory).or_default().push(count);
        }
        let jobs = by_directory.into_values().map(|pending| {
            let threads = Arc::clone(pending[0].hosted.disk_threads());
            let (backlogs, clock) = (Arc::clone(self), clock.clone());
            async move {
                threads
                    .run(move || backlogs.advance(&pending, &clock))
                    .await
            }
        });
        // Counts that finish after the timeout are cached for the next request.
        let _ = timeout(COUNT_TIMEOUT, join_all(jobs)).await;
    }

    /// Continues each unfinished count of unread records, giving each an equal share of the
    /// remaining time. Blocks on disk reads.
    fn advance(&self, pending: &[Pending], clock: &Clock) {
        let now = || clock.now().monotonic;
        let deadline = now() + COUNT_TIME;
        for (done, count) in pending.iter().enumerate() {
            let left = deadline.since(now());
            if left.is_zero() {
                return;
            }
            let step_ends = now() + left.div_f64((pending.len() - done) as f64);
            let goes_on =
                |batches| batches < MIN_BATCHES || (batches < MAX_BATCHES && now() < step_ends);
            let scan = count
                .hosted
                .with(|partition, _| partition.log().plan_count(count.backlog, count.until));
            if let Some(backlog) = scan.and_then(|scan| scan.run(goes_on)) {
                self.put(count.key, backlog, now());
            }
            self.0.lock().steps += 1;
        }
    }
}
