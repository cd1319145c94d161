//! Cooperative yielding for tasks whose runtime workers can block on a disk.
//!
//! When a task yields, only the Tokio worker that ran it can resume it. If that worker next blocks
//! on a disk, the task stalls until the disk responds. The functions here also set a timer, so that
//! any worker can resume the task.

use std::time::Duration;

use tokio::task::coop;
use tokio::time::timeout;

/// The delay after which the timer resumes a yielded task, if its worker has not.
const MAX_YIELD: Duration = Duration::from_millis(100);

/// Like [`tokio::task::yield_now`], but resumes even if this worker blocks.
pub async fn yield_now() {
    // Tokio does not register a timer for a task that has used up its cooperative scheduling
    // budget, so `unconstrained` turns the budget off.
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
            // Tokio puts a spawned task in the current worker's LIFO slot, so the blocking task
            // runs on this worker as soon as the outer task yields.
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
