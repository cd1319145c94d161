//! A history of the broker's recent client traffic, and of the moments at which it became a
//! partition's leader. The controllers collect it for the admin API's `/rates` and `/failovers`.
//!
//! Traffic is summed over fixed time intervals. No timer is used: an interval's total is added to
//! the history by the first call that counts or reads traffic after the interval has ended. Threads
//! count in separate shards, and lock the history only once per interval.
//!
//! Invariant: memory is bounded. The oldest history entries are dropped, and each report states the
//! time from which it is complete.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_metadata::rpc::activity::{
    ActivityCursor, ActivityEntry, ActivityReport, BROKER_INTERVAL_MS, TOPIC_INTERVAL_MS, Takeover,
    TrafficCounts,
};
use kuorum_protocol::{Timestamp, TopicId};
use kuorum_transport::Clock;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The maximum number of entries in the history of traffic and leader changes. It is enough for an
/// hour of continuous traffic on a few topics.
const MAX_ENTRIES: usize = 40_000;
/// How many entries one report holds.
const MAX_REPORTED: usize = 10_000;
const SHARDS: usize = 32;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// The index of the shard in which this thread counts.
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// Aligned so that no two shards share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<Option<Pending>>);

/// Traffic of the history's current interval that has not been added to it yet.
#[derive(Debug, Default)]
struct Pending {
    interval: i64,
    topics: BTreeMap<TopicId, TrafficCounts>,
}

/// The recent activity of this broker.
#[derive(Debug, Default)]
pub struct Activity {
    /// Locked before any shard.
    feed: Mutex<Feed>,
    shards: Box<[Shard; SHARDS]>,
    /// Notified when this broker becomes a partition's leader, and when the first client traffic of
    /// a new time interval is counted.
    pub changed: Notify,
}

impl Activity {
    /// Counts a client's traffic on a topic.
    pub fn count(&self, clock: &Clock, topic_id: TopicId, counts: TrafficCounts) {
        let shard = &self.shards[SHARD.with(|index| *index)].0;
        let current = start_of(clock.wall().0, BROKER_INTERVAL_MS);
        if let Some(pending) = &mut *shard.lock()
            && pending.interval == current
        {
            *pending.topics.entry(topic_id).or_default() += counts;
            return;
        }
        let is_first = {
            let (mut feed, now) = self.lock_feed(clock);
            let is_first = feed.count(now, topic_id, counts);
            shard.lock().get_or_insert_default().interval = feed.interval;
            is_first
        };
        if is_first {
            self.changed.notify_waiters();
        }
    }

    /// Adds a history entry saying that a replica on this broker has become its partition's leader,
    /// has made its first write as the new leader, or has begun or ceased to refuse writes.
    pub fn took_over(&self, clock: &Clock, takeover: Takeover) {
        {
            let (mut feed, now) = self.lock_feed(clock);
            feed.advance(now);
            feed.push(ActivityEntry::Takeover(takeover));
        }
        self.changed.notify_waiters();
    }

    /// Returns the entries in the history of traffic and leader changes that follow `cursor`. Also
    /// returns whether there has been traffic in the current time interval, whose total is not in
    /// the history yet.
    pub fn read(&self, clock: &Clock, cursor: ActivityCursor) -> (ActivityReport, bool) {
        let (mut feed, now) = self.lock_feed(clock);
        (feed.read(now, cursor), feed.total.is_some())
    }

    /// Locks the history and returns it with the time. If its interval has ended, the shards'
    /// traffic is added to that interval first.
    fn lock_feed(&self, clock: &Clock) -> (MutexGuard<'_, Feed>, Timestamp) {
        let mut feed = self.feed.lock();
        // Read the clock while holding the lock. A time read before taking the lock could fall in
        // an interval whose total another thread has already finalized.
        let now = clock.wall();
        if start_of(now.0, BROKER_INTERVAL_MS) != feed.interval {
            for pending in self.shards.iter().filter_map(|it| it.0.lock().take()) {
                for (topic_id, counts) in pending.topics {
                    feed.count(Timestamp(pending.interval), topic_id, counts);
                }
            }
        }
        (feed, now)
    }
}

#[derive(Debug, Default)]
struct Feed {
    /// When this broker process first used its history of traffic and leader changes. Readers also
    /// use this time to notice that the broker has restarted.
    started: Option<Timestamp>,
    /// The start of the current interval.
    interval: i64,
    /// The traffic in the current interval, if there was any.
    total: Option<TrafficCounts>,
    topics: BTreeMap<TopicId, TrafficCounts>,
    /// The history of traffic and leader changes. Each entry is stored with the start of the time
    /// interval in which it was added.
    entries: VecDeque<(i64, Stored)>,
    dropped: u64,
    /// The time from which the history is complete. Older entries were dropped to limit memory, and
    /// this is the end of the last time interval that lost an entry.
    dropped_until: i64,
}

/// A history entry. Most are an interval's total, which fits in a third of an entry's size.
#[derive(Debug)]
enum Stored {
    Total([u32; 4]),
    Other(Box<ActivityEntry>),
}

impl Stored {
    fn new(interval: i64, entry: ActivityEntry) -> Self {
        let ActivityEntry::Traffic { counts, .. } = entry else {
            return Self::Other(Box::new(entry));
        };
        let counts = [
            counts.records_in,
            counts.bytes_in,
            counts.bytes_out,
            counts.failed_writes,
        ];
        let total = Self::Total(counts.map(|count| count as u32));
        match total.entry(interval) == entry {
            true => total,
            false => Self::Other(Box::new(entry)),
        }
    }

    fn entry(&self, interval: i64) -> ActivityEntry {
        let [records_in, bytes_in, bytes_out, failed_writes] = match self {
            Self::Total(counts) => counts.map(u64::from),
            Self::Other(entry) => return **entry,
        };
        let counts = TrafficCounts {
            records_in,
            bytes_in,
            bytes_out,
            failed_writes,
        };
        ActivityEntry::Traffic {
            at: Timestamp(interval),
            topic_id: None,
            counts,
        }
    }
}

impl Feed {
    /// Adds traffic to the current interval, and returns whether it is the interval's first
    /// traffic.
    fn count(&mut self, now: Timestamp, topic_id: TopicId, counts: TrafficCounts) -> bool {
        self.advance(now);
        let is_first = self.total.is_none();
        *self.total.get_or_insert_default() += counts;
        *self.topics.entry(topic_id).or_default() += counts;
        is_first
    }

    /// Finalizes the traffic totals of the time intervals that do not contain `now`. These are
    /// usually in the past, but can be in the future if the clock was set back.
    fn advance(&mut self, now: Timestamp) {
        self.started.get_or_insert(now);
        let (ended, current) = (self.interval, start_of(now.0, BROKER_INTERVAL_MS));
        if current == ended {
            return;
        }
        if let Some(counts) = self.total.take() {
            let (at, topic_id) = (Timestamp(ended), None);
            self.push(ActivityEntry::Traffic {
                at,
                topic_id,
                counts,
            });
        }
        let at = Timestamp(start_of(ended, TOPIC_INTERVAL_MS));
        if at.0 != start_of(current, TOPIC_INTERVAL_MS) {
            for (topic_id, counts) in std::mem::take(&mut self.topics) {
                let topic_id = Some(topic_id);
                self.push(ActivityEntry::Traffic {
                    at,
                    topic_id,
                    counts,
                });
            }
        }
        self.interval = current;
    }

    fn push(&mut self, entry: ActivityEntry) {
        if self.entries.len() == MAX_ENTRIES
            && let Some((added, _)) = self.entries.pop_front()
        {
            self.dropped += 1;
            self.dropped_until = added + BROKER_INTERVAL_MS;
        }
        self.entries
            .push_back((self.interval, Stored::new(self.interval, entry)));
    }

    fn read(&mut self, now: Timestamp, cursor: ActivityCursor) -> ActivityReport {
        self.advance(now);
        let process = self.started.unwrap_or(now).0;
        let first = match cursor.process == process {
            true => (cursor.next.saturating_sub(self.dropped) as usize).min(self.entries.len()),
            false => 0,
        };
        let end = self.entries.len().min(first + MAX_REPORTED);
        ActivityReport {
            entries: self
                .entries
                .range(first..end)
                .map(|(added, stored)| stored.entry(*added))
                .collect(),
            cursor: ActivityCursor {
                process,
                next: self.dropped + end as u64,
            },
            since: Timestamp(start_of(process, BROKER_INTERVAL_MS).max(self.dropped_until)),
            until: Timestamp(
                self.entries
                    .get(end)
                    .map_or(self.interval, |(added, _)| *added),
            ),
        }
    }
}

fn start_of(time: i64, interval: i64) -> i64 {
    time - time.rem_euclid(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(feed: &mut Feed, at: i64, records_in: u64) {
        let counts = TrafficCounts {
            records_in,
            ..TrafficCounts::default()
        };
        feed.count(Timestamp(at), TopicId::ZERO, counts);
    }

    /// Returns the time of each traffic entry, whether it is for a single topic rather than the
    /// total, and its number of produced records.
    fn traffic(report: &ActivityReport) -> Vec<(i64, bool, u64)> {
        let entries = report.entries.iter().filter_map(|entry| match entry {
            ActivityEntry::Traffic {
                at,
                topic_id,
                counts,
            } => Some((at.0, topic_id.is_some(), counts.records_in)),
            ActivityEntry::Takeover(_) => None,
        });
        entries.collect()
    }

    #[test]
    fn an_interval_is_reported_once_after_its_end() {
        let mut feed = Feed::default();
        for (at, records) in [(10_010, 1), (10_099, 2), (10_350, 4)] {
            write(&mut feed, at, records);
        }
        let first = feed.read(Timestamp(10_399), ActivityCursor::default());
        assert_eq!(traffic(&first), [(10_000, false, 3)]);
        assert_eq!((first.since.0, first.until.0), (10_000, 10_300));
        let second = feed.read(Timestamp(15_000), first.cursor);
        assert_eq!(traffic(&second), [(10_300, false, 4), (10_000, true, 7)]);
        assert_eq!(feed.read(Timestamp(99_000), second.cursor).entries, []);

        let other = ActivityCursor {
            process: 1,
            next: 2,
        };
        assert_eq!(
            feed.read(Timestamp(99_000), other).entries.len(),
            3,
            "the broker has restarted"
        );
    }

    #[test]
    fn traffic_from_many_threads_is_reported_exactly_once() {
        let (activity, clock) = (Activity::default(), Clock::seeded(1));
        let counts = TrafficCounts {
            records_in: 1,
            ..TrafficCounts::default()
        };
        std::thread::scope(|scope| {
            for _ in 0..40 {
                scope.spawn(|| {
                    for _ in 0..500 {
                        activity.count(&clock, TopicId::ZERO, counts);
                        clock.move_wall(1);
                    }
                });
            }
        });
        clock.move_wall(TOPIC_INTERVAL_MS);
        let (report, has_traffic) = activity.read(&clock, ActivityCursor::default());
        assert!(!has_traffic);
        for of_topic in [false, true] {
            let mut entries = traffic(&report);
            entries.retain(|entry| entry.1 == of_topic);
            assert!(entries.is_sorted_by(|a, b| a.0 < b.0), "{entries:?}");
            assert_eq!(entries.iter().map(|entry| entry.2).sum::<u64>(), 20_000);
        }
    }

    #[test]
    fn totals_are_stored_compactly_unless_they_are_too_large() {
        for (bytes_in, is_compact) in [(7, true), (1 << 32, false)] {
            let counts = TrafficCounts {
                bytes_in,
                ..TrafficCounts::default()
            };
            let entry = ActivityEntry::Traffic {
                at: Timestamp(100),
                topic_id: None,
                counts,
            };
            let stored = Stored::new(100, entry);
            assert_eq!(matches!(stored, Stored::Total(_)), is_compact);
            assert_eq!(stored.entry(100), entry);
        }
    }

    #[test]
    fn old_entries_are_dropped_and_a_long_feed_is_read_in_parts() {
        let mut feed = Feed::default();
        let end = 50_000 * BROKER_INTERVAL_MS;
        for at in (0..end).step_by(BROKER_INTERVAL_MS as usize) {
            write(&mut feed, at, 1);
        }
        let (mut report, mut intervals) = (ActivityReport::default(), 0);
        while report.until.0 < end {
            report = feed.read(Timestamp(end), report.cursor);
            intervals += traffic(&report)
                .iter()
                .filter(|(_, of_topic, _)| !of_topic)
                .count() as i64;
            assert_eq!(
                intervals * BROKER_INTERVAL_MS,
                report.until.0 - report.since.0
            );
        }
        assert_eq!(feed.entries.len(), MAX_ENTRIES);
        assert!(intervals > 36_000, "an hour is kept");
    }
}
