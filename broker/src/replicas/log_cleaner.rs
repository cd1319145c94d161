//! Log compaction for topics with `cleanup.policy=compact`, one log at a time, dirtiest first.
//!
//! Invariant: requests never wait for a compaction pass. The cleaner reads and writes on its own
//! thread, and takes a partition's lock only to plan its work and to swap in a segment.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::BrokerId;
use kuorum_storage::{AnyDir, Compaction, CompactionError, Horizon};
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::MetadataCache;
use crate::replicas::hosted::Hosted;
use crate::replicas::replica_manager::ReplicaManager;

/// The minimum sleep, both for I/O throttling and between passes.
const MIN_SLEEP: Duration = Duration::from_millis(10);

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
    /// The log cleaner's settings from the broker's config file. Dynamic broker configs override
    /// them.
    pub file: Settings,
}

impl LogCleaner {
    /// Runs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let this = Arc::new(self);
        loop {
            let settings = this.settings();
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(settings.backoff.max(MIN_SLEEP)) => {}
            }
            let (cleaner, stopped) = (Arc::clone(&this), stop.clone());
            let cleaned = tokio::task::spawn_blocking(move || cleaner.clean(settings, &stopped));
            if let Err(error) = cleaned.await
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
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

    /// Compacts whatever is due.
    fn clean(&self, settings: Settings, stop: &CancellationToken) {
        let mut due: Vec<_> = self.replicas.all();
        for hosted in due.iter().filter(|hosted| !hosted.hangs()) {
            let now = self.clock.now();
            hosted.try_with(|partition, fx| partition.roll_for_compaction(now, fx));
        }
        due.retain(|hosted| self.plan(hosted).is_some());
        due.sort_by_cached_key(|hosted| {
            let dirty = self.plan(hosted).map_or(0.0, |round| round.dirty());
            Reverse((dirty * 1e6) as u32)
        });
        for hosted in due {
            let Some(round) = self.plan(&hosted) else {
                continue;
            };
            match self.compact(&hosted, round, settings, stop) {
                // `compact` returns `false` if the log was truncated during compaction. That needs
                // no handling, because the cleaner's next pass tries again.
                Ok(_) => {}
                Err(CompactionError::Io(error)) if error.kind() == io::ErrorKind::Interrupted => {
                    return;
                }
                Err(error) => {
                    let (topic, partition) = (&*hosted.topic, hosted.index);
                    warn!(topic, partition, cause = %error, "a log cannot be compacted now; it stays as it is");
                }
            }
        }
        self.scan_horizons(settings, stop);
    }

    /// Scans segments written before this process started, to find when their tombstones expire.
    /// Stops after `SCAN_TIME`, so that large logs do not delay the next compaction.
    fn scan_horizons(&self, settings: Settings, stop: &CancellationToken) {
        let end = self.clock.now().monotonic + SCAN_TIME;
        let mut pace = self.pace(settings, stop);
        for hosted in self.replicas.all() {
            while !hosted.hangs()
                && self.clock.now().monotonic < end
                && let Some(Some(scan)) = hosted.try_with(|it, _| it.plan_horizon_scan())
            {
                let (horizon, damage) = match scan.run(&mut pace) {
                    Ok(horizon) => (horizon, None),
                    Err(CompactionError::Io(error))
                        if error.kind() == io::ErrorKind::Interrupted =>
                    {
                        return;
                    }
                    // Scanning a damaged segment again would not help.
                    Err(error @ CompactionError::Damaged(_)) => (Horizon::default(), Some(error)),
                    Err(error) => {
                        warn_unscanned(&hosted, &error);
                        break;
                    }
                };
                let is_current = hosted.with(|it, _| it.finish_horizon_scan(&scan, horizon));
                if let Some(error) = damage.filter(|_| is_current) {
                    warn_unscanned(&hosted, &error);
                }
            }
        }
    }

    /// Returns a callback to call with the number of bytes read. It sleeps to keep the configured
    /// rate, and fails with `Interrupted` once `stop` is cancelled.
    fn pace<'a>(
        &'a self,
        settings: Settings,
        stop: &'a CancellationToken,
    ) -> impl FnMut(u64) -> io::Result<()> + 'a {
        let began = self.clock.now().monotonic;
        let mut read = 0;
        move |bytes| {
            if stop.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            read += bytes;
            let planned = Duration::try_from_secs_f64(read as f64 / settings.bytes_per_second);
            let ahead = planned
                .unwrap_or_default()
                .saturating_sub(self.clock.now().monotonic.since(began));
            if ahead >= MIN_SLEEP {
                std::thread::sleep(ahead);
            }
            Ok(())
        }
    }

    fn plan(&self, hosted: &Arc<Hosted>) -> Option<Compaction<AnyDir>> {
        if hosted.hangs() {
            return None;
        }
        let now = self.clock.now();
        let round = hosted.try_with(|partition, _| partition.plan_compaction(now))??;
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

    /// Compacts one log. Returns `false` if the log was truncated meanwhile.
    fn compact(
        &self,
        hosted: &Arc<Hosted>,
        round: Compaction<AnyDir>,
        settings: Settings,
        stop: &CancellationToken,
    ) -> Result<bool, CompactionError> {
        let began = self.clock.now().monotonic;
        let mut pace = self.pace(settings, stop);
        let size = || hosted.with(|partition, _| partition.stats().size_bytes);
        let before = size();
        let mut rewriting = round.learn_keys(settings.keys_bytes, &mut pace)?;
        while let Some(compacted) = rewriting.next(&mut pace)? {
            if !hosted.with(|partition, fx| partition.install_compacted(compacted, fx)) {
                return Ok(false);
            }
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

fn warn_unscanned(hosted: &Hosted, cause: &CompactionError) {
    let (topic, partition) = (&*hosted.topic, hosted.index);
    warn!(topic, partition, %cause, "a segment cannot be scanned; its tombstones may outlive delete.retention.ms");
}
