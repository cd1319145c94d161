//! A mirror of two replicas, with another replica as its source.

mod rejoin;

use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::{TransactionEnd, batches};
use kuorum_protocol::{ProducerEpoch, ProducerId};
use kuorum_replication::mirror::Stop;

use super::*;
use crate::partition::tests::{Replica, consume, exchange, terms};
use crate::partition::{ReadError, ReadSpec};

const OPENING: MirrorMode = MirrorMode::Opening {
    since: LeaderEpoch(1),
    defers: true,
};
const OPEN: MirrorMode = MirrorMode::Open {
    since: LeaderEpoch(1),
    end: Offset(3),
};

struct Sites {
    source: Replica,
    leader: Replica,
    follower: Replica,
    epoch: i32,
    /// What the controllers have committed.
    epochs: Vec<CopiedEpoch>,
    reported: Option<MirrorChange>,
    own_retention: bool,
}

impl Sites {
    fn new(own_retention: bool) -> Self {
        let mut sites = Self {
            source: Replica::new(1, terms(1)),
            leader: Replica::new(1, terms(1)),
            follower: Replica::new(2, terms(1)),
            epoch: -1,
            epochs: Vec::new(),
            reported: None,
            own_retention,
        };
        sites.source.lead(50, 1, &[1]);
        sites.elect_other();
        sites
    }

    fn write(&mut self, records: usize) {
        self.source.append(records).unwrap();
        self.source.flush();
    }

    fn delete_at_source(&mut self, before: i64) {
        let before = Some(Offset(before));
        let deleted = self.source.step(|it, _, fx| it.delete_records(before, fx));
        deleted.unwrap();
    }

    fn elect_other(&mut self) {
        let mode = MirrorMode::Following {
            own_retention: self.own_retention,
            epochs: self.epochs.clone(),
        };
        self.elect_other_in(&mode);
    }

    fn elect_other_in(&mut self, mode: &MirrorMode) {
        std::mem::swap(&mut self.leader, &mut self.follower);
        self.epoch += 1;
        self.set_mode(mode);
        self.leader.lead(self.epoch, self.epoch, &[1, 2]);
        let leader = self.leader.it.identity().me.0;
        self.follower.follow(leader, self.epoch, self.epoch);
    }

    fn set_mode(&mut self, mode: &MirrorMode) {
        self.leader.it.set_mirror_mode(mode.clone());
        self.follower.it.set_mirror_mode(mode.clone());
    }

    fn replicate(&mut self) {
        self.leader.flush();
        (0..4).for_each(|_| exchange(&mut self.leader, &mut self.follower));
    }

    /// Copies and replicates until nothing changes. Returns why the partition stopped, if it did.
    fn copy(&mut self) -> Option<Stop> {
        for _ in 0..10 {
            let (source, mirror) = (&self.source.it, &mut self.leader.it);
            match mirror.mirror_step(source.leader_hint().leader_epoch) {
                MirrorStep::Report(change) => {
                    self.reported = Some(change);
                    return None;
                }
                MirrorStep::Stopped(stop) => return Some(stop),
                MirrorStep::Wait | MirrorStep::Outdated => {}
                MirrorStep::PersistStart => self.leader.step(|it, _, fx| {
                    it.begin_persist_start(fx);
                    it.finish_jobs(fx);
                }),
                MirrorStep::Offsets { ticket } => {
                    let (start, end) = (source.log().start_offset(), source.high_watermark());
                    mirror.on_source_offsets(&ticket, start, end);
                }
                MirrorStep::EpochEnd { epoch, ticket } => {
                    let answer = source.end_offset_for_epoch(None, epoch).unwrap();
                    mirror.on_source_epoch_end(&ticket, answer);
                }
                MirrorStep::Fetch { ticket, .. } => self.fetch(&ticket),
            }
            self.replicate();
        }
        None
    }

    fn fetch(&mut self, ticket: &MirrorTicket) {
        let Ok(read) = self.source.read(consume(ticket.offset.0)) else {
            return self.leader.it.on_source_out_of_range(ticket);
        };
        let fetched = SourceFetched {
            records: read.records,
            high_watermark: read.high_watermark,
            log_start: read.log_start,
        };
        let before = self.leader.it.log().end_offset();
        while let Some(entry) = self
            .leader
            .step(|it, now, fx| it.on_source_fetched(ticket, &fetched, now, fx).unwrap())
        {
            assert_eq!(self.leader.it.log().end_offset(), before);
            self.epochs.push(entry);
            self.leader.it.mirror_epoch_committed(&entry);
        }
    }

    fn open(&mut self) -> Option<Opened> {
        self.leader
            .step(|it, now, fx| it.open_mirror(now, fx).unwrap())
    }

    /// Returns the start and end that both replicas have.
    fn range(&self) -> (i64, i64) {
        let [leader, follower] = [&self.leader, &self.follower]
            .map(|replica| replica.it.log_view())
            .map(|log| (log.log_start.0, log.log_end.0));
        assert_eq!(leader, follower);
        leader
    }

    fn refusal(&mut self) -> ErrorCode {
        ErrorCode::from(&self.leader.append(1).unwrap_err())
    }
}

/// KIP-1279.
#[test]
fn consumers_resume_in_our_epochs_whatever_the_sources_are() {
    let mut sites = Sites::new(false);
    sites.write(3);
    assert_eq!(sites.copy(), None);
    sites.source.lead(51, 2, &[1]);
    sites.write(2);
    sites.elect_other();
    assert_eq!((sites.copy(), sites.range()), (None, (0, 5)));

    let resumed = ReadSpec {
        current_leader_epoch: Some(LeaderEpoch(1)),
        last_fetched_epoch: Some(LeaderEpoch(0)),
        ..consume(3)
    };
    let read = sites.leader.read(resumed).unwrap();
    let epochs = batches(&read.records).map(|batch| batch.unwrap().leader_epoch().0);
    assert_eq!((read.diverging, epochs.collect()), (None, vec![1]));
    assert_eq!(sites.refusal(), ErrorCode::PolicyViolation);
}

#[test]
fn a_copy_begins_at_the_sources_start() {
    for (name, start) in [("inside a batch", 4), ("between two", 6), ("empty", 9)] {
        let mut sites = Sites::new(true);
        (0..3).for_each(|_| sites.write(3));
        sites.delete_at_source(start);
        assert_eq!((sites.copy(), sites.range()), (None, (start, 9)), "{name}");
        sites.elect_other();
        sites.write(1);
        assert_eq!((sites.copy(), sites.range()), (None, (start, 10)), "{name}");
    }
}

/// redpanda#30996 and #30785.
#[test]
fn delete_records_on_an_idle_source_arrives_across_an_election() {
    for (own_retention, start) in [(false, 6), (true, 0)] {
        let mut sites = Sites::new(own_retention);
        sites.write(6);
        sites.copy();
        sites.delete_at_source(6);
        for _ in 0..2 {
            sites.elect_other();
            assert_eq!((sites.copy(), sites.range()), (None, (start, 6)));
        }
        let deleted = sites.leader.step(|it, _, fx| it.delete_records(None, fx));
        assert_eq!(matches!(deleted, Err(ReadError::Mirrored)), !own_retention);
    }
}

#[test]
fn only_a_mirror_with_its_own_retention_deletes_old_records_by_itself() {
    for own_retention in [false, true] {
        let mut sites = Sites::new(own_retention);
        sites.write(6);
        sites.copy();
        let year = Duration::from_secs(365 * 24 * 3_600);
        let deleted = sites
            .leader
            .step(|it, now, fx| it.delete_expired(now + year, fx));
        assert_eq!(deleted.is_some(), own_retention);
    }
}

/// kafka#22248.
#[test]
fn a_source_that_ran_ahead_or_elected_uncleanly_stops_the_copy_and_truncates_nothing() {
    for is_new_leader in [false, true] {
        let copied = || {
            let mut sites = Sites::new(true);
            (0..2).for_each(|_| sites.write(2));
            sites.copy();
            if is_new_leader {
                sites.elect_other();
            }
            sites
        };
        let mut sites = copied();
        sites.write(4);
        sites.delete_at_source(5);
        let (end, start) = (Offset(4), Offset(5));
        assert_eq!(sites.copy(), Some(Stop::RanAhead { end, start }));
        assert_eq!(sites.range(), (0, 4));

        let mut sites = copied();
        sites.source = Replica::new(2, terms(1));
        sites.source.lead(50, 1, &[2]);
        sites.write(2);
        sites.source.lead(51, 2, &[2]);
        (0..3).for_each(|_| sites.write(2));
        let from = Some(Offset(2));
        assert_eq!(sites.copy(), Some(Stop::LostRecords { from, end }));
        assert_eq!(sites.range(), (0, 4));
    }
}

/// Returns a mirror that ends at 3, with a transaction that is open from 1.
fn in_transaction() -> Sites {
    let mut sites = Sites::new(false);
    sites.write(1);
    sites.source.append_in_transaction(2, 0).unwrap();
    sites.source.flush();
    sites.copy();
    assert_eq!(sites.leader.it.last_stable_offset(), Offset(1));
    sites
}

#[test]
fn a_copy_goes_on_after_records_that_it_would_have_deleted() {
    for (name, start) in [("only the marker", 4), ("inside a batch", 5), ("all", 7)] {
        let mut sites = in_transaction();
        commit(&mut sites.source, 0);
        sites.write(3);
        sites.delete_at_source(start);
        for end in [7, 8] {
            assert_eq!(
                (sites.copy(), sites.range()),
                (None, (start, end)),
                "{name}"
            );
            assert_eq!(sites.leader.it.last_stable_offset(), Offset(end), "{name}");
            sites.elect_other();
            sites.write(1);
        }
    }
}

#[test]
fn every_leader_of_an_opening_partition_reports_the_same() {
    for is_replicated in [false, true] {
        let mut sites = in_transaction();
        sites.elect_other_in(&OPENING);
        assert_eq!(sites.open(), None, "not committed yet");
        if is_replicated {
            sites.replicate();
        }
        sites.elect_other_in(&OPENING);
        sites.open();
        sites.replicate();
        let opened = sites.open().unwrap();
        let aborted = opened.aborted.iter().map(|it| it.first_offset.0);
        assert_eq!((opened.end, aborted.collect()), (Offset(3), vec![1]));
        assert_eq!(sites.leader.it.last_stable_offset(), Offset(5));
        assert_eq!(sites.refusal(), ErrorCode::LeaderNotAvailable);

        // The local producer has the id, epoch and sequence of the source's.
        sites.set_mode(&OPEN);
        sites.set_mode(&OPENING);
        let appended = sites.leader.append_in_transaction(2, 0).unwrap();
        assert_eq!(
            (appended.duplicate, appended.base_offset),
            (false, Offset(5))
        );
        sites.replicate();
        sites.elect_other_in(&OPEN);
        assert_eq!(
            sites.range(),
            (0, 7),
            "an open partition is not opened again"
        );
    }
}

#[test]
fn an_unclean_leader_that_missed_the_opening_repeats_it() {
    let mut sites = in_transaction();
    sites.elect_other_in(&OPENING);
    sites.open();
    sites.elect_other_in(&OPEN);
    sites.replicate();
    assert_eq!(sites.leader.it.last_stable_offset(), Offset(5));
    assert!(sites.leader.it.log().producers().is_empty());
}

#[test]
fn an_unclean_leader_that_has_only_the_markers_completes_the_opening() {
    let mut sites = in_transaction();
    sites.elect_other_in(&OPENING);
    let aborted = sites
        .leader
        .step(|it, now, _| it.log.abort_open_transactions(LeaderEpoch(1), now));
    aborted.unwrap();
    sites.set_mode(&OPEN);
    sites.leader.lead(2, 2, &[1, 2]);
    assert!(sites.leader.it.log().producers().is_empty());
}

fn commit(replica: &mut Replica, coordinator_epoch: i32) -> Appended {
    let end = TransactionEnd {
        producer_id: ProducerId(9999),
        producer_epoch: ProducerEpoch(0),
        committed: true,
        coordinator_epoch,
        transaction_version: 1,
    };
    replica.step(|it, now, fx| it.end_transaction(&end, now, fx).unwrap())
}

/// Returns an open partition whose copy is one committed transaction, and ends at 3.
fn promoted(defers: bool) -> Sites {
    let mut sites = Sites::new(false);
    sites.source.append_in_transaction(2, 0).unwrap();
    commit(&mut sites.source, 7);
    sites.source.flush();
    sites.copy();
    let since = LeaderEpoch(1);
    sites.elect_other_in(&MirrorMode::Opening { since, defers });
    assert_eq!(sites.open(), None, "the follower's log may be longer");
    sites.replicate();
    assert_eq!(sites.open().unwrap().end, Offset(3));
    sites.set_mode(&OPEN);
    sites
}

#[test]
fn a_promotion_takes_no_offset_until_the_first_write() {
    type Event = fn(&mut Sites);
    let delete_all: Event = |sites| {
        sites.replicate();
        sites
            .leader
            .step(|it, _, fx| it.delete_records(None, fx).unwrap());
    };
    let events: [(&str, Event); 6] = [
        ("nothing", |_| {}),
        ("an election", |sites| sites.elect_other_in(&OPEN)),
        ("all records are deleted", delete_all),
        ("a first write is truncated", |sites| {
            sites.leader.append(1).unwrap();
            sites.elect_other_in(&OPEN);
            sites.replicate();
            sites.elect_other_in(&OPEN);
        }),
        ("a first write is too large", |sites| {
            let mut config = sites.leader.it.log().config().clone();
            config.max_message_bytes = 500;
            sites.leader.it.set_log_config(config);
            sites.leader.append(100).unwrap_err();
        }),
        ("a first write is not verified", |sites| {
            let mut batch = sites
                .source
                .it
                .log()
                .read(Offset(0), Offset(2), 1, true)
                .unwrap()
                .to_vec();
            sites
                .leader
                .step(|it, now, fx| it.append(&mut batch, now, fx).unwrap_err());
        }),
    ];
    for (name, event) in events {
        // Without `defers`, the log is as 0.3.0 leaves it.
        for (defers, end) in [(true, 3), (false, 4)] {
            let mut sites = promoted(defers);
            event(&mut sites);
            sites.replicate();
            assert_eq!(sites.range().1, end, "{name}");
            assert!(sites.leader.it.producers().unwrap().is_empty(), "{name}");
            // The local producer has the id, epoch and sequence of the source's.
            for is_retry in [false, true] {
                let it = sites.leader.append_in_transaction(2, 0).unwrap();
                assert_eq!(
                    (it.duplicate, it.base_offset),
                    (is_retry, Offset(4)),
                    "{name}"
                );
                delete_all(&mut sites);
            }
        }
    }
}

#[test]
fn only_local_batches_count_as_used_sequences() {
    for defers in [true, false] {
        let (mut leader, producer) = (promoted(defers).leader, ProducerId(9999));
        assert!(!leader.it.knows_sequence_of(producer));
        let history = leader.it.history_of(producer);
        assert!(!matches!(history, crate::ProducerHistory::WroteHere(_)));
        leader.append_in_transaction(1, 0).unwrap();
        commit(&mut leader, 0);
        let reused = leader.append_in_transaction(1, 0).unwrap_err();
        assert_eq!(ErrorCode::from(&reused), ErrorCode::UnknownProducerId);
    }
}

#[test]
fn the_sources_coordinator_does_not_fence_a_marker_that_is_the_first_write() {
    let mut sites = promoted(true);
    assert_eq!(commit(&mut sites.leader, 0).base_offset, Offset(4));
}

#[test]
fn a_first_write_that_arrived_without_its_records_is_not_prepared_twice() {
    let mut sites = promoted(true);
    sites
        .leader
        .step(|it, now, fx| it.end_copy(now, fx).unwrap());
    sites.replicate();
    sites.elect_other_in(&OPEN);
    let it = sites.leader.append_in_transaction(2, 0).unwrap();
    assert_eq!((it.duplicate, it.base_offset), (false, Offset(4)));
}
