//! Runs one kind of work for the replicas that need it: a few at a time, in turn, and with backoff
//! after a failure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_archive::ArchiveError;
use kuorum_partition::Partition;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::Now;
use kuorum_storage::AnyDir;
use kuorum_transport::Backoff;
use tokio::time::{Instant, sleep_until};

use super::Archive;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

/// The first and the longest wait after a failure.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Store(#[from] ArchiveError),
    /// The broker's local disk has no room for the work, or its files could not be written there.
    #[error("{0}")]
    Disk(String),
    #[error("{0}")]
    Other(String),
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        Self::Other(cause)
    }
}

impl Failure {
    pub(super) fn disk(cause: impl std::fmt::Display) -> Self {
        Self::Disk(cause.to_string())
    }

    /// Whether an object is missing or damaged.
    pub(super) fn is_loss(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_loss())
    }
}

pub(super) struct Schedule {
    /// The name under which failures are reported.
    pub activity: &'static str,
    pub concurrency: usize,
    /// Whether the work waits until all nodes see the same store.
    pub needs_confirmation: bool,
    pub interval: fn(&Archive) -> Duration,
    pub is_due: fn(&mut Partition<AnyDir>, Now) -> bool,
}

impl Schedule {
    /// Runs forever. `work` returns whether it did anything, and is then called again.
    pub(super) async fn run<F: Future<Output = Result<bool, Failure>>>(
        self,
        archive: &Archive,
        work: impl Fn(Arc<Hosted>) -> F,
    ) {
        let mut queue: VecDeque<Arc<Hosted>> = VecDeque::new();
        let mut running = FuturesUnordered::new();
        let mut queued_or_running: BTreeSet<Key> = BTreeSet::new();
        let mut retries: BTreeMap<Key, (Backoff, Instant)> = BTreeMap::new();
        let mut scan_at = Instant::now();
        loop {
            while running.len() < self.concurrency
                && let Some(hosted) = queue.pop_front()
            {
                let (began, work) = (Instant::now(), Box::pin(work(Arc::clone(&hosted))));
                running.push(async move { (work.await, hosted, began.elapsed()) });
            }
            let finished = tokio::select! {
                biased;
                () = sleep_until(scan_at) => None,
                Some(finished) = running.next() => Some(finished),
            };
            let Some((outcome, hosted, took)) = finished else {
                let due = run_blocking(|| self.scan(archive, &queued_or_running));
                retries.retain(|key, _| due.contains_key(key) || queued_or_running.contains(key));
                for (key, hosted) in due {
                    let waits = retries.get(&key).is_some_and(|it| it.1 > Instant::now());
                    if !waits && queued_or_running.insert(key) {
                        queue.push_back(hosted);
                    }
                }
                scan_at = Instant::now() + (self.interval)(archive);
                continue;
            };
            let retry = retries.remove(&hosted.key());
            let cause = outcome.as_ref().err().map(Failure::to_string);
            if cause.is_some() {
                let mut backoff = retry.map_or_else(|| Backoff::new(RETRY.0, RETRY.1), |it| it.0);
                // An attempt may hold up compaction, which must get its turn between long ones.
                let wait = backoff.next_wait(archive.clock.random()).max(took / 4);
                retries.insert(hosted.key(), (backoff, Instant::now() + wait));
            }
            archive.report(&hosted, self.activity, cause);
            if matches!(outcome, Ok(true)) {
                queue.push_back(hosted);
            } else {
                queued_or_running.remove(&hosted.key());
            }
        }
    }

    /// Returns the replicas with work, and clears the problems of the others. Skips the `busy` ones.
    fn scan(&self, archive: &Archive, busy: &BTreeSet<Key>) -> BTreeMap<Key, Arc<Hosted>> {
        let (mut due, now) = (BTreeMap::new(), archive.clock.now());
        let may_run = !self.needs_confirmation || archive.is_confirmed();
        let all = archive.replicas.all().into_iter();
        for hosted in all.filter(|it| !it.hangs() && !busy.contains(&it.key())) {
            match hosted.try_with(|it, _| (self.is_due)(it, now)) {
                Some(true) if may_run => drop(due.insert(hosted.key(), hosted)),
                Some(false) => archive.report(&hosted, self.activity, None),
                _ => {}
            }
        }
        due
    }
}
