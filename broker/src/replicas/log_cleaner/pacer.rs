//! Applies the cleaner's [`Policy`] to one pass: observes the broker, and sleeps.

use std::io;
use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_storage::Pace;
use kuorum_transport::Clock;
use tokio_util::sync::CancellationToken;

use super::policy::{Backlog, Pause, Policy, Step};
use crate::metrics::Metrics;

/// How often the backlog is measured during a pass.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(5);

/// Paces one pass of the cleaner, and interrupts it once `stop` is cancelled.
pub(super) struct Pacer<'a> {
    policy: Policy,
    bytes_per_second: f64,
    clock: &'a Clock,
    metrics: &'a Metrics,
    backlog: &'a dyn Fn() -> Backlog,
    stop: &'a CancellationToken,
    measured_at: Monotonic,
    step_began: Monotonic,
    step_bytes: u64,
    yields: bool,
}

impl<'a> Pacer<'a> {
    /// Begins a pass. `backlog` measures the backlog.
    pub(super) fn new(
        mut policy: Policy,
        bytes_per_second: f64,
        clock: &'a Clock,
        metrics: &'a Metrics,
        backlog: &'a dyn Fn() -> Backlog,
        stop: &'a CancellationToken,
    ) -> Self {
        policy.begin_pass(backlog());
        metrics.cleaner_behind.set(policy.is_behind().into());
        let now = clock.now().monotonic;
        let mut pacer = Self {
            policy,
            bytes_per_second,
            clock,
            metrics,
            backlog,
            stop,
            measured_at: now,
            step_began: now,
            step_bytes: 0,
            yields: false,
        };
        pacer.observe(now);
        pacer
    }

    /// Ends the pass.
    pub(super) fn into_policy(self) -> Policy {
        self.policy
    }

    fn observe(&mut self, now: Monotonic) {
        let (policy, metrics) = (&mut self.policy, self.metrics);
        if now.since(self.measured_at) >= BACKLOG_INTERVAL {
            self.measured_at = now;
            policy.note_backlog((self.backlog)());
            metrics.cleaner_behind.set(policy.is_behind().into());
        }
        let written = metrics.bytes_in.get() + metrics.replication_bytes_in.get();
        policy.note_written(written, now);
        self.yields = policy.yields(now);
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
        let pause = match step.pause(self.yields, self.bytes_per_second) {
            None => return Ok(()),
            Some(Pause::Throttle(pause)) => pause,
            Some(Pause::Yield(pause)) => {
                let seconds = &self.metrics.cleaner_yield_seconds;
                seconds.inc_by(pause.as_secs_f64());
                pause
            }
        };
        std::thread::sleep(pause);
        self.step_began = self.clock.now().monotonic;
        self.step_bytes = 0;
        Ok(())
    }

    fn is_yielding(&self) -> bool {
        self.yields
    }
}
