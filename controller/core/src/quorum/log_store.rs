//! On-disk storage for the Raft log and vote.
//!
//! Invariant: a Raft index is an offset in a `storage::Log`, with one record batch per entry. All
//! writes go through one thread (one task in simulations) in call order, and a completed call means
//! the data is fsynced. An I/O error is reported once and terminates the process.

mod scrub;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use kuorum_process::Supervisor;
use kuorum_protocol::record::{
    BatchBuilder, BatchMut, BatchView, Codec, DecompressLimit, RecordsReader,
};
use kuorum_protocol::{Monotonic, Offset, Timestamp};
use kuorum_storage::{CheckpointedState, Dir, Log, LogConfig};
use kuorum_transport::Clock;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::file::{DAMAGE, DURABLE, PURGED, VOTE};
use super::restart::vote_to_resume;
use super::state_machine::Covered;
use super::types::{ControllerId, Entry, LogId, Payload, TypeConfig, Vote};
use super::write_times::WriteTimes;
use super::{CORE, Threads};

/// How many bytes of entries are read at once. This is also the most that one AppendEntries request
/// carries, unless a single entry is larger.
const READ_BUDGET: usize = 256 * 1024;
/// How many bytes of the newest entries are kept in memory, so that followers and the state machine
/// do not read the disk.
const TAIL_BYTES: usize = 4 * 1024 * 1024;
/// How many entries are kept in memory. A small one takes several times its size on disk.
const TAIL_ENTRIES: usize = 1_000;
/// The log's subdirectory. It has Kafka's name so that Kafka's tools recognize it.
const LOG_DIRECTORY: &str = "__cluster_metadata-0";
/// How often to update the `durable-end` file, which holds the index below which the log is known
/// to be fsynced. Log recovery treats an invalid entry below that index as corruption. Above it, an
/// invalid entry may just be a write that a crash interrupted.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
/// The sentence that is appended to error messages if this controller has lost Raft data that it
/// had acknowledged to other controllers.
const CANNOT_REJOIN: &str = "This controller cannot rejoin the quorum with this directory";
const NO_SNAPSHOT: &str = "no snapshot covers the entries to be removed";
const WRITER: &str = "writer of the metadata log";
const CANNOT_APPEND: &str = "cannot write the metadata log";
const CANNOT_MARK: &str = "cannot checkpoint the durable end of the metadata log";
/// The size at which the log rolls to a new segment.
const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;
/// How much is read from the disk at once.
const READ_BYTES: usize = 1024 * 1024;

/// Whether a controller has ever run in this directory.
///
/// # Errors
/// If the directory cannot be listed.
pub fn has_state<D: Dir>(dir: &D) -> io::Result<bool> {
    let names = [VOTE.name, LOG_DIRECTORY];
    Ok(dir
        .list()?
        .iter()
        .any(|entry| names.contains(&&*entry.name)))
}

/// A Raft entry as it is stored in the value of a log record.
#[derive(Serialize, Deserialize)]
struct Stored {
    log_id: LogId,
    payload: Payload,
}

/// openraft's storage for the Raft log and vote. Clones share the same underlying log.
pub struct LogStore<D: Dir> {
    shared: Arc<Shared<D>>,
    covered: Covered,
}

impl<D: Dir> Clone for LogStore<D> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            covered: self.covered.clone(),
        }
    }
}

impl<D: Dir> Debug for LogStore<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogStore").finish_non_exhaustive()
    }
}

struct Shared<D: Dir> {
    dir: D,
    /// `meta.properties` as it was at the start.
    identity: Option<String>,
    damaged_files: Mutex<Vec<&'static str>>,
    state: Mutex<State<D>>,
    jobs: Jobs,
    write_times: Mutex<WriteTimes>,
    clock: Clock,
    supervisor: Supervisor,
}

/// The channel that carries write jobs to the log's writer thread or task. It is almost always
/// empty, because openraft waits for each write before it issues the next.
enum Jobs {
    Thread(mpsc::Sender<Job>),
    Task(UnboundedSender<Job>),
}

impl Jobs {
    /// Queues a job for the writer. Returns `false` if the writer has stopped.
    fn send(&self, job: Job) -> bool {
        match self {
            Self::Thread(jobs) => jobs.send(job).is_ok(),
            Self::Task(jobs) => jobs.send(job).is_ok(),
        }
    }
}

struct State<D: Dir> {
    log: Log<D>,
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The index last written to the `durable-end` file. All entries below it are known to be
    /// fsynced.
    marked: u64,
    tail: Tail,
}

/// A write for the log writer, which runs jobs in the order in which they were queued.
enum Job {
    Append(Vec<(Entry, Vec<u8>)>, oneshot::Sender<io::Result<()>>),
    SaveVote(Vote, oneshot::Sender<io::Result<()>>),
    /// Removes the entries from this index on.
    Truncate(u64, oneshot::Sender<io::Result<()>>),
    /// Removes the log's entries up to and including the one with this log id.
    Purge(LogId, oneshot::Sender<io::Result<()>>),
    /// Writes the index up to which the log is fsynced to the `durable-end` file.
    Mark(oneshot::Sender<io::Result<()>>),
    /// Writes the vote and the checkpoints again from memory.
    Rewrite(oneshot::Sender<io::Result<()>>),
    /// Syncs the directory, to see how fast the disk responds.
    Probe(oneshot::Sender<io::Result<()>>),
}

impl Job {
    /// Whether this job's duration counts in the disk's write times. A `Probe` only syncs and
    /// writes nothing, so it would make the disk look faster than it is.
    fn is_write(&self) -> bool {
        !matches!(self, Self::Probe(_))
    }
}

impl<D: Dir> LogStore<D> {
    /// Opens the log in `dir` and starts its writer. `covered` tracks the last entry that the
    /// snapshot on disk includes. Entries after it are never purged.
    ///
    /// # Errors
    /// If a file is unreadable, corrupt or of a newer format. Corruption in entries that are known
    /// to have been fsynced is never repaired by truncation, because they may have been
    /// acknowledged.
    pub(super) fn open(
        dir: D,
        clock: Clock,
        supervisor: Supervisor,
        threads: Threads,
        covered: Covered,
    ) -> io::Result<Self> {
        Self::open_sized(dir, clock, supervisor, threads, covered, SEGMENT_BYTES)
    }

    /// Like `open`, with a custom segment size.
    pub(super) fn open_sized(
        dir: D,
        clock: Clock,
        supervisor: Supervisor,
        threads: Threads,
        covered: Covered,
        segment_bytes: u64,
    ) -> io::Result<Self> {
        let damage: Option<String> = DAMAGE.read_json(&dir)?;
        if let Some(damage) = damage {
            return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
        }
        let vote = VOTE.read_json(&dir)?;
        let purged: Option<LogId> = PURGED.read_json(&dir)?;
        let marked: u64 = DURABLE.read_json(&dir)?.unwrap_or_default();
        let start = Offset(purged.map_or(0, |id| id.index as i64 + 1));
        let log_dir = dir.subdirectory(LOG_DIRECTORY);
        if log_dir.create()? {
            log_dir.sync_parent()?;
        }
        // Recover the log from the lower of two offsets: the stored log start (`start`), and the
        // index up to which the log is known to be fsynced (`marked`). `marked` is lower if the
        // power failed while a snapshot was being installed. The installation first writes the new
        // log start, and only then resets the old, shorter log.
        let sure = start.min(Offset(marked as i64));
        let known = CheckpointedState {
            log_start: sure,
            // Have recovery verify the log from its start. That is cheap, because snapshots keep
            // the log short.
            recovery_point: sure,
            high_watermark: sure,
            ..CheckpointedState::default()
        };
        let config = LogConfig {
            segment_bytes,
            segment_ms: i64::MAX,
            max_message_bytes: usize::MAX,
            retention_ms: None,
            retention_bytes: None,
            delete: false,
            ..LogConfig::default()
        };
        let (mut log, recovery) =
            Log::open(log_dir, config, known, clock.now()).map_err(io::Error::other)?;
        if let Some(corruption) = recovery.corruption.as_ref().or(recovery.range.as_ref()) {
            let (at, reason) = (corruption.at, &corruption.reason);
            let damage = format!(
                "the metadata log is damaged at {at} ({reason}): the removed part is kept in files \
                 named .damaged. {CANNOT_REJOIN}"
            );
            // Write the error to a file, so that later starts fail too. Recovery has already cut
            // off the corrupt part, so the log would look valid next time.
            DAMAGE.write_json(&dir, &damage)?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
        }
        // Fail if the log ends before the index that was known to be fsynced (`marked`), unless the
        // missing entries are all below the log start and therefore in a snapshot.
        let end = log.end_offset();
        if (end.0 as u64) < marked && Offset(marked as i64) > start {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the metadata log ends at {end}, though it was durable up to {marked}: entries \
                     that were acknowledged are gone. {CANNOT_REJOIN}"
                ),
            ));
        }
        if recovery.truncated_bytes > 0 {
            tracing::info!(
                bytes = recovery.truncated_bytes,
                "truncated a partially written entry of the metadata log"
            );
        }
        if log.end_offset() < start {
            // The log ends before its stored start offset. This happens if the process stopped
            // after installing a snapshot but before resetting the log, so reset it now.
            log.reset_to(start).map_err(io::Error::other)?;
        } else if log.start_offset() < start {
            log.advance_start(start).map_err(io::Error::other)?;
        } else if log.start_offset() > start {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the metadata log begins at {} and no snapshot covers the entries before it. {CANNOT_REJOIN}",
                    log.start_offset()
                ),
            ));
        }
        // Until a Raft member has voted, its log holds at most one entry, the initial membership. A
        // longer log without a vote file therefore means that the vote was lost, and this member
        // could vote twice in one term.
        if vote.is_none() && log.end_offset() > Offset(1) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "the file {:?} is gone, though there are entries, so it could vote twice. {CANNOT_REJOIN}",
                    VOTE.name
                ),
            ));
        }
        let mut last = purged;
        if log.end_offset() > start {
            let index = log.end_offset().0 as u64 - 1;
            last = read_entries(&log, index, index + 1, usize::MAX)?
                .pop()
                .map(|entry| entry.log_id);
        }
        let state = State {
            log,
            vote,
            purged,
            last,
            marked,
            tail: Tail::default(),
        };
        let share = |jobs| {
            let timer = clock.clone();
            let shared = Arc::new(Shared {
                dir: dir.clone(),
                identity: scrub::read_identity(&dir),
                damaged_files: Mutex::default(),
                state: Mutex::new(state),
                jobs,
                write_times: Mutex::default(),
                clock,
                supervisor: supervisor.clone(),
            });
            let writer = Writer {
                dir,
                shared: Arc::downgrade(&shared),
                due: timer.now().monotonic + MARK_INTERVAL,
                timer,
                supervisor,
            };
            (Self { shared, covered }, writer)
        };
        match threads {
            Threads::Own => {
                let (jobs, queue) = mpsc::channel();
                let (store, writer) = share(Jobs::Thread(jobs));
                thread::Builder::new()
                    .name("quorum-writer".to_owned())
                    .spawn(move || writer.work(&queue))?;
                Ok(store)
            }
            Threads::Borrowed { .. } | Threads::SlowDisk { .. } => {
                let (jobs, queue) = unbounded_channel();
                let (store, writer) = share(Jobs::Task(jobs));
                tokio::spawn(writer.work_slowly(queue, threads));
                Ok(store)
            }
        }
    }

    /// Writes the index up to which the log is fsynced to the `durable-end` file now, rather than
    /// at the next interval. After a clean shutdown the file then covers the whole log.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) async fn mark_durable_end(&self) -> io::Result<()> {
        self.submit(Job::Mark).await
    }

    /// Waits for the queued writes and then for one extra sync, so that the caller can measure the
    /// disk's speed.
    pub(super) async fn probe(&self) -> io::Result<()> {
        self.submit(Job::Probe).await
    }

    pub(super) fn dir(&self) -> &D {
        &self.shared.dir
    }

    /// Fails unless the snapshot covers every purged entry. The metadata would otherwise lack the
    /// entries in the gap.
    pub(super) fn check_snapshot(&self) -> io::Result<()> {
        if self.shared.state.lock().purged > *self.covered.borrow() {
            let gap = "the snapshot is missing, or older than the start of the metadata log";
            return Err(io::Error::new(io::ErrorKind::InvalidData, gap));
        }
        Ok(())
    }

    /// Replaces the vote that Raft is about to read with the one that is safe after a restart.
    pub(super) fn resume_as(&self, me: ControllerId) {
        let mut state = self.shared.state.lock();
        state.vote = state.vote.map(|vote| vote_to_resume(me, vote, state.last));
    }

    /// Returns the index of the log's first entry, and the index just after its last entry.
    pub(crate) fn bounds(&self) -> (u64, u64) {
        let state = self.shared.state.lock();
        (
            state.log.start_offset().0 as u64,
            state.log.end_offset().0 as u64,
        )
    }

    /// Whether this member has never voted or stored an entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let state = self.shared.state.lock();
        state.vote.is_none() && state.last.is_none()
    }

    /// Returns the id of the last entry, whether it is still in the log or only in a snapshot.
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.shared.state.lock().last
    }

    pub(super) fn write_times(&self) -> WriteTimes {
        *self.shared.write_times.lock()
    }

    pub(super) fn tick(&self, now: Monotonic, interval: Duration) {
        self.shared.write_times.lock().tick(now, interval);
    }

    async fn submit(
        &self,
        job: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Job,
    ) -> io::Result<()> {
        let (done, complete) = oneshot::channel();
        let gone = || io::Error::other("the writer of the metadata log has ended");
        if !self.shared.jobs.send(job(done)) {
            return Err(gone());
        }
        complete.await.unwrap_or_else(|_| Err(gone()))
    }

    pub(super) fn entries(&self, from: u64, until: u64, budget: usize) -> io::Result<Vec<Entry>> {
        let state = self.shared.state.lock();
        let from = from.max(state.log.start_offset().0 as u64);
        let until = until.min(state.log.end_offset().0 as u64);
        if from >= until {
            return Ok(Vec::new());
        }
        if let Some(entries) = state.tail.read(from, until, budget) {
            return Ok(entries);
        }
        read_entries(&state.log, from, until, budget)
    }
}

/// Runs write jobs sequentially. Exits when the last handle is dropped.
struct Writer<D: Dir> {
    dir: D,
    shared: Weak<Shared<D>>,
    timer: Clock,
    supervisor: Supervisor,
    /// When to next write the log's fsynced end index to the `durable-end` file.
    due: Monotonic,
}

impl<D: Dir> Writer<D> {
    fn work(mut self, queue: &mpsc::Receiver<Job>) {
        let essential = self.supervisor.watch(WRITER);
        loop {
            let job = match queue.recv_timeout(MARK_INTERVAL) {
                Ok(job) => Some(job),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return essential.done(),
            };
            let Some(shared) = self.shared.upgrade() else {
                return essential.done();
            };
            let idle = job.is_none();
            if let Some(job) = job {
                let (started, is_write) = (self.timer.now().monotonic, job.is_write());
                run(&self.dir, &shared.state, job, &self.supervisor);
                if is_write {
                    shared
                        .write_times
                        .lock()
                        .record(started, self.timer.now().monotonic);
                }
            }
            self.mark_if_due(&shared.state, idle);
        }
    }

    /// Like `work`, but as a task that simulates a slow disk, so that other tasks run between a
    /// write and its flush.
    async fn work_slowly(mut self, mut queue: UnboundedReceiver<Job>, disk: Threads) {
        let essential = self.supervisor.watch(WRITER);
        loop {
            let job = match tokio::time::timeout(MARK_INTERVAL, queue.recv()).await {
                Ok(Some(job)) => Some(job),
                Ok(None) => return essential.done(),
                Err(_) => None,
            };
            let Some(shared) = self.shared.upgrade() else {
                return essential.done();
            };
            let idle = job.is_none();
            let started = self.timer.now().monotonic;
            let is_write = job.as_ref().is_some_and(Job::is_write);
            let syncs = match job {
                None | Some(Job::Append(..)) => 0,
                Some(Job::Probe(_)) => 1,
                // Every other job replaces a file, which takes two syncs.
                Some(_) => 2,
            };
            self.pass_time(disk, syncs).await;
            match job {
                Some(Job::Append(batches, done)) => {
                    let written = write_batches(&shared.state, batches);
                    self.pass_time(disk, 1).await;
                    let result = written.and_then(|()| flush(&shared.state));
                    complete(result, done, CANNOT_APPEND, &self.supervisor);
                }
                Some(job) => run(&self.dir, &shared.state, job, &self.supervisor),
                None => {}
            }
            if is_write {
                shared
                    .write_times
                    .lock()
                    .record(started, self.timer.now().monotonic);
            }
            let marked = shared.state.lock().marked;
            self.mark_if_due(&shared.state, idle);
            if matches!(disk, Threads::SlowDisk { .. }) && shared.state.lock().marked != marked {
                self.pass_time(disk, 2).await;
            }
        }
    }

    async fn pass_time(&self, disk: Threads, syncs: u32) {
        let time = match disk {
            Threads::Own => Duration::ZERO,
            Threads::Borrowed { slowest_write } => Duration::from_micros(
                self.timer
                    .random_below(slowest_write.as_micros() as u64 + 1),
            ),
            Threads::SlowDisk { after, .. } if self.timer.now().monotonic.0 < after => {
                Duration::ZERO
            }
            Threads::SlowDisk { sync, .. } => sync * syncs,
        };
        self.timer.sleep(time).await;
    }

    fn mark_if_due(&mut self, state: &Mutex<State<D>>, idle: bool) {
        let now = self.timer.now().monotonic;
        if idle || now >= self.due {
            // Checkpoints delay appends, so on a slow disk they must be rarer.
            let shared = self.shared.upgrade();
            let write = shared.map_or(Duration::ZERO, |it| it.write_times.lock().latest);
            self.due = now + MARK_INTERVAL.max(10 * write);
            if let Err(error) = mark(&self.dir, state) {
                self.supervisor.report(format!("{CANNOT_MARK}: {error}"));
            }
        }
    }
}

fn run<D: Dir>(dir: &D, state: &Mutex<State<D>>, job: Job, supervisor: &Supervisor) {
    match job {
        Job::Append(batches, done) => {
            let result = write_batches(state, batches).and_then(|()| flush(state));
            complete(result, done, CANNOT_APPEND, supervisor);
        }
        Job::SaveVote(vote, done) => {
            let result = VOTE.write_json(dir, &vote);
            if result.is_ok() {
                state.lock().vote = Some(vote);
            }
            complete(result, done, "cannot write the vote", supervisor);
        }
        Job::Truncate(from, done) => {
            let result = truncate(dir, state, from);
            complete(result, done, "cannot cut the metadata log", supervisor);
        }
        Job::Purge(upto, done) => {
            let result = purge(dir, state, upto);
            complete(
                result,
                done,
                "cannot remove old entries of the metadata log",
                supervisor,
            );
        }
        Job::Rewrite(done) => {
            let result = scrub::rewrite(dir, state);
            complete(result, done, "cannot replace a damaged file", supervisor);
        }
        Job::Mark(done) => complete(mark(dir, state), done, CANNOT_MARK, supervisor),
        Job::Probe(done) => complete(dir.sync(), done, "cannot sync the directory", supervisor),
    }
}

fn complete(
    result: io::Result<()>,
    done: oneshot::Sender<io::Result<()>>,
    what: &str,
    supervisor: &Supervisor,
) {
    if let Err(error) = &result {
        supervisor.report(format!("{what}: {error}"));
    }
    let _ = done.send(result);
}

fn write_batches<D: Dir>(
    state: &Mutex<State<D>>,
    batches: Vec<(Entry, Vec<u8>)>,
) -> io::Result<()> {
    let mut state = state.lock();
    let state = &mut *state;
    for (entry, bytes) in batches {
        let appended = state.log.append_at(&bytes).map_err(io::Error::other)?;
        assert_eq!(
            appended.first_offset.0 as u64, entry.log_id.index,
            "an entry's index is its offset"
        );
        state.last = Some(entry.log_id);
        state.tail.push(entry, bytes.len());
    }
    Ok(())
}

fn flush<D: Dir>(state: &Mutex<State<D>>) -> io::Result<()> {
    let Some(job) = state.lock().log.begin_flush() else {
        return Ok(());
    };
    let result = job.run();
    state
        .lock()
        .log
        .finish_flush(job, result)
        .map_err(io::Error::other)?;
    Ok(())
}

/// Writes the index up to which the log is fsynced to the `durable-end` file, if it has changed.
fn mark<D: Dir>(dir: &D, state: &Mutex<State<D>>) -> io::Result<()> {
    let (point, durable) = {
        let state = state.lock();
        let point = state.log.flushed_point();
        let durable = point.offset.0 as u64;
        if state.log.failure().is_some() || durable == state.marked {
            return Ok(());
        }
        (point, durable)
    };
    DURABLE.write_json(dir, &durable)?;
    let mut state = state.lock();
    state.marked = durable;
    state.log.checkpointed(point).map_err(io::Error::other)
}

fn truncate<D: Dir>(dir: &D, state: &Mutex<State<D>>, from: u64) -> io::Result<()> {
    {
        let mut state = state.lock();
        let start = state.log.start_offset().0 as u64;
        let from = from.max(start);
        if from >= state.log.end_offset().0 as u64 {
            return Ok(());
        }
        // Before truncating, lower the fsynced end index that is stored on disk. Otherwise the next
        // start would find the log shorter than that index, and report data loss.
        if from < state.marked {
            DURABLE.write_json(dir, &from)?;
            state.marked = from;
        }
        state
            .log
            .truncate_to(Offset(from as i64))
            .map_err(io::Error::other)?;
        state.tail.truncate(from);
        state.last = if from == start {
            state.purged
        } else {
            read_entries(&state.log, from - 1, from, usize::MAX)?
                .pop()
                .map(|entry| entry.log_id)
        };
    }
    flush(state)
}

fn purge<D: Dir>(dir: &D, state: &Mutex<State<D>>, upto: LogId) -> io::Result<()> {
    if state
        .lock()
        .purged
        .is_some_and(|purged| purged.index >= upto.index)
    {
        return Ok(());
    }
    // Write the id of the last purged entry to its file before advancing the log start offset.
    PURGED.write_json(dir, &upto)?;
    let mut state = state.lock();
    let start = Offset(upto.index as i64 + 1);
    if state.log.end_offset() < start {
        state.log.reset_to(start).map_err(io::Error::other)?;
        state.tail = Tail::default();
    } else {
        state.log.advance_start(start).map_err(io::Error::other)?;
    }
    state.purged = Some(upto);
    if state.log.start_offset() == state.log.end_offset() {
        state.last = Some(upto);
    }
    Ok(())
}

/// Encodes an entry as a record batch. The batch's partition leader epoch stays 0, because the
/// record's value holds the full log id.
fn encode(entry: &Entry, now: Timestamp) -> io::Result<Vec<u8>> {
    let value = serde_json::to_vec(&Stored {
        log_id: entry.log_id,
        payload: entry.payload.clone(),
    })?;
    let batch = BatchBuilder::new(Codec::None)
        .push(now, None, Some(&value), &[])
        .build();
    let mut bytes = Vec::from(batch);
    let mut patch = BatchMut::parse(&mut bytes).map_err(io::Error::other)?;
    patch.set_base_offset(Offset(entry.log_id.index as i64));
    Ok(bytes)
}

fn read_entries<D: Dir>(
    log: &Log<D>,
    from: u64,
    until: u64,
    budget: usize,
) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut next = from;
    let mut spent = 0;
    while next < until && (spent < budget || entries.is_empty()) {
        let room = READ_BYTES.min(budget.saturating_sub(spent)).max(1);
        let bytes = log
            .read(Offset(next as i64), Offset(until as i64), room, true)
            .map_err(io::Error::other)?;
        if bytes.is_empty() {
            break;
        }
        let mut rest = bytes;
        while !rest.is_empty() && next < until {
            let view = BatchView::parse(&rest).map_err(io::Error::other)?;
            if !view.crc_is_valid() {
                let damage = format!("entry {next} of the metadata log is damaged");
                return Err(io::Error::new(io::ErrorKind::InvalidData, damage));
            }
            let size = view.size();
            let batch = rest.split_to(size);
            let entry = decode(&batch)?;
            if entry.log_id.index != next {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!(
                        "entry {} of the metadata log is found at {next}",
                        entry.log_id.index
                    ),
                ));
            }
            spent += size;
            next += 1;
            entries.push(entry);
        }
    }
    Ok(entries)
}

fn decode(batch: &bytes::Bytes) -> io::Result<Entry> {
    let record = RecordsReader::new(batch, DecompressLimit::CONSUMED)
        .map_err(io::Error::other)?
        .next()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a batch without a record"))?
        .map_err(io::Error::other)?;
    let stored: Stored = serde_json::from_slice(record.value.as_deref().unwrap_or_default())?;
    Ok(Entry {
        log_id: stored.log_id,
        payload: stored.payload,
    })
}

/// An in-memory cache of the newest Raft log entries, so that replication and the state machine
/// rarely read the disk.
#[derive(Default)]
struct Tail {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl Tail {
    fn push(&mut self, entry: Entry, size: usize) {
        if self
            .entries
            .back()
            .is_some_and(|(last, _)| last.log_id.index + 1 != entry.log_id.index)
        {
            *self = Self::default();
        }
        self.entries.push_back((entry, size));
        self.bytes += size;
        while self.entries.len() > TAIL_ENTRIES || self.bytes > TAIL_BYTES && self.entries.len() > 1
        {
            if let Some((_, size)) = self.entries.pop_front() {
                self.bytes -= size;
            }
        }
    }

    fn truncate(&mut self, from: u64) {
        while let Some((entry, size)) = self.entries.back()
            && entry.log_id.index >= from
        {
            self.bytes -= size;
            self.entries.pop_back();
        }
    }

    /// Returns cached entries from the range `from..until`, up to `budget` bytes but at least one.
    /// Returns `None` if `from` is older than the oldest cached entry.
    fn read(&self, from: u64, until: u64, budget: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        let skip = usize::try_from(from.checked_sub(first)?).ok()?;
        let mut spent = 0;
        let mut entries = Vec::new();
        for (entry, size) in self.entries.iter().skip(skip) {
            if entry.log_id.index >= until || (spent + size > budget && !entries.is_empty()) {
                break;
            }
            spent += size;
            entries.push(entry.clone());
        }
        if entries.is_empty() {
            None
        } else {
            Some(entries)
        }
    }
}

impl<D: Dir> RaftLogReader<TypeConfig> for LogStore<D> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index + 1,
            Bound::Unbounded => 0,
        };
        let until = match range.end_bound() {
            Bound::Included(&index) => index + 1,
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        };
        let until = until.min(self.bounds().1);
        let mut entries = self.limited_get_log_entries(from, until).await?;
        // Read the range in pieces, and yield between them. After a restart, the range is the whole
        // log since the snapshot. Decoding it all at once would block this thread and keep the log
        // locked, leaving other nodes' requests unanswered.
        while let Some(next) = entries.last().map(|entry| entry.log_id.index + 1)
            && next < until
        {
            tokio::task::yield_now().await;
            let more = self.limited_get_log_entries(next, until).await?;
            if more.is_empty() {
                break;
            }
            entries.extend(more);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start, end, READ_BUDGET)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state.lock().vote)
    }
}

impl<D: Dir> RaftLogStorage<TypeConfig> for LogStore<D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.shared.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.submit(|done| Job::SaveVote(vote, done)).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.shared.supervisor.panic_if_injected(CORE);
        // The timestamp of the record batches is only for people and tools that inspect the log. No
        // logic depends on it.
        let now = self.shared.clock.now().wall;
        let batches: io::Result<Vec<_>> = entries
            .into_iter()
            .map(|entry| encode(&entry, now).map(|bytes| (entry, bytes)))
            .collect();
        let batches = batches?;
        // Wait for the sync, although openraft does not require that. It would otherwise apply
        // entries that the other members have committed, and a hung disk would go unnoticed.
        self.submit(|done| Job::Append(batches, done)).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        self.submit(|done| Job::Truncate(from, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // Wait until the covering snapshot is on disk. If the entries were purged first, a crash
        // could leave them in neither the log nor a snapshot.
        let covers = |last: &Option<LogId>| last.is_some_and(|last| last.index >= log_id.index);
        let covered = self.covered.wait_for(covers).await.map(drop);
        covered.map_err(|_| io::Error::other(NO_SNAPSHOT))?;
        self.submit(|done| Job::Purge(log_id, done)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_keeps_a_limited_number_of_small_entries() {
        let (mut tail, end) = (Tail::default(), TAIL_ENTRIES as u64 + 5);
        for index in 0..end {
            tail.push(crate::quorum::tests::blank(1, index), 1);
        }
        assert!(tail.read(4, end, usize::MAX).is_none());
        assert_eq!(tail.read(5, end, usize::MAX).unwrap().len(), TAIL_ENTRIES);
    }
}
