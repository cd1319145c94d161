//! Decides which job a cleaner thread takes next, and with how much memory. Does no I/O.
//!
//! The regular threads take jobs in the order of their arrival. One more thread takes only internal
//! topics, wherever they are in the queue, because a round of a large topic can last for hours.
//!
//! Invariant: a log is waiting or running at most once.

use std::collections::{BTreeSet, VecDeque};

use kuorum_partition::replica_set::Key;
use kuorum_protocol::DirectoryId;

/// The most regular threads. They come from the runtime's blocking pool, which others need too.
const MAX_THREADS: usize = 64;
/// The thread for internal topics gets 1 divided by this number of the buffer. A key map's size is
/// 25 bytes times a power of two, so the default buffer has a fifth to spare.
const INTERNAL_SHARE: usize = 5;

/// A log that is due for compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DueLog {
    pub(super) key: Key,
    pub(super) directory: DirectoryId,
    pub(super) is_internal: bool,
    /// The free space that its compaction needs.
    pub(super) copy_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// One round of a log's compaction.
    Compact(DueLog),
    /// Reading old segments, to learn when their tombstones expire.
    ScanHorizons,
}

impl Job {
    fn log(&self) -> Option<&DueLog> {
        match self {
            Self::Compact(log) => Some(log),
            Self::ScanHorizons => None,
        }
    }
}

/// What the cleaner's threads share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// `log.cleaner.threads`
    pub(super) threads: usize,
    /// `log.cleaner.dedupe.buffer.size`
    pub(super) keys_bytes: usize,
    /// Whether only one job may run at a time, even if the other is for an internal topic.
    pub(super) is_serial: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Thread {
    Regular,
    Internal,
}

/// A job that a thread has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Running {
    pub(super) job: Job,
    /// Its share of the buffer.
    pub(super) keys_bytes: usize,
    thread: Thread,
    /// Whether its disk lacked room for its copy beside those of the other jobs.
    is_short_of_space: bool,
}

/// The cleaner's waiting and running jobs.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    waiting: VecDeque<Job>,
    running: Vec<Running>,
    /// The logs of the waiting and running jobs.
    logs: BTreeSet<Key>,
}

impl Schedule {
    /// Returns the logs that are waiting or being compacted.
    pub(super) fn logs(&self) -> &BTreeSet<Key> {
        &self.logs
    }

    /// Queues `job`, unless it is already waiting or running.
    pub(super) fn add(&mut self, job: Job) {
        let is_new = match job.log() {
            Some(log) => self.logs.insert(log.key),
            None => !self.waiting.contains(&job) && self.running.iter().all(|it| it.job != job),
        };
        if is_new {
            self.waiting.push_back(job);
        }
    }

    /// Drops the jobs that have not started.
    pub(super) fn clear_waiting(&mut self) {
        for log in self.waiting.drain(..).filter_map(|job| job.log().copied()) {
            self.logs.remove(&log.key);
        }
    }

    /// Returns the next job that may start, and counts it as running. `has_room` says whether a
    /// log's disk can take a number of bytes without touching its reserve.
    #[must_use]
    pub(super) fn start(
        &mut self,
        limits: Limits,
        has_room: impl Fn(&DueLog, u64) -> bool,
    ) -> Option<Running> {
        if limits.is_serial && !self.running.is_empty() {
            return None;
        }
        let admit = |thread| {
            let keys_bytes = self.free_share(thread, limits)?;
            let suits = |job: &Job| match thread {
                Thread::Regular => true,
                Thread::Internal => job.log().is_some_and(|log| log.is_internal),
            };
            // No job overtakes one that waits for disk space, which could otherwise wait for ever.
            let place = self.waiting.iter().position(suits)?;
            let job = self.waiting[place];
            let is_short_of_space = match job.log() {
                Some(log) => self.space_for(log, &has_room)?,
                None => false,
            };
            let running = Running {
                job,
                keys_bytes,
                thread,
                is_short_of_space,
            };
            Some((place, running))
        };
        let (place, running) = admit(Thread::Internal).or_else(|| admit(Thread::Regular))?;
        self.waiting.remove(place);
        self.running.push(running);
        Some(running)
    }

    pub(super) fn finish(&mut self, job: Job) {
        self.running.retain(|running| running.job != job);
        if let Some(log) = job.log() {
            self.logs.remove(&log.key);
        }
    }

    /// Returns the share of the buffer for a thread of this kind, if both are free.
    fn free_share(&self, thread: Thread, limits: Limits) -> Option<usize> {
        let internal_bytes = limits.keys_bytes / INTERNAL_SHARE;
        let (threads, bytes) = match thread {
            Thread::Internal => (1, internal_bytes),
            Thread::Regular => (
                limits.threads.clamp(1, MAX_THREADS),
                limits.keys_bytes - internal_bytes,
            ),
        };
        let busy = || self.running.iter().filter(|it| it.thread == thread);
        // After a change of the settings, running jobs may hold larger shares than new jobs get.
        let used = busy().fold(0, |sum, running| running.keys_bytes.saturating_add(sum));
        let share = bytes / threads;
        (busy().count() < threads && used <= bytes - share).then_some(share)
    }

    /// Returns whether the compaction of `log` would be short of space, or `None` if it must wait.
    ///
    /// A job that is short of space starts only if it is alone in its directory and no other job is
    /// short of space. The copies in all directories count, because directories may share a disk.
    fn space_for(&self, log: &DueLog, has_room: impl Fn(&DueLog, u64) -> bool) -> Option<bool> {
        let others = || self.running.iter().filter_map(|running| running.job.log());
        let copies: u64 = others().chain([log]).map(|log| log.copy_bytes).sum();
        if has_room(log, copies) {
            return Some(false);
        }
        let is_alone = others().all(|other| other.directory != log.directory)
            && !self.running.iter().any(|running| running.is_short_of_space);
        is_alone.then_some(true)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::TopicId;
    use uuid::Uuid;

    use super::*;

    /// `s` is the scan and `i` an internal topic. Capitals are logs in a second directory.
    fn job(name: char) -> Job {
        match name {
            's' => Job::ScanHorizons,
            _ => Job::Compact(DueLog {
                key: (TopicId::ZERO, name as i32),
                directory: DirectoryId(Uuid::from_u128(name.is_uppercase().into())),
                is_internal: name == 'i',
                copy_bytes: 10,
            }),
        }
    }

    fn limits(threads: usize) -> Limits {
        Limits {
            threads,
            keys_bytes: 100,
            is_serial: false,
        }
    }

    /// Adds the jobs `names`, and describes the jobs that start with their shares of the buffer.
    fn start(schedule: &mut Schedule, names: &str, limits: Limits, room: [u64; 2]) -> String {
        names.chars().for_each(|name| schedule.add(job(name)));
        let has_room = |log: &DueLog, bytes| bytes <= room[log.directory.0.as_u128() as usize];
        let started = std::iter::from_fn(|| schedule.start(limits, has_room));
        let described = started.map(|running| {
            let name = running.job.log().map_or(b's', |log| log.key.1 as u8);
            format!("{}{}", char::from(name), running.keys_bytes)
        });
        described.collect::<Vec<_>>().join(" ")
    }

    #[test]
    #[rustfmt::skip] // Keeps the table's layout.
    fn threads_share_the_buffer_and_the_disks() {
        // Each row is `(name, threads, room in each directory, first jobs, later jobs, started)`.
        let rows = [
            ("one thread",                        1, [99, 99], "ab",  "",  "a80|"),
            ("0 still cleans",                    0, [99, 99], "ab",  "",  "a80|"),
            ("four threads",                      4, [99, 99], "abc", "de", "a20 b20 c20|d20"),
            ("a log is taken once",               4, [99, 99], "aas", "as", "a20 s20|"),
            ("an internal topic does not wait",   1, [99, 99], "abs", "i", "a80|i20"),
            ("room for two copies",               4, [29, 99], "abc", "i", "a20 b20|"),
            ("a full disk",                       4, [0, 99],  "ab",  "i", "a20|"),
            ("internal topics first on it",       4, [0, 99],  "abi", "",  "i20|"),
            ("another disk has room",             4, [0, 99],  "aAB", "",  "a20 A20 B20|"),
            ("two full disks may be one",         4, [0, 0],   "aA",  "",  "a20|"),
            ("no overtaking a wait for space",    4, [0, 99],  "abA", "",  "a20|"),
        ];
        for (name, threads, room, first, later, expected) in rows {
            let mut schedule = Schedule::default();
            let started = [first, later].map(|names| start(&mut schedule, names, limits(threads), room));
            assert_eq!(started.join("|"), expected, "{name}");
        }
    }

    #[test]
    fn logs_take_turns_and_a_changed_number_of_threads_keeps_within_the_buffer() {
        let mut schedule = Schedule::default();
        for (finished, added, threads, started) in [
            ("", "abcd", 1, "a80"),
            ("", "", 2, ""),
            ("a", "a", 2, "b40 c40"),
            ("b", "", 1, ""),
            ("c", "", 1, "d80"),
            ("d", "", 1, "a80"),
        ] {
            finished.chars().for_each(|name| schedule.finish(job(name)));
            let found = start(&mut schedule, added, limits(threads), [99; 2]);
            assert_eq!(found, started, "after {finished}");
        }
    }

    #[test]
    fn the_threads_are_capped_and_a_simulation_has_one() {
        let names: String = ('\u{100}'..'\u{150}').collect();
        for (is_serial, threads) in [(false, MAX_THREADS + 1), (true, 1)] {
            let limits = Limits {
                is_serial,
                ..limits(usize::MAX)
            };
            let mut schedule = Schedule::default();
            start(&mut schedule, &format!("i{names}"), limits, [u64::MAX; 2]);
            assert_eq!(schedule.running.len(), threads);
            schedule.clear_waiting();
            assert_eq!(schedule.logs().len(), threads);
        }
    }
}
