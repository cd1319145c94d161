use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// Enough that the keys of a story have a worker each.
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
        last_resort: LastResort::GiveUp,
    }
}

pub(super) fn first(offset: i64) -> (LeaderEpoch, i64) {
    (LeaderEpoch(1), offset)
}

/// One partition whose records have one letter each as their key.
struct Story {
    plan: Plan<()>,
    at: TopicPartition,
    now: Now,
    working: BTreeMap<usize, Job<()>>,
}

impl Story {
    fn new(rules: Rules, keys: &str) -> Self {
        let at = TopicPartition::new("payments", 0);
        let mut plan = Plan::new(rules);
        plan.assign(at.clone(), Known::default());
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

    /// Every idle worker asks what to do. Answers what begins, with `!` if it is set aside.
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

    /// What happens, in words.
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
fn what_waits_for_a_record_that_fails() {
    let stop = Rules {
        stops_partition: true,
        ..rules()
    };
    let letters = Rules {
        tries: Some(1),
        last_resort: LastResort::SetAside,
        ..rules()
    };
    let with_key = Rules {
        last_resort: LastResort::SetAsideWithKey,
        ..letters
    };
    // What happens, and what begins then. The first record of key a fails each time.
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
        let mut story = Story::new(rules, "ababa");
        assert_eq!(story.begin(), "0 1", "{name}");
        for (event, begins) in steps {
            story.happens(event);
            assert_eq!(story.begin(), *begins, "{name}: {event}");
        }
    }
}

#[test]
fn a_key_comes_back_when_its_last_letter_was_replayed() {
    let with_key = Rules {
        tries: Some(1),
        last_resort: LastResort::SetAsideWithKey,
        ..rules()
    };
    let mut story = Story::new(with_key, "aa");
    for event in ["fails 0", "later", "aside 0", "aside 1", "replayed 0"] {
        story.begin();
        story.happens(event);
    }
    let key = || Some("a".into());
    assert!(story.plan.arrive(&story.at, first(2), key(), ()));
    assert_eq!(story.begin(), "!2", "1 was not replayed");
    story.happens("aside 2");
    story.happens("replayed 2");
    assert!(story.plan.arrive(&story.at, first(3), key(), ()));
    assert_eq!(story.begin(), "3");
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
        let mut story = Story::new(rules(), "abcd");
        story.begin();
        for offset in done {
            story.end(*offset, Outcome::Done);
        }
        let to_commit = story.plan.to_commit();
        assert_eq!(to_commit, [(story.at, frontier)].into(), "{done:?}");
    }
}

/// What the log hides, such as the end of a transaction, is passed when all before it is done.
#[test]
fn hidden_offsets_count_too() {
    let mut story = Story::new(rules(), "a");
    story.plan.read_to(&story.at, 2);
    story.begin();
    assert_eq!(story.plan.to_commit().into_values().next(), Some(0));
    story.end(0, Outcome::Done);
    assert_eq!(story.plan.to_commit().into_values().next(), Some(2));
}

#[test]
fn only_the_partition_that_is_full_gets_no_more() {
    let few = Rules {
        queue: 3,
        ahead: 5,
        ..rules()
    };
    // (keys, what is done of them, whether more may come)
    for (keys, done, takes) in [
        ("ab", &[][..], true),
        ("abc", &[], false),
        ("abc", &[1], true),
        ("abcde", &[1, 2, 3, 4], false),
        ("abcde", &[0, 1, 2], true),
    ] {
        let mut story = Story::new(few, keys);
        let other = TopicPartition::new("payments", 1);
        story.plan.assign(other.clone(), Known::default());
        story.begin();
        for offset in done {
            story.end(*offset, Outcome::Done);
        }
        let found = (story.plan.takes(&story.at), story.plan.takes(&other));
        assert_eq!(found, (takes, true), "{keys} {done:?}");
    }
}

/// Of a partition that goes, what lies before the last record that has begun is done, and the rest
/// is left to its next owner.
#[test]
fn whoever_goes_leaves_no_holes() {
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
    let mut story = Story::new(two, &log);
    assert_eq!(story.begin(), "0 2");
    story.happens("done 2");
    assert_eq!(story.begin(), "3");
    story.plan.close(&at);
    story.happens("done 3");
    assert_eq!(story.begin(), "");
    assert!(!story.plan.is_quiet(&at));
    story.happens("done 0");
    assert_eq!(story.begin(), "1");
    story.happens("done 1");
    assert!(story.plan.is_quiet(&at));
    assert_eq!(story.plan.to_commit(), [(at, 4)].into());
}

#[test]
fn a_record_is_given_up_when_it_has_failed_as_often_as_it_may() {
    let twice = Rules {
        tries: Some(2),
        ..rules()
    };
    let mut story = Story::new(twice, "a");
    let failed = || Outcome::Failed("no account".to_owned());
    story.begin();
    assert!(matches!(story.end(0, failed()), Verdict::TryAgain(_)));
    story.happens("later");
    story.begin();
    let Verdict::GiveUp(failure) = story.end(0, failed()) else {
        panic!("it is tried again");
    };
    assert_eq!((failure.tries, failure.since.0), (2, 0));
}

/// Records that were set aside by the one who had the partition before are not sent again. What the
/// log has in place of them is.
#[test]
fn letters_are_written_once() {
    let letter = Letter {
        epoch: LeaderEpoch(1),
        offset: 1,
        place: 0,
    };
    for (epoch, begins) in [(1, "!2"), (2, "!0")] {
        let mut story = Story::new(rules(), "");
        let aside = [(Some("a".into()), letter)].into();
        let known = Known {
            aside,
            ..Known::default()
        };
        story.plan.assign(story.at.clone(), known);
        for offset in 0..3 {
            let place = (LeaderEpoch(epoch), offset);
            story.plan.arrive(&story.at, place, Some("a".into()), ());
        }
        assert_eq!(story.begin(), begins, "epoch {epoch}");
    }
}

/// What an earlier assignment has begun may end at any time, and counts no more.
#[test]
fn what_is_late_does_not_count() {
    let mut story = Story::new(rules(), "ab");
    story.begin();
    assert_eq!(story.plan.back_to(&story.at, 1), 0);
    story.plan.assign(story.at.clone(), Known::default());
    assert_eq!(story.end(0, Outcome::Done), Verdict::Gone);
    assert_eq!(story.plan.to_commit(), BTreeMap::new());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_record_has_a_worker(partition in any::<i32>(), key in any::<Option<[u8; 4]>>(), workers in 1u16..) {
        let key = key.map(|key| key.to_vec().into());
        let worker = |partition| worker_of(&TopicPartition::new("t", partition), &key, workers);
        prop_assert!(worker(partition) < usize::from(workers));
        // A key has the same one wherever it comes from.
        prop_assert!(key.is_none() || worker(partition) == worker(0));
    }
}
