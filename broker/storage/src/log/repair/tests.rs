//! Three logs on simulated disks that repair each other.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use kuorum_protocol::record::{BatchBuilder, BatchView, Codec, TransactionEnd, for_each_record};
use kuorum_protocol::{LeaderEpoch, Now, ProducerEpoch, ProducerId, Sequence, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::checkpoint::write_atomically;
use crate::log::OutcomeCheck;
use crate::log::producers::remove_snapshots;
use crate::segment::{INDEX, TIME_INDEX};
use crate::testing::committed;
use crate::{AppendError, CheckpointedState, LogConfig, SimDir};

struct Node {
    dir: SimDir,
    log: RefCell<Log<SimDir>>,
    is_down: Cell<bool>,
    leads: bool,
}

impl Replica for Node {
    type Dir = SimDir;

    fn with<R>(&self, act: impl FnOnce(&mut Log<SimDir>, Progress) -> R) -> Option<R> {
        let log = &mut *self.log.borrow_mut();
        let progress = Progress {
            high_watermark: log.end_offset(),
            may_give_up_to: if self.leads {
                log.end_offset()
            } else {
                Offset::ZERO
            },
            is_replicated: true,
            now: Monotonic::default(),
        };
        (!self.is_down.get()).then(|| act(log, progress))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Running,
    Stopped,
    /// Killed before any checkpoint.
    Killed,
}

const STATES: [State; 3] = [State::Running, State::Stopped, State::Killed];

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Flips a bit at this position, modulo the file's length.
    Flip(u64),
    Zeros(u64),
    CutShort(u64),
    Deleted,
    DeletedWithIndexes,
}

fn open(dir: &SimDir, config: LogConfig, known: CheckpointedState) -> Log<SimDir> {
    Log::open(dir.clone(), config, known, Now::default())
        .unwrap()
        .0
}

impl Node {
    fn bases(&self) -> Vec<Offset> {
        let segments = self.log.borrow().segments();
        segments.iter().map(|it| it.base_offset).collect()
    }

    fn harm(&self, state: State, segment: usize, fault: Fault) {
        let base = self.bases()[segment];
        self.while_in(state, || {
            let name = file_name(base, LOG);
            let file = self.dir.open(&name).unwrap();
            let size = file.len().unwrap();
            match fault {
                Fault::Flip(at) => {
                    let byte = file.read_up_to(1, at % size).unwrap()[0];
                    file.write_at(&[byte ^ 4], at % size).unwrap();
                }
                Fault::Zeros(at) => file.write_at(&[0; 150], at).unwrap(),
                Fault::CutShort(at) => file.set_len(at % size).unwrap(),
                Fault::Deleted => self.dir.remove(&name).unwrap(),
                Fault::DeletedWithIndexes => {
                    for entry in self.dir.list().unwrap() {
                        if parse_name(&entry.name).is_some_and(|it| it.0 == base) {
                            self.dir.remove(&entry.name).unwrap();
                        }
                    }
                }
            }
            file.sync_data().unwrap();
            self.dir.sync().unwrap();
        });
    }

    fn while_in(&self, state: State, act: impl FnOnce()) {
        if state == State::Running {
            return act();
        }
        let config = self.log.borrow().config().clone();
        let mut known = CheckpointedState {
            same_boot: true,
            cleaned: self.log.borrow().cleaned(),
            ..CheckpointedState::default()
        };
        let log = self
            .log
            .replace(open(&SimDir::new(0), config.clone(), known));
        if state == State::Stopped {
            (known.clean, known.recovery_point) = (true, log.close().unwrap());
        }
        self.dir.kill();
        act();
        self.log.replace(open(&self.dir, config, known));
    }

    fn scrub(&self) {
        let (mut log, mut at) = (self.log.borrow_mut(), Offset::ZERO);
        let mut outcomes = OutcomeCheck::default();
        while let Some(plan) = log.plan_verify(at, 300) {
            at = log.finish_verify(outcomes.run(&plan)).unwrap();
            log.finish_outcome_check(&mut outcomes).unwrap();
        }
    }

    fn is_damaged(&self) -> bool {
        self.log.borrow().damaged_at().is_some()
    }

    fn stored(&self) -> Vec<u8> {
        let read = |base| self.dir.read_file(&file_name(base, LOG)).unwrap().unwrap();
        self.bases().into_iter().flat_map(read).collect()
    }

    /// Returns what a `read_committed` consumer gets: offset, key and whether there is a value.
    fn records(&self) -> Vec<(Offset, u8, bool)> {
        let (log, mut records) = (self.log.borrow(), Vec::new());
        for batch in committed(&log, log.end_offset(), 1 << 20) {
            for_each_record(&BatchView::parse(&batch).unwrap(), |offset, record| {
                records.push((offset, record.key.unwrap()[0], record.value.is_some()));
            })
            .unwrap();
        }
        records
    }

    fn table(&self) -> BTreeMap<u8, Offset> {
        let mut table = BTreeMap::new();
        for (offset, key, has_value) in self.records() {
            match has_value {
                true => table.insert(key, offset),
                false => table.remove(&key),
            };
        }
        table
    }

    fn compact(&self, until: Offset, now: i64) {
        let mut log = self.log.borrow_mut();
        let Some(round) = log.plan_compaction(until, Timestamp(now)) else {
            return;
        };
        let mut rewriting = round.learn_keys(1 << 16, |_| Ok(())).unwrap();
        while let Some(compacted) = rewriting.next(|_| Ok(())).unwrap() {
            assert!(log.install_compacted(compacted).unwrap());
        }
        assert!(log.finish_compaction(&rewriting));
    }
}

struct Others<'a>(&'a [Node], usize);

impl Peers for Others<'_> {
    fn ids(&self) -> Vec<BrokerId> {
        let others = (0..self.0.len()).filter(|at| *at != self.1);
        others.map(|at| BrokerId(at as i32)).collect()
    }

    async fn ask(&self, id: BrokerId, request: &Request) -> Option<Response> {
        let answer = answer(&self.0[id.0 as usize], request).ok()?;
        Some(serde_json::from_slice(&serde_json::to_vec(&answer).unwrap()).unwrap())
    }
}

/// Lets the nodes take turns until none makes progress. Returns what they copied or gave up.
fn repair(nodes: &[Node]) -> Vec<Repaired> {
    let (mut done, mut idle) = (Vec::new(), 0);
    for me in (0..nodes.len()).cycle().take(1_000) {
        // As in a broker. A deleted file once caused a survey after every survey.
        let _ = check_files(&nodes[me]);
        let others = Others(nodes, me);
        let step = pin!(step(&nodes[me], &others));
        idle += 1;
        match step.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => unreachable!("every answer is ready"),
            Poll::Ready(Ok(Repaired::Nothing) | Err(_)) if idle > 2 * nodes.len() => return done,
            Poll::Ready(Ok(Repaired::Nothing) | Err(_)) => {}
            Poll::Ready(Ok(Repaired::Surveyed | Repaired::Locally)) => idle = 0,
            Poll::Ready(Ok(repaired)) => {
                idle = 0;
                done.push(repaired);
            }
        }
    }
    panic!("the repair does not end: {done:?}");
}

fn batch(log: &Log<SimDir>, random: &mut StdRng, producer: Option<ProducerId>) -> Vec<u8> {
    let mut batch = BatchBuilder::new(Codec::None);
    for _ in 0..2 {
        let value = random.random_bool(0.6).then_some(&[7; 9][..]);
        batch.append(
            Timestamp(1),
            Some(&[random.random_range(0..25)]),
            value,
            &[],
        );
    }
    if let Some(id) = producer {
        let last = log.producers().get(id).and_then(|it| it.last_sequence());
        let sequence = last.map_or(Sequence(0), |last| last.plus(1));
        batch = batch
            .producer(id, ProducerEpoch(0), sequence)
            .transactional();
    }
    batch.build().to_vec()
}

/// Returns replicas with the same values, tombstones and transactions, in several leader epochs.
fn cluster<const N: usize>(seed: u64, compact: bool) -> [Node; N] {
    std::array::from_fn(|at| {
        let dir = SimDir::new(seed).subdirectory("t-0");
        let config = LogConfig {
            segment_bytes: 900 + 200 * at as u64,
            index_interval_bytes: 200,
            compact,
            delete_retention_ms: 1,
            preallocate: false,
            ..LogConfig::default()
        };
        let mut log = open(&dir, config, CheckpointedState::default());
        let random = &mut StdRng::seed_from_u64(seed);
        for turn in 0..60 {
            let (epoch, now) = (LeaderEpoch(turn / 13), Now::default());
            let producer_id = ProducerId(i64::from(turn % 2));
            if (50..52).contains(&turn) || (turn > 0 && random.random_bool(0.25)) {
                let end = TransactionEnd {
                    producer_id,
                    producer_epoch: ProducerEpoch(0),
                    committed: random.random(),
                    coordinator_epoch: turn,
                    transaction_version: 1,
                };
                log.end_transaction(&end, epoch, now).unwrap();
            } else {
                let producer = (turn < 50 && random.random()).then_some(producer_id);
                let mut batch = batch(&log, random, producer);
                log.append_as_leader(&mut batch, epoch, now).unwrap();
            }
            let job = log.begin_flush().unwrap();
            let result = job.run();
            let end = log.finish_flush(job, result).unwrap();
            log.settle_transactions(end);
        }
        Node {
            dir,
            log: RefCell::new(log),
            is_down: Cell::new(false),
            leads: at == 0,
        }
    })
}

fn assert_same(node: &Node, sound: &Node, row: &str) {
    for state in STATES {
        node.while_in(state, || {});
        node.scrub();
        assert_eq!(node.log.borrow().damaged_ranges(), [], "{row}");
        assert!(node.stored() == sound.stored(), "{row}: the bytes differ");
        assert_eq!(node.records(), sound.records(), "{row}");
        let (log, sound) = (node.log.borrow(), sound.log.borrow());
        assert_eq!(log.producers(), sound.producers(), "{row}");
        assert_eq!(log.leader_epochs(), sound.leader_epochs(), "{row}");
    }
}

/// If a disk briefly fails all reads, a scan for damage reports ranges that are in fact intact.
#[test]
fn a_range_that_is_readable_again_is_not_given_up() {
    let (nodes, [sound]) = (cluster::<1>(1, false), cluster::<1>(1, false));
    let file = nodes[0].dir.open(&file_name(Offset::ZERO, LOG)).unwrap();
    let original = file.read_up_to(500, 0).unwrap();
    file.write_at(&[0xFF; 500], 0).unwrap();
    nodes[0].scrub();
    let others = Others(&nodes, 0);
    let surveyed = pin!(step(&nodes[0], &others)).poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(surveyed, Poll::Ready(Ok(Repaired::Surveyed))));

    file.write_at(&original, 0).unwrap();
    file.sync_data().unwrap();
    assert_eq!(repair(&nodes), []);
    assert_eq!(check_files(&nodes[0]).unwrap(), []);
    assert_same(&nodes[0], &sound, "after the outage");
}

#[test]
fn no_fault_in_a_segment_is_served_and_each_is_repaired() {
    let last = cluster::<1>(1, false)[0].bases().len() - 1;
    let losses = [
        Fault::CutShort(0),
        Fault::CutShort(130),
        Fault::Deleted,
        Fault::DeletedWithIndexes,
    ];
    let flips = (0..28)
        .chain((28..130).step_by(7))
        .map(Fault::Flip)
        .chain([Fault::Zeros(70)]);
    for (state, segment) in STATES
        .into_iter()
        .flat_map(|it| [0, 2, last].map(|at| (it, at)))
    {
        // After a kill nothing tells where the log ended, so the replica fetches its end anew.
        let knows_end = (state, segment) != (State::Killed, last);
        for fault in flips
            .clone()
            .chain(losses.into_iter().filter(|_| knows_end))
        {
            let row = format!("{state:?}, segment {segment}, {fault:?}");
            let nodes = cluster::<2>(1, false);
            nodes[0].harm(state, segment, fault);
            {
                let (log, sound) = (nodes[0].log.borrow(), nodes[1].log.borrow());
                let end = sound.end_offset();
                assert_eq!((log.start_offset().0, log.end_offset()), (0, end), "{row}");
                for from in (0..end.0).map(Offset) {
                    match log.read(from, end, 1, true) {
                        Ok(read) => {
                            assert_eq!(read, sound.read(from, end, 1, true).unwrap(), "{row}")
                        }
                        Err(_) => assert!(log.damaged_at().is_some(), "{row}"),
                    }
                }
            }
            nodes[0].scrub();
            let most = if matches!(fault, Fault::Flip(_)) {
                100
            } else {
                900
            };
            for done in repair(&nodes) {
                assert!(
                    matches!(done, Repaired::Copied { bytes, .. } if bytes <= most),
                    "{row}"
                );
            }
            assert_same(&nodes[0], &nodes[1], &row);
        }
    }
}

#[test]
fn overlapping_damage_on_every_replica_loses_nothing() {
    for (state, compact) in STATES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let nodes = cluster::<3>(2, compact);
        for segment in [2, 1, 0] {
            nodes[0].harm(state, segment, Fault::Deleted);
        }
        nodes[1].harm(state, 0, Fault::CutShort(600));
        nodes[2].harm(state, 0, Fault::Zeros(0));
        nodes[2].harm(state, 1, Fault::Flip(400));
        nodes.iter().for_each(Node::scrub);
        repair(&nodes);
        for node in &nodes {
            assert_same(node, &cluster::<1>(2, compact)[0], &format!("{state:?}"));
        }
        assert!(
            nodes[0]
                .log
                .borrow()
                .segments()
                .iter()
                .all(|it| it.size_bytes <= 900)
        );
    }
}

#[test]
fn a_range_is_given_up_only_when_every_replica_says_that_it_lacks_it() {
    for fault in [Fault::Deleted, Fault::DeletedWithIndexes] {
        let nodes = cluster::<3>(3, false);
        let (mut rest, lost) = (nodes[0].records(), Offset::ZERO..nodes[0].bases()[1]);
        rest.retain(|record| record.0 >= lost.end);
        for node in &nodes {
            node.harm(State::Stopped, 0, fault);
        }
        nodes[2].is_down.set(true);
        repair(&nodes);
        assert_eq!(nodes[0].log.borrow().missing(), std::slice::from_ref(&lost));
        nodes[2].is_down.set(false);
        assert!(repair(&nodes).contains(&Repaired::GaveUp(lost.clone())));
        for node in &nodes {
            node.while_in(State::Stopped, || {});
            assert_eq!((node.is_damaged(), node.records()), (false, rest.clone()));
        }
        assert_eq!(check_files(&nodes[0]).unwrap()[0].lost, Some(lost));
    }
}

#[test]
fn a_single_replica_loses_nothing_that_it_can_still_prove() {
    let header = (0..17).map(Fault::Flip);
    for fault in header.chain([Fault::Deleted]) {
        let nodes = cluster::<1>(4, false);
        nodes[0].harm(State::Running, 1, fault);
        match fault {
            Fault::Deleted => assert_eq!(check_files(&nodes[0]).unwrap(), []),
            _ => nodes[0].scrub(),
        }
        assert_eq!(repair(&nodes), [], "{fault:?}");
        assert_same(&nodes[0], &cluster::<1>(4, false)[0], &format!("{fault:?}"));
    }
}

#[test]
fn independent_compactions_revive_nothing() {
    for seed in 0..300 {
        let nodes = cluster::<2>(seed, true);
        let (table, records) = (nodes[0].table(), nodes[0].records());
        let random = &mut StdRng::seed_from_u64(seed);
        for node in &nodes {
            for round in 1..random.random_range(1..7) {
                node.compact(Offset(round * 22), round * 10);
            }
        }
        let segment = random.random_range(0..nodes[0].bases().len() - 1);
        let at = random.random_range(0..900);
        let fault = [Fault::Flip(at), Fault::CutShort(at), Fault::Deleted][seed as usize % 3];
        nodes[0].harm(STATES[random.random_range(0..2)], segment, fault);
        nodes[0].scrub();
        repair(&nodes);
        for state in [State::Running, State::Killed] {
            // A replay of the whole log shows a transaction that has lost its marker.
            nodes[0].while_in(state, || _ = remove_snapshots(&nodes[0].dir, |_| true));
            assert!(!nodes[0].is_damaged(), "seed {seed}");
            assert_eq!(nodes[0].table(), table, "seed {seed}, {state:?}");
            let is_known = nodes[0].records().iter().all(|it| records.contains(it));
            assert!(is_known, "seed {seed}, {state:?}");
        }
    }
}

#[test]
fn an_older_copy_of_a_compacted_segment_revives_nothing() {
    for seed in 0..40 {
        let nodes = cluster::<2>(seed, true);
        let (table, name) = (nodes[0].table(), file_name(Offset::ZERO, LOG));
        let older = nodes[0].dir.read_file(&name).unwrap().unwrap();
        for round in 1..6 {
            nodes[0].compact(Offset(round * 22), round * 10);
        }
        for state in [State::Stopped, State::Stopped] {
            nodes[0].while_in(state, || {});
            assert!(!nodes[0].is_damaged(), "seed {seed}");
        }
        nodes[0].while_in(STATES[seed as usize % 2], || {
            let file = nodes[0].dir.open(&name).unwrap();
            file.set_len(0).unwrap();
            file.write_at(&older, 0).unwrap();
        });
        nodes[0].scrub();
        repair(&nodes);
        assert_eq!(
            (nodes[0].is_damaged(), nodes[0].table()),
            (false, table),
            "seed {seed}"
        );
    }
}

#[test]
fn a_diverged_replica_is_no_source() {
    let nodes = cluster::<2>(5, false);
    {
        let (mut log, random) = (nodes[1].log.borrow_mut(), &mut StdRng::seed_from_u64(0));
        log.truncate_to(nodes[0].bases()[2]).unwrap();
        for _ in 0..30 {
            let mut batch = batch(&log, random, None);
            log.append_as_leader(&mut batch, LeaderEpoch(9), Now::default())
                .unwrap();
        }
    }
    nodes[0].harm(State::Stopped, 2, Fault::Deleted);
    assert_eq!((repair(&nodes), nodes[0].is_damaged()), (Vec::new(), true));
}

#[test]
fn a_log_is_truncated_exactly_whatever_is_damaged() {
    let stored = cluster::<1>(6, false)[0].stored();
    for end in batches(&stored)
        .flatten()
        .map(|it| it.next_offset())
        .take(25)
    {
        for fault in [Fault::Zeros(200), Fault::CutShort(300), Fault::Flip(26)] {
            let nodes = cluster::<2>(6, false);
            nodes[0].harm(State::Running, 1, fault);
            for node in &nodes {
                assert_eq!(node.log.borrow_mut().truncate_to(end).unwrap(), end);
            }
            nodes[0].scrub();
            repair(&nodes);
            assert_same(&nodes[0], &nodes[1], &format!("{fault:?}, cut at {end}"));
        }
    }
}

#[test]
fn a_log_that_starts_inside_a_missing_batch_gets_all_of_it() {
    let nodes = cluster::<2>(7, false);
    for node in &nodes {
        node.log.borrow_mut().advance_start(Offset(1)).unwrap();
    }
    nodes[0].harm(State::Stopped, 0, Fault::Deleted);
    repair(&nodes);
    assert_same(&nodes[0], &nodes[1], "the log starts at 1");
}

#[test]
fn producers_wait_while_damage_hides_their_state() {
    let [node] = cluster(1, false);
    node.harm(State::Killed, 2, Fault::Flip(70));
    node.while_in(State::Stopped, || {});
    let mut log = node.log.borrow_mut();
    let mut batch = batch(&log, &mut StdRng::seed_from_u64(0), Some(ProducerId(0)));
    let appended = log.append_as_leader(&mut batch, LeaderEpoch(9), Now::default());
    assert!(matches!(appended, Err(AppendError::AwaitsRepair)));
    assert!(
        log.plan_committed_read(Offset(0), Offset(2), 1, true)
            .is_err()
    );
}

#[test]
fn damage_is_remembered_and_a_power_cut_during_its_repair_loses_nothing() {
    for changes in 0..40 {
        let nodes = cluster::<2>(8, false);
        nodes[0].harm(State::Stopped, 1, Fault::Flip(70));
        nodes[0].scrub();
        nodes[1].is_down.set(true);
        repair(&nodes);
        remember(&nodes[0]).unwrap();
        nodes[0].while_in(State::Stopped, || {});
        assert!(nodes[0].is_damaged());
        nodes[1].is_down.set(false);
        nodes[0].dir.cut_power_after(changes);
        repair(&nodes);
        nodes[0].dir.crash();
        nodes[0].dir.clear_faults();
        nodes[0].while_in(State::Killed, || {});
        repair(&nodes);
        assert_same(&nodes[0], &nodes[1], &format!("after {changes} changes"));
    }
}

#[test]
fn a_value_that_looks_like_batches_is_not_taken_for_them() {
    let [node] = cluster(9, false);
    let (end, mut value) = (node.log.borrow().end_offset(), Vec::new());
    for at in 1..4 {
        value.extend(kuorum_protocol::record::filler(
            end.plus(at),
            end.plus(at + 1),
            LeaderEpoch(9),
        ));
    }
    let mut batch = BatchBuilder::new(Codec::None);
    batch.append(Timestamp(1), None, Some(&value), &[]);
    let mut log = node.log.borrow_mut();
    log.append_as_leader(&mut batch.build().to_vec(), LeaderEpoch(9), Now::default())
        .unwrap();
    let torn = Fault::CutShort(log.segments.active().size - 1);
    drop(log);
    node.harm(State::Killed, node.bases().len() - 1, torn);
    assert_eq!(
        (node.log.borrow().end_offset(), node.is_damaged()),
        (end, false)
    );
}

/// A leader that missed an epoch told its followers to truncate that epoch's committed records.
#[test]
fn damage_before_a_checkpoint_hides_no_leader_epoch_or_is_reported() {
    const BATCH: u64 = 69;
    // Bytes 12 to 15 are the epoch itself, whose damage leaves the batch valid.
    let flips = (0..12)
        .chain(16..BATCH)
        .map(|at| (Fault::Flip(BATCH + at), 0, true));
    // The fault, the recovery point, and whether the epochs can be known.
    let others = [
        (Fault::Zeros(BATCH), 0, false),
        (Fault::Zeros(BATCH), 4, true),
        (Fault::Zeros(3 * BATCH), 0, true),
    ];
    for row @ (fault, recovery_point, are_known) in flips.chain(others) {
        let dir = SimDir::new(1).subdirectory("t-0");
        let mut log = open(&dir, LogConfig::default(), CheckpointedState::default());
        for epoch in [1, 2, 3, 3, 3, 3, 3, 3].map(LeaderEpoch) {
            let batch = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(b"v"), &[]);
            log.append_as_leader(&mut batch.build().to_vec(), epoch, Now::default())
                .unwrap();
        }
        assert_eq!(log.size_bytes(), 8 * BATCH);
        if recovery_point > 0 {
            log.epochs.write(&dir).unwrap();
        }
        let epochs = log.leader_epochs().clone();
        let node = Node {
            dir,
            log: RefCell::new(log),
            is_down: Cell::new(false),
            leads: true,
        };
        node.harm(State::Running, 0, fault);
        let known = CheckpointedState {
            same_boot: true,
            recovery_point: Offset(recovery_point),
            ..CheckpointedState::default()
        };
        let (log, recovery) =
            Log::open(node.dir, LogConfig::default(), known, Now::default()).unwrap();
        assert_eq!(log.end_offset(), Offset(8), "{row:?}");
        assert_eq!(*log.leader_epochs() == epochs, are_known, "{row:?}");
        assert_eq!(recovery.corruption.is_none(), are_known, "{row:?}");
    }
}

/// Returns a replica with one batch of 69 bytes for each of `epochs`.
fn with_epochs(epochs: &[i32], leads: bool) -> Node {
    let dir = SimDir::new(1).subdirectory("t-0");
    let mut log = open(&dir, LogConfig::default(), CheckpointedState::default());
    for epoch in epochs.iter().copied().map(LeaderEpoch) {
        let batch = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(b"v"), &[]);
        log.append_as_leader(&mut batch.build().to_vec(), epoch, Now::default())
            .unwrap();
    }
    Node {
        dir,
        log: RefCell::new(log),
        is_down: Cell::new(false),
        leads,
    }
}

/// The damaged log took the range for part of the epoch before it, and so copied the records of a
/// replica that had diverged there.
#[test]
fn hidden_epochs_stay_unknown_across_restarts_until_a_replica_supplies_them() {
    const EPOCHS: [i32; 6] = [1, 2, 2, 3, 4, 4];
    // Whether the damaged replica leads, the source's length, and whether that is enough.
    for row @ (leads, length, is_repaired) in [
        (false, 6, true),
        (true, 6, true),
        (true, 4, true),
        (false, 4, false),
    ] {
        let nodes = [
            with_epochs(&EPOCHS, leads),
            with_epochs(&[1; 6], false),
            with_epochs(&EPOCHS[..length], false),
        ];
        nodes[0].harm(State::Killed, 0, Fault::Zeros(69));
        nodes[2].is_down.set(true);
        for state in STATES {
            nodes[0].while_in(state, || {});
            assert_eq!(repair(&nodes), [], "{row:?}, {state:?}");
            let unknown = nodes[0].log.borrow().unknown_epochs().first().cloned();
            assert_eq!(unknown, Some(Offset(1)..Offset(4)), "{row:?}, {state:?}");
        }
        nodes[2].is_down.set(false);
        assert_eq!(repair(&nodes).len(), usize::from(is_repaired), "{row:?}");
        let mut log = nodes[0].log.borrow_mut();
        if is_repaired {
            let sound = with_epochs(&EPOCHS, false).log.into_inner();
            assert_eq!(log.leader_epochs(), sound.leader_epochs(), "{row:?}");
        } else {
            assert_eq!(log.truncate_to(Offset(4)).unwrap(), Offset(1));
        }
        assert_eq!((log.unknown_epochs().len(), log.damaged_at()), (0, None));
    }
}

#[test]
fn a_shortened_time_index_is_rebuilt_by_recovery_or_the_scrub() {
    for (value_bytes, needs_scrub) in [(5_000, false), (100_000, true)] {
        let nodes = cluster::<1>(1, false);
        let mut log = nodes[0].log.borrow_mut();
        log.reset_to(Offset::ZERO).unwrap();
        log.set_config(LogConfig::default());
        for time in [10, 20, 5, 5, 5, 90, 5, 5].map(Timestamp) {
            let value = vec![0; value_bytes];
            let batch = BatchBuilder::new(Codec::None).push(time, None, Some(&value), &[]);
            log.append_as_leader(&mut batch.build().to_vec(), LeaderEpoch(9), Now::default())
                .unwrap();
        }
        drop(log);
        nodes[0].while_in(State::Stopped, || {
            let index = nodes[0].dir.open(&file_name(Offset::ZERO, TIME_INDEX));
            index.unwrap().set_len(12).unwrap();
        });
        nodes[0].scrub();
        assert_eq!(nodes[0].is_damaged(), needs_scrub);
        assert_eq!(repair(&nodes), []);
        let found = nodes[0]
            .log
            .borrow()
            .offset_for_timestamp(Timestamp(50), Offset(8));
        assert_eq!(found.unwrap().map(|it| it.1), Some(Offset(5)));
    }
}

#[test]
fn the_scrub_finds_a_wrong_aborted_transaction_that_recovery_believed() {
    let [sound] = cluster(1, false);
    let entries = sound
        .log
        .borrow()
        .aborted
        .extents(Offset::ZERO, Offset(i64::MAX));
    let entries: Vec<_> = entries.iter().flat_map(|it| it.iter().copied()).collect();
    assert!(!entries.is_empty());
    for (at, fault) in (0..entries.len()).flat_map(|at| [(at, 0), (at, 1), (at, 2)]) {
        let (nodes, mut wrong) = (cluster::<1>(1, false), entries.clone());
        match fault {
            0 => wrong.truncate(at),
            1 => wrong[at].producer_id.0 ^= 1,
            _ => wrong[at].first.0 += 1,
        }
        let (dir, mut log) = (&nodes[0].dir, nodes[0].log.borrow_mut());
        log.aborted.truncate(dir, Offset::ZERO).unwrap();
        for entry in &wrong {
            let base = log.segments.from(entry.marker)[0].base;
            log.aborted.push(dir, base, entry).unwrap();
        }
        drop(log);
        nodes[0].scrub();
        assert!(nodes[0].is_damaged(), "{wrong:?}");
        repair(&nodes);
        assert_same(&nodes[0], &sound, &format!("{wrong:?}"));
    }
}

#[test]
fn an_older_compacted_segment_with_its_own_indexes_revives_nothing() {
    let mut revived = 0;
    for seed in 0..10 {
        let nodes = cluster::<2>(seed, true);
        let (node, table) = (&nodes[0], nodes[0].table());
        let config = LogConfig {
            index_checksums: true,
            // No segments are merged, so the older copy covers the same offsets.
            segment_bytes: 1,
            ..node.log.borrow().config().clone()
        };
        node.log.borrow_mut().set_config(config);
        let names = [LOG, INDEX, TIME_INDEX].map(|it| file_name(Offset::ZERO, it));
        let older = names.map(|name| (node.dir.read_file(&name).unwrap().unwrap(), name));
        for round in 1..6 {
            node.compact(Offset(round * 22), round * 10);
        }
        node.while_in(State::Stopped, || {});
        assert!(!node.is_damaged(), "seed {seed}");
        node.while_in(State::Stopped, || {
            for (bytes, name) in &older {
                write_atomically(&node.dir, name, bytes).unwrap();
            }
        });
        assert!(node.is_damaged(), "seed {seed}");
        revived += usize::from(node.table() != table);
        repair(&nodes);
        node.while_in(State::Stopped, || {});
        assert_eq!(
            (node.is_damaged(), node.table()),
            (false, table),
            "seed {seed}"
        );
    }
    assert!(revived > 0, "no older copy had a deleted key");
}

#[test]
fn a_backup_that_is_copied_over_newer_segments_revives_nothing() {
    for seed in 0..10 {
        let nodes = cluster::<2>(seed, true);
        let (node, table) = (&nodes[0], nodes[0].table());
        let config = LogConfig {
            index_checksums: true,
            segment_bytes: 1,
            ..node.log.borrow().config().clone()
        };
        node.log.borrow_mut().set_config(config.clone());
        node.compact(Offset(22), 10);
        let bases = node.bases();
        let backup = CheckpointedState {
            clean: true,
            same_boot: true,
            recovery_point: bases[bases.len() / 2],
            cleaned: node.log.borrow().cleaned(),
            ..CheckpointedState::default()
        };
        let mut names: Vec<_> = (node.dir.list().unwrap().into_iter())
            .map(|entry| entry.name)
            .collect();
        names.retain(|name| parse_name(name).is_none_or(|(at, _)| at < backup.recovery_point));
        let read = |name: &String| node.dir.read_file(name).unwrap().unwrap();
        let contents: Vec<_> = names.iter().map(read).collect();
        for round in 2..6 {
            node.compact(Offset(round * 22), round * 10);
        }
        let placeholder = open(
            &SimDir::new(0),
            config.clone(),
            CheckpointedState::default(),
        );
        node.log.replace(placeholder).close().unwrap();
        for (name, bytes) in names.iter().zip(&contents) {
            write_atomically(&node.dir, name, bytes).unwrap();
        }
        node.log.replace(open(&node.dir, config, backup));
        assert!(node.is_damaged(), "seed {seed}");
        repair(&nodes);
        let found = (node.is_damaged(), node.table());
        assert_eq!(found, (false, table), "seed {seed}");
    }
}
