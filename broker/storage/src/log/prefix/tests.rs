//! Tests of prepending the earlier batches to a log that starts at a later offset.

use bytes::Bytes;
use kuorum_protocol::record::{BatchBuilder, Codec};
use kuorum_protocol::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use super::*;
use crate::disk::sim_dir::{PassingError, SimDir};
use crate::producer_state::ProducerStates;
use crate::testing::committed;

/// The offset at which the prepended batches end and the existing log begins. One transaction is
/// still open at this offset, and is aborted later.
const SPLIT: Offset = Offset(12);
const ANY_EPOCH: LeaderEpoch = LeaderEpoch(i32::MAX);

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 300,
        index_checksums: true,
        ..LogConfig::default()
    }
}

fn open(disk: &SimDir) -> Log<SimDir> {
    let (dir, known) = (disk.subdirectory("t-0"), CheckpointedState::default());
    Log::open(dir, config(), known, Now::default()).unwrap().0
}

/// Returns a log with plain and aborted batches in several leader epochs. Also returns the log's
/// producer state at [`SPLIT`].
fn original() -> (Log<SimDir>, ProducerStates) {
    let (mut log, mut producers, now) = (open(&SimDir::new(0)), None, Now::default());
    for step in 0..20 {
        let epoch = LeaderEpoch(step / 7);
        let batch = BatchBuilder::new(Codec::None).push(Timestamp(1), None, Some(b"v"), &[]);
        let batch = match step % 5 {
            0 => batch
                .producer(ProducerId(step.into()), ProducerEpoch(0), Sequence(0))
                .transactional(),
            _ => batch,
        };
        match step % 5 {
            3 => _ = log.abort_open_transactions(epoch, now).unwrap(),
            _ => {
                _ = log
                    .append_as_leader(&mut batch.build().to_vec(), epoch, now)
                    .unwrap()
            }
        }
        if log.end_offset() == SPLIT {
            producers = Some(log.producers().clone());
        }
    }
    (log, producers.unwrap())
}

fn batch_at(log: &Log<SimDir>, offset: Offset) -> Bytes {
    let plan = log
        .plan_read(offset, offset.plus(1), 1, true)
        .unwrap()
        .unwrap();
    log.finish_read(&plan, plan.read())
        .unwrap()
        .unwrap()
        .batches
}

fn restored(disk: &SimDir) -> Log<SimDir> {
    let ((source, producers), mut log) = (original(), open(disk));
    log.reset_with(SPLIT, producers).unwrap();
    while log.end_offset() < source.end_offset() {
        let batch = batch_at(&source, log.end_offset());
        (log.append_archived(&batch, source.end_offset(), ANY_EPOCH, Now::default())).unwrap();
    }
    log.close().unwrap();
    open(disk)
}

fn download(disk: &SimDir, source: &Log<SimDir>, until: Offset) -> Option<Prefix<SimDir>> {
    let (dir, now) = (disk.subdirectory("prefix"), Now::default());
    let mut prefix = Prefix::open(&dir, config(), Offset::ZERO..until, now).ok()?;
    while prefix.end_offset() < until {
        (prefix.append(&batch_at(source, prefix.end_offset()), now)).ok()?;
    }
    Some(prefix)
}

fn assert_same(log: &Log<SimDir>, source: &Log<SimDir>, context: &str) {
    let read = |log: &Log<SimDir>| committed(log, log.end_offset(), 1 << 20);
    assert_eq!(log.start_offset(), Offset::ZERO, "{context}");
    assert_eq!(log.damaged_at(), None, "{context}");
    assert_eq!(read(log), read(source), "{context}");
    assert_eq!(log.leader_epochs(), source.leader_epochs(), "{context}");
}

#[test]
fn a_power_loss_at_any_step_leaves_the_whole_prefix_or_none() {
    let (source, _) = original();
    for changes in 0.. {
        let (disk, context) = (SimDir::new(changes), format!("seed {changes}"));
        let mut log = restored(&disk);
        disk.cut_power_after(changes);
        let prefix = download(&disk, &source, SPLIT);
        let is_done = prefix.is_some_and(|prefix| log.prepend(prefix, Offset::ZERO).is_ok());
        let had_power = !disk.is_without_power();
        if had_power {
            assert_same(&log, &source, &context);
        }
        drop(log);
        disk.crash();
        let mut log = open(&disk);
        if log.start_offset() == SPLIT && !is_done {
            let prefix = download(&disk, &source, SPLIT).unwrap();
            assert!(log.prepend(prefix, Offset::ZERO).unwrap(), "{context}");
        }
        assert_same(&log, &source, &context);
        if had_power {
            break;
        }
    }
}

#[test]
fn an_error_in_the_prefix_leaves_the_log_as_it_was_and_needs_no_hard_links() {
    let (source, _) = original();
    for first in 0.. {
        let (disk, context) = (SimDir::new(first), format!("attempt {first}"));
        disk.refuse_hard_links();
        let mut log = restored(&disk);
        let files = log.dir().list().unwrap();
        let prefix = download(&disk, &source, SPLIT).unwrap();
        disk.fail_attempts(PassingError::Space, first..first + 1);
        let failure = log.prepend(prefix, Offset::ZERO).unwrap_err();
        disk.clear_faults();
        if log.failure().is_some() {
            // The log fails only if the error hit the write of its leader epoch checkpoint. By
            // then, every segment file has been moved out of the `prefix` directory.
            let left = disk.subdirectory("prefix").list().unwrap();
            let is_segment = |name: &str| name.ends_with(".log");
            assert!(
                !left.iter().any(|entry| is_segment(&entry.name)),
                "{failure}"
            );
            break;
        }
        assert_eq!(log.dir().list().unwrap(), files, "{context}");
        let prefix = download(&disk, &source, SPLIT).unwrap();
        assert!(log.prepend(prefix, Offset::ZERO).unwrap(), "{context}");
        assert_same(&log, &source, &context);
    }
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
#[should_panic(expected = "prepend in")]
fn mutation_of_the_failure_of_a_prefix_is_caught() {
    kuorum_mutations::without(
        Some(kuorum_mutations::Mutation::RefillFailsLog),
        an_error_in_the_prefix_leaves_the_log_as_it_was_and_needs_no_hard_links,
    );
}

#[test]
fn a_prefix_that_leaves_a_gap_is_refused() {
    let ((source, _), disk) = (original(), SimDir::new(1));
    let mut log = restored(&disk);
    let prefix = download(&disk, &source, SPLIT.plus(-1)).unwrap();
    assert!(!log.prepend(prefix, Offset::ZERO).unwrap());
    assert_eq!(log.start_offset(), SPLIT);
}
