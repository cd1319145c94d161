//! Records what producers sent and consumers received, and turns it into a history for
//! [`kuorum_checks`] to judge.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_checks::checkers::FINAL;
use kuorum_checks::history::{Entry, Event, Outcome};
use kuorum_checks::summary::Summary;
use kuorum_protocol::ProducerId;

/// A partition of a topic.
pub(crate) type PartitionKey = (String, i32);

/// What a log holds, by offset.
pub(crate) type Contents = BTreeMap<i64, String>;

/// What a producer knows of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteState {
    /// No answer yet.
    Waiting,
    /// Acknowledged at this offset.
    At(i64),
    /// The write failed, but the record may be in the log.
    Unknown,
    /// The write failed, and the record is certainly not in the log.
    Absent,
}

#[derive(Clone, Debug)]
struct Sent {
    id: u64,
    place: PartitionKey,
    state: WriteState,
}

/// Everything that is known of the records of a run. A record's value is its producer's name, a
/// slash, and a number that grows.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    sent: BTreeMap<String, Sent>,
    /// The id of each value, in the order in which the values first appeared.
    ids: BTreeMap<String, u64>,
    reads: Vec<Event>,
    /// Where each consumer is.
    positions: BTreeMap<(String, PartitionKey), i64>,
    producer_ids: BTreeSet<ProducerId>,
    /// The first violated property.
    pub(crate) violation: Option<String>,
}

/// The value of a producer's record.
pub(crate) fn value(producer: &str, number: u64) -> String {
    format!("{producer}/{number:06}")
}

impl Ledger {
    pub(crate) fn violated(&mut self, what: String) {
        self.violation.get_or_insert(what);
    }

    pub(crate) fn sent(&mut self, value: String, place: PartitionKey) {
        let (id, state) = (self.id(&value), WriteState::Waiting);
        self.sent.insert(value, Sent { id, place, state });
    }

    fn id(&mut self, value: &str) -> u64 {
        let next = self.ids.len() as u64;
        *self.ids.entry(value.to_owned()).or_insert(next)
    }

    fn polled(&mut self, reader: &str, place: &PartitionKey, offset: i64, value: &str) -> Event {
        Event::Polled {
            reader: reader.into(),
            topic: place.0.as_str().into(),
            partition: place.1,
            offset,
            // No election is unclean here, so an offset identifies a record whatever its epoch.
            leader_epoch: 0,
            id: self.id(value),
        }
    }

    pub(crate) fn told(&mut self, value: &str, state: WriteState) {
        if let Some(sent) = self.sent.get_mut(value) {
            sent.state = state;
        }
    }

    /// Counts the acknowledged records, and those with an unknown outcome.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let of = |wanted: fn(WriteState) -> bool| {
            let those = self.sent.values().filter(|sent| wanted(sent.state));
            those.count() as u64
        };
        (
            of(|state| matches!(state, WriteState::At(_))),
            of(|state| matches!(state, WriteState::Unknown)),
        )
    }

    /// How many records have no answer yet.
    pub(crate) fn waiting(&self) -> usize {
        let waiting = self
            .sent
            .values()
            .filter(|sent| sent.state == WriteState::Waiting);
        waiting.count()
    }

    /// Consumer `who` was given a record.
    pub(crate) fn seen(&mut self, who: &str, place: &PartitionKey, offset: i64, value: &str) {
        self.positions
            .insert((who.to_owned(), place.clone()), offset + 1);
        let event = self.polled(who, place, offset, value);
        self.reads.push(event);
    }

    /// Returns a consumer's position.
    pub(crate) fn position(&self, who: &str, place: &PartitionKey) -> i64 {
        let position = self.positions.get(&(who.to_owned(), place.clone()));
        position.copied().unwrap_or_default()
    }

    /// A broker has handed out a producer id.
    pub(crate) fn producer_id(&mut self, id: ProducerId) {
        if !self.producer_ids.insert(id) {
            self.violated(format!("once: producer id {id} was handed out twice"));
        }
    }

    /// Checks the acknowledgements and reads against the logs' contents.
    pub(crate) fn check(&mut self, logs: &BTreeMap<PartitionKey, Contents>) -> Result<(), String> {
        let mut events: Vec<Event> = self
            .sent
            .iter()
            .map(|(value, sent)| sent.event(value))
            .collect();
        events.extend_from_slice(&self.reads);
        // A topic that was written to counts as read even if it no longer exists.
        let topics: BTreeSet<&str> = self
            .sent
            .values()
            .map(|sent| sent.place.0.as_str())
            .collect();
        events.extend(topics.into_iter().map(|topic| Event::Assigned {
            reader: FINAL.into(),
            topic: topic.into(),
        }));
        for (place, contents) in logs {
            for (offset, value) in contents {
                events.push(self.polled(FINAL, place, *offset, value));
            }
        }
        let entries: Vec<Entry> = events
            .into_iter()
            .map(|event| Entry { at: 0.0, event })
            .collect();
        match Summary::of_many_producers(&entries).violations.first() {
            Some((checker, what)) => Err(format!("{checker}: {what}")),
            None => Ok(()),
        }
    }
}

impl Sent {
    fn event(&self, value: &str) -> Event {
        let (outcome, offset) = match self.state {
            WriteState::At(offset) => (Outcome::Acked, Some(offset)),
            WriteState::Waiting | WriteState::Unknown => (Outcome::Unknown, None),
            WriteState::Absent => (Outcome::Failed, None),
        };
        Event::Wrote {
            stream: value.split('/').next().unwrap_or_default().into(),
            topic: self.place.0.as_str().into(),
            partition: self.place.1,
            id: self.id,
            sent: 0.0,
            outcome,
            offset,
            error: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> PartitionKey {
        ("t".to_owned(), 0)
    }

    /// Every check is given a run that violates it.
    #[test]
    fn what_may_not_be_is_refused() {
        type Row = (&'static str, fn(&mut Ledger, &mut Contents));
        let rows: [Row; 11] = [
            ("", |_, _| ()),
            ("acked-is-read", |_, log| {
                log.remove(&0);
            }),
            ("acked-is-read", |ledger, _| {
                ledger.told(&value("a", 2), WriteState::At(0));
            }),
            ("aborted-read", |ledger, _| {
                ledger.told(&value("a", 2), WriteState::Absent);
            }),
            ("duplicate", |_, log| {
                log.insert(2, value("a", 1));
            }),
            ("aborted-read", |_, log| {
                log.insert(2, value("b", 1));
            }),
            ("right-partition", |ledger, log| {
                ledger.sent(value("a", 3), ("t".to_owned(), 1));
                log.insert(2, value("a", 3));
            }),
            ("send-order", |ledger, log| {
                for (number, offset) in [(3, 3), (4, 2)] {
                    ledger.sent(value("a", number), place());
                    ledger.told(&value("a", number), WriteState::At(offset));
                    log.insert(offset, value("a", number));
                }
            }),
            ("inconsistent-offsets", |ledger, _| {
                ledger.seen("y", &place(), 0, &value("a", 2));
            }),
            ("read-stays", |_, log| {
                log.remove(&1);
            }),
            ("poll-order", |ledger, _| {
                ledger.sent(value("a", 9), place());
                ledger.seen("x", &place(), 3, &value("a", 9));
            }),
        ];
        for (check, change) in rows {
            let mut ledger = Ledger::default();
            let mut log = Contents::new();
            for (offset, number) in [(0, 1), (1, 2)] {
                ledger.sent(value("a", number), place());
                ledger.seen("x", &place(), offset, &value("a", number));
                log.insert(offset, value("a", number));
            }
            ledger.told(&value("a", 1), WriteState::At(0));
            ledger.told(&value("a", 2), WriteState::Unknown);
            change(&mut ledger, &mut log);
            let logs = BTreeMap::from([(place(), log)]);
            let found = ledger.check(&logs).err();
            let named = found.as_deref().and_then(|found| found.split(':').next());
            assert_eq!(named.unwrap_or_default(), check, "{found:?}");
        }
    }
}
