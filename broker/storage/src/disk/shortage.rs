//! Repeats a disk operation that fails for lack of descriptors, memory or space.
//!
//! Failing the operation would take its log directory offline, or stop a controller. While the
//! operation waits instead, the disk is treated as hung: leadership moves away, and the node
//! resumes when the operation completes. The operation fails only after [`MAX_WAIT`].
//!
//! Invariant: a sync that has reached the disk is never repeated, because a second sync would
//! succeed without writing. The error of such a sync does not count as a shortage.

use std::io;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::spare;
use crate::error::{is_out_of_space, is_shortage};

const PAUSE: Duration = Duration::from_millis(100);

/// How long an operation waits for descriptors, memory or space before it fails. This gives an
/// operator time to react, because a node needs a restart after a failed operation.
const MAX_WAIT: Duration = Duration::from_secs(30 * 60);

/// How long an operation waits for descriptors, memory or space while the node starts or stops. The
/// wait is short, because there are no heartbeats that could report it.
const BRIEF_WAIT: Duration = Duration::from_secs(5);

/// A wait for descriptors, memory or space is logged only once it has lasted this long.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// While this guard exists, a directory's operations keep retrying through long shortages of file
/// descriptors, memory or space. Dropping the guard makes the waiting operations fail, so that the
/// node can shut down.
#[derive(Debug)]
#[must_use]
pub struct ShortageWaitGuard {
    _is_running: Arc<()>,
}

/// Decides how long one disk's operations wait for file descriptors, memory or space.
#[derive(Debug)]
pub(super) struct ShortageWait {
    /// Whether to sleep between attempts. False for a simulated disk, which counts attempts instead
    /// of time.
    sleeps: bool,
    is_running: Mutex<Weak<()>>,
    first_failed_read: Once,
}

impl ShortageWait {
    pub(super) fn new(sleeps: bool) -> Self {
        Self {
            sleeps,
            is_running: Mutex::default(),
            first_failed_read: Once::new(),
        }
    }

    pub(super) fn enable(&self) -> ShortageWaitGuard {
        let is_running = Arc::new(());
        *self.is_running.lock() = Arc::downgrade(&is_running);
        ShortageWaitGuard {
            _is_running: is_running,
        }
    }

    /// Runs `operation`, and repeats it while it fails for lack of file descriptors or memory. If
    /// `waits_for_space` is set, it is also repeated while the disk is full.
    #[cfg_attr(feature = "mutations", without(ShortageFailsDirectory => operation()))]
    pub(super) fn run<R>(
        &self,
        waits_for_space: bool,
        mut operation: impl FnMut() -> io::Result<R>,
    ) -> io::Result<R> {
        let mut waited = Duration::ZERO;
        loop {
            match operation() {
                Err(error) if self.wait(&error, waits_for_space, waited) => waited += PAUSE,
                result => return result,
            }
        }
    }

    /// Pauses and returns `true` if the operation that failed with `error` is to be repeated.
    fn wait(&self, error: &io::Error, waits_for_space: bool, waited: Duration) -> bool {
        let limit = match self.is_running.lock().strong_count() {
            0 => BRIEF_WAIT,
            _ => MAX_WAIT,
        };
        let needs_space = waits_for_space && is_out_of_space(error);
        if waited >= limit || !(needs_space || is_shortage(error)) {
            return false;
        }
        if needs_space && self.sleeps {
            spare::release();
        }
        if waited == WARN_AFTER {
            tracing::warn!(cause = %error, "a disk operation waits for a shortage to end");
        }
        self.pause(PAUSE);
        true
    }

    /// Sleeps before a failed read is retried during startup, to let a transient error pass. A
    /// running log can retry unreadable bytes later, but recovery cannot. Only the first failed
    /// read sleeps, so that many bad blocks do not delay the startup.
    pub(super) fn pause_after_failed_read(&self) {
        self.first_failed_read.call_once(|| self.pause(BRIEF_WAIT));
    }

    /// Ends the effect of [`Self::pause_after_failed_read`].
    pub(super) fn finish_recovery(&self) {
        self.first_failed_read.call_once(|| {});
    }

    fn pause(&self, time: Duration) {
        if self.sleeps {
            std::thread::sleep(time);
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn an_operation_is_repeated_while_a_shortage_explains_its_failure() {
        // Each row is `(error, failures, is_running, waits_for_space, succeeds)`.
        // - The operation fails `failures` times with `error`, and would then succeed.
        // - `is_running` is false while the node is starting or stopping.
        // - `waits_for_space` says whether the operation is retried on a full disk.
        // - `succeeds` is the expected outcome.
        let rows = [
            (Errno::MFILE, 17_000, true, false, true),
            (Errno::MFILE, 19_000, true, false, false),
            (Errno::NFILE, 25, false, false, true),
            (Errno::NFILE, 100, false, false, false),
            (Errno::NOMEM, 100, true, true, true),
            (Errno::NOSPC, 100, true, true, true),
            (Errno::DQUOT, 100, true, true, true),
            (Errno::NOSPC, 1, true, false, false),
            (Errno::IO, 1, true, true, false),
        ];
        for row @ (error, failures, is_running, waits_for_space, succeeds) in rows {
            let wait = ShortageWait::new(false);
            let _guard = is_running.then(|| wait.enable());
            let mut failures = 0..failures;
            let operation = || failures.next().map_or(Ok(()), |_| Err(error.into()));
            let result = wait.run(waits_for_space, operation);
            assert_eq!(result.is_ok(), succeeds, "{row:?}");
        }
    }
}
