//! What the applications wrote and were told, and the check of a full read against it.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, bail};
use kuorum_checks::checkers::{FINAL, Loss, OF_LOSSLESS_RUNS, Run};
use kuorum_checks::history::{Entry, Event, Outcome};

/// The checkers that allow for the gaps that markers and compaction leave between offsets.
const CHECKERS: [&str; 5] = [
    "acked-is-read",
    "aborted-read",
    "duplicate",
    "inconsistent-offsets",
    "send-order",
];

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) topic: &'static str,
    pub(super) key: String,
    pub(super) offset: Option<i64>,
    /// `Failed` also stands for aborted and for deleted on purpose: nobody may read the record.
    pub(super) outcome: Outcome,
}

/// A record that a consumer received.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) topic: String,
    pub(super) offset: i64,
    pub(super) value: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// A write's id is its index.
    pub(super) writes: Vec<Write>,
    /// Each group's latest acknowledged commit.
    pub(super) commits: BTreeMap<&'static str, i64>,
    /// The topics whose producers are not idempotent. In these topics, a retry may write a record
    /// twice.
    pub(super) repeating: Vec<Arc<str>>,
}

/// Returns the record value for the write `id`. A producer may pad the value with spaces.
pub(super) fn value(id: usize) -> String {
    format!("{id} amount=1000 reference={id:040}")
}

impl Records {
    /// Returns the offset after a topic's last acknowledged record.
    pub(super) fn end(&self, topic: &str) -> i64 {
        let acked = self
            .writes
            .iter()
            .filter(|it| it.topic == topic && it.outcome == Outcome::Acked);
        acked
            .filter_map(|it| it.offset)
            .max()
            .map_or(0, |it| it + 1)
    }

    /// Checks a read of all topics. It must contain what was acknowledged `before` it began.
    pub(super) fn check(&self, before: &Self, reads: &[Read]) -> Result<()> {
        let mut events = Vec::new();
        let mut compacted = Vec::new();
        for (id, write) in self.writes.iter().enumerate() {
            let outcome = match write.outcome {
                Outcome::Acked => before
                    .writes
                    .get(id)
                    .map_or(Outcome::Unknown, |it| it.outcome),
                other => other,
            };
            let replaces = |it: &Write| it.key == write.key && it.outcome != Outcome::Failed;
            if let Some(offset) = write.offset
                && self.writes[id + 1..].iter().any(replaces)
            {
                compacted.push(Loss {
                    topic: write.topic.into(),
                    partition: 0,
                    offsets: offset..offset + 1,
                });
            }
            events.push(Event::Assigned {
                reader: FINAL.into(),
                topic: write.topic.into(),
            });
            events.push(Event::Wrote {
                stream: write.topic.into(),
                topic: write.topic.into(),
                partition: 0,
                id: id as u64,
                sent: 0.0,
                outcome,
                offset: write.offset,
                error: None,
            });
        }
        for read in reads {
            let id = read.value.split(' ').next().and_then(|it| it.parse().ok());
            let Some(id) = id.filter(|id| value(*id) == read.value.trim_end()) else {
                bail!("changed: {read:?}");
            };
            events.push(Event::Polled {
                reader: FINAL.into(),
                topic: read.topic.as_str().into(),
                partition: 0,
                offset: read.offset,
                leader_epoch: 0,
                id: id as u64,
            });
        }
        let entries: Vec<_> = events
            .into_iter()
            .map(|event| Entry { at: 0.0, event })
            .collect();
        let run = Run {
            entries: &entries,
            allowed: &compacted,
            repeating: &self.repeating,
        };
        for checker in OF_LOSSLESS_RUNS
            .iter()
            .filter(|it| CHECKERS.contains(&it.name))
        {
            let wrong = (checker.check)(&run);
            if let Some(first) = wrong.first() {
                bail!("{}: {first} ({} in all)", checker.name, wrong.len());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_compaction_may_remove_an_acknowledged_record() {
        let writes = [Outcome::Acked, Outcome::Acked, Outcome::Failed]
            .into_iter()
            .zip(0..);
        let writes = writes.map(|(outcome, offset)| Write {
            topic: "t",
            key: "k".to_owned(),
            offset: Some(offset),
            outcome,
        });
        let records = Records {
            writes: writes.collect(),
            ..Records::default()
        };
        for (reads, expected) in [
            (vec![(0, value(0)), (1, value(1))], ""),
            (vec![(1, value(1))], ""),
            (vec![(0, value(0))], "acked-is-read"),
            (vec![(1, value(1)), (2, value(2))], "aborted-read"),
            (vec![(1, value(1)), (3, value(1))], "duplicate"),
            (vec![(1, value(1).replace("=1000", "=9000"))], "changed"),
        ] {
            let reads = reads.into_iter().map(|(offset, value)| Read {
                topic: "t".to_owned(),
                offset,
                value,
            });
            let error = records.check(&records, &reads.collect::<Vec<_>>()).err();
            let error = error.map(|it| it.to_string()).unwrap_or_default();
            assert_eq!(error.split(':').next(), Some(expected), "{error}");
        }
    }
}
