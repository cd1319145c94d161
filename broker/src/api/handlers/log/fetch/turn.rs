//! One pass of a fetch over its partitions: reads them, and decides whether to respond or to wait
//! for more data and make another pass.
//!
//! Invariant: the fetch registers for notification of a partition's changes before it reads the
//! partition, so no change is missed. Reads from disk run on their log directory's threads, and do
//! not block reads from memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_storage::{AnyDir, ReadPlan};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::remote::Downloads;
use super::{Limits, Requester, fetcher_id};
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::api::fetch_session::{FetchSummary, PendingFetch, SentOffsets, TopicKey, Wanted};
use crate::api::handlers::log::leaders::{self, NotServed};
use crate::api::redirects::REDIRECT_INTERVAL;
use crate::replicas::hosted::Hosted;
use crate::replicas::parked_fetch::{Interest, ParkedFetch};
use kuorum_partition::{
    LeaderHint, Partition, PlannedRead, ReadError, ReadOutcome, ReadSpec, Reader,
};

/// How long to retry a follower's fetch that names a partition or leader epoch unknown to this
/// broker. The follower may have received the new metadata first.
const METADATA_LAG_WAIT: Duration = Duration::from_millis(100);
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A generous estimate of how long a leader failover takes. It runs from the expiry of a broker's
/// session with the controllers until the other brokers know the new leaders of that broker's
/// partitions.
const ELECTION_TIME: Duration = Duration::from_secs(2);

/// The maximum number of attempts to read a partition. A read is repeated if the log was truncated
/// while it was being read.
const MAX_READ_ATTEMPTS: usize = 3;

/// How long a response that already has data from memory waits for the disk reads of other
/// partitions.
const DISK_READ_LINGER: Duration = Duration::from_millis(5);

/// An extra delay, beyond `max_wait_ms`, for a Fetch response that holds only an empty batch. The
/// delay works around a bug in kafka-go, which rewinds to offset 1 if such a response arrives
/// before the client's own deadline. That deadline is slightly later than `max_wait_ms`, because
/// the client rounds down when it computes `max_wait_ms` from it.
const EMPTY_BATCH_DELAY: Duration = Duration::from_millis(5);

/// The result of reading one partition.
#[derive(Debug)]
pub(super) enum Read {
    Found(ReadOutcome),
    Failed(FetchError),
}

/// Records that have to be read from a disk.
#[derive(Debug)]
struct OnDisk {
    hosted: Arc<Hosted>,
    planned: PlannedRead<AnyDir>,
}

/// The result of trying to read a partition without waiting for the disk.
#[allow(
    clippy::large_enum_variant,
    reason = "boxing would cost most reads an allocation"
)]
enum FirstRead {
    /// The read is complete. Holds its result and, for a follower that is over its replication
    /// quota, how long the follower must wait before it gets more records.
    Now(ReadOutcome, Option<Duration>),
    /// The records must still be read from disk.
    Later(Box<OnDisk>),
    /// Nothing was read, because the same fetcher has sent a newer fetch.
    Superseded,
}

#[derive(Debug)]
pub(super) enum FetchError {
    NotServed(NotServed),
    Partition(ReadError),
}

/// The result of one pass.
pub(super) struct Pass {
    /// The results, in the order in which the partitions were read. A superseded fetch leaves the
    /// remaining partitions to its successor.
    pub(super) reads: Vec<Read>,
    pub(super) bytes: usize,
    /// The latest time until which the fetch may wait before it reads its partitions again. `None`
    /// means that it must respond now.
    pub(super) wait_until: Option<Instant>,
    pub(super) downloads: Downloads,
}

/// The state that a fetch keeps while it alternates between reading its partitions and waiting for
/// more data.
pub(super) struct Reading<'a> {
    pub(super) cx: &'a Context,
    pub(super) requester: &'a Requester,
    pub(super) limits: Limits,
    pub(super) parked: Arc<ParkedFetch>,
    began: Instant,
    /// Whether a leader that is cut off from the cluster may return an error that makes this
    /// consumer look for another leader.
    may_redirect: bool,
    /// Cancelled when the same fetcher sends a newer fetch.
    newer_fetch: Option<CancellationToken>,
}

impl<'a> Reading<'a> {
    pub(super) fn begin(
        cx: &'a Context,
        requester: &'a Requester,
        limits: Limits,
        parked: Arc<ParkedFetch>,
    ) -> Self {
        let newer_fetch = match requester.reader {
            Reader::Replica { broker, .. } => {
                Some(cx.follower_sessions.fetch_begins(fetcher_id(cx, broker)))
            }
            Reader::Consumer { .. } => None,
        };
        let mut reading = Self::begin_frame(cx, requester, limits, parked);
        reading.newer_fetch = newer_fetch;
        reading
    }

    /// Like [`Self::begin`], but for a streamed response. A stream runs alongside the same
    /// fetcher's ordinary fetches, so this read neither cancels an earlier fetch nor is cancelled
    /// by a later one.
    pub(super) fn begin_frame(
        cx: &'a Context,
        requester: &'a Requester,
        limits: Limits,
        parked: Arc<ParkedFetch>,
    ) -> Self {
        parked.request_began();
        let began = Instant::now();
        Self {
            cx,
            requester,
            limits,
            parked,
            began,
            may_redirect: cx.redirects.begin_fetch(began),
            newer_fetch: None,
        }
    }

    /// Makes one pass over the partitions in `due`: reads up to `budget` bytes from them in order,
    /// and registers to be woken when any of them changes. Returns `None` if a newer fetch from the
    /// same fetcher has superseded this one.
    pub(super) async fn turn(&self, due: &[PendingFetch], budget: usize) -> Option<Pass> {
        let Self { cx, requester, .. } = self;
        let now = Instant::now();
        let image = cx.metadata.image();
        let (mut bytes, mut expected) = (0, 0);
        // How long until a throttled follower may read more.
        let mut withheld = None;
        let mut downloads = Downloads::default();
        let (mut reads, mut on_disk) = (Vec::with_capacity(due.len()), Vec::new());
        for (at, pending) in due.iter().enumerate() {
            let budget = budget.saturating_sub(bytes + expected);
            let is_first = bytes + expected == 0;
            let read = match read_one(self, &image, pending, budget, is_first, &mut downloads) {
                Ok(FirstRead::Superseded) => {
                    for unread in &due[at..] {
                        self.parked.wake(unread.position);
                    }
                    break;
                }
                Ok(FirstRead::Now(outcome, wait)) => {
                    bytes += requester.counted_bytes(&outcome);
                    withheld = withheld.max(wait);
                    Read::Found(outcome)
                }
                Ok(FirstRead::Later(later)) => {
                    let outcome = later.planned.outcome.clone();
                    expected += later.planned.plan.as_ref().map_or(0, ReadPlan::size_bound);
                    on_disk.push((at, *later));
                    Read::Found(outcome)
                }
                Err(failure) => Read::Failed(failure),
            };
            reads.push(read);
        }
        // A change of the ACLs wakes fetches before it is published, so these results may be stale.
        if cx.metadata.has_newer_acls(&image) {
            for pending in due {
                self.parked.mark(pending.position);
            }
        }
        if !on_disk.is_empty() {
            let says_something = bytes > 0 || reads.iter().any(Read::is_urgent);
            tokio::select! {
                came = read_from_disk(cx, on_disk, &mut reads, requester, says_something) => bytes += came,
                () = self.parked.woken(), if !says_something => {}
                () = self.superseded() => return None,
            }
        }
        let all = || reads.iter().zip(due.iter().map(|pending| &pending.wanted));
        let is_early = |read: &Read| {
            requester.is_replica() && now < self.began + METADATA_LAG_WAIT && read.is_early()
        };
        let is_urgent = all().any(|(read, wanted)| self.is_urgent(read, wanted) && !is_early(read));
        // If a read stopped at a size limit or at the end of a segment, waiting would not make it
        // return more. So respond even if `min_bytes` is not reached.
        let is_cut_short = || all().any(|(read, wanted)| read.is_cut_short(wanted));
        let is_enough =
            bytes >= self.limits.min_bytes || (bytes > 0 && withheld.is_none() && is_cut_short());
        // A read that got none of the available records, such as one that awaits a download, is
        // repeated at any change.
        let is_unread = bytes == 0 && self.limits.min_bytes > 1 && is_cut_short();
        let mut deadline = self.began + self.limits.max_wait;
        if (reads.iter()).any(|read| matches!(read, Read::Found(it) if requester.stalls_on(it))) {
            deadline += EMPTY_BATCH_DELAY;
        }
        // End a long wait early, so that the consumer's next fetch can be redirected.
        if (reads.iter()).any(|read| matches!(read, Read::Found(outcome) if outcome.is_cut_off)) {
            deadline = deadline.min(self.began + REDIRECT_INTERVAL);
        }
        let wait_until = (now < deadline && !is_enough && !is_urgent).then(|| {
            let second_look = reads.iter().any(is_early).then_some(RECHECK_INTERVAL);
            let soonest = withheld.into_iter().chain(second_look).min();
            soonest.map_or(deadline, |wait| deadline.min(now + wait))
        });
        if is_unread {
            self.parked.set_min_bytes(0);
        } else if wait_until.is_some() {
            for (read, pending) in reads.iter().zip(due) {
                let found = (read.outcome()).map_or(0, |outcome| requester.counted_bytes(outcome));
                (self.parked).count_read(pending.position, found, pending.wanted.size_limit());
            }
        }
        Some(Pass {
            reads,
            bytes,
            wait_until,
            downloads,
        })
    }

    /// Whether `read` must be returned without waiting.
    pub(super) fn is_urgent(&self, read: &Read, wanted: &Wanted) -> bool {
        // Two kinds of follower need a new high watermark at once. One serves consumers, which
        // cannot see the new records until it has that high watermark. The other has sent no high
        // watermark, because it needs a response before it can start streaming.
        let is_awaited = (self.cx.config.follower_reads || wanted.high_watermark < 0)
            && matches!(read, Read::Found(it) if it.high_watermark.0 > wanted.high_watermark);
        read.is_urgent()
            || (self.requester.is_replica() && (is_awaited || read.has_deleted_more(wanted)))
    }

    /// Waits for a partition to change, for a download, or until `until`. Returns `None` if a newer
    /// fetch has superseded this one.
    pub(super) async fn wait(&self, until: Instant, downloads: Downloads) -> Option<()> {
        tokio::select! {
            biased;
            () = self.superseded() => None,
            _ = self.parked.woken_before(until) => Some(()),
            () = downloads.progress() => Some(()),
        }
    }

    async fn superseded(&self) {
        match &self.newer_fetch {
            Some(newer) => newer.cancelled().await,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.parked.request_ended();
    }
}

/// Runs the disk reads concurrently on their log directories' threads, stores the results in
/// `found`, and returns the number of bytes read. If the response already has something to return
/// (`says_something`), this function does not wait for slow reads. Those reads keep running, and
/// load their data into the page cache for the next fetch. A read from a hung disk fails once its
/// log directory is declared failed.
async fn read_from_disk(
    cx: &Context,
    on_disk: Vec<(usize, OnDisk)>,
    found: &mut [Read],
    requester: &Requester,
    mut says_something: bool,
) -> usize {
    let began = Instant::now();
    let mut reads: FuturesUnordered<_> = on_disk
        .into_iter()
        .map(|(at, OnDisk { hosted, planned })| async move {
            let threads = Arc::clone(hosted.disk_threads());
            let work = move || {
                let read = planned.plan.as_ref().map(ReadPlan::read);
                (planned, read)
            };
            let (planned, read) = threads.run(work).await;
            (at, hosted, planned, read)
        })
        .collect();
    let mut bytes = 0;
    loop {
        let next = match says_something {
            true => timeout_at(began + DISK_READ_LINGER, reads.next()).await,
            false => Ok(reads.next().await),
        };
        let Ok(Some((at, hosted, planned, read))) = next else {
            return bytes;
        };
        let Some(read) = read else {
            continue;
        };
        let finish =
            |partition: &mut Partition<_>, fx: &mut _| partition.finish_read(&planned, read, fx);
        match hosted.with(finish) {
            Ok(Some(outcome)) => {
                bytes += requester.counted_bytes(&outcome);
                charge(cx, &hosted, requester, &outcome);
                found[at] = Read::Found(outcome);
            }
            // The log was truncated during the disk read. Keep the earlier result, which has the
            // partition's offsets but no records. The partition will be read again.
            Ok(None) => {}
            Err(error) => found[at] = Read::Failed(FetchError::Partition(error)),
        }
        says_something |= bytes > 0;
    }
}

/// Reads one partition. For a throttled follower over its quota, reads no records and returns the
/// time to wait.
fn read_one(
    reading: &Reading<'_>,
    image: &MetadataImage,
    pending: &PendingFetch,
    budget: usize,
    is_first: bool,
    downloads: &mut Downloads,
) -> Result<FirstRead, FetchError> {
    let (cx, requester, wanted) = (reading.cx, reading.requester, &pending.wanted);
    let hosted = find(cx, image, wanted)?;
    let interest = match requester.reader {
        Reader::Consumer { .. } if requester.wants_aborted() => Interest::LastStableOffset,
        Reader::Consumer { .. } => Interest::HighWatermark,
        Reader::Replica { .. } if cx.config.follower_reads => Interest::Both,
        Reader::Replica { .. } => Interest::Appends,
    };
    hosted.wake_on_change(
        &reading.parked,
        pending.position,
        interest,
        wanted.size_limit(),
    );
    let now = cx.clock.now();
    let limit = match requester.reader {
        Reader::Replica { broker, .. } => hosted.serving_limit(broker),
        Reader::Consumer { .. } => None,
    };
    let wait = limit.and_then(|limit| limit.admit(now.monotonic).err());
    let budget = if wait.is_some() { 0 } else { budget };
    let is_near = requester.nearby.contains(&cx.membership.id);
    // Serve a consumer from this follower only if the leader has responded within `timeout`,
    // because a follower that is cut off from its leader would stall the consumer for ever. The
    // timeout is long enough for the controllers to replace a frozen leader, so that consumers are
    // not redirected to the frozen leader meanwhile.
    let timeout = cx.config.session_timeout + cx.config.replica_fetch_wait_max + ELECTION_TIME;
    let hears_leader = || {
        let partition = image.partition(hosted.topic_id, hosted.index);
        let leader = partition.and_then(|partition| partition.leader);
        leader.is_some_and(|leader| cx.responded_within(leader, timeout))
    };
    let mut spec = ReadSpec {
        from_follower: is_near && hears_leader(),
        max_bytes: wanted.size_limit().min(budget),
        at_least_one: is_first && wait.is_none(),
        ..read_spec(wanted, requester.reader)
    };
    let mut tries = 0;
    loop {
        let planned = hosted.with(|partition, fx| {
            // A newer fetch may have reported a higher offset. Reading would lower the follower's
            // progress again, and hold back the high watermark until the partition is next read.
            if reading
                .newer_fetch
                .as_ref()
                .is_some_and(CancellationToken::is_cancelled)
            {
                return Ok(None);
            }
            let is_withheld = match requester.reader {
                Reader::Replica { broker, .. } => {
                    partition.note_follower_space(broker, wanted.is_full)
                }
                Reader::Consumer { .. } => false,
            };
            let spec = match is_withheld {
                true => ReadSpec {
                    max_bytes: 0,
                    at_least_one: false,
                    ..spec
                },
                false => spec,
            };
            let mut planned = partition.plan_read(spec, now, fx)?;
            if planned.outcome.is_cut_off && reading.may_redirect {
                cx.redirects.record(Instant::now());
                return Err(ReadError::NotLeader(LeaderHint {
                    leader: None,
                    ..partition.leader_hint()
                }));
            }
            if cx.config.follower_reads
                && !is_near
                && planned.outcome.diverging.is_none()
                && let Some(nearer) = partition.read_replica(&requester.nearby, spec.from)
            {
                planned.outcome.read_replica = Some(nearer);
                (planned.plan, planned.remote) = (None, None);
            }
            Ok(Some(planned))
        });
        let Some(mut planned) = planned.map_err(FetchError::Partition)? else {
            return Ok(FirstRead::Superseded);
        };
        if let Some(catch_up) = &mut planned.outcome.catch_up {
            catch_up.share = catch_up.share.map(|_| hosted.pacing.share(now));
        }
        if let Some(part) = &planned.remote {
            let read = downloads.read(cx, image, &hosted, part, spec, &mut planned.outcome);
            if let Some(local_start) = read.map_err(FetchError::Partition)? {
                (spec.from, spec.last_fetched_epoch) = (local_start, None);
                continue;
            }
        }
        let Some(plan) = &planned.plan else {
            return Ok(FirstRead::Now(planned.outcome, wait));
        };
        let Some(read) = plan.read_at_once() else {
            return Ok(FirstRead::Later(Box::new(OnDisk { hosted, planned })));
        };
        let finished = hosted
            .with(|partition, fx| partition.finish_read(&planned, read, fx))
            .map_err(FetchError::Partition)?;
        if let Some(outcome) = finished {
            charge(cx, &hosted, requester, &outcome);
            return Ok(FirstRead::Now(outcome, wait));
        }
        tries += 1;
        if tries == MAX_READ_ATTEMPTS {
            return Ok(FirstRead::Now(planned.outcome, wait));
        }
    }
}

/// Converts `wanted` to a `ReadSpec` with the same offsets and epochs, and a size limit of zero.
pub(super) fn read_spec(wanted: &Wanted, reader: Reader) -> ReadSpec {
    ReadSpec {
        from: Offset(wanted.fetch_offset),
        max_bytes: 0,
        at_least_one: false,
        current_leader_epoch: known_epoch(wanted.current_leader_epoch),
        last_fetched_epoch: known_epoch(wanted.last_fetched_epoch),
        log_start: (wanted.log_start_offset >= 0).then_some(Offset(wanted.log_start_offset)),
        reader,
        from_follower: false,
        cursor: wanted.cursor.map(|(_, cursor)| cursor),
    }
}

/// Counts the bytes that were read against the replication quota, if the reader is a throttled
/// follower.
fn charge(cx: &Context, hosted: &Arc<Hosted>, requester: &Requester, outcome: &ReadOutcome) {
    if let Reader::Replica { broker, .. } = requester.reader
        && let Some(limit) = hosted.serving_limit(broker)
    {
        limit.charge(outcome.size(), cx.clock.now().monotonic);
    }
}

/// Finds the local replica of a requested partition, and checks that the caller may read its topic.
/// The check runs on every read, so that a fetch session stops working once the permission is
/// revoked.
pub(super) fn find(
    cx: &Context,
    image: &MetadataImage,
    wanted: &Wanted,
) -> Result<Arc<Hosted>, FetchError> {
    let (topic, index) = &wanted.key;
    let topic = match topic {
        TopicKey::Name(name) => leaders::topic(cx, Operation::Read, image, name),
        TopicKey::Id(id) => leaders::topic_by_id(cx, Operation::Read, image, *id),
    }
    .map_err(FetchError::NotServed)?;

    leaders::replica(cx, topic, *index).map_err(FetchError::NotServed)
}

fn known_epoch(to_response: i32) -> Option<LeaderEpoch> {
    (to_response >= 0).then_some(LeaderEpoch(to_response))
}

impl From<ReadOutcome> for Read {
    fn from(outcome: ReadOutcome) -> Self {
        Self::Found(outcome)
    }
}

impl Read {
    pub(super) fn outcome(&self) -> Option<&ReadOutcome> {
        match self {
            Self::Found(outcome) => Some(outcome),
            Self::Failed(_) => None,
        }
    }

    /// Returns the size of the records that were read, in bytes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Found(outcome) => outcome.size(),
            Self::Failed(_) => 0,
        }
    }

    /// Whether the result must be returned without waiting.
    fn is_urgent(&self) -> bool {
        match self {
            Self::Found(outcome) => outcome.diverging.is_some() || outcome.read_replica.is_some(),
            // No other broker would do better, and clients retry without a pause.
            Self::Failed(FetchError::Partition(ReadError::Archive(_))) => false,
            Self::Failed(_) => true,
        }
    }

    /// Whether the follower's log start offset is behind the leader's. A DeleteRecords request may
    /// be waiting for the follower to advance its log start.
    fn has_deleted_more(&self, wanted: &Wanted) -> bool {
        match self {
            Self::Found(outcome) => (0..outcome.log_start.0).contains(&wanted.log_start_offset),
            Self::Failed(_) => false,
        }
    }

    /// Whether the read stopped early, at the size limit or the end of a segment.
    fn is_cut_short(&self, wanted: &Wanted) -> bool {
        match self {
            Self::Found(outcome) => outcome.is_cut_short(wanted.start()),
            Self::Failed(_) => false,
        }
    }

    /// Whether there is nothing to read until the partition changes.
    pub(super) fn is_nothing(&self, wanted: &Wanted) -> bool {
        match self {
            Self::Found(outcome) => {
                outcome.size() == 0 && !outcome.is_cut_off && !self.is_cut_short(wanted)
            }
            Self::Failed(_) => false,
        }
    }

    /// Whether the error may be due to metadata that this broker has not received yet.
    fn is_early(&self) -> bool {
        matches!(
            self,
            Self::Failed(
                FetchError::NotServed(_) | FetchError::Partition(ReadError::UnknownLeaderEpoch)
            )
        )
    }

    pub(super) fn finding(&self, wanted: &Wanted) -> FetchSummary {
        match self {
            Self::Found(outcome) => FetchSummary {
                sent: SentOffsets {
                    high_watermark: outcome.high_watermark.0,
                    log_start_offset: outcome.log_start.0,
                    last_stable_offset: outcome.last_stable_offset.0,
                },
                must_include: outcome.size() > 0 || self.is_urgent(),
                has_records: outcome.size() > 0,
                is_idle: self.is_nothing(wanted) && !self.is_urgent(),
            },
            Self::Failed(_) => FetchSummary {
                sent: SentOffsets {
                    high_watermark: -1,
                    log_start_offset: -1,
                    last_stable_offset: -1,
                },
                must_include: true,
                has_records: false,
                is_idle: false,
            },
        }
    }
}
