//! Disk work that a log plans under its lock and that runs without it: deleting segments, swapping
//! in compacted ones, and writing the files of a checkpoint.
//!
//! A `begin_*` method plans a job. The caller then alternates between [`Log::next_job`], under the
//! lock, and [`FileJob::run`], without it, until no job is left.
//!
//! Invariant: a log has at most one job. Only appends, rolls, flushes and reads overlap with it.
//! Whatever else changes or links the segments' files first completes the job, and so finds the log
//! as it would if the job had run under the lock.

use std::sync::Arc;
use std::{fmt, io, mem};

use parking_lot::Mutex;

use super::Log;
use crate::disk::dir::Dir;
use crate::error::LogError;

/// The part of a job that runs without the log's lock.
type Work<D> = Box<dyn FnOnce() -> io::Result<Apply<D>> + Send>;
/// The part of a job that updates the log under its lock. It does no I/O, and may plan another job.
type Apply<D> = Box<dyn FnOnce(&mut Log<D>) + Send>;

/// A handle to a log's pending disk work, from [`Log::next_job`].
#[derive(Clone)]
pub struct FileJob<D: Dir> {
    /// The operation, for error messages.
    what: &'static str,
    /// Locked while the work runs. The log's lock is never taken while this one is held.
    state: Arc<Mutex<State<D>>>,
}

enum State<D: Dir> {
    Planned(Work<D>),
    Done(io::Result<Apply<D>>),
    /// The job was applied or abandoned, or its work panicked.
    Ended,
}

impl<D: Dir> fmt::Debug for FileJob<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FileJob").field(&self.what).finish()
    }
}

impl<D: Dir> FileJob<D> {
    /// Does the work, or waits for the thread that is doing it. Needs no lock. The next call of
    /// [`Log::next_job`] reports an error.
    pub fn run(&self) {
        let mut state = self.state.lock();
        *state = match mem::replace(&mut *state, State::Ended) {
            State::Planned(work) => State::Done(work()),
            other => other,
        };
    }

    /// Takes the result if the work is done. Never waits.
    fn take_result(&self) -> Option<io::Result<Apply<D>>> {
        let mut state = self.state.try_lock()?;
        match mem::replace(&mut *state, State::Ended) {
            State::Done(result) => Some(result),
            State::Ended => Some(Err(io::Error::other("the job panicked"))),
            planned @ State::Planned(_) => {
                *state = planned;
                None
            }
        }
    }
}

impl<D: Dir> Log<D> {
    /// Plans a job for a file that the caller keeps in the log's directory. As a job, it cannot run
    /// after the log is deleted and its path reused. `work` is dropped if the log has failed.
    pub fn begin_foreign_job(&mut self, work: impl FnOnce(&D) + Send + 'static) {
        if self.finish_jobs().is_ok() {
            self.defer_cleanup("write a checkpoint", move |dir| {
                work(dir);
                Ok(())
            });
        }
    }

    /// Applies the result of the job that has run, and returns the job to run next. Does no I/O.
    ///
    /// # Errors
    /// `Storage` if the job failed, which fails the log.
    pub fn next_job(&mut self) -> Result<Option<FileJob<D>>, LogError> {
        let Some(what) = self.job.as_ref().map(|job| job.what) else {
            return Ok(None);
        };
        self.usable()?;
        let next = self.try_next_job();
        next.map_err(|cause| self.fail(what, cause).into())
    }

    fn try_next_job(&mut self) -> io::Result<Option<FileJob<D>>> {
        if let Some(result) = self.job.as_ref().and_then(FileJob::take_result) {
            self.job = None;
            result?(self);
        }
        Ok(self.job.clone())
    }

    /// Runs all pending jobs without releasing the lock.
    ///
    /// # Errors
    /// `Storage`.
    pub fn finish_jobs(&mut self) -> Result<(), LogError> {
        self.usable()?;
        while let Some(job) = self.next_job()? {
            job.run();
        }
        Ok(())
    }

    /// Like [`Self::finish_jobs`], but the caller must fail the log on an error.
    pub(super) fn try_finish_jobs(&mut self) -> io::Result<()> {
        while let Some(job) = self.try_next_job()? {
            job.run();
        }
        Ok(())
    }

    /// Cancels the pending job, or waits for it if it is running. Call this before the log's
    /// directory is renamed, because jobs use paths that a new log may take over. The files are
    /// left as by a crash, so the log must not be used afterwards.
    pub fn abandon_job(&mut self) {
        if let Some(job) = self.job.take() {
            *job.state.lock() = State::Ended;
        }
        self.dir.unpin();
    }

    /// Plans a job. `work` runs without the lock, and the function that it returns under the lock.
    pub(super) fn defer<A: FnOnce(&mut Self) + Send + 'static>(
        &mut self,
        what: &'static str,
        work: impl FnOnce(&D) -> io::Result<A> + Send + 'static,
    ) {
        assert!(self.job.is_none(), "a log has at most one job");
        let dir = self.dir.clone();
        let work: Work<D> = Box::new(move || Ok(Box::new(work(&dir)?) as Apply<D>));
        let state = Arc::new(Mutex::new(State::Planned(work)));
        self.job = Some(FileJob { what, state });
    }

    /// Plans a job that has no result to apply.
    pub(super) fn defer_cleanup(
        &mut self,
        what: &'static str,
        work: impl FnOnce(&D) -> io::Result<()> + Send + 'static,
    ) {
        self.defer(what, move |dir| {
            work(dir)?;
            Ok(|_: &mut Self| {})
        });
    }
}

#[cfg(test)]
mod tests;
