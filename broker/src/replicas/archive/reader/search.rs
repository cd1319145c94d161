//! Looks up offsets by time and by leader epoch in a whole log, local and tiered.
//!
//! Invariant: if the archive is needed and cannot be read, the lookup fails. The local log's answer
//! would make a consumer skip records.

use std::sync::Arc;

use kuorum_archive::ArchiveError;
use kuorum_partition::{FoundOffset, Isolation, OffsetQuery, ReadError, Reader, RemotePart};
use kuorum_protocol::record::{BatchView, DecompressLimit, RecordError, batches, find_record};
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp};
use kuorum_storage::{EndedTransaction, EpochEntry};
use tokio::time::Instant;

use super::{RemoteReader, Wanted};
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

/// How many downloads may be searched for a group's first unread record.
const MAX_UNREAD_SEARCHES: usize = 8;

type Found = Result<Option<FoundOffset>, ArchiveError>;

impl RemoteReader {
    /// Like [`Partition::list_offset`](kuorum_partition::Partition::list_offset), for the whole log.
    pub async fn list_offset(
        &self,
        hosted: &Arc<Hosted>,
        query: OffsetQuery,
        current_leader_epoch: Option<LeaderEpoch>,
        reader: Reader,
        deadline: Instant,
    ) -> Result<Option<FoundOffset>, ReadError> {
        let replica = Arc::clone(hosted);
        let look_up = move || {
            replica.with(|partition, fx| {
                let local = partition.list_offset(query, current_leader_epoch, reader, fx);
                local.map(|local| (local, partition.remote_part()))
            })
        };
        let (local, part) = match query {
            OffsetQuery::At(_) | OffsetQuery::MaxTimestamp => {
                hosted.disk_threads().run(look_up).await?
            }
            _ => look_up()?,
        };
        let remote = match (query, &part) {
            (OffsetQuery::At(time), Some(part)) => {
                let search = Box::pin(self.first_at(part, time));
                self.until(hosted, deadline, search).await?
            }
            (OffsetQuery::MaxTimestamp, Some(part)) => {
                let least = local.map_or(Timestamp(0), |it| it.timestamp);
                let search = Box::pin(self.highest(part, least));
                self.until(hosted, deadline, search).await?
            }
            _ => None,
        };
        Ok(remote.or(local))
    }

    /// Returns the offset of the first committed record at or after `time`.
    pub async fn offset_at(
        &self,
        hosted: &Arc<Hosted>,
        time: Timestamp,
        deadline: Instant,
    ) -> Result<Option<Offset>, ReadError> {
        let (query, isolation) = (OffsetQuery::At(time), Isolation::ReadUncommitted);
        let found = self.list_offset(
            hosted,
            query,
            None,
            Reader::Consumer { isolation },
            deadline,
        );
        Ok(found.await?.map(|it| it.offset))
    }

    /// Answers a consumer's OffsetForLeaderEpoch where [`RemotePart::hides_end_of`] the epoch.
    pub async fn epoch_end(
        &self,
        part: &RemotePart,
        epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), ArchiveError> {
        let manifest = self.objects.manifest(part).await?;
        let archived = manifest.epochs().iter().map(|it| EpochEntry {
            epoch: it.epoch,
            start: it.start,
        });
        Ok(part.epoch_end(archived, epoch))
    }

    /// Returns the offset and timestamp of the first record that a `read_committed` consumer at
    /// `from` gets from `part`. Without a timestamp, the offset is where the search ended.
    pub async fn first_unread(
        self: &Arc<Self>,
        hosted: &Hosted,
        part: &RemotePart,
        from: Offset,
    ) -> Result<(Offset, Option<Timestamp>), ArchiveError> {
        let load = || {
            let (reader, part) = (Arc::clone(self), part.clone());
            async move { reader.search_unread(&part, from).await }
        };
        let key = (hosted.key(), from, part.end);
        self.unread.get(&key, 1, load).await
    }

    async fn search_unread(
        &self,
        part: &RemotePart,
        mut from: Offset,
    ) -> Result<(Offset, Option<Timestamp>), ArchiveError> {
        let _permit = self.unread_searches.acquire().await;
        for _ in 0..MAX_UNREAD_SEARCHES {
            let wanted = Wanted {
                from,
                max_bytes: usize::MAX,
                at_least_one: true,
            };
            let read = self.read_spans(part, wanted).await?;
            let is_visible =
                |batch: &BatchView<'_>| !batch.is_control() && !is_aborted(batch, &read.aborted);
            match first_record(&read.batches, is_visible, |_, offset| offset >= from) {
                Ok(Some(found)) => return Ok((found.offset, found.timestamp.known())),
                Ok(None) => from = read.next,
                Err(_) => break,
            }
        }
        Ok((from, None))
    }

    /// Finds the first record of `part` whose timestamp is at least `time`.
    async fn first_at(&self, part: &RemotePart, time: Timestamp) -> Found {
        let (store, manifest) = (self.archive.store(), self.objects.manifest(part).await?);
        let mut from = part.start;
        while let Some(reference) = manifest.chunk_by_time(&store, from, time).await?
            && reference.start < part.end
        {
            let chunk = self.objects.open(&Arc::new(reference)).await?;
            for span in chunk.spans_from(from) {
                let mut blocks = chunk.blocks(span).iter();
                if !blocks.any(|it| it.max_timestamp >= time && it.start < part.end) {
                    continue;
                }
                let found = first_record(
                    &self.objects.span(&chunk, span).await?,
                    |batch| batch.max_timestamp() >= time,
                    |at, offset| at >= time && (from..part.end).contains(&offset),
                );
                if let Some(found) = found.map_err(|error| chunk.damaged(error.to_string()))? {
                    return Ok(Some(found));
                }
            }
            from = chunk.reference.end;
        }
        Ok(None)
    }

    /// Finds the first record with the highest timestamp in `part`, if that is at least `least`.
    async fn highest(&self, part: &RemotePart, least: Timestamp) -> Found {
        let most = self.objects.manifest(part).await?.max_timestamp();
        let (mut low, mut high) = (least.0.max(0), most.map_or(-1, |it| it.0));
        // The first probe succeeds, unless the manifest's highest timestamp is a deleted record's.
        let (mut probe, mut best) = (high, None);
        while low <= high {
            match self.first_at(part, Timestamp(probe)).await? {
                Some(found) if found.timestamp.0 >= high => return Ok(Some(found)),
                Some(found) => (low, best) = (found.timestamp.0 + 1, Some(found)),
                None => high = probe - 1,
            }
            probe = low.midpoint(high);
        }
        Ok(best)
    }
}

fn is_aborted(batch: &BatchView<'_>, aborted: &[EndedTransaction]) -> bool {
    let holds = |it: &EndedTransaction| {
        it.producer_id == batch.producer_id()
            && (it.first..it.marker).contains(&batch.base_offset())
    };
    batch.is_transactional() && aborted.iter().any(holds)
}

/// Finds the first record that `matches`, in the batches that are candidates.
fn first_record(
    bytes: &[u8],
    is_candidate: impl Fn(&BatchView<'_>) -> bool,
    matches: impl Fn(Timestamp, Offset) -> bool,
) -> Result<Option<FoundOffset>, RecordError> {
    for batch in batches(bytes).map_while(Result::ok) {
        let search = || find_record(&batch, DecompressLimit::CONSUMED, &matches);
        if is_candidate(&batch)
            && let Some((timestamp, offset)) = run_blocking(search)?
        {
            return Ok(Some(FoundOffset {
                timestamp,
                offset,
                leader_epoch: batch.leader_epoch(),
            }));
        }
    }
    Ok(None)
}
