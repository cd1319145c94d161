//! Tests of the quorum's stores: openraft's own suite, and recovery after a power failure.

mod changes;
mod degraded;
mod elections;
mod members;
mod messages;
mod older_copies;
mod parts;
mod replay;
mod snapshots;

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use kuorum_metadata::{MetadataRecord, RecordBatch};
use kuorum_process::Supervisor;
use kuorum_protocol::{ControllerEpoch, Timestamp, TopicId};
use kuorum_storage::{Dir, DirFile, SimDir};
use kuorum_transport::Clock;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader, RaftSnapshotBuilder, StorageError,
};

use tokio::sync::watch;
use uuid::Uuid;

use super::Threads;
use super::log_store::LogStore;
use super::state_machine::{Covered, StateMachine};
use super::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

pub(super) fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

pub(super) fn blank(term: u64, index: u64) -> Entry {
    Entry {
        log_id: id(term, index),
        payload: EntryPayload::Blank,
    }
}

/// Builds a log entry of the given size, so that entries differ.
fn decision(term: u64, index: u64, size: usize) -> Entry {
    let batch = RecordBatch {
        controller_epoch: ControllerEpoch(1),
        decided_at: Timestamp::NONE,
        records: vec![MetadataRecord::FeatureLevel {
            name: "x".repeat(size),
            level: 1,
        }],
    };
    Entry {
        log_id: id(term, index),
        payload: EntryPayload::Normal(Arc::new(batch)),
    }
}

fn open<D: Dir>(dir: &D) -> LogStore<D> {
    try_open(dir, Supervisor::new(), everything()).expect("the store opens")
}

fn try_open<D: Dir>(dir: &D, supervisor: Supervisor, covered: Covered) -> io::Result<LogStore<D>> {
    let clock = Clock::seeded(1);
    LogStore::open(dir.clone(), clock, supervisor, Threads::Own, covered)
}

/// Returns a snapshot position that covers every possible entry, so that the log store never delays
/// a purge to wait for a snapshot.
fn everything() -> Covered {
    watch::channel(Some(id(u64::MAX, u64::MAX))).1
}

/// openraft's suite appends entries with gaps and below the purge point, which our log rejects.
/// This adapter fills gaps with blank entries and skips purged ones.
struct Filled<D: Dir>(LogStore<D>);

impl<D: Dir> RaftLogReader<TypeConfig> for Filled<D> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.0.try_get_log_entries(range).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.0.read_vote().await
    }
}

impl<D: Dir> RaftLogStorage<TypeConfig> for Filled<D> {
    type LogReader = LogStore<D>;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore<D> {
        self.0.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (start, end) = self.0.bounds();
        let entries: Vec<Entry> = entries
            .into_iter()
            .filter(|entry| entry.log_id.index >= start)
            .collect();
        let filling = entries
            .first()
            .map_or(end..end, |first| end..first.log_id.index);
        let blanks = filling.map(|index| Entry {
            log_id: LogId {
                index,
                ..entries[0].log_id
            },
            payload: EntryPayload::Blank,
        });
        let all: Vec<Entry> = blanks.chain(entries.iter().cloned()).collect();
        self.0.append(all, callback).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.0.purge(log_id).await
    }
}

struct Simulated;

impl StoreBuilder<TypeConfig, Filled<SimDir>, StateMachine> for Simulated {
    async fn build(&self) -> Result<((), Filled<SimDir>, StateMachine), StorageError<TypeConfig>> {
        let dir = SimDir::new(7);
        dir.create().expect("the simulated disk has room");
        let machine =
            StateMachine::open(dir.clone(), Supervisor::new(), 100).expect("the machine opens");
        Ok(((), Filled(open(&dir)), machine))
    }
}

#[tokio::test]
async fn the_stores_pass_the_suite_of_openraft() {
    Suite::test_all(Simulated).await.expect("the suite passes");
}

const SEGMENT: &str = "00000000000000000000.log";

fn fresh(seed: u64) -> SimDir {
    let dir = SimDir::new(seed);
    dir.create().expect("the simulated disk has room");
    dir.sync_parent().expect("the simulated disk syncs");
    dir
}

async fn all(store: &mut LogStore<SimDir>) -> Vec<Entry> {
    store
        .try_get_log_entries(..)
        .await
        .expect("the log can be read")
}

#[tokio::test]
async fn what_was_acknowledged_survives_the_power_failing() {
    for seed in 0..40 {
        let dir = fresh(seed);
        let mut store = open(&dir);
        store.save_vote(&Vote::new(3, 1)).await.unwrap();
        let acknowledged: Vec<Entry> = (0..20)
            .map(|index| decision(1, index, (seed * 37 + index * 91) as usize % 5000))
            .collect();
        for pair in acknowledged.chunks(2) {
            store.blocking_append(pair.to_vec()).await.unwrap();
        }
        store.truncate_after(Some(id(1, 14))).await.unwrap();
        store.blocking_append([decision(2, 15, 10)]).await.unwrap();
        store.save_vote(&Vote::new_committed(4, 2)).await.unwrap();
        store.purge(id(1, 3)).await.unwrap();
        drop(store);
        dir.crash();

        let mut store = open(&dir);
        assert_eq!(
            store.read_vote().await.unwrap(),
            Some(Vote::new_committed(4, 2)),
            "seed {seed}"
        );
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id(1, 3)), "seed {seed}");
        assert_eq!(state.last_log_id, Some(id(2, 15)), "seed {seed}");
        let mut expected = acknowledged[4..15].to_vec();
        expected.push(decision(2, 15, 10));
        assert_eq!(all(&mut store).await, expected, "seed {seed}");
    }
}

#[tokio::test]
async fn a_purge_beyond_the_end_begins_the_log_anew() {
    let dir = fresh(3);
    let mut store = open(&dir);
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    store
        .blocking_append([blank(1, 0), blank(1, 1)])
        .await
        .unwrap();
    // Purge as if a snapshot up to index 9 had been installed.
    store.purge(id(2, 9)).await.unwrap();
    store.blocking_append([blank(2, 10)]).await.unwrap();
    drop(store);
    dir.crash();
    let mut store = open(&dir);
    assert_eq!(all(&mut store).await, [blank(2, 10)]);
    assert_eq!(store.bounds(), (10, 11));
}

#[tokio::test]
async fn the_power_may_fail_anywhere_in_a_purge_beyond_the_end() {
    for seed in 0..4 {
        for change in 0.. {
            let dir = fresh(seed);
            let mut store = open(&dir);
            store.save_vote(&Vote::new(1, 1)).await.unwrap();
            store
                .blocking_append([blank(1, 0), blank(1, 1)])
                .await
                .unwrap();
            dir.cut_power_after(change);
            let purged = store.purge(id(2, 9)).await;
            drop(store);
            dir.crash();

            let what = format!("seed {seed}, power cut at change {change}");
            let mut store = open(&dir);
            let state = store.get_log_state().await.unwrap();
            match state.last_purged_log_id {
                Some(upto) => {
                    assert_eq!((upto, state.last_log_id), (id(2, 9), Some(upto)), "{what}");
                    assert_eq!(store.bounds(), (10, 10), "{what}");
                }
                None => {
                    assert!(purged.is_err(), "{what}");
                    assert_eq!(store.bounds(), (0, 2), "{what}");
                }
            }
            if purged.is_ok() {
                break;
            }
        }
    }
}

/// A lagging controller with several log segments is killed at each step of installing a snapshot.
/// Recovery must not report corruption, which would exclude it from the quorum.
#[tokio::test]
async fn a_purge_beyond_the_end_may_be_cut_short_between_two_files() {
    let sized = |dir: &SimDir| {
        let clock = Clock::seeded(1);
        let supervisor = Supervisor::new();
        LogStore::open_sized(
            dir.clone(),
            clock,
            supervisor,
            Threads::Own,
            everything(),
            20_000,
        )
    };
    for killed in [true, false] {
        for change in 0.. {
            let dir = fresh(change + 1);
            let mut store = sized(&dir).unwrap();
            store.save_vote(&Vote::new(1, 1)).await.unwrap();
            for index in 0..10 {
                let entry = decision(1, index, 5_000);
                store.blocking_append([entry]).await.unwrap();
            }
            let log = dir.subdirectory("__cluster_metadata-0");
            let files = log.list().unwrap().into_iter();
            let files = files.filter(|entry| entry.name.ends_with(".log"));
            assert!(files.count() > 2, "several files");
            store.mark_durable_end().await.unwrap();
            dir.cut_power_after(change);
            let purged = store.purge(id(2, 99)).await;
            let whole = !dir.is_without_power();
            drop(store);
            if killed {
                dir.kill();
            } else {
                dir.crash();
            }
            let what = format!("killed: {killed}, cut short at change {change}");
            let mut store = sized(&dir).unwrap_or_else(|error| panic!("{what}: {error}"));
            let state = store.get_log_state().await.unwrap();
            match state.last_purged_log_id {
                Some(upto) => {
                    assert_eq!((upto, state.last_log_id), (id(2, 99), Some(upto)), "{what}");
                    assert_eq!(store.bounds(), (100, 100), "{what}");
                }
                None => assert_eq!(store.bounds(), (0, 10), "{what}"),
            }
            store
                .blocking_append([blank(2, store.bounds().1)])
                .await
                .unwrap();
            if whole {
                purged.unwrap();
                break;
            }
        }
    }
}

/// A snapshot is installed while its entries are purged. After a power failure at any
/// point, there must be no gap between the snapshot and the log.
#[tokio::test]
async fn the_power_may_fail_anywhere_while_a_snapshot_is_received() {
    let mut sender = StateMachine::open(fresh(1), Supervisor::new(), 100).unwrap();
    sender
        .apply_entries([activation(), topic(1), topic(2), topic(3)])
        .await;
    let mut builder = sender.get_snapshot_builder().await;
    let snapshot = builder.build_snapshot().await.unwrap();
    for change in 0.. {
        let dir = fresh(change);
        let mut machine = StateMachine::open(dir.clone(), Supervisor::new(), 100).unwrap();
        let mut store = try_open(&dir, Supervisor::new(), machine.covered()).unwrap();
        store.save_vote(&Vote::new(1, 1)).await.unwrap();
        store
            .blocking_append([activation(), topic(1)])
            .await
            .unwrap();
        dir.cut_power_after(change);
        let purging = store.purge(id(1, 3));
        let installing = async {
            let received = snapshot.snapshot.clone();
            let installed = machine.install_snapshot(&snapshot.meta, received).await;
            // openraft drops the state machine if the installation fails.
            drop(machine);
            installed
        };
        let (purged, installed) = tokio::join!(purging, installing);
        let whole = !dir.is_without_power();
        drop(store);
        dir.crash();

        let what = format!("power cut at change {change}");
        let mut machine = StateMachine::open(dir.clone(), Supervisor::new(), 100).unwrap();
        let applied = machine.applied_state().await.unwrap().0;
        let mut store = try_open(&dir, Supervisor::new(), machine.covered()).unwrap();
        let state = store.get_log_state().await.unwrap();
        assert!(
            state.last_purged_log_id <= applied,
            "{what}: {state:?}, applied {applied:?}"
        );
        assert!(
            state.last_log_id.max(applied) >= Some(id(1, 1)),
            "{what}: {state:?}"
        );
        if whole {
            purged.unwrap();
            installed.unwrap();
            assert_eq!(state.last_purged_log_id, Some(id(1, 3)));
            break;
        }
    }
}

#[tokio::test]
async fn entries_that_were_durable_are_missed() {
    // Test case: the damage done while the process is down, and whether it may start again.
    type Row = (&'static str, fn(&SimDir), bool);
    let rows: [Row; 4] = [
        ("nothing", |_| (), true),
        (
            "its last bytes are gone",
            |log| {
                let file = log.open(SEGMENT).unwrap();
                file.set_len(file.len().unwrap() - 1).unwrap();
            },
            false,
        ),
        (
            "its last byte is another",
            |log| {
                let file = log.open(SEGMENT).unwrap();
                let last = file.len().unwrap() - 1;
                let mut byte = [0];
                file.read_at(&mut byte, last).unwrap();
                file.write_at(&[byte[0] ^ 1], last).unwrap();
            },
            false,
        ),
        (
            "all of it is gone",
            |log| {
                log.remove(SEGMENT).unwrap();
            },
            false,
        ),
    ];
    for (what, damage, opens) in rows {
        let dir = fresh(7);
        let mut store = open(&dir);
        store.save_vote(&Vote::new(1, 1)).await.unwrap();
        for index in 0..3 {
            store.blocking_append([blank(1, index)]).await.unwrap();
        }
        store.mark_durable_end().await.unwrap();
        drop(store);
        dir.crash();
        damage(&dir.subdirectory("__cluster_metadata-0"));
        let mut reasons = Vec::new();
        for start in 1..=2 {
            let again = try_open(&dir, Supervisor::new(), everything());
            assert_eq!(again.is_ok(), opens, "{what}, start {start}");
            reasons.extend(again.err().map(|error| error.to_string()));
        }
        assert!(
            reasons.iter().all(|reason| *reason == reasons[0]),
            "{what}: {reasons:#?}"
        );
    }
}

#[tokio::test]
async fn entries_that_were_cut_on_purpose_are_not_missed() {
    let dir = fresh(8);
    let mut store = open(&dir);
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    for index in 0..5 {
        store.blocking_append([blank(1, index)]).await.unwrap();
    }
    store.mark_durable_end().await.unwrap();
    store.truncate_after(Some(id(1, 1))).await.unwrap();
    drop(store);
    dir.crash();
    let store = open(&dir);
    assert_eq!(store.bounds(), (0, 2));
}

#[tokio::test]
async fn who_has_entries_but_no_vote_does_not_run() {
    for (entries, opens) in [(1, true), (2, false)] {
        let dir = fresh(6);
        let mut store = open(&dir);
        for index in 0..entries {
            store.blocking_append([blank(1, index)]).await.unwrap();
        }
        drop(store);
        dir.crash();
        let again = try_open(&dir, Supervisor::new(), everything());
        assert_eq!(again.is_ok(), opens, "{entries} entries");
    }
}

#[tokio::test]
async fn an_entry_never_leaves_a_gap() {
    let dir = fresh(4);
    let mut store = open(&dir);
    store.blocking_append([blank(1, 0)]).await.unwrap();
    assert!(store.blocking_append([blank(1, 2)]).await.is_err());
}

#[tokio::test]
async fn one_append_carries_a_bounded_number_of_bytes() {
    let dir = fresh(5);
    let mut store = open(&dir);
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    let entries: Vec<Entry> = (0..60).map(|index| decision(1, index, 20_000)).collect();
    store.blocking_append(entries.clone()).await.unwrap();
    store
        .blocking_append([decision(1, 60, 900_000)])
        .await
        .unwrap();
    for reopened in [false, true] {
        if reopened {
            drop(store);
            store = open(&dir);
        }
        let some = store.limited_get_log_entries(0, 61).await.unwrap();
        assert!(
            (5..20).contains(&some.len()),
            "{} entries, reopened: {reopened}",
            some.len()
        );
        assert_eq!(some[..], entries[..some.len()]);
        let large = store.limited_get_log_entries(60, 61).await.unwrap();
        assert_eq!(large.len(), 1, "an entry that is too large goes alone");
    }
}

#[tokio::test]
async fn a_failed_sync_is_reported_and_nothing_is_acknowledged_after_it() {
    let dir = fresh(6);
    let supervisor = Supervisor::new();
    let mut store = try_open(&dir, supervisor.clone(), everything()).unwrap();
    store.blocking_append([blank(1, 0)]).await.unwrap();
    dir.fail_next_sync();
    assert!(store.blocking_append([blank(1, 1)]).await.is_err());
    assert!(supervisor.reported().await.what.contains("metadata log"));
    assert!(
        store.blocking_append([blank(1, 2)]).await.is_err(),
        "never retried"
    );
}

#[tokio::test]
async fn a_snapshot_survives_and_is_replaced_whole() {
    let dir = fresh(8);
    let mut machine = StateMachine::open(dir.clone(), Supervisor::new(), 100).unwrap();
    let batch = RecordBatch {
        controller_epoch: ControllerEpoch(1),
        decided_at: Timestamp::NONE,
        records: vec![MetadataRecord::ControllerEpoch {
            epoch: ControllerEpoch(1),
            controller_id: 1,
        }],
    };
    let taken = Entry {
        log_id: id(1, 0),
        payload: EntryPayload::Normal(Arc::new(batch)),
    };
    let outcomes = machine.apply_entries([taken, decision(1, 1, 10)]).await;
    assert!(outcomes.iter().all(|outcome| !outcome.skipped));
    machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    machine.apply_entries([decision(1, 2, 20)]).await;
    let digest_at_two = machine.published().image().digest();
    machine
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    drop(machine);
    dir.crash();
    let mut machine = StateMachine::open(dir, Supervisor::new(), 100).unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(id(1, 2)));
    assert_eq!(machine.published().image().digest(), digest_at_two);
    assert_eq!(machine.published().applied_end(), 3);
    // An entry from a stale controller epoch changes nothing.
    let stale = RecordBatch {
        controller_epoch: ControllerEpoch(0),
        decided_at: Timestamp::NONE,
        records: Vec::new(),
    };
    let stale = Entry {
        log_id: id(2, 3),
        payload: EntryPayload::Normal(Arc::new(stale)),
    };
    assert!(machine.apply_entries([stale]).await[0].skipped);
    assert_eq!(machine.published().image().digest(), digest_at_two);
}

/// A topic that is created in the entry at `index`.
fn topic(index: u64) -> Entry {
    let batch = RecordBatch {
        controller_epoch: ControllerEpoch(1),
        decided_at: Timestamp(1_000 + index as i64),
        records: vec![MetadataRecord::Topic {
            name: format!("topic-{index}"),
            topic_id: TopicId(Uuid::from_u128(u128::from(index))),
        }],
    };
    Entry {
        log_id: id(1, index),
        payload: EntryPayload::Normal(Arc::new(batch)),
    }
}

fn activation() -> Entry {
    let batch = RecordBatch {
        controller_epoch: ControllerEpoch(1),
        decided_at: Timestamp(1_000),
        records: vec![MetadataRecord::ControllerEpoch {
            epoch: ControllerEpoch(1),
            controller_id: 1,
        }],
    };
    Entry {
        log_id: id(1, 0),
        payload: EntryPayload::Normal(Arc::new(batch)),
    }
}

/// Formats each event as `id at`.
fn told(machine: &StateMachine) -> Vec<String> {
    machine.published().with_history(|history| {
        let events = history.events();
        events
            .map(|event| format!("{}@{}", event.id.offset(), event.at.0))
            .collect()
    })
}

#[tokio::test]
async fn the_history_has_neither_gaps_nor_repeats_after_a_restart_or_a_snapshot_from_elsewhere() {
    let open = |dir: &SimDir| StateMachine::open(dir.clone(), Supervisor::new(), 4).unwrap();
    let dir = fresh(9);
    let mut machine = open(&dir);
    machine
        .apply_entries([activation(), topic(1), topic(2)])
        .await;
    let mut builder = machine.get_snapshot_builder().await;
    machine.apply_entries([topic(3)]).await;
    assert_eq!(told(&machine), ["0@1000", "1@1001", "2@1002", "3@1003"]);
    // The snapshot must hold the state from when its builder was created, without the entries
    // applied since.
    let snapshot = builder.build_snapshot().await.unwrap();
    drop(machine);
    dir.crash();

    // The log is applied again from the snapshot on.
    let mut machine = open(&dir);
    assert_eq!(told(&machine), ["0@1000", "1@1001", "2@1002"]);
    machine.apply_entries([topic(3)]).await;
    assert_eq!(told(&machine), ["0@1000", "1@1001", "2@1002", "3@1003"]);
    machine.apply_entries([topic(4)]).await;
    assert_eq!(told(&machine), ["1@1001", "2@1002", "3@1003", "4@1004"]);

    // A lagging member gets the missed events with the snapshot.
    let other_dir = fresh(10);
    let mut other = open(&other_dir);
    other
        .install_snapshot(&snapshot.meta, snapshot.snapshot)
        .await
        .unwrap();
    other.apply_entries([topic(3), topic(4)]).await;
    assert_eq!(told(&other), told(&machine));
    drop(other);
    other_dir.crash();
    let other = open(&other_dir);
    assert_eq!(told(&other), ["0@1000", "1@1001", "2@1002"]);
}
