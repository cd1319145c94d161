//! Where a disk may be waited for.
//! Law: the runtime's workers are never all in one place where that can happen. What is known to
//! wait goes to threads of its own, so many for each log directory, so that one that hangs keeps
//! none of the others waiting.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::{block_in_place, spawn_blocking};

/// So many wait for one directory at a time; a disk gains little from more.
const FOR_EACH_DIRECTORY: usize = 8;

/// The threads that wait for one log directory.
#[derive(Debug)]
pub struct DiskThreads {
    places: Arc<Semaphore>,
}

impl Default for DiskThreads {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(FOR_EACH_DIRECTORY)),
        }
    }
}

impl DiskThreads {
    /// Runs `work` on one of them. It goes on if nobody waits for it any more.
    pub async fn run<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        let place = Arc::clone(&self.places).acquire_owned().await;
        let place = place.expect("the semaphore is never closed");
        let done = spawn_blocking(move || {
            let result = work();
            drop(place);
            result
        });
        done.await
            .unwrap_or_else(|panic| resume_unwind(panic.into_panic()))
    }
}

/// Runs what may take long (cutting a log, and before that setting aside what is cut; opening what
/// is compressed): others must not wait for this thread meanwhile.
pub(crate) fn with_patience<R>(work: impl FnOnce() -> R) -> R {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
        _ => work(),
    }
}

/// How many threads are in [`spare_a_worker`].
static INSIDE: AtomicUsize = AtomicUsize::new(0);

/// How often [`keep_listening`] looks.
const LISTENING: Duration = Duration::from_millis(50);

/// One worker at a time listens for the runtime to sockets and timers. If it runs a task that waits
/// for a disk, the others may sleep on and nobody listens. So a thread of its own wakes one of them
/// as long as somebody is in `spare_a_worker`.
///
/// # Errors
/// If the system gives no thread.
pub fn keep_listening(runtime: Handle) -> std::io::Result<()> {
    let keep = move || loop {
        std::thread::sleep(LISTENING);
        if INSIDE.load(Ordering::Relaxed) > 0 {
            // Whoever takes it finds nothing more to do, and listens.
            drop(runtime.spawn(async {}));
        }
    };
    let thread = std::thread::Builder::new().name("listening".to_owned());
    thread.spawn(keep).map(drop)
}

/// Runs what takes microseconds, and seconds when a disk or a lock makes it wait. All workers but
/// one may be in here; who comes after them leaves his place to another thread first, so that there
/// is always somebody to watch the disks and to serve the other directories.
pub(crate) fn spare_a_worker<R>(work: impl FnOnce() -> R) -> R {
    struct Inside;
    impl Drop for Inside {
        fn drop(&mut self) {
            INSIDE.fetch_sub(1, Ordering::Relaxed);
        }
    }
    let others = INSIDE.fetch_add(1, Ordering::Relaxed);
    let _inside = Inside;
    let workers =
        Handle::try_current().map_or(usize::MAX, |runtime| runtime.metrics().num_workers());
    match others + 1 < workers {
        true => work(),
        false => with_patience(work),
    }
}
