use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// Enough for each key in a test to have its own worker.
const WORKERS: u16 = 101;

pub(super) fn rules() -> Rules {
    Rules {
        workers: WORKERS,
        queue: 1_000,
        ahead: 10_000,
        stops_partition: false,
        first_wait: Duration::from_millis(100),
        longest_wait: Duration::from_secs(10),
        tries: None,
        exhausted_action: ExhaustedAction::GiveUp,
    }
}

pub(super) fn first(offset: i64) -> (LeaderEpoch, i64) {
    (LeaderEpoch(1), offset)
}

/// A scheduler with one partition. Each record's key is a single letter.
struct Fixture {
    plan: Plan<()>,
    at: TopicPartition,
    now: Now,
    working: BTreeMap<usize, Job<()>>,
}

impl Fixture {
    fn new(rules: Rules, keys: &str) -> Self {
        let at = TopicPartition::new("payments", 0);
        let mut plan = Plan::new(rules);
        plan.assign(at.clone(), SavedState::default());
        for (offset, key) in (0..).zip(keys.chars()) {
            assert!(plan.arrive(&at, first(offset), Some(key.to_string().into()), ()));
        }
        Self {
            plan,
            at,
            now: Now::default(),
            working: BTreeMap::new(),
        }
    }

    /// Gives a job to every idle worker. Returns the offsets started, with a `!` before those that
    /// are being dead-lettered instead of handled.
    fn begin(&mut self) -> String {
        let mut begun = BTreeMap::new();
        for worker in 0..self.plan.turns.len() {
            if !self.working.contains_key(&worker)
                && let Some(job) = self.plan.next(worker, self.now.monotonic)
            {
                let mark = if job.task == Task::Handle { "" } else { "!" };
                begun.insert(job.ticket.offset, format!("{mark}{}", job.ticket.offset));
                self.working.insert(worker, job);
            }
        }
        begun.into_values().collect::<Vec<_>>().join(" ")
    }

    fn end(&mut self, offset: i64, outcome: Outcome) -> Verdict {
        let mut working = self.working.iter();
        let found = working.find(|(_, job)| job.ticket.offset == offset);
        let worker = *found.expect("it has begun").0;
        let ticket = self.working.remove(&worker).unwrap().ticket;
        self.plan.finished(self.now, 0, &ticket, outcome).0
    }

    /// Applies one event, such as `done 3` or `fails 0`. The number is a record's offset.
    fn happens(&mut self, event: &str) {
        let (what, which) = event.split_once(' ').unwrap_or((event, "0"));
        let number = which.parse().unwrap();
        match what {
            "done" => drop(self.end(number, Outcome::Done)),
            "fails" => drop(self.end(number, Outcome::Failed("no account".to_owned()))),
            "aside" => drop(self.end(number, Outcome::SetAside(100 + number))),
            "replayed" => self.plan.replayed(&self.at, 100 + number + 1),
            "later" => self.now = self.now + Duration::from_secs(60),
            other => panic!("{other}?"),
        }
    }
}

#[test]
fn each_policy_blocks_the_right_records() {
    let stop = Rules {
        stops_partition: true,
        ..rules()
    };
    let letters = Rules {
        tries: Some(1),
        exhausted_action: ExhaustedAction::SetAside,
        ..rules()
    };
    let with_key = Rules {
        exhausted_action: ExhaustedAction::SetAsideWithKey,
        ..letters
    };
    // (events, records started afterwards). The first record of key a always fails.
    type Steps<'a> = &'a [(&'a str, &'a str)];
    let rows: [(&str, Rules, Steps<'_>); 4] = [
        (
            "the partition",
            stop,
            &[
                ("fails 0", ""),
                ("done 1", ""),
                ("later", "0"),
                ("fails 0", ""),
                ("later", "0"),
                ("done 0", "2 3"),
            ],
        ),
        (
            "the key",
            rules(),
            &[
                ("fails 0", ""),
                ("done 1", "3"),
                ("later", "0"),
                ("done 0", "2"),
            ],
        ),
        (
            "nobody, once it is set aside",
            letters,
            &[
                ("fails 0", ""),
                ("done 1", "3"),
                ("later", "!0"),
                ("aside 0", "2"),
                ("done 2", "4"),
            ],
        ),
        (
            "the key, until it was replayed",
            with_key,
            &[
                ("fails 0", ""),
                ("later", "!0"),
                ("aside 0", "!2"),
                ("replayed 0", ""),
                ("aside 2", "!4"),
                ("aside 4", ""),
                ("done 1", "3"),
            ],
        ),
    ];
    for (name, rules, steps) in rows {
        let mut fixture = Fixture::new(rules, "ababa");
        assert_eq!(fixture.begin(), "0 1", "{name}");
        for (event, begins) in steps {
            fixture.happens(event);
            assert_eq!(fixture.begin(), *begins, "{name}: {event}");
        }
    }
}

#[test]
fn a_key_comes_back_when_its_last_letter_was_replayed() {
    let with_key = Rules {
        tries: Some(1),
        exhausted_action: ExhaustedAction::SetAsideWithKey,
        ..rules()
    };
    let mut fixture = Fixture::new(with_key, "aa");
    for event in ["fails 0", "later", "aside 0", "aside 1", "replayed 0"] {
        fixture.begin();
        fixture.happens(event);
    }
    let key = || Some("a".into());
    assert!(fixture.plan.arrive(&fixture.at, first(2), key(), ()));
    assert_eq!(fixture.begin(), "!2", "1 was not replayed");
    fixture.happens("aside 2");
    fixture.happens("replayed 2");
    assert!(fixture.plan.arrive(&fixture.at, first(3), key(), ()));
    assert_eq!(fixture.begin(), "3");
}

#[test]
fn an_offset_counts_when_all_before_it_are_done() {
    for (done, frontier) in [
        (&[][..], 0),
        (&[1], 0),
        (&[1, 2, 3], 0),
        (&[1, 0], 2),
        (&[3, 0, 1], 2),
        (&[3, 2, 1, 0], 4),
    ] {
        let mut fixture = Fixture::new(rules(), "abcd");
        fixture.begin();
        for offset in done {
            fixture.end(*offset, Outcome::Done);
        }
        let to_commit = fixture.plan.to_commit();
        assert_eq!(to_commit, [(fixture.at, frontier)].into(), "{done:?}");
    }
}

/// Offsets without a visible record, such as transaction markers, are committed once all earlier
/// records are done.
#[test]
fn hidden_offsets_count_too() {
    let mut fixture = Fixture::new(rules(), "a");
    fixture.plan.read_to(&fixture.at, 2);
    fixture.begin();
    assert_eq!(fixture.plan.to_commit().into_values().next(), Some(0));
    fixture.end(0, Outcome::Done);
    assert_eq!(fixture.plan.to_commit().into_values().next(), Some(2));
}

#[test]
fn only_the_partition_that_is_full_gets_no_more() {
    let few = Rules {
        queue: 3,
        ahead: 5,
        ..rules()
    };
    // (keys, finished records, whether more may be fetched)
    for (keys, done, takes) in [
        ("ab", &[][..], true),
        ("abc", &[], false),
        ("abc", &[1], true),
        ("abcde", &[1, 2, 3, 4], false),
        ("abcde", &[0, 1, 2], true),
    ] {
        let mut fixture = Fixture::new(few, keys);
        let other = TopicPartition::new("payments", 1);
        fixture.plan.assign(other.clone(), SavedState::default());
        fixture.begin();
        for offset in done {
            fixture.end(*offset, Outcome::Done);
        }
        let found = (fixture.plan.takes(&fixture.at), fixture.plan.takes(&other));
        assert_eq!(found, (takes, true), "{keys} {done:?}");
    }
}

/// When a partition is revoked, records up to the last one started are finished. The rest are left
/// to the next owner.
#[test]
fn a_revoked_partition_is_finished_without_gaps() {
    let two = Rules {
        workers: 2,
        ..rules()
    };
    let at = TopicPartition::new("payments", 0);
    let keys_of = |worker| {
        let keys = ('a'..='z').map(|key| key.to_string());
        let mut keys = keys.filter(|key| worker_of(&at, &Some(key.clone().into()), 2) == worker);
        [keys.next().unwrap(), keys.next().unwrap()].concat()
    };
    let log = [keys_of(0), keys_of(1), keys_of(1)].concat();
    let mut fixture = Fixture::new(two, &log);
    assert_eq!(fixture.begin(), "0 2");
    fixture.happens("done 2");
    assert_eq!(fixture.begin(), "3");
    fixture.plan.close(&at);
    fixture.happens("done 3");
    assert_eq!(fixture.begin(), "");
    assert!(!fixture.plan.is_quiet(&at));
    fixture.happens("done 0");
    assert_eq!(fixture.begin(), "1");
    fixture.happens("done 1");
    assert!(fixture.plan.is_quiet(&at));
    assert_eq!(fixture.plan.to_commit(), [(at, 4)].into());
}

#[test]
fn a_record_is_given_up_when_it_has_failed_as_often_as_it_may() {
    let twice = Rules {
        tries: Some(2),
        ..rules()
    };
    let mut fixture = Fixture::new(twice, "a");
    let failed = || Outcome::Failed("no account".to_owned());
    fixture.begin();
    assert!(matches!(fixture.end(0, failed()), Verdict::TryAgain(_)));
    fixture.happens("later");
    fixture.begin();
    let Verdict::GiveUp(failure) = fixture.end(0, failed()) else {
        panic!("it is tried again");
    };
    assert_eq!((failure.tries, failure.since.0), (2, 0));
}

/// Records that the previous owner already dead-lettered must not be dead-lettered again. New
/// records that reuse those offsets in a higher leader epoch must be.
#[test]
fn letters_are_written_once() {
    let letter = Letter {
        epoch: LeaderEpoch(1),
        offset: 1,
        place: 0,
    };
    for (epoch, begins) in [(1, "!2"), (2, "!0")] {
        let mut fixture = Fixture::new(rules(), "");
        let aside = [(Some("a".into()), letter)].into();
        let known = SavedState {
            aside,
            ..SavedState::default()
        };
        fixture.plan.assign(fixture.at.clone(), known);
        for offset in 0..3 {
            let place = (LeaderEpoch(epoch), offset);
            fixture
                .plan
                .arrive(&fixture.at, place, Some("a".into()), ());
        }
        assert_eq!(fixture.begin(), begins, "epoch {epoch}");
    }
}

/// The results of work from an earlier assignment are ignored.
#[test]
fn results_of_an_earlier_assignment_are_ignored() {
    let mut fixture = Fixture::new(rules(), "ab");
    fixture.begin();
    assert_eq!(fixture.plan.back_to(&fixture.at, 1), 0);
    fixture
        .plan
        .assign(fixture.at.clone(), SavedState::default());
    assert_eq!(fixture.end(0, Outcome::Done), Verdict::Gone);
    assert_eq!(fixture.plan.to_commit(), BTreeMap::new());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_record_has_a_worker(partition in any::<i32>(), key in any::<Option<[u8; 4]>>(), workers in 1u16..) {
        let key = key.map(|key| key.to_vec().into());
        let worker = |partition| worker_of(&TopicPartition::new("t", partition), &key, workers);
        prop_assert!(worker(partition) < usize::from(workers));
        // A key has the same worker in every partition.
        prop_assert!(key.is_none() || worker(partition) == worker(0));
    }
}
