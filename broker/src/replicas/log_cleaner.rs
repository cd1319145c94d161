//! Log compaction for topics with `cleanup.policy=compact`: finds the logs that are due, and runs
//! one round of a log's compaction. `dispatcher` starts the rounds in the order of `schedule`.
//!
//! Invariant: requests never wait for compaction. The cleaner reads and writes on its own threads,
//! and does no disk I/O under a partition's lock, except to roll a segment, or to split one on a
//! full disk.

mod dispatcher;
mod pacer;
mod policy;
mod schedule;
mod space_limit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_metadata::image::is_internal_topic;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::{BrokerId, Now, Offset};
use kuorum_storage::{AnyDir, Compaction, CompactionError, Dir};
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::MetadataCache;
use crate::cluster::freshness::Freshness;
use crate::metrics::Metrics;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;
use dispatcher::Dispatcher;
pub use pacer::Load;
use pacer::Pacer;
use policy::Backlog;
use schedule::DueLog;
use space_limit::{Allowance, MARGIN_BYTES};

/// The time limit for scanning old segments to learn when their tombstones expire. Once a job has
/// scanned for this long, it starts no further segment.
const SCAN_TIME: Duration = Duration::from_secs(15);

/// The `log.cleaner` settings.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// `log.cleaner.threads`
    pub threads: usize,
    /// `log.cleaner.backoff.ms`
    pub backoff: Duration,
    /// `log.cleaner.dedupe.buffer.size`
    pub keys_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`
    pub bytes_per_second: f64,
}

/// Compacts the logs of one broker.
#[derive(Debug)]
pub struct LogCleaner {
    pub me: BrokerId,
    pub clock: Clock,
    pub metadata: Arc<MetadataCache>,
    pub replicas: Arc<ReplicaManager>,
    pub metrics: Arc<Metrics>,
    /// `false` in simulations, which stay deterministic only if the cleaner does one thing at a
    /// time.
    pub has_threads: bool,
    pub load: Load,
    /// The log cleaner's settings from the broker's config file. Dynamic broker configs override
    /// them.
    pub file: Settings,
}

impl LogCleaner {
    /// Runs until `stop` is cancelled.
    pub async fn run(self, freshness: Freshness, stop: CancellationToken) {
        let confirm = || freshness.confirm("compaction");
        Dispatcher::new(self, confirm, stop).run().await;
    }

    /// Runs `work` within its share of the rate limit.
    fn paced<R>(&self, stop: &CancellationToken, work: impl FnOnce(&mut Pacer<'_>) -> R) -> R {
        let limit = || self.settings().bytes_per_second;
        let mut pacer = Pacer::new(&self.load, &limit, &self.clock, &self.metrics, stop);
        let result = work(&mut pacer);
        pacer.finish();
        result
    }

    fn settings(&self) -> Settings {
        let (image, file) = (self.metadata.image(), self.file);
        let millis = u64::try_from(file.backoff.as_millis()).unwrap_or(u64::MAX);
        Settings {
            threads: image.live_number(self.me, "log.cleaner.threads", file.threads),
            backoff: Duration::from_millis(image.live_number(
                self.me,
                "log.cleaner.backoff.ms",
                millis,
            )),
            keys_bytes: image.live_number(
                self.me,
                "log.cleaner.dedupe.buffer.size",
                file.keys_bytes,
            ),
            bytes_per_second: image.live_number(
                self.me,
                "log.cleaner.io.max.bytes.per.second",
                file.bytes_per_second,
            ),
        }
    }

    /// Returns the logs outside `scheduled` that are due for compaction, highest dirty ratio first.
    fn due(&self, scheduled: &BTreeSet<Key>) -> Vec<DueLog> {
        let mut due = Vec::new();
        for hosted in self.replicas.all_current() {
            let now = self.clock.earliest_now();
            hosted.try_with(|partition, fx| partition.roll_for_compaction(now, fx));
            let plan = |now| hosted.try_with(|partition, _| partition.plan_compaction(now))?;
            if !scheduled.contains(&hosted.key())
                && let Some(round) = self.if_due(&hosted, plan)
            {
                due.push(((round.dirty() * 1e6) as u32, due_log(&hosted, &round)));
            }
        }
        due.sort_by_key(|(dirty_ppm, _)| Reverse(*dirty_ppm));
        due.into_iter().map(|(_, log)| log).collect()
    }

    /// Runs one round of a log's compaction, unless its current settings no longer call for it.
    /// Returns the log if the key map filled up and the log is still due.
    fn clean(&self, key: Key, keys_bytes: usize, pacer: &mut Pacer<'_>) -> Option<DueLog> {
        let hosted = self.replicas.get(key.0, key.1)?;
        pacer.begin_log(&hosted);
        match self.compact(&hosted, keys_bytes, pacer) {
            Ok(Round::MapFull) => return Some(due_log(&hosted, &self.plan(&hosted)?)),
            // The next check finds an abandoned log again if it is still due.
            Ok(Round::Complete | Round::Abandoned) => {}
            Err(_) if hosted.removed.load(Ordering::Acquire) => {}
            Err(CompactionError::Damaged(at)) => hosted.with(|it, _| it.log().suspect(at)),
            Err(CompactionError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                let (topic, partition) = (&*hosted.topic, hosted.index);
                warn!(topic, partition, cause = %error, "a log cannot be compacted now; it stays as it is");
            }
        }
        None
    }

    /// Scans segments written before this process started, to find when their tombstones expire.
    /// Skips the logs in `scheduled`, and stops after `SCAN_TIME`, so that large logs do not delay
    /// the next compaction.
    fn scan_horizons(&self, scheduled: &BTreeSet<Key>, pacer: &mut Pacer<'_>) {
        let end = self.clock.now().monotonic + SCAN_TIME;
        let all = self.replicas.all();
        for hosted in all.iter().filter(|it| !scheduled.contains(&it.key())) {
            pacer.begin_log(hosted);
            while !hosted.hangs()
                && self.clock.now().monotonic < end
                && let Some(Some(scan)) = hosted.try_with(|it, _| it.plan_horizon_scan())
            {
                let horizon = match scan.run(&mut *pacer) {
                    Ok(horizon) => horizon,
                    Err(CompactionError::Io(error))
                        if error.kind() == io::ErrorKind::Interrupted =>
                    {
                        return;
                    }
                    // A segment that another thread has split meanwhile only seems to end early.
                    Err(_) if !hosted.with(|it, _| it.log().is_scan_current(&scan)) => break,
                    Err(CompactionError::Damaged(at)) => {
                        hosted.with(|it, _| it.log().suspect(at));
                        break;
                    }
                    Err(error) => {
                        warn_unscanned(hosted, &error);
                        break;
                    }
                };
                hosted.with(|it, _| it.finish_horizon_scan(&scan, horizon));
            }
        }
    }

    /// Measures the dirty bytes of the logs that are due by their dirty ratio, and their disks.
    fn backlog(&self) -> Backlog {
        let mut backlog = Backlog::default();
        let mut directories = BTreeMap::new();
        for hosted in self.replicas.all().iter().filter(|it| !it.hangs()) {
            let now = self.clock.earliest_now();
            // Do not wait for the partition's lock: a write may hold it on a disk whose hang has
            // not been detected yet.
            hosted.try_with(|partition, _| {
                let log = partition.log();
                let least = f64::from(log.config().min_dirty_ppm) / 1e6;
                if let Some(dirty) = partition.dirt(now).filter(|dirty| dirty.ratio() > least) {
                    backlog.bytes += dirty.bytes;
                    directories.insert(hosted.directory, log.dir().clone());
                }
            });
        }
        let used = directories.values().filter_map(disk_used_percent);
        backlog.disk_used_percent = used.max().unwrap_or(0);
        backlog
    }

    /// Plans a round if one is due. Waits for the partition's lock.
    fn plan(&self, hosted: &Arc<Hosted>) -> Option<Compaction<AnyDir>> {
        let plan = |now| hosted.with(|partition, _| partition.plan_compaction(now));
        self.if_due(hosted, plan)
    }

    /// Returns the round that `plan` gives, if it is due and the replica may be compacted now.
    fn if_due(
        &self,
        hosted: &Hosted,
        plan: impl FnOnce(Now) -> Option<Compaction<AnyDir>>,
    ) -> Option<Compaction<AnyDir>> {
        let now = self.clock.earliest_now();
        if hosted.hangs() || now.monotonic < hosted.damage.lock().is_source_until {
            return None;
        }
        let round = plan(now)?.with_horizons_from(self.clock.wall());
        let round = match self.all_are_in_sync(hosted) {
            true => round,
            false => round.with_all_tombstones(),
        };
        round.is_due().then_some(round)
    }

    /// Whether all replicas are in the ISR, and so have every record below the high watermark,
    /// including tombstones.
    fn all_are_in_sync(&self, hosted: &Hosted) -> bool {
        let image = self.metadata.image();
        let partition = image.partition(hosted.topic_id, hosted.index);
        partition.is_some_and(|it| it.replicas.iter().all(|replica| it.isr.contains(replica)))
    }

    /// Splits the log's segments until each fits into `allowance`.
    fn split(
        &self,
        hosted: &Arc<Hosted>,
        allowance: Allowance<'_>,
        pacer: &mut Pacer<'_>,
    ) -> Result<(), CompactionError> {
        let mut from = Offset::ZERO;
        while let Some(bytes) = allowance.segment_bytes
            && let Some(mut split) = hosted.with(|partition, _| partition.plan_split(from, bytes))
        {
            from = split.base().plus(1);
            while let Some(tail) = split.next(allowance.limit(&mut *pacer))? {
                if !self
                    .replicas
                    .maintain(hosted, |it, fx| it.install_tail(tail, fx))
                {
                    return Ok(());
                }
                allowance.wait_for_room(&mut *pacer)?;
            }
        }
        Ok(())
    }

    /// Compacts as much of a log as a key map of `keys_bytes` covers.
    fn compact(
        &self,
        hosted: &Arc<Hosted>,
        keys_bytes: usize,
        pacer: &mut Pacer<'_>,
    ) -> Result<Round, CompactionError> {
        let (began, allowance) = (self.clock.now().monotonic, Allowance::new(hosted.space()));
        if allowance.segment_bytes.is_some() && self.plan(hosted).is_some() {
            self.split(hosted, allowance, pacer)?;
        }
        let Some(round) = self.plan(hosted) else {
            return Ok(Round::Abandoned);
        };
        let round = round.with_segments_up_to(allowance.segment_bytes.unwrap_or(u64::MAX));
        let size = || hosted.with(|partition, _| partition.stats().size_bytes);
        let before = size();
        let mut rewriting = round.learn_keys(keys_bytes, &mut *pacer)?;
        while let Some(compacted) = rewriting.next(allowance.limit(&mut *pacer))? {
            let is_valid = self
                .replicas
                .maintain(hosted, |it, fx| it.begin_install_compacted(compacted, fx));
            if !is_valid || hosted.with(|it, _| it.log().failure().is_some()) {
                return Ok(Round::Abandoned);
            }
            allowance.wait_for_room(&mut *pacer)?;
        }
        if !hosted.with(|partition, _| partition.finish_compaction(&rewriting)) {
            return Ok(Round::Abandoned);
        }
        let took = self.clock.now().monotonic.since(began);
        info!(
            topic = &*hosted.topic,
            partition = hosted.index,
            until = rewriting.until().0,
            before,
            after = size(),
            ?took,
            "compacted a log"
        );
        Ok(match rewriting.is_map_full() {
            true => Round::MapFull,
            false => Round::Complete,
        })
    }
}

/// How a round of compaction ended.
enum Round {
    Complete,
    /// Dirty records are left, because their keys did not fit.
    MapFull,
    /// The log was no longer due, or was truncated meanwhile.
    Abandoned,
}

fn due_log(hosted: &Hosted, round: &Compaction<AnyDir>) -> DueLog {
    DueLog {
        key: hosted.key(),
        directory: hosted.directory,
        is_internal: is_internal_topic(&hosted.topic),
        copy_bytes: round.copy_bytes() + MARGIN_BYTES,
    }
}

/// Returns how full the file system of `dir` is, as `df` reports it.
fn disk_used_percent(dir: &AnyDir) -> Option<u64> {
    let space = dir.space().ok()?;
    let used = space.total_bytes.saturating_sub(space.available_bytes);
    used.saturating_mul(100).checked_div(space.total_bytes)
}

fn warn_unscanned(hosted: &Hosted, cause: &CompactionError) {
    let (topic, partition) = (&*hosted.topic, hosted.index);
    warn!(topic, partition, %cause, "a segment cannot be scanned; its tombstones may outlive delete.retention.ms");
}
