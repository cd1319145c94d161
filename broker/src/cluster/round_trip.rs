//! Estimates the network round trip time to another node, so that timeouts can be longer for
//! distant nodes.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent requests whose durations are kept.
const SAMPLES: usize = 8;
/// The upper limit of the estimate. A request that takes longer was more likely delayed by a fault
/// than by the distance to the node.
const MAX: Duration = Duration::from_millis(200);
/// How many extra round trips a heartbeat's timeout allows for: two to open a TLS connection, and
/// two for the controllers to commit earlier metadata changes.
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

    /// Returns the estimated round trip time, which is the duration of the fastest recent request.
    /// That request was the least delayed by other causes, such as load or slow disks.
    pub(crate) fn estimate(&self) -> Option<Duration> {
        self.samples.iter().copied().min()
    }

    /// Returns how long to wait for a heartbeat's reply. If the controller is nearby, the timeout
    /// is about one heartbeat `interval`, which leaves time for two more attempts before the
    /// broker's session expires.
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
        // Columns: the case's name, how long each earlier request took, and the expected heartbeat
        // timeout. Times are in milliseconds.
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
