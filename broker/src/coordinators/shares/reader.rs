//! Reads a leader's log, local or tiered, for share groups.
//!
//! Invariant: what cannot be read is an error and never a gap, because a share group finishes the
//! offsets of a gap. Every future here is cancel safe.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::share::partition::{Batch, LogPosition};
use kuorum_coordinator::share::settings::OffsetReset;
use kuorum_coordinator::share::state::StoredState;
use kuorum_partition::{Isolation, OffsetQuery, ReadError, ReadSpec, Reader, RemotePart};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::{BatchView, batches};
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};
use kuorum_storage::{EndedTransaction, ReadPlan};
use kuorum_transport::coop::consume_budget;
use tokio::time::{Instant, sleep};
use tracing::error;

use super::cache::{DecodedBatch, LogVersion};
use super::resources::Resources;
use crate::replicas::archive::reader::Wanted;
use crate::replicas::disk_threads::run_briefly_blocking;
use crate::replicas::hosted::Hosted;

const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a new leader is asked whether it knows its high watermark yet.
const HIGH_WATERMARK_RETRY: Duration = Duration::from_millis(20);
/// One call stops decompressing at this size.
const MAX_DECODED_BYTES: usize = 1 << 20;

/// A partition's log during one leader epoch.
#[derive(Debug)]
pub struct LogReader {
    pub hosted: Arc<Hosted>,
    pub leader_epoch: LeaderEpoch,
    pub resources: Arc<Resources>,
}

/// A log's state at one moment.
#[derive(Clone, Copy, Debug)]
pub struct LogView {
    pub version: LogVersion,
    pub start: Offset,
    pub high_watermark: Offset,
    last_stable_offset: Offset,
    pub is_compacted: bool,
    /// Whether this leader may have been replaced without knowing it.
    pub is_isolated: bool,
}

/// Consecutive batches as they are stored.
#[derive(Debug, Default)]
pub struct StoredBatches {
    pub bytes: Bytes,
    aborted: Vec<EndedTransaction>,
}

impl LogView {
    /// The offset below which the group's isolation level may read.
    pub fn end(&self) -> Offset {
        match self.version.read_committed {
            true => self.last_stable_offset,
            false => self.high_watermark,
        }
    }
}

impl StoredBatches {
    fn new(bytes: Bytes, mut aborted: Vec<EndedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|it| (it.producer_id.0, it.marker));
        Self { bytes, aborted }
    }

    pub fn iter(&self) -> impl Iterator<Item = (Batch<'static>, BatchView<'_>)> {
        batches(&self.bytes).map_while(Result::ok).map(|view| {
            let header = Batch {
                first: view.base_offset(),
                last: view.last_offset(),
                leader_epoch: view.leader_epoch(),
                deliverable: !view.is_control()
                    && view.record_count() > 0
                    && !self.is_aborted(&view),
                keys: &[],
            };
            (header, view)
        })
    }

    fn is_aborted(&self, batch: &BatchView<'_>) -> bool {
        let (producer, offset) = (batch.producer_id(), batch.last_offset());
        let next = (self.aborted)
            .partition_point(|it| (it.producer_id.0, it.marker) < (producer.0, offset));
        let next = self.aborted.get(next);
        batch.is_transactional()
            && next.is_some_and(|it| it.producer_id == producer && it.first <= offset)
    }
}

impl LogReader {
    /// Returns the log's state under `read_uncommitted`, or `None` unless this broker serves it.
    pub fn view(&self) -> Option<LogView> {
        if self.hosted.hangs() {
            return None;
        }
        self.hosted.with(|partition, _| {
            let leader = partition.leader()?;
            let serves = leader.leader_epoch() == self.leader_epoch && !partition.is_restoring();
            serves.then(|| LogView {
                version: LogVersion {
                    partition: self.hosted.key(),
                    leader_epoch: self.leader_epoch,
                    history: partition.log().history(),
                    read_committed: false,
                },
                start: partition.log_start(),
                high_watermark: partition.high_watermark(),
                last_stable_offset: partition.last_stable_offset(),
                is_compacted: partition.log().config().compact,
                is_isolated: leader.is_isolated(),
            })
        })
    }

    /// Looks up what a share-partition needs to continue from `stored`.
    pub async fn position(
        &self,
        stored: &StoredState,
        reset: OffsetReset,
    ) -> Result<LogPosition, ReadError> {
        let (leader_epoch, data_epoch) = (self.leader_epoch, stored.data_epoch);
        let deadline = Instant::now() + ARCHIVE_TIMEOUT;
        let initial_offset = match stored.start_offset < Offset::ZERO {
            true => self.initial_offset(reset, deadline).await?,
            false => stored.start_offset,
        };
        let (local, log, part, epoch_starts) = self.hosted.with(|it, _| {
            let local = it.end_offset_for_epoch(Some(leader_epoch), data_epoch);
            let epochs = it.log().leader_epochs().entries().iter();
            let starts: Vec<_> = epochs.map(|entry| (entry.epoch, entry.start)).collect();
            (local, it.log_view(), it.remote_part(), starts)
        });
        let mut data_epoch_end = local?.map_or(log.log_end, |(_, end)| end);
        if let Some(part) = part.filter(|it| it.hides_end_of(data_epoch)) {
            let remote = &self.resources.remote;
            let lookup = remote.epoch_end(&part, data_epoch);
            data_epoch_end = remote.until(&self.hosted, deadline, lookup).await?.1;
        }
        Ok(LogPosition {
            leader_epoch,
            epoch_starts,
            data_epoch_end,
            initial_offset,
        })
    }

    async fn initial_offset(
        &self,
        reset: OffsetReset,
        deadline: Instant,
    ) -> Result<Offset, ReadError> {
        let query = match reset {
            OffsetReset::Earliest => OffsetQuery::Earliest,
            OffsetReset::Latest => OffsetQuery::Latest,
            OffsetReset::ByDuration(age) => {
                let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                OffsetQuery::At(Timestamp(
                    self.resources.clock.wall().0.saturating_sub(age).max(0),
                ))
            }
        };
        let (remote, epoch) = (&self.resources.remote, Some(self.leader_epoch));
        loop {
            // Taken before the search, so that a record that arrives during it is not skipped.
            let end = self.hosted.with(|it, _| it.high_watermark());
            match remote
                .list_offset(&self.hosted, query, epoch, consumer(false), deadline)
                .await
            {
                Err(ReadError::OffsetNotAvailable) if Instant::now() < deadline => {}
                found => return Ok(found?.map_or(end, |it| it.offset)),
            }
            sleep(HIGH_WATERMARK_RETRY).await;
        }
    }

    /// Reads batches from the one that holds or follows `from`. Only the first exceeds `max_bytes`.
    pub async fn read(
        &self,
        log: &LogView,
        from: Offset,
        max_bytes: usize,
    ) -> Result<StoredBatches, ErrorCode> {
        let spec = ReadSpec {
            from,
            max_bytes,
            at_least_one: true,
            current_leader_epoch: Some(self.leader_epoch),
            last_fetched_epoch: None,
            log_start: None,
            reader: consumer(log.version.read_committed),
            from_follower: false,
            cursor: None,
        };
        loop {
            consume_budget().await;
            if let Some(mut read) = self.try_read(spec).await.map_err(|it| error_code(&it))? {
                if !log.version.read_committed {
                    read.aborted.clear();
                }
                return Ok(read);
            }
        }
    }

    /// Returns `None` if the log changed during the read.
    async fn try_read(&self, spec: ReadSpec) -> Result<Option<StoredBatches>, ReadError> {
        let now = self.resources.clock.now();
        let mut planned = self.hosted.with(|it, fx| it.plan_read(spec, now, fx))?;
        if let Some(part) = &planned.remote {
            return Box::pin(self.read_remote(part, spec)).await.map(Some);
        }
        let Some(plan) = planned.plan.take().map(ReadPlan::in_memory) else {
            return Ok(Some(StoredBatches::default()));
        };
        let (read, plan) = match plan.read_at_once() {
            Some(read) => (read, plan),
            None => Box::pin(self.hosted.disk_threads().run(move || (plan.read(), plan))).await,
        };
        planned.plan = Some(plan);
        let outcome = self
            .hosted
            .with(|it, fx| it.finish_read(&planned, read, fx))?;
        Ok(outcome.map(|it| StoredBatches::new(it.records, it.aborted)))
    }

    async fn read_remote(
        &self,
        part: &RemotePart,
        spec: ReadSpec,
    ) -> Result<StoredBatches, ReadError> {
        let Resources {
            remote,
            metadata,
            config,
            clock,
            ..
        } = &*self.resources;
        let admit = || remote.admit(config, &metadata.image(), clock.now().monotonic);
        while let Err(wait) = admit() {
            sleep(wait).await;
        }
        let wanted = Wanted {
            from: spec.from,
            max_bytes: spec.max_bytes,
            at_least_one: true,
        };
        let read = remote.read(&self.hosted, part, wanted).await;
        let read = read.map_err(|error| ReadError::Archive(error.to_string()))?;
        remote
            .limit
            .charge(read.batches.len(), clock.now().monotonic);
        remote.read_ahead(&self.hosted, part, &read);
        Ok(StoredBatches::new(read.batches, read.aborted))
    }

    /// Like [`Self::read`], but decompresses the batches, and looks in the cache first.
    pub async fn read_decoded(
        &self,
        log: &LogView,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Arc<DecodedBatch>>, ErrorCode> {
        let (mut found, mut next, mut bytes) = (Vec::new(), from, 0);
        while bytes < max_bytes
            && let Some(batch) = self.resources.cache.get(log.version, next)
        {
            (next, bytes) = (batch.header.last.plus(1), bytes + batch.size());
            found.push(batch);
        }
        if !found.is_empty() {
            return Ok(found);
        }
        let stored = self.read(log, from, max_bytes).await?;
        let _decoding = self.resources.cache.lock_decoding(log.version).await;
        run_briefly_blocking(|| {
            for (header, view) in stored.iter() {
                let batch = match self.decode(log.version, header, &view) {
                    Some(batch) => batch,
                    None if found.is_empty() => return Err(ErrorCode::KafkaStorageError),
                    None => break,
                };
                bytes += batch.size();
                found.push(batch);
                if bytes >= MAX_DECODED_BYTES {
                    break;
                }
            }
            Ok(found)
        })
    }

    /// Returns the batch that holds or follows `offset`, or `None` if that may not be read yet.
    pub async fn batch_at(
        &self,
        log: &LogView,
        offset: Offset,
    ) -> Result<Option<Arc<DecodedBatch>>, ErrorCode> {
        Ok(self.read_decoded(log, offset, 1).await?.into_iter().next())
    }

    fn decode(
        &self,
        log: LogVersion,
        header: Batch<'static>,
        view: &BatchView<'_>,
    ) -> Option<Arc<DecodedBatch>> {
        if let Some(batch) = self.resources.cache.get(log, header.last) {
            return Some(batch);
        }
        // Clients get these records under a new CRC, and could not notice damage.
        if !view.crc_is_valid() {
            self.hosted.with(|it, _| it.log().suspect(header.first));
            return None;
        }
        let batch = DecodedBatch::new(header, view).inspect_err(|cause| {
            let (topic, partition, offset) = (&*self.hosted.topic, self.hosted.index, header.first.0);
            error!(topic, partition, offset, %cause, "a share group cannot decode a batch, and waits before it");
        });
        let batch = Arc::new(batch.ok()?);
        self.resources.cache.insert(log, &batch);
        Some(batch)
    }
}

fn consumer(read_committed: bool) -> Reader {
    let isolation = match read_committed {
        true => Isolation::ReadCommitted,
        false => Isolation::ReadUncommitted,
    };
    Reader::Consumer { isolation }
}

/// Share consumers send no leader epoch, and retry only a few errors.
pub fn error_code(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::NotLeader(_)
        | ReadError::FencedLeaderEpoch(_)
        | ReadError::UnknownLeaderEpoch => ErrorCode::NotLeaderOrFollower,
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        _ => ErrorCode::KafkaStorageError,
    }
}
