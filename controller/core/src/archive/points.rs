//! Takes restore points, at each interval and on request.
//!
//! Invariant: a point has a transaction's commit marker in all its archived partitions, or in none.
//! The ends are recorded while no commit is in progress.
//!
//! Invariant: if a point has a group's offset, it has every record that was replicated before the
//! group committed that offset.

mod attempt;
mod closing;
mod rules;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_archive::{PointId, PointSummary, Store};
use kuorum_metadata::rpc::archive_points::AttemptId;
use kuorum_protocol::Monotonic;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::status::ProblemKind;
use super::{Archive, status};
use attempt::Attempt;
use rules::Tails;

/// How long a request waits for its point. It is below the timeout of an admin request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// How soon a change of `archive.interval.ms` takes effect.
const SETTINGS_CHECK: Duration = Duration::from_secs(1);
/// After this many intervals without a point, the archive is behind.
const MAX_INTERVALS: u32 = 3;
/// A point that nobody requested checks the earlier tails only this often, to save requests.
const TAILS_CHECK: Duration = Duration::from_secs(600);
const CONCURRENT_CHECKS: usize = 16;
/// Tails of an older point are not reused, because that point may have been thinned out.
const MAX_REUSED_AGE: Duration = Duration::from_secs(3600);

/// The state of the restore points since this controller became active.
#[derive(Clone, Debug, Default)]
pub struct PointStatus {
    pub newest: Option<PointId>,
    /// Set once this controller has listed the restore points that earlier active controllers
    /// wrote, and has found no point that is newer than this cluster's metadata.
    pub(super) is_listed: bool,
    /// The age of the newest point.
    pub age: Option<Duration>,
    /// Why the last attempt failed, if it did.
    pub failure: Option<String>,
    /// There has been no point for three intervals.
    pub behind: bool,
    /// How long the last attempt paused commits.
    pub commit_delay: Option<Duration>,
    pub taken: u64,
    pub failed: u64,
}

#[derive(Debug, Default)]
struct State {
    status: PointStatus,
    /// When `status.age` was measured or, without a point, when the attempts began.
    since: Option<Monotonic>,
    /// The number of requests so far.
    requests: u64,
    /// The newest point, and the number of requests before its attempt began.
    served: Option<(u64, PointSummary)>,
    /// Whether earlier tails may be damaged.
    distrusts_tails: bool,
}

/// What the task shares with requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Points(watch::Sender<State>);

impl Points {
    /// Makes the next point upload its records again instead of reusing earlier tails.
    pub(super) fn forget_tails(&self) {
        self.0.send_modify(|state| state.distrusts_tails = true);
    }

    /// Waits until `count` restore points have been written since this controller became active.
    pub(super) async fn wait_for_count(&self, count: u64) {
        let mut states = self.0.subscribe();
        // Waiting cannot fail, because `self` owns the channel's sender.
        drop(states.wait_for(|state| state.status.taken >= count).await);
    }

    /// Asks for a point, and returns the number of the request.
    fn request(&self) -> u64 {
        let mut number = 0;
        self.0.send_modify(|state| {
            state.requests += 1;
            number = state.requests;
        });
        number
    }
}

impl Archive {
    /// Returns a point that is cut after this call.
    ///
    /// # Errors
    /// Why no point was written in time. The attempts continue.
    pub async fn create_point(&self) -> Result<PointSummary, String> {
        let (number, mut states) = (self.points.request(), self.points.0.subscribe());
        let served = |state: &State| {
            let served = state.served.as_ref().filter(|(it, _)| *it >= number);
            served.map(|(_, point)| point.clone())
        };
        drop(timeout(REQUEST_TIMEOUT, states.wait_for(|it| served(it).is_some())).await);
        let state = self.points.0.borrow();
        served(&state).ok_or_else(|| {
            let failure = state.status.failure.as_deref();
            failure
                .unwrap_or("the point is still being uploaded")
                .to_owned()
        })
    }

    pub fn point_status(&self) -> PointStatus {
        let (now, interval) = (
            self.clock.now().monotonic,
            self.quorum.image().archive_interval(),
        );
        let state = self.points.0.borrow();
        let elapsed = state.since.map(|it| now.since(it)).unwrap_or_default();
        let age = state.status.age.map(|age| age + elapsed);
        PointStatus {
            age,
            behind: age.unwrap_or(elapsed) > interval.saturating_mul(MAX_INTERVALS),
            ..state.status.clone()
        }
    }

    /// Takes points until the future is dropped.
    pub(super) async fn take_points(&self) {
        self.points.0.send_modify(|state| {
            (state.status, state.since) = (PointStatus::default(), Some(self.clock.now().monotonic))
        });
        let task = Task {
            archive: self,
            attempts: 0,
            tails: Arc::default(),
            tails_checked: Monotonic::default(),
            pause_limit: rules::MIN_PAUSE_LIMIT,
        };
        tokio::join!(Box::pin(task.run()), self.serve_closings());
    }
}

struct Task<'a> {
    archive: &'a Archive,
    attempts: u64,
    tails: Arc<Tails>,
    tails_checked: Monotonic,
    pause_limit: Duration,
}

impl Task<'_> {
    async fn run(mut self) {
        let Archive { clock, points, .. } = self.archive;
        let (mut served, mut backoff) = (0, MIN_BACKOFF);
        loop {
            let (began, requests) = (clock.now().monotonic, points.0.borrow().requests);
            match self.attempt(requests > served).await {
                Ok(point) => {
                    (served, backoff) = (requests, MIN_BACKOFF);
                    self.succeeded(point, began, requests);
                    self.wait(began, Duration::MAX, requests).await;
                }
                Err(cause) => {
                    self.failed(cause);
                    let is_requested = self.wait(clock.now().monotonic, backoff, requests).await;
                    backoff = match is_requested {
                        true => MIN_BACKOFF,
                        false => (backoff * 2).min(MAX_BACKOFF),
                    };
                }
            }
        }
    }

    /// Waits for one interval from `since`, or for `at_most`. Returns `true` early if there have
    /// been more than `requests` requests.
    async fn wait(&self, since: Monotonic, at_most: Duration, requests: u64) -> bool {
        let Archive {
            clock,
            points,
            quorum,
            ..
        } = self.archive;
        let mut states = points.0.subscribe();
        loop {
            let due = since + quorum.image().archive_interval().min(at_most);
            let left = due.since(clock.now().monotonic);
            let requested = states.wait_for(|state| state.requests > requests);
            let is_requested = timeout(left.min(SETTINGS_CHECK), requested).await.is_ok();
            if is_requested || left <= SETTINGS_CHECK {
                return is_requested;
            }
        }
    }

    async fn attempt(&mut self, is_requested: bool) -> Result<PointSummary, String> {
        let archive = self.archive;
        let controller_epoch = archive
            .active
            .epoch()
            .ok_or("this controller is not active")?;
        if !archive.point_status().is_listed {
            self.find_newest(&archive.store()).await?;
        }
        let (store, status) = (archive.checked_store()?, archive.point_status());
        let states = &archive.points.0;
        let distrusts = states.send_if_modified(|it| std::mem::take(&mut it.distrusts_tails));
        if distrusts || status.age > Some(MAX_REUSED_AGE) {
            self.tails = Arc::default();
        }
        let now = archive.clock.now().monotonic;
        if is_requested || now.since(self.tails_checked) >= TAILS_CHECK {
            self.forget_lost_tails(&store).await?;
            self.tails_checked = now;
        }
        let sequence = status.newest.map_or(0, PointId::sequence) + 1;
        let reserved = archive.active.reserve_point(sequence).await;
        reserved.map_err(|error| error.to_string())?;
        self.attempts += 1;
        let mut attempt = Attempt {
            archive,
            store: &store,
            id: AttemptId {
                controller_epoch,
                number: self.attempts,
            },
            sequence,
            is_requested,
            previous: Arc::clone(&self.tails),
            pause_limit: self.pause_limit,
            paused_for: None,
        };
        let taken = attempt.run().await;
        if let Some(took) = attempt.paused_for {
            let delay = took.min(attempt.pause_limit);
            archive
                .points
                .0
                .send_modify(|state| state.status.commit_delay = Some(delay));
            self.pause_limit = rules::next_pause_limit(attempt.pause_limit, took);
        }
        let (point, tails) = taken?;
        self.tails = Arc::new(tails);
        Ok(point)
    }

    /// Finds the newest restore point that an earlier active controller wrote, and records it in
    /// the status. Fails if that point is newer than this cluster's metadata.
    async fn find_newest(&self, store: &Store) -> Result<(), String> {
        let prefix = store.prefix().ok_or("the quorum has no id yet")?;
        let points = store
            .points(&prefix)
            .await
            .map_err(|error| error.to_string())?;
        if let Some(newest) = points.last() {
            let now = self.archive.clock.now();
            let age = now.wall.millis_since(newest.id.taken_at()).max(0);
            self.archive.points.0.send_modify(|state| {
                state.status.newest = Some(newest.id);
                state.status.age = Some(Duration::from_millis(age.unsigned_abs()));
                state.since = Some(now.monotonic);
            });
        }
        let reserved = self.archive.quorum.image().point_sequence();
        let newest = points.last().map(|point| point.id);
        let ahead = newest.filter(|id| reserved.is_some_and(|last| id.sequence() > last));
        let ahead = ahead.map(|id| format!("point {id} is newer than this cluster's metadata"));
        let problems = Vec::from_iter(ahead.iter().map(|text| ProblemKind::Ahead.with(text)));
        (self.archive.status.lock()).report(status::Task::Points, problems);
        let is_listed = ahead.is_none();
        (self.archive.points.0).send_modify(|state| state.status.is_listed = is_listed);
        ahead.map_or(Ok(()), Err)
    }

    /// Makes the next point upload its records again if an earlier tail is gone.
    async fn forget_lost_tails(&mut self, store: &Store) -> Result<(), String> {
        let checks: Vec<_> = {
            let ranges = self.tails.values().flat_map(|(_, ranges)| ranges);
            let keys: BTreeSet<&String> = ranges.map(|range| &range.key).collect();
            keys.into_iter()
                .cloned()
                .map(|key| async move { store.size(&key).await })
                .collect()
        };
        let mut checks = stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS);
        while let Some(checked) = checks.next().await {
            match checked {
                Ok(_) => {}
                Err(cause) if cause.is_loss() => {
                    warn!(%cause, "recent restore points have lost records, which are uploaded again");
                    self.tails = Arc::default();
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(())
    }

    fn succeeded(&self, point: PointSummary, began: Monotonic, requests: u64) {
        match self.archive.point_status().failure {
            Some(_) => info!(point = %point.id, "a restore point was written"),
            None => debug!(point = %point.id, "a restore point was written"),
        }
        self.archive.points.0.send_modify(|state| {
            state.status.newest = Some(point.id);
            state.status.age = Some(Duration::ZERO);
            state.status.failure = None;
            state.status.taken += 1;
            state.since = Some(began);
            state.served = Some((requests, point));
        });
    }

    fn failed(&self, cause: String) {
        let status = self.archive.point_status();
        if status.behind {
            warn!(%cause, "no restore point can be taken");
        } else if status.failure.as_ref() != Some(&cause) {
            info!(%cause, "a restore point will be attempted again");
        }
        self.archive.points.0.send_modify(|state| {
            state.status.failure = Some(cause);
            state.status.failed += 1;
        });
    }
}
