//! The salvage store, which keeps and serves copies of records that this broker's replicas have
//! truncated. Records are saved after an unclean leader election, or if this broker had
//! acknowledged them with `acks=1`. Each saved range of records is called an item.
//!
//! Invariant: the files are the source of truth, and all other state can be rebuilt from them.
//! Items are deleted only on request or by retention, oldest first, and every deletion is reported.

pub mod catalogue;
mod committed;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::record::BrokerEventKind;
use kuorum_metadata::rpc::internal::CommittedTruncation;
use kuorum_protocol::record::{BatchBuilder, Codec};
use kuorum_protocol::{DirectoryId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId};
use kuorum_storage::salvage::{self, Contents, Item, ItemId, SalvageOutcome, Summary, Visit};
use kuorum_storage::{AnyDir, LogDirs};
use kuorum_transport::Clock;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::cluster::event_reporter::EventReports;
use crate::cluster::freshness::Freshness;
use crate::replicas::disk_threads::blocking;
use catalogue::Catalogue;
pub use committed::Loss;
use kuorum_partition::{REPLACED_BY_MIRROR, Salvager, Stopwatch};

/// The maximum number of saved copies of truncated records that the broker keeps, however small
/// they are.
const MAX_ITEMS: usize = 10_000;
/// The maximum number of requests that may read saved records from disk at the same time.
const READERS: usize = 4;
/// An error message that is quoted in an event is cut to this many characters, because the event's
/// text is limited to 256 bytes.
const MAX_REASON_CHARS: usize = 60;

/// The broker-wide limits on salvage, which saves the records that replicas truncate after an
/// unclean election.
#[derive(Clone, Copy, Debug)]
pub struct SalvageLimits {
    /// `salvage.max.bytes`: the maximum total size of the saved records on this broker.
    pub total_bytes: u64,
    /// `salvage.copy.max.ms`: how long a truncation may be delayed to copy the records that it
    /// removes.
    pub copy_max: Duration,
}

impl Default for SalvageLimits {
    fn default() -> Self {
        Self {
            total_bytes: 10 << 30,
            copy_max: Duration::from_secs(2),
        }
    }
}

/// A salvaged item and its summary.
#[derive(Clone, Debug)]
pub struct Entry {
    pub contents: Contents<AnyDir>,
    pub summary: Arc<Summary>,
    /// The salvage directory that holds it.
    dir: AnyDir,
}

impl Entry {
    /// Returns the item's metadata.
    pub fn item(&self) -> &Item {
        self.contents.item()
    }
}

/// Stores copies of the records that this broker's replicas truncated after unclean leader
/// elections. Each saved range of records is called an item.
#[derive(Debug)]
pub struct Salvage {
    dirs: Vec<(DirectoryId, AnyDir)>,
    limits: SalvageLimits,
    clock: Clock,
    reports: Arc<EventReports>,
    /// The saved copies of truncated records, by name. Listings are paginated in this order.
    entries: RwLock<BTreeMap<String, Entry>>,
    /// The on-disk cache of summaries of the saved records, opened on first use. The lock is held
    /// throughout a scan of the salvage directories.
    catalogue: Mutex<Option<Catalogue>>,
    /// For each partition and kind of `Loss`, the last truncation whose records could not all be
    /// saved.
    unsaved: Mutex<BTreeMap<(Loss, TopicId, PartitionIndex), CommittedTruncation>>,
    wake: Notify,
    /// Limits how many requests read saved records from disk at the same time.
    pub(crate) readers: Semaphore,
}

impl Salvage {
    /// Opens the salvage store and removes copies of records that were left half written. Called
    /// before any log is opened.
    pub fn open(
        log_dirs: &LogDirs<AnyDir>,
        limits: SalvageLimits,
        clock: Clock,
        reports: Arc<EventReports>,
    ) -> Arc<Self> {
        let dirs = log_dirs.salvage_dirs();
        for (directory, dir) in &dirs {
            if let Err(cause) = salvage::remove_leftovers(dir) {
                warn!(%directory, %cause, "an incomplete salvaged item could not be removed");
            }
        }
        Arc::new(Self {
            dirs,
            limits,
            clock,
            reports,
            entries: RwLock::default(),
            catalogue: Mutex::new(None),
            unsaved: Mutex::default(),
            wake: Notify::new(),
            readers: Semaphore::new(READERS),
        })
    }

    /// Returns the handle with which the replicas in `directory` save records before truncating
    /// them.
    pub fn salvager(&self, directory: DirectoryId) -> Option<Salvager<AnyDir>> {
        let clock = self.clock.clone();
        Some(Salvager {
            dir: self.dir(directory)?.clone(),
            item_bytes: self.limits.total_bytes,
            copy_max: self.limits.copy_max,
            stopwatch: Stopwatch::new(move || clock.now().monotonic),
        })
    }

    fn dir(&self, directory: DirectoryId) -> Option<&AnyDir> {
        let found = self.dirs.iter().find(|(id, _)| *id == directory);
        found.map(|(_, dir)| dir)
    }

    /// Logs the outcome of a replica's attempt to save the records that it truncates, and reports
    /// it to the controllers as an event.
    pub fn was_set_aside(
        &self,
        topic_id: TopicId,
        topic: &str,
        partition: PartitionIndex,
        aside: SalvageOutcome,
    ) {
        let reason = match aside {
            SalvageOutcome::Kept(item) => {
                let (id, bytes, complete) = (item.id(), item.bytes, item.complete);
                warn!(%id, topic, partition, from = item.first_offset.0, to = item.end_offset.0, bytes, complete,
                      cause = item.cause, "salvaged the records that this replica truncates; see kuorum salvage");
                let kept = BrokerEventKind::SalvageSetAside {
                    item: id.to_string(),
                    first_offset: item.first_offset,
                    end_offset: item.end_offset,
                    bytes,
                    complete,
                };
                self.report(topic_id, partition, kept);
                return self.wake.notify_one();
            }
            SalvageOutcome::AlreadyKept(item) => {
                info!(id = %item.id(), topic, partition, "the truncated records were already salvaged");
                return self.wake.notify_one();
            }
            SalvageOutcome::OutOfBounds => "salvage.max.bytes leaves no room for it".to_owned(),
            SalvageOutcome::Failed(cause) => cause.to_string(),
        };
        error!(
            topic,
            partition,
            cause = reason,
            "the truncated records could not be salvaged"
        );
        let reason = reason.chars().take(MAX_REASON_CHARS).collect();
        let failed = BrokerEventKind::SalvageFailed { reason };
        self.report(topic_id, partition, failed);
    }

    /// Makes [`Self::run`] scan the salvage files on disk and refresh the in-memory index.
    pub fn request_scan(&self) {
        self.wake.notify_one();
    }

    /// Runs until `stop` is cancelled. Indexes each newly saved copy of truncated records as it
    /// appears, and every `interval` deletes the copies that exceed their retention limits.
    pub async fn run(
        self: Arc<Self>,
        freshness: Freshness,
        interval: Duration,
        stop: CancellationToken,
    ) {
        let (metadata, mut caught_up) = (&freshness.metadata, false);
        let scan = async |image: Option<Arc<MetadataImage>>| {
            let this = Arc::clone(&self);
            blocking(move || this.scan(image.as_deref())).await;
        };
        loop {
            scan(None).await;
            let is_due = caught_up && !self.too_many(&metadata.image()).is_empty();
            let confirmation = stop.run_until_cancelled(freshness.confirm("salvage retention"));
            if is_due && confirmation.await == Some(true) {
                // While a cluster recovery is pending, the topics' settings may be outdated.
                scan(Some(metadata.image()).filter(|image| image.recovery().is_none())).await;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.wake.notified() => {}
                () = self.clock.sleep(interval) => {}
                () = metadata.caught_up(), if !caught_up => caught_up = true,
            }
        }
    }

    /// Scans the salvage directories, and adds newly saved copies of truncated records to the
    /// index. If a metadata `image` is given, also deletes the copies that exceed the retention
    /// limits in its topic configs.
    pub fn scan(&self, image: Option<&MetadataImage>) {
        let mut catalogue = self.catalogue.lock();
        let mut found: BTreeMap<String, Entry> = BTreeMap::new();
        for (directory, dir) in &self.dirs {
            let items = salvage::items(dir).unwrap_or_else(|cause| {
                warn!(%directory, %cause, "salvaged items could not be listed");
                Vec::new()
            });
            for item in items {
                let id = item.id();
                let entry = match self.get(&id).filter(|known| *known.item() == item) {
                    Some(known) => Ok(known),
                    None => count(&mut catalogue, dir, item),
                };
                match entry {
                    Ok(entry) => {
                        found.insert(id.to_string(), entry);
                    }
                    Err(cause) => warn!(%id, %cause, "a salvaged item cannot be read"),
                }
            }
        }
        if let Some(catalogue) = catalogue.as_ref() {
            catalogue.keep_only(|name| found.contains_key(name));
        }
        *self.entries.write() = found;
        if let Some(image) = image {
            for (id, why) in self.too_many(image) {
                if let Err(cause) = self.evict(catalogue.as_ref(), &id, why) {
                    warn!(%id, %cause, "a salvaged item could not be deleted");
                }
            }
        }
    }

    /// Returns the saved copies of truncated records that must be deleted because of the age, size
    /// or count limits, each with the reason. Copies of uncommitted `acks=1` records are deleted
    /// first, so that they never displace committed records. Otherwise the oldest copies are
    /// deleted first.
    fn too_many(&self, image: &MetadataImage) -> Vec<(ItemId, &'static str)> {
        let now = self.clock.earliest_now().wall;
        let entries = self.entries.read();
        let mut newest_first: Vec<&Item> = entries.values().map(Entry::item).collect();
        newest_first.retain(|item| !item.cause.contains(REPLACED_BY_MIRROR));
        newest_first.sort_by_key(|item| {
            let age = Reverse((item.created_at, item.id()));
            (item.is_acknowledged_alone(), age)
        });
        let mut gone = Vec::new();
        let (mut total, mut count) = (0_u64, 0);
        let mut of_partition: HashMap<(TopicId, PartitionIndex), u64> = HashMap::new();
        for item in newest_first {
            // If the topic has been deleted, the cluster's default topic configs apply.
            let policy = image.effective_topic_config(&item.topic);
            let (keep, most) = (policy.salvage_retention_ms, policy.salvage_retention_bytes);
            let age = now.0.saturating_sub(item.created_at.0);
            let place = (item.topic_id, item.partition);
            let share = of_partition.entry(place).or_default();
            let with_it = share.saturating_add(item.bytes);
            let why = if keep.is_some_and(|keep| age > keep) {
                "it has expired (salvage.retention.ms)"
            } else if most.is_some_and(|most| with_it > most.unsigned_abs()) {
                // The saved copies are visited newest first, and this one exceeds the partition's
                // size limit. Mark the limit as used up, so that all older copies are deleted too,
                // even if they would fit.
                *share = u64::MAX;
                "its partition has newer ones (salvage.retention.bytes)"
            } else if total.saturating_add(item.bytes) > self.limits.total_bytes
                || count >= MAX_ITEMS
            {
                total = u64::MAX;
                "the salvage store is full, the oldest goes first (salvage.max.bytes)"
            } else {
                *share = with_it;
                total += item.bytes;
                count += 1;
                continue;
            };
            gone.push((item.id(), why));
        }
        gone.reverse();
        gone
    }

    /// Deletes one saved copy of truncated records. Returns `false` if it does not exist.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub fn delete(&self, id: &ItemId) -> io::Result<bool> {
        let catalogue = self.catalogue.lock();
        self.evict(catalogue.as_ref(), id, "on request")
    }

    fn evict(&self, catalogue: Option<&Catalogue>, id: &ItemId, why: &str) -> io::Result<bool> {
        let Some(entry) = self.get(id) else {
            return Ok(false);
        };
        let was_there = salvage::remove(&entry.dir, id)?;
        self.entries.write().remove(&id.to_string());
        if let Some(catalogue) = catalogue {
            catalogue.forget(id);
        }
        if was_there {
            let (item, records) = (entry.item(), entry.summary.records);
            warn!(%id, topic = item.topic, partition = id.partition, records, bytes = item.bytes, cause = why,
                  "a salvaged item was deleted");
            let gone = BrokerEventKind::SalvageDeleted {
                item: id.to_string(),
                records: Some(records),
                reason: why.to_owned(),
            };
            self.report(id.topic_id, id.partition, gone);
        }
        Ok(was_there)
    }

    fn report(&self, topic_id: TopicId, partition: PartitionIndex, what: BrokerEventKind) {
        let at = self.clock.now().wall;
        self.reports.push(topic_id, partition, at, what);
    }

    /// Returns the item with this id.
    pub fn get(&self, id: &ItemId) -> Option<Entry> {
        self.entries.read().get(&id.to_string()).cloned()
    }

    /// Returns up to `limit` saved copies of truncated records, in name order, starting after the
    /// name `after`.
    pub fn list(&self, after: &str, limit: usize) -> Vec<Entry> {
        let entries = self.entries.read();
        let behind = entries.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        behind.take(limit).map(|(_, entry)| entry.clone()).collect()
    }
}

/// Builds the in-memory description of one saved copy of truncated records. Its summary is taken
/// from the cache in `catalogue`, or else computed by reading the records.
fn count(catalogue: &mut Option<Catalogue>, dir: &AnyDir, item: Item) -> io::Result<Entry> {
    if catalogue.is_none()
        && let Some(path) = dir.as_path()
    {
        // Create the summary cache in the first directory that holds saved records, so that salvage
        // does not depend on a disk that it would not otherwise use.
        *catalogue = Catalogue::open(&path.join(catalogue::DIRECTORY));
    }
    let catalogue = catalogue.as_ref();
    let contents = Contents::of(dir, item);
    let known = catalogue.and_then(|catalogue| catalogue.get(contents.item()));
    let summary = match known {
        Some(summary) => summary,
        None => {
            let summary = contents.summarise()?;
            if let Some(damage) = &summary.damage {
                error!(id = %contents.id(), damage,
                       "a salvaged item is damaged; only the records before the damage are counted");
            }
            if let Some(catalogue) = catalogue {
                catalogue.put(contents.item(), &summary);
            }
            summary
        }
    };
    Ok(Entry {
        contents,
        summary: Arc::new(summary),
        dir: dir.clone(),
    })
}

/// Builds a producer batch from a saved copy of truncated records, starting at record number
/// `from`, which also becomes the batch's base sequence. The batch holds about `max_bytes` before
/// compression, and at least one record. Returns `None` if `from` is past the last record.
///
/// # Errors
///
/// If the saved records cannot be read.
pub fn batch_from(
    entry: &Entry,
    from: u64,
    max_bytes: usize,
    producer_id: ProducerId,
) -> io::Result<Option<Bytes>> {
    let mut builder: Option<(BatchBuilder, Codec)> = None;
    entry.contents.visit(&entry.summary, from, |visit| {
        let Visit { record, codec, .. } = visit;
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        let (building, its_codec) =
            builder.get_or_insert_with(|| (BatchBuilder::new(codec), codec));
        let size = BatchBuilder::record_size_bound(key, value, &record.headers);
        if !building.is_empty() && (building.size() + size > max_bytes || *its_codec != codec) {
            return ControlFlow::Break(());
        }
        building.append(record.timestamp, key, value, &record.headers);
        ControlFlow::Continue(())
    })?;
    let Some((mut builder, _)) = builder else {
        return Ok(None);
    };
    let sequence = i32::try_from(from).map_err(|_| io::Error::other("too many records"))?;
    builder.set_producer(producer_id, ProducerEpoch(0), Sequence(sequence));
    Ok(Some(builder.build()))
}
