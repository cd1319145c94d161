//! Judges from a replica fetcher's connections whether its leader is reachable, and whether the
//! link to the leader is saturated.

use std::time::Duration;

use kuorum_transport::{Connection, Watch};
use tokio::time::Instant;

use super::STREAM_LANE;

/// How long Metadata requests wait for a new leader, after this broker loses its connection to the
/// old one. This is normally enough time for the controllers to fence a dead leader. The time is
/// limited because the leader may be healthy and unreachable only from this broker.
pub(super) const UNREACHABLE_WINDOW: Duration = Duration::from_secs(1);

/// How long a link counts as saturated after the last full or slow Fetch response. This is long
/// enough to cover the gap that a flush and a retry cause.
const SATURATION_WINDOW: Duration = Duration::from_secs(10);

/// A leader's reachability, judged by connection failures. Slow responses do not count, because a
/// slow disk or a saturated link can cause them.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// The connection that carried the last response.
    pub(super) last: Option<Watch>,
    /// The time at which the last response arrived.
    heard: Option<Instant>,
    /// The time at which connections started to break or be refused.
    lost: Option<Instant>,
    /// The time at which the last full or slow response arrived.
    pub(super) saturated: Option<Instant>,
    /// The response that the fetcher is waiting for on each of its connections. The last element is
    /// for the streaming connection.
    pub(super) in_flight: [Option<InFlight>; STREAM_LANE + 1],
}

/// A Fetch request whose response is incomplete.
#[derive(Debug)]
pub(super) struct InFlight {
    connection: Watch,
    sent: Instant,
    /// A response that is still arriving after this time is slow.
    due: Instant,
}

impl InFlight {
    pub(super) fn new(connection: &Connection, timeout: Duration) -> Self {
        let sent = Instant::now();
        Self {
            connection: connection.watch(),
            sent,
            due: sent + timeout,
        }
    }

    /// Returns when a part of the response last arrived.
    fn received(&self) -> Option<Instant> {
        self.connection.last_read().filter(|read| *read > self.sent)
    }
}

impl Reachability {
    pub(super) fn responded(&mut self, over: Option<&Connection>) {
        self.last = over.map(Connection::watch);
        self.heard = Some(Instant::now());
        self.lost = None;
    }

    pub(super) fn broke(&mut self) {
        self.lost.get_or_insert_with(Instant::now);
    }

    /// Returns when the leader became unreachable, if that was within `UNREACHABLE_WINDOW`.
    /// Inspects the connection directly instead of waiting for a fetch to fail, because clients may
    /// request metadata within a millisecond of the leader's crash.
    pub(super) fn recently_unreachable(&mut self) -> Option<Instant> {
        if self.last.as_ref().is_some_and(Watch::is_broken) {
            self.broke();
        }
        self.lost
            .filter(|since| since.elapsed() < UNREACHABLE_WINDOW)
    }

    /// Returns when a response, or a part of one, last arrived.
    pub(super) fn heard(&self) -> Option<Instant> {
        let parts = self.in_flight.iter().flatten().map(InFlight::received);
        parts.fold(self.heard, Option::max)
    }

    /// Whether a response has begun to arrive, and is incomplete.
    pub(super) fn is_receiving(&self) -> bool {
        let mut requests = self.in_flight.iter().flatten();
        requests.any(|request| request.received().is_some())
    }

    /// Whether the leader has lately had more records than this fetcher could take at once. A link
    /// that drops large packets never counts as saturated: its responses are small, or stop early.
    pub(super) fn is_saturated(&self) -> bool {
        let requests = self.in_flight.iter().flatten();
        let slow = requests.map(|request| request.received().filter(|read| *read > request.due));
        let latest = slow.fold(self.saturated, Option::max);
        latest.is_some_and(|at| at.elapsed() < SATURATION_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_response_that_keeps_arriving_shows_a_working_and_saturated_link() {
        // Columns: one character per second, where `x` means that part of a large response arrives;
        // then whether the leader counts as responding at the end, and whether the link counts as
        // saturated.
        for row @ (seconds, is_heard, is_saturated) in [
            (".....", false, false),
            ("x....", false, false),
            ("xxxxx", true, true),
            ("xxxxx....", false, true),
            ("xxx...........", false, false),
        ] {
            let (near, mut far) = tokio::io::duplex(64);
            let (from, to) = tokio::io::split(near);
            let connection = Connection::over(from, to, None);
            let mut reachability = Reachability::default();
            let request = InFlight::new(&connection, Duration::from_millis(1_500));
            reachability.in_flight[0] = Some(request);
            for second in seconds.chars() {
                sleep(Duration::from_millis(500)).await;
                if second == 'x' {
                    // The first bytes that the leader sends are the response's length prefix.
                    far.write_all(&1_000_000_i32.to_be_bytes()).await.unwrap();
                }
                sleep(Duration::from_millis(500)).await;
            }
            let silence = reachability.heard().map(|at| at.elapsed());
            let was_heard = silence.is_some_and(|silence| silence < Duration::from_secs(3));
            assert_eq!(was_heard, is_heard, "{row:?}");
            assert_eq!(reachability.is_saturated(), is_saturated, "{row:?}");
            assert_eq!(
                reachability.is_receiving(),
                seconds.contains('x'),
                "{row:?}"
            );
        }
    }
}
