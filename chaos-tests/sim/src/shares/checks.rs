//! The properties of a share group. They compare what workers and the operator did with what a new
//! coordinator would load, and apply to the records that the current leader's log has.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use kuorum_coordinator::Machine;
use kuorum_coordinator::share::partition::{Acknowledgement, Acquired, Resolution};
use kuorum_coordinator::share::settings::{OnFailure, Ordering, ShareSettings};
use kuorum_coordinator::share::shard::Shard;
use kuorum_coordinator::share::state::{DeliveryState, StoredState};
use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Offset};

use super::UPDATES_PER_SNAPSHOT;
use super::log::{Lineage, Log, MAX_BATCH_RECORDS, Record};
use super::worker::{Request, Response};
use crate::checkers::Violation;

/// Something that happened to a record at a leader, whether or not the leader could store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    Acquired,
    Acknowledged(i8),
    Confirmed(i8),
    Letter,
    Resolved(Resolution),
}

/// A record that a worker is processing.
#[derive(Debug)]
struct Lock {
    member: String,
    record: Record,
    until: Monotonic,
    leader_epoch: LeaderEpoch,
}

pub(super) struct Checks {
    /// The first violation.
    pub violation: Option<Violation>,
    /// How many of the coordinator's batches have been replayed.
    pub batches: usize,
    settings: ShareSettings,
    replica: Shard<()>,
    stored: StoredState,
    /// The log that the stored state describes.
    lineage: Rc<Lineage>,
    /// The state after the last offset reset.
    reset: StoredState,
    /// Each record's history since the last offset reset.
    facts: BTreeMap<Record, Vec<Fact>>,
    locks: Vec<Lock>,
}

impl Checks {
    pub fn new(settings: ShareSettings) -> Self {
        Self {
            violation: None,
            batches: 0,
            settings,
            replica: Shard::new(UPDATES_PER_SNAPSHOT),
            stored: StoredState::new(Offset::UNKNOWN),
            lineage: Rc::default(),
            reset: StoredState::new(Offset::UNKNOWN),
            facts: BTreeMap::new(),
            locks: Vec::new(),
        }
    }

    /// Whether the offsets were reset after `state_epoch`. Earlier work then counts for nothing.
    pub fn is_outdated(&self, state_epoch: i32) -> bool {
        state_epoch < self.stored.state_epoch
    }

    pub fn note(&mut self, state_epoch: i32, record: Option<Record>, fact: Fact) {
        if let Some(record) = record.filter(|_| !self.is_outdated(state_epoch)) {
            self.facts.entry(record).or_default().push(fact);
        }
    }

    /// Checks the state after the coordinator's next committed batch.
    pub fn committed(&mut self, records: &[(Bytes, Option<Bytes>)], log: &Log, now: Now) {
        self.batches += 1;
        for (key, value) in records {
            let replayed = self.replica.replay(key, value.as_ref(), now);
            replayed.expect("what a shard has written can be read");
        }
        let (_, state) = self
            .replica
            .states()
            .next()
            .expect("nothing deletes the state");
        let before = std::mem::replace(&mut self.stored, state.clone());
        self.lineage = log.lineage(self.stored.data_epoch);
        if self.is_outdated(before.state_epoch) {
            self.reset = self.stored.clone();
            self.facts.clear();
            self.locks.clear();
        }
        let changed_from = match before.data_epoch == self.stored.data_epoch {
            true => before.start_offset.min(self.stored.start_offset),
            false => Offset::ZERO,
        };
        let changed_until = end(&before).max(end(&self.stored));
        for record in log
            .records(changed_from)
            .take_while(|it| it.offset < changed_until)
        {
            self.confirmed_is_committed(record);
            self.finished_for_a_reason(record);
        }
    }

    /// A truncated record loses its state, so it may be delivered again if its leader returns.
    pub fn truncated(&mut self, log: &Log) {
        for (record, facts) in &mut self.facts {
            if !log.is_kept_since(log.epoch(), *record) {
                facts.retain(|fact| !matches!(fact, Fact::Confirmed(_)));
            }
        }
    }

    /// Checks an acquisition from `log`. A replaced leader cannot know what its successor confirms.
    pub fn acquired(&mut self, state_epoch: i32, offset: Offset, log: &Log, current: &Log) {
        if log.is_hidden(offset) {
            self.fail(
                "aborted-stays-hidden",
                format!("offset {offset} was acquired"),
            );
        }
        self.note(state_epoch, log.record(offset), Fact::Acquired);
        if let Some(record) = log.record(offset)
            && log.epoch() == current.epoch()
            && !self.is_outdated(state_epoch)
            && self.is_settled(record)
        {
            self.fail_at("confirmed-is-committed", record, "was acquired again");
        }
    }

    /// Checks that a record on its last delivery attempt is the only record in the response.
    pub fn last_delivery(&mut self, acquired: &Acquired, is_last: bool) {
        let records: i64 = acquired
            .ranges
            .iter()
            .map(|range| range.last.0 - range.first.0 + 1)
            .sum();
        if is_last && records > 1 {
            self.fail("last-delivery-alone", format!("{:?}", acquired.ranges));
        }
    }

    /// Checks a response as the leader sends it.
    pub fn responded(&mut self, request: &Request, response: &Response, log: &Log) {
        if self.is_outdated(response.state_epoch) {
            return;
        }
        for (delivery, kind) in &request.acknowledgements {
            if let Some(record) = delivery
                .record
                .filter(|it| log.record(it.offset) == Some(*it))
                && log.is_kept_since(response.leader_epoch, record)
            {
                self.note(response.state_epoch, Some(record), Fact::Confirmed(*kind));
                self.confirmed_is_committed(record);
            }
        }
        if self.is_ordered() {
            for record in response.locked.iter().filter_map(|it| it.record) {
                self.keys_in_order(record, response.leader_epoch, log);
            }
        }
    }

    /// With order, no two members hold unexpired locks on one key. A truncated record loses its
    /// lock with the rest of its state.
    pub fn working(&mut self, member: &str, response: &Response, log: &Log, now: Now) {
        if !self.is_ordered() || self.is_outdated(response.state_epoch) {
            return;
        }
        let records = response.locked.iter().filter_map(|it| it.record);
        self.locks.extend(records.map(|record| Lock {
            member: member.to_owned(),
            record,
            until: response.until,
            leader_epoch: response.leader_epoch,
        }));
        self.locks.retain(|lock| {
            lock.until > now.monotonic && log.is_kept_since(lock.leader_epoch, lock.record)
        });
        self.locks.sort_by_key(|lock| lock.record.key);
        let mut pairs = self.locks.windows(2);
        if let Some(pair) =
            pairs.find(|it| it[0].record.key == it[1].record.key && it[0].member != it[1].member)
        {
            let what = format!("{pair:?}");
            self.fail("one-holder-per-key", what);
        }
    }

    pub fn stopped_working(&mut self, member: &str) {
        self.locks.retain(|lock| lock.member != member);
    }

    /// The settings bound the ranges and keys in memory, however long the backlog is.
    pub fn memory(&mut self, tracked: usize) {
        let bound = match self.settings.ordering {
            Ordering::Key => 2 * self.settings.window_records,
            Ordering::None => self.settings.window_records + MAX_BATCH_RECORDS,
        };
        if tracked > bound {
            self.fail(
                "bounded-memory",
                format!("{tracked} entries exceed {bound}"),
            );
        }
    }

    /// A read that acquires nothing must move the read position, or waiting would repeat it.
    pub fn read_advanced(&mut self, from: Offset, next: Option<Offset>) -> bool {
        let advanced = next.is_none_or(|next| next > from);
        if !advanced {
            self.fail(
                "waiting-reads-nothing",
                format!("after offset {from}, it reads {next:?}"),
            );
        }
        advanced
    }

    pub fn unfinished(&self, log: &Log) -> Option<Record> {
        log.records(Offset::ZERO)
            .find(|it| !self.state(*it).is_finished())
    }

    pub fn finish(&mut self, log: &Log) {
        if let Some(record) = self.unfinished(log) {
            self.fail_at("everything-finishes", record, "is unfinished after healing");
        }
    }

    /// A confirmed accept or reject is committed, and only an operator undoes it.
    fn confirmed_is_committed(&mut self, record: Record) {
        let is_undone = match self.state(record) {
            DeliveryState::Available | DeliveryState::Acquired => self.is_settled(record),
            DeliveryState::Archiving | DeliveryState::Blocked => {
                self.has(record, Fact::Confirmed(Acknowledgement::ACCEPT))
            }
            DeliveryState::Acknowledged | DeliveryState::Archived => false,
        };
        if is_undone {
            self.fail_at(
                "confirmed-is-committed",
                record,
                "lacks its confirmed outcome",
            );
        }
    }

    /// Only acceptance, a committed letter, or a configured or requested discard finishes a record.
    fn finished_for_a_reason(&mut self, record: Record) {
        let has = |fact| self.has(record, fact);
        if !self.state(record).is_finished()
            || has(Fact::Acknowledged(Acknowledgement::ACCEPT))
            || (record.offset < self.reset.start_offset && record.epoch <= self.reset.data_epoch)
        {
            return;
        }
        let deliveries = self
            .history(record)
            .iter()
            .filter(|it| **it == Fact::Acquired);
        let failed = has(Fact::Acknowledged(Acknowledgement::REJECT))
            || deliveries.count() >= self.settings.delivery_limit as usize;
        let blocks = self.is_ordered()
            && self.settings.on_failure == OnFailure::Block
            && !has(Fact::Resolved(Resolution::Skip));
        let needs_letter = self.settings.dead_letter_topic.is_some() && !has(Fact::Letter);
        if !failed || blocks || needs_letter {
            self.fail_at("finished-for-a-reason", record, "was dropped");
        }
    }

    /// With order, no record is delivered before its key's earlier ones are durably finished.
    fn keys_in_order(&mut self, record: Record, leader_epoch: LeaderEpoch, log: &Log) {
        let overtaken = log
            .records(self.stored.start_offset)
            .take_while(|it| it.offset < record.offset && log.is_kept_since(leader_epoch, *it))
            .find(|it| it.key == record.key && !self.state(*it).is_finished());
        if let Some(earlier) = overtaken {
            self.fail_at(
                "keys-in-order",
                earlier,
                &format!("was overtaken by {record:?}"),
            );
        }
    }

    /// Returns the committed state, which says nothing about the records of another log.
    fn state(&self, record: Record) -> DeliveryState {
        if !self.lineage.contains(record) {
            return DeliveryState::Available;
        }
        if record.offset < self.stored.start_offset {
            return DeliveryState::Archived;
        }
        let ranges = &self.stored.ranges;
        let range = ranges.get(ranges.partition_point(|it| it.last < record.offset));
        range
            .filter(|it| it.first <= record.offset)
            .map_or(DeliveryState::Available, |it| it.state)
    }

    /// Whether a worker has been promised that the record will not be delivered again.
    fn is_settled(&self, record: Record) -> bool {
        self.has(record, Fact::Confirmed(Acknowledgement::ACCEPT))
            || (self.has(record, Fact::Confirmed(Acknowledgement::REJECT))
                && !self.has(record, Fact::Resolved(Resolution::Retry)))
    }

    fn is_ordered(&self) -> bool {
        self.settings.ordering == Ordering::Key
    }

    fn history(&self, record: Record) -> &[Fact] {
        self.facts
            .get(&record)
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    fn has(&self, record: Record, fact: Fact) -> bool {
        self.history(record).contains(&fact)
    }

    fn fail_at(&mut self, checker: &'static str, record: Record, what: &str) {
        let (state, history) = (self.state(record), self.history(record));
        let what = format!("{record:?} {what}: stored as {state:?} after {history:?}");
        self.fail(checker, what);
    }

    fn fail(&mut self, checker: &'static str, what: String) {
        self.violation.get_or_insert(Violation { checker, what });
    }
}

/// Returns the first offset that the state does not describe.
fn end(state: &StoredState) -> Offset {
    state
        .ranges
        .last()
        .map_or(state.start_offset, |range| range.last.plus(1))
}
