//! Reads partitions forwards or backwards from an offset, and has the worker thread examine them.
//!
//! Invariant: each request takes bounded time and memory, and always makes progress. A request that
//! continues at the returned offset neither skips nor repeats a record.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_admin_api::{RecordTransaction, TopicRecord};
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::inspection::{ReadRecord, RecordScan, ScannedPartition};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, PartitionIndex, Timestamp};
use kuorum_schema::{Registry, RegistryOptions};
use tokio::time::Instant;

use super::batches::{ARCHIVE_TIMEOUT, read_at};
use super::examiner::{Budget, Chunk, Examiner, Stop};
use super::pacer::Pacer;
use super::schemas::SchemaSource;
use super::view::Detail;
use super::worker::Worker;
use crate::api::services::BrokerServices;
use crate::replicas::archive::reader::CONCURRENT_READS;
use crate::replicas::hosted::Hosted;

/// How many bytes of records one request examines, over all its partitions.
const SCAN_BYTES: u64 = 256 * 1024 * 1024;
/// For how long one request uses the worker thread, over all its partitions.
const WORKER_TIME: Duration = Duration::from_millis(600);
/// After this time, a request reads on only as far as it must to make progress.
const PAGE_TIME: Duration = Duration::from_millis(1_500);
/// How long to look for the offset of `from_timestamp`. The scan is correct without it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The approximate size limit of a response.
const RESPONSE_BYTES: usize = 2 * 1024 * 1024;
/// Reads start small, for a list of a few records, and double as a search goes on.
const FIRST_READ_BYTES: usize = 64 * 1024;
const MAX_READ_BYTES: usize = 1024 * 1024;

/// What all scans of a broker share.
pub(super) struct Scanner {
    pub worker: Worker,
    pacer: Pacer,
    registry: Option<Result<Registry, String>>,
}

impl Scanner {
    pub(super) fn new(options: Option<&RegistryOptions>) -> Self {
        let registry = options.map(|options| {
            Registry::new(options).map_err(|error| {
                tracing::warn!(%error, "cannot use the schema registry");
                "the schema.registry settings cannot be used; see the broker's log".to_owned()
            })
        });
        Self {
            worker: Worker::new(),
            pacer: Pacer::default(),
            registry,
        }
    }

    /// Scans the requested partitions, leaving out those that cannot be read here.
    pub(super) async fn partitions(
        &self,
        services: &BrokerServices,
        request: &RecordScan,
    ) -> Vec<ScannedPartition<TopicRecord>> {
        let scan = &Scan::new(self, request, Detail::Preview).in_topic(services);
        let one = |at: usize| async move {
            let (index, position) = request.partitions[at];
            scan.partition(services, index, position).await
        };
        let scans = stream::iter(0..request.partitions.len()).map(one);
        let found: Vec<_> = scans.buffer_unordered(CONCURRENT_READS).collect().await;
        found.into_iter().flatten().collect()
    }

    /// Reads one record with all its bytes.
    pub(super) async fn whole(
        &self,
        services: &BrokerServices,
        wanted: ReadRecord,
    ) -> Result<TopicRecord, RpcError> {
        let request = RecordScan {
            topic_id: wanted.topic_id,
            limit: 1,
            formats: wanted.formats,
            ..RecordScan::default()
        };
        let scan = Scan::new(self, &request, Detail::Whole).in_topic(services);
        let found = scan.partition(services, wanted.partition, Some(wanted.offset));
        only_record(Box::pin(found).await, wanted.offset)
    }
}

/// Returns the record that a scan of `offset` found, or why there is none.
fn only_record(
    found: Option<ScannedPartition<TopicRecord>>,
    offset: Offset,
) -> Result<TopicRecord, RpcError> {
    let Some(ScannedPartition {
        mut records,
        bounds: Some(log),
        next: None,
        skipped_batches,
        ..
    }) = found
    else {
        let why = "the record cannot be read now: the leader changed, or its disk or archive fails";
        return Err(RpcError::new(ErrorCode::LeaderNotAvailable, why));
    };
    let absent = ErrorCode::OffsetOutOfRange;
    let (code, why) = match records.pop() {
        Some(record) if record.headers.len() == record.header_count => return Ok(record),
        Some(_) => (ErrorCode::MessageTooLarge, "has too many headers to show"),
        None if skipped_batches > 0 => (
            ErrorCode::InvalidRecord,
            "is in a batch that is damaged or expands to more than 64 MiB",
        ),
        None if offset < log.start => (absent, "is before the start of the log"),
        None if offset >= log.end => (absent, "has not been written and replicated yet"),
        None => (
            absent,
            "was removed by compaction, or is a transaction marker",
        ),
    };
    Err(RpcError::new(code, format!("offset {} {why}", offset.0)))
}

/// One request.
struct Scan<'a> {
    request: &'a RecordScan,
    topic: String,
    detail: Detail,
    worker: &'a Worker,
    pacer: &'a Pacer,
    schemas: SchemaSource<'a>,
    /// Partitions get equal shares, so that a search moves through all of them together.
    budget: Budget,
    page_end: Instant,
    deadline: Instant,
    /// Whether the position of any partition has moved.
    has_progress: AtomicBool,
}

impl<'a> Scan<'a> {
    fn new(scanner: &'a Scanner, request: &'a RecordScan, detail: Detail) -> Self {
        let (shares, now) = (request.partitions.len().max(1), Instant::now());
        Self {
            request,
            topic: String::new(),
            detail,
            worker: &scanner.worker,
            pacer: &scanner.pacer,
            schemas: SchemaSource::new(scanner.registry.as_ref(), is_search(request)),
            budget: Budget {
                scanned_bytes: SCAN_BYTES / shares as u64,
                worker_time: WORKER_TIME / shares as u32,
                response_bytes: RESPONSE_BYTES / shares,
                records: request.limit,
            },
            page_end: now + PAGE_TIME,
            deadline: now + ARCHIVE_TIMEOUT,
            has_progress: AtomicBool::new(false),
        }
    }

    fn in_topic(mut self, services: &BrokerServices) -> Self {
        if let Some(topic) = services.metadata.image().topic_by_id(self.request.topic_id) {
            self.topic.clone_from(&topic.name);
        }
        self
    }

    async fn partition(
        &self,
        services: &BrokerServices,
        index: PartitionIndex,
        position: Option<Offset>,
    ) -> Option<ScannedPartition<TopicRecord>> {
        let hosted = services.replicas.get(self.request.topic_id, index);
        let hosted = &hosted.filter(|hosted| !hosted.hangs())?;
        let (bounds, start) = self.locate(services, hosted, position).await?;
        let rest = match (self.detail, self.request.newest_first) {
            (Detail::Whole, _) => start..bounds.end.min(Offset(position?.0.saturating_add(1))),
            (Detail::Preview, true) => bounds.start..start,
            (Detail::Preview, false) => start..bounds.end,
        };
        let local_start = hosted.with(|partition, _| partition.log().start_offset());
        let read = |from, max_bytes| read(services, hosted, from, max_bytes, self.deadline);
        let mut found = self.run(index, rest, local_start, read).await?;
        found.bounds = Some(bounds);
        Some(found)
    }

    /// Returns the partition's readable offsets that can match, and the position at which to start.
    async fn locate(
        &self,
        services: &BrokerServices,
        hosted: &Arc<Hosted>,
        position: Option<Offset>,
    ) -> Option<(Range<Offset>, Offset)> {
        let request = self.request;
        let (mut log, written) = hosted.with(|partition, _| {
            let log = partition.log_start()..partition.high_watermark();
            partition
                .is_leader()
                .then(|| (log, partition.log().end_offset()))
        })?;
        // A new leader's high watermark can lag behind a position from its predecessor. Moving
        // back to it would repeat records in a tail, and skip them in a backward search.
        if let Some(position) = position.filter(|it| log.end < *it && *it <= written) {
            if !request.newest_first {
                log.end = position;
            } else if request.filter.is_set() {
                return None;
            }
        }
        if let Some(time) = request.filter.from_timestamp
            && (request.newest_first || position.is_none())
        {
            let deadline = self.deadline.min(Instant::now() + LOOKUP_TIMEOUT);
            if let Ok(first) = services.remote.offset_at(hosted, time, deadline).await {
                log.start = first.unwrap_or(log.end).min(log.end).max(log.start);
            }
        }
        let start = match (position, request.timestamp) {
            (Some(position), _) => position,
            (None, Some(time)) => {
                // A backward scan returns the records before its start position. Add one
                // millisecond, so that it includes records with exactly the requested timestamp.
                let time = Timestamp(time.0.saturating_add(request.newest_first.into()));
                let found = services.remote.offset_at(hosted, time, self.deadline).await;
                found.ok()?.unwrap_or(log.end)
            }
            (None, None) if request.newest_first => log.end,
            (None, None) => log.start,
        };
        let start = start.min(log.end).max(log.start);
        Some((log, start))
    }

    /// Scans `offsets`, of which those before `local_start` are in the archive. Returns `None` if
    /// nothing can be read.
    async fn run<F: Future<Output = Option<Chunk>>>(
        &self,
        index: PartitionIndex,
        offsets: Range<Offset>,
        local_start: Offset,
        mut read: impl FnMut(Offset, usize) -> F,
    ) -> Option<ScannedPartition<TopicRecord>> {
        let (request, decoder) = (
            self.request,
            self.schemas.decoder(&self.topic, &self.request.formats),
        );
        let examiner = Examiner::new(
            request,
            index,
            offsets.clone(),
            self.detail,
            self.budget,
            decoder,
        );
        let mut examiner = Box::new(examiner);
        // A log can only be read forwards, so a backward scan guesses how many offsets fill a read.
        let (mut max_bytes, mut width) = (FIRST_READ_BYTES, 1_i64);
        let mut omitted = 0;
        'scan: while !examiner.rest.is_empty() && !self.is_over(examiner.rest != offsets) {
            let rest = examiner.rest.clone();
            let from = rest.start.max(match request.newest_first {
                true if rest.end > local_start => rest.end.plus(-width).max(local_start),
                true => rest.end.plus(-width),
                false => rest.start,
            });
            let has_time = Instant::now() < self.page_end;
            let Some(mut chunk) = read(from, max_bytes).await else {
                if rest != offsets {
                    break;
                }
                if !(from < local_start && has_time && request.filter.is_set()) {
                    return None;
                }
                // An archive that is down must not keep a search from the local records.
                omitted = local_start.min(rest.end).0.abs_diff(rest.start.0);
                examiner.pass(rest.start..local_start);
                break;
            };
            if is_search(request) {
                self.pacer.pace(chunk.batches.len()).await;
            }
            let (covered, used_bytes) = coverage(&chunk, from..rest.end)?;
            if request.newest_first && covered.end < rest.end {
                width = (width / 2).clamp(1, rest.end.0 - covered.end.0);
                continue;
            }
            loop {
                let work = move || (examiner.examine(&chunk), examiner, chunk);
                let result;
                (result, examiner, chunk) = self.worker.run(work).await?;
                match result {
                    Ok(()) => break,
                    Err(Stop::Needs(missing)) if !self.is_over(examiner.rest != offsets) => {
                        let lookup = self.schemas.fetch(missing.id, self.deadline).await;
                        examiner.decoder.add(missing, lookup);
                    }
                    Err(_) => break 'scan,
                }
            }
            max_bytes = MAX_READ_BYTES.min(2 * max_bytes);
            width = next_width(covered.end.0 - covered.start.0, used_bytes, max_bytes);
            examiner.pass(covered);
        }
        self.has_progress
            .fetch_or(examiner.rest != offsets, Ordering::Relaxed);
        Some(ScannedPartition {
            omitted_archived_offsets: omitted,
            ..examiner.finish()
        })
    }

    /// Whether a partition must stop. A list needs records of every partition to put them in order,
    /// but a search can leave some partitions to the next page.
    fn is_over(&self, has_moved: bool) -> bool {
        let may_stop =
            has_moved || (is_search(self.request) && self.has_progress.load(Ordering::Relaxed));
        may_stop && Instant::now() >= self.page_end
    }
}

fn is_search(request: &RecordScan) -> bool {
    request.key.is_some() || request.filter.search.is_some()
}

/// Returns the offsets up to `wanted.end` that a read at `wanted.start` accounts for, and their
/// size. Returns `None` if the read holds nothing usable.
fn coverage(chunk: &Chunk, wanted: Range<Offset>) -> Option<(Range<Offset>, usize)> {
    if chunk.batches.is_empty() {
        // Compaction has removed all records in the rest of the log.
        return Some((wanted, 0));
    }
    let (mut covered, mut bytes) = (wanted.start..wanted.start, 0);
    for batch in chunk.batches() {
        covered = covered.start.min(batch.base_offset())..batch.next_offset().min(wanted.end);
        if batch.base_offset() >= wanted.end {
            break;
        }
        bytes += batch.size();
    }
    (covered.end > wanted.start).then_some((covered, bytes))
}

/// Guesses how many offsets fill three quarters of `max_bytes`, if `offsets` took `bytes`.
fn next_width(offsets: i64, bytes: usize, max_bytes: usize) -> i64 {
    match max_bytes * 3 / 4 / bytes.max(1) {
        0 => offsets - offsets / 4,
        factor => offsets.saturating_mul(factor.min(64) as i64),
    }
}

/// Reads some batches, starting with the one that contains `from`.
async fn read(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    from: Offset,
    max_bytes: usize,
    deadline: Instant,
) -> Option<Chunk> {
    // Listed before the read, so that a transaction that aborts meanwhile is in one of the lists.
    let mut uncommitted: Vec<_> = hosted.with(|partition, _| {
        let open = partition.log().producers().open_transactions();
        open.map(|(first, id, _)| (id, first..Offset(i64::MAX), RecordTransaction::Open))
            .collect()
    });
    let (batches, aborted) = read_at(services, hosted, from, max_bytes, deadline).await?;
    let state = RecordTransaction::Aborted;
    uncommitted.extend(
        aborted
            .iter()
            .map(|it| (it.producer_id, it.first..it.marker, state)),
    );
    Some(Chunk {
        batches,
        uncommitted,
    })
}

#[cfg(test)]
mod tests;
