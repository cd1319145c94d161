//! Paces one cleaner thread: keeps it within its share of the rate limit, and yields to writes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_storage::{Pace, SpaceLevel};
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;

use super::policy::{Pause, Step};
use crate::metrics::Metrics;
use crate::replicas::hosted::Hosted;
use crate::replicas::pacing::Pacing;

/// How long a thread works without a pause before it reads the rate limit again.
const LIMIT_INTERVAL: Duration = Duration::from_secs(5);

/// The longest single sleep. A very low rate limit makes a pause last hours.
const MAX_SLEEP: Duration = Duration::from_millis(200);

/// What the pacers of all cleaner threads share.
#[derive(Debug, Default)]
pub struct Load {
    /// The threads at work, which get equal shares of the rate limit.
    threads: AtomicU64,
    /// Whether compaction is too urgent to yield.
    pub(super) is_behind: AtomicBool,
}

/// Paces one job of the cleaner, and interrupts it once `stop` is cancelled or its replica is
/// removed.
pub(super) struct Pacer<'a> {
    load: &'a Load,
    bytes_per_second: f64,
    limit: &'a dyn Fn() -> f64,
    clock: &'a Clock,
    metrics: &'a Metrics,
    stop: &'a CancellationToken,
    step_began: Monotonic,
    /// The bytes since `step_began`, each counted once for every thread that was at work.
    step_bytes: u64,
    /// The replica that is being cleaned.
    replica: Option<Arc<Hosted>>,
}

impl<'a> Pacer<'a> {
    /// Begins a job. `limit` returns the current rate limit of all threads together.
    pub(super) fn new(
        load: &'a Load,
        limit: &'a dyn Fn() -> f64,
        clock: &'a Clock,
        metrics: &'a Metrics,
        stop: &'a CancellationToken,
    ) -> Self {
        load.threads.fetch_add(1, Ordering::Relaxed);
        Self {
            load,
            bytes_per_second: limit(),
            limit,
            clock,
            metrics,
            stop,
            step_began: clock.now().monotonic,
            step_bytes: 0,
            replica: None,
        }
    }

    /// Makes the cleaner's next pauses depend on the load of the disk that stores `replica`.
    pub(super) fn begin_log(&mut self, replica: &Arc<Hosted>) {
        self.replica = Some(Arc::clone(replica));
    }

    /// Returns the pacing state of the current log's disk. Returns `None` if the cleaner must run
    /// without pauses, because compaction is behind or the disk is short of space.
    fn pacing(&self) -> Option<&Pacing> {
        let replica = self.replica.as_ref()?;
        let is_behind = self.load.is_behind.load(Ordering::Relaxed);
        let is_urgent = is_behind || replica.space().level() >= SpaceLevel::Low;
        (!is_urgent).then_some(&replica.pacing)
    }

    /// Ends the job, after the pause that its last bytes need. Otherwise many small logs would
    /// exceed the rate limit.
    pub(super) fn finish(mut self) {
        let ahead = self.step().ahead(self.bytes_per_second);
        self.sleep(ahead);
    }

    fn is_interrupted(&self) -> bool {
        let is_removed = |replica: &Arc<Hosted>| replica.removed.load(Ordering::Acquire);
        self.stop.is_cancelled() || self.replica.as_ref().is_some_and(is_removed)
    }

    fn step(&self) -> Step {
        Step {
            took: self.clock.now().monotonic.since(self.step_began),
            bytes: self.step_bytes,
        }
    }

    /// Sleeps for `pause`, or until the job is interrupted or the rate limit changes.
    fn sleep(&mut self, mut pause: Duration) {
        let before = self.bytes_per_second;
        while !pause.is_zero() && !self.is_interrupted() {
            self.bytes_per_second = (self.limit)();
            if self.bytes_per_second.total_cmp(&before).is_ne() {
                return;
            }
            let part = pause.min(MAX_SLEEP);
            std::thread::sleep(part);
            pause = pause.saturating_sub(part);
        }
    }
}

impl Drop for Pacer<'_> {
    fn drop(&mut self) {
        self.load.threads.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pace for &mut Pacer<'_> {
    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        if self.is_interrupted() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        self.step_bytes += bytes * self.load.threads.load(Ordering::Relaxed);
        let step = self.step();
        let yielding = self
            .pacing()
            .and_then(|pacing| pacing.pause(self.clock.now()));
        let pause = match step.pause(yielding, self.bytes_per_second) {
            None if step.took < LIMIT_INTERVAL => return Ok(()),
            // A new step begins, so that a new limit does not apply to the bytes before it.
            None => {
                self.bytes_per_second = (self.limit)();
                Duration::ZERO
            }
            Some(Pause::Throttle(pause)) => pause,
            Some(Pause::Yield(pause)) => {
                let seconds = &self.metrics.cleaner_yield_seconds;
                seconds.inc_by(pause.as_secs_f64());
                pause
            }
        };
        self.sleep(pause);
        self.step_began = self.clock.now().monotonic;
        self.step_bytes = 0;
        Ok(())
    }

    fn is_yielding(&self) -> bool {
        let now = self.clock.now().monotonic;
        self.pacing().is_some_and(|pacing| pacing.has_writes(now))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Reports 1 GiB of work twice. At 1 byte per second, this hangs unless the pause is cut short.
    fn advance_twice(limit: &dyn Fn() -> f64, stop: &CancellationToken) -> io::Result<()> {
        let (clock, metrics) = (Clock::system(), Metrics::default());
        let load = Load::default();
        let mut pacer = Pacer::new(&load, limit, &clock, &metrics, stop);
        (&mut pacer).advance(1 << 30)?;
        (&mut pacer).advance(1 << 30)
    }

    #[tokio::test(start_paused = true)]
    async fn the_threads_at_work_share_the_rate_limit() {
        let (clock, metrics, load) = (Clock::seeded(1), Metrics::default(), Load::default());
        let (limit, stop) = (|| 1e6, CancellationToken::new());
        let begin = || Pacer::new(&load, &limit, &clock, &metrics, &stop);
        let mut pacer = begin();
        // 1,000 bytes take 1 ms of the whole limit, and 4 ms of a quarter of it.
        for (others, total_millis) in [(0, 1), (3, 5), (0, 6)] {
            let _others: Vec<_> = (0..others).map(|_| begin()).collect();
            (&mut pacer).advance(1_000).unwrap();
            assert_eq!(pacer.step().ahead(1e6), Duration::from_millis(total_millis));
        }
    }

    #[test]
    fn a_new_rate_limit_ends_a_pause() {
        let next = Cell::new(1.0);
        let limit = || next.replace(f64::MAX);
        advance_twice(&limit, &CancellationToken::new()).unwrap();
    }

    #[test]
    fn a_shutdown_ends_a_pause() {
        let (stop, has_begun) = (CancellationToken::new(), Cell::new(false));
        // `Pacer::new` makes the first call and `sleep` the second, so this cancels during a pause.
        let limit = || {
            if has_begun.replace(true) {
                stop.cancel();
            }
            1.0
        };
        let error = advance_twice(&limit, &stop).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::Interrupted);
    }
}
