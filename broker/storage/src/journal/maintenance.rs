//! The journal's background work: starting, reclaiming, checking and stopping.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kuorum_protocol::{Monotonic, Now};

use super::Journal;
use super::files::Files;
use super::format::{BLOCK, Layout};
use crate::disk::dir::{Dir, DirFile};
use crate::disk::space::SpaceLevel;
use crate::error::{StorageFailure, is_out_of_space};
use crate::parallel::in_parallel;

/// The longest time between reclaims.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(30);
/// How often the files are checked, or a start that found no room is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A ring that is not overwritten within this time is removed, since it may hold deleted records.
const ERASE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// A ring is only created if the disk has this many times its size free.
const FREE_SPACE_FACTOR: u64 = 8;
/// How many segments a reclaim syncs before it reconsiders its pace.
const RECLAIM_STEP: usize = 32;
/// A reclaim that takes longer than this speeds up, because a shutdown waits for it.
const SLOW_RECLAIM: Duration = Duration::from_secs(5);

/// The settings of a journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// The size of the ring, which must not be zero.
    pub bytes: u64,
    /// A random number that clients cannot guess.
    pub salt: u64,
    /// The most segments with entries. Each keeps its descriptor open until it is synced.
    pub max_files: usize,
    /// The most segments that are synced at once.
    pub threads: usize,
}

/// The segments to sync so that the frames before a position can be freed.
#[derive(Debug)]
pub struct Reclaim<D: Dir> {
    until: u64,
    files: Vec<Arc<D::File>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    Start,
    Reclaim,
    Check,
    Erase,
}

/// Decides which task is due. Does no I/O.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Whether a log has offered an append since the last start or stop.
    pub(super) is_wanted: bool,
    checked: Option<Monotonic>,
    reclaimed: Option<Monotonic>,
    erased: Option<Monotonic>,
    head_when_erased: u64,
}

impl Schedule {
    fn due(&self, usage: Option<(u64, u64)>, is_disk_full: bool, now: Monotonic) -> Option<Task> {
        let is_over =
            |last: Option<Monotonic>, interval| last.is_none_or(|last| now.since(last) >= interval);
        let may_check = is_over(self.checked, CHECK_INTERVAL);
        let Some((used, capacity)) = usage else {
            return (self.is_wanted && may_check).then_some(Task::Start);
        };
        // A full disk needs the space of deleted segments, which the journal keeps open.
        let is_old = is_disk_full || is_over(self.reclaimed, RECLAIM_INTERVAL);
        if may_check {
            Some(Task::Check)
        } else if is_filling((used, capacity)) || (used > 0 && is_old) {
            Some(Task::Reclaim)
        } else {
            (self.erased.is_some() && is_over(self.erased, ERASE_INTERVAL)).then_some(Task::Erase)
        }
    }

    /// Notes that `task` begins. Returns the bytes written since the last `Start` or `Erase`.
    fn begin(&mut self, task: Task, head: u64, now: Monotonic) -> u64 {
        let written = head - self.head_when_erased;
        if matches!(task, Task::Start | Task::Check) {
            self.checked = Some(now);
        }
        if matches!(task, Task::Start | Task::Reclaim) {
            self.reclaimed = Some(now);
        }
        if matches!(task, Task::Start | Task::Erase) {
            (self.erased, self.head_when_erased) = (Some(now), head);
            self.is_wanted = false;
        }
        written
    }
}

/// Whether so much of the ring is in use that a reclaim is due.
fn is_filling((used, capacity): (u64, u64)) -> bool {
    used >= capacity / 2
}

impl<D: Dir> Journal<D> {
    /// Returns whether the ring may fill up unless [`Self::maintain`] runs soon. Does no I/O.
    pub fn is_filling(&self) -> bool {
        self.usage().is_some_and(is_filling)
    }

    fn due(&self, now: Now) -> Option<Task> {
        self.health.check().ok()?;
        let (usage, is_full) = (self.usage(), self.dir.space_level() >= SpaceLevel::Full);
        self.state
            .lock()
            .schedule
            .due(usage, is_full, now.monotonic)
    }

    /// Returns whether [`Self::maintain`] has work. Does no I/O.
    pub fn is_due(&self, now: Now) -> bool {
        self.due(now).is_some()
    }

    /// Does the next background task that is due. Blocks.
    ///
    /// # Errors
    /// If the disk fails. The directory is then offline.
    pub fn maintain(&self, now: Now, options: &JournalOptions) -> Result<(), StorageFailure> {
        let Some(task) = self.due(now) else {
            return Ok(());
        };
        let written = {
            let state = &mut *self.state.lock();
            state.schedule.begin(task, state.ring.head(), now.monotonic)
        };
        match task {
            Task::Start => self.start(options),
            Task::Reclaim => self.finish_reclaim(self.begin_reclaim(), options.threads),
            Task::Check => self.check(options.threads),
            Task::Erase if written < options.bytes => self.stop(options.threads),
            Task::Erase => Ok(()),
        }
    }

    /// Creates the ring and begins to take appends, unless the disk has too little room. Must not
    /// precede [`LogDirs::settle`](crate::LogDirs::settle).
    ///
    /// # Errors
    /// As for [`Self::maintain`].
    pub fn start(&self, options: &JournalOptions) -> Result<(), StorageFailure> {
        self.stop(options.threads)?;
        let layout = Layout {
            salt: options.salt,
            capacity: options.bytes.next_multiple_of(BLOCK as u64),
        };
        let free = self.dir.space().map_or(u64::MAX, |it| it.available_bytes);
        if free / FREE_SPACE_FACTOR < layout.capacity || self.dir.space_level() >= SpaceLevel::Full
        {
            tracing::debug!(dir = self.dir.path(), free, "no room for a journal");
            return Ok(());
        }
        let mut files = self.files.lock();
        let tail = self.state.lock().ring.head();
        let created = files.create(layout, tail);
        drop(files);
        let handles = match created {
            Ok(handles) => handles,
            Err(cause) if is_out_of_room(&cause) => {
                tracing::warn!(dir = self.dir.path(), %cause, "no room for a journal");
                return self.stop(options.threads);
            }
            Err(cause) => return Err(self.fail("create the journal", cause)),
        };
        let mut state = self.state.lock();
        (state.layout, state.handles) = (Some(layout), handles);
        (state.max_segments, state.is_stopping) = (options.max_files, false);
        drop(state);
        tracing::info!(
            dir = self.dir.path(),
            bytes = layout.capacity,
            "started the journal"
        );
        Ok(())
    }

    /// Syncs all journaled segments and removes the ring. Logs then flush directly.
    ///
    /// # Errors
    /// As for [`Self::maintain`].
    pub fn stop(&self, threads: usize) -> Result<(), StorageFailure> {
        self.health.check()?;
        let stopped = self.try_stop(&mut self.files.lock(), threads);
        stopped.map_err(|cause| self.fail("stop the journal", cause))
    }

    pub(super) fn try_stop(&self, files: &mut Files<D>, threads: usize) -> io::Result<()> {
        self.state.lock().is_stopping = true;
        // These references also keep the last handle of a file from closing under the lock.
        let segments = self.begin_reclaim().files;
        self.sync_segments(&segments, threads)?;
        files.deactivate()?;
        let mut state = self.state.lock();
        // The buffered appends are durable now, so skip the frame that their logs wait for.
        state.ring.begin(BLOCK);
        state.ring.clear();
        self.durable.store(state.ring.durable(), Ordering::Release);
        (state.layout, state.buffer) = (None, Vec::new());
        state.segments.clear();
        let handles = std::mem::take(&mut state.handles);
        drop(state);
        drop(handles);
        files.remove_ring()
    }

    /// Stops a journal whose files were deleted or changed, so that the next append starts another.
    fn check(&self, threads: usize) -> Result<(), StorageFailure> {
        let damage = self.files.lock().damage();
        if let Some(reason) = damage.map_err(|cause| self.fail("check the journal", cause))? {
            tracing::error!(
                dir = self.dir.path(),
                reason,
                "the journal is damaged and is replaced"
            );
            self.was_damaged.store(true, Ordering::Relaxed);
        } else if !self.state.lock().is_stopping {
            return Ok(());
        }
        self.stop(threads)
    }

    /// Plans to free the frames that are durable now. Does no I/O.
    pub fn begin_reclaim(&self) -> Reclaim<D> {
        let state = self.state.lock();
        let files = state.segments.values().map(|it| Arc::clone(&it.file));
        Reclaim {
            until: state.ring.durable(),
            files: files.collect(),
        }
    }

    /// Syncs the segments of `reclaim` and frees its frames. Appends and commits go on meanwhile.
    ///
    /// # Errors
    /// As for [`Self::maintain`].
    pub fn finish_reclaim(
        &self,
        reclaim: Reclaim<D>,
        threads: usize,
    ) -> Result<(), StorageFailure> {
        let Reclaim { until, files } = reclaim;
        let fail = |cause| self.fail("reclaim the journal", cause);
        let began = Instant::now();
        for step in files.chunks(RECLAIM_STEP) {
            // Parallel syncs delay commits, so they are only used when the ring may fill up.
            let is_urgent = self.usage().is_some_and(|(used, all)| used > all / 3 * 2)
                || began.elapsed() > SLOW_RECLAIM;
            let threads = if is_urgent { threads } else { 1 };
            self.sync_segments(step, threads).map_err(fail)?;
        }
        let mut header = self.files.lock();
        self.health.check()?;
        let durable = self.durable.load(Ordering::Acquire);
        header.advance(until, durable).map_err(fail)?;
        let mut state = self.state.lock();
        state.ring.free(until);
        state.segments.retain(|_, it| it.last_frame >= until);
        Ok(())
    }

    #[cfg_attr(feature = "mutations", without(JournalReclaimsUnsynced => Ok(())))]
    fn sync_segments(&self, files: &[Arc<D::File>], threads: usize) -> io::Result<()> {
        let results = in_parallel(threads, files, |file| file.sync_data());
        results.into_iter().collect::<io::Result<()>>()?;
        // A log's own sync may have received the error for one of these files.
        self.health.check().map_err(io::Error::other)
    }
}

fn is_out_of_room(error: &io::Error) -> bool {
    is_out_of_space(error) || error.kind() == io::ErrorKind::FileTooLarge
}

#[cfg(test)]
mod tests {
    use super::Task::{Check, Erase, Reclaim, Start};
    use super::*;

    #[test]
    fn tasks_are_due_by_age_and_usage() {
        // Seconds since the start and since the last check, used bytes of 100, whether an append
        // was offered, and whether the disk is full.
        let rows = [
            (9, 9, None, false, false, None),
            (9, 9, None, true, false, Some(Start)),
            (1, 1, None, true, false, None),
            (29, 0, Some(49), true, false, None),
            (1, 0, Some(50), true, false, Some(Reclaim)),
            (30, 0, Some(1), true, false, Some(Reclaim)),
            (1, 0, Some(1), true, true, Some(Reclaim)),
            (30, 0, Some(0), true, true, None),
            (5, 5, Some(0), false, false, Some(Check)),
            (3600, 0, Some(0), false, false, Some(Erase)),
        ];
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        for row @ (now, unchecked, used, is_wanted, is_full, expected) in rows {
            let mut schedule = Schedule::default();
            schedule.begin(Start, 0, at(0));
            schedule.begin(Check, 0, at(now - unchecked));
            schedule.is_wanted = is_wanted;
            let usage = used.map(|used| (used, 100));
            assert_eq!(schedule.due(usage, is_full, at(now)), expected, "{row:?}");
        }
    }
}
