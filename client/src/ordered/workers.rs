//! The worker tasks that call the handler.
//!
//! Invariant: a worker runs one record at a time. A handler's error, panic or timeout fails only
//! that record.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kuorum_transport::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::plan::{Job, Outcome, Plan, Rules, Task, Ticket, Verdict};
use super::{BoxError, FailurePolicy, ProcessError, RetryStore, Times, retries};
use crate::consumer::{ConsumerRecord, PositionReset, TopicPartition};

pub(super) type Handled = BoxFuture<'static, Result<(), BoxError>>;
pub(super) type Handler = Box<dyn Fn(ConsumerRecord) -> Handled + Send + Sync>;

/// State shared by the workers, the loop that polls the consumer, and each `ProcessorHandle`.
pub(super) struct Shared {
    pub(super) plan: Mutex<Plan<ConsumerRecord>>,
    /// For each assigned partition whose consumer position was reset, for example by
    /// `auto.offset.reset`, the latest such reset. Shown in the processor's status.
    pub(super) resets: Mutex<BTreeMap<TopicPartition, PositionReset>>,
    pub(super) policy: FailurePolicy,
    pub(super) times: Times,
    pub(super) clock: Clock,
    handler: Handler,
    /// One `Notify` per worker. It wakes the worker when a new job may be ready, or when its
    /// current job may have been cancelled.
    wakes: Vec<Notify>,
    /// Wakes the loop that polls the consumer when a partition's state changes or the processor
    /// must stop.
    pub(super) news: Notify,
    /// `None` while the processor is running. Once a stop is requested, the result that the
    /// processor returns to its caller.
    ending: Mutex<Option<Result<(), ProcessError>>>,
}

impl Shared {
    pub(super) fn new(rules: Rules, policy: FailurePolicy, times: Times, handler: Handler) -> Self {
        Self {
            plan: Mutex::new(Plan::new(rules)),
            resets: Mutex::default(),
            policy,
            times,
            clock: Clock::system(),
            handler,
            wakes: (0..rules.workers).map(|_| Notify::new()).collect(),
            news: Notify::new(),
            ending: Mutex::default(),
        }
    }

    /// Starts the workers. They end when the set is dropped.
    pub(super) fn start_workers(self: &Arc<Self>) -> JoinSet<()> {
        let workers = 0..self.wakes.len();
        workers
            .map(|worker| Arc::clone(self).work(worker))
            .collect()
    }

    /// Requests that the processor stop with `outcome`. The first request wins.
    pub(super) fn end(&self, outcome: Result<(), ProcessError>) {
        self.ending.lock().get_or_insert(outcome);
        self.news.notify_one();
    }

    /// Takes the pending stop request, if any.
    pub(super) fn take_ending(&self) -> Option<Result<(), ProcessError>> {
        self.ending.lock().take()
    }

    pub(super) fn wake_workers(&self) {
        self.wakes.iter().for_each(Notify::notify_one);
    }

    async fn work(self: Arc<Self>, worker: usize) {
        loop {
            // Yield to the runtime periodically, so that handlers that never yield cannot starve
            // other tasks.
            tokio::task::consume_budget().await;
            let now = self.clock.now().monotonic;
            let (job, due) = {
                let mut plan = self.plan.lock();
                (plan.next(worker, now), plan.due(worker))
            };
            let Some(job) = job else {
                let is_due = async {
                    match due {
                        Some(due) => self.clock.sleep_until(due).await,
                        None => pending().await,
                    }
                };
                tokio::select! {
                    () = self.wakes[worker].notified() => {}
                    () = is_due => {}
                }
                continue;
            };
            tokio::select! {
                outcome = self.carry_out(&job) => self.settle(&job, outcome).await,
                () = self.is_gone(worker, &job.ticket) => {}
            }
        }
    }

    /// Completes when the job's partition is removed or reassigned.
    async fn is_gone(&self, worker: usize, ticket: &Ticket) {
        while self.plan.lock().is_current(ticket) {
            self.wakes[worker].notified().await;
        }
    }

    async fn carry_out(&self, job: &Job<ConsumerRecord>) -> Outcome {
        let record = job.record.clone();
        let Ticket { at, offset, .. } = &job.ticket;
        match (&job.task, &self.policy) {
            (Task::SetAside, FailurePolicy::DeadLetter(letters)) => {
                match letters.send(record, job.failure.as_ref()).await {
                    Ok(place) => Outcome::SetAside(place),
                    Err(error) => {
                        tracing::warn!(%at, offset, error, "cannot write the dead letter yet");
                        // The write to the dead-letter topic failed and will be retried. Keep the
                        // handler's original error rather than this write error, because the dead
                        // letter must report why processing the record failed.
                        let first = job.failure.as_ref().map(|failure| failure.error.clone());
                        Outcome::Failed(first.unwrap_or(error))
                    }
                }
            }
            _ => match self.handle(record).await {
                Ok(()) => Outcome::Done,
                Err(error) => Outcome::Failed(error),
            },
        }
    }

    async fn handle(&self, record: ConsumerRecord) -> Result<(), String> {
        // Call the handler inside the future, so that a panic in the call itself is caught too.
        let handled = async { (self.handler)(record).await };
        let handled = AssertUnwindSafe(handled).catch_unwind();
        let handled = match self.times.handler {
            None => handled.await,
            Some(limit) => match tokio::time::timeout(limit, handled).await {
                Ok(handled) => handled,
                Err(_) => return Err(format!("not handled within {limit:.1?}")),
            },
        };
        match handled {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(format!("{error:#}")),
            Err(panic) => Err(format!("the handler panicked: {}", words(&*panic))),
        }
    }

    async fn settle(&self, job: &Job<ConsumerRecord>, outcome: Outcome) {
        let Ticket { at, offset, .. } = &job.ticket;
        let (now, random) = (self.clock.now(), self.clock.random());
        let (verdict, is_news) = {
            let mut plan = self.plan.lock();
            plan.finished(now, random, &job.ticket, outcome)
        };
        if is_news {
            self.wake_workers();
            self.news.notify_one();
        }
        if let Verdict::TryAgain(failure) | Verdict::GiveUp(failure) = &verdict {
            let (tries, error) = (failure.tries, &failure.error);
            tracing::warn!(%at, offset, tries, error, "a record has failed");
        }
        if let FailurePolicy::PausePartition(store) = &self.policy {
            self.keep(store, job, &verdict).await;
        }
        if let Verdict::GiveUp(failure) = verdict {
            self.end(Err(ProcessError::GaveUp {
                at: at.clone(),
                offset: *offset,
                tries: failure.tries,
                error: failure.error,
            }));
        }
    }

    /// Saves a failed record in the retry store, or removes it once it has succeeded.
    async fn keep(
        &self,
        store: &Arc<dyn RetryStore>,
        job: &Job<ConsumerRecord>,
        verdict: &Verdict,
    ) {
        let kept = match verdict {
            Verdict::TryAgain(failure) | Verdict::GiveUp(failure) => {
                Some(retries::encode(&job.record, failure, self.clock.now()))
            }
            Verdict::Done if job.failure.is_some() => None,
            Verdict::Done | Verdict::Gone => return,
        };
        let (store, at, offset) = (Arc::clone(store), job.ticket.at.clone(), job.ticket.offset);
        let outcome = tokio::task::spawn_blocking(move || match kept {
            Some(record) => store.put(&at, offset, &record),
            None => store.remove(&at, offset),
        });
        match outcome.await {
            Ok(Ok(())) => {}
            // A store failure is not fatal: the record is still in the log and is not committed.
            Ok(Err(error)) => tracing::warn!(%error, "the retry store failed"),
            Err(error) => tracing::warn!(%error, "the retry store panicked"),
        }
    }
}

/// Extracts the message from a panic payload.
fn words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without words")
}
