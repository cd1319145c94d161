//! The Raft state machine: applies committed entries to the metadata image and manages snapshots.
//!
//! Invariant: applying is deterministic and never fails. A restart loads the last snapshot and
//! replays the log. A snapshot is built from a clone of the image and atomically replaces the
//! previous one. It includes the event history, so all controllers have the same events. If a large
//! batch of records is split across several log entries, the image and every snapshot include
//! either all of those entries or none.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use kuorum_metadata::features::check_supported;
use kuorum_metadata::{Applied, MetadataImage, MetadataRecord, RecordBatch, snapshot};
use kuorum_process::{Essential, Supervisor};
use kuorum_protocol::Timestamp;
use kuorum_rules::events::{self, Event, History};
use kuorum_rules::parts::{Assembled, Assembler};
use kuorum_storage::Dir;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::file::SNAPSHOT;
use super::messages::SnapshotHeader;
use super::types::{Entry, LogId, Outcome, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// How many bytes of recently applied entries are kept in memory, to be streamed to brokers.
const RECENT_BYTES: usize = 16 * 1024 * 1024;

/// Beyond this many entries, those older than [`RECENT_MS`] are dropped too. A broker that is
/// further behind receives the whole image.
const RECENT_ENTRIES: usize = 1_000;

/// Far longer than a broker retries a command, whose reply is looked up in the recent entries.
const RECENT_MS: i64 = 10 * 60 * 1_000;

/// How many bytes of events, as JSON, are kept.
const EVENT_BYTES: usize = 16 * 1024 * 1024;

/// The largest batch of metadata records or events that is processed on Raft's own threads. Larger
/// batches go to a blocking thread, so that Raft stays free to send heartbeats.
const MAX_INLINE_RECORDS: usize = 2_000;

/// How many metadata records are applied before the task yields. A restart applies thousands of
/// small batches in one call, and a task that never yields can delay the timers and sockets of its
/// runtime.
const RECORDS_PER_YIELD: usize = 100;

/// The results of applying the Raft log, such as the metadata image and the event history. The
/// state machine updates them, and the rest of the process reads them.
#[derive(Debug)]
pub struct Published {
    image: ArcSwap<MetadataImage>,
    /// The offset after the last applied log entry. The empty entry that Raft appends when a leader
    /// is elected counts too.
    applied_end: watch::Sender<i64>,
    recent: Mutex<Recent>,
    /// The events derived from the applied entries.
    history: Mutex<History>,
    /// When the active controller created the last batch of records that was applied here, in Unix
    /// milliseconds. 0 if none was applied since startup.
    last_decided_at: AtomicI64,
    records_since_snapshot: AtomicUsize,
    /// Details of the last snapshot, for metrics.
    snapshot: Mutex<Option<SnapshotInfo>>,
}

/// Summary information about a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    pub bytes: u64,
    /// The offset after the snapshot's last entry.
    pub end: i64,
    /// When the active controller created the last batch of records in the snapshot. `None` if the
    /// snapshot was made by another controller or before this process started.
    pub as_of: Option<Timestamp>,
}

/// An applied entry: its offset and records.
pub type AppliedEntry = (i64, Arc<[MetadataRecord]>);

/// The next data to send to a broker that is following the metadata log.
#[derive(Clone, Debug)]
pub enum Next {
    /// The entries from the requested offset on, and the end (exclusive) of the range that they
    /// cover.
    Entries(Vec<AppliedEntry>, i64),
    /// The requested entries are no longer retained, so this is the full image and its end offset.
    Image(Arc<MetadataImage>, i64),
}

/// Recently applied entries, excluding those that changed nothing.
#[derive(Debug, Default)]
struct Recent {
    /// Entries below this offset are not retained.
    from: i64,
    entries: VecDeque<RecentEntry>,
    bytes: usize,
}

/// An applied log entry, its size, and the time at which the active controller created it.
type RecentEntry = (AppliedEntry, usize, i64);

impl Recent {
    fn push(&mut self, entry: AppliedEntry, size: usize, now: i64) {
        self.bytes += size;
        self.entries.push_back((entry, size, now));
        while self.entries.len() > 1
            && let Some(&((offset, _), size, at)) = self.entries.front()
            && (self.bytes > RECENT_BYTES
                || self.entries.len() > RECENT_ENTRIES && now.saturating_sub(at) > RECENT_MS)
        {
            self.entries.pop_front();
            self.bytes -= size;
            self.from = offset + 1;
        }
    }
}

impl Published {
    pub(crate) fn new(image: MetadataImage, applied_end: i64, history: History) -> Self {
        Self {
            image: ArcSwap::from_pointee(image),
            applied_end: watch::channel(applied_end).0,
            recent: Mutex::new(Recent {
                from: applied_end,
                ..Recent::default()
            }),
            history: Mutex::new(history),
            last_decided_at: AtomicI64::new(0),
            records_since_snapshot: AtomicUsize::new(0),
            snapshot: Mutex::new(None),
        }
    }

    /// Returns when the active controller created the last batch of records that was applied here,
    /// or `None` if none was applied since startup.
    pub fn last_decided_at(&self) -> Option<Timestamp> {
        let at = self.last_decided_at.load(Ordering::Relaxed);
        (at > 0).then_some(Timestamp(at))
    }

    /// The last snapshot on the disk, if there is one.
    pub fn snapshot(&self) -> Option<SnapshotInfo> {
        *self.snapshot.lock()
    }

    /// The number of records that a restart would replay, once any snapshot in progress is written.
    pub(super) fn records_since_snapshot(&self) -> usize {
        self.records_since_snapshot.load(Ordering::Relaxed)
    }

    /// Calls `look` with a copy of the event history, so that a long scan does not delay Raft.
    pub fn with_history<R>(&self, look: impl FnOnce(&History) -> R) -> R {
        let history = self.history.lock().clone();
        look(&history)
    }

    /// The image as of now.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// The offset after the last applied entry.
    pub fn applied_end(&self) -> i64 {
        *self.applied_end.borrow()
    }

    /// Returns a receiver that is notified whenever metadata log entries are applied.
    pub fn watch(&self) -> watch::Receiver<i64> {
        self.applied_end.subscribe()
    }

    /// Calls `find` on the recently applied metadata records that are still in memory, starting
    /// with the newest log entry, and returns its first result that is not `None`.
    pub fn find_recent<R>(&self, find: impl FnMut(&MetadataRecord) -> Option<R>) -> Option<R> {
        let recent = self.recent.lock();
        let entries = recent.entries.iter().rev();
        let mut records = entries.flat_map(|((_, records), ..)| records.iter());
        records.find_map(find)
    }

    /// Returns the data at and after `from`, up to about `max_bytes`.
    pub fn next(&self, from: i64, max_bytes: usize) -> Next {
        let recent = self.recent.lock();
        let end = self.applied_end();
        if from > end {
            // The broker that is reading the log is ahead of this controller, because it previously
            // followed another controller that had applied more entries. There is nothing to send
            // yet.
            return Next::Entries(Vec::new(), end);
        }
        if from < recent.from {
            return Next::Image(self.image(), end);
        }
        let begin = recent
            .entries
            .partition_point(|((offset, _), ..)| *offset < from);
        let mut taken = Vec::new();
        let mut bytes = 0;
        for ((offset, records), size, _) in recent.entries.iter().skip(begin) {
            if bytes >= max_bytes {
                return Next::Entries(taken, *offset);
            }
            bytes += size;
            taken.push((*offset, Arc::clone(records)));
        }
        Next::Entries(taken, end)
    }

    /// Publishes applied entries. The image, entries and end offset change under the `recent` lock,
    /// so that `next` sees a consistent state.
    pub(crate) fn advance(
        &self,
        image: MetadataImage,
        entries: Vec<RecentEntry>,
        events: Vec<Event>,
        end: i64,
    ) {
        // Add the events to the event history before publishing the new end offset, so that tasks
        // woken by that offset find them.
        self.history.lock().push(events);
        let mut recent = self.recent.lock();
        for (entry, size, decided_at) in entries {
            recent.push(entry, size, decided_at);
        }
        self.image.store(Arc::new(image));
        self.applied_end.send_replace(end);
    }

    /// Adds many events to the history without holding the history's lock during the work. No
    /// update is lost, because only the state machine changes the history.
    async fn push_many_events(&self, events: Vec<Event>) {
        let mut history = self.history.lock().clone();
        let history = run_blocking(move || {
            history.push(events);
            history
        })
        .await;
        *self.history.lock() = history;
    }

    /// Remembers `info` as the description of the latest snapshot on disk, unless a snapshot with a
    /// higher end offset is already known.
    fn note_snapshot(&self, info: SnapshotInfo) {
        let mut known = self.snapshot.lock();
        if known.is_none_or(|known| known.end <= info.end) {
            *known = Some(info);
        }
    }

    fn replace(&self, image: MetadataImage, history: History, end: i64) {
        *self.history.lock() = history;
        let mut recent = self.recent.lock();
        *recent = Recent {
            from: end,
            ..Recent::default()
        };
        self.image.store(Arc::new(image));
        self.applied_end.send_replace(end);
    }
}

pub(super) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The state machine that openraft drives.
pub struct StateMachine {
    image: MetadataImage,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    parts: Assembler,
    /// Set while a batch that is split across several log entries is only partly applied. It holds
    /// the values that `last_applied` and `membership` had before the batch's first entry. A
    /// snapshot taken in the meantime ends at that point, so that a node which loads the snapshot
    /// reads the whole batch from the log.
    before_parts: Option<(Option<LogId>, StoredMembership)>,
    published: Arc<Published>,
    /// Holds the latest snapshot. It is shared with openraft's snapshot builder, which writes the
    /// next snapshot while the state machine keeps applying entries.
    snapshots: Arc<SnapshotStore>,
    supervisor: Supervisor,
    max_events: usize,
    /// A guard that reports a failure when it is dropped by a panic of the state machine's task.
    /// openraft itself may not notice such a panic for a long time.
    _alive: Essential,
}

impl Debug for StateMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateMachine")
            .field("last_applied", &self.last_applied)
            .finish_non_exhaustive()
    }
}

/// Watches the id of the last entry that the snapshot on disk includes. The log may be purged up to
/// that entry.
pub(super) type Covered = watch::Receiver<Option<LogId>>;

/// Replaces the snapshot's file. It hides the directory's type, which would otherwise become a type
/// parameter of `Raft` and of all its users.
type WriteFile = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;

/// The last snapshot on the disk.
struct SnapshotStore {
    write_file: WriteFile,
    /// Locked while a new snapshot is written, to prevent concurrent writes.
    stored: Mutex<Option<Stored>>,
    covered: watch::Sender<Option<LogId>>,
}

/// A snapshot as stored on disk and sent between controllers.
#[derive(Clone)]
struct Stored {
    meta: SnapshotMeta,
    data: Bytes,
}

/// The first line of a snapshot file's body; the image follows it.
#[derive(Serialize, Deserialize)]
struct Head {
    meta: SnapshotHeader,
}

impl Stored {
    fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let mut bytes = serde_json::to_vec(&Head {
            meta: SnapshotHeader::new(&self.meta, self.data.len()),
        })?;
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.data);
        Ok(bytes)
    }

    fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let end = bytes
            .iter()
            .position(|&byte| byte == b'\n')
            .ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidData, "the snapshot's head has no end")
            })?;
        let head: Head = serde_json::from_slice(&bytes[..end])?;
        Ok(Self {
            meta: head.meta.into(),
            data: Bytes::copy_from_slice(&bytes[end + 1..]),
        })
    }

    fn info(&self, as_of: Option<Timestamp>) -> SnapshotInfo {
        SnapshotInfo {
            bytes: self.data.len() as u64,
            end: end_of(self.meta.last_log_id),
            as_of,
        }
    }

    fn to_snapshot(&self) -> Snapshot {
        Snapshot {
            meta: self.meta.clone(),
            snapshot: self.data.clone(),
        }
    }
}

impl StateMachine {
    /// Loads the last snapshot in `dir`, if any. Keeps up to `max_events` events. Events after the
    /// snapshot are derived again as the log is replayed.
    ///
    /// # Errors
    /// If the snapshot cannot be read, is damaged, or is of a newer format.
    pub fn open<D: Dir>(dir: D, supervisor: Supervisor, max_events: usize) -> io::Result<Self> {
        let stored = SNAPSHOT
            .read(&dir)?
            .map(|bytes| Stored::from_bytes(&bytes))
            .transpose()?;
        let (image, history, last_applied, membership) = match &stored {
            None => (
                MetadataImage::default(),
                History::new(max_events, EVENT_BYTES),
                None,
                StoredMembership::default(),
            ),
            Some(stored) => {
                let (image, history) = unpack(&stored.data, max_events)?;
                let membership = stored.meta.last_membership.clone();
                (image, history, stored.meta.last_log_id, membership)
            }
        };
        check_supported(&image).map_err(io::Error::other)?;
        let published = Published::new(image.clone(), end_of(last_applied), history);
        *published.snapshot.lock() = stored.as_ref().map(|stored| stored.info(None));
        let snapshots = SnapshotStore {
            write_file: Box::new(move |bytes| SNAPSHOT.write(&dir, bytes)),
            stored: Mutex::new(stored),
            covered: watch::channel(last_applied).0,
        };
        let published = Arc::new(published);
        Ok(Self {
            image,
            last_applied,
            membership,
            parts: Assembler::default(),
            before_parts: None,
            published,
            snapshots: Arc::new(snapshots),
            _alive: supervisor.watch_finite(super::MACHINE),
            supervisor,
            max_events,
        })
    }

    /// Subscribes to the point up to which the log may be purged. The channel closes when the state
    /// machine is dropped.
    pub(super) fn covered(&self) -> Covered {
        self.snapshots.covered.subscribe()
    }

    /// Stops the process if the cluster has finalized a feature level that this build does not
    /// support.
    fn check_feature_support(&self) {
        if let Err(message) = check_supported(&self.image) {
            self.supervisor.report(message);
        }
    }

    /// Returns the shared applied state.
    pub fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published)
    }

    /// Applies committed entries, publishes the result, and returns the outcome of each entry.
    pub(super) async fn apply_entries(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
    ) -> Vec<Outcome> {
        self.supervisor.panic_if_injected(super::MACHINE);
        let mut outcomes = Vec::new();
        let mut news = News::default();
        let mut records_since_yield = 0;
        for entry in entries {
            if records_since_yield >= RECORDS_PER_YIELD {
                records_since_yield = 0;
                tokio::task::yield_now().await;
            }
            let offset = entry.log_id.index as i64;
            let previous = self.last_applied.replace(entry.log_id);
            let mut skipped = false;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                }
                EntryPayload::Normal(batch) => {
                    records_since_yield += batch.records.len();
                    let (current, decided_under) =
                        (self.image.controller_epoch(), batch.controller_epoch);
                    skipped = match self.parts.push(current, offset, &batch) {
                        Assembled::Single => {
                            !self.apply_batch(offset, offset, batch, &mut news).await
                        }
                        Assembled::Whole {
                            first_offset,
                            batch,
                        } => {
                            !self
                                .apply_batch(first_offset, offset, batch.into(), &mut news)
                                .await
                        }
                        Assembled::Held => false,
                        Assembled::Discarded => true,
                    };
                    if skipped {
                        tracing::info!(
                            offset,
                            %decided_under,
                            controller_epoch = %current,
                            "skipped an entry from a stale controller epoch"
                        );
                    }
                    if !self.parts.is_holding() {
                        self.before_parts = None;
                    } else if self.before_parts.is_none() {
                        self.before_parts = Some((previous, self.membership.clone()));
                    }
                }
            }
            outcomes.push(Outcome { offset, skipped });
        }
        if news.events.len() > MAX_INLINE_RECORDS {
            let events = std::mem::take(&mut news.events);
            self.published.push_many_events(events).await;
        }
        let end = end_of(self.last_applied);
        self.published
            .advance(self.image.clone(), news.entries, news.events, end);
        outcomes
    }

    /// Applies a complete batch of records, whose first log entry is at `first_offset` and whose
    /// last is at `offset`, and collects the records and events to publish. Returns `false` if the
    /// batch came from a deposed controller.
    async fn apply_batch(
        &mut self,
        first_offset: i64,
        offset: i64,
        batch: Arc<RecordBatch>,
        news: &mut News,
    ) -> bool {
        let (before, shared) = (self.image.clone(), Arc::clone(&batch));
        let work = move || {
            let mut image = before.clone();
            let Applied::Done(delta) = image.apply_batch(offset, &shared) else {
                return (image, None);
            };
            let (at, records) = (shared.decided_at, &shared.records);
            let events = events::derive_spanning(&before, first_offset, offset, at, records);
            (image, Some((events, delta.features_changed)))
        };
        let (image, applied) = match batch.records.len() > MAX_INLINE_RECORDS {
            true => run_blocking(work).await,
            false => work(),
        };
        self.image = image;
        let Some((events, features_changed)) = applied else {
            return false;
        };
        if features_changed {
            self.check_feature_support();
        }
        let (published, count) = (&self.published, batch.records.len());
        published
            .last_decided_at
            .store(batch.decided_at.0, Ordering::Relaxed);
        published
            .records_since_snapshot
            .fetch_add(count, Ordering::Relaxed);
        let batch = Arc::unwrap_or_clone(batch);
        let entry = (offset, batch.records.into());
        news.entries.push((entry, 256 * count, batch.decided_at.0));
        // A failover can have more events than the history keeps, so avoid copying them.
        match news.events.is_empty() {
            true => news.events = events,
            false => news.events.extend(events),
        }
        true
    }
}

/// What a sequence of applied entries adds to the brokers' metadata stream and to the event
/// history.
#[derive(Default)]
struct News {
    entries: Vec<RecentEntry>,
    events: Vec<Event>,
}

/// Runs `work` on a thread of the blocking pool, and propagates its panic.
async fn run_blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down. Wait forever, because it is about to drop this task too.
        Err(_) => std::future::pending().await,
    }
}

/// Reads the snapshot in `dir`, and returns the id of its last entry.
pub(super) fn last_in_snapshot<D: Dir>(dir: &D) -> io::Result<Option<LogId>> {
    match SNAPSHOT.read(dir)? {
        Some(bytes) => Ok(Stored::from_bytes(&bytes)?.meta.last_log_id),
        None => Ok(None),
    }
}

/// Encodes a snapshot: the image, followed by the event history.
fn pack(image: &MetadataImage, history: &History) -> Vec<u8> {
    let mut data = snapshot::encode(image);
    data.extend(history.encode());
    data
}

fn unpack(data: &[u8], max_events: usize) -> io::Result<(MetadataImage, History)> {
    let (image, history) = snapshot::split(data);
    let image = snapshot::decode(image).map_err(io::Error::other)?;
    let history = History::decode(history, max_events, EVENT_BYTES).map_err(io::Error::other)?;
    Ok((image, history))
}

fn end_of(last_applied: Option<LogId>) -> i64 {
    last_applied.map_or(0, |id| id.index as i64 + 1)
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        // Respond only once the entries are published, so that a proposer finds its records.
        let outcomes = self.apply_entries(entries).await;
        for (responder, outcome) in responders.into_iter().zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let (last_applied, membership) = (self.before_parts.clone())
            .unwrap_or_else(|| (self.last_applied, self.membership.clone()));
        self.published
            .records_since_snapshot
            .store(0, Ordering::Relaxed);
        Builder {
            image: self.image.clone(),
            history: self.published.with_history(History::clone),
            last_applied,
            membership,
            snapshots: Arc::clone(&self.snapshots),
            published: Arc::clone(&self.published),
            as_of: self.published.last_decided_at(),
            supervisor: self.supervisor.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let (image, history) = unpack(&data, self.max_events)?;
        let stored = Stored {
            meta: meta.clone(),
            data,
        };
        let info = stored.info(None);
        store(&self.snapshots, stored, &self.supervisor).await?;
        self.published.note_snapshot(info);
        self.image = image;
        (self.parts, self.before_parts) = Default::default();
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.published
            .replace(self.image.clone(), history, end_of(self.last_applied));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self
            .snapshots
            .stored
            .lock()
            .as_ref()
            .map(Stored::to_snapshot))
    }
}

/// Builds a snapshot from clones of the image and event history, concurrently with the state
/// machine.
pub struct Builder {
    image: MetadataImage,
    history: History,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<SnapshotStore>,
    published: Arc<Published>,
    /// When the active controller created the last batch of records in the image.
    as_of: Option<Timestamp>,
    supervisor: Supervisor,
}

impl Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder")
            .field("last_applied", &self.last_applied)
            .finish_non_exhaustive()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (image, history) = (self.image.clone(), self.history.clone());
        let data = tokio::task::spawn_blocking(move || pack(&image, &history))
            .await
            .map_err(io::Error::other)?;
        let stored = Stored {
            meta: SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.membership.clone(),
            },
            data: data.into(),
        };
        let snapshot = stored.to_snapshot();
        let info = stored.info(self.as_of);
        store(&self.snapshots, stored, &self.supervisor).await?;
        self.published.note_snapshot(info);
        Ok(snapshot)
    }
}

/// Replaces the snapshot on disk and then in memory, unless a later one is already there.
async fn store(
    snapshots: &Arc<SnapshotStore>,
    stored: Stored,
    supervisor: &Supervisor,
) -> io::Result<()> {
    let snapshots = Arc::clone(snapshots);
    let result = tokio::task::spawn_blocking(move || {
        let mut current = snapshots.stored.lock();
        if current
            .as_ref()
            .is_some_and(|newer| newer.meta.last_log_id > stored.meta.last_log_id)
        {
            return Ok(());
        }
        (snapshots.write_file)(&stored.to_bytes()?)?;
        snapshots.covered.send_replace(stored.meta.last_log_id);
        *current = Some(stored);
        Ok(())
    })
    .await
    .unwrap_or_else(|error| Err(io::Error::other(error)));
    if let Err(error) = &result {
        supervisor.report(format!("cannot write a snapshot of the metadata: {error}"));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_entries_are_limited_by_age_and_size() {
        // The time between entries, their size, and how many of 3,000 remain.
        let rows = [
            (1, 1, 3_000),
            (-1, 1, 3_000),
            (RECENT_MS / 2_000, 1, 2_001),
            (RECENT_MS, 1, RECENT_ENTRIES),
            (1, RECENT_BYTES / 4, 4),
            (1, RECENT_BYTES * 2, 1),
        ];
        for (step, size, kept) in rows {
            let mut recent = Recent::default();
            for offset in 0..3_000 {
                recent.push((offset, Vec::new().into()), size, offset * step);
            }
            assert_eq!((recent.entries.len(), recent.bytes), (kept, kept * size));
            assert_eq!(recent.from, 3_000 - kept as i64);
        }
    }
}
