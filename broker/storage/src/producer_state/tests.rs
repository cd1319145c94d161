use kuorum_protocol::LeaderEpoch;
use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec, ControlType, end_marker};

use super::*;

struct Story {
    states: ProducerStates,
    end: i64,
    clock: Timestamp,
    leader_epoch: LeaderEpoch,
}

impl Story {
    fn new() -> Self {
        Self {
            states: ProducerStates::new(),
            end: 0,
            clock: Timestamp(1_000),
            leader_epoch: LeaderEpoch(0),
        }
    }

    fn batch(epoch: i16, sequence: i32, records: i32, transactional: bool) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None).producer(
            ProducerId(9),
            ProducerEpoch(epoch),
            Sequence(sequence),
        );
        if transactional {
            builder = builder.transactional();
        }
        for _ in 0..records {
            builder.append(Timestamp(1_000), None, None, &[]);
        }
        builder.build().to_vec()
    }

    /// Returns the result of a produce: a base offset, `dup <base offset>`, or the error.
    fn produce(&mut self, epoch: i16, sequence: i32, records: i32, transactional: bool) -> String {
        let mut bytes = Self::batch(epoch, sequence, records, transactional);
        let mut batch = BatchMut::parse(&mut bytes).unwrap();
        batch.set_base_offset(Offset(self.end));
        batch.set_leader_epoch(self.leader_epoch);
        match self.states.check(&batch.view()) {
            Ok(SequenceCheck::New) => {
                self.states.apply(&batch.view(), self.clock);
                self.end += i64::from(records);
                (self.end - i64::from(records)).to_string()
            }
            Ok(SequenceCheck::Duplicate(original)) => format!("dup {}", original.first_offset),
            Err(AppendError::OutOfOrderSequence { expected, .. }) => format!("45 {expected}"),
            Err(AppendError::InvalidProducerEpoch { current, .. }) => format!("47 {current}"),
            Err(AppendError::ReusedSequence { .. }) => "59".to_owned(),
            Err(AppendError::InvalidTransactionState) => "48".to_owned(),
            Err(other) => other.to_string(),
        }
    }

    fn marker(&mut self, epoch: i16) {
        let marker = end_marker(
            ControlType::Commit,
            ProducerId(9),
            ProducerEpoch(epoch),
            0,
            Timestamp(1),
        );
        let mut marker = marker.to_vec();
        let mut marker = BatchMut::parse(&mut marker).unwrap();
        marker.set_base_offset(Offset(self.end));
        self.states.apply(&marker.view(), self.clock);
        self.end += 1;
    }
}

/// Duplicates, gaps and epochs. Each step is (epoch, first sequence, records) and the expected
/// result.
#[test]
fn retries_are_recognised_gaps_refused_and_old_epochs_fenced() {
    const MAX: i32 = i32::MAX;
    type Steps = &'static [(i16, i32, i32, &'static str)];
    let stories: [(&str, Steps); 7] = [
        (
            "retries of the last five are duplicates",
            &[
                (0, 0, 1, "0"),
                (0, 1, 1, "1"),
                (0, 2, 1, "2"),
                (0, 3, 1, "3"),
                (0, 4, 1, "4"),
                (0, 0, 1, "dup 0"),
                (0, 2, 1, "dup 2"),
                (0, 4, 1, "dup 4"),
                (0, 5, 1, "5"),
            ],
        ),
        (
            "a batch that timed out is retried twice, and four batches follow each attempt",
            &[
                (0, 0, 1, "0"),
                (0, 1, 1, "1"),
                (0, 2, 1, "2"),
                (0, 3, 1, "3"),
                (0, 4, 1, "4"),
                (0, 0, 1, "dup 0"),
                (0, 5, 1, "5"),
                (0, 6, 1, "6"),
                (0, 7, 1, "7"),
                (0, 8, 1, "8"),
                (0, 0, 1, "dup 0"),
                (0, 0, 2, "45 9"),
                (0, 9, 1, "9"),
            ],
        ),
        (
            "a gap",
            &[
                (0, 0, 1, "0"),
                (0, 2, 1, "45 1"),
                (0, 1, 1, "1"),
                (0, 2, 1, "2"),
            ],
        ),
        (
            "sequences wrap to 0, and nothing is known of a new producer",
            &[
                (0, MAX - 1, 2, "0"),
                (0, MAX, 1, "45 0"),
                (0, 0, 1, "2"),
                (0, MAX - 1, 2, "dup 0"),
            ],
        ),
        (
            "a batch that wraps inside",
            &[
                (0, MAX - 1, 4, "0"),
                (0, MAX - 1, 4, "dup 0"),
                (0, 2, 1, "4"),
                (0, 1, 1, "45 3"),
            ],
        ),
        (
            "a new epoch begins at 0, an old one is fenced",
            &[
                (3, 7, 1, "0"),
                (4, 5, 1, "45 0"),
                (4, 0, 1, "1"),
                (3, 8, 1, "47 4"),
                (4, 1, 1, "2"),
            ],
        ),
        (
            "the same first sequence with another count is no duplicate",
            &[(0, 0, 3, "0"), (0, 0, 2, "45 3"), (0, 0, 3, "dup 0")],
        ),
    ];
    for (name, steps) in stories {
        let mut story = Story::new();
        for (epoch, sequence, records, answer) in steps {
            let found = story.produce(*epoch, *sequence, *records, false);
            assert_eq!(found, *answer, "{name}: epoch {epoch} sequence {sequence}");
        }
        let indexes = vec![Offset(0), Offset(7)];
        let bytes = story.states.to_snapshot(&indexes);
        assert_eq!(
            ProducerStates::from_snapshot(&bytes, Timestamp(1)),
            Ok((story.states, indexes)),
            "{name}"
        );
    }
}

/// Batch counts per leader that leave sequence 0 outside the last five batches. In the first case
/// it is still among the last ten. In the second, it is remembered because of the leader change.
const OLDER_FIRST_BATCH: [&[i32]; 2] = [&[7], &[1, 11]];

/// Writes single-record batches under a series of leaders. `counts` has the number of batches for
/// each leader. Each batch's offset equals its sequence number.
fn under_leaders(counts: &[i32], transactional: bool) -> Story {
    let mut story = Story::new();
    let mut sequences = 0..;
    for count in counts {
        story.leader_epoch.0 += 1;
        for (_, sequence) in (0..*count).zip(&mut sequences) {
            assert_eq!(
                story.produce(0, sequence, 1, transactional),
                sequence.to_string()
            );
        }
    }
    story
}

#[test]
fn the_last_ten_batches_under_each_recent_leader_are_duplicates() {
    // Each case is `(counts, expected)`:
    // - `counts`: the number of batches written under each successive leader.
    // - `expected`: the sequence numbers whose retries are no longer recognised as duplicates.
    let cases: [(&[i32], &[i32]); 5] = [
        (&[12], &[0, 1]),
        (&[12, 12], &[0, 1, 12, 13]),
        (&[10, 1, 1, 1, 1, 1, 11], &[15]),
        (&[10, 10, 10, 10, 10], &[]),
        (&[3, 10, 10, 10, 10, 10], &[0, 1, 2]),
    ];
    for (counts, expected) in cases {
        for transactional in [false, true] {
            let mut story = under_leaders(counts, transactional);
            let forgotten = (0..counts.iter().sum()).filter(|sequence: &i32| {
                story.produce(0, *sequence, 1, transactional) != format!("dup {sequence}")
            });
            assert_eq!(forgotten.collect::<Vec<_>>(), expected, "{counts:?}");
        }
    }
}

#[test]
fn an_older_batch_ends_with_its_transaction_its_epoch_or_its_time() {
    for counts in OLDER_FIRST_BATCH {
        let end: i32 = counts.iter().sum();
        let mut story = under_leaders(counts, true);
        story.marker(0);
        assert_eq!(story.produce(0, 0, 1, true), "59");

        let mut story = under_leaders(counts, false);
        assert_eq!(story.produce(1, 0, 2, false), end.to_string());
        assert_eq!(story.produce(1, 0, 1, false), "45 2");

        let mut story = under_leaders(counts, false);
        let deadline = story.clock.0 + older::RETENTION_MS;
        story.states.expire(Timestamp(deadline - 1), i64::MAX);
        assert_eq!(story.produce(0, 0, 1, false), "dup 0");
        story.states.expire(Timestamp(deadline), i64::MAX);
        assert_eq!(story.produce(0, 0, 1, false), format!("45 {end}"));
    }
}

#[test]
fn a_busy_producer_keeps_its_last_ten_batches_long_after_a_change_of_leader() {
    let mut story = under_leaders(&[6], false);
    story.clock.0 += older::RETENTION_MS;
    assert_eq!(story.produce(0, 6, 1, false), "6");
    story.states.expire(story.clock, i64::MAX);
    assert_eq!(story.produce(0, 0, 1, false), "dup 0");
}

#[test]
fn a_wrapped_sequence_is_no_retry_of_an_older_batch() {
    for counts in OLDER_FIRST_BATCH {
        let mut story = under_leaders(counts, false);
        let last = Story::batch(0, i32::MAX, 1, false);
        story
            .states
            .apply(&BatchView::parse(&last).unwrap(), story.clock);
        let end = story.end.to_string();
        assert_eq!(story.produce(0, 0, 1, false), end);
    }
}

#[test]
fn a_transaction_is_open_until_its_marker() {
    let mut story = Story::new();
    assert_eq!(story.produce(0, 0, 1, false), "0");
    assert_eq!(story.states.first_unstable(Offset(story.end)), None);
    assert_eq!(story.produce(0, 1, 2, true), "1");
    assert_eq!(story.produce(0, 3, 1, true), "3");
    assert_eq!(
        story.states.first_unstable(Offset(story.end)),
        Some(Offset(1))
    );
    assert_eq!(story.produce(0, 4, 1, false), "48");
    story.states.expire(Timestamp(i64::MAX), 1);
    assert_eq!(story.states.len(), 1, "never while a transaction is open");
    story.marker(0);
    assert_eq!(story.states.first_unstable(Offset(story.end)), None);
    assert_eq!(story.produce(0, 4, 1, false), "5");
    story.marker(1);
    assert_eq!(
        story.produce(0, 5, 1, false),
        "47 1",
        "a marker of a newer epoch fences"
    );
}

/// Each `Step` sends one transactional batch. Its fields are the producer epoch, the first sequence
/// number, the record count and the expected result. The result is a base offset, `dup` with the
/// original's offset, or a Kafka error code such as 59. The step `END` writes a commit marker.
///
/// The producer state is saved to a snapshot and reloaded after every step.
#[test]
fn a_transactional_batch_is_a_duplicate_only_within_the_open_transaction() {
    const MAX: i32 = i32::MAX;
    type Step = (i16, i32, i32, &'static str);
    const END: Step = (0, 0, 0, "marker");
    let stories: [(&str, &[Step]); 8] = [
        (
            "retries in the open transaction",
            &[
                (0, 0, 2, "0"),
                (0, 2, 1, "2"),
                (0, 0, 2, "dup 0"),
                (0, 2, 1, "dup 2"),
            ],
        ),
        (
            "after the marker, the sequence continues",
            &[(0, 0, 1, "0"), END, (0, 0, 1, "59"), (0, 1, 1, "2")],
        ),
        (
            "in the next transaction",
            &[
                (0, 0, 1, "0"),
                END,
                (0, 1, 1, "2"),
                (0, 0, 1, "59"),
                (0, 1, 1, "dup 2"),
            ],
        ),
        (
            "another record count",
            &[
                (0, 0, 3, "0"),
                (0, 0, 2, "59"),
                END,
                (0, 0, 2, "59"),
                (0, 0, 4, "59"),
                (0, 2, 1, "59"),
            ],
        ),
        (
            "before the remembered batches",
            &[(0, 40, 1, "0"), END, (0, 7, 1, "59")],
        ),
        (
            "across the wrap",
            &[
                (0, MAX, 2, "0"),
                END,
                (0, MAX, 2, "59"),
                (0, 0, 1, "59"),
                (0, 1, 1, "3"),
            ],
        ),
        (
            "a jump is out of sequence",
            &[(0, 0, 1, "0"), (0, 2, 1, "45 1"), END, (0, 2, 1, "45 1")],
        ),
        (
            "a new epoch begins again",
            &[
                (0, 0, 1, "0"),
                END,
                (1, 0, 1, "2"),
                (1, 0, 1, "dup 2"),
                (0, 0, 1, "47 1"),
            ],
        ),
    ];
    for (name, steps) in stories {
        let mut story = Story::new();
        for (at, step @ (epoch, sequence, records, answer)) in steps.iter().enumerate() {
            if *step == END {
                story.marker(*epoch);
            } else {
                let found = story.produce(*epoch, *sequence, *records, true);
                assert_eq!(found, *answer, "{name}: step {at}");
            }
            let bytes = story.states.to_snapshot(&[]);
            story.states = ProducerStates::from_snapshot(&bytes, story.clock)
                .unwrap()
                .0;
        }
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "after the marker")]
fn mutation_of_the_scope_of_duplicates_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::DuplicatesOutliveTransaction),
        a_transactional_batch_is_a_duplicate_only_within_the_open_transaction,
    );
}

#[test]
fn a_silent_producer_is_forgotten_and_may_go_on() {
    let mut story = Story::new();
    story.produce(0, 0, 1, false);
    story.states.expire(Timestamp(1_000 + 99), 100);
    assert_eq!(story.states.len(), 1);
    story.states.expire(Timestamp(1_000 + 100), 100);
    assert!(story.states.is_empty());
    assert_eq!(story.produce(0, 57, 1, false), "1", "any sequence fits now");
}

/// The records' timestamp is always 1,000. A producer of old events must not expire right after it
/// wrote them.
#[test]
fn it_is_forgotten_by_when_it_was_appended() {
    let mut story = Story::new();
    story.clock = Timestamp(5_000_000);
    story.produce(0, 0, 1, false);
    story.states.expire(Timestamp(5_000_099), 100);
    let bytes = story.states.to_snapshot(&[]);
    let read = |bytes: &[u8]| {
        let (states, _) = ProducerStates::from_snapshot(bytes, Timestamp(7_000_000)).unwrap();
        states.get(ProducerId(9)).unwrap().clone()
    };
    let producer = read(&bytes);
    assert_eq!(producer.last_timestamp, Timestamp(1_000));
    assert_eq!(producer.last_append, Timestamp(5_000_000));
    // Convert the snapshot to older versions. Version 1 has no append time, so loading it must use
    // the current time instead.
    for (version, appended) in [(1, 7_000_000), (2, 5_000_000), (4, 5_000_000)] {
        let mut body = bytes[10..bytes.len() - 4].to_vec();
        if version == 1 {
            body.drain(27..35);
        }
        if version < 4 {
            body.drain(15..19);
            body.truncate(body.len() - 4);
        }
        let mut older = b"KUPS\0".to_vec();
        older.push(version);
        older.extend_from_slice(&checksum(version.into(), &body).to_be_bytes());
        older.extend_from_slice(&body);
        let producer = read(&older);
        assert_eq!(producer.last_timestamp, Timestamp(1_000));
        assert_eq!(producer.last_append, Timestamp(appended));
    }
}

#[test]
fn followers_take_whatever_is_in_the_log() {
    let mut story = Story::new();
    for sequence in [5, 3, 9] {
        let bytes = Story::batch(0, sequence, 1, false);
        story
            .states
            .apply(&BatchView::parse(&bytes).unwrap(), Timestamp(1));
    }
    let producer = story.states.get(ProducerId(9)).unwrap();
    assert_eq!(producer.last_sequence(), Some(Sequence(9)));
}

#[test]
fn a_damaged_snapshot_is_known_as_one() {
    let mut story = Story::new();
    story.produce(0, 0, 1, false);
    let bytes = story.states.to_snapshot(&[]);
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            assert_eq!(
                ProducerStates::from_snapshot(&damaged, Timestamp(1)),
                Err(BadSnapshot::Damaged),
                "byte {at}, bit {bit}"
            );
        }
        assert!(
            ProducerStates::from_snapshot(&bytes[..at], Timestamp(1)).is_err(),
            "cut at {at}"
        );
    }
    let mut newer = bytes;
    newer[5] = 9;
    let sum = checksum(9, &newer[10..]).to_be_bytes();
    newer[6..10].copy_from_slice(&sum);
    let known = BadSnapshot::Newer {
        version: 9,
        known: 6,
    };
    assert_eq!(
        ProducerStates::from_snapshot(&newer, Timestamp(1)),
        Err(known)
    );
}
