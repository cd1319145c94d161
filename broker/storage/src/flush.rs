//! Group commit: one flush makes everything that was appended before it began durable, for all the
//! requests that are waiting.
//!
//! Invariant: the files and offsets that a flush covers are chosen under the log's lock, but the
//! syncs run without the lock. Each log has at most one flush in progress, and a failed sync is
//! never retried.

pub(crate) mod unsynced;

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::thread::{Builder, JoinHandle};

use kuorum_protocol::Offset;
use parking_lot::{Condvar, Mutex};

use crate::disk::dir::Dir;
use crate::flush::unsynced::Dirty;
use crate::journal::MAX_COMMITS;

/// The files and directory entries of a log that needed syncing when the job was created. Running
/// the job syncs them.
#[derive(Debug)]
pub struct FlushJob<D: Dir> {
    pub(crate) dir: D,
    pub(crate) upto: Offset,
    /// The value of the log's `history` counter when this job was created. A truncation increments
    /// the counter, so a different value means that the offsets flushed by this job may no longer
    /// exist.
    pub(crate) history: u64,
    pub(crate) dirty: Dirty<D>,
}

impl<D: Dir> FlushJob<D> {
    /// Syncs everything appended before the job was created. Needs no lock.
    ///
    /// # Errors
    /// Any I/O error. Pass it to `Log::finish_flush` and do not retry, since a later success would
    /// not prove durability.
    pub fn run(&self) -> io::Result<()> {
        self.dirty.sync(&self.dir)
    }

    /// Returns the end offset that is durable once the job has run.
    pub fn upto(&self) -> Offset {
        self.upto
    }
}

/// Something that the flusher's threads can flush, such as a partition. An implementation prepares
/// the flush under its own lock, syncs without the lock, and records the result under the lock
/// again.
pub trait Flushable: Send + Sync + 'static {
    /// Runs one group commit. The flusher never calls this concurrently for the same handle.
    fn flush(&self);
}

/// A pool of dedicated threads that run group commits in parallel, because a hundred sequential
/// syncs take a hundred times as long (docs/adr/0002-group-commit.md). In simulation, tasks on the
/// simulated clock replace the threads.
pub struct Flusher {
    /// One queue per log directory, so that a hung disk blocks only its own threads.
    queues: Vec<Arc<Queue>>,
    /// One queue per log directory for the commits of its write-ahead journal, which must not wait
    /// behind the syncs of large appends.
    journals: Vec<Arc<Queue>>,
    /// One queue per log directory for flushes that no request waits for. Each queue runs one flush
    /// at a time, because many concurrent ones would fill the disk's queue and delay the syncs that
    /// producers wait for.
    background: Vec<Arc<Queue>>,
    /// The worker threads. Empty if the caller runs the flushes itself (see `Flusher::borrowed`).
    threads: Vec<JoinHandle<()>>,
}

impl fmt::Debug for Flusher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flusher")
            .field("threads", &self.threads.len())
            .finish_non_exhaustive()
    }
}

/// A handle for requesting flushes of one target. All requests made before a flush begins share
/// that flush, so a queue holds each handle at most once.
#[derive(Clone)]
pub struct FlushHandle {
    ticket: Arc<Ticket>,
    queue: Arc<Queue>,
}

impl fmt::Debug for FlushHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlushHandle")
            .field("state", &*self.ticket.state.lock())
            .finish_non_exhaustive()
    }
}

struct Ticket {
    target: Arc<dyn Flushable>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    Queued,
    Running,
    /// Another flush was requested while one is running. The running flush may miss the newly
    /// appended data, so a second one must follow.
    RunningAndDirty,
}

#[derive(Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    tickets: VecDeque<Arc<Ticket>>,
    closed: bool,
    /// The waker of the task, if any, that is waiting for the next flush request in this queue.
    task: Option<Waker>,
}

impl Queue {
    fn push(&self, ticket: Arc<Ticket>) {
        let mut waiting = self.waiting.lock();
        waiting.tickets.push_back(ticket);
        let task = waiting.task.take();
        drop(waiting);
        self.changed.notify_one();
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Blocks until a flush request is available, and returns it. Returns `None` once the queue is
    /// closed and empty.
    fn pop(&self) -> Option<Arc<Ticket>> {
        let mut waiting = self.waiting.lock();
        loop {
            if let Some(ticket) = waiting.tickets.pop_front() {
                return Some(ticket);
            }
            if waiting.closed {
                return None;
            }
            self.changed.wait(&mut waiting);
        }
    }

    fn work(&self) {
        while let Some(ticket) = self.pop() {
            self.flush(ticket);
        }
    }

    fn flush(&self, ticket: Arc<Ticket>) {
        *ticket.state.lock() = State::Running;
        ticket.target.flush();
        let mut state = ticket.state.lock();
        if *state == State::RunningAndDirty {
            *state = State::Queued;
            drop(state);
            self.push(ticket);
        } else {
            *state = State::Idle;
        }
    }

    fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        let task = waiting.task.take();
        drop(waiting);
        self.changed.notify_all();
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// The queue of flush requests for a flusher that has no threads of its own. A single task takes
/// the requests and runs them, and may delay each one.
pub struct Flushes {
    queue: Arc<Queue>,
}

impl fmt::Debug for Flushes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flushes").finish_non_exhaustive()
    }
}

/// A requested flush that has not begun. Dropping it loses the flush, as a process exit would.
pub struct DueFlush {
    ticket: Arc<Ticket>,
    queue: Arc<Queue>,
}

impl fmt::Debug for DueFlush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DueFlush").finish_non_exhaustive()
    }
}

impl Flushes {
    /// Waits for the next requested flush. Returns `None` once the flusher is shut down and the
    /// queue is empty.
    pub async fn next(&mut self) -> Option<DueFlush> {
        poll_fn(|context| {
            let mut waiting = self.queue.waiting.lock();
            if let Some(ticket) = waiting.tickets.pop_front() {
                let queue = Arc::clone(&self.queue);
                return Poll::Ready(Some(DueFlush { ticket, queue }));
            }
            if waiting.closed {
                return Poll::Ready(None);
            }
            waiting.task = Some(context.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl DueFlush {
    /// Runs the flush, covering everything submitted so far.
    pub fn run(self) {
        self.queue.flush(self.ticket);
    }
}

impl Flusher {
    /// Starts a flusher for `directories` log directories. Each gets `threads` threads (at least
    /// one), plus threads for its journal's commits and one for background flushes.
    ///
    /// Each thread calls `essential` to get a guard, which it drops when it exits. This lets the
    /// caller detect a dead thread, which matters because a log whose flush panicked is never
    /// flushed again.
    ///
    /// # Errors
    /// If a thread cannot be spawned.
    pub fn new<E>(
        directories: usize,
        threads: usize,
        essential: impl Fn() -> E + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let start = |name: String, queue: &Arc<Queue>| {
            let (queue, essential) = (Arc::clone(queue), essential.clone());
            Builder::new().name(name).spawn(move || {
                let _essential = essential();
                queue.work();
            })
        };
        let queues = || (0..directories.max(1)).map(|_| Arc::default()).collect();
        let mut flusher = Self {
            queues: queues(),
            journals: queues(),
            background: queues(),
            threads: Vec::new(),
        };
        for (directory, queue) in flusher.queues.iter().enumerate() {
            for number in 0..threads.max(1) {
                let name = format!("flush-{directory}-{number}");
                flusher.threads.push(start(name, queue)?);
            }
        }
        for (directory, queue) in flusher.journals.iter().enumerate() {
            for number in 0..threads.clamp(1, MAX_COMMITS) {
                let name = format!("journal-{directory}-{number}");
                flusher.threads.push(start(name, queue)?);
            }
        }
        for (directory, queue) in flusher.background.iter().enumerate() {
            let name = format!("flush-{directory}-behind");
            flusher.threads.push(start(name, queue)?);
        }
        Ok(flusher)
    }

    /// Creates a flusher without threads. The caller runs the flushes from the returned queue.
    pub fn borrowed() -> (Self, Flushes) {
        let queue = Arc::new(Queue::default());
        let flushes = Flushes {
            queue: Arc::clone(&queue),
        };
        let flusher = Self {
            journals: vec![Arc::clone(&queue)],
            background: vec![Arc::clone(&queue)],
            queues: vec![queue],
            threads: Vec::new(),
        };
        (flusher, flushes)
    }

    /// Whether the flusher has threads. A simulation's has none, and nothing else may start one.
    pub fn has_threads(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Returns a handle for flushing `target`, which is in the log directory with index
    /// `directory`.
    pub fn register(&self, target: Arc<dyn Flushable>, directory: usize) -> FlushHandle {
        FlushHandle::new(target, &self.queues[directory % self.queues.len()])
    }

    /// Like `register`, but for the commits of a journal.
    pub fn register_journal(&self, target: Arc<dyn Flushable>, directory: usize) -> FlushHandle {
        FlushHandle::new(target, &self.journals[directory % self.journals.len()])
    }

    /// Like `register`, but for flushes that no request waits for.
    pub fn register_background(&self, target: Arc<dyn Flushable>, directory: usize) -> FlushHandle {
        FlushHandle::new(target, &self.background[directory % self.background.len()])
    }

    /// Runs the queued flushes, then stops and joins the threads.
    pub fn shutdown(&mut self) {
        self.end();
        // If this flusher has no threads, nothing has drained its queues, so run the remaining
        // flushes here.
        for queue in &self.queues {
            queue.work();
        }
    }

    fn end(&mut self) {
        for queue in self
            .queues
            .iter()
            .chain(&self.journals)
            .chain(&self.background)
        {
            queue.close();
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a flush thread panicked");
            }
        }
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.end();
    }
}

impl FlushHandle {
    fn new(target: Arc<dyn Flushable>, queue: &Arc<Queue>) -> Self {
        let state = Mutex::new(State::Idle);
        Self {
            ticket: Arc::new(Ticket { target, state }),
            queue: Arc::clone(queue),
        }
    }

    /// Requests a flush that begins after this call. Cheap, and never blocks on the disk.
    pub fn submit(&self) {
        let mut state = self.ticket.state.lock();
        let was_idle = *state == State::Idle;
        *state = match *state {
            State::Idle | State::Queued => State::Queued,
            State::Running | State::RunningAndDirty => State::RunningAndDirty,
        };
        drop(state);
        if was_idle {
            self.queue.push(Arc::clone(&self.ticket));
        }
    }
}

#[cfg(test)]
mod tests;
