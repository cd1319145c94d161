//! Periodic partition work: timer ticks, checkpoints and retention.
//!
//! This module only runs the timers. Each partition decides what is due.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use kuorum_metadata::record::{self, DeletedRecords};
use kuorum_protocol::{DirectoryId, Now, Timestamp};
use kuorum_storage::journal::JournalOptions;
use kuorum_storage::{AnyDir, DeletionReason, Dir, OpenFiles, SpaceLevel};
use kuorum_transport::Clock;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::event_reporter::EventReports;
use crate::cluster::freshness::Freshness;
use crate::replicas::disk_threads::blocking;
use crate::replicas::journal::Committer;
use crate::replicas::replica_manager::ReplicaManager;

/// The partition tick interval, which sets the precision of produce timeouts and ISR checks.
const TICK: Duration = Duration::from_millis(100);
/// How often a journal is asked whether it has background work. One that fills up asks sooner.
const JOURNAL_CHECK: Duration = Duration::from_millis(200);
/// How often deleted files are removed from a disk that is short of space.
const SPACE_CHECK: Duration = Duration::from_secs(1);
/// How often they are removed otherwise. Each round visits every partition.
const DELETIONS: Duration = Duration::from_secs(4);

/// How often retention runs while a disk is full, because producers wait for the space.
const RETENTION_WHEN_FULL: Duration = Duration::from_secs(5);

/// How often a log that grows slowly gets a producer snapshot. A restart after a crash reads the
/// batches written since.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(300);

/// The broker must confirm that its metadata is current before it expires groups' committed
/// offsets. These are the shortest and the longest interval between two confirmations.
const MIN_CONFIRMATION: Duration = Duration::from_secs(1);
const MAX_CONFIRMATION: Duration = Duration::from_secs(60);

/// The intervals of the periodic tasks.
#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    /// `replica.high.watermark.checkpoint.interval.ms`. Recovery points and log start offsets are
    /// checkpointed at the same time, so that all three stay consistent.
    pub checkpoints: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention: Duration,
}

/// Runs until `stop` is cancelled.
pub async fn run(
    replicas: Arc<ReplicaManager>,
    reports: Arc<EventReports>,
    freshness: Freshness,
    clock: Clock,
    intervals: Intervals,
    stop: CancellationToken,
) {
    // Timer ticks, checkpoints and retention run in independent loops. A checkpoint or
    // retention check that is waiting for a slow disk then cannot delay the ticks, which time out
    // produce requests.
    let ticks = async {
        let mut tick = every(TICK);
        while next(&mut tick, &stop).await {
            for hosted in replicas.not_at_rest() {
                let now = clock.now();
                // Skip a locked partition instead of delaying the others. The next tick comes soon.
                hosted.try_with(|partition, effects| partition.tick(now, effects));
            }
        }
    };
    let confirmations = async {
        let period = intervals.offsets_retention;
        let mut confirmations = every(period.clamp(MIN_CONFIRMATION, MAX_CONFIRMATION));
        while next(&mut confirmations, &stop).await {
            let now = clock.earliest_now();
            let confirmation = stop.run_until_cancelled(freshness.confirm("expiring offsets"));
            if confirmation.await == Some(true) {
                freshness.metadata.set_confirmed_at(now.wall);
            }
        }
    };
    let roots = replicas.log_dirs().roots();
    let directories: Vec<_> = roots
        .map(|(id, dir)| {
            let checkpoints = write_checkpoints(&replicas, id, intervals.checkpoints, &stop);
            let retention = Retention {
                replicas: &replicas,
                reports: &reports,
                freshness: &freshness,
                clock: &clock,
            };
            let retention = retention.run(id, dir, intervals.retention, &stop);
            join3(
                checkpoints,
                retention,
                complete_deletions(&replicas, id, dir, &stop),
            )
        })
        .collect();
    tokio::join!(ticks, confirmations, join_all(directories));
}

/// The services that the retention loop of a log directory uses.
struct Retention<'a> {
    replicas: &'a Arc<ReplicaManager>,
    reports: &'a EventReports,
    freshness: &'a Freshness,
    clock: &'a Clock,
}

impl Retention<'_> {
    /// Applies retention in one log directory, so that a hung disk does not delay the other
    /// directories.
    async fn run(self, id: DirectoryId, dir: &AnyDir, period: Duration, stop: &CancellationToken) {
        let mut passes = every(period);
        let mut budget = EventBudget(EventBudget::BURST);
        while next_retention(&mut passes, dir, stop).await {
            // Read the time first, and then confirm that the metadata is current. In the opposite
            // order, the process could be paused between the two steps. Retention would then
            // combine a later time with outdated settings, and could delete too much.
            let now = self.clock.earliest_now();
            let confirmation = stop.run_until_cancelled(self.freshness.confirm("retention"));
            let Some(is_confirmed) = confirmation.await else {
                break;
            };
            let _permit = self.replicas.deletion_lock.permit(Duration::MAX).await;
            let (replicas, stop) = (Arc::clone(self.replicas), stop.clone());
            let deletions =
                blocking(move || delete_expired(&replicas, id, now, is_confirmed, &stop)).await;
            let deletions = budget.choose(deletions);
            if !deletions.is_empty() {
                self.reports.push_deletions(deletions);
            }
        }
    }
}

/// Writes the checkpoints of one log directory, so that a hung disk does not delay the other
/// directories.
async fn write_checkpoints(
    replicas: &Arc<ReplicaManager>,
    id: DirectoryId,
    interval: Duration,
    stop: &CancellationToken,
) {
    // Write the first checkpoint as early as possible. Recovery needs a checkpoint to notice
    // missing records, and a broker that keeps crashing might never reach the end of an interval.
    let mut poll = every(TICK);
    while !replicas.log_dirs().is_settled() && next(&mut poll, stop).await {}
    let mut checkpoints = every(interval);
    checkpoints.reset_immediately();
    let is_first = replicas
        .log_dirs()
        .roots()
        .take(1)
        .any(|(first, _)| first == id);
    while next(&mut checkpoints, stop).await {
        let replicas = Arc::clone(replicas);
        blocking(move || {
            replicas.checkpoint(id);
            replicas.snapshot_producers(id, SNAPSHOT_INTERVAL);
            if is_first {
                // `close_unused` closes the files that have not been used since its previous call.
                // Only the first directory's loop calls it, because more frequent calls would close
                // files too early.
                OpenFiles::of_process().close_unused();
            }
        })
        .await;
    }
}

/// Starts and reclaims one log directory's journal, until `stop` is cancelled.
pub(super) async fn maintain_journal(
    committer: Arc<Committer>,
    options: JournalOptions,
    clock: Clock,
    stop: CancellationToken,
) {
    let mut checks = every(JOURNAL_CHECK);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            _ = checks.tick() => {}
            () = committer.filling.notified() => {}
        }
        let (journal, now) = (Arc::clone(&committer.journal), clock.now());
        if journal.is_due(now) {
            // A failure is logged, and takes the directory offline.
            blocking(move || drop(journal.maintain(now, &options))).await;
        }
    }
}

/// Waits until the next retention check is due. That is normally the next tick of `interval`, but
/// comes sooner while the disk is full. Returns `false` if `stop` is cancelled.
async fn next_retention(
    interval: &mut tokio::time::Interval,
    dir: &AnyDir,
    stop: &CancellationToken,
) -> bool {
    tokio::select! {
        biased;
        is_due = next(interval, stop) => is_due,
        () = full_disk(dir) => true,
    }
}

/// Waits for [`RETENTION_WHEN_FULL`], and then until the disk is full.
async fn full_disk(dir: &AnyDir) {
    loop {
        tokio::time::sleep(RETENTION_WHEN_FULL).await;
        if dir.space_level() >= SpaceLevel::Full {
            return;
        }
    }
}

/// Completes the deletions in one log directory, so that a hung disk delays no other.
async fn complete_deletions(
    replicas: &Arc<ReplicaManager>,
    id: DirectoryId,
    dir: &AnyDir,
    stop: &CancellationToken,
) {
    let (mut checks, mut last) = (every(SPACE_CHECK), Instant::now());
    while next(&mut checks, stop).await {
        let is_short = dir.space_level() >= SpaceLevel::Low;
        if is_short || last.elapsed() >= DELETIONS {
            last = Instant::now();
            let replicas = Arc::clone(replicas);
            blocking(move || replicas.complete_deletions(id, is_short)).await;
        }
    }
}

/// Waits for the next tick. Returns `false` once `stop` is cancelled.
async fn next(interval: &mut tokio::time::Interval, stop: &CancellationToken) -> bool {
    tokio::select! {
        () = stop.cancelled() => false,
        _ = interval.tick() => true,
    }
}

fn every(period: Duration) -> tokio::time::Interval {
    let mut interval = tokio::time::interval_at(Instant::now() + period, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Applies retention to the partitions in `directory` and logs each deletion. Returns the deletions
/// for the partitions that this broker leads.
fn delete_expired(
    replicas: &ReplicaManager,
    directory: DirectoryId,
    now: Now,
    is_confirmed: bool,
    stop: &CancellationToken,
) -> Vec<DeletedRecords> {
    let mut told = Vec::new();
    let mut here = replicas.all_current();
    here.retain(|hosted| hosted.directory == directory);
    for hosted in here {
        while !stop.is_cancelled()
            && let Some(check) = hosted.with(|it, _| it.log().plan_time_check(now.wall))
        {
            let highest = check.run();
            if !hosted.with(|it, _| it.finish_time_check(&check, highest)) {
                break;
            }
        }
        let deleted = replicas.maintain(&hosted, |partition, fx| {
            partition.begin_delete_expired(now, is_confirmed, fx)
        });
        let Some(deleted) = deleted else {
            continue;
        };
        let (failure, is_leader) = hosted.with(|it, _| (it.log().failure(), it.is_leader()));
        if failure.is_some() {
            continue;
        }
        let (topic, partition) = (&*hosted.topic, hosted.index);
        let (first, end) = (deleted.first.0, deleted.end.0);
        let reason = match deleted.reason {
            DeletionReason::Time => "older than retention.ms",
            DeletionReason::Size => "more than retention.bytes",
            DeletionReason::StartMoved => "the log's start was moved",
        };
        let newest = deleted.newest.map(|newest| newest.0);
        match deleted.newest.and_then(Timestamp::wrong_unit) {
            Some(unit) if deleted.reason == DeletionReason::Time => warn!(
                topic,
                partition,
                first,
                end,
                bytes = deleted.bytes,
                reason,
                newest,
                "retention deleted records whose timestamps look like {unit}: they must be milliseconds since 1970"
            ),
            _ => info!(
                topic,
                partition,
                first,
                end,
                bytes = deleted.bytes,
                reason,
                newest,
                "retention deleted records"
            ),
        }
        if is_leader {
            told.push(DeletedRecords {
                at: now.wall,
                topic_id: hosted.topic_id,
                partition,
                first_offset: deleted.first,
                end_offset: deleted.end,
                bytes: deleted.bytes,
                reason: match deleted.reason {
                    DeletionReason::Time => record::DeletionReason::Time,
                    DeletionReason::Size => record::DeletionReason::Size,
                    DeletionReason::StartMoved => record::DeletionReason::StartMoved,
                },
                newest: deleted.newest,
            });
        }
    }
    told
}

/// The number of retention deletions that may still be reported to the controllers, which keep a
/// history of cluster events for operators. That history has a fixed size, so without this limit a
/// large cluster's routine deletions would push out rare events.
#[derive(Debug)]
struct EventBudget(usize);

impl EventBudget {
    /// The maximum number of retention deletions that are reported as events at once.
    const BURST: usize = 64;
    /// Each retention check allows this many more deletions to be reported as events, up to
    /// `BURST`.
    const REFILL: usize = 4;

    /// Chooses which retention deletions to report as events. If there are more than the budget
    /// allows, deletions whose record timestamps seem to be in the wrong unit come first, because
    /// such timestamps can make records expire early. The largest deletions come next.
    fn choose(&mut self, mut deletions: Vec<DeletedRecords>) -> Vec<DeletedRecords> {
        self.0 = (self.0 + Self::REFILL).min(Self::BURST);
        if deletions.len() > self.0 {
            deletions.sort_by_key(|deletion| {
                let is_odd = deletion.newest.and_then(Timestamp::wrong_unit).is_some();
                std::cmp::Reverse((is_odd, deletion.bytes))
            });
            info!(
                more = deletions.len() - self.0,
                "some deletions of this retention check are logged but not reported as events"
            );
            deletions.truncate(self.0);
        }
        self.0 -= deletions.len();
        deletions
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::{Offset, TopicId};
    use kuorum_storage::Space;

    use super::*;
    use crate::testing::TestBroker;

    #[test]
    fn everyday_deletions_leave_room_for_rare_events() {
        let deletions = |count: i32| {
            let deletion = |partition| DeletedRecords {
                at: Timestamp(1_767_225_600_000),
                topic_id: TopicId::ZERO,
                partition,
                first_offset: Offset(0),
                end_offset: Offset(1),
                bytes: partition as u64,
                reason: record::DeletionReason::Time,
                newest: Some(Timestamp(match partition {
                    1 => 1_767_225_600,
                    _ => 1_767_225_600_000,
                })),
            };
            (0..count).map(deletion).collect::<Vec<_>>()
        };
        let mut budget = EventBudget(EventBudget::BURST);
        assert_eq!(budget.choose(deletions(60)).len(), 60);
        let chosen = budget.choose(deletions(100));
        let partitions: Vec<i32> = chosen.iter().map(|deletion| deletion.partition).collect();
        assert_eq!(partitions, [1, 99, 98, 97, 96, 95, 94, 93]);
        assert_eq!(budget.choose(deletions(100)).len(), EventBudget::REFILL);
        for _ in 0..EventBudget::BURST {
            assert!(budget.choose(Vec::new()).is_empty());
        }
        assert_eq!(budget.choose(deletions(100)).len(), EventBudget::BURST);
    }

    #[tokio::test]
    async fn retention_runs_early_while_a_disk_is_full() {
        let broker = TestBroker::with(&[]).await;
        let (replicas, stop) = (&broker.services.replicas, CancellationToken::new());
        let (_, dir) = replicas.log_dirs().roots().next().unwrap();
        tokio::time::pause();
        for (available_bytes, seconds) in [(900_000, 300), (50_000, 5)] {
            let space = Space {
                total_bytes: 1_000_000,
                available_bytes,
            };
            dir.activity().space().measured(space, None);
            let (began, mut interval) = (Instant::now(), every(Duration::from_secs(300)));
            assert!(next_retention(&mut interval, dir, &stop).await);
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
