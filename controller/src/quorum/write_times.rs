//! How long this controller's writes to its metadata directory take.

use std::time::Duration;

use kuorum_protocol::Monotonic;

/// How long the slowest write is remembered.
const MEMORY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteTimes {
    /// When the latest write ended.
    pub ended: Monotonic,
    /// How long the latest write took.
    pub latest: Duration,
    slowest: (Duration, Monotonic),
}

impl WriteTimes {
    pub fn record(&mut self, started: Monotonic, ended: Monotonic) {
        (self.latest, self.ended) = (ended.since(started), ended);
        if self.latest >= self.slowest(ended) {
            self.slowest = (self.latest, ended);
        }
    }

    pub fn slowest(&self, now: Monotonic) -> Duration {
        let (took, at) = self.slowest;
        if now.since(at) < MEMORY {
            took
        } else {
            Duration::ZERO
        }
    }
}

/// Names the setting with which a quorum tolerates writes of this duration.
pub fn advice_for_slow_writes(took_ms: u64) -> String {
    format!(
        "give metadata.log.dir a faster disk, or set quorum.election.timeout.max.ms to at least {} \
         on every controller",
        (2 * took_ms).next_multiple_of(1000)
    )
}
