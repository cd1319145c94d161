//! Reads all logs slowly in the background, so that damage which no consumer meets is found while
//! the other replicas still have the records. The log records the damage, which starts its repair.
//!
//! Invariant: a pass counts as complete only if every replica in the directory was read to its end.

mod period;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION};
use kuorum_partition::replica_set::Key;
use kuorum_protocol::crc::crc32c;
use kuorum_protocol::{BrokerId, DirectoryId, Monotonic, Offset, Timestamp};
use kuorum_storage::log::OutcomeCheck;
use kuorum_storage::{AnyDir, Dir, write_atomically};
use kuorum_transport::Clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::cluster::metadata_cache::MetadataCache;
use crate::config::BrokerConfig;
use crate::metrics::Metrics;
use crate::replicas::replica_manager::ReplicaManager;
use period::{Plan, Rate, Schedule, Speed};

/// The file in each log directory that lets a pass continue after a restart.
const FILE: &str = "scrub-progress";
/// The bytes of one read. A write may have to wait for it.
const STEP_BYTES: u64 = 256 * 1024;
/// How long a broker runs before the scrub starts, and how often the position is saved.
const MINUTE: Duration = Duration::from_secs(60);
/// The longest pause, after which changed settings apply.
const POLL: Duration = Duration::from_secs(1);
/// How often the size of the logs is measured and the period is estimated.
const ESTIMATE_INTERVAL: Duration = Duration::from_secs(10);

/// The scrub's state in one log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Progress {
    /// Where the current pass continues.
    position: Option<(Key, Offset)>,
    done_bytes: u64,
    total_bytes: u64,
    last_pass: Option<Timestamp>,
}

impl Progress {
    fn is_due(&self, now: Timestamp, interval: Duration) -> bool {
        // The last pass is in the future if the clock was wrong then.
        let is_old = |last: Timestamp| Duration::from_millis(now.0.abs_diff(last.0)) >= interval;
        self.position.is_some() || self.last_pass.is_none_or(is_old)
    }

    fn ratio(&self) -> f64 {
        match self.position {
            None => f64::from(self.last_pass.is_some()),
            // Logs grow during the pass.
            Some(_) => (self.done_bytes as f64 / self.total_bytes.max(1) as f64).min(0.99),
        }
    }

    fn read(dir: &AnyDir) -> Option<Self> {
        let bytes = dir.read_file(FILE).ok()??;
        let (json, crc) = bytes.split_last_chunk()?;
        serde_json::from_slice(json)
            .ok()
            .filter(|_| crc32c(json).to_be_bytes() == *crc)
    }

    fn write(&self, dir: &AnyDir) -> std::io::Result<()> {
        let mut bytes = serde_json::to_vec(self)?;
        bytes.extend(crc32c(&bytes).to_be_bytes());
        write_atomically(dir, FILE, &bytes)
    }
}

/// What is known of one log directory.
#[derive(Debug, Default)]
struct Directory {
    progress: Progress,
    /// The size of its logs.
    bytes: u64,
    speed: Speed,
}

/// The scrub of all of a broker's log directories.
#[derive(Debug)]
pub(super) struct Scrub {
    me: BrokerId,
    /// `log.scrub.interval.ms` and `log.scrub.io.max.bytes.per.second` in the broker's file.
    interval: Duration,
    rate: Rate,
    clock: Clock,
    metadata: Arc<MetadataCache>,
    replicas: Arc<ReplicaManager>,
    metrics: Arc<Metrics>,
    started: Monotonic,
    directories: Mutex<BTreeMap<DirectoryId, Directory>>,
}

impl Scrub {
    pub(super) fn new(
        config: &BrokerConfig,
        clock: &Clock,
        metadata: Arc<MetadataCache>,
        replicas: Arc<ReplicaManager>,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let directories = replicas
            .log_dirs()
            .roots()
            .map(|(id, _)| (id, Directory::default()))
            .collect();
        Self {
            me: config.node_id,
            interval: config.log_scrub_interval,
            rate: match config.sets_scrub_rate {
                true => Rate::Configured(config.log_scrub_bytes_per_second),
                false => Rate::AtLeast(config.log_scrub_bytes_per_second),
            },
            clock: clock.clone(),
            metadata,
            replicas,
            metrics: Arc::clone(metrics),
            started: clock.now().monotonic,
            directories: Mutex::new(directories),
        }
    }

    /// Runs until `stop` is cancelled.
    pub(super) async fn run(self, stop: CancellationToken) {
        let roots = self.replicas.log_dirs().roots();
        let directories: Vec<_> = roots.map(|(id, dir)| self.run_in(id, dir)).collect();
        let estimates = async {
            loop {
                self.estimate();
                self.clock.next_tick(ESTIMATE_INTERVAL).await;
            }
        };
        let both = join(join_all(directories), estimates);
        stop.run_until_cancelled(both).await;
    }

    /// Measures the logs, and publishes the longest period of the directories that are online.
    fn estimate(&self) {
        let mut sizes = BTreeMap::<DirectoryId, u64>::new();
        for hosted in self.replicas.all() {
            let bytes = hosted.stats().map_or(0, |stats| stats.size_bytes);
            *sizes.entry(hosted.directory).or_default() += bytes;
        }
        let (now, mut longest) = (self.clock.earliest_now(), Duration::ZERO);
        for (id, _) in self.replicas.log_dirs().roots() {
            let is_online = self.replicas.log_dirs().failure(id).is_none();
            let period = self.with_directory(id, |directory| {
                directory.bytes = sizes.get(&id).copied().unwrap_or(0);
                let plan = self.plan(directory.bytes);
                directory.speed.observe(plan, now.monotonic);
                let uptime = now.monotonic.since(self.started);
                let age = period::age(directory.progress.last_pass, now.wall, uptime);
                plan.period(directory.speed).max(age)
            });
            if is_online {
                longest = longest.max(period);
            }
        }
        let seconds = i64::try_from(longest.as_secs()).unwrap_or(i64::MAX);
        self.metrics.scrub_period.set(seconds);
    }

    fn with_directory<R>(&self, id: DirectoryId, act: impl FnOnce(&mut Directory) -> R) -> R {
        act(self.directories.lock().entry(id).or_default())
    }

    async fn run_in(&self, id: DirectoryId, dir: &AnyDir) {
        let own = dir.clone();
        let saved = spawn_blocking(move || Progress::read(&own)).await;
        let mut progress = saved.ok().flatten().unwrap_or_default();
        self.publish(id, progress);
        loop {
            self.clock.sleep(POLL).await;
            let (interval, now) = (self.interval(), self.clock.now());
            let log_dirs = self.replicas.log_dirs();
            if log_dirs.is_settled()
                && log_dirs.failure(id).is_none()
                && now.monotonic.since(self.started) >= interval.min(MINUTE)
                && progress.is_due(now.wall, interval)
            {
                self.pass(id, dir, &mut progress).await;
            }
        }
    }

    /// Continues or starts a pass. Returns `None` if the disk interrupts it.
    async fn pass(&self, id: DirectoryId, dir: &AnyDir, progress: &mut Progress) -> Option<()> {
        // Estimate the period again, because the last estimate may predate the opening of the logs.
        self.estimate();
        let mut schedule = Schedule::new(self.clock.now().monotonic);
        self.pause(id, 0, &mut schedule).await;
        let remaining = self.remaining(id, progress);
        let mut saved = self.clock.now().monotonic;
        for key in remaining {
            let resumed = progress.position.filter(|(at, _)| *at == key);
            let mut from = resumed.map_or(Offset::ZERO, |(_, offset)| offset);
            // The end is fixed at the first step, because a log may grow faster than it is read.
            let mut end = None;
            let mut outcomes = OutcomeCheck::default();
            while end.is_none_or(|end| from < end) {
                progress.position = Some((key, from));
                self.publish(id, *progress);
                let step = self.step(key, from, outcomes).await?;
                outcomes = step.outcomes;
                let now = self.clock.now().monotonic;
                (from, end) = (step.next, Some(end.unwrap_or(step.end).min(step.end)));
                progress.done_bytes += step.bytes;
                self.metrics.scrub_bytes.inc_by(step.bytes);
                if now.since(saved) >= MINUTE {
                    saved = now;
                    self.save(dir, *progress).await;
                }
                self.pause(id, step.bytes, &mut schedule).await;
            }
        }
        info!(
            directory = dir.path(),
            bytes = progress.done_bytes,
            "the scrub completed a pass"
        );
        self.with_directory(id, |directory| directory.speed.end_pass());
        *progress = Progress {
            last_pass: Some(self.clock.wall()),
            ..Progress::default()
        };
        self.save(dir, *progress).await;
        self.publish(id, *progress);
        Some(())
    }

    /// Returns the replicas that the pass has yet to read, in order, and measures a new pass.
    fn remaining(&self, id: DirectoryId, progress: &mut Progress) -> Vec<Key> {
        let mut all = self.replicas.all();
        let first = progress.position.map(|(key, _)| key);
        all.retain(|hosted| hosted.directory == id && Some(hosted.key()) >= first);
        if first.is_none() {
            progress.total_bytes = all
                .iter()
                .filter_map(|it| Some(it.stats()?.size_bytes))
                .sum();
        }
        all.iter().map(|hosted| hosted.key()).collect()
    }

    async fn step(&self, key: Key, from: Offset, mut outcomes: OutcomeCheck) -> Option<Step> {
        if let Some(hosted) = self.replicas.get(key.0, key.1) {
            hosted.pacing.admit(&self.clock).await;
        }
        // The replica may have been deleted during the pause.
        let Some(hosted) = self.replicas.get(key.0, key.1) else {
            return Some(Step::default());
        };
        if hosted.hangs() {
            return None;
        }
        let (plan, end) = hosted.with(|partition, _| {
            let log = partition.log();
            let planned = (log.plan_verify(from, STEP_BYTES), log.end_offset());
            log.failure().is_none().then_some(planned)
        })?;
        let Some(plan) = plan else {
            return Some(Step::default());
        };
        let read = move || (outcomes.run(&plan), outcomes);
        let (verified, mut outcomes) = hosted.disk_threads().run(read).await;
        let bytes = verified.bytes;
        let next = hosted.with(|partition, fx| {
            partition.repair(self.clock.now(), fx, |log, _| {
                log.finish_outcome_check(&mut outcomes).ok()?;
                log.finish_verify(verified).ok()
            })
        })??;
        Some(Step {
            next,
            end,
            bytes,
            outcomes,
        })
    }

    /// Counts a read of `bytes`, and waits until the next read may start.
    async fn pause(&self, id: DirectoryId, bytes: u64, schedule: &mut Schedule) {
        let began = self.clock.now().monotonic;
        let size = self.with_directory(id, |directory| {
            directory.speed.count(bytes, began);
            directory.bytes
        });
        let slack = schedule.advance(self.plan(size), bytes, began);
        loop {
            let wanted = self.plan(size).rest(bytes, slack);
            let left = wanted.saturating_sub(self.clock.now().monotonic.since(began));
            self.clock.sleep(left.min(POLL)).await;
            if left <= POLL {
                return;
            }
        }
    }

    fn interval(&self) -> Duration {
        let (image, file) = (self.metadata.image(), self.interval.as_millis() as u64);
        Duration::from_millis(image.live_number(self.me, "log.scrub.interval.ms", file))
    }

    /// Returns the plan for a directory with `bytes` of logs, under the current settings.
    fn plan(&self, bytes: u64) -> Plan {
        let image = self.metadata.image();
        let live = image.live_number(self.me, "log.scrub.io.max.bytes.per.second", -1_i64);
        Plan {
            bytes,
            interval: self.interval(),
            rate: u64::try_from(live).map_or(self.rate, Rate::Configured),
        }
    }

    async fn save(&self, dir: &AnyDir, progress: Progress) {
        if self.metadata.image().feature(KUORUM_VERSION) < INTEGRITY_LEVEL {
            return;
        }
        let dir = dir.clone();
        if let Ok(Err(cause)) = spawn_blocking(move || progress.write(&dir)).await {
            debug!(%cause, "the scrub's position was not saved");
        }
    }

    /// Sets the metrics to the values of the directory that is furthest behind.
    fn publish(&self, id: DirectoryId, progress: Progress) {
        let mut directories = self.directories.lock();
        directories.entry(id).or_default().progress = progress;
        let all = || directories.values().map(|directory| &directory.progress);
        let oldest = all().map(|it| it.last_pass).min().flatten();
        self.metrics
            .scrub_last_pass
            .set(oldest.map_or(0, |at| at.0 / 1000));
        self.metrics
            .scrub_progress
            .set(all().map(Progress::ratio).fold(1.0, f64::min));
    }
}

/// The result of one read. The default means that the log has nothing more to read.
#[derive(Default)]
struct Step {
    next: Offset,
    end: Offset,
    bytes: u64,
    outcomes: OutcomeCheck,
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use kuorum_metadata::record::{ConfigResource, MetadataRecord};

    use super::*;
    use crate::testing::{TestBroker, Topic, batch, topic_id};

    fn scrub_of(broker: &TestBroker) -> Scrub {
        let services = &broker.services;
        Scrub::new(
            &services.config,
            &services.clock,
            Arc::clone(&services.metadata),
            Arc::clone(&services.replicas),
            &services.metrics,
        )
    }

    #[tokio::test]
    async fn the_period_follows_the_size_and_a_rate_that_is_set_in_the_file_or_live() {
        const RATE: &str = "log.scrub.io.max.bytes.per.second";
        let records = batch(&["amount=1000"]);
        let (day, size) = (86_400, records.len() as i64);
        for (file, live, rate, seconds) in [
            (None, None, Rate::AtLeast(8 << 20), day),
            (Some(8 << 20), None, Rate::Configured(8 << 20), day),
            (Some(0), None, Rate::Configured(0), i64::MAX),
            (None, Some("1"), Rate::Configured(1), day + size),
        ] {
            let line = file.map_or_else(String::new, |rate: u64| format!("{RATE}={rate}"));
            let broker = TestBroker::configured(&line, &[Topic::default()]).await;
            let setting = MetadataRecord::Config {
                resource: ConfigResource::ClusterDefault,
                name: RATE.to_owned(),
                value: live.map(str::to_owned),
            };
            broker.apply_metadata(vec![setting]).await;
            let (services, mut bytes) = (&broker.services, records.to_vec());
            let hosted = services.replicas.get(topic_id("orders"), 0).unwrap();
            hosted
                .with(|partition, fx| partition.append(&mut bytes, services.clock.now(), fx))
                .unwrap();
            let scrub = scrub_of(&broker);
            scrub.estimate();
            assert_eq!(scrub.plan(0).rate, rate);
            assert_eq!(services.metrics.scrub_period.get(), seconds, "{rate:?}");
        }
    }

    #[tokio::test]
    async fn a_pass_continues_at_its_saved_position_and_the_next_finds_earlier_damage() {
        let configs = [("segment.bytes", "100")];
        let broker = TestBroker::with(&[Topic {
            configs: &configs,
            ..Topic::default()
        }])
        .await;
        let it = &broker.services;
        let hosted = it.replicas.get(topic_id("orders"), 0).unwrap();
        for _ in 0..3 {
            let mut bytes = batch(&["amount=1000"]).to_vec();
            hosted
                .with(|partition, fx| partition.append(&mut bytes, it.clock.now(), fx))
                .unwrap();
        }
        let path = it.config.log_dirs[0].join("orders-0/00000000000000000000.log");
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(b"9", 74).unwrap();

        let scrub = scrub_of(&broker);
        let (id, dir) = it.replicas.log_dirs().roots().next().unwrap();
        let position = Some((hosted.key(), Offset(1)));
        Progress {
            position,
            ..Progress::default()
        }
        .write(dir)
        .unwrap();
        let mut progress = Progress::read(dir).unwrap();
        for damaged in [None, Some(Offset(0))] {
            scrub.pass(id, dir, &mut progress).await.unwrap();
            assert_eq!(hosted.with(|it, _| it.log().damaged_at()), damaged);
            assert!(!progress.is_due(it.clock.wall(), MINUTE));
        }
        assert!(it.metrics.scrub_last_pass.get() > 0 && it.metrics.scrub_bytes.get() > 0);
    }
}
