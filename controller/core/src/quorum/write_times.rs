//! How long this controller's writes to its metadata directory take.

use std::time::Duration;

use kuorum_protocol::Monotonic;
use kuorum_rules::impairments::is_slow_disk;

/// How long the slowest write is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// The measured write times stay valid for this long after the latest write. The period is long,
/// because a quiet cluster rarely writes metadata and so rarely produces a new measurement.
const IDLE_MEMORY: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteTimes {
    /// When the latest write ended.
    pub ended: Monotonic,
    /// How long the latest write took.
    pub latest: Duration,
    slowest: (Duration, Monotonic),
    /// The durations of the five most recent writes, newest first. Unused slots are `None`.
    recent: [Option<Duration>; 5],
    /// The time at which the next call to `tick` is due. If the call comes later, the whole process
    /// was paused.
    next_tick: Option<Monotonic>,
    /// When the latest call to `tick` was due, and when it actually happened.
    last_delay: (Monotonic, Monotonic),
}

impl WriteTimes {
    pub fn record(&mut self, started: Monotonic, ended: Monotonic) {
        (self.latest, self.ended) = (ended.since(started), ended);
        self.recent.rotate_right(1);
        self.recent[0] = Some(self.latest);
        // Do not blame the disk for a pause of the whole process. A pause delays the periodic call
        // to `tick`, so subtract that delay from the write's duration. The delayed call may have
        // happened already (`last_delay`), or may still be outstanding (`next_tick`).
        let delays = [self.last_delay, (self.next_tick.unwrap_or(ended), ended)];
        let paused = delays.map(|(due, came)| came.min(ended).since(due.max(started)));
        let took = self.latest.saturating_sub(paused.into_iter().sum());
        if took >= self.slowest(ended) {
            self.slowest = (took, ended);
        }
    }

    /// Must be called every `interval`, so that a pause of the process is not blamed on the disk.
    pub fn tick(&mut self, now: Monotonic, interval: Duration) {
        let due = self.next_tick.replace(now + interval);
        self.last_delay = (due.unwrap_or(now), now);
    }

    /// Returns the duration of the fastest recent write. Taking the minimum keeps a single stall or
    /// large entry from making the disk look slow.
    ///
    /// If that duration suggests a slow disk, returns `None` until five writes have been measured.
    /// A short duration is returned from the first write on, so that a controller that has just
    /// restarted can be compared with the other controllers.
    pub fn fastest(&self, now: Monotonic) -> Option<Duration> {
        let fastest = self.recent.into_iter().flatten().min()?;
        let may_be_slow = is_slow_disk(fastest.as_millis() as u64, [0].into_iter());
        let is_conclusive = !may_be_slow || !self.recent.contains(&None);
        (is_conclusive && now.since(self.ended) < IDLE_MEMORY).then_some(fastest)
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

/// Returns advice for an operator whose metadata writes take `took_ms`: use a faster disk, or raise
/// the election timeout.
pub fn advice_for_slow_writes(took_ms: u64) -> String {
    format!(
        "give metadata.log.dir a faster disk, or set quorum.election.timeout.max.ms to at least {} \
         on every controller",
        (2 * took_ms).next_multiple_of(1000)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_is_not_a_slow_write() {
        let at = |ms| Monotonic(Duration::from_millis(ms));
        for (case, ticks, expected) in [
            ("a slow disk", &[0, 500, 1000, 1500, 2000][..], 1600),
            ("a pause, then the write ends", &[0], 100),
            ("a pause, then a tick", &[0, 1990], 110),
            ("before the first tick", &[], 1600),
        ] {
            let mut times = WriteTimes::default();
            for ms in ticks {
                times.tick(at(*ms), Duration::from_millis(500));
            }
            times.record(at(400), at(2000));
            assert_eq!(times.slowest(at(2000)).as_millis(), expected, "{case}");
        }
    }

    #[test]
    fn only_a_recent_series_of_slow_writes_counts() {
        for (writes, idle_s, expected) in [
            (&[150, 150, 150, 150][..], 0, None),
            (&[150, 2], 0, Some(2)),
            (&[2, 150, 900, 150, 150], 0, Some(2)),
            (&[2, 150, 900, 150, 150, 300], 599, Some(150)),
            (&[2, 150, 900, 150, 150, 300], 600, None),
        ] {
            let mut times = WriteTimes::default();
            for ms in writes {
                times.record(times.ended, times.ended + Duration::from_millis(*ms));
            }
            let found = times.fastest(times.ended + Duration::from_secs(idle_s));
            assert_eq!(found, expected.map(Duration::from_millis), "{writes:?}");
        }
    }
}
