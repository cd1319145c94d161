//! The low-priority thread on which records are decompressed, decoded and searched.
//!
//! Invariant: its jobs take no lock that requests or the quorum need, because the thread can wait
//! long for a processor.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;

use tokio::sync::{OnceCell, Semaphore};
use tokio::task::spawn_blocking;

/// Decoders recurse, and a stack overflow would end the process.
const STACK_BYTES: usize = 64 * 1024 * 1024;
/// One job runs while the next one waits.
const JOBS: usize = 2;

type Job = Box<dyn FnOnce() + Send>;

/// The thread starts with the first job, and ends when this is dropped.
pub(super) struct Worker {
    jobs: OnceCell<mpsc::SyncSender<Job>>,
    permits: Arc<Semaphore>,
}

impl Worker {
    pub(super) fn new() -> Self {
        Self {
            jobs: OnceCell::new(),
            permits: Arc::new(Semaphore::new(JOBS)),
        }
    }

    /// Returns `None` if `work` panics or the thread cannot be started.
    pub(super) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Option<R> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let jobs = self.jobs.get_or_try_init(|| async { start() }).await.ok()?;
        let (reply, result) = mpsc::sync_channel(1);
        jobs.try_send(Box::new(move || drop(reply.send(work()))))
            .ok()?;
        // A simulation's clock stands still for a blocking task, but not for another thread.
        let wait = spawn_blocking(move || {
            let _permit = permit;
            result.recv().ok()
        });
        wait.await.ok()?
    }
}

fn start() -> std::io::Result<mpsc::SyncSender<Job>> {
    let (jobs, queue) = mpsc::sync_channel::<Job>(JOBS);
    let builder = thread::Builder::new().name("record-scan".to_owned());
    builder.stack_size(STACK_BYTES).spawn(move || {
        // This leaves a tenth of a busy processor. Other systems would slow the whole process.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(10);
        for job in queue {
            let _ = catch_unwind(AssertUnwindSafe(job));
        }
    })?;
    Ok(jobs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_thread_survives_a_panic() {
        let worker = Worker::new();
        let first = worker.run(|| thread::current().id()).await.unwrap();
        assert_ne!(first, thread::current().id());
        for _ in 0..=JOBS {
            assert_eq!(worker.run::<u8>(|| panic!("a faulty job")).await, None);
        }
        assert_eq!(worker.run(|| thread::current().id()).await, Some(first));
    }
}
