//! Measures a log directory's free space and sync times, for the broker's heartbeats and its
//! shutdown.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_protocol::DirectoryId;
use kuorum_storage::{AnyDir, Dir, Space, SpaceLevel};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::disk_threads::run_briefly_blocking;
use super::disk_watch::{CHECK_INTERVAL, DiskWatch};
use crate::cluster::Membership;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(45);
const MIN_SAMPLES: usize = 5;
const MAX_SAMPLES: usize = 15;
/// The time to write at this rate (50 MB/s) is not held against a disk, which is merely busy.
const BYTES_PER_MILLISECOND: u64 = 50_000;
/// How long a shutdown waits for a disk after it counts as hung.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);

/// Runs until dropped. `reserve` is `log.dir.reserve.bytes`, if it is set.
pub(super) async fn run(
    directory: DirectoryId,
    dir: AnyDir,
    reserve: Option<u64>,
    membership: Arc<Membership>,
) {
    let _waiting = dir.wait_out_shortages();
    let (mut space, mut logged) = (Space::default(), SpaceLevel::Ample);
    let (mut syncs, mut sampled) = (SyncTimes::default(), Instant::now());
    loop {
        if !dir.is_hung() {
            space = run_briefly_blocking(|| dir.check_space(reserve)).unwrap_or(space);
        }
        let (activity, level) = (dir.activity(), dir.space_level().min(SpaceLevel::Full));
        if sampled.elapsed() >= SAMPLE_INTERVAL {
            sampled = Instant::now();
            syncs.sample(activity.take_flush_time(), activity.space().used(), sampled);
        }
        let disk = DiskCondition {
            path: dir.path(),
            total_bytes: space.total_bytes,
            available_bytes: space.available_bytes,
            is_low: level >= SpaceLevel::Low,
            is_full: level == SpaceLevel::Full,
            sync_ms: syncs.median_ms(),
        };
        if std::mem::replace(&mut logged, level) != level {
            log(&disk);
        }
        membership.set_disk(directory, disk);
        sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until one of `dirs` has hung for so long that a shutdown must end without it, and returns
/// its path.
pub(crate) async fn stays_hung(dirs: Vec<AnyDir>) -> String {
    let watches = dirs.iter().map(|dir| {
        let disk = dir.activity();
        Box::pin(await_long_hang(|| {
            (disk.in_flight(), disk.completed_syncs())
        }))
    });
    let ((), index, _) = select_all(watches).await;
    dirs[index].path()
}

/// `sample` returns the arguments of [`DiskWatch::check`].
async fn await_long_hang(mut sample: impl FnMut() -> (Vec<u64>, u64)) {
    let (mut watch, mut hung_for) = (DiskWatch::default(), Duration::ZERO);
    while hung_for < SHUTDOWN_WAIT {
        sleep(CHECK_INTERVAL).await;
        let (in_flight, syncs) = sample();
        hung_for = match watch.check(&in_flight, syncs) && !in_flight.is_empty() {
            true => hung_for + CHECK_INTERVAL,
            false => Duration::ZERO,
        };
    }
}

fn log(disk: &DiskCondition) {
    let (path, available_bytes) = (&disk.path, disk.available_bytes);
    if disk.is_full {
        error!(
            path,
            available_bytes, "a log directory is full, and takes no records until it has space"
        );
    } else if disk.is_low {
        warn!(path, available_bytes, "a log directory is short of space");
    } else {
        info!(path, available_bytes, "a log directory has space again");
    }
}

/// The recent sync times of one disk.
#[derive(Debug, Default)]
struct SyncTimes {
    /// When each sample was taken, and its milliseconds.
    samples: VecDeque<(Instant, u64)>,
    written: u64,
}

impl SyncTimes {
    /// Records the mean flush time since the last call. `written` counts all bytes so far.
    fn sample(&mut self, mean: Option<Duration>, written: u64, now: Instant) {
        if let Some(mean) = mean {
            let bytes = written - std::mem::replace(&mut self.written, written);
            let ms = (mean.as_millis() as u64).saturating_sub(bytes / BYTES_PER_MILLISECOND);
            self.samples.push_front((now, ms));
        }
        self.samples.truncate(MAX_SAMPLES);
        self.samples.retain(|(at, _)| now - *at < MAX_SAMPLE_AGE);
    }

    fn median_ms(&self) -> Option<u64> {
        let mut all: Vec<u64> = self.samples.iter().map(|(_, ms)| *ms).collect();
        all.sort_unstable();
        (all.len() >= MIN_SAMPLES).then(|| all[(all.len() - 1) / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_slowness_that_load_does_not_explain_counts() {
        // After a minute of 3 ms syncs: so many samples, with this sync time and these bytes each.
        let rows = [
            (10, Some(2_000), 100, Some(2_000)),
            (5, Some(2_000), 100, Some(3)),
            (30, Some(400), 200_000_000, Some(0)),
            (30, None, 0, None),
        ];
        for row @ (count, ms, bytes, expected) in rows {
            let (mut syncs, mut now, mut written) = (SyncTimes::default(), Instant::now(), 0);
            for (ms, bytes) in [vec![(Some(3), 100); 30], vec![(ms, bytes); count]].concat() {
                now += SAMPLE_INTERVAL;
                written += bytes;
                syncs.sample(ms.map(Duration::from_millis), written, now);
            }
            assert_eq!(syncs.median_ms(), expected, "{row:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_for_a_slow_disk_but_not_for_a_hung_one() {
        for (sync_seconds, gives_up) in [(2, false), (3_600, true)] {
            let began = Instant::now();
            let hang = await_long_hang(|| {
                let syncs = began.elapsed().as_secs() / sync_seconds;
                (vec![syncs + 1], syncs)
            });
            let ended = tokio::time::timeout(2 * SHUTDOWN_WAIT, hang).await;
            assert_eq!(ended.is_ok(), gives_up, "syncs of {sync_seconds} s");
        }
    }
}
