//! Reads a partition's records forwards or backwards from an offset, optionally keeping only those
//! with a given key.
//!
//! Invariant: each request reads and returns a bounded number of bytes, and always makes progress.
//! A request that continues at the returned offset neither skips nor repeats a record.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use kuorum_metadata::rpc::inspection::{RecordScan, ScannedPartition};
use kuorum_protocol::record::{BatchView, DecompressLimit, RecordsReader, batches};
use kuorum_protocol::{Offset, PartitionIndex, ProducerId, Timestamp};
use tokio::time::Instant;

use super::batches::{ARCHIVE_TIMEOUT, read_at};
use super::view::{RecordView, Transaction};
use crate::api::services::BrokerServices;
use crate::replicas::archive::reader::CONCURRENT_READS;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

/// How many bytes of records one request examines, over all its partitions.
const SCAN_BYTES: usize = 16 * 1024 * 1024;
/// The approximate size limit of a response.
const RESPONSE_BYTES: usize = 2 * 1024 * 1024;
/// The size of one read from the log.
const READ_BYTES: usize = 64 * 1024;
/// The number of bytes that each record counts towards a request's limit on scanned bytes, in
/// addition to its real size. Even a tiny record takes time to decode.
const RECORD_COST: usize = 32;
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit::bytes(64 * 1024 * 1024);

/// Scans the requested partitions, leaving out those that cannot be read here.
pub(super) async fn partitions(
    services: &BrokerServices,
    request: &RecordScan,
) -> Vec<ScannedPartition<RecordView>> {
    let deadline = Instant::now() + ARCHIVE_TIMEOUT;
    let scan = |at: usize| async move {
        let (index, position) = request.partitions[at];
        let hosted = services.replicas.get(request.topic_id, index);
        let hosted = &hosted.filter(|hosted| !hosted.hangs())?;
        let (log, start) = locate(services, hosted, request, position, deadline).await?;
        let read = |from| read(services, hosted, from, deadline);
        Scan::new(request, index, read).run(log, start).await
    };
    // Only the waits overlap. Decoding stays on one thread.
    let scans = stream::iter(0..request.partitions.len()).map(scan);
    let found: Vec<_> = scans.buffered(CONCURRENT_READS).collect().await;
    found.into_iter().flatten().collect()
}

/// Returns the partition's readable offsets, from the log start to the high watermark, and the
/// offset at which the scan starts.
async fn locate(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    request: &RecordScan,
    position: Option<Offset>,
    deadline: Instant,
) -> Option<(Range<Offset>, Offset)> {
    let log = hosted.with(|partition, _| {
        partition
            .is_leader()
            .then(|| partition.log_start()..partition.high_watermark())
    })?;
    let start = match (position, request.timestamp) {
        (Some(position), _) => position,
        (None, Some(time)) => {
            // A backward scan returns the records before its start position. Add one millisecond,
            // so that it includes records with exactly the requested timestamp.
            let time = Timestamp(time.0.saturating_add(request.newest_first.into()));
            let found = services.remote.offset_at(hosted, time, deadline).await;
            found.ok()?.unwrap_or(log.end)
        }
        (None, None) if request.newest_first => log.end,
        (None, None) => log.start,
    };
    let start = start.min(log.end).max(log.start);
    Some((log, start))
}

/// The batches from one read of the log. Also holds the producer and offset range of each open or
/// aborted transaction that some of these batches may belong to.
#[derive(Default)]
struct Chunk {
    batches: Bytes,
    uncommitted: Vec<(ProducerId, Range<Offset>, Transaction)>,
}

/// Reads some batches, starting with the one that contains `from`.
async fn read(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    from: Offset,
    deadline: Instant,
) -> Option<Chunk> {
    // Listed before the read, so that a transaction that aborts meanwhile is in one of the lists.
    let mut uncommitted: Vec<_> = hosted.with(|partition, _| {
        let open = partition.log().producers().open_transactions();
        open.map(|(first, id, _)| (id, first..Offset(i64::MAX), Transaction::Open))
            .collect()
    });
    let (batches, aborted) = read_at(services, hosted, from, READ_BYTES, deadline).await?;
    let aborted = aborted.iter();
    uncommitted
        .extend(aborted.map(|it| (it.producer_id, it.first..it.marker, Transaction::Aborted)));
    Some(Chunk {
        batches,
        uncommitted,
    })
}

impl Chunk {
    fn transaction_of(&self, batch: &BatchView<'_>) -> Option<Transaction> {
        batch.is_transactional().then(|| {
            let mut own = self
                .uncommitted
                .iter()
                .filter(|(id, ..)| *id == batch.producer_id());
            let found = own.find(|(_, offsets, _)| offsets.contains(&batch.base_offset()));
            found.map_or(Transaction::Committed, |(.., state)| *state)
        })
    }
}

/// The scan of one partition. `read` returns `None` if the log cannot be read.
struct Scan<'a, R> {
    request: &'a RecordScan,
    read: R,
    /// How many more bytes of this partition the scan may examine. It starts as the partition's
    /// share of [`SCAN_BYTES`].
    unscanned: usize,
    /// How many more bytes of this partition's records fit in the response. It starts as the
    /// partition's share of [`RESPONSE_BYTES`].
    room: usize,
    found: ScannedPartition<RecordView>,
}

impl<'a, R: FnMut(Offset) -> F, F: Future<Output = Option<Chunk>>> Scan<'a, R> {
    fn new(request: &'a RecordScan, partition: PartitionIndex, read: R) -> Self {
        let shares = request.partitions.len().max(1);
        Self {
            request,
            read,
            unscanned: SCAN_BYTES / shares,
            room: RESPONSE_BYTES / shares,
            found: ScannedPartition {
                partition,
                records: Vec::new(),
                next: None,
                scanned_records: 0,
                skipped_batches: 0,
            },
        }
    }

    async fn run(
        mut self,
        log: Range<Offset>,
        start: Offset,
    ) -> Option<ScannedPartition<RecordView>> {
        self.found.next = match self.request.newest_first {
            true => Some(self.backwards(log.start..start).await?).filter(|next| *next > log.start),
            false => Some(self.forwards(start..log.end).await?).filter(|next| *next < log.end),
        };
        Some(self.found)
    }

    /// Scans `rest` from oldest to newest, and returns the position at which to continue.
    async fn forwards(&mut self, mut rest: Range<Offset>) -> Option<Offset> {
        while !rest.is_empty() && self.unscanned > 0 {
            let (mut matches, limit) = (Vec::new(), self.request.limit);
            let chunk = (self.read)(rest.start).await?;
            let matched = |record| {
                if matches.len() < limit {
                    matches.push(record);
                }
            };
            let covered = run_blocking(|| self.examine(&chunk, &rest, rest.start, matched));
            for record in matches {
                let after = Offset(record.offset.0 + 1);
                if !self.keep(record) {
                    return Some(after);
                }
            }
            rest.start = covered.end;
        }
        Some(rest.start)
    }

    /// Scans `rest` from newest to oldest, and returns the position at which to continue. A log can
    /// only be read forwards, so this reads ever larger windows, each of which ends where the
    /// previous one began.
    async fn backwards(&mut self, mut rest: Range<Offset>) -> Option<Offset> {
        let mut width = 1;
        while !rest.is_empty() {
            let mut window = Offset(rest.end.0.saturating_sub(width)).max(rest.start)..rest.end;
            let (mut newest, limit) = (VecDeque::new(), self.request.limit);
            // The first batch that is read may begin before the offset range being scanned. Examine
            // all of its records now, so that the scan of the preceding range does not have to
            // decode the batch again.
            let (mut lowest, mut start) = (rest.start, window.start);
            while !window.is_empty() {
                if self.unscanned == 0 {
                    return Some(rest.end);
                }
                let chunk = (self.read)(window.start).await?;
                let matched = |record| {
                    if newest.len() == limit {
                        newest.pop_front();
                    }
                    newest.push_back(record);
                };
                let covered = run_blocking(|| self.examine(&chunk, &window, lowest, matched));
                start = start.min(covered.start).max(rest.start);
                (window.start, lowest) = (covered.end, covered.end);
            }
            for record in newest.into_iter().rev() {
                let before = record.offset;
                if !self.keep(record) {
                    return Some(before);
                }
            }
            rest.end = start;
            width = width.saturating_mul(2);
        }
        Some(rest.end)
    }

    /// Adds a record to the result, and returns whether there is room for more.
    fn keep(&mut self, record: RecordView) -> bool {
        self.room = self.room.saturating_sub(record.size());
        self.found.records.push(record);
        self.room > 0 && self.found.records.len() < self.request.limit
    }

    /// Calls `matched` with each matching record of `chunk` from offset `lowest` to the end of
    /// `wanted`. Returns the offset range of the batches that were examined.
    fn examine(
        &mut self,
        chunk: &Chunk,
        wanted: &Range<Offset>,
        lowest: Offset,
        mut matched: impl FnMut(RecordView),
    ) -> Range<Offset> {
        let mut covered = wanted.start..wanted.start;
        for batch in batches(&chunk.batches).filter_map(Result::ok) {
            if batch.base_offset() >= wanted.end || (self.unscanned == 0 && !covered.is_empty()) {
                break;
            }
            covered = covered.start.min(batch.base_offset())..batch.next_offset();
            self.unscanned = self.unscanned.saturating_sub(batch.size());
            let transaction = chunk.transaction_of(&batch);
            if !batch.is_control()
                && self
                    .decode(&batch, &(lowest..wanted.end), transaction, &mut matched)
                    .is_none()
            {
                self.found.skipped_batches += 1;
                // Use up the partition's byte limit, so that this request stops scanning it. The
                // failed decoding may have been expensive, because the batch may have been
                // decompressed up to the size limit.
                self.unscanned = 0;
            }
        }
        // If the read returned no batch, compaction has removed all records in the rest of the
        // range, so the whole range counts as examined.
        if covered.end > wanted.start {
            covered
        } else {
            wanted.clone()
        }
    }

    /// Decodes a batch, and calls `matched` with each record that is in `offsets` and has the
    /// requested key, if one was requested. Returns `None` if the batch cannot be decoded.
    fn decode(
        &mut self,
        batch: &BatchView<'_>,
        offsets: &Range<Offset>,
        transaction: Option<Transaction>,
        matched: &mut impl FnMut(RecordView),
    ) -> Option<()> {
        let key = self.request.key.as_deref();
        for record in RecordsReader::copying(batch, DECOMPRESS_LIMIT).ok()? {
            let record = record.ok()?;
            let size = record.value.as_ref().map_or(0, Bytes::len);
            self.unscanned = self.unscanned.saturating_sub(size + RECORD_COST);
            if offsets.contains(&record.offset) {
                self.found.scanned_records += 1;
                if key.is_none() || key == record.key.as_deref() {
                    matched(RecordView::new(
                        self.found.partition,
                        batch,
                        &record,
                        transaction,
                    ));
                }
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec};
    use kuorum_protocol::{ProducerEpoch, Sequence};

    use super::*;

    /// Builds a batch of producer 7. A record's key is its offset modulo 3.
    fn batch(offsets: Range<i64>, is_transactional: bool) -> Bytes {
        let mut builder =
            BatchBuilder::new(Codec::None).producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
        if is_transactional {
            builder = builder.transactional();
        }
        for offset in offsets.clone() {
            builder.append(
                Timestamp(offset),
                Some(&[(offset % 3) as u8]),
                Some(b"value"),
                &[],
            );
        }
        let mut bytes = builder.build().to_vec();
        BatchMut::parse(&mut bytes)
            .unwrap()
            .set_base_offset(Offset(offsets.start));
        bytes.into()
    }

    /// Returns the two batches from `from` on, like a read with a size limit.
    fn chunk(log: &[Bytes], from: Offset) -> Chunk {
        let rest = log
            .iter()
            .filter(|it| BatchView::parse(it).unwrap().next_offset() > from);
        Chunk {
            batches: rest.take(2).flat_map(|it| it.iter().copied()).collect(),
            uncommitted: vec![
                (ProducerId(8), Offset(0)..Offset(9), Transaction::Aborted),
                (ProducerId(7), Offset(2)..Offset(3), Transaction::Aborted),
                (
                    ProducerId(7),
                    Offset(3)..Offset(i64::MAX),
                    Transaction::Open,
                ),
            ],
        }
    }

    #[tokio::test]
    async fn pages_cover_every_record_once_in_either_direction() {
        // The log starts inside its first batch, and compaction has left gaps.
        let ranges = [0..5, 5..6, 6..20, 100..101, 101..104, 104..105, 900..930];
        let log = ranges.clone().map(|offsets| batch(offsets, false));
        let readable = Offset(2)..Offset(1_000);
        for (newest_first, key) in [
            (false, None),
            (true, None),
            (false, Some(1)),
            (true, Some(1)),
        ] {
            let mut expected: Vec<i64> = ranges.iter().cloned().flatten().collect();
            expected.retain(|offset| {
                *offset >= 2 && key.is_none_or(|key| offset % 3 == i64::from(key))
            });
            if newest_first {
                expected.reverse();
            }
            for (limit, budget) in [
                (1, SCAN_BYTES),
                (4, SCAN_BYTES),
                (500, SCAN_BYTES),
                (500, 1),
                (3, 700),
            ] {
                let request = RecordScan {
                    newest_first,
                    key: key.map(|key: u8| vec![key]),
                    limit,
                    ..RecordScan::default()
                };
                let mut next = Some(if newest_first {
                    readable.end
                } else {
                    readable.start
                });
                let mut found = Vec::new();
                while let Some(start) = next {
                    let mut scan = Scan::new(&request, 0, |from| ready(Some(chunk(&log, from))));
                    scan.unscanned = budget;
                    let page = scan.run(readable.clone(), start).await.unwrap();
                    assert!(page.records.len() <= limit && page.next != next);
                    assert!(
                        budget > 1 || page.scanned_records <= 30,
                        "the scan is bounded"
                    );
                    found.extend(page.records.iter().map(|record| record.offset.0));
                    next = page.next;
                }
                assert_eq!(found, expected, "{request:?} {budget}");
            }
        }
    }

    #[tokio::test]
    async fn records_are_marked_with_the_state_of_their_transaction() {
        let log = [
            batch(0..1, false),
            batch(1..2, true),
            batch(2..3, true),
            batch(3..4, true),
        ];
        let request = RecordScan {
            limit: 10,
            ..RecordScan::default()
        };
        let scan = Scan::new(&request, 0, |from| ready(Some(chunk(&log, from))));
        let records = scan
            .run(Offset(0)..Offset(4), Offset(0))
            .await
            .unwrap()
            .records;
        let states: Vec<_> = records.iter().map(|record| record.transaction).collect();
        assert_eq!(
            states,
            [
                None,
                Some(Transaction::Committed),
                Some(Transaction::Aborted),
                Some(Transaction::Open)
            ]
        );
    }
}
