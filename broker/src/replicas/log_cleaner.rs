//! Log compaction for topics with `cleanup.policy=compact`, one log at a time, dirtiest first.
//!
//! Invariant: requests never wait for a compaction pass. The cleaner reads and writes on its own
//! thread, and does no disk I/O under a partition's lock, except to roll a segment, or to split one
//! on a full disk.

mod pacer;
mod policy;
mod space_limit;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{BrokerId, Offset};
use kuorum_storage::{AnyDir, Compaction, CompactionError, Dir};
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::MetadataCache;
use crate::cluster::freshness::Freshness;
use crate::metrics::Metrics;
use crate::replicas::disk_threads::blocking;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;
use pacer::Pacer;
use policy::{Backlog, Policy};
use space_limit::Allowance;

/// The minimum sleep between passes.
const MIN_SLEEP: Duration = Duration::from_millis(10);

/// How soon a waiting cleaner notices a changed `log.cleaner.backoff.ms`.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit for scanning old segments to learn when their tombstones expire. Once a cleaner
/// pass has scanned for this long, it starts no further segment.
const SCAN_TIME: Duration = Duration::from_secs(15);

/// The `log.cleaner` settings.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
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
    pub freshness: Freshness,
    /// The log cleaner's settings from the broker's config file. Dynamic broker configs override
    /// them.
    pub file: Settings,
}

impl LogCleaner {
    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let this = Arc::new(self);
        let mut policy = Policy::default();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = this.back_off() => {}
            }
            let cleaner = Arc::clone(&this);
            let mut due = blocking(move || cleaner.due()).await;
            let confirmation = stop.run_until_cancelled(this.freshness.confirm("compaction"));
            if !due.is_empty() && confirmation.await != Some(true) {
                due.clear();
            }
            let (cleaner, stopped) = (Arc::clone(&this), stop.clone());
            policy = blocking(move || cleaner.pass(due, policy, &stopped)).await;
        }
    }

    /// Waits for `log.cleaner.backoff.ms`, which may change meanwhile.
    async fn back_off(&self) {
        let mut waited = Duration::ZERO;
        loop {
            let left = self.settings().backoff.saturating_sub(waited);
            tokio::time::sleep(left.clamp(MIN_SLEEP, SETTINGS_INTERVAL)).await;
            if left <= SETTINGS_INTERVAL {
                return;
            }
            waited += SETTINGS_INTERVAL;
        }
    }

    /// Runs one pass, and returns the policy for the next.
    fn pass(&self, due: Vec<Arc<Hosted>>, policy: Policy, stop: &CancellationToken) -> Policy {
        let (limit, backlog) = (|| self.settings().bytes_per_second, || self.backlog());
        let mut pacer = Pacer::new(policy, &limit, &self.clock, &self.metrics, &backlog, stop);
        self.clean(due, self.settings(), &mut pacer);
        pacer.into_policy()
    }

    fn settings(&self) -> Settings {
        let (image, file) = (self.metadata.image(), self.file);
        let millis = u64::try_from(file.backoff.as_millis()).unwrap_or(u64::MAX);
        Settings {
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

    /// Returns the logs that are due for compaction, highest dirty ratio first.
    fn due(&self) -> Vec<Arc<Hosted>> {
        let mut due = self.replicas.all_current();
        for hosted in &due {
            let now = self.clock.earliest_now();
            hosted.try_with(|partition, fx| partition.roll_for_compaction(now, fx));
        }
        due.retain(|hosted| self.plan(hosted).is_some());
        due.sort_by_cached_key(|hosted| {
            let dirty = self.plan(hosted).map_or(0.0, |round| round.dirty());
            Reverse((dirty * 1e6) as u32)
        });
        due
    }

    /// Compacts each log in `due`, unless its current settings no longer call for compaction.
    fn clean(&self, due: Vec<Arc<Hosted>>, settings: Settings, pacer: &mut Pacer<'_>) {
        for hosted in due {
            pacer.begin_log(&hosted);
            match self.compact(&hosted, settings, pacer) {
                // `compact` returns `false` if the log was truncated during compaction. That needs
                // no handling, because the cleaner's next pass tries again.
                Ok(_) => {}
                Err(CompactionError::Damaged(at)) => hosted.with(|it, _| it.log().suspect(at)),
                Err(CompactionError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => {
                    return;
                }
                Err(error) => {
                    let (topic, partition) = (&*hosted.topic, hosted.index);
                    warn!(topic, partition, cause = %error, "a log cannot be compacted now; it stays as it is");
                }
            }
        }
        self.scan_horizons(pacer);
    }

    /// Scans segments written before this process started, to find when their tombstones expire.
    /// Stops after `SCAN_TIME`, so that large logs do not delay the next compaction.
    fn scan_horizons(&self, pacer: &mut Pacer<'_>) {
        let end = self.clock.now().monotonic + SCAN_TIME;
        for hosted in self.replicas.all() {
            pacer.begin_log(&hosted);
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
                    Err(CompactionError::Damaged(at)) => {
                        hosted.with(|it, _| it.log().suspect(at));
                        break;
                    }
                    Err(error) => {
                        warn_unscanned(&hosted, &error);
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

    fn plan(&self, hosted: &Arc<Hosted>) -> Option<Compaction<AnyDir>> {
        let now = self.clock.earliest_now();
        if hosted.hangs() || now.monotonic < hosted.damage.lock().is_source_until {
            return None;
        }
        let round = hosted.try_with(|partition, _| partition.plan_compaction(now))??;
        let round = round.with_horizons_from(self.clock.wall());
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

    /// Compacts one log. Returns `false` if it is no longer due, or was truncated meanwhile.
    fn compact(
        &self,
        hosted: &Arc<Hosted>,
        settings: Settings,
        pacer: &mut Pacer<'_>,
    ) -> Result<bool, CompactionError> {
        let (began, allowance) = (self.clock.now().monotonic, Allowance::new(hosted.space()));
        if allowance.segment_bytes.is_some() && self.plan(hosted).is_some() {
            self.split(hosted, allowance, pacer)?;
        }
        let Some(round) = self.plan(hosted) else {
            return Ok(false);
        };
        let round = round.with_segments_up_to(allowance.segment_bytes.unwrap_or(u64::MAX));
        let size = || hosted.with(|partition, _| partition.stats().size_bytes);
        let before = size();
        let mut rewriting = round.learn_keys(settings.keys_bytes, &mut *pacer)?;
        while let Some(compacted) = rewriting.next(allowance.limit(&mut *pacer))? {
            let is_valid = self
                .replicas
                .maintain(hosted, |it, fx| it.begin_install_compacted(compacted, fx));
            if !is_valid || hosted.with(|it, _| it.log().failure().is_some()) {
                return Ok(false);
            }
            allowance.wait_for_room(&mut *pacer)?;
        }
        if !hosted.with(|partition, _| partition.finish_compaction(&rewriting)) {
            return Ok(false);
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
        Ok(true)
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
