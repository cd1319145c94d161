//! Tests that a temporary I/O error leaves no damage, whichever of a log's disk operations it hits.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use kuorum_protocol::record::batches;
use kuorum_protocol::{BrokerId, Monotonic};

use super::*;
use crate::journal::JournalOptions;
use crate::repair::{self, Peers, Progress, RepairError, Repaired, Replica, Request, Response};
use crate::segment::{DAMAGED, LOG, file_name};
use crate::{PassingError, ReadError};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// A number of consecutive failures that is too high to wait out. The retries on a simulated disk
/// give up earlier, so the operation fails.
const TOO_LONG: u64 = 60;
const MINUTE: Duration = Duration::from_secs(60);

/// A log directory with one log, on the disk layer that a broker uses.
struct Broker {
    dirs: LogDirs<AnyDir>,
    log: RefCell<Log<AnyDir>>,
    /// Whether recovery reported that the log has lost records.
    is_short: bool,
    now: Cell<Duration>,
    is_replicated: Cell<bool>,
}

impl Replica for Broker {
    type Dir = AnyDir;

    fn with<R>(&self, act: impl FnOnce(&mut Log<AnyDir>, Progress) -> R) -> Option<R> {
        let log = &mut *self.log.borrow_mut();
        let progress = Progress {
            high_watermark: log.end_offset(),
            may_give_up_to: log.end_offset(),
            is_replicated: self.is_replicated.get(),
            now: Monotonic(self.now.get()),
        };
        Some(act(log, progress))
    }
}

/// The other replica, if there is one.
impl Peers for Option<&Broker> {
    fn ids(&self) -> Vec<BrokerId> {
        self.iter().map(|_| BrokerId(2)).collect()
    }

    async fn ask(&self, _: BrokerId, request: &Request) -> Option<Response> {
        repair::answer((*self)?, request).ok()
    }
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 640,
        index_interval_bytes: 100,
        retention_ms: Some(1_000),
        file_delete_delay_ms: Some(DELAY),
        index_checksums: true,
        compact: true,
        journal: true,
        ..LogConfig::default()
    }
}

fn formatted() -> SimDir {
    let disk = SimDir::new(1);
    LogDirs::format(&disk, "c", 1, ID).unwrap();
    disk
}

impl Broker {
    fn start(disk: &SimDir) -> Outcome<Self> {
        let dirs = LogDirs::open(vec![AnyDir::new(disk.clone())], "c", 1)?;
        let (log, is_short) = match dirs.found().first() {
            Some(found) => {
                if found.topic_id.is_none() {
                    dirs.restore_topic_id(found, TOPIC)?;
                }
                let (log, recovery) = dirs.open_log(found, config(), at(1))?;
                (log, recovery.corruption.is_some())
            }
            None => (dirs.create_log("t", 0, TOPIC, config(), at(1))?.1, false),
        };
        dirs.set_checksums(true);
        dirs.settle();
        Ok(Self {
            dirs,
            log: RefCell::new(log),
            is_short,
            now: Cell::default(),
            is_replicated: Cell::new(false),
        })
    }

    /// Appends transactions of one record, and aborts every third. Returns the committed offsets.
    fn write(&self, transactions: std::ops::Range<i64>) -> Outcome<Vec<i64>> {
        let (log, mut committed) = (&mut *self.log.borrow_mut(), Vec::new());
        for n in transactions {
            let (id, epoch) = (ProducerId(n % 2), ProducerEpoch(n as i16));
            let (time, key) = (Timestamp(100 * (n + 1)), n.to_be_bytes());
            let batch = BatchBuilder::new(Codec::None).push(time, Some(&key), Some(b"v"), &[]);
            let batch = batch.producer(id, epoch, Sequence(0)).transactional();
            let leader = LeaderEpoch(n as i32 / 5);
            let appended = log.append_as_leader(&mut batch.build().to_vec(), leader, at(1))?;
            let end = TransactionEnd {
                producer_id: id,
                producer_epoch: epoch,
                committed: n % 3 != 1,
                coordinator_epoch: 0,
                transaction_version: 1,
            };
            log.end_transaction(&end, leader, at(1))?;
            committed.extend(end.committed.then_some(appended.first_offset.0));
        }
        Ok(committed)
    }

    fn flush(&self) -> Outcome {
        let log = &mut *self.log.borrow_mut();
        self.dirs.journal(ID).unwrap().commit();
        log.journal_committed()?;
        if log.needs_direct_flush()
            && let Some(job) = log.begin_flush()
        {
            let result = job.run();
            log.finish_flush(job, result)?;
        }
        log.settle_transactions(log.flushed_end());
        Ok(())
    }

    fn checkpoint(&self) -> Outcome {
        let log = &mut *self.log.borrow_mut();
        log.begin_writing_epochs()?;
        let point = log.prepare_checkpoint()?;
        let start = log.durable_start();
        for (name, offset) in [(RECOVERY_POINTS, point.offset), (LOG_STARTS, start)] {
            (self.dirs).checkpoint(ID, name, &[("t".to_owned(), 0, offset)])?;
        }
        Ok(log.checkpointed(point)?)
    }

    /// Truncates the log to match a leader that has ten transactions.
    ///
    /// If the truncation point is inside a damaged range, the whole range is dropped. A repair then
    /// copies the range's earlier batches back from the leader.
    fn truncate_to_leader(&self) -> Outcome {
        self.log.borrow_mut().truncate_to(Offset(20))?;
        if self.log.borrow().damaged_at().is_some() {
            let leader = Self::start(&formatted())?;
            leader.write(0..10)?;
            let given_up = (0..TOO_LONG).find_map(|_| self.repair(Some(&leader)).ok());
            assert_eq!(given_up, Some(Vec::new()));
        }
        Ok(())
    }

    /// Runs one round of compaction. As in the broker's log cleaner, an error before the new
    /// segment is swapped in only ends the round.
    fn compact(&self) -> Outcome {
        let log = &mut *self.log.borrow_mut();
        let round = log.plan_compaction(log.end_offset(), Timestamp(1));
        if let Some(Ok(mut rewriting)) = round.map(|round| round.learn_keys(1 << 12, |_| Ok(()))) {
            while let Ok(Some(compacted)) = rewriting.next(|_| Ok(())) {
                log.install_compacted(compacted)?;
            }
        }
        Ok(())
    }

    /// Reads every batch, and returns whether none was damaged.
    fn read(&self) -> Outcome<bool> {
        let log = self.log.borrow();
        let mut next = log.start_offset();
        while next < log.end_offset() {
            let bytes = match log.read(next, log.end_offset(), 1 << 20, true) {
                Err(ReadError::Corrupt { .. }) => return Ok(false),
                read => read?,
            };
            next = batches(&bytes).last().unwrap()?.next_offset();
        }
        Ok(true)
    }

    /// Runs repair steps until the log has no damage or a step fails. Returns the ranges that were
    /// declared lost.
    fn repair(&self, other: Option<&Self>) -> Result<Vec<std::ops::Range<Offset>>, RepairError> {
        let mut given_up = Vec::new();
        for _ in 0..100 {
            let step = pin!(repair::step(self, &other));
            let Poll::Ready(repaired) = step.poll(&mut Context::from_waker(Waker::noop())) else {
                unreachable!("every answer is ready");
            };
            match repaired? {
                Repaired::Nothing => return Ok(given_up),
                Repaired::GaveUp(range) => given_up.push(range),
                _ => {}
            }
        }
        panic!("the repair does not end");
    }

    /// Reads the whole log and repairs any damage found. As in a broker, a failed repair step is
    /// retried later.
    fn read_and_repair(&self) -> Outcome {
        self.read()?;
        if let Ok(given_up) = self.repair(None) {
            assert!(
                self.is_short || given_up.is_empty(),
                "{given_up:?} is given up"
            );
        }
        Ok(())
    }

    /// The offsets that a `read_committed` consumer sees.
    fn visible(&self) -> Vec<i64> {
        let log = self.log.borrow();
        let batches = committed(&log, log.end_offset(), 1 << 20);
        let batches = batches.iter().map(|bytes| BatchView::parse(bytes).unwrap());
        let with_records = batches.filter(|batch| batch.record_count() > 0);
        let with_records = with_records.inspect(|batch| {
            let transaction = batch.max_timestamp().0 / 100 - 1;
            assert_ne!(transaction % 3, 1, "an aborted record is visible");
        });
        with_records.map(|batch| batch.base_offset().0).collect()
    }
}

/// A scenario that runs a log through its disk operations, and tracks the acknowledged records.
#[derive(Default)]
struct Life {
    broker: Option<Broker>,
    /// The committed records that were flushed, and that retention may not delete.
    acknowledged: Vec<i64>,
    /// Whether recovery reported lost records at any startup.
    is_short: bool,
}

impl Life {
    fn start(&mut self, disk: &SimDir) -> Outcome {
        self.broker = None;
        disk.kill();
        self.is_short |= self.broker.insert(Broker::start(disk)?).is_short;
        Ok(())
    }

    fn broker(&self) -> &Broker {
        self.broker.as_ref().unwrap()
    }

    fn write(&mut self, transactions: std::ops::Range<i64>) -> Outcome {
        let committed = self.broker().write(transactions)?;
        self.broker().flush()?;
        self.acknowledged.extend(committed);
        Ok(())
    }

    fn run(&mut self, disk: &SimDir) -> Outcome {
        self.start(disk)?;
        let options = JournalOptions {
            bytes: 16 * 1024,
            salt: 1,
            max_files: 8,
            threads: 1,
        };
        self.broker().dirs.journal(ID).unwrap().start(&options)?;
        self.write(0..5)?;
        self.write(5..6)?;
        self.broker().checkpoint()?;
        self.write(6..10)?;
        self.broker().write(10..13)?;
        self.broker().truncate_to_leader()?;
        self.broker().read_and_repair()?;
        self.acknowledged.retain(|offset| *offset >= 8);
        let mut log = self.broker().log.borrow_mut();
        log.delete_expired(at(1_450), Offset(20))?;
        log.begin_purge(Timestamp(1), true)?;
        log.finish_jobs()?;
        drop(log);
        self.broker().compact()?;
        self.write(13..15)?;
        self.start(disk)?;
        self.broker().read_and_repair()?;
        if self.is_short || self.broker().log.borrow().damaged_at().is_some() {
            return Ok(());
        }
        self.write(15..16)?;
        self.broker().checkpoint()?;
        let Broker { dirs, log, .. } = self.broker.take().unwrap();
        log.into_inner().close()?;
        dirs.close()?;
        self.start(disk)
    }

    /// Checks that a consumer gets every acknowledged record. If recovery reported a loss at
    /// startup, a record may be in a `.damaged` file instead.
    fn check(&self, row: &str) {
        let broker = self.broker();
        for _ in 0..10 {
            let is_whole = broker
                .read()
                .unwrap_or_else(|error| panic!("{row}: {error}"));
            let given_up = broker.repair(None);
            let given_up = given_up.unwrap_or_else(|error| panic!("{row}: {error}"));
            assert!(self.is_short || given_up.is_empty(), "{row}: {given_up:?}");
            if is_whole {
                break;
            }
        }
        let mut found = broker.visible();
        if self.is_short {
            found.extend(set_aside_offsets(broker));
        }
        let mut lost = self.acknowledged.clone();
        lost.retain(|offset| !found.contains(offset));
        assert_eq!(lost, [0; 0], "{row}: records are lost");
    }
}

/// Returns the base offsets of the batches in the `.damaged` files.
fn set_aside_offsets(broker: &Broker) -> Vec<i64> {
    let (dir, mut offsets) = (broker.log.borrow().dir().clone(), Vec::new());
    for entry in dir.list().unwrap() {
        if entry.name.ends_with(DAMAGED) {
            let bytes = dir.read_file(&entry.name).unwrap().unwrap();
            let valid = batches(&bytes).map_while(Result::ok);
            offsets.extend(valid.map(|batch| batch.base_offset().0));
        }
    }
    offsets
}

/// Runs the `Life` scenario many times, once for each of its disk operations that can fail with
/// `error`. In each run, the error starts at that operation and occurs `attempts` times in a row.
fn at_each_operation(error: PassingError, attempts: u64) {
    let (disk, mut life) = (formatted(), Life::default());
    disk.fail_attempts(error, 0..0);
    life.run(&disk).unwrap();
    assert!(!life.is_short && disk.attempts() > 50);
    let fails = |first: &u64| {
        let failing = *first..first + attempts;
        std::panic::catch_unwind(|| live_through(error, failing)).is_err()
    };
    let failed: Vec<u64> = (0..disk.attempts()).filter(fails).take(10).collect();
    assert_eq!(
        failed, [0; 0],
        "{attempts} times {error:?} from these attempts"
    );
}

/// Runs the `Life` scenario with `error` injected. Checks that the log then works and has all its
/// records, unless its directory is offline. Also checks that the records survive a power cut in
/// either case.
fn live_through(error: PassingError, failing: std::ops::Range<u64>) {
    let (disk, mut life) = (formatted(), Life::default());
    let row = format!("{error:?} at attempts {failing:?}");
    let may_fail = failing.end - failing.start == TOO_LONG || error == PassingError::Read;
    disk.fail_attempts(error, failing);
    if let Err(failure) = life.run(&disk) {
        assert!(may_fail, "{row} is not waited out: {failure}");
    }
    disk.clear_faults();
    // `life.broker` is `None` if the injected error made the broker's startup or shutdown fail.
    if (life.broker.as_ref()).is_some_and(|broker| broker.dirs.failed().is_empty()) {
        life.check(&row);
        let written = life.write(20..21);
        written.unwrap_or_else(|failure| panic!("{row} is not reported: {failure}"));
    }
    life.broker = None;
    disk.crash();
    (life.start(&disk)).unwrap_or_else(|failure| panic!("{row}: {failure}"));
    life.check(&row);
}

#[test]
fn a_shortage_of_descriptors_is_waited_out_at_each_operation() {
    at_each_operation(PassingError::ProcessDescriptors, 25);
    at_each_operation(PassingError::SystemDescriptors, 1);
}

#[test]
fn a_shortage_of_memory_or_space_is_waited_out_at_each_operation() {
    at_each_operation(PassingError::Memory, 2);
    at_each_operation(PassingError::Space, 25);
}

#[test]
fn a_shortage_that_outlasts_the_wait_is_reported_at_each_operation() {
    at_each_operation(PassingError::ProcessDescriptors, TOO_LONG);
    at_each_operation(PassingError::Space, TOO_LONG);
}

#[test]
fn failed_reads_lose_nothing_at_any_operation() {
    at_each_operation(PassingError::Read, 1);
    at_each_operation(PassingError::Read, 2);
}

#[test]
fn a_run_of_failed_reads_loses_nothing_at_any_operation() {
    at_each_operation(PassingError::Read, 12);
}

#[test]
fn a_copy_does_not_wait_for_space() {
    let disk = formatted();
    let broker = Broker::start(&disk).unwrap();
    let committed = broker.write(0..10).unwrap();
    broker.flush().unwrap();
    let files = broker.log.borrow().dir().list().unwrap();
    // Let the cleaner create the files of its copy, then fail the writes for lack of space.
    disk.fail_attempts(PassingError::Space, 3..6);
    broker.compact().unwrap();
    assert_eq!(broker.log.borrow().dir().list().unwrap(), files);
    assert_eq!(broker.visible(), committed);
}

/// Returns a broker that has just failed to read its first segment, together with its disk and the
/// offsets of its committed records.
fn with_unreadable_segment(is_replicated: bool) -> (SimDir, Broker, Vec<i64>) {
    let disk = formatted();
    let broker = Broker::start(&disk).unwrap();
    broker.is_replicated.set(is_replicated);
    let committed = broker.write(0..10).unwrap();
    broker.flush().unwrap();
    set_unreadable(&disk, 0..100);
    assert!(!broker.read().unwrap());
    assert!(matches!(broker.repair(None), Err(RepairError::Unreadable)));
    (disk, broker, committed)
}

fn set_unreadable(disk: &SimDir, positions: std::ops::Range<u64>) {
    let (dir, name) = (disk.subdirectory("t-0"), file_name(Offset::ZERO, LOG));
    dir.fail_reads(&name, positions).unwrap();
}

#[test]
fn the_only_copy_is_read_again_for_ten_minutes() {
    let (disk, broker, committed) = with_unreadable_segment(false);
    repair::remember(&broker).unwrap();
    broker.now.set(10 * MINUTE - Duration::from_millis(1));
    assert!(matches!(broker.repair(None), Err(RepairError::Unreadable)));
    set_unreadable(&disk, 0..0);
    broker.now.set(10 * MINUTE);
    assert_eq!(broker.repair(None).unwrap(), []);
    assert_eq!(broker.visible(), committed);
    assert_eq!(repair::check_files(&broker).unwrap(), []);
    drop(broker);
    let broker = Broker::start(&disk).unwrap();
    assert_eq!(broker.log.borrow().damaged_at(), None);
}

#[test]
fn a_range_that_is_given_up_keeps_its_file() {
    for is_reassigned in [false, true] {
        let (disk, broker, committed) = with_unreadable_segment(is_reassigned);
        disk.refuse_hard_links();
        match is_reassigned {
            true => broker.is_replicated.set(false),
            false => broker.now.set(10 * MINUTE),
        }
        let lost = Offset::ZERO..Offset(8);
        assert_eq!(broker.repair(None).unwrap(), std::slice::from_ref(&lost));
        assert_eq!(broker.visible(), committed[3..]);
        let [kept] = &repair::check_files(&broker).unwrap()[..] else {
            panic!("one file stands for the range");
        };
        assert_eq!(kept.lost, Some(lost));
        let name = kept.path.rsplit('/').next().unwrap();
        disk.subdirectory("t-0").fail_reads(name, 0..0).unwrap();
        assert_eq!(set_aside_offsets(&broker), Vec::from_iter(0..8));
    }
}

#[test]
fn retention_does_not_wait_for_an_unreadable_segment() {
    let (_disk, broker, committed) = with_unreadable_segment(false);
    let deleted = (broker.log.borrow_mut()).delete_expired(at(1_450), Offset(20));
    assert_eq!(deleted.unwrap().map(|deleted| deleted.end), Some(Offset(8)));
    assert_eq!(broker.repair(None).unwrap(), []);
    assert_eq!(broker.visible(), committed[3..]);
}

#[test]
fn a_leader_waits_for_a_follower_that_cannot_read_the_last_copy() {
    let (followers_disk, follower, committed) = with_unreadable_segment(true);
    let disk = formatted();
    let leader = Broker::start(&disk).unwrap();
    leader.write(0..10).unwrap();
    leader.flush().unwrap();
    let file = disk.subdirectory("t-0").open(&file_name(Offset::ZERO, LOG));
    file.unwrap().write_at(&[0; 100], 0).unwrap();
    assert!(!leader.read().unwrap());
    let waits = leader.repair(Some(&follower));
    assert!(matches!(waits, Err(RepairError::Unreadable)), "{waits:?}");
    set_unreadable(&followers_disk, 0..0);
    assert_eq!(follower.repair(Some(&leader)).unwrap(), []);
    assert_eq!(leader.repair(Some(&follower)).unwrap(), []);
    assert_eq!(leader.visible(), committed);
}

#[test]
fn an_unreadable_range_is_copied_from_another_replica_at_once() {
    let (_disk, broker, committed) = with_unreadable_segment(true);
    let other = Broker::start(&formatted()).unwrap();
    other.write(0..10).unwrap();
    assert_eq!(broker.repair(Some(&other)).unwrap(), []);
    assert_eq!(broker.visible(), committed);
    assert_eq!(repair::check_files(&broker).unwrap(), []);
}

#[cfg(feature = "mutations")]
#[test]
#[ignore = "a mutation: `make sim-mutations` runs it"]
fn mutation_of_each_rule_for_passing_errors_is_caught() {
    use kuorum_mutations::Mutation;
    let rows: [(Mutation, fn()); 5] = [
        (
            Mutation::ShortageFailsDirectory,
            a_shortage_of_descriptors_is_waited_out_at_each_operation,
        ),
        (Mutation::CopiesWaitForSpace, a_copy_does_not_wait_for_space),
        (
            Mutation::UnreadableIsGivenUpAtOnce,
            the_only_copy_is_read_again_for_ten_minutes,
        ),
        (
            Mutation::UnreadableFileIsDropped,
            a_range_that_is_given_up_keeps_its_file,
        ),
        (
            Mutation::FailedReadsAreWrittenBack,
            failed_reads_lose_nothing_at_any_operation,
        ),
    ];
    for (rule, test) in rows {
        let run = || kuorum_mutations::without(Some(rule), test);
        assert!(std::panic::catch_unwind(run).is_err(), "{rule:?}");
    }
}
