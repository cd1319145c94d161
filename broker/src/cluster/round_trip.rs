//! Estimates the network's round trip to another node, for the timers that must allow for it.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent requests whose durations are kept.
const SAMPLES: usize = 8;
/// The largest estimate. Longer requests are more likely to show a fault than a distance.
const MAX: Duration = Duration::from_millis(200);
/// The round trips that a heartbeat may need beyond its own: two to open a TLS connection, and two
/// while the controllers commit earlier decisions.
const HEARTBEAT_EXTRA_ROUND_TRIPS: u32 = 4;

/// The durations of the latest requests to one node.
#[derive(Debug, Default)]
pub(crate) struct RoundTrip {
    samples: VecDeque<Duration>,
}

impl RoundTrip {
    /// Records that a request was answered after `took`.
    pub(crate) fn record(&mut self, took: Duration) {
        self.samples.truncate(SAMPLES - 1);
        self.samples.push_front(took.min(MAX));
    }

    /// Returns the duration of the fastest recent request, which waited least for anything but the
    /// network.
    pub(crate) fn estimate(&self) -> Option<Duration> {
        self.samples.iter().copied().min()
    }

    /// Returns how long to wait for a heartbeat's reply. On a short link that is about one
    /// interval, which leaves time for two more attempts before the session expires.
    pub(super) fn heartbeat_timeout(&self, interval: Duration) -> Duration {
        interval + HEARTBEAT_EXTRA_ROUND_TRIPS * self.estimate().unwrap_or(MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeats_timeout_follows_the_fastest_recent_reply() {
        let ms = Duration::from_millis;
        // Each row has the durations of the replies, and the timeout, in milliseconds.
        let rows: [(&str, &[u64], u64); 6] = [
            ("no reply yet", &[], 1_300),
            ("a short link", &[1], 504),
            ("a short link with slow commits", &[1, 400, 400], 504),
            ("a long link", &[450, 150, 300], 1_100),
            ("a slow controller", &[450; 8], 1_300),
            ("a new route", &[1, 60, 60, 60, 60, 60, 60, 60, 60], 740),
        ];
        for (name, replies, timeout) in rows {
            let mut round_trip = RoundTrip::default();
            replies.iter().for_each(|it| round_trip.record(ms(*it)));
            assert_eq!(round_trip.heartbeat_timeout(ms(500)), ms(timeout), "{name}");
        }
    }
}
