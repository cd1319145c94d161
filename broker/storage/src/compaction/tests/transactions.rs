//! Checks that compaction does not change what a `read_committed` consumer sees, and never reopens
//! a completed transaction.

use kuorum_protocol::record::TransactionEnd;
use proptest::prelude::*;

use super::*;
use crate::testing::committed;

/// What a producer does next in the log: write some keys, or end its transaction.
#[derive(Clone, Debug)]
enum Act {
    Write(i64, u8, Option<u8>),
    End(i64, bool),
}

fn act(log: &mut Log<SimDir>, act: &Act, time: i64) {
    let (Act::Write(id, ..) | Act::End(id, _)) = act;
    let id = ProducerId(*id);
    let known = log.producers().get(id);
    let epoch = known.map_or(0, |known| known.epoch.0);
    let last = known.and_then(crate::producer_state::Producer::last_sequence);
    match act {
        Act::Write(_, key, value) => {
            let mut builder = BatchBuilder::new(Codec::None);
            let value = value.map(|value| vec![value; 40]);
            builder.append(Timestamp(time), Some(&[*key]), value.as_deref(), &[]);
            let next = last.map_or(Sequence(0), |last| last.plus(1));
            let builder = builder.producer(id, ProducerEpoch(epoch), next);
            let mut batch = builder.transactional().build().to_vec();
            let appended = log.append_as_leader(&mut batch, LeaderEpoch(1), at(time));
            appended.expect("it is appended");
        }
        Act::End(_, committed) => {
            // Producer 3 uses transaction version 1, as older clients do, so its markers do not
            // bump its epoch.
            let version = if id.0 == 3 { 1 } else { 2 };
            let end = TransactionEnd {
                producer_id: id,
                producer_epoch: ProducerEpoch(epoch + i16::from(version == 2)),
                committed: *committed,
                coordinator_epoch: 0,
                transaction_version: version,
            };
            let ended = log.end_transaction(&end, LeaderEpoch(1), at(time));
            ended.expect("it is ended");
        }
    }
}

/// Returns the keys and values that a `read_committed` consumer sees, without deleted keys.
fn table(log: &Log<SimDir>) -> Table {
    let mut table = Table::new();
    for batch in committed(log, log.end_offset(), 700) {
        for record in RecordsReader::new(&batch, DecompressLimit::CONSUMED).expect("records") {
            let record = record.expect("a record");
            let value = record.value.map(|value| value[0]);
            table.insert(record.key.expect("a key")[0], value);
        }
    }
    without_tombstones(table)
}

fn markers(log: &Log<SimDir>) -> usize {
    let (mut count, mut next) = (0, log.start_offset());
    while next < log.end_offset() {
        let bytes = log.read(next, log.end_offset(), 1, true).expect("a batch");
        let batch = BatchView::parse(&bytes).expect("a whole one");
        count += usize::from(batch.is_control());
        next = batch.next_offset();
    }
    count
}

#[test]
fn markers_go_when_nothing_of_their_transactions_is_left() {
    let dir = SimDir::new(1);
    let (mut log, _) = open(&dir, CheckpointedState::default());
    for round in 0..20 {
        act(&mut log, &Act::Write(1, 1, Some(round)), 1);
        act(&mut log, &Act::End(1, round % 3 > 0), 1);
    }
    // One record of this transaction is retained.
    act(&mut log, &Act::Write(2, 2, Some(1)), 1);
    act(&mut log, &Act::End(2, true), 1);
    fill(&mut log, 9, 30);
    let before = table(&log);
    assert!(compact(&mut log, 10));
    assert_eq!((markers(&log), table(&log)), (21, before.clone()));
    fill(&mut log, 9, 30);
    assert!(compact(&mut log, 10 + DELETE_RETENTION));
    // Each producer's last batch is kept, because it carries the producer's epoch.
    assert_eq!((markers(&log), table(&log)), (2, before));
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let value = proptest::option::weighted(0.8, any::<u8>());
    let write = (1..4i64, 0..8u8, value).prop_map(|(id, key, value)| Act::Write(id, key, value));
    let end = (1..4i64, any::<bool>()).prop_map(|(id, committed)| Act::End(id, committed));
    proptest::collection::vec(prop_oneof![3 => write, 1 => end], 20..200)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, cases: 64, ..ProptestConfig::default() })]

    /// Power fails after any number of changes to the disk, and the newest snapshots of the
    /// producers are lost, too.
    #[test]
    fn what_was_committed_stays(acts in acts(), seed in any::<u64>(), cut in 1..80u64) {
        let dir = SimDir::new(seed);
        let (mut log, _) = open(&dir, CheckpointedState::default());
        let mut now = 1;
        for part in acts.chunks(40) {
            for one in part {
                act(&mut log, one, now);
            }
            flush(&mut log);
            let (end, before) = (log.end_offset(), table(&log));
            let stable = log.last_stable_offset(end);
            log.settle_transactions(end);
            dir.cut_power_after(cut);
            if let Some(round) = log.plan_compaction(stable, Timestamp(now)) {
                finish(&mut log, round, PLENTY);
            }
            let cleaned = log.cleaned();
            drop(log);
            dir.crash();
            if seed % 2 == 0 {
                let files = dir.subdirectory("t-0");
                let newest = crate::log::producers::snapshots(&files).expect("a directory").pop();
                if let Some(newest) = newest {
                    files.remove(&file_name(newest, "snapshot")).expect("a file");
                }
            }
            let known = CheckpointedState { recovery_point: end, high_watermark: end, cleaned, ..CheckpointedState::default() };
            let (opened, recovery) = open(&dir, known);
            log = opened;
            prop_assert_eq!(recovery.corruption, None);
            prop_assert_eq!(log.last_stable_offset(end), stable);
            prop_assert_eq!(table(&log), before);
            now += 70;
        }
    }
}
