//! A share-partition with a log and a stored state in memory.
//!
//! A log is written as one letter for each record's key, with spaces between batches. `.` is a
//! compacted record, and `#` is a marker or an aborted record. A fetch's result is written as
//! ranges, with the delivery count after an `x` unless it is 1.

mod failing_workers;
mod ordered;
mod unordered;

use std::time::Duration;

use kuorum_protocol::{LeaderEpoch, Now, Offset};

use super::*;
use crate::share::settings::OnFailure;
use crate::share::state::{Cause, StoredState};

const ACCEPT: i8 = Acknowledgement::ACCEPT;
const RELEASE: i8 = Acknowledgement::RELEASE;
const REJECT: i8 = Acknowledgement::REJECT;
const RENEW: i8 = Acknowledgement::RENEW;
const LOCK_MS: u64 = 30_000;

struct Queue {
    log: String,
    epoch: LeaderEpoch,
    stored: StoredState,
    partition: SharePartition,
    now: Now,
    limits: FetchLimits,
    members: usize,
    isolation: Isolation,
    reads: usize,
}

fn position(epoch: LeaderEpoch, data_epoch_end: i64) -> LogPosition {
    LogPosition {
        leader_epoch: epoch,
        epoch_starts: (0..=epoch.0)
            .map(|it| {
                (
                    LeaderEpoch(it),
                    Offset(if it == 0 { 0 } else { data_epoch_end }),
                )
            })
            .collect(),
        data_epoch_end: Offset(data_epoch_end),
        initial_offset: Offset::ZERO,
    }
}

fn not_held(offset: i64) -> Result<Ticket, AcknowledgeError> {
    Err(AcknowledgeError::NotHeld(Offset(offset)))
}

impl Queue {
    fn new(log: &str, adjust: impl FnOnce(&mut ShareSettings)) -> Self {
        let mut settings = ShareSettings::default();
        adjust(&mut settings);
        let (epoch, now) = (LeaderEpoch(0), Now::default());
        let stored = StoredState::new(Offset::UNKNOWN);
        Self {
            log: log.to_owned(),
            epoch,
            partition: SharePartition::load(&stored, position(epoch, 0), settings, now),
            stored,
            now,
            limits: FetchLimits {
                max_records: 500,
                batch_size: 500,
                record_limit: true,
            },
            members: 1,
            isolation: Isolation::Poll,
            reads: 0,
        }
    }

    fn ordered(log: &str, adjust: impl FnOnce(&mut ShareSettings)) -> Self {
        Self::new(log, |settings| {
            settings.ordering = Ordering::Key;
            adjust(settings);
        })
    }

    fn log_end(&self) -> i64 {
        self.log.bytes().filter(|key| *key != b' ').count() as i64
    }

    fn commit(&mut self) {
        if let Some(update) = self.partition.take_write() {
            let ranges = &update.ranges;
            assert!(ranges.windows(2).all(|pair| pair[0].last < pair[1].first));
            self.stored.apply(&update);
            self.partition.written();
        }
    }

    fn fail_over(&mut self) {
        self.elect(self.log_end());
    }

    /// Elects a leader whose log agrees with the last leader's below `common_end`.
    fn elect(&mut self, common_end: i64) {
        self.epoch = self.epoch.next();
        let settings = self.partition.settings().clone();
        self.partition = SharePartition::load(
            &self.stored,
            position(self.epoch, common_end),
            settings,
            self.now,
        );
    }

    fn wait(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        self.partition.tick(self.now);
        self.commit();
    }

    /// Reads the log to its end if the partition asks for it, and acquires what is there.
    fn acquire(&mut self, member: &str, max_records: usize) -> Acquired {
        self.partition.fetch_started(member);
        let mut end = 0_i64;
        let mut parsed = Vec::new();
        for text in self.log.split(' ') {
            let records = (end..).zip(text.bytes()).filter(|(_, key)| *key != b'.');
            let keys: Vec<_> = records
                .map(|(at, key)| (Offset(at), u128::from(key)))
                .collect();
            parsed.push((end, text, keys));
            end += text.len() as i64;
        }
        let mut acquired = Acquired::default();
        if let Some(from) = self.partition.next_read().filter(|from| from.0 < end) {
            self.reads += 1;
            let batches = parsed.iter().map(|(first, text, keys)| Batch {
                first: Offset(*first),
                last: Offset(*first + text.len() as i64 - 1),
                leader_epoch: self.epoch,
                deliverable: !text.starts_with('#'),
                keys,
            });
            let batches: Vec<_> = batches
                .filter(|batch| batch.last >= from && !batch.keys.is_empty())
                .collect();
            if self.partition.is_ordered() {
                self.partition.scan(from, &batches);
            } else if self.partition.may_acquire(member, self.isolation) {
                let limits = FetchLimits {
                    max_records,
                    ..self.limits
                };
                acquired = self
                    .partition
                    .acquire(member, from, &batches, limits, self.now);
            }
        }
        if self.partition.is_ordered() {
            let heads = self
                .partition
                .heads(member, max_records, self.members, self.isolation);
            acquired = self.partition.acquire_heads(member, &heads, self.now);
        }
        acquired
    }

    fn fetch(&mut self, member: &str, max_records: usize) -> String {
        let acquired = self.acquire(member, max_records);
        self.commit();
        assert!(acquired.ticket <= self.partition.committed());
        let ranges = acquired.ranges.iter().map(|range| {
            let AcquiredRange {
                first,
                last,
                delivery_count,
            } = *range;
            match (first == last, delivery_count) {
                (true, 1) => first.to_string(),
                (true, count) => format!("{first}x{count}"),
                (false, 1) => format!("{first}-{last}"),
                (false, count) => format!("{first}-{last}x{count}"),
            }
        });
        ranges.collect::<Vec<_>>().join(" ")
    }

    /// Acknowledges without committing.
    fn send(
        &mut self,
        member: &str,
        first: i64,
        last: i64,
        types: &[i8],
    ) -> Result<Ticket, AcknowledgeError> {
        let batch = Acknowledgement {
            first: Offset(first),
            last: Offset(last),
            types,
        };
        self.partition.acknowledge(member, &[batch], self.now)
    }

    #[track_caller]
    fn ack(&mut self, member: &str, first: i64, last: i64, kind: i8) {
        let ticket = self.send(member, first, last, &[kind]).unwrap();
        self.commit();
        assert!(ticket <= self.partition.committed());
    }

    fn close(&mut self, member: &str) {
        let ticket = self.partition.session_closed(member, self.now);
        self.commit();
        assert!(ticket <= self.partition.committed());
    }

    /// Attempts all due letters, of which those in `written` succeed. Returns their offsets.
    fn write_letters(&mut self, written: &[i64]) -> Vec<i64> {
        let due = self.partition.due_letters(100);
        let written: Vec<_> = written.iter().copied().map(Offset).collect();
        self.partition.letters_attempted(&due, &written);
        self.commit();
        due.iter().map(|letter| letter.offset.0).collect()
    }
}

fn defaults(_: &mut ShareSettings) {}

fn with_letters(settings: &mut ShareSettings) {
    settings.dead_letter_topic = Some("dlq.orders".to_owned());
    settings.on_failure = OnFailure::Skip;
}

/// Returns an unordered and an ordered queue, for the rules that they share.
fn both(log: &str, adjust: fn(&mut ShareSettings)) -> [Queue; 2] {
    [Queue::new(log, adjust), Queue::ordered(log, adjust)]
}

#[test]
fn changes_during_a_write_share_the_next_one() {
    for mut queue in both("abc", defaults) {
        assert_eq!(queue.fetch("m", 9), "0-2");
        let first = queue.send("m", 0, 0, &[ACCEPT]).unwrap();
        assert_eq!(
            queue.partition.take_write().unwrap().start_offset,
            Offset(1)
        );
        let second = queue.send("m", 2, 2, &[ACCEPT]).unwrap();
        assert_eq!(queue.send("m", 1, 1, &[ACCEPT]), Ok(second));
        assert_eq!(queue.partition.take_write(), None);
        assert!(queue.partition.committed() < first && first < second);
        queue.partition.written();
        assert_eq!(queue.partition.committed(), first);
        assert!(!queue.partition.is_idle());
        let update = queue.partition.take_write().unwrap();
        assert_eq!((update.start_offset, update.ranges.len()), (Offset(3), 0));
        queue.partition.written();
        assert!(queue.partition.is_idle());
    }
}

#[test]
fn the_first_fetch_waits_until_the_start_offset_is_stored() {
    for mut queue in both("a", defaults) {
        assert!(queue.acquire("m", 9).ticket > queue.partition.committed());
        queue.commit();
        assert_eq!(queue.stored.start_offset, Offset::ZERO);
    }
}

// KAFKA-16729
#[test]
fn interleaved_aborted_records_markers_and_gaps_are_skipped() {
    for mut queue in both("## ab # .. c ## #", defaults) {
        assert_eq!(queue.fetch("m", 9), "2-3 7");
        queue.close("m");
        queue.fail_over();
        assert_eq!(queue.fetch("m", 9), "2-3x2 7x2");
        queue.ack("m", 2, 3, ACCEPT);
        queue.ack("m", 7, 7, ACCEPT);
        assert_eq!(queue.stored.start_offset, Offset(11));
    }
}

// KAFKA-20672
#[test]
fn a_letter_and_its_cause_survive_the_leader() {
    for mut queue in both("a", with_letters) {
        assert_eq!(queue.fetch("m", 9), "0");
        assert!(queue.send("m", 0, 0, &[REJECT]).is_ok());
        assert!(
            queue.partition.due_letters(9).is_empty(),
            "not committed yet"
        );
        queue.commit();
        queue.fail_over();
        assert_eq!(queue.fetch("m", 9), "");
        let letter = DueLetter {
            offset: Offset(0),
            delivery_count: 1,
            cause: Cause::Rejected,
        };
        assert_eq!(queue.partition.due_letters(9), [letter]);
    }
}

#[test]
fn a_letter_that_fills_an_attempt_and_fails_does_not_hold_up_the_others() {
    for mut queue in both("abc", with_letters) {
        assert_eq!(queue.fetch("m", 9), "0-2");
        queue.ack("m", 0, 2, REJECT);
        let oversized = queue.partition.due_letters(1);
        queue.partition.letters_attempted(&oversized, &[]);
        assert_eq!(queue.write_letters(&[1, 2]), [1, 2]);
        assert_eq!(queue.write_letters(&[]), [0]);
    }
}

#[test]
fn retention_counts_a_record_that_its_letter_was_to_copy() {
    let mut queue = Queue::new("ab", |settings| {
        with_letters(settings);
        settings.dead_letter_copy = true;
    });
    assert_eq!(queue.fetch("m", 9), "0-1");
    queue.ack("m", 0, 1, REJECT);
    assert_eq!(queue.partition.advance_log_start(Offset(1)), 1);
    assert_eq!(queue.write_letters(&[]), [0, 1]);
}

// KAFKA-20771
#[test]
fn a_refused_letter_stays_due_even_after_retention() {
    for mut queue in both("abc", with_letters) {
        assert_eq!(queue.fetch("m", 9), "0-2");
        queue.ack("m", 0, 2, REJECT);
        assert_eq!(queue.write_letters(&[0, 2]), [0, 1, 2]);
        assert_eq!(queue.partition.advance_log_start(Offset(3)), 0);
        assert_eq!(queue.write_letters(&[]), [1]);
        assert_eq!(queue.stored.start_offset, Offset(1));
        assert_eq!(queue.write_letters(&[1]), [1]);
        assert_eq!(queue.stored.start_offset, Offset(3));
    }
}

// librdkafka#5414
#[test]
fn an_invalid_acknowledgement_voids_the_others() {
    use AcknowledgeError::{Malformed, NotDelivered, NotHeld, RenewalDisabled};
    let rows: [(i64, i64, &[i8], AcknowledgeError); 10] = [
        (1, 2, &[ACCEPT], NotHeld(Offset(2))),
        (3, 3, &[REJECT], NotHeld(Offset(3))),
        (1, 4, &[ACCEPT], NotDelivered(Offset(4))),
        (1, i64::MAX, &[ACCEPT], NotDelivered(Offset(i64::MAX))),
        (1, 1, &[RENEW], RenewalDisabled),
        (0, 1, &[ACCEPT], Malformed),
        (2, 1, &[ACCEPT], Malformed),
        (1, 1, &[5], Malformed),
        (1, 1, &[], Malformed),
        (1, 1, &[ACCEPT, ACCEPT], Malformed),
    ];
    for mut queue in both("abcd", |settings| settings.renew_enabled = false) {
        assert_eq!(queue.fetch("m", 3), "0-2");
        assert_eq!(queue.fetch("other", 1), "3");
        queue.ack("m", 2, 2, ACCEPT);
        for (first, last, types, error) in rows {
            let batches = [
                Acknowledgement {
                    first: Offset(0),
                    last: Offset(0),
                    types: &[ACCEPT],
                },
                Acknowledgement {
                    first: Offset(first),
                    last: Offset(last),
                    types,
                },
            ];
            assert_eq!(
                queue.partition.acknowledge("m", &batches, queue.now),
                Err(error),
                "{first}-{last}"
            );
            assert_eq!(queue.partition.take_write(), None);
        }
    }
}

// librdkafka#5414
#[test]
fn an_acknowledgement_below_the_log_start_succeeds() {
    for mut queue in both("abc def", defaults) {
        assert_eq!(queue.fetch("m", 3), "0-2");
        assert_eq!(queue.partition.advance_log_start(Offset(2)), 2);
        queue.ack("m", 0, 2, ACCEPT);
        assert_eq!(queue.partition.advance_log_start(Offset(5)), 2);
        assert_eq!(queue.fetch("m", 3), "5");
    }
}

#[test]
fn each_offset_can_have_its_own_acknowledgement_type() {
    for mut queue in both("abcde", with_letters) {
        assert_eq!(queue.fetch("m", 9), "0-4");
        queue.wait(LOCK_MS - 1);
        assert!(
            queue
                .send("m", 0, 4, &[RENEW, RELEASE, RELEASE, REJECT, ACCEPT])
                .is_ok()
        );
        queue.wait(LOCK_MS - 1);
        let status = queue.partition.status();
        assert_eq!(
            (status.acquired, status.letters_due, status.finished),
            (1, 1, 1)
        );
        assert_eq!(queue.fetch("other", 9), "1-2x2");
        queue.wait(1);
        assert_eq!(queue.fetch("other", 9), "0x2");
    }
}

// pulsar#6451
#[test]
fn a_release_after_expiry_changes_nothing() {
    for mut queue in both("a", defaults) {
        assert_eq!(queue.fetch("slow", 9), "0");
        // The timer has not fired yet.
        queue.now = queue.now + Duration::from_millis(LOCK_MS);
        assert_eq!(queue.send("slow", 0, 0, &[RELEASE]), not_held(0));
        assert_eq!(queue.fetch("m", 9), "0x2");
        assert_eq!(queue.send("slow", 0, 0, &[RELEASE]), not_held(0));
        queue.ack("m", 0, 0, ACCEPT);
    }
}

#[test]
fn the_backoff_doubles_up_to_its_maximum() {
    for mut queue in both("a", |settings| {
        settings.retry_backoff = Duration::from_millis(100);
        settings.retry_backoff_max = Duration::from_millis(500);
    }) {
        assert_eq!(queue.fetch("m", 9), "0");
        for (millis, delivery) in [(100, "0x2"), (200, "0x3"), (400, "0x4"), (500, "0x5")] {
            queue.ack("m", 0, 0, RELEASE);
            queue.wait(millis - 1);
            assert_eq!(queue.fetch("m", 9), "");
            queue.wait(1);
            assert_eq!(queue.fetch("m", 9), delivery);
        }
    }
}

#[test]
fn records_that_replace_truncated_ones_are_delivered() {
    for (first_accepted, expected) in [(0, "2-3"), (1, "0x2 2-3")] {
        for mut queue in both("abcd", defaults) {
            assert_eq!(queue.fetch("m", 9), "0-3");
            queue.ack("m", first_accepted, 3, ACCEPT);
            queue.close("m");
            queue.log = "ab xy".to_owned();
            queue.elect(2);
            queue.commit();
            queue.fail_over();
            assert_eq!(queue.fetch("m", 9), expected);
        }
    }
}

// Otherwise the leader of that epoch could return, and take the state for one about its records.
#[test]
fn a_data_epoch_that_the_log_lacks_is_replaced() {
    let mut stored = StoredState::new(Offset(5));
    stored.data_epoch = LeaderEpoch(1);
    let mut log = position(LeaderEpoch(2), 9);
    log.epoch_starts.remove(1);
    let mut partition =
        SharePartition::load(&stored, log, ShareSettings::default(), Now::default());
    let update = partition.take_write().unwrap();
    assert_eq!(
        (update.data_epoch, update.start_offset),
        (LeaderEpoch(2), Offset(5))
    );
}
