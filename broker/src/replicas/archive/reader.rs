//! Reads the records below a replica's local start from the archive.
//!
//! Invariant: a read holds no lock and no disk thread while it waits for the store. What cannot be
//! read is reported as a problem of the partition, and is never skipped.

mod cache;
mod objects;
mod search;
mod select;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_archive::ArchiveError;
use kuorum_metadata::MetadataImage;
use kuorum_partition::replica_set::Key;
use kuorum_partition::{ReadError, RemotePart};
use kuorum_protocol::record::filler;
use kuorum_protocol::{LeaderEpoch, Monotonic, Offset, Timestamp};
use kuorum_storage::EndedTransaction;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::config::BrokerConfig;
use crate::replicas::archive::Archive;
use crate::replicas::hosted::Hosted;
use crate::replicas::throttle::RateLimit;
use cache::Cache;
pub use cache::RETRY_BACKOFF;
use objects::{Objects, SPAN_BYTES};
pub use select::Wanted;

/// How many partitions of one request wait for the archive at a time.
pub const CONCURRENT_READS: usize = 32;
/// By how many spans a partition's read-ahead grows with each read.
const READ_AHEAD_STEP: usize = 4;
/// A partition that is not read for this long gives up its share of the read-ahead.
const READ_AHEAD_IDLE: Duration = Duration::from_secs(2);
/// How long a failed read stays a problem if nobody repeats it. A lost object stays for longer.
const FAILURE_SHOWN: Duration = Duration::from_secs(60);
const LOSS_SHOWN: Duration = Duration::from_secs(3600);
/// For how many committed offsets the first unread record is remembered.
const UNREAD_ENTRIES: u64 = 4096;
/// How many of those are searched at a time, so that they leave the cache to consumers.
const UNREAD_SEARCHES: usize = 8;
pub(super) const RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
const ACTIVITY: &str = "read";

/// A partition, a committed offset and the local start.
type UnreadKey = (Key, Offset, Offset);

#[derive(Debug)]
pub struct RemoteReader {
    archive: Arc<Archive>,
    objects: Objects,
    unread: Cache<UnreadKey, (Offset, Option<Timestamp>)>,
    unread_searches: Semaphore,
    /// `remote.log.manager.fetch.max.bytes.per.second`.
    pub limit: RateLimit,
    /// How many spans all partitions together may read ahead.
    read_ahead_max: usize,
    /// How many spans each partition may read ahead, and when it was last read.
    read_ahead: Mutex<BTreeMap<Key, (usize, Instant)>>,
    failures: Mutex<BTreeMap<Key, Failure>>,
}

/// A partition's latest failed read.
#[derive(Debug)]
struct Failure {
    /// The offset whose successful read ends the problem. `None` for any.
    offset: Option<Offset>,
    _expiry: AbortOnDropHandle<()>,
}

/// Batches from the archive.
#[derive(Debug, Default)]
pub struct RemoteRecords {
    pub batches: Bytes,
    pub aborted: Vec<EndedTransaction>,
    /// The offset at which reading continues.
    pub next: Offset,
    /// No record is left below the local start. `batches` is one empty batch that ends there.
    pub is_gap: bool,
    /// Whether the next read needs another span.
    ends_span: bool,
}

impl RemoteReader {
    pub fn new(archive: Arc<Archive>, cache_bytes: u64) -> Self {
        Self {
            objects: Objects::new(Arc::clone(&archive), cache_bytes),
            archive,
            unread: Cache::new(UNREAD_ENTRIES),
            unread_searches: Semaphore::new(UNREAD_SEARCHES),
            limit: RateLimit::default(),
            read_ahead_max: (cache_bytes / 2 / SPAN_BYTES) as usize,
            read_ahead: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// Checks the consumers' rate limit. The error is the time to wait.
    pub fn admit(
        &self,
        config: &BrokerConfig,
        image: &MetadataImage,
        now: Monotonic,
    ) -> Result<(), Duration> {
        let file = config.remote_log_manager_fetch_max_bytes_per_second;
        let rate = image.live_number(config.node_id, RATE, file);
        self.limit.set(i64::try_from(rate).unwrap_or(i64::MAX));
        self.limit.admit(now)
    }

    /// Reads batches of `part`. If the future is dropped, its download continues for the next call.
    pub async fn read(
        &self,
        hosted: &Arc<Hosted>,
        part: &RemotePart,
        wanted: Wanted,
    ) -> Result<RemoteRecords, ArchiveError> {
        let read = self.read_spans(part, wanted).await;
        match &read {
            Ok(_) => self.note_success(hosted, wanted.from),
            Err(error) => self.note_failure(hosted, Some(wanted.from), error),
        }
        read
    }

    /// Starts to download what follows `read`. The window grows as a partition is read, so that a
    /// consumer that looks at one record causes few downloads.
    pub fn read_ahead(&self, hosted: &Hosted, part: &RemotePart, read: &RemoteRecords) {
        if !read.ends_span {
            return;
        }
        let (mut windows, now) = (self.read_ahead.lock(), Instant::now());
        windows.retain(|_, (_, at)| now - *at < READ_AHEAD_IDLE);
        let before = windows.remove(&hosted.key()).map_or(0, |it| it.0);
        let window = (before + READ_AHEAD_STEP).min(self.read_ahead_max / (windows.len() + 1));
        if window > 0 {
            windows.insert(hosted.key(), (window, now));
        }
        drop(windows);
        self.objects.prefetch(part, read.next, window);
    }

    async fn read_spans(
        &self,
        part: &RemotePart,
        mut wanted: Wanted,
    ) -> Result<RemoteRecords, ArchiveError> {
        while wanted.from < part.end {
            let reference = self.objects.look_up(part, wanted.from).await?;
            let chunk = self.objects.open(&reference).await?;
            for span in chunk.spans_from(wanted.from) {
                if chunk.blocks(span)[0].start >= part.end {
                    break;
                }
                let found =
                    select::select(&self.objects.span(&chunk, span).await?, wanted, part.end);
                if found.is_full || !found.batches.is_empty() {
                    return Ok(RemoteRecords {
                        aborted: aborted_in(&chunk, wanted.from, found.next),
                        batches: found.batches,
                        next: found.next,
                        is_gap: false,
                        ends_span: !found.is_full,
                    });
                }
            }
            wanted.from = reference.end;
        }
        let last = part.end.plus(-1);
        let epoch = self.objects.manifest(part).await?.epoch_at(last);
        Ok(RemoteRecords {
            batches: filler(last, part.end, epoch.unwrap_or(LeaderEpoch::UNKNOWN)).into(),
            next: part.end,
            is_gap: true,
            ..RemoteRecords::default()
        })
    }

    /// Waits for a lookup in the archive until `deadline`, and reports its failure.
    pub async fn until<T>(
        &self,
        hosted: &Arc<Hosted>,
        deadline: Instant,
        lookup: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, ReadError> {
        let found = timeout_at(deadline, lookup).await;
        found
            .map_err(|_| ReadError::ArchiveTimedOut)?
            .map_err(|error| {
                self.note_failure(hosted, None, &error);
                ReadError::Archive(error.to_string())
            })
    }

    #[cfg_attr(feature = "mutations", without(ReadFailuresGoUnnamed => {}))]
    fn note_failure(&self, hosted: &Arc<Hosted>, offset: Option<Offset>, error: &ArchiveError) {
        let (offset, shown) = match error.is_loss() {
            true => (offset, LOSS_SHOWN),
            false => (None, FAILURE_SHOWN),
        };
        let (archive, replica) = (Arc::clone(&self.archive), Arc::downgrade(hosted));
        let expiry = tokio::spawn(async move {
            archive.clock.sleep(shown).await;
            if let Some(hosted) = replica.upgrade() {
                archive.report(&hosted, ACTIVITY, None);
            }
        });
        let failure = Failure {
            offset,
            _expiry: AbortOnDropHandle::new(expiry),
        };
        let mut failures = self.failures.lock();
        failures.insert(hosted.key(), failure);
        self.archive
            .report(hosted, ACTIVITY, Some(error.to_string()));
    }

    fn note_success(&self, hosted: &Hosted, offset: Offset) {
        let mut failures = self.failures.lock();
        let failure = failures.get(&hosted.key());
        if failure.is_some_and(|it| it.offset.is_none_or(|failed| failed == offset)) {
            failures.remove(&hosted.key());
            self.archive.report(hosted, ACTIVITY, None);
        }
    }
}

#[cfg_attr(feature = "mutations", without(TieredAbortsShown => Vec::new()))]
fn aborted_in(chunk: &objects::Chunk, from: Offset, until: Offset) -> Vec<EndedTransaction> {
    let aborted = chunk
        .index
        .aborted_in(from, until)
        .map(|it| EndedTransaction {
            producer_id: it.producer_id,
            first: it.first_offset,
            marker: it.last_offset,
            stable: Offset::ZERO,
            committed: false,
        });
    aborted.collect()
}
