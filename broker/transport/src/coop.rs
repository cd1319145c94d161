//! Cooperative yielding for tasks whose runtime workers can block on a disk.
//!
//! Tokio keeps a task that yields in a list of its worker, from which no other worker can steal. If
//! that worker next runs a task that blocks, the yielded task waits for as long. The functions here
//! also set a timer, so that any worker can resume the task.

use std::time::Duration;

use tokio::task::coop;
use tokio::time::timeout;

/// How long a task that has yielded waits for its own worker.
const MAX_YIELD: Duration = Duration::from_millis(100);

/// Like [`tokio::task::yield_now`], but resumes even if this worker blocks.
pub async fn yield_now() {
    // A task without budget could not register the timer.
    let _ = coop::unconstrained(timeout(MAX_YIELD, tokio::task::yield_now())).await;
}

/// Like [`coop::consume_budget`], but resumes even if this worker blocks.
pub async fn consume_budget() {
    if !coop::has_budget_remaining() {
        yield_now().await;
    }
    coop::consume_budget().await;
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::Builder;

    use super::*;

    /// Whether `yielding` completes while the worker on which it yielded is blocked.
    fn resumes_beside_blocked_worker(yielding: impl Future<Output = ()> + Send + 'static) -> bool {
        let runtime = Builder::new_multi_thread()
            .worker_threads(2)
            .enable_time()
            .build()
            .expect("a runtime");
        let (report_blocked, blocked) = mpsc::channel();
        let (report_resumed, resumed) = mpsc::channel();
        let (_release, released) = mpsc::channel::<()>();
        runtime.spawn(async move {
            // The newest task stays in this worker's LIFO slot, and runs as soon as this one yields.
            tokio::spawn(async move {
                report_blocked.send(()).expect("the test waits");
                released.recv().expect_err("the test only drops the sender");
            });
            yielding.await;
            let _ = report_resumed.send(());
        });
        blocked.recv().expect("the blocking task runs");
        // Wake the other worker so that it polls the timers, as a broker does while one is blocked.
        runtime.spawn(async {});
        resumed.recv_timeout(Duration::from_secs(10)).is_ok()
    }

    #[test]
    fn a_task_that_yields_does_not_wait_for_a_blocked_worker() {
        assert!(resumes_beside_blocked_worker(yield_now()));
    }
}
