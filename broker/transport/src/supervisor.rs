//! Who owns the tasks without which a process is none, and ends the process with them.
//! Law: an essential task or thread that ends before the process goes down is reported by name; the
//! first report counts, and whoever runs the process waits for it and leaves.

use std::future::Future;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a process cannot go on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// What happened.
    pub what: String,
    /// Nothing is wrong with what it stands on: a new process on the same directory goes on.
    pub starts_anew: bool,
}

impl Ended {
    /// Somebody has to look.
    #[must_use]
    pub fn for_good(what: String) -> Self {
        Self {
            what,
            starts_anew: false,
        }
    }
}

/// The owner of a process's essential tasks. Clones are the same one.
#[derive(Clone, Debug)]
pub struct Supervisor {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    tasks: TaskTracker,
    going_down: CancellationToken,
    report: watch::Sender<Option<Ended>>,
    /// What a test wants to panic.
    #[cfg(debug_assertions)]
    doomed: Option<String>,
}

/// Held by an essential task or thread for as long as it works.
#[derive(Debug)]
pub struct Essential {
    what: &'static str,
    supervisor: Supervisor,
    is_done: bool,
}

impl Essential {
    /// It has come to its end, and nobody will miss it.
    pub fn done(mut self) {
        self.is_done = true;
    }
}

impl Drop for Essential {
    fn drop(&mut self) {
        let what = self.what;
        let ended = if std::thread::panicking() {
            format!("the {what} has panicked; the lines above say where")
        } else if self.is_done || self.supervisor.inner.going_down.is_cancelled() {
            return;
        } else {
            format!("the {what} has ended, and nothing goes on without it")
        };
        self.supervisor.end(Ended::for_good(ended));
    }
}

impl Supervisor {
    /// Owns nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::dooming(std::env::var("KUORUM_PANIC").ok())
    }

    /// One whose task of that name panics as soon as it begins. Only programs with assertions on
    /// can be told so, as those of tests are; shipped ones are built without this.
    #[must_use]
    pub fn dooming(doomed: Option<String>) -> Self {
        #[cfg(not(debug_assertions))]
        drop(doomed);
        Self {
            inner: Arc::new(Inner {
                tasks: TaskTracker::new(),
                going_down: CancellationToken::new(),
                report: watch::channel(None).0,
                #[cfg(debug_assertions)]
                doomed,
            }),
        }
    }

    /// Runs a task that works for as long as the process does: until it is going down.
    pub fn spawn(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        self.spawn_on(what, task, &Handle::current())
    }

    /// [`Self::spawn`], on that runtime.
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

    /// Runs a task that would never end, and drops it when the process is going down.
    pub fn spawn_until_down(
        &self,
        what: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let going_down = self.going_down();
        self.spawn(what, async move {
            tokio::select! {
                () = going_down.cancelled() => {}
                () = task => {}
            }
        })
    }

    /// Runs a task that comes to its end by itself, and must not panic before.
    pub fn spawn_errand(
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

    /// For a thread, which keeps what is returned for as long as it works.
    #[must_use]
    pub fn watch(&self, what: &'static str) -> Essential {
        let essential = Essential {
            what,
            supervisor: self.clone(),
            is_done: false,
        };
        self.panic_if_doomed(what);
        essential
    }

    /// For what lives inside of somebody else's task, and may end with that: only its panic is
    /// reported.
    #[must_use]
    pub fn watch_errand(&self, what: &'static str) -> Essential {
        Essential {
            what,
            supervisor: self.clone(),
            is_done: true,
        }
    }

    /// Panics if a test wants `what` to. Never does in a program that is shipped.
    #[inline]
    pub fn panic_if_doomed(&self, what: &str) {
        #[cfg(debug_assertions)]
        assert!(
            self.inner.doomed.as_deref() != Some(what),
            "a test wants the {what} to panic"
        );
        #[cfg(not(debug_assertions))]
        let _ = what;
    }

    /// From now on tasks may end.
    pub fn go_down(&self) {
        self.inner.going_down.cancel();
    }

    /// Is cancelled when the process is going down.
    #[must_use]
    pub fn going_down(&self) -> CancellationToken {
        self.inner.going_down.clone()
    }

    /// Waits until every task has ended, which somebody must have told them to.
    pub async fn all_ended(&self) {
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }

    /// Says what happened, and that somebody has to look.
    pub fn report(&self, what: String) {
        tracing::error!("{what}");
        self.end(Ended::for_good(what));
    }

    /// Says what happened, and that a new process will do.
    pub fn report_passing(&self, what: String) {
        tracing::warn!("{what}");
        self.end(Ended {
            what,
            starts_anew: true,
        });
    }

    fn end(&self, ended: Ended) {
        self.inner.report.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(ended);
            is_first
        });
    }

    /// Waits for the first report.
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

    /// What is said first, if anything is by the time that every task has ended.
    async fn said(supervisor: &Supervisor) -> Option<String> {
        supervisor.all_ended().await;
        let first = supervisor.inner.report.borrow().clone();
        first.map(|ended| ended.what)
    }

    #[tokio::test]
    async fn who_ends_too_soon_is_named() {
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
    async fn an_errand_may_end_and_not_panic() {
        let supervisor = Supervisor::new();
        supervisor.spawn_errand("founder", ready(()));
        assert_eq!(said(&supervisor).await, None);

        let supervisor = Supervisor::new();
        supervisor.spawn_errand("founder", async { panic!("on purpose") });
        let said = said(&supervisor).await.expect("it is named");
        assert!(said.contains("the founder has panicked"), "{said}");
    }

    #[tokio::test]
    async fn what_ends_while_the_process_goes_down_is_in_order() {
        let supervisor = Supervisor::new();
        let going_down = supervisor.going_down();
        supervisor.spawn("ticker", async move { going_down.cancelled().await });
        supervisor.go_down();
        assert_eq!(said(&supervisor).await, None);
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
            let said = said(&supervisor).await;
            assert_eq!(said.is_some(), expected.is_some(), "{said:?}");
            assert!(said.is_none_or(|said| said.contains(expected.unwrap_or_default())));
        }
    }

    #[tokio::test]
    async fn a_test_can_make_one_panic() {
        let supervisor = Supervisor::dooming(Some("ticker".to_owned()));
        supervisor.spawn("prober", pending());
        supervisor.spawn("ticker", pending());
        let ended = supervisor.reported().await;
        assert!(ended.what.contains("the ticker has panicked"), "{ended:?}");
    }
}
