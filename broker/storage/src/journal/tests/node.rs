//! A log directory with two logs, which a test drives step by step. Every restart checks the logs.

use std::error::Error;
use std::io;
use std::sync::Arc;

use kuorum_protocol::record::{BatchBuilder, Codec, TransactionEnd};
use kuorum_protocol::{
    DirectoryId, LeaderEpoch, Now, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicId,
};
use uuid::Uuid;

use super::model::{Model, Record};
use crate::journal::format::BLOCK;
use crate::journal::{Commit, Journal, JournalOptions, Reclaim};
use crate::salvage::{Bounds, Cause, Contents, SALVAGE, SalvageOutcome};
use crate::{Dir, FlushJob, Log, LogConfig, LogDirs, SimDir};

pub(super) const ID: DirectoryId = DirectoryId(Uuid::from_u128(1));
pub(super) const RING_BLOCKS: usize = 6;
const IDEMPOTENT: ProducerId = ProducerId(1);
const TRANSACTIONAL: ProducerId = ProducerId(2);

pub(super) type Outcome = Result<(), Box<dyn Error>>;

/// A step of the whole node, or of the current log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// Makes the other log the current one.
    Other,
    Small,
    /// Appends a record whose frame takes two blocks.
    Medium,
    /// Appends a record that is too large for the journal.
    Large,
    /// Appends a record to a new segment.
    Roll,
    /// Appends a record while the topic's durability is not `flushed`.
    Unjournaled,
    Transactional,
    Abort,
    /// Removes this many records.
    Truncate(i64),
    /// Salvages and removes this many records.
    Salvage(i64),
    Reset,
    Compact,
    /// Deletes the flushed records by retention.
    Expire,
    Snapshot,
    /// Deletes the log and creates it again, with another topic id if `true`.
    Recreate(bool),
    /// Takes the log out of use until the next start.
    Stray,
    /// Runs the syncs of a direct flush.
    BeginFlush,
    FinishFlush,
    /// Does just the commits and flushes that the logs ask for, which must cover every record.
    Flush,
    BeginCommit,
    FinishOldest,
    FinishNewest,
    BeginReclaim,
    FinishReclaim,
    Checkpoint,
    /// Replays the journal, and opens and checks the logs.
    Open,
    /// Starts the journal, and flushes the logs' names so that they can use it.
    Start,
    Stop,
    Close,
    Kill,
    PowerCut,
}

pub(super) struct Node {
    pub(super) disk: SimDir,
    pub(super) options: JournalOptions,
    /// Whether the test has damaged the journal, so that a log may report a loss.
    pub(super) is_damaged: bool,
    /// How many logs reported a loss at the last start.
    pub(super) behind: usize,
    process: Option<Process>,
    models: [Model; 2],
    topic_ids: [TopicId; 2],
    /// Each salvaged item with its number of records.
    salvaged: Vec<(Contents<SimDir>, u64)>,
    current: usize,
    epoch: LeaderEpoch,
    seed: u64,
    steps: Vec<Step>,
}

struct Process {
    dirs: LogDirs<SimDir>,
    logs: [Option<Log<SimDir>>; 2],
    flushes: [Option<(FlushJob<SimDir>, io::Result<()>)>; 2],
    commits: Vec<Commit<SimDir>>,
    reclaim: Option<Reclaim<SimDir>>,
}

fn config() -> LogConfig {
    LogConfig {
        journal: true,
        index_checksums: true,
        compact: true,
        min_dirty_ppm: 0,
        retention_bytes: Some(0),
        file_delete_delay_ms: Some(1_000),
        ..LogConfig::default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("seed {}: {:?}", self.seed, self.steps);
        }
    }
}

impl Node {
    /// Returns a node with empty logs and a running journal.
    pub(super) fn new(seed: u64) -> Self {
        let mut node = Self::formatted(seed);
        node.run(&[Step::Open, Step::Start]);
        node
    }

    pub(super) fn formatted(seed: u64) -> Self {
        let disk = SimDir::new(seed).subdirectory("data");
        LogDirs::format(&disk, "c", 1, ID).unwrap();
        Self {
            disk,
            options: JournalOptions {
                bytes: (RING_BLOCKS * BLOCK) as u64,
                salt: seed,
                max_files: 8,
                threads: 1,
            },
            is_damaged: false,
            behind: 0,
            process: None,
            models: Default::default(),
            topic_ids: [TopicId(Uuid::from_u128(1)); 2],
            salvaged: Vec::new(),
            current: 0,
            epoch: LeaderEpoch(0),
            seed,
            steps: Vec::new(),
        }
    }

    pub(super) fn dirs(&self) -> &LogDirs<SimDir> {
        &self.process.as_ref().unwrap().dirs
    }

    pub(super) fn journal(&self) -> Arc<Journal<SimDir>> {
        Arc::clone(self.dirs().journal(ID).unwrap())
    }

    pub(super) fn log(&self) -> &Log<SimDir> {
        self.process.as_ref().unwrap().logs[self.current]
            .as_ref()
            .unwrap()
    }

    pub(super) fn run(&mut self, steps: &[Step]) {
        self.try_run(steps).unwrap();
    }

    /// Runs `steps` up to the first error.
    pub(super) fn try_run(&mut self, steps: &[Step]) -> Outcome {
        for step in steps {
            self.steps.push(*step);
            let outcome = self.step(*step);
            let logs = self.process.iter().flat_map(|it| &it.logs);
            for (log, model) in logs.zip(&mut self.models) {
                if let Some(log) = log.as_ref().filter(|it| it.failure().is_none()) {
                    model.acked = model.acked.max(log.flushed_end());
                }
            }
            outcome?;
        }
        Ok(())
    }

    fn step(&mut self, step: Step) -> Outcome {
        match step {
            Step::Other => self.current = 1 - self.current,
            Step::Open => self.open()?,
            Step::Close => self.process.take().unwrap().close()?,
            Step::Kill | Step::PowerCut => {
                self.process = None;
                self.disk.clear_faults();
                match step {
                    Step::Kill => self.disk.kill(),
                    _ => self.disk.crash(),
                }
            }
            _ => self.journal_step(step)?,
        }
        Ok(())
    }

    fn journal_step(&mut self, step: Step) -> Outcome {
        let journal = self.journal();
        let process = self.process.as_mut().unwrap();
        match step {
            Step::Start => {
                process.dirs.settle();
                self.options.salt += 1;
                journal.start(&self.options)?;
                for (index, model) in self.models.iter_mut().enumerate() {
                    process.flush_directly(index)?;
                    if let Some(log) = &process.logs[index] {
                        model.settle(log);
                    }
                }
            }
            Step::Stop => journal.stop(1)?,
            Step::BeginFlush => process.begin_flush(self.current),
            Step::FinishFlush => process.finish_flush(self.current)?,
            Step::Flush => process.flush(&journal)?,
            Step::BeginCommit => process.commits.extend(journal.begin_commit()),
            Step::FinishOldest | Step::FinishNewest if process.commits.is_empty() => {}
            Step::FinishOldest => process.finish_commit(&journal, 0)?,
            Step::FinishNewest => process.finish_commit(&journal, process.commits.len() - 1)?,
            Step::BeginReclaim => process.reclaim = Some(journal.begin_reclaim()),
            Step::FinishReclaim => {
                let reclaim = process.reclaim.take();
                journal.finish_reclaim(reclaim.unwrap_or_else(|| journal.begin_reclaim()), 1)?;
            }
            Step::Checkpoint => process.checkpoint()?,
            _ => self.log_step(step)?,
        }
        Ok(())
    }

    fn log_step(&mut self, step: Step) -> Outcome {
        let (index, number, now) = (self.current, self.steps.len(), Now::default());
        let (process, model) = (self.process.as_mut().unwrap(), &mut self.models[index]);
        let (Some(log), topic_id) = (&mut process.logs[index], self.topic_ids[index]) else {
            return Ok(());
        };
        match step {
            Step::Abort => {
                let end = TransactionEnd {
                    producer_id: TRANSACTIONAL,
                    producer_epoch: ProducerEpoch(0),
                    committed: false,
                    coordinator_epoch: 0,
                    transaction_version: 1,
                };
                log.end_transaction(&end, self.epoch, now)?;
            }
            Step::Truncate(count) | Step::Salvage(count) => {
                let end = log.end_offset().plus(-count).max(model.high_watermark);
                self.epoch.0 += 1;
                let mut salvaged = None;
                if step == Step::Salvage(count) {
                    let cause = Cause {
                        topic: "t",
                        topic_id,
                        partition: index as i32,
                        unclean_epoch: self.epoch,
                        reason: "a test",
                        now: now.wall,
                    };
                    salvaged = salvage(log, end, &cause, &self.disk)?;
                }
                model.acked = model.acked.min(end);
                log.truncate_to(end)?;
                self.salvaged.extend(salvaged);
                model.records.retain(|offset, _| *offset < end);
            }
            Step::Reset => {
                model.acked = Offset::ZERO;
                log.reset_to(Offset::ZERO)?;
                *model = Model::default();
            }
            Step::Compact => {
                model.begin_compaction();
                compact(log, model.high_watermark)?;
            }
            Step::Expire => {
                (model.start, model.high_watermark) = (model.acked, model.acked);
                log.delete_expired(now, model.high_watermark)?;
                model.start = log.start_offset();
            }
            Step::Snapshot => {
                log.begin_snapshot()?;
                log.finish_jobs()?;
            }
            Step::Recreate(has_new_id) => {
                let new_id = TopicId(Uuid::from_u128(number as u128));
                self.recreate(index, if has_new_id { new_id } else { topic_id })?;
            }
            Step::Stray if !model.has_acked() => {}
            Step::Stray => {
                process.finish_flush(index)?;
                process.logs[index] = None;
                process
                    .dirs
                    .rename_to_stray("t", index as i32, topic_id, ID)?;
            }
            _ => append(log, model, step, number, self.epoch)?,
        }
        Ok(())
    }

    fn recreate(&mut self, index: usize, new_id: TopicId) -> Outcome {
        let Process {
            dirs,
            logs,
            flushes,
            ..
        } = self.process.as_mut().unwrap();
        (logs[index], flushes[index]) = (None, None);
        self.models[index].is_deleted = true;
        if let Some(deletion) =
            dirs.rename_for_deletion("t", index as i32, self.topic_ids[index], ID)?
        {
            dirs.finish_deletion(&deletion)?;
        }
        (self.models[index], self.topic_ids[index]) = (Model::default(), new_id);
        let (_, log) = dirs.create_log("t", index as i32, new_id, config(), Now::default())?;
        logs[index] = Some(log);
        Ok(())
    }

    fn open(&mut self) -> Outcome {
        let dirs = LogDirs::open(vec![self.disk.clone()], "c", 1)?;
        let mut found = dirs.found().to_vec();
        for stray in dirs.restorable()? {
            found.push(dirs.restore(ID, &stray.name)?);
        }
        self.process = Some(Process {
            dirs,
            logs: Default::default(),
            flushes: Default::default(),
            commits: Vec::new(),
            reclaim: None,
        });
        self.behind = 0;
        for (index, topic_id) in self.topic_ids.into_iter().enumerate() {
            let (process, model) = (self.process.as_mut().unwrap(), &mut self.models[index]);
            let key = (Some(topic_id), index as i32);
            let found = found.iter().find(|it| (it.topic_id, it.partition) == key);
            let Some(found) = found.filter(|_| !model.is_deleted) else {
                assert!(!model.has_acked(), "lost records: a whole log");
                self.recreate(index, topic_id)?;
                continue;
            };
            let (mut log, recovery) = process.dirs.open_log(found, config(), Now::default())?;
            if self.disk.is_without_power() {
                return Err("the power is off".into());
            }
            let damage = recovery.corruption.or(recovery.range);
            if damage.is_some() && self.is_damaged {
                self.behind += 1;
                model.acked = Offset::ZERO;
            }
            if log.damaged_at().is_none() {
                model.check(&mut log, self.epoch);
            }
            assert!(damage.is_none() || self.is_damaged, "{damage:?}");
            process.logs[index] = Some(log);
        }
        assert!(
            self.is_damaged || !self.journal().was_damaged(),
            "a sound journal counts as damaged"
        );
        for (contents, records) in &self.salvaged {
            let summary = contents.summarise()?;
            assert_eq!((summary.records, summary.damage), (*records, None));
        }
        Ok(())
    }
}

impl Process {
    fn begin_flush(&mut self, index: usize) {
        if let Some(job) = self.logs[index].as_mut().and_then(Log::begin_flush) {
            let result = job.run();
            self.flushes[index] = Some((job, result));
        }
    }

    fn finish_flush(&mut self, index: usize) -> Outcome {
        if let (Some(log), Some((job, result))) =
            (&mut self.logs[index], self.flushes[index].take())
        {
            log.finish_flush(job, result)?;
        }
        Ok(())
    }

    fn flush_directly(&mut self, index: usize) -> Outcome {
        self.begin_flush(index);
        self.finish_flush(index)
    }

    fn finish_commit(&mut self, journal: &Journal<SimDir>, index: usize) -> Outcome {
        let commit = self.commits.remove(index);
        let result = commit.run();
        journal.finish_commit(commit, result);
        self.notify()
    }

    fn notify(&mut self) -> Outcome {
        for log in self.logs.iter_mut().flatten() {
            if log.awaited_frame().is_some() {
                log.journal_committed()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self, journal: &Journal<SimDir>) -> Outcome {
        while !self.commits.is_empty() {
            self.finish_commit(journal, 0)?;
        }
        journal.commit();
        self.notify()?;
        for index in 0..2 {
            self.finish_flush(index)?;
            if self.logs[index]
                .as_ref()
                .is_some_and(Log::needs_direct_flush)
            {
                self.flush_directly(index)?;
            }
        }
        for log in self.logs.iter().flatten() {
            log.failure().map_or(Ok(()), Err)?;
            assert_eq!(log.flushed_end(), log.end_offset(), "records wait forever");
        }
        Ok(())
    }

    fn checkpoint(&mut self) -> Outcome {
        let (mut lines, mut points) = (Vec::new(), Vec::new());
        for (partition, log) in (0..).zip(&mut self.logs) {
            if let Some(log) = log {
                let point = log.begin_checkpoint()?;
                lines.push(("t".to_owned(), partition, point.offset));
                points.push((log, point));
            }
        }
        self.dirs.checkpoint_recovery_points(ID, &lines)?;
        self.dirs.checkpoint_high_watermarks(ID, &lines)?;
        Ok(points
            .into_iter()
            .try_for_each(|(log, point)| log.checkpointed(point))?)
    }

    fn close(mut self) -> Outcome {
        self.flush(&Arc::clone(self.dirs.journal(ID).unwrap()))?;
        self.checkpoint()?;
        for log in self.logs.into_iter().flatten() {
            log.close()?;
        }
        Ok(self.dirs.close()?)
    }
}

/// Appends a record that `number` makes unique.
fn append(
    log: &mut Log<SimDir>,
    model: &mut Model,
    step: Step,
    number: usize,
    epoch: LeaderEpoch,
) -> Outcome {
    let (producer, bytes) = match step {
        Step::Transactional => (TRANSACTIONAL, 600),
        Step::Medium => (IDEMPOTENT, BLOCK),
        Step::Large => (IDEMPOTENT, 64 * 1024),
        _ => (IDEMPOTENT, 600),
    };
    let offset = log.end_offset();
    let (key, value) = (offset.0 as u8 % 2, format!("{number:8}").repeat(bytes / 8));
    let last = log
        .producers()
        .get(producer)
        .and_then(|it| it.last_sequence());
    let mut builder = BatchBuilder::new(Codec::None)
        .push(Timestamp(0), Some(&[key]), Some(value.as_bytes()), &[])
        .producer(
            producer,
            ProducerEpoch(0),
            last.map_or(Sequence(0), |it| it.plus(1)),
        );
    if producer == TRANSACTIONAL {
        builder = builder.transactional();
    }
    let (mut batch, mut changed) = (builder.build().to_vec(), config());
    changed.journal = step != Step::Unjournaled;
    if step == Step::Roll {
        changed.segment_bytes = batch.len() as u64;
    }
    log.set_config(changed);
    let appended = log.append_as_leader(&mut batch, epoch, Now::default());
    log.set_config(config());
    if producer == IDEMPOTENT {
        model.records.insert(
            offset,
            Record {
                key,
                batch,
                is_superseded: false,
            },
        );
    }
    Ok(appended.map(drop)?)
}

fn compact(log: &mut Log<SimDir>, until: Offset) -> Outcome {
    log.settle_transactions(until);
    if let Some(round) = log.plan_compaction(log.last_stable_offset(until), Timestamp(1)) {
        let mut rewriting = round.learn_keys(1 << 12, |_| Ok(()))?;
        while let Some(compacted) = rewriting.next(|_| Ok(()))? {
            log.install_compacted(compacted)?;
        }
        log.finish_compaction(&rewriting);
    }
    Ok(())
}

type Salvaged = (Contents<SimDir>, u64);

fn salvage(
    log: &mut Log<SimDir>,
    from: Offset,
    cause: &Cause<'_>,
    disk: &SimDir,
) -> Result<Option<Salvaged>, Box<dyn Error>> {
    let bounds = Bounds {
        item_bytes: u64::MAX,
        in_time: &|| true,
    };
    let dir = disk.subdirectory(SALVAGE);
    let Some(SalvageOutcome::Kept(item)) = log.salvage(from, cause, &dir, bounds)?.pop() else {
        return Ok(None);
    };
    let contents = Contents::of(&dir, item);
    let summary = contents.summarise()?;
    Ok(summary
        .damage
        .is_none()
        .then_some((contents, summary.records)))
}
