//! Tests of replicas through their public API, on simulated disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::{BatchBuilder, BatchMut, BatchView, Codec};
use kuorum_protocol::{BrokerEpoch, ProducerEpoch, ProducerId, Sequence};
use kuorum_replication::acks::Acks;
use kuorum_replication::follower::{FetchFailure, TruncationAction};
use kuorum_replication::{Durability, FollowerStep, IsrProposal, Registration};
use kuorum_storage::salvage::SalvageOutcome;
use kuorum_storage::{CheckpointedState, SimDir};

use super::*;

const LAG: Duration = Duration::from_secs(30);

fn now(seconds: u64) -> Now {
    Now::default() + Duration::from_secs(seconds)
}

/// One replica, with a clock that only the test advances.
pub(super) struct Replica {
    disk: SimDir,
    pub(super) it: Partition<SimDir, &'static str>,
    pub(super) seconds: u64,
    pub(super) completed: Vec<(&'static str, Option<ErrorCode>)>,
    proposals: Vec<IsrProposal>,
    /// The effects of the last step, apart from those moved to `completed` and `proposals`.
    pub(super) last: Effects<&'static str>,
}

impl Replica {
    pub(super) fn new(broker: i32, terms: ReplicationSettings) -> Self {
        let disk = SimDir::new(7);
        let it = Self::open(&disk, broker, terms, CheckpointedState::default());
        Self {
            disk,
            it,
            seconds: 1,
            completed: Vec::new(),
            proposals: Vec::new(),
            last: Effects::default(),
        }
    }

    fn open(
        disk: &SimDir,
        broker: i32,
        terms: ReplicationSettings,
        known: CheckpointedState,
    ) -> Partition<SimDir, &'static str> {
        let dir = disk.subdirectory("bank-transfers-0");
        let (log, _) = Log::open(dir, LogConfig::default(), known, now(0)).unwrap();
        let identity = Identity {
            topic: "bank-transfers".into(),
            topic_id: TopicId::default(),
            index: 0,
            me: BrokerId(broker),
        };
        Partition::new(identity, log, terms, known.high_watermark)
    }

    pub(super) fn step<R>(
        &mut self,
        act: impl FnOnce(&mut Partition<SimDir, &'static str>, Now, &mut Effects<&'static str>) -> R,
    ) -> R {
        let mut fx = Effects::default();
        let result = act(&mut self.it, now(self.seconds), &mut fx);
        self.completed.extend(
            fx.completed
                .drain(..)
                .map(|(token, result)| (token, result.err().map(|error| ErrorCode::from(&error)))),
        );
        self.proposals.extend(fx.propose_isr.take());
        self.last = fx;
        result
    }

    pub(super) fn lead(&mut self, epoch: i32, partition_epoch: i32, isr: &[i32]) {
        let me = self.it.identity().me.0;
        let assignment = assignment(Some(me), epoch, partition_epoch, isr);
        self.step(|it, now, fx| it.apply(&assignment, now, fx));
    }

    pub(super) fn follow(&mut self, leader: i32, epoch: i32, partition_epoch: i32) {
        let assignment = assignment(Some(leader), epoch, partition_epoch, &[1, 2, 3]);
        self.step(|it, now, fx| it.apply(&assignment, now, fx));
    }

    pub(super) fn append(&mut self, values: usize) -> Result<Appended, ProduceError> {
        self.append_as(values, None)
    }

    /// Appends as producer 9999 in epoch 0, starting at this sequence.
    pub(super) fn append_in_transaction(
        &mut self,
        values: usize,
        sequence: i32,
    ) -> Result<Appended, ProduceError> {
        let batch = builder(values, Some(sequence)).transactional().build();
        self.step(|it, now, fx| {
            it.admit(Acks::All)?;
            let view = BatchView::parse(&batch).unwrap();
            let guard = it.to_verify(&view, false, now);
            it.append_verified(&mut batch.to_vec(), guard, now, fx)
        })
    }

    pub(super) fn append_as(
        &mut self,
        values: usize,
        sequence: Option<i32>,
    ) -> Result<Appended, ProduceError> {
        let batch = batch(values, sequence);
        self.step(|it, now, fx| {
            it.admit(Acks::All)?;
            it.append(&mut batch.to_vec(), now, fx)
        })
    }

    pub(super) fn park(&mut self, until: Offset, seconds: u64, token: &'static str) {
        let deadline = now(seconds).monotonic;
        self.step(|it, _, fx| it.park(until, deadline, token, fx));
    }

    fn park_until_confirmed(&mut self, seconds: u64, token: &'static str) {
        let deadline = now(seconds).monotonic;
        self.step(|it, now, fx| it.park_until_confirmed(now, deadline, token, fx));
    }

    pub(super) fn flush(&mut self) {
        while let Some(job) = self.it.begin_flush() {
            let result = job.run();
            self.step(|it, now, fx| it.finish_flush(job, result, now, fx));
        }
    }

    fn fetch_as(&mut self, broker: i32, from: i64) -> Result<ReadOutcome, ReadError> {
        let spec = ReadSpec {
            reader: Reader::Replica {
                broker: BrokerId(broker),
                broker_epoch: BrokerEpoch(100 + i64::from(broker)),
            },
            ..consume(from)
        };
        self.read(spec)
    }

    pub(super) fn read(&mut self, spec: ReadSpec) -> Result<ReadOutcome, ReadError> {
        self.step(|it, now, fx| it.read(spec, now, fx))
    }

    fn code(&mut self, spec: ReadSpec) -> Option<ErrorCode> {
        self.read(spec).err().map(|error| ErrorCode::from(&error))
    }
}

pub(super) fn consume(from: i64) -> ReadSpec {
    ReadSpec {
        from: Offset(from),
        max_bytes: 1 << 20,
        at_least_one: true,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        log_start: None,
        from_follower: false,
        cursor: None,
        reader: Reader::Consumer {
            isolation: Isolation::ReadUncommitted,
        },
    }
}

fn batch(values: usize, sequence: Option<i32>) -> Bytes {
    builder(values, sequence).build()
}

fn builder(values: usize, sequence: Option<i32>) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::None);
    if let Some(sequence) = sequence {
        builder = builder.producer(ProducerId(9999), ProducerEpoch(0), Sequence(sequence));
    }
    for _ in 0..values {
        builder = builder.push(now(0).wall, None, Some(b"Rp1,000,000"), &[]);
    }
    builder
}

fn assignment(leader: Option<i32>, epoch: i32, partition_epoch: i32, isr: &[i32]) -> Assignment {
    let standing: BTreeMap<BrokerId, Registration> = (1..=3)
        .map(|id| {
            let standing = Registration {
                broker_epoch: BrokerEpoch(100 + i64::from(id)),
                may_join: true,
            };
            (BrokerId(id), standing)
        })
        .collect();
    Assignment {
        leader: leader.map(BrokerId),
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
        removing: Default::default(),
        isr: isr.iter().map(|id| BrokerId(*id)).collect(),
        elr: BTreeSet::new(),
        uncompared: Vec::new(),
        recovering: false,
        last_unclean_epoch: None,
        registrations: standing,
        min_racks: Default::default(),
    }
}

pub(super) fn terms(min_isr: usize) -> ReplicationSettings {
    ReplicationSettings {
        min_insync_replicas: min_isr,
        replica_lag_time_max: LAG,
        ..ReplicationSettings::default()
    }
}

/// Sends the next request of `follower` to `leader` and applies the response.
pub(super) fn exchange(leader: &mut Replica, follower: &mut Replica) {
    let at = now(follower.seconds);
    let me = follower.it.identity().me;
    match follower.it.next_step(at) {
        FollowerStep::EpochEnd {
            epoch,
            current_leader_epoch,
            ticket,
            ..
        } => {
            let answer = leader
                .it
                .end_offset_for_epoch(Some(current_leader_epoch), epoch)
                .unwrap();
            follower.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
        }
        FollowerStep::Fetch {
            offset,
            last_fetched_epoch,
            current_leader_epoch,
            log_start,
            ticket,
            ..
        } => {
            let spec = ReadSpec {
                current_leader_epoch: Some(current_leader_epoch),
                last_fetched_epoch,
                log_start: Some(log_start),
                reader: Reader::Replica {
                    broker: me,
                    broker_epoch: BrokerEpoch(100 + i64::from(me.0)),
                },
                ..consume(offset.0)
            };
            match leader.read(spec) {
                Ok(outcome) => {
                    let fetched = Fetched {
                        records: outcome.records,
                        high_watermark: outcome.high_watermark,
                        log_start: outcome.log_start,
                        purged: outcome.purged,
                        diverging: outcome.diverging,
                    };
                    follower.step(|it, now, fx| it.on_fetched(&ticket, &fetched, now, fx));
                }
                Err(error) => {
                    let start = match error {
                        ReadError::OffsetOutOfRange { log_start, .. } => Some(log_start),
                        _ => None,
                    };
                    let code = ErrorCode::from(&error).code();
                    let failure = FetchFailure::from_error(code, start);
                    follower.step(|it, now, fx| it.on_fetch_error(&ticket, failure, now, fx));
                }
            }
        }
        FollowerStep::Nothing => {}
    }
    follower.flush();
}

#[test]
fn a_leader_is_at_rest_only_while_no_deadline_can_pass() {
    let mut leader = Replica::new(1, terms(2));
    leader.lead(5, 1, &[1, 2]);
    assert!(!leader.it.is_idle(), "the follower may never come");
    leader.fetch_as(2, 0).unwrap();
    assert!(leader.it.is_idle());
    leader.append(1).unwrap();
    leader.flush();
    assert!(!leader.it.is_idle(), "the follower may fall behind");
    leader.fetch_as(2, 1).unwrap();
    assert!(leader.it.is_idle());
    leader.fetch_as(3, 1).unwrap();
    assert!(!leader.it.is_idle(), "a proposal may go unanswered");
}

#[test]
fn a_follower_serves_committed_records_while_it_is_in_sync_and_agrees_with_the_leader() {
    let (mut leader, mut follower) = (Replica::new(1, terms(2)), Replica::new(2, terms(2)));
    let nearby = |from| ReadSpec {
        from_follower: true,
        ..consume(from)
    };
    let ask_the_leader = Some(ErrorCode::NotLeaderOrFollower);
    leader.lead(5, 1, &[1, 2]);
    follower.follow(1, 5, 1);
    assert_eq!(follower.code(nearby(0)), ask_the_leader, "not compared yet");
    leader.append(3).unwrap();
    leader.flush();
    exchange(&mut leader, &mut follower);
    assert!(follower.read(nearby(0)).unwrap().records.is_empty());
    exchange(&mut leader, &mut follower);
    assert!(!follower.read(nearby(0)).unwrap().records.is_empty());
    for (among, offset, chosen) in [(2, 3, Some(2)), (2, 4, None), (3, 0, None)] {
        let led = leader.it.leader().unwrap();
        let found = led.read_replica(&[BrokerId(among)], Offset(offset));
        assert_eq!(found, chosen.map(BrokerId), "{among} at {offset}");
    }

    assert_eq!(follower.code(consume(0)), ask_the_leader, "not near");
    assert_eq!(follower.code(nearby(4)), ask_the_leader, "beyond its end");
    let diverged = ReadSpec {
        last_fetched_epoch: Some(LeaderEpoch(4)),
        ..nearby(2)
    };
    assert_eq!(follower.code(diverged), ask_the_leader);
    let shrunk = assignment(Some(1), 5, 2, &[1, 3]);
    follower.step(|it, now, fx| it.apply(&shrunk, now, fx));
    assert_eq!(follower.code(nearby(0)), ask_the_leader, "out of sync");
    follower.follow(3, 6, 3);
    assert_eq!(follower.code(nearby(0)), ask_the_leader, "a new epoch");
}

fn page_cache_leader() -> Replica {
    let terms = ReplicationSettings {
        durability: Durability::PageCache,
        ..terms(1)
    };
    let mut leader = Replica::new(1, terms);
    leader.lead(5, 1, &[1]);
    leader
}

#[test]
fn a_flush_alone_makes_a_record_visible_if_no_follower_is_needed() {
    for (isr, min_isr, durability, expected) in [
        (&[1][..], 1, Durability::Flushed, true),
        (&[1], 1, Durability::PageCache, false),
        (&[1], 2, Durability::Flushed, false),
        (&[1, 2], 1, Durability::Flushed, false),
    ] {
        let terms = ReplicationSettings {
            durability,
            ..terms(min_isr)
        };
        let mut leader = Replica::new(1, terms);
        leader.lead(5, 1, isr);
        let mut batch = batch(1, None).to_vec();
        let appended = leader.step(|it, now, fx| it.append(&mut batch, now, fx));
        let until = appended.unwrap().until;
        assert_eq!(
            leader.it.awaits_only_flush(until),
            expected,
            "{isr:?} {terms:?}"
        );
        leader.flush();
        assert!(!leader.it.awaits_only_flush(until));
        assert!(!expected || leader.it.high_watermark() == until);
    }
}

#[test]
fn a_page_cache_topic_flushes_sealed_segments_so_that_they_are_compacted() {
    let mut leader = page_cache_leader();
    leader.it.set_log_config(LogConfig {
        compact: true,
        segment_bytes: 100,
        ..LogConfig::default()
    });
    leader.append(1).unwrap();
    assert!(!leader.last.write_behind);
    leader.append(1).unwrap();
    assert!(leader.last.write_behind, "the first segment is sealed");
    leader.flush();
    assert!(leader.it.plan_compaction(now(1)).is_some());
}

#[test]
fn a_page_cache_topic_flushes_after_four_mebibytes() {
    let mut leader = page_cache_leader();
    let mut flushed_after = Vec::new();
    for batches in 1..=10 {
        // A batch of 45,000 records is just under a megabyte, so every fifth one should trigger a
        // flush.
        leader.append(45_000).unwrap();
        if leader.last.write_behind {
            flushed_after.push(batches);
            leader.flush();
        }
    }
    assert_eq!(flushed_after, [5, 10]);
}

#[test]
fn acks_all_waits_for_flushed_replicas_and_not_longer() {
    let mut leader = Replica::new(1, terms(2));
    leader.lead(5, 1, &[1, 2]);
    let appended = leader.append(3).unwrap();
    assert_eq!(
        (appended.base_offset, appended.until),
        (Offset(0), Offset(3))
    );
    leader.park(appended.until, 60, "transfer");
    leader.fetch_as(2, 3).unwrap();
    assert_eq!(
        leader.it.high_watermark(),
        Offset(0),
        "the leader has not flushed"
    );
    assert!(leader.completed.is_empty());
    leader.flush();
    assert_eq!(leader.it.high_watermark(), Offset(3));
    assert_eq!(leader.completed, vec![("transfer", None)]);
}

#[test]
fn page_cache_durability_does_not_wait_for_the_disk() {
    let terms = ReplicationSettings {
        durability: Durability::PageCache,
        ..terms(2)
    };
    let mut leader = Replica::new(1, terms);
    leader.lead(5, 1, &[1, 2]);
    leader.append(1).unwrap();
    assert!(!leader.last.log_dirty, "nothing asks for a flush");
    leader.fetch_as(2, 1).unwrap();
    assert_eq!(leader.it.high_watermark(), Offset(1));
}

#[test]
fn unflushed_records_are_flushed_when_durability_is_raised() {
    let page_cache = ReplicationSettings {
        durability: Durability::PageCache,
        ..terms(2)
    };
    let mut leader = Replica::new(1, page_cache);
    leader.lead(5, 1, &[1, 2]);
    leader.append(1).unwrap();
    leader.step(|it, now, fx| it.set_settings(page_cache, now, fx));
    assert!(!leader.last.log_dirty);
    leader.step(|it, now, fx| it.set_settings(terms(2), now, fx));
    assert!(leader.last.log_dirty);
}

/// A produce that waits for replication fails with NOT_LEADER_OR_FOLLOWER when the leader epoch
/// changes, even if the same broker leads the new epoch.
#[test]
fn a_parked_produce_dies_with_its_epoch() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    let appended = leader.append(1).unwrap();
    leader.park(appended.until, 60, "transfer");
    leader.flush();
    leader.lead(7, 3, &[1, 2]);
    assert_eq!(
        leader.completed,
        vec![("transfer", Some(ErrorCode::NotLeaderOrFollower))],
        "even if the same broker leads again"
    );
    leader.fetch_as(2, 1).unwrap();
    assert_eq!(leader.it.high_watermark(), Offset(1));
    assert_eq!(leader.completed.len(), 1);
}

#[test]
fn a_parked_produce_has_a_deadline() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    let appended = leader.append(1).unwrap();
    leader.park(appended.until, 10, "transfer");
    leader.seconds = 9;
    leader.step(|it, now, fx| it.tick(now, fx));
    assert!(leader.completed.is_empty());
    leader.seconds = 10;
    leader.step(|it, now, fx| it.tick(now, fx));
    assert_eq!(
        leader.completed,
        vec![("transfer", Some(ErrorCode::RequestTimedOut))]
    );
}

#[test]
fn a_duplicate_gets_its_first_offsets_and_still_waits() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    let first = leader.append_as(2, Some(0)).unwrap();
    let again = leader.append_as(2, Some(0)).unwrap();
    assert!(again.duplicate && !leader.last.appended);
    assert_eq!(
        (again.base_offset, again.until),
        (first.base_offset, first.until)
    );
    leader.park(again.until, 60, "again");
    assert!(leader.completed.is_empty());
    leader.flush();
    leader.fetch_as(2, 2).unwrap();
    assert_eq!(leader.completed, vec![("again", None)]);
    let gap = leader.append_as(1, Some(7)).unwrap_err();
    assert_eq!(ErrorCode::from(&gap), ErrorCode::OutOfOrderSequenceNumber);
}

/// A deposed leader lacks records that its successor acknowledged. It therefore reports a sequence
/// gap only after the controllers confirm its leadership, in a request sent after the produce
/// arrived.
#[test]
fn a_gap_is_refused_when_the_leader_is_confirmed() {
    let accepted = |partition_epoch| IsrReply::Accepted {
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(partition_epoch),
        isr: [BrokerId(1), BrokerId(2)].into(),
        elr: BTreeSet::new(),
    };
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    leader.append_as(1, Some(0)).unwrap();
    assert!(leader.append_as(1, Some(7)).unwrap_err().is_gap());
    leader.park_until_confirmed(60, "one");
    assert_eq!(leader.proposals.len(), 1, "asked at once");
    assert_eq!(
        leader.proposals[0].new_isr.len(),
        2,
        "for what it has already"
    );
    // This second produce arrives after the leader asked the controllers to confirm its leadership.
    // Their reply must release only the first produce's error.
    leader.park_until_confirmed(60, "two");
    assert_eq!(leader.proposals.len(), 1, "one is on its way");
    let first = leader.proposals[0].number;
    leader.step(|it, now, fx| it.isr_decided(first, accepted(1), now, fx));
    assert_eq!(leader.completed, [("one", None)]);
    leader.seconds += 1;
    leader.step(|it, now, fx| it.tick(now, fx));
    let second = leader.proposals[1].number;
    let fenced = IsrReply::from_error(ErrorCode::FencedLeaderEpoch.code());
    leader.step(|it, now, fx| it.isr_decided(second, fenced, now, fx));
    assert_eq!(leader.completed.len(), 1, "no answer yet");
    leader.park_until_confirmed(4, "three");
    leader.seconds += 10;
    leader.step(|it, now, fx| it.tick(now, fx));
    let late = ("three", Some(ErrorCode::RequestTimedOut));
    assert_eq!(leader.completed[1..], [late]);

    leader.follow(2, 6, 2);
    let moved = ("two", Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(leader.completed[2..], [moved]);
    leader.park_until_confirmed(60, "four");
    let moved = ("four", Some(ErrorCode::NotLeaderOrFollower));
    assert_eq!(leader.completed[3..], [moved]);
}

/// An added replica that has caught up knows the idempotent producers (AutoMQ#437), so a retry
/// after the reassignment is not appended twice.
#[test]
fn an_added_replica_detects_duplicates_of_earlier_writes() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1]);
    let first = leader.append_as(2, Some(0)).unwrap();
    let second = leader.append_as(3, Some(2)).unwrap();
    leader.flush();

    let mut added = Replica::new(2, terms(1));
    added.follow(1, 5, 2);
    for _ in 0..4 {
        exchange(&mut leader, &mut added);
    }
    assert_eq!(added.it.log().end_offset(), second.until);
    let proposal = leader.proposals.pop().expect("it is complete");
    assert!(proposal.new_isr.iter().any(|(id, _)| *id == BrokerId(2)));

    // The reassignment completes: replica 1 is removed, and replica 2 leads.
    added.lead(6, 3, &[2]);
    for (values, sequence, original) in [(3, 2, &second), (2, 0, &first)] {
        let again = added.append_as(values, Some(sequence)).unwrap();
        assert!(again.duplicate, "sequence {sequence}");
        assert_eq!(again.base_offset, original.base_offset);
    }
    let next = added.append_as(1, Some(5)).unwrap();
    assert!(!next.duplicate && next.base_offset == second.until);
}

/// A leader dies with an unreplicated record, and the producer retries it. The next leader must
/// write it once, and later retries must be recognized as duplicates, even after the old leader
/// returns.
#[test]
fn a_dead_leaders_unreplicated_record_is_written_once_by_the_next() {
    let mut old = Replica::new(1, terms(1));
    let mut new = Replica::new(2, terms(1));
    old.lead(5, 1, &[1, 2]);
    old.append_as(5, Some(0)).unwrap();
    old.flush();
    new.follow(1, 5, 1);
    for _ in 0..4 {
        exchange(&mut old, &mut new);
    }
    old.append_as(1, Some(5)).unwrap();
    old.flush();
    new.lead(6, 2, &[2]);
    new.append(1).unwrap();
    let written = new.append_as(1, Some(5)).unwrap();
    assert!(!written.duplicate);
    new.flush();
    old.follow(2, 6, 2);
    for _ in 0..6 {
        old.seconds += 1;
        exchange(&mut new, &mut old);
    }
    old.lead(7, 3, &[1]);
    for leader in [&mut new, &mut old] {
        let again = leader.append_as(1, Some(5)).unwrap();
        assert!(again.duplicate);
        assert_eq!(again.base_offset, written.base_offset);
        assert_eq!(leader.it.log().end_offset(), written.until);
    }
}

#[test]
fn too_few_in_sync_refuse_acks_all_before_anything_is_appended() {
    let mut leader = Replica::new(1, terms(2));
    leader.lead(5, 1, &[1]);
    let refused = leader.append(1).unwrap_err();
    assert_eq!(ErrorCode::from(&refused), ErrorCode::NotEnoughReplicas);
    assert_eq!(leader.it.log().end_offset(), Offset(0));
    assert!(leader.it.admit(Acks::Leader).is_ok());
}

#[test]
fn a_parked_write_awaits_the_min_isr_while_too_few_are_in_sync() {
    let mut leader = Replica::new(1, terms(2));
    leader.lead(5, 1, &[1]);
    assert!(!leader.it.awaits_min_isr());
    leader.lead(5, 2, &[1, 2]);
    let until = leader.append(1).unwrap().until;
    leader.park(until, 30, "one");
    leader.flush();
    assert!(!leader.it.awaits_min_isr());
    leader.lead(5, 3, &[1]);
    assert!(leader.it.awaits_min_isr());
}

#[test]
fn read_rows() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    leader.append(10).unwrap();
    leader.append(10).unwrap();
    leader.flush();
    leader.fetch_as(2, 10).unwrap();
    assert_eq!(leader.it.high_watermark(), Offset(10));
    let with_epoch = |epoch: i32| ReadSpec {
        current_leader_epoch: Some(LeaderEpoch(epoch)),
        ..consume(0)
    };
    let rows = [
        ("below the high watermark", consume(0), None, false),
        ("at it", consume(10), None, true),
        ("above it, in the log", consume(15), None, true),
        ("at the log end", consume(20), None, true),
        (
            "beyond",
            consume(21),
            Some(ErrorCode::OffsetOutOfRange),
            true,
        ),
        ("the right epoch", with_epoch(5), None, false),
        (
            "an older epoch",
            with_epoch(4),
            Some(ErrorCode::FencedLeaderEpoch),
            true,
        ),
        (
            "a newer epoch",
            with_epoch(6),
            Some(ErrorCode::UnknownLeaderEpoch),
            true,
        ),
    ];
    for (story, spec, code, empty) in rows {
        match leader.read(spec) {
            Ok(outcome) => {
                assert_eq!(code, None, "{story}");
                assert_eq!(outcome.records.is_empty(), empty, "{story}");
            }
            Err(error) => assert_eq!(Some(ErrorCode::from(&error)), code, "{story}"),
        }
    }
    leader.follow(2, 6, 2);
    assert_eq!(
        leader.code(consume(0)),
        Some(ErrorCode::NotLeaderOrFollower)
    );
    assert_eq!(
        leader.code(with_epoch(5)),
        Some(ErrorCode::FencedLeaderEpoch)
    );
}

#[test]
fn a_new_leader_reports_no_end_offset_until_its_high_watermark_is_known() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    leader.append(4).unwrap();
    leader.flush();
    leader.lead(6, 2, &[1, 2]);
    let reader = Reader::Consumer {
        isolation: Isolation::ReadUncommitted,
    };
    let latest = |leader: &mut Replica| {
        leader.step(|it, _, fx| it.list_offset(OffsetQuery::Latest, None, reader, fx))
    };
    let early = latest(&mut leader).unwrap_err();
    assert_eq!(ErrorCode::from(&early), ErrorCode::OffsetNotAvailable);
    leader.fetch_as(2, 4).unwrap();
    let found = latest(&mut leader).unwrap().unwrap();
    assert_eq!(
        (found.offset, found.leader_epoch),
        (Offset(4), LeaderEpoch(6))
    );
}

/// A leader that is cut off from the cluster may already have been replaced. A consumer that has
/// read all of its records would just keep waiting there. So the leader marks that consumer's
/// reads, and the resulting error makes the consumer look for the new leader.
#[test]
fn an_isolated_leader_marks_the_reads_of_consumers_that_have_caught_up() {
    let is_cut_off = |leader: &mut Replica, from| leader.read(consume(from)).unwrap().is_cut_off;
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1, 2]);
    leader.append(4).unwrap();
    leader.flush();
    leader.fetch_as(2, 4).unwrap();
    leader.append(4).unwrap();
    leader.seconds += 60;
    leader.step(|it, now, fx| it.tick(now, fx));
    assert!(!is_cut_off(&mut leader, 4), "the confirmation is in flight");
    let pending = leader.proposals[0].number;
    leader.step(|it, now, fx| it.isr_decided(pending, IsrReply::Unanswered, now, fx));
    assert!(is_cut_off(&mut leader, 4));
    assert!(!is_cut_off(&mut leader, 0), "there are records to read");
    leader.fetch_as(2, 4).unwrap();
    let accepted = IsrReply::Accepted {
        leader_epoch: LeaderEpoch(5),
        partition_epoch: PartitionEpoch(2),
        isr: [BrokerId(1)].into(),
        elr: BTreeSet::new(),
    };
    leader.step(|it, now, fx| it.isr_decided(pending, accepted, now, fx));
    assert!(!is_cut_off(&mut leader, 8), "it leads after all");
}

#[test]
fn a_follower_truncates_records_that_the_new_leader_lacks() {
    let mut old = Replica::new(1, terms(1));
    let mut new = Replica::new(2, terms(1));
    old.lead(1, 1, &[1, 2]);
    old.append(5).unwrap();
    old.flush();
    new.follow(1, 1, 1);
    for _ in 0..4 {
        exchange(&mut old, &mut new);
    }
    assert_eq!(new.it.log().end_offset(), Offset(5));
    old.append(7).unwrap();
    old.flush();
    new.lead(2, 2, &[2]);
    new.append(1).unwrap();
    new.flush();
    old.follow(2, 2, 2);
    for _ in 0..6 {
        old.seconds += 1;
        exchange(&mut new, &mut old);
    }
    assert_eq!(old.it.log().end_offset(), Offset(6));
    assert_eq!(
        old.it.log().leader_epochs().entries(),
        new.it.log().leader_epochs().entries()
    );
}

/// A diverging fetch must not count as the follower's progress (KAFKA-13141).
#[test]
fn a_diverging_fetch_returns_the_epoch_end_and_is_not_progress() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(1, 1, &[1, 2]);
    leader.append(5).unwrap();
    leader.lead(4, 2, &[1, 2]);
    leader.append(5).unwrap();
    leader.flush();
    let spec = ReadSpec {
        last_fetched_epoch: Some(LeaderEpoch(3)),
        reader: Reader::Replica {
            broker: BrokerId(2),
            broker_epoch: BrokerEpoch(102),
        },
        ..consume(10)
    };
    let outcome = leader.read(spec).unwrap();
    assert_eq!(outcome.diverging, Some((LeaderEpoch(1), Offset(5))));
    assert!(outcome.records.is_empty());
    assert_eq!(leader.it.high_watermark(), Offset(0));
}

#[test]
fn a_copy_is_told_its_remaining_bytes_whatever_the_sizes_of_the_records() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(0, 0, &[1, 2]);
    let mut starts = Vec::new();
    for size in [300_000, 10, 10, 200_000, 10, 10, 10] {
        starts.push(leader.it.log().size_bytes());
        let value = vec![b'x'; size];
        let batch = builder(0, None).push(now(0).wall, None, Some(&value), &[]);
        let mut batch = batch.build().to_vec();
        let appended = leader.step(|partition, now, fx| partition.append(&mut batch, now, fx));
        appended.unwrap();
    }
    let total = leader.it.log().size_bytes();
    for (offset, start) in (0..).zip(starts) {
        let catch_up = leader.fetch_as(3, offset).unwrap().catch_up.unwrap();
        assert_eq!(catch_up.remaining_bytes, total - start, "from {offset}");
    }
}

#[test]
fn a_follower_far_behind_starts_where_the_leader_does() {
    let mut leader = Replica::new(1, terms(1));
    let mut follower = Replica::new(2, terms(1));
    leader.lead(1, 1, &[1]);
    leader.append(5).unwrap();
    leader.append(5).unwrap();
    leader.flush();
    leader
        .step(|it, _, fx| it.delete_records(Some(Offset(5)), fx))
        .unwrap();
    follower.follow(1, 1, 1);
    for _ in 0..4 {
        follower.seconds += 1;
        exchange(&mut leader, &mut follower);
    }
    assert_eq!(follower.it.log().start_offset(), Offset(5));
    assert_eq!(follower.it.log().end_offset(), Offset(10));
    assert_eq!(follower.it.high_watermark(), Offset(10));
    let beyond = leader.step(|it, _, fx| it.delete_records(Some(Offset(11)), fx));
    assert_eq!(
        beyond.err().map(|error| ErrorCode::from(&error)),
        Some(ErrorCode::OffsetOutOfRange)
    );
}

/// Records above the high watermark may still be truncated, so neither DeleteRecords nor retention
/// deletes them.
#[test]
fn nothing_above_the_high_watermark_is_deleted() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(1, 1, &[1, 2]);
    leader.append(5).unwrap();
    leader.flush();
    leader.fetch_as(2, 5).unwrap();
    leader.append(5).unwrap();
    leader.flush();
    let location = |one: &Replica| (one.it.high_watermark().0, one.it.log().end_offset().0);
    assert_eq!(location(&leader), (5, 10));
    let beyond = leader.step(|it, _, fx| it.delete_records(Some(Offset(6)), fx));
    assert_eq!(
        beyond.err().map(|error| ErrorCode::from(&error)),
        Some(ErrorCode::OffsetOutOfRange)
    );
    // All records are now past retention. But their one segment extends beyond the high watermark,
    // so retention must not delete it.
    leader.seconds = 365 * 24 * 3_600;
    let deleted = leader.step(|it, now, fx| it.delete_expired(now, fx));
    assert_eq!(deleted, None);
    let all = leader.step(|it, _, fx| it.delete_records(None, fx));
    assert_eq!(all.unwrap(), Offset(5));
    assert_eq!(location(&leader), (5, 10));
}

#[test]
fn a_leader_applies_retention_only_with_confirmed_metadata() {
    for (is_confirmed, start) in [(false, 0), (true, 5)] {
        let mut leader = Replica::new(1, terms(1));
        leader.lead(1, 1, &[1, 2]);
        leader.append(5).unwrap();
        leader.flush();
        leader.fetch_as(2, 5).unwrap();
        leader.seconds = 365 * 24 * 3_600;
        leader.step(|partition, now, fx| {
            partition.begin_delete_expired(now, is_confirmed, fx);
            partition.finish_jobs(fx);
        });
        assert_eq!(leader.it.log().start_offset(), Offset(start));
    }
}

/// A deletion is complete once no unfenced replica would serve the records as the next leader
/// (KIP-107).
#[test]
fn a_deletion_waits_for_every_replica_in_service() {
    let mut leader = Replica::new(1, terms(1));
    let mut follower = Replica::new(2, terms(1));
    leader.lead(1, 1, &[1, 2]);
    follower.follow(1, 1, 1);
    leader.append(5).unwrap();
    leader.append(5).unwrap();
    leader.flush();
    for _ in 0..4 {
        exchange(&mut leader, &mut follower);
    }
    leader
        .step(|it, _, fx| it.delete_records(Some(Offset(7)), fx))
        .unwrap();
    let is_over = |leader: &Replica| leader.it.is_deleted_everywhere(Offset(7)).unwrap();
    let serving = |leader: &mut Replica, brokers: &[i32]| {
        let mut changed = assignment(Some(1), 1, 2, &[1, 2]);
        for (broker, standing) in &mut changed.registrations {
            standing.may_join = brokers.contains(&broker.0);
        }
        leader.step(|it, now, fx| it.apply(&changed, now, fx));
    };
    serving(&mut leader, &[1, 2]);
    assert!(!is_over(&leader), "nobody has heard of it");
    exchange(&mut leader, &mut follower);
    assert!(!is_over(&leader), "it was told, and has not answered");
    exchange(&mut leader, &mut follower);
    assert_eq!(follower.it.log().start_offset(), Offset(7));
    assert!(is_over(&leader));
    serving(&mut leader, &[1, 2, 3]);
    assert!(!is_over(&leader), "another one is back, and was not heard");
    serving(&mut leader, &[1, 2]);
    assert!(is_over(&leader));
    leader.lead(2, 3, &[1, 2]);
    assert!(
        !is_over(&leader),
        "what was heard in another epoch is hearsay"
    );
    leader.follow(2, 3, 4);
    assert!(leader.it.is_deleted_everywhere(Offset(7)).is_err());
}

/// DeleteRecords may leave a leader's start inside a batch: a follower that begins there gets the
/// whole batch.
#[test]
fn a_follower_may_begin_in_the_middle_of_a_batch() {
    let mut leader = Replica::new(1, terms(1));
    let mut follower = Replica::new(2, terms(1));
    leader.lead(1, 1, &[1]);
    leader.append(5).unwrap();
    leader.append(5).unwrap();
    leader.flush();
    leader
        .step(|it, _, fx| it.delete_records(Some(Offset(7)), fx))
        .unwrap();
    follower.follow(1, 1, 1);
    for _ in 0..4 {
        follower.seconds += 1;
        exchange(&mut leader, &mut follower);
    }
    assert_eq!(follower.it.log().start_offset(), Offset(7));
    assert_eq!(follower.it.log().end_offset(), Offset(10));
    assert_eq!(follower.it.high_watermark(), Offset(10));
}

/// A batch that cannot be appended is discarded with the rest of its response. The follower
/// compares leader epochs again and then resumes.
#[test]
fn a_mismatched_batch_makes_its_partition_compare_epochs_again() {
    type Harm = fn(&mut Vec<u8>);
    let rows: [(&str, Harm); 6] = [
        ("a flipped bit", |bytes| {
            *bytes.last_mut().unwrap() ^= 1;
        }),
        ("half a batch", |bytes| bytes.truncate(bytes.len() / 2)),
        ("a gap before it", |bytes| {
            BatchMut::parse(bytes).unwrap().set_base_offset(Offset(4));
        }),
        ("offsets that are here already", |bytes| {
            BatchMut::parse(bytes).unwrap().set_base_offset(Offset(2));
        }),
        ("an epoch that is still to come", |bytes| {
            let epoch = LeaderEpoch(2);
            BatchMut::parse(bytes).unwrap().set_leader_epoch(epoch);
        }),
        ("an epoch that is over", |bytes| {
            let epoch = LeaderEpoch(0);
            BatchMut::parse(bytes).unwrap().set_leader_epoch(epoch);
        }),
    ];
    for (harm, act) in rows {
        let mut leader = Replica::new(1, terms(1));
        let mut follower = Replica::new(2, terms(1));
        leader.lead(1, 1, &[1]);
        leader.append(3).unwrap();
        leader.flush();
        follower.follow(1, 1, 1);
        for _ in 0..2 {
            exchange(&mut leader, &mut follower);
        }
        let location = |one: &Replica| (one.it.log().end_offset().0, one.it.high_watermark().0);
        assert_eq!(location(&follower), (3, 3), "{harm}");
        leader.append(2).unwrap();
        leader.flush();

        let FollowerStep::Fetch { ticket, .. } = follower.it.next_step(now(1)) else {
            panic!("{harm}: it is not fetching");
        };
        let sound = leader.fetch_as(2, 3).unwrap();
        let mut bytes = sound.records.to_vec();
        act(&mut bytes);
        let mut fetched = Fetched {
            records: bytes.into(),
            high_watermark: Offset(5),
            log_start: Offset(0),
            purged: Offset::ZERO,
            diverging: None,
        };
        follower.step(|it, now, fx| it.on_fetched(&ticket, &fetched, now, fx));
        let done = &follower.last;
        assert!(done.mismatch.is_some(), "{harm}: for the log");
        assert!(!done.appended && !done.high_watermark_advanced, "{harm}");
        assert!(done.truncated.is_none() && done.storage_failed.is_none());
        assert_eq!(location(&follower), (3, 3), "{harm}");

        fetched.records = sound.records;
        follower.step(|it, now, fx| it.on_fetched(&ticket, &fetched, now, fx));
        assert_eq!(
            location(&follower),
            (3, 3),
            "{harm}: that request is complete"
        );
        let next = follower.it.next_step(now(2));
        assert!(
            matches!(next, FollowerStep::EpochEnd { epoch, .. } if epoch == LeaderEpoch(1)),
            "{harm}: {next:?}"
        );
        for _ in 0..3 {
            follower.seconds += 1;
            exchange(&mut leader, &mut follower);
        }
        assert_eq!(location(&follower), (5, 5), "{harm}: it goes on");
    }
}

#[test]
fn a_failed_sync_ends_everything_at_once() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1]);
    let appended = leader.append(1).unwrap();
    leader.park(appended.until, 60, "transfer");
    leader.disk.fail_next_sync();
    let job = leader.it.begin_flush().unwrap();
    let result = job.run();
    assert!(result.is_err());
    leader.step(|it, now, fx| it.finish_flush(job, result, now, fx));
    assert!(leader.last.storage_failed.is_some());
    assert_eq!(
        leader.completed,
        vec![("transfer", Some(ErrorCode::KafkaStorageError))]
    );
    let refused = leader.append(1).unwrap_err();
    assert_eq!(ErrorCode::from(&refused), ErrorCode::KafkaStorageError);
    assert_eq!(leader.code(consume(0)), Some(ErrorCode::KafkaStorageError));
}

#[test]
fn a_restarted_leader_never_resumes_its_epoch() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 1, &[1]);
    leader.append(1).unwrap();
    leader.flush();
    leader.disk.kill();
    let known = CheckpointedState {
        high_watermark: Offset(1),
        ..CheckpointedState::default()
    };
    leader.it = Replica::open(&leader.disk, 1, terms(1), known);
    leader.lead(5, 1, &[1]);
    assert!(!leader.it.is_leader());
    leader.lead(6, 2, &[1]);
    assert!(leader.it.is_leader());
    assert_eq!(leader.it.high_watermark(), Offset(1));
}

/// A bit flip makes the last batch's leader epoch far too high, and the broker restarts. The
/// replica must still be able to lead in the real, lower epoch.
#[test]
fn a_corrupt_leader_epoch_does_not_block_the_replica() {
    let mut replica = Replica::new(1, terms(1));
    replica.lead(4 + 1024, 1, &[1]);
    replica.append(1).unwrap();
    replica.flush();
    replica.it = Replica::open(&replica.disk, 1, terms(1), CheckpointedState::default());
    replica.lead(5, 9, &[1]);
    assert!(replica.it.is_leader());
    replica.append(1).unwrap();
    assert_eq!(replica.it.log().end_offset(), Offset(2));
}

#[test]
fn a_stale_assignment_is_ignored() {
    let mut leader = Replica::new(1, terms(1));
    leader.lead(5, 3, &[1, 2]);
    leader.follow(2, 4, 2);
    assert!(leader.it.is_leader());
    assert_eq!(leader.proposals, vec![]);
}

/// A replica with salvage enabled and nine records of epoch 5, of which the leader has the first
/// five.
fn deposed(last_unclean_epoch: Option<i32>, salvages: bool) -> Replica {
    let mut replica = leader_with_salvage(salvages);
    let assignment = Assignment {
        last_unclean_epoch: last_unclean_epoch.map(LeaderEpoch),
        ..assignment(Some(2), 7, 3, &[1, 2, 3])
    };
    replica.step(|it, now, fx| it.apply(&assignment, now, fx));
    replica
}

/// Returns a leader in epoch 5. Its log has one batch of five records and one of four, and its
/// follower has neither batch.
fn leader_with_salvage(salvages: bool) -> Replica {
    let mut replica = Replica::new(1, terms(1));
    let salvager = Salvager {
        dir: replica.disk.subdirectory("salvage"),
        item_bytes: u64::MAX,
        copy_max: LAG,
        stopwatch: Stopwatch::new(Monotonic::default),
    };
    let disk = replica.disk.clone();
    replica.it = Replica::open(&disk, 1, terms(1), CheckpointedState::default())
        .with_salvager(Some(salvager));
    replica.it.set_salvage_policy(SalvagePolicy {
        enable: salvages,
        item_bytes: None,
    });
    replica.lead(5, 1, &[1, 2]);
    replica.append(5).unwrap();
    replica.append(4).unwrap();
    replica.flush();
    replica
}

/// Returns the offset ranges that the replica's last operation salvaged (copied aside). The flag
/// says whether a range was salvaged only because it had been acknowledged with `acks=1`.
fn salvaged(replica: &Replica) -> Vec<(i64, i64, bool)> {
    let item = |outcome: &SalvageOutcome| match outcome {
        SalvageOutcome::Kept(item) if item.complete => {
            let alone = item.is_acknowledged_alone();
            (item.first_offset.0, item.end_offset.0, alone)
        }
        other => panic!("{other:?}"),
    };
    replica.last.set_aside.iter().map(item).collect()
}

#[test]
fn a_deposed_leader_salvages_what_it_acknowledged_alone() {
    // - `alone` is the end offset of the writes that the old leader acknowledged with `acks=1`.
    // - `unclean` is the epoch of an unclean election, if there was one.
    // - `end` is the new leader's log end offset.
    // - `expected` is the range that the old leader copies aside, in the form that `salvaged`
    //   returns.
    for (name, alone, unclean, end, expected) in [
        ("only acks=all", 0, None, 0, None),
        ("the new leader has them", 5, None, 5, None),
        ("it lacks some", 9, None, 5, Some((5, 9, true))),
        ("later ones used acks=all", 5, None, 0, Some((0, 5, true))),
        ("an unclean election", 5, Some(7), 0, Some((0, 9, false))),
    ] {
        let mut replica = deposed(unclean, true);
        replica.it.note_acknowledged_alone(Offset(alone));
        let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
            panic!("{name}: a new follower compares histories");
        };
        let answer = Some((epoch, Offset(end)));
        replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
        assert_eq!(salvaged(&replica), Vec::from_iter(expected), "{name}");
        let cut = replica.last.truncated.unwrap();
        let is_alone = expected.is_some_and(|(.., alone)| alone);
        assert_eq!(
            (cut.to.0, cut.acknowledged_alone),
            (end, is_alone),
            "{name}"
        );
    }
}

#[test]
fn what_was_acknowledged_alone_is_known_after_a_shutdown() {
    let mut stopped = leader_with_salvage(true);
    assert!(stopped.it.salvage_before_close(now(2)).unwrap().is_empty());
    stopped.it.note_acknowledged_alone(Offset(5));
    let outcomes = stopped.it.salvage_before_close(now(2)).unwrap();
    let [SalvageOutcome::Kept(item)] = &outcomes[..] else {
        panic!("{outcomes:?}");
    };
    let (log, dir) = (stopped.it.log(), stopped.disk.subdirectory("salvage"));
    let removed = log.remove_redundant_salvage(&dir, TopicId::default(), 0);
    assert_eq!(removed.unwrap(), std::slice::from_ref(item));

    let mut restarted = deposed(None, true);
    restarted.it.recall_acknowledged_alone(item);
    let FollowerStep::EpochEnd { ticket, epoch, .. } = restarted.it.next_step(now(2)) else {
        panic!("a new follower compares histories");
    };
    restarted.step(|it, now, fx| it.on_epoch_end(&ticket, Some((epoch, Offset(0))), now, fx));
    assert_eq!(salvaged(&restarted), [(0, 5, true)]);
}

#[test]
fn a_leader_that_is_moved_away_salvages_what_its_successor_may_lack() {
    for (fetched, expected) in [(9, None), (5, Some((0, 9, true)))] {
        let mut replica = leader_with_salvage(true);
        replica.it.note_acknowledged_alone(Offset(9));
        // Broker 2 is in sync too, and keeps the high watermark at 0.
        replica.fetch_as(3, fetched).unwrap();
        replica.it.set_successor(Some(BrokerId(3)));
        assert!(replica.step(|it, now, fx| it.leave_permanently(None, now, fx)));
        assert_eq!(salvaged(&replica), Vec::from_iter(expected));
    }
}

#[test]
fn only_records_lost_to_an_unclean_election_are_salvaged() {
    let rows = [
        ("never unclean", None, true, false),
        ("unclean now", Some(7), true, true),
        (
            "unclean before, and never followed since",
            Some(6),
            true,
            true,
        ),
        (
            "its own epoch was the unclean one: this cut is clean",
            Some(5),
            true,
            false,
        ),
        ("the topic does not want it", Some(7), false, false),
    ];
    for (name, last_unclean_epoch, salvages, kept) in rows {
        let mut replica = deposed(last_unclean_epoch, salvages);
        let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
            panic!("{name}: a new follower compares histories");
        };
        let answer = Some((epoch, Offset(5)));
        replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
        assert_eq!(replica.it.log().end_offset(), Offset(5), "{name}");
        let unclean = replica.last.truncated.map(|cut| cut.unclean);
        assert_eq!(unclean, Some(kept || !salvages), "{name}");
        match (&replica.last.set_aside[..], kept) {
            ([SalvageOutcome::Kept(item)], true) => {
                assert_eq!((item.first_offset, item.end_offset), (Offset(5), Offset(9)));
                assert_eq!(Some(item.unclean_epoch.0), last_unclean_epoch, "{name}");
            }
            ([], false) => {}
            (other, _) => panic!("{name}: {other:?}"),
        }
    }
}

/// A corrupt epoch on the leader's disk makes the follower truncate committed records, although
/// there was no unclean election. The follower must first salvage them, that is, copy them aside.
#[test]
fn committed_records_are_salvaged_even_without_an_unclean_election() {
    let mut replica = deposed(None, true);
    replica.lead(8, 4, &[1]);
    assert_eq!(replica.it.high_watermark(), Offset(9));
    replica.follow(2, 9, 5);
    for (pending, answer, end) in [(8, (5, 9), 9), (5, (5, 5), 5)] {
        let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
            panic!("a new follower compares histories");
        };
        assert_eq!(epoch, LeaderEpoch(pending));
        let answer = Some((LeaderEpoch(answer.0), Offset(answer.1)));
        replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
        assert_eq!(replica.it.log().end_offset(), Offset(end));
        if end == 9 {
            // Nothing was truncated yet. Start a new leader epoch, so that the follower asks again
            // and gets the answer that forces a truncation.
            replica.follow(2, 10, 6);
        }
    }
    assert!(replica.last.truncated.unwrap().unexplained);
    let [SalvageOutcome::Kept(item)] = &replica.last.set_aside[..] else {
        panic!("{:?}", replica.last.set_aside);
    };
    assert_eq!((item.first_offset, item.end_offset), (Offset(5), Offset(9)));
    // Now discard the whole log, as if the leader shared none of it. The remaining records are
    // committed too, so this truncation must also be reported as unexplained.
    replica.step(|it, now, fx| it.cut(TruncationAction::Restart(Offset::ZERO), now, fx));
    assert!(replica.last.truncated.unwrap().unexplained);
}

/// After a crash the high watermark is an old checkpoint, so it does not show what was committed.
#[test]
fn what_a_lone_survivor_lacks_counts_as_committed() {
    for was_away in [false, true] {
        let mut replica = deposed(None, true);
        let assignment = Assignment {
            uncompared: Vec::from_iter(was_away.then_some(BrokerId(1))),
            ..assignment(Some(2), 9, 5, &[2])
        };
        replica.step(|it, now, fx| it.apply(&assignment, now, fx));
        replica.step(|it, now, fx| it.cut(TruncationAction::To(it.high_watermark()), now, fx));
        assert_eq!(replica.last.truncated.unwrap().unexplained, was_away);
        assert_eq!(replica.last.set_aside.len(), usize::from(was_away));
    }
}

#[test]
fn a_follower_that_restarts_its_log_salvages_all_of_it() {
    let mut replica = deposed(Some(7), true);
    let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
        panic!("a new follower compares histories");
    };
    let answer = Some((epoch, Offset(9)));
    replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
    assert!(replica.last.set_aside.is_empty(), "nothing was cut");
    let FollowerStep::Fetch { ticket, .. } = replica.it.next_step(now(2)) else {
        panic!("it fetches");
    };
    let failure = FetchFailure::OutOfRange {
        leader_log_start: Some(Offset(100)),
    };
    replica.step(|it, now, fx| it.on_fetch_error(&ticket, failure, now, fx));
    assert_eq!(replica.it.log().start_offset(), Offset(100));
    let [SalvageOutcome::Kept(item)] = &replica.last.set_aside[..] else {
        panic!("{:?}", replica.last.set_aside);
    };
    assert_eq!((item.first_offset, item.end_offset), (Offset(0), Offset(9)));
}

/// The leader's log ends before this one starts, so the whole log is salvaged and removed.
#[test]
fn a_follower_that_restarts_below_its_start_offset_salvages_all_of_it() {
    let mut replica = deposed(Some(7), true);
    let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
        panic!("a new follower compares histories");
    };
    let answer = Some((epoch, Offset(9)));
    replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
    let deleted_below = Fetched {
        records: Bytes::new(),
        high_watermark: Offset(9),
        log_start: Offset(7),
        purged: Offset::ZERO,
        diverging: None,
    };
    let diverged = Fetched {
        diverging: Some((epoch, Offset(3))),
        ..deleted_below.clone()
    };
    for fetched in [deleted_below, diverged] {
        let FollowerStep::Fetch { ticket, .. } = replica.it.next_step(now(2)) else {
            panic!("it fetches");
        };
        replica.step(|it, now, fx| it.on_fetched(&ticket, &fetched, now, fx));
    }
    let log = replica.it.log();
    assert_eq!(
        (log.start_offset(), log.end_offset()),
        (Offset(0), Offset(0))
    );
    let [SalvageOutcome::Kept(item)] = &replica.last.set_aside[..] else {
        panic!("{:?}", replica.last.set_aside);
    };
    assert_eq!((item.first_offset, item.end_offset), (Offset(7), Offset(9)));
}

/// After an unclean election, the leader deletes everything up to the follower's log end. If the
/// follower has not confirmed that its log matches, it may hold the only copy of some records, and
/// must copy them aside (salvage). Otherwise it saves nothing.
#[test]
fn a_follower_salvages_a_log_that_the_leader_deleted_unless_epochs_were_compared() {
    for is_compared in [false, true] {
        let mut replica = deposed(Some(7), true);
        if is_compared {
            compare(&mut replica);
        } else if let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) {
            let answer = Some((epoch, Offset(9)));
            replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
        }
        let FollowerStep::Fetch { ticket, .. } = replica.it.next_step(now(3)) else {
            panic!("who has compared fetches");
        };
        let deleted = Fetched {
            records: Bytes::new(),
            high_watermark: Offset(9),
            log_start: Offset(9),
            purged: Offset::ZERO,
            diverging: None,
        };
        replica.step(|it, now, fx| it.on_fetched(&ticket, &deleted, now, fx));
        assert_eq!(replica.it.log().start_offset(), Offset(9));
        replica.disk.kill();
        let again = Replica::open(&replica.disk, 1, terms(1), CheckpointedState::default());
        let start = if is_compared { 0 } else { 9 };
        assert_eq!(again.log().start_offset(), Offset(start), "after a restart");
        match (&replica.last.set_aside[..], is_compared) {
            ([SalvageOutcome::Kept(item)], false) => {
                assert_eq!((item.first_offset, item.end_offset), (Offset(0), Offset(9)));
                assert!(item.cause.contains("deleted"), "{}", item.cause);
            }
            ([], true) => {}
            (other, _) => panic!("compared {is_compared}: {other:?}"),
        }
    }
}

#[test]
fn a_removed_replica_salvages_records_that_only_it_may_have() {
    let rows = [
        ("never unclean", None, false, false),
        ("unclean after what it has", Some(7), false, true),
        ("it has the history that won", Some(5), false, false),
        (
            "it was compared since, though nothing was written",
            Some(7),
            true,
            false,
        ),
        (
            "it was compared, but unclean again since",
            Some(8),
            true,
            true,
        ),
    ];
    for (name, last_unclean_epoch, is_compared, kept) in rows {
        let mut replica = deposed(Some(7), true);
        if is_compared {
            compare(&mut replica);
        }
        let end = replica.it.log().end_offset();
        let mut may_be_deleted = false;
        replica.step(|it, now, fx| {
            may_be_deleted = it.leave_permanently(last_unclean_epoch.map(LeaderEpoch), now, fx);
        });
        assert!(may_be_deleted, "{name}");
        match (&replica.last.set_aside[..], kept) {
            ([SalvageOutcome::Kept(item)], true) => {
                assert_eq!((item.first_offset, item.end_offset), (Offset(0), end));
                assert!(item.cause.contains("moved away"), "{}", item.cause);
            }
            ([], false) => {}
            (other, _) => panic!("{name}: {other:?}"),
        }
    }
}

/// Completes the divergence check against a new leader whose log is identical.
fn compare(replica: &mut Replica) {
    let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
        panic!("a new follower compares histories");
    };
    let end = replica.it.log().end_offset();
    replica.step(|it, now, fx| it.on_epoch_end(&ticket, Some((epoch, end)), now, fx));
    let FollowerStep::Fetch { ticket, .. } = replica.it.next_step(now(3)) else {
        panic!("who has compared fetches");
    };
    let nothing = Fetched {
        records: Bytes::new(),
        high_watermark: Offset(0),
        log_start: Offset(0),
        purged: Offset::ZERO,
        diverging: None,
    };
    replica.step(|it, now, fx| it.on_fetched(&ticket, &nothing, now, fx));
}

/// A reassignment removes a replica, and copying its records aside fails. The log must be kept,
/// because it may hold their only copy.
#[test]
fn a_log_that_cannot_be_salvaged_is_not_deleted() {
    let mut replica = deposed(Some(7), true);
    replica.disk.fail_next_write();
    let mut may_be_deleted = true;
    replica.step(|it, now, fx| {
        may_be_deleted = it.leave_permanently(Some(LeaderEpoch(7)), now, fx);
    });
    assert!(matches!(
        replica.last.set_aside[..],
        [SalvageOutcome::Failed(_)]
    ));
    assert!(!may_be_deleted);
}

/// A failure to copy records aside must not stop the follower from truncating them and following
/// its leader.
#[test]
fn truncation_proceeds_when_salvage_fails() {
    let mut replica = deposed(Some(7), true);
    replica.disk.fail_next_write();
    let FollowerStep::EpochEnd { ticket, epoch, .. } = replica.it.next_step(now(2)) else {
        panic!("a new follower compares histories");
    };
    let answer = Some((epoch, Offset(5)));
    replica.step(|it, now, fx| it.on_epoch_end(&ticket, answer, now, fx));
    assert_eq!(replica.it.log().end_offset(), Offset(5));
    assert!(matches!(
        replica.last.set_aside[..],
        [SalvageOutcome::Failed(_)]
    ));
    assert!(replica.last.storage_failed.is_none());
}
