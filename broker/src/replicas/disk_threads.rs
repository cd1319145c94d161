//! Runs disk I/O without starving the async runtime.
//!
//! Work that is known to block runs on blocking threads, with a separate limit for each log
//! directory so that a hung disk cannot delay the others.
//!
//! Invariant: at least one runtime worker is always outside code that can block on a disk.

use std::cell::Cell;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, block_in_place, spawn_blocking};

/// Maximum concurrent blocking operations per directory. A disk gains little from more.
const MAX_OPERATIONS: usize = 8;

/// The blocking threads of one log directory.
#[derive(Debug)]
pub struct DiskThreads {
    permits: Arc<Semaphore>,
}

impl Default for DiskThreads {
    fn default() -> Self {
        Self {
            permits: Arc::new(Semaphore::new(MAX_OPERATIONS)),
        }
    }
}

impl DiskThreads {
    /// Runs `work` on a blocking thread. Once started, it completes even if the future is dropped.
    pub async fn run<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        let place = Arc::clone(&self.permits).acquire_owned().await;
        let place = place.expect("the semaphore is never closed");
        let done = spawn_blocking(move || {
            let result = work();
            drop(place);
            result
        });
        joined(done.await).await
    }
}

/// Returns the result of a blocking task, or resumes its panic.
///
/// Never returns if the task was cancelled. That happens only when the runtime shuts down, and the
/// runtime then drops the caller too.
pub(super) async fn joined<R>(result: Result<R, JoinError>) -> R {
    match result.map_err(JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Runs `work` where it may block. Returns the default if the runtime is shutting down.
pub(super) async fn blocking<T: Default + Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The task was cancelled, which happens only when the runtime shuts down.
        Err(_) => T::default(),
    }
}

/// Runs slow, blocking work such as truncation or decompression on the current thread, after
/// handing this Tokio worker's other tasks to another thread.
pub(crate) fn run_blocking<R>(work: impl FnOnce() -> R) -> R {
    // This function is not generic, because `block_in_place` is large and would otherwise be
    // compiled once for each caller.
    fn run(work: &mut dyn FnMut()) {
        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
            _ => work(),
        }
    }
    let (mut work, mut result) = (Some(work), None);
    run(&mut || result = work.take().map(|work| work()));
    result.expect("`run` calls the closure once")
}

/// The most workers that run [briefly blocking work](run_briefly_blocking) directly.
const MAX_SLOTS: usize = 256;

/// Each of those workers holds one of these slots meanwhile. A shared counter would move its cache
/// line between the cores many times for each request.
static BLOCKING_SLOTS: [Slot; MAX_SLOTS] = [const { Slot(AtomicBool::new(false)) }; MAX_SLOTS];

/// Whether a slot is taken. The alignment gives each slot its own pair of cache lines.
#[repr(align(128))]
struct Slot(AtomicBool);

impl Slot {
    fn is_taken(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Takes a free slot, trying the one at index `first` before the others, and returns its index.
fn take_slot(slots: &[Slot], first: usize) -> Option<usize> {
    let mut indexes = (0..slots.len()).map(|step| (first + step) % slots.len());
    indexes.find(|at| !slots[*at].is_taken() && !slots[*at].0.swap(true, Ordering::Relaxed))
}

static STARTED_THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The number of workers of this thread's runtime, once known. Asking the runtime each time
    /// would write its handle's reference count, which all threads share.
    static WORKERS: Cell<Option<usize>> = const { Cell::new(None) };
    /// The slot that this thread held last.
    static LAST_SLOT: Cell<usize> = Cell::new(STARTED_THREADS.fetch_add(1, Ordering::Relaxed));
    static HOLDS_SLOT: Cell<bool> = const { Cell::new(false) };
}

/// How often [`keep_driver_polled`] checks for blocked workers.
const POLL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Keeps the runtime's I/O and timer driver polled.
///
/// Only one worker polls the driver at a time. If that worker runs a task that blocks on a disk,
/// the others may stay parked and nothing polls it. This starts a thread that periodically wakes a
/// worker while any thread is in `run_briefly_blocking`.
///
/// # Errors
/// If the thread cannot be spawned.
pub fn keep_driver_polled(runtime: Handle) -> std::io::Result<()> {
    let keep = move || loop {
        std::thread::sleep(POLL_CHECK_INTERVAL);
        if BLOCKING_SLOTS.iter().any(Slot::is_taken) {
            // Spawn an empty task only to wake a Tokio worker. After running the task, that worker
            // goes idle and so takes over polling for I/O and timer events.
            drop(runtime.spawn(async {}));
        }
    };
    let thread = std::thread::Builder::new().name("listening".to_owned());
    thread.spawn(keep).map(drop)
}

/// Runs work that normally takes microseconds but can block for seconds on a disk or a lock. All
/// workers but one may run such work directly. Further callers use `block_in_place`, so that a
/// worker remains to monitor the disks and serve the other directories.
pub(crate) fn run_briefly_blocking<R>(work: impl FnOnce() -> R) -> R {
    let slots = runtime_workers().saturating_sub(1).min(MAX_SLOTS);
    // Blocking delays no requests on a flush thread or a replica fetcher's own thread.
    if slots == 0 || HOLDS_SLOT.get() {
        return work();
    }
    match BlockingGuard::enter(&BLOCKING_SLOTS[..slots]) {
        Some(_guard) => work(),
        None => run_blocking(work),
    }
}

/// Returns the number of workers of this thread's runtime, or 0 outside a runtime.
fn runtime_workers() -> usize {
    if WORKERS.get().is_none() {
        let runtime = Handle::try_current().ok();
        WORKERS.set(runtime.map(|runtime| runtime.metrics().num_workers()));
    }
    WORKERS.get().unwrap_or(0)
}

/// Holds a slot for the current thread until it is dropped.
struct BlockingGuard<'a>(&'a Slot);

impl<'a> BlockingGuard<'a> {
    /// Returns `None` if all `slots` are taken.
    fn enter(slots: &'a [Slot]) -> Option<Self> {
        let at = take_slot(slots, LAST_SLOT.get())?;
        LAST_SLOT.set(at);
        HOLDS_SLOT.set(true);
        Some(Self(&slots[at]))
    }
}

impl Drop for BlockingGuard<'_> {
    fn drop(&mut self) {
        HOLDS_SLOT.set(false);
        self.0.0.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_thread_keeps_to_one_slot_and_takes_another_only_if_that_is_taken() {
        let slots = [const { Slot(AtomicBool::new(false)) }; 3];
        let taken = || slots.each_ref().map(Slot::is_taken);
        LAST_SLOT.set(4);
        for _ in 0..2 {
            let _guard = BlockingGuard::enter(&slots);
            assert_eq!(taken(), [false, true, false]);
        }
        assert_eq!(
            [1; 4].map(|first| take_slot(&slots, first)),
            [Some(1), Some(2), Some(0), None]
        );
        assert!(BlockingGuard::enter(&slots).is_none());
    }

    /// A cancelled task must not cause a panic, which would obscure the real reason why a node
    /// stops.
    #[tokio::test]
    async fn a_cancelled_task_is_not_taken_for_one_that_panicked() {
        let task = tokio::spawn(std::future::pending::<()>());
        task.abort();
        assert_eq!(joined(task.await).now_or_never(), None);
    }
}
