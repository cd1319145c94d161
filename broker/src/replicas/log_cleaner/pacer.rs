//! Applies the cleaner's [`Policy`] to one pass: observes the broker, and sleeps.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_storage::{Pace, SpaceLevel};
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;

use super::policy::{Backlog, Pause, Policy, Step};
use crate::metrics::Metrics;
use crate::replicas::hosted::Hosted;
use crate::replicas::pacing::Pacing;

/// How often the backlog is measured and the rate limit is read during a pass.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(5);

/// The longest single sleep. A very low rate limit makes a pause last hours.
const MAX_SLEEP: Duration = Duration::from_millis(200);

/// Paces one pass of the cleaner, and interrupts it once `stop` is cancelled.
pub(super) struct Pacer<'a> {
    policy: Policy,
    bytes_per_second: f64,
    limit: &'a dyn Fn() -> f64,
    clock: &'a Clock,
    metrics: &'a Metrics,
    backlog: &'a dyn Fn() -> Backlog,
    stop: &'a CancellationToken,
    measured_at: Monotonic,
    step_began: Monotonic,
    step_bytes: u64,
    /// The replica that is being cleaned.
    replica: Option<Arc<Hosted>>,
}

impl<'a> Pacer<'a> {
    /// Begins a pass. `limit` returns the current rate limit, and `backlog` measures the backlog.
    pub(super) fn new(
        mut policy: Policy,
        limit: &'a dyn Fn() -> f64,
        clock: &'a Clock,
        metrics: &'a Metrics,
        backlog: &'a dyn Fn() -> Backlog,
        stop: &'a CancellationToken,
    ) -> Self {
        policy.begin_pass(backlog());
        metrics.cleaner_behind.set(policy.is_behind().into());
        let now = clock.now().monotonic;
        Self {
            policy,
            bytes_per_second: limit(),
            limit,
            clock,
            metrics,
            backlog,
            stop,
            measured_at: now,
            step_began: now,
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
        let is_urgent = self.policy.is_behind() || replica.space().level() >= SpaceLevel::Low;
        (!is_urgent).then_some(&replica.pacing)
    }

    /// Ends the pass.
    pub(super) fn into_policy(self) -> Policy {
        self.policy
    }

    fn observe(&mut self, now: Monotonic) {
        let (policy, metrics) = (&mut self.policy, self.metrics);
        if now.since(self.measured_at) >= BACKLOG_INTERVAL {
            self.measured_at = now;
            self.bytes_per_second = (self.limit)();
            policy.note_backlog((self.backlog)());
            metrics.cleaner_behind.set(policy.is_behind().into());
        }
    }

    /// Sleeps for `pause`, or until the broker stops or the rate limit changes.
    fn sleep(&mut self, mut pause: Duration) {
        let before = self.bytes_per_second;
        while !pause.is_zero() && !self.stop.is_cancelled() {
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

impl Pace for &mut Pacer<'_> {
    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        if self.stop.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let now = self.clock.now().monotonic;
        self.observe(now);
        self.step_bytes += bytes;
        let step = Step {
            took: now.since(self.step_began),
            bytes: self.step_bytes,
        };
        let yielding = self
            .pacing()
            .and_then(|pacing| pacing.pause(self.clock.now()));
        let pause = match step.pause(yielding, self.bytes_per_second) {
            None => return Ok(()),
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
        let (policy, backlog) = (Policy::default(), Backlog::default);
        let mut pacer = Pacer::new(policy, limit, &clock, &metrics, &backlog, stop);
        (&mut pacer).advance(1 << 30)?;
        (&mut pacer).advance(1 << 30)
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
