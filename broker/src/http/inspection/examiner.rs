//! The part of a partition's scan that runs on the worker thread: it goes through the batches of
//! each read, and collects the matching records.
//!
//! Invariant: an offset leaves [`Examiner::rest`] exactly when it has been counted, so the work can
//! stop and resume after any record. It stops for its budget only after some progress.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kuorum_admin_api::{RecordTransaction, TopicRecord};
use kuorum_metadata::rpc::inspection::{RecordScan, ScannedPartition};
use kuorum_protocol::record::compression::decompress;
use kuorum_protocol::record::{BatchView, Codec, DecompressLimit, batches};
use kuorum_protocol::{Offset, PartitionIndex, ProducerId};

use super::matcher::{Matcher, Verdict};
use super::schemas::{Decoder, MissingSchema};
use super::stored;
use super::view::{self, Detail};

const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit::bytes(64 * 1024 * 1024);
const MAX_PAUSED_BYTES: usize = 8 * 1024 * 1024;
/// A batch with more records is examined in parts, to bound the memory for its list of records.
const PART_RECORDS: i32 = 256 * 1024;

/// The batches from one read of the log. Also holds the producer and offset range of each open or
/// aborted transaction that some of these batches may belong to.
pub(super) struct Chunk {
    pub batches: Bytes,
    pub uncommitted: Vec<(ProducerId, Range<Offset>, RecordTransaction)>,
}

impl Chunk {
    pub(super) fn batches(&self) -> impl Iterator<Item = BatchView<'_>> {
        batches(&self.batches).map_while(Result::ok)
    }

    fn transaction_of(&self, batch: &BatchView<'_>) -> Option<RecordTransaction> {
        batch.is_transactional().then(|| {
            let mut own = self
                .uncommitted
                .iter()
                .filter(|(id, ..)| *id == batch.producer_id());
            let found = own.find(|(_, offsets, _)| offsets.contains(&batch.base_offset()));
            found.map_or(RecordTransaction::Committed, |(.., state)| *state)
        })
    }
}

/// What one request may spend on one partition.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub scanned_bytes: u64,
    pub worker_time: Duration,
    pub response_bytes: usize,
    pub records: usize,
}

/// Why a chunk was not examined to its end.
pub(super) enum Stop {
    BudgetSpent,
    Needs(MissingSchema),
}

pub(super) struct Examiner {
    /// The offsets that are left to scan.
    pub rest: Range<Offset>,
    pub decoder: Decoder,
    newest_first: bool,
    detail: Detail,
    matcher: Matcher,
    budget: Budget,
    /// The current batch, saved while the scan waits for a schema from the registry. The tuple is
    /// `(offset, payload, may_contain_search_text)`.
    paused: Option<(Offset, Bytes, bool)>,
    found: ScannedPartition<TopicRecord>,
}

impl Examiner {
    pub(super) fn new(
        request: &RecordScan,
        partition: PartitionIndex,
        rest: Range<Offset>,
        detail: Detail,
        budget: Budget,
        decoder: Decoder,
    ) -> Self {
        Self {
            rest,
            decoder,
            newest_first: request.newest_first,
            detail,
            matcher: Matcher::new(request),
            budget,
            paused: None,
            found: ScannedPartition {
                partition,
                ..ScannedPartition::default()
            },
        }
    }

    pub(super) fn finish(self) -> ScannedPartition<TopicRecord> {
        let position = if self.newest_first {
            self.rest.end
        } else {
            self.rest.start
        };
        let has_undecoded = self.found.undecoded_records > 0;
        ScannedPartition {
            next: (!self.rest.is_empty()).then_some(position),
            undecoded_reason: self.matcher.undecoded_reason.filter(|_| has_undecoded),
            ..self.found
        }
    }

    /// Moves the scan's position past `offsets`.
    pub(super) fn pass(&mut self, offsets: Range<Offset>) {
        match self.newest_first {
            true => self.rest.end = self.rest.end.min(offsets.start),
            false => self.rest.start = self.rest.start.max(offsets.end),
        }
    }

    /// Examines a chunk that reaches the scan's position.
    pub(super) fn examine(&mut self, chunk: &Chunk) -> Result<(), Stop> {
        let deadline = Instant::now() + self.budget.worker_time;
        let mut batches: Vec<_> = chunk.batches().collect();
        if self.newest_first {
            batches.reverse();
        }
        let result = batches.iter().try_for_each(|batch| {
            while let Some(part) = self.next_part(batch) {
                if batch.is_control() || batch.max_timestamp() < *self.matcher.times.start() {
                    self.found.scanned_bytes += batch.size() as u64;
                } else {
                    self.examine_part(chunk, batch, &part, deadline)?;
                }
                self.pass(part);
                if self.found.scanned_bytes >= self.budget.scanned_bytes
                    || Instant::now() >= deadline
                {
                    return Err(Stop::BudgetSpent);
                }
            }
            Ok(())
        });
        self.budget.worker_time = deadline.saturating_duration_since(Instant::now());
        self.decoder.release();
        self.matcher.release();
        // Keep the decompressed batch only if it waits for a schema and fits into
        // `MAX_PAUSED_BYTES`, because many partitions can wait for schemas at once.
        let waits = matches!(result, Err(Stop::Needs(_)));
        self.paused
            .take_if(|(_, payload, _)| !waits || payload.len() > MAX_PAUSED_BYTES);
        result
    }

    fn next_part(&self, batch: &BatchView<'_>) -> Option<Range<Offset>> {
        let mut start = self.rest.start.max(batch.base_offset());
        let mut end = self.rest.end.min(batch.next_offset());
        if batch.record_count() > PART_RECORDS {
            match self.newest_first {
                true => start = start.max(end.plus(-i64::from(PART_RECORDS))),
                false => end = end.min(start.plus(i64::from(PART_RECORDS))),
            }
        }
        (start < end).then_some(start..end)
    }

    fn examine_part(
        &mut self,
        chunk: &Chunk,
        batch: &BatchView<'_>,
        part: &Range<Offset>,
        deadline: Instant,
    ) -> Result<(), Stop> {
        let began = Instant::now();
        let paused = self
            .paused
            .take()
            .filter(|(offset, ..)| *offset == batch.base_offset());
        let payload = match (&paused, batch.compression()) {
            (Some((_, payload, _)), _) => Some(payload.clone()),
            (None, Codec::None) => Some(chunk.batches.slice_ref(batch.payload())),
            (None, codec) => decompress(codec, batch.payload(), DECOMPRESS_LIMIT).ok(),
        };
        let records = payload
            .as_ref()
            .and_then(|it| stored::records(batch, it, part));
        let Some((payload, mut records)) = payload.as_ref().zip(records) else {
            self.found.skipped_batches += 1;
            self.pass(batch.base_offset()..batch.next_offset());
            return Ok(());
        };
        if self.newest_first {
            records.reverse();
        }
        let has_hit = paused.map_or_else(|| self.matcher.has_hit(payload), |(.., has_hit)| has_hit);
        self.paused = Some((batch.base_offset(), payload.clone(), has_hit));
        // Stopping inside a batch repeats the work above, so that may be only a third of the whole.
        let deadline = deadline.max(began + 3 * began.elapsed());
        for record in &records {
            let verdict = self.matcher.test(record, has_hit, &mut self.decoder);
            match verdict.map_err(Stop::Needs)? {
                Verdict::No => {}
                Verdict::Undecoded => self.found.undecoded_records += 1,
                Verdict::Yes => {
                    let shown = view::record(record, self.detail, &mut self.decoder)
                        .map_err(Stop::Needs)?;
                    let room = &mut self.budget.response_bytes;
                    *room = room.saturating_sub(view::size(&shown));
                    self.found.records.push(TopicRecord {
                        partition: self.found.partition,
                        leader_epoch: batch.leader_epoch().0,
                        producer_id: Some(batch.producer_id().0).filter(|id| *id >= 0),
                        transaction: chunk.transaction_of(batch),
                        ..shown
                    });
                }
            }
            self.found.scanned_records += 1;
            self.found.scanned_bytes += record.size as u64;
            self.pass(record.offset..record.offset.plus(1));
            if self.budget.response_bytes == 0
                || self.found.records.len() >= self.budget.records
                || (self.decoder.take_has_worked() && Instant::now() >= deadline)
            {
                return Err(Stop::BudgetSpent);
            }
        }
        Ok(())
    }
}
