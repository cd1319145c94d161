//! The leader's flow control for streamed replication. The leader sends Fetch responses ("frames")
//! without waiting for requests, and the follower sends progress reports that say what it has
//! stored. This module tracks what has been sent to one fetcher, and decides whether to send more.
//!
//! Invariant: a partition's cursor (the next offset to send) only says where to read next. The
//! leader takes the follower's progress from the progress reports alone.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, Offset};

/// The bandwidth that the send window is sized for, in bytes per second. It is 10 Gbit/s, about the
/// most that one TCP connection carries.
const LINK_RATE: f64 = 1.25e9;

/// Returns the size of the send window: how many bytes the leader may send beyond those that the
/// follower has reported as stored. With a short round trip, the size is little more than
/// `partition_max_bytes`, because more unflushed data would only make the follower's syncs longer.
#[must_use]
pub fn window_bytes(
    round_trip: Duration,
    partition_max_bytes: usize,
    response_max_bytes: usize,
) -> usize {
    let on_the_link = (round_trip.as_secs_f64() * LINK_RATE) as usize;
    let wanted = partition_max_bytes.saturating_add(on_the_link);
    wanted.min(response_max_bytes.saturating_mul(2)).max(1)
}

/// Identifies a partition's replication stream. The id changes with the leader epoch, and whenever
/// the follower truncates its log or rejects a streamed response. The follower ignores streamed
/// responses that do not have the current id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamId {
    pub leader_epoch: LeaderEpoch,
    /// The follower's [generation](crate::Ticket::generation).
    pub generation: u64,
}

/// A streaming follower's progress report for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    pub stream: StreamId,
    /// The follower has stored all records before this offset. A new stream starts here.
    pub stored_end: Offset,
    /// Whether the leader may send more records before the follower has reported the previous ones
    /// as stored. A follower that must be slowed down turns this off. It can then limit the
    /// leader's rate by delaying its progress reports.
    pub is_pipelined: bool,
}

/// How a follower's progress report relates to the partition's replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reported {
    /// The report starts a new stream.
    Started,
    /// The report belongs to the running stream. `cursor` is the next offset to send.
    Running { cursor: Offset },
    /// The leader has ended the report's stream, so the report must be ignored.
    Ended,
}

/// The send window of one connection to a follower. For each partition, identified by `K`, it
/// tracks the next offset to send and the bytes that the follower has not yet reported as stored.
///
/// Even if the window is full, the leader may send one more response for a partition that has
/// nothing in flight, as it would for an ordinary fetch. So a partition on a stalled disk cannot
/// block the others by filling the window.
#[derive(Debug)]
pub struct Window<K> {
    limit: usize,
    in_flight: usize,
    streams: BTreeMap<K, Stream>,
}

#[derive(Debug)]
struct Stream {
    id: StreamId,
    /// The next offset to send, or `None` once the leader has ended the stream.
    cursor: Option<Offset>,
    is_pipelined: bool,
    /// The end offset and the size in bytes of each response that was sent for this partition, and
    /// that the follower has not yet reported as stored.
    unreported: VecDeque<(Offset, usize)>,
    /// Whether a response for this partition, even one without records, has been sent since the
    /// follower's last progress report for it.
    awaits_report: bool,
}

impl<K: Ord> Window<K> {
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            in_flight: 0,
            streams: BTreeMap::new(),
        }
    }

    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Returns the bytes that have been sent and not reported as stored.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Handles a follower's progress report. The records that the follower has stored no longer
    /// count as in flight. If the report has a new stream id, a new stream starts instead.
    pub fn on_report(&mut self, partition: K, report: Report) -> Reported {
        let known = self.streams.get_mut(&partition);
        let Some(stream) = known.filter(|stream| stream.id == report.stream) else {
            self.forget(&partition);
            let stream = Stream {
                id: report.stream,
                cursor: Some(report.stored_end),
                is_pipelined: report.is_pipelined,
                unreported: VecDeque::new(),
                awaits_report: false,
            };
            self.streams.insert(partition, stream);
            return Reported::Started;
        };
        (stream.is_pipelined, stream.awaits_report) = (report.is_pipelined, false);
        let is_stored = |(end, _): &mut (Offset, usize)| *end <= report.stored_end;
        while let Some((_, bytes)) = stream.unreported.pop_front_if(is_stored) {
            self.in_flight -= bytes;
        }
        stream
            .cursor
            .map_or(Reported::Ended, |cursor| Reported::Running { cursor })
    }

    /// Returns the partition's stream id and the next offset to send. Returns `None` if the stream
    /// has ended, or if nothing may be sent until the follower's next progress report.
    #[must_use]
    pub fn next(&self, partition: &K) -> Option<(StreamId, Offset)> {
        let stream = self.streams.get(partition)?;
        let has_room = stream.is_pipelined && self.in_flight < self.limit;
        let cursor = stream.cursor?;
        let is_reported = stream.unreported.is_empty() && !stream.awaits_report;
        (is_reported || has_room).then_some((stream.id, cursor))
    }

    /// Records that the leader has sent `bytes` of the partition's records, up to offset `end`.
    pub fn on_sent(&mut self, partition: &K, end: Offset, bytes: usize) {
        let Some(stream) = self.streams.get_mut(partition) else {
            return;
        };
        stream.awaits_report = true;
        if bytes > 0 {
            stream.cursor = Some(end);
            stream.unreported.push_back((end, bytes));
            self.in_flight += bytes;
        }
    }

    /// Ends the partition's stream after an error. The stream's id is remembered, so that progress
    /// reports that are still in transit are not mistaken for the start of a new stream.
    pub fn end(&mut self, partition: &K) {
        if let Some(stream) = self.streams.get_mut(partition) {
            stream.cursor = None;
            let unreported = stream.unreported.drain(..);
            self.in_flight -= unreported.map(|(_, bytes)| bytes).sum::<usize>();
        }
    }

    /// Drops the stream of a partition that the follower no longer wants on this connection.
    pub fn forget(&mut self, partition: &K) {
        self.end(partition);
        self.streams.remove(partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An event for partition `a` or `b`, whose records have 10 bytes each.
    #[derive(Clone, Copy, Debug)]
    enum Event {
        /// The follower reports its progress. The fields are the partition, the stream's
        /// generation, and the end offset of the stored records.
        Stored(char, u64, i64),
        /// Like `Stored`, but from a throttled follower, which turns `is_pipelined` off.
        Throttled(char, u64, i64),
        /// The leader sends the partition's records up to this offset.
        Sent(char, i64),
        End(char),
        Forget(char),
    }

    fn apply(window: &mut Window<char>, event: Event) {
        match event {
            Event::Stored(partition, generation, end)
            | Event::Throttled(partition, generation, end) => {
                let report = Report {
                    stream: StreamId {
                        leader_epoch: LeaderEpoch(3),
                        generation,
                    },
                    stored_end: Offset(end),
                    is_pipelined: matches!(event, Event::Stored(..)),
                };
                window.on_report(partition, report);
            }
            Event::Sent(partition, end) => {
                let (_, cursor) = window.next(&partition).expect("the window is open");
                window.on_sent(&partition, Offset(end), 10 * (end - cursor.0) as usize);
            }
            Event::End(partition) => window.end(&partition),
            Event::Forget(partition) => window.forget(&partition),
        }
    }

    #[test]
    fn what_the_leader_may_send_next() {
        use Event::{End, Forget, Sent, Stored, Throttled};
        // Both partitions start at offset 0, and the send window is 100 bytes. Columns: the case's
        // name, the events, the expected next offsets to send for `a` and `b` (`None` if nothing
        // may be sent), and the expected bytes in flight.
        type Row = (&'static str, &'static [Event], [Option<i64>; 2], usize);
        #[rustfmt::skip]
        let rows: &[Row] = &[
            ("no report is awaited", &[Sent('a', 2), Sent('a', 5)], [Some(5), Some(0)], 50),
            ("a full window", &[Sent('a', 9), Sent('b', 1)], [None, None], 100),
            ("nothing of b in flight", &[Sent('a', 30)], [None, Some(0)], 300),
            ("a report frees frames", &[Sent('a', 4), Sent('a', 12), Stored('a', 1, 4)], [Some(12), Some(0)], 80),
            ("half a frame is stored", &[Sent('a', 12), Stored('a', 1, 6)], [None, Some(0)], 120),
            ("a late report", &[Sent('a', 4), Stored('a', 1, 4), Stored('a', 1, 0)], [Some(4), Some(0)], 0),
            ("throttled", &[Throttled('a', 1, 0), Sent('a', 1)], [None, Some(0)], 10),
            ("throttled, and sent no records", &[Throttled('a', 1, 0), Sent('a', 0)], [None, Some(0)], 0),
            ("throttled and reported", &[Sent('a', 1), Throttled('a', 1, 1)], [Some(1), Some(0)], 0),
            ("a new stream", &[Sent('a', 12), Stored('a', 2, 3)], [Some(3), Some(0)], 0),
            ("an ended stream", &[Sent('a', 12), End('a'), Stored('a', 1, 12)], [None, Some(0)], 0),
            ("a stream after it", &[End('a'), Stored('a', 2, 7)], [Some(7), Some(0)], 0),
            ("forgotten, then wanted", &[Sent('a', 12), Forget('a'), Stored('a', 1, 5)], [Some(5), Some(0)], 0),
        ];
        for (name, events, next, in_flight) in rows {
            let mut window = Window::new(100);
            for event in [Stored('a', 1, 0), Stored('b', 1, 0)].iter().chain(*events) {
                apply(&mut window, *event);
            }
            let found = ['a', 'b'].map(|partition| window.next(&partition).map(|next| next.1.0));
            assert_eq!((found, window.in_flight()), (*next, *in_flight), "{name}");
        }
    }

    #[test]
    fn the_window_grows_with_the_round_trip_up_to_two_responses() {
        for row @ (micros, response_max_bytes, expected) in [
            (0, 10_000_000, 1_000_000),
            (2_000, 10_000_000, 3_500_000),
            (60_000, 10_000_000, 20_000_000),
            (60_000, 64_000, 128_000),
            (0, 0, 1),
        ] {
            let window = window_bytes(Duration::from_micros(micros), 1_000_000, response_max_bytes);
            assert_eq!(window, expected, "{row:?}");
        }
    }
}
