//! Supervises the tasks and threads that a process cannot run without, and signals that the process
//! must exit if one of them stops.
//!
//! Invariant: if such a task or thread ends before shutdown, its name is recorded as a failure.
//! Only the first failure is kept. The process's main function waits for it and then exits.

use std::future::Future;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const LOGGER: &str = "kuorum_transport::supervisor";

/// Why the process must exit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// A description of the failure.
    pub what: String,
}

impl Ended {
    /// Creates a failure that needs an operator's attention.
    #[must_use]
    pub fn fatal(what: String) -> Self {
        Self { what }
    }
}

/// The owner of a process's essential tasks. Clones share their state.
#[derive(Clone, Debug)]
pub struct Supervisor {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    tasks: TaskTracker,
    shutdown: CancellationToken,
    report: watch::Sender<Option<Ended>>,
    /// The name of a task that a test wants to panic.
    #[cfg(debug_assertions)]
    injected_panic: Option<String>,
}

/// A guard held by a task or thread that the process cannot run without. If it is dropped before
/// shutdown, the supervisor records a failure, which makes the process exit.
#[derive(Debug)]
pub struct Essential {
    what: &'static str,
    supervisor: Supervisor,
    is_done: bool,
}

impl Essential {
    /// Marks the task as finished normally, so that the supervisor does not treat its end as a
    /// failure.
    pub fn done(mut self) {
        self.is_done = true;
    }
}

impl Drop for Essential {
    fn drop(&mut self) {
        let what = self.what;
        let ended = if std::thread::panicking() {
            format!("the {what} has panicked; see the log for the location")
        } else if self.is_done || self.supervisor.inner.shutdown.is_cancelled() {
            return;
        } else {
            format!("the {what} has ended unexpectedly, so the process must stop")
        };
        self.supervisor.end(ended);
    }
}

impl Supervisor {
    /// Creates a supervisor with no tasks.
    #[must_use]
    pub fn new() -> Self {
        Self::with_injected_panic(std::env::var("KUORUM_PANIC").ok())
    }

    /// Creates a supervisor that makes the task with the given name panic when it starts. This works
    /// only with debug assertions, as in tests; release builds ignore it.
    #[must_use]
    pub fn with_injected_panic(injected_panic: Option<String>) -> Self {
        #[cfg(not(debug_assertions))]
        drop(injected_panic);
        Self {
            inner: Arc::new(Inner {
                tasks: TaskTracker::new(),
                shutdown: CancellationToken::new(),
                report: watch::channel(None).0,
                #[cfg(debug_assertions)]
                injected_panic,
            }),
        }
    }

    /// Spawns a task that must run until shutdown.
    pub fn spawn(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_on(what, task, &Handle::current())
    }

    /// Like [`Self::spawn`], but on the given runtime.
    pub fn spawn_on(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
        runtime: &Handle,
    ) -> JoinHandle<()> {
        let supervisor = self.clone();
        let watched = async move {
            let _essential = supervisor.watch(what);
            task.await;
        };
        self.inner.tasks.spawn_on(watched, runtime)
    }

    /// Spawns a task that never ends by itself, and cancels it at shutdown.
    pub fn spawn_until_shutdown(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let shutdown = self.shutdown_token();
        self.spawn(what, async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = task => {}
            }
        })
    }

    /// Spawns a task that is allowed to finish at any time. It counts as a failure, which makes the
    /// process exit, only if it panics.
    pub fn spawn_finite(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let supervisor = self.clone();
        self.inner.tasks.spawn(async move {
            let essential = supervisor.watch(what);
            task.await;
            essential.done();
        })
    }

    /// Returns a guard for an essential thread, which must hold it while it runs.
    #[must_use]
    pub fn watch(&self, what: &'static str) -> Essential {
        let essential = Essential {
            what,
            supervisor: self.clone(),
            is_done: false,
        };
        self.panic_if_injected(what);
        essential
    }

    /// Returns a guard for a piece of work, named `what`, that runs inside another task. If the
    /// work panics while the guard is held, the supervisor records a failure, which makes the
    /// process exit. Finishing or cancelling the work is not a failure.
    #[must_use]
    pub fn watch_finite(&self, what: &'static str) -> Essential {
        Essential {
            what,
            supervisor: self.clone(),
            is_done: true,
        }
    }

    /// Panics if a test has selected `what` to fail. Does nothing in release builds.
    #[inline]
    pub fn panic_if_injected(&self, what: &str) {
        #[cfg(debug_assertions)]
        assert!(
            self.inner.injected_panic.as_deref() != Some(what),
            "a test wants the {what} to panic"
        );
        #[cfg(not(debug_assertions))]
        let _ = what;
    }

    /// Starts shutdown. From now on, a task that ends is not treated as a failure, unless it
    /// panics.
    pub fn start_shutdown(&self) {
        self.inner.shutdown.cancel();
    }

    /// Returns a token that is cancelled when shutdown starts.
    #[must_use]
    pub fn shutdown_token(&self) -> CancellationToken {
        self.inner.shutdown.clone()
    }

    /// Waits until every task has ended. Does not itself ask them to stop.
    pub async fn join_all(&self) {
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }

    /// Logs a failure that needs an operator's attention, and signals that the process must exit.
    pub fn report(&self, what: String) {
        tracing::error!(target: LOGGER, "{what}");
        self.end(what);
    }

    fn end(&self, what: String) {
        self.inner.report.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(Ended::fatal(what));
            is_first
        });
    }

    /// Waits until the first essential task has ended, and returns how it ended.
    pub async fn reported(&self) -> Ended {
        let mut receiver = self.inner.report.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        match receiver.wait_for(Option::is_some).await {
            Ok(first) => first.clone().unwrap_or_default(),
            Err(_) => Ended::default(),
        }
    }
}

impl Default for Supervisor {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    /// Waits for all tasks to end and returns the first report, if any.
    async fn first_report(supervisor: &Supervisor) -> Option<String> {
        supervisor.join_all().await;
        let first = supervisor.inner.report.borrow().clone();
        first.map(|ended| ended.what)
    }

    #[tokio::test]
    async fn a_task_that_ends_early_is_reported_by_name() {
        let supervisor = Supervisor::new();
        supervisor.spawn("ticker", ready(()));
        let ended = supervisor.reported().await;
        assert!(ended.what.contains("the ticker has ended"), "{ended:?}");

        let supervisor = Supervisor::new();
        supervisor.spawn("ticker", async { panic!("on purpose") });
        let ended = supervisor.reported().await;
        assert!(ended.what.contains("the ticker has panicked"), "{ended:?}");
    }

    #[tokio::test]
    async fn a_finite_task_may_end_but_not_panic() {
        let supervisor = Supervisor::new();
        supervisor.spawn_finite("founder", ready(()));
        assert_eq!(first_report(&supervisor).await, None);

        let supervisor = Supervisor::new();
        supervisor.spawn_finite("founder", async { panic!("on purpose") });
        let report = first_report(&supervisor).await.expect("it is named");
        assert!(report.contains("the founder has panicked"), "{report}");
    }

    #[tokio::test]
    async fn tasks_may_end_during_shutdown() {
        let supervisor = Supervisor::new();
        let shutdown = supervisor.shutdown_token();
        supervisor.spawn("ticker", async move { shutdown.cancelled().await });
        supervisor.start_shutdown();
        assert_eq!(first_report(&supervisor).await, None);
    }

    #[tokio::test]
    async fn threads_are_watched_like_tasks() {
        for (is_done, expected) in [(true, None), (false, Some("the writer has ended"))] {
            let supervisor = Supervisor::new();
            let essential = supervisor.watch("writer");
            let thread = std::thread::spawn(move || match is_done {
                true => essential.done(),
                false => drop(essential),
            });
            thread.join().expect("it does not panic");
            let report = first_report(&supervisor).await;
            assert_eq!(report.is_some(), expected.is_some(), "{report:?}");
            assert!(report.is_none_or(|report| report.contains(expected.unwrap_or_default())));
        }
    }

    #[tokio::test]
    async fn a_test_can_make_a_task_panic() {
        let supervisor = Supervisor::with_injected_panic(Some("ticker".to_owned()));
        supervisor.spawn("prober", pending());
        supervisor.spawn("ticker", pending());
        let ended = supervisor.reported().await;
        assert!(ended.what.contains("the ticker has panicked"), "{ended:?}");
    }
}
