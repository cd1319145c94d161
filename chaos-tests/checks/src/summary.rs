//! Judges a run that may lose nothing, and summarises the result for people.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use crate::checkers::{Checker, FINAL, OF_LOSSLESS_RUNS, OF_ONE_PRODUCER, Run};
use crate::history::{Entry, Event, Outcome};

/// What a run wrote and read, and which checks it failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub acknowledged: usize,
    /// Records that the final reader received.
    pub read: usize,
    /// Each violation, with the name of the checker that found it.
    pub violations: Vec<(&'static str, String)>,
    /// See [`longest_pause`].
    pub longest_pause: Duration,
}

impl Summary {
    /// Judges a history in which one producer at a time wrote.
    #[must_use]
    pub fn of_one_producer(entries: &[Entry]) -> Self {
        Self::judged_by(entries, OF_LOSSLESS_RUNS.iter().chain([&OF_ONE_PRODUCER]))
    }

    /// Judges a history in which producers wrote concurrently.
    #[must_use]
    pub fn of_many_producers(entries: &[Entry]) -> Self {
        Self::judged_by(entries, OF_LOSSLESS_RUNS.iter())
    }

    fn judged_by<'a>(entries: &[Entry], checkers: impl Iterator<Item = &'a Checker>) -> Self {
        let run = Run {
            entries,
            allowed: &[],
            repeating: &[],
        };
        let violations = checkers.flat_map(|checker| {
            let found = (checker.check)(&run);
            found.into_iter().map(|what| (checker.name, what))
        });
        Self {
            acknowledged: run
                .writes()
                .filter(|write| write.outcome == Outcome::Acked)
                .count(),
            read: run.polls().filter(|poll| poll.reader == FINAL).count(),
            violations: violations.collect(),
            longest_pause: longest_pause(entries),
        }
    }

    /// Whether every check passed.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.violations.is_empty()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found_by = |checker| {
            self.violations
                .iter()
                .filter(|(name, _)| *name == checker)
                .count()
        };
        for (what, count, meaning) in [
            ("acknowledged", self.acknowledged, ""),
            ("read", self.read, ""),
            (
                "lost",
                found_by("acked-is-read"),
                "   acknowledged, and not at that offset",
            ),
            ("out of order", found_by("ids-ascend"), ""),
            ("duplicated", found_by("duplicate"), ""),
            (
                "invented",
                found_by("aborted-read"),
                "   refused, or never written",
            ),
        ] {
            writeln!(f, "  {what:<14} {count:>9}{meaning}")?;
        }
        write!(
            f,
            "  {:<14} {:>6} ms",
            "longest pause",
            self.longest_pause.as_millis()
        )?;
        for (checker, what) in self.violations.iter().take(10) {
            write!(f, "\n  {checker}: {what}")?;
        }
        Ok(())
    }
}

/// The longest time between two acknowledgements of one stream.
#[must_use]
pub fn longest_pause(entries: &[Entry]) -> Duration {
    let mut last: HashMap<&str, f64> = HashMap::new();
    let mut longest: f64 = 0.0;
    for entry in entries {
        if let Event::Wrote {
            stream,
            sent,
            outcome: Outcome::Acked,
            ..
        } = &entry.event
        {
            // Time in which the stream had nothing to wait for is not a pause.
            let since = last.insert(stream, entry.at).unwrap_or(*sent).max(*sent);
            longest = longest.max(entry.at - since);
        }
    }
    Duration::from_secs_f64(longest / 1e3)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn wrote(id: u64, partition: i32, outcome: Outcome, offset: Option<i64>) -> Entry {
        let event = Event::Wrote {
            stream: "s".into(),
            topic: "t".into(),
            partition,
            id,
            sent: 0.0,
            outcome,
            offset,
            error: None,
        };
        Entry {
            at: id as f64 * 10.0,
            event,
        }
    }

    fn acked(id: u64, offset: i64) -> Entry {
        wrote(id, 0, Outcome::Acked, Some(offset))
    }

    fn unknown(id: u64) -> Entry {
        wrote(id, -1, Outcome::Unknown, None)
    }

    fn polled(reader: &str, offset: i64, id: u64) -> Entry {
        let event = Event::Polled {
            reader: reader.into(),
            topic: "t".into(),
            partition: 0,
            offset,
            leader_epoch: 0,
            id,
        };
        Entry { at: 0.0, event }
    }

    /// Appends a final read that finds these ids from offset 0 on.
    fn with_log(mut entries: Vec<Entry>, log: &[u64]) -> Vec<Entry> {
        let event = Event::Assigned {
            reader: FINAL.into(),
            topic: "t".into(),
        };
        entries.push(Entry { at: 0.0, event });
        entries.extend(
            (0..)
                .zip(log)
                .map(|(offset, id)| polled(FINAL, offset, *id)),
        );
        entries
    }

    #[test]
    fn each_bad_history_is_rejected_by_its_checkers() {
        let refused = wrote(1, -1, Outcome::Failed, None);
        let elsewhere = wrote(1, 1, Outcome::Unknown, None);
        // (case, what clients saw, the log in the end, the checkers that object)
        type Row = (
            &'static str,
            Vec<Entry>,
            &'static [u64],
            &'static [&'static str],
        );
        let rows: Vec<Row> = vec![
            (
                "correct",
                vec![acked(1, 0), acked(2, 1), polled("x", 0, 1)],
                &[1, 2],
                &[],
            ),
            ("unknown and present", vec![unknown(1)], &[1], &[]),
            ("unknown and absent", vec![unknown(1)], &[], &[]),
            ("lost", vec![acked(1, 0)], &[], &["acked-is-read"]),
            (
                "overwritten",
                vec![acked(1, 0), unknown(2), unknown(3)],
                &[2, 3],
                &["acked-is-read", "lost-write"],
            ),
            ("moved", vec![acked(1, 5)], &[1], &["acked-is-read"]),
            (
                "two at one offset",
                vec![acked(1, 0), acked(2, 0)],
                &[1, 2],
                &["acked-is-read", "send-order"],
            ),
            ("twice", vec![acked(1, 0)], &[1, 1], &["duplicate"]),
            (
                "reordered",
                vec![acked(1, 1), acked(2, 0)],
                &[2, 1],
                &["send-order", "ids-ascend"],
            ),
            (
                "unknown and late",
                vec![unknown(1), acked(2, 0)],
                &[2, 1],
                &["ids-ascend"],
            ),
            (
                "refused and present",
                vec![refused],
                &[1],
                &["aborted-read"],
            ),
            ("never written", vec![], &[7], &["aborted-read"]),
            (
                "in another partition",
                vec![elsewhere],
                &[1],
                &["right-partition"],
            ),
            (
                "read and gone",
                vec![unknown(1), polled("x", 0, 1)],
                &[],
                &["read-stays"],
            ),
            (
                "read and replaced",
                vec![unknown(1), unknown(2), polled("x", 0, 2)],
                &[1],
                &["inconsistent-offsets", "offset-immutable", "read-stays"],
            ),
            (
                "first record skipped",
                vec![acked(1, 0), acked(2, 1), polled("x", 1, 2)],
                &[1, 2],
                &["reads-from-zero"],
            ),
            (
                "record skipped",
                vec![
                    acked(1, 0),
                    acked(2, 1),
                    acked(3, 2),
                    polled("x", 0, 1),
                    polled("x", 2, 3),
                ],
                &[1, 2, 3],
                &["poll-order"],
            ),
            (
                "delivered twice",
                vec![acked(1, 0), polled("x", 0, 1), polled("x", 0, 1)],
                &[1],
                &["poll-order"],
            ),
        ];
        let mut objected = BTreeSet::new();
        for (case, entries, log, expected) in rows {
            let summary = Summary::of_one_producer(&with_log(entries, log));
            let names: Vec<&str> = summary.violations.iter().map(|(name, _)| *name).collect();
            assert_eq!(names, expected, "{case}");
            assert_eq!(summary.holds(), expected.is_empty(), "{case}");
            objected.extend(names);
        }
        assert_eq!(
            objected.len(),
            OF_LOSSLESS_RUNS.len() + 1,
            "a checker has no case"
        );
    }

    #[test]
    fn with_many_producers_an_unknown_write_may_arrive_late() {
        let entries = with_log(vec![unknown(1), acked(2, 0)], &[2, 1]);
        assert!(Summary::of_many_producers(&entries).holds());
    }

    #[test]
    fn the_summary_counts_what_was_lost() {
        let entries = with_log(vec![acked(1, 0), acked(2, 1), acked(9, 2)], &[1]);
        let summary = Summary::of_one_producer(&entries);
        assert_eq!((summary.acknowledged, summary.read), (3, 1));
        assert_eq!(summary.longest_pause, Duration::from_millis(70));
        assert!(
            summary.to_string().contains("lost                   2"),
            "{summary}"
        );
    }
}
