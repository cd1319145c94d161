//! A log directory's journal: a ring file that makes small appends to many logs durable with one
//! sync (docs/adr/0002-group-commit.md).
//!
//! A log writes its segment as usual, and also gives the bytes to the journal. A *commit* writes all
//! buffered appends as one *frame*. A *reclaim* syncs the segments and frees their frames. After a
//! crash, *replay* copies the remaining frames into the segments before any log is opened.
//!
//! Invariant: a frame stays in the ring until its segments are synced. A segment is *released*,
//! which cancels its entries, before its bytes change or another file takes its name.

mod files;
mod format;
mod maintenance;
mod replay;
mod ring;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fmt, io};

use kuorum_protocol::{Offset, TopicId};
use parking_lot::Mutex;

use crate::disk::dir::{Dir, DirFile};
use crate::disk::health::DirHealth;
use crate::error::StorageFailure;
use crate::meta_properties::MetaProperties;
use files::Files;
use format::{Entry, FRAME_HEADER, Layout, MAX_RELEASED};
use maintenance::Schedule;
use ring::Ring;

pub use files::{JOURNAL, JOURNAL_HEADER};
pub use maintenance::{JournalOptions, Reclaim};

/// The most commits that may run at once.
pub const MAX_COMMITS: usize = 8;

/// The most bytes that wait for a commit. Further appends are flushed directly.
const MAX_BUFFER_BYTES: usize = 8 * 1024 * 1024;

/// The base offsets of all segments of a log.
pub(crate) const ALL_SEGMENTS: RangeInclusive<Offset> = Offset(i64::MIN)..=Offset(i64::MAX);

/// The name of a log's directory, and a segment's base offset.
type SegmentKey = (Arc<str>, Offset);

/// The current names of logs' directories, by former name and topic id.
pub(crate) type Renamed = BTreeMap<(String, TopicId), String>;

/// The journal of one log directory. It takes no appends until it is [started](Self::start).
pub struct Journal<D: Dir> {
    dir: D,
    health: Arc<DirHealth>,
    /// Held while the header is written. Taken before `state`.
    files: Mutex<Files<D>>,
    /// Never held during I/O, because every journaled append takes it.
    state: Mutex<State<D>>,
    /// A copy of `Ring::durable` that can be read without the lock.
    durable: AtomicU64,
    /// Whether this process found the journal's files damaged or missing.
    was_damaged: AtomicBool,
    /// The names and topic ids of the logs that replay did not find.
    absent: BTreeSet<(String, TopicId)>,
}

struct State<D: Dir> {
    ring: Ring,
    /// `None` while there is no ring.
    layout: Option<Layout>,
    /// Set once a stop has begun, after which appends are refused.
    is_stopping: bool,
    /// The next frame: room for its header, then its entries. Empty if it has none.
    buffer: Vec<u8>,
    /// The idle handles of the ring file. Each commit needs its own, because Linux reports a write
    /// error once per descriptor, to whichever sync comes first.
    handles: Vec<D::File>,
    /// The segments that have entries which a replay would apply.
    segments: BTreeMap<SegmentKey, LiveSegment<D>>,
    max_segments: usize,
    next_segment_id: u64,
    schedule: Schedule,
}

struct LiveSegment<D: Dir> {
    /// Marks the segment's entries. After a release, the segment gets a new id.
    id: u64,
    file: Arc<D::File>,
    last_frame: u64,
}

impl<D: Dir> Clone for LiveSegment<D> {
    fn clone(&self) -> Self {
        let file = Arc::clone(&self.file);
        Self { file, ..*self }
    }
}

/// A frame that is ready to be written, from [`Journal::begin_commit`].
#[derive(Debug)]
#[must_use = "no later frame becomes durable until this one is finished"]
pub struct Commit<D: Dir> {
    file: D::File,
    layout: Layout,
    position: u64,
    frame: Vec<u8>,
}

impl<D: Dir> Commit<D> {
    /// Writes and syncs the frame. Needs no lock.
    ///
    /// # Errors
    /// Any I/O error. Pass it to [`Journal::finish_commit`] and do not retry.
    pub fn run(&self) -> io::Result<()> {
        for (at, part) in self.layout.locate(self.position, self.frame.len()) {
            self.file.write_at(&self.frame[part], at)?;
        }
        self.file.sync_data()
    }
}

impl<D: Dir> fmt::Debug for Journal<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Journal").field(&self.dir.path()).finish()
    }
}

impl<D: Dir> Journal<D> {
    /// Replays and removes the ring that an earlier process left in `dir`. A damaged one stays
    /// until [`Self::stop`], so that the next start finds the damage again.
    pub(crate) fn open(
        dir: &D,
        meta: MetaProperties,
        was_clean: bool,
        kept: &Renamed,
        health: Arc<DirHealth>,
    ) -> io::Result<Self> {
        let mut files = Files::open(dir, meta)?;
        let mut absent = BTreeSet::new();
        let damage = match was_clean {
            true => None,
            false => replay::replay(dir, &files, kept, &mut absent)?.filter(|_| files.is_marked()),
        };
        if let Some(reason) = damage {
            tracing::error!(dir = dir.path(), reason, "the journal is damaged");
        } else {
            files.deactivate()?;
            files.remove_ring()?;
        }
        Ok(Self {
            dir: dir.clone(),
            health,
            files: Mutex::new(files),
            state: Mutex::new(State {
                ring: Ring::default(),
                layout: None,
                is_stopping: false,
                buffer: Vec::new(),
                handles: Vec::new(),
                segments: BTreeMap::new(),
                max_segments: 0,
                next_segment_id: 0,
                schedule: Schedule::default(),
            }),
            durable: AtomicU64::new(0),
            was_damaged: AtomicBool::new(damage.is_some()),
            absent,
        })
    }

    #[cfg_attr(feature = "mutations", without(JournalLossUntold => false))]
    pub(crate) fn was_damaged(&self) -> bool {
        self.was_damaged.load(Ordering::Relaxed)
    }

    /// Returns whether replay had entries for a log that was no longer in the directory.
    pub(crate) fn has_skipped(&self, log: &str, topic_id: TopicId) -> bool {
        self.absent.contains(&(log.to_owned(), topic_id))
    }

    /// Returns the ring's used and total bytes, or `None` while there is no ring.
    pub fn usage(&self) -> Option<(u64, u64)> {
        let state = self.state.lock();
        Some((state.ring.used(), state.layout?.capacity))
    }

    /// Buffers `bytes`, which were just written at `position` of a segment's `file`. Returns the
    /// frame that will hold them, or `None` if the caller must sync the file itself.
    pub(crate) fn append(
        &self,
        (log, topic_id): (&Arc<str>, TopicId),
        (base, file): (Offset, &Arc<D::File>),
        position: u64,
        bytes: &[u8],
    ) -> Option<u64> {
        let key = (Arc::clone(log), base);
        let state = &mut *self.state.lock();
        state.schedule.is_wanted = true;
        let capacity = state.layout.filter(|_| !state.is_stopping)?.capacity;
        let start = state.buffer.len().max(FRAME_HEADER);
        let size = start + Entry::size(log, bytes);
        let has_room = size <= MAX_BUFFER_BYTES
            && state.ring.has_room(format::padded(size), capacity)
            && (state.segments.len() < state.max_segments || state.segments.contains_key(&key));
        if !has_room {
            return None;
        }
        let frame = state.ring.head();
        let segment = state.segments.entry(key).or_insert_with(|| {
            state.next_segment_id += 1;
            LiveSegment {
                id: state.next_segment_id,
                file: Arc::clone(file),
                last_frame: frame,
            }
        });
        // A segment that was deleted from outside has been reopened, and reclaim would miss it.
        if !Arc::ptr_eq(&segment.file, file) {
            return None;
        }
        segment.last_frame = frame;
        let entry = Entry {
            segment_id: segment.id,
            log,
            topic_id,
            base,
            position,
            bytes,
        };
        state
            .buffer
            .reserve(format::padded(size) - state.buffer.len());
        state.buffer.resize(start, 0);
        entry.encode(&mut state.buffer);
        Some(frame)
    }

    /// Returns whether `frame` and all earlier ones are durable.
    pub(crate) fn is_durable(&self, frame: u64) -> bool {
        frame < self.durable.load(Ordering::Acquire)
    }

    /// Returns whether the wait for `frame` is over: it is durable, or the directory has failed.
    pub fn is_settled(&self, frame: u64) -> bool {
        self.is_durable(frame) || self.health.check().is_err()
    }

    /// Returns whether appends wait for a commit to begin.
    pub fn has_buffered(&self) -> bool {
        !self.state.lock().buffer.is_empty()
    }

    /// Takes the buffered appends as one frame. Returns `None` if there are none, or if
    /// [`MAX_COMMITS`] are running.
    pub fn begin_commit(&self) -> Option<Commit<D>> {
        self.health.check().ok()?;
        let mut state = self.state.lock();
        let layout = state.layout.filter(|_| !state.buffer.is_empty())?;
        let file = state.handles.pop()?;
        let mut frame = std::mem::take(&mut state.buffer);
        let position = state.ring.begin(format::padded(frame.len()));
        let durable = state.ring.durable();
        drop(state);
        layout.seal(&mut frame, position, durable);
        Some(Commit {
            file,
            layout,
            position,
            frame,
        })
    }

    /// Records the result of a commit. An error takes the directory offline.
    pub fn finish_commit(&self, commit: Commit<D>, result: io::Result<()>) {
        if let Err(cause) = result {
            self.fail("write the journal", cause);
            return;
        }
        let mut state = self.state.lock();
        if state.ring.finish(commit.position) {
            state.handles.push(commit.file);
            self.durable.store(state.ring.durable(), Ordering::Release);
        }
    }

    /// Commits the buffered appends, and returns whether there were any. Blocks.
    pub fn commit(&self) -> bool {
        let Some(commit) = self.begin_commit() else {
            return false;
        };
        let result = commit.run();
        self.finish_commit(commit, result);
        true
    }

    /// Syncs the segments of `log` at `bases`, and durably cancels their entries. Nothing may be
    /// appended to them meanwhile. Does no I/O if they have no entries.
    #[cfg_attr(feature = "mutations", without(JournalKeepsReleased => Ok(())))]
    pub(crate) fn release(&self, log: &str, bases: RangeInclusive<Offset>) -> io::Result<()> {
        let log = Arc::<str>::from(log);
        let (first, last) = bases.into_inner();
        let keys = (Arc::clone(&log), first)..=(log, last);
        let live: Vec<_> = {
            let state = self.state.lock();
            let live = state.segments.range(keys);
            live.map(|(key, it)| (key.clone(), it.clone())).collect()
        };
        if live.is_empty() {
            return Ok(());
        }
        live.iter().try_for_each(|(_, it)| it.file.sync_data())?;
        let mut files = self.files.lock();
        self.health.check().map_err(io::Error::other)?;
        if files.released() + live.len() > MAX_RELEASED {
            return self.try_stop(&mut files, MAX_COMMITS);
        }
        let released = live.iter().map(|(_, it)| (it.id, it.last_frame));
        files.release(released, self.durable.load(Ordering::Acquire))?;
        let mut state = self.state.lock();
        for (key, _) in &live {
            state.segments.remove(key);
        }
        Ok(())
    }

    fn fail(&self, what: &'static str, cause: io::Error) -> StorageFailure {
        let failure = StorageFailure::new(self.dir.path(), what, cause);
        self.health.fail(&failure);
        failure
    }
}

#[cfg(test)]
mod tests;
