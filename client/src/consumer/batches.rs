//! Decoding of fetched batches into consumer records. Does no I/O.
//!
//! Control records and aborted records are skipped, but the position still advances past them.
//! Batches are decompressed lazily, one at a time.

use std::collections::BTreeSet;
use std::fmt;
use std::iter::Peekable;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kuorum_protocol::messages::fetch::{AbortedTransaction, PartitionData};
use kuorum_protocol::record::{
    BatchError, BatchView, ControlType, DecompressLimit, RecordError, RecordsReader,
};
use kuorum_protocol::{LeaderEpoch, TopicId};

use super::{ConsumerRecord, TopicPartition};
use crate::error::{ConsumeError, corrupt};

/// The records of one poll, limited by count and size. The record that crosses the size limit is
/// included.
pub(super) struct PollBatch {
    pub(super) records: Vec<ConsumerRecord>,
    pub(super) bytes: usize,
    max_records: usize,
    max_bytes: usize,
}

impl PollBatch {
    pub(super) fn new(max_records: usize, max_bytes: usize) -> Self {
        Self {
            records: Vec::new(),
            bytes: 0,
            max_records: max_records.max(1),
            max_bytes: max_bytes.max(1),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.records.len() >= self.max_records || self.bytes >= self.max_bytes
    }

    /// Reserves capacity for a batch's records. The record count is untrusted, so the batch size
    /// caps it.
    fn reserve(&mut self, batch: &BatchView<'_>) {
        let claimed = usize::try_from(batch.record_count()).unwrap_or(0);
        let count = claimed.min(batch.size() / size_of::<ConsumerRecord>());
        self.records
            .reserve(count.min(self.max_records - self.records.len()));
    }

    fn push(&mut self, record: ConsumerRecord) {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = record.headers.iter();
        let headers = headers.map(|header| size_of_val(header) + header.0.len() + len(&header.1));
        self.bytes += len(&record.key) + len(&record.value) + headers.sum::<usize>();
        self.records.push(record);
    }
}

/// The unconsumed part of one partition's fetch response.
pub(super) struct Fetched {
    /// The remaining data, from the start of the current batch.
    bytes: Bytes,
    /// The reader for the remaining records of the current batch, if that batch is partly consumed.
    reader: Option<Peekable<RecordsReader>>,
    aborted: Aborted,
    check_crcs: bool,
    is_first: bool,
    /// Whether `bytes` is still a slice of the whole fetch response's buffer rather than a copy. A
    /// slice keeps that entire buffer from being freed.
    is_shared: bool,
    /// The offset of the next record to return.
    pub(super) next: i64,
    /// The leader epoch of the record just before offset `next`. It is `None` as long as `next` is
    /// still the offset at which this response was fetched.
    pub(super) epoch: Option<LeaderEpoch>,
}

impl fmt::Debug for Fetched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes from offset {}", self.bytes.len(), self.next)
    }
}

impl Fetched {
    /// Wraps the batches fetched at offset `from`, or returns `None` if there are none. The first
    /// batch may start before `from`.
    pub(super) fn new(
        from: i64,
        data: &PartitionData,
        committed: bool,
        check_crcs: bool,
    ) -> Option<Self> {
        let aborted = data.aborted_transactions.as_deref().unwrap_or_default();
        Some(Self {
            bytes: data.records.clone().filter(|bytes| !bytes.is_empty())?,
            reader: None,
            aborted: Aborted::new(if committed { aborted } else { &[] }),
            check_crcs,
            is_first: true,
            is_shared: true,
            next: from,
            epoch: None,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns whether a batch is partly consumed, and so may be held in decompressed form.
    pub(super) fn is_open(&self) -> bool {
        self.reader.is_some()
    }

    /// Reduces the memory held for a paused partition. Drops the decompressed batch, and copies the
    /// partition's bytes out of the shared response buffer so that the buffer can be freed.
    pub(super) fn shrink(&mut self) {
        self.reader = None;
        if std::mem::take(&mut self.is_shared) {
            self.bytes = Bytes::copy_from_slice(&self.bytes);
        }
    }

    /// Moves records into `out` until it is full. Records before a corrupt batch are still
    /// delivered.
    pub(super) fn read(
        &mut self,
        at: &TopicPartition,
        topic_id: TopicId,
        out: &mut PollBatch,
    ) -> Result<(), ConsumeError> {
        let fail = |offset, error: RecordError| corrupt(&at.topic, at.partition, offset, &error);
        while !self.is_empty() {
            let bytes = self.bytes.clone();
            let batch = match BatchView::parse(&bytes) {
                Ok(batch) => batch,
                // A broker may cut off the last batch at the requested size limit.
                Err(BatchError::Truncated { .. }) if !self.is_first => {
                    self.bytes.clear();
                    break;
                }
                Err(error) => return Err(fail(self.next, error.into())),
            };
            if batch.next_offset().0 > self.next {
                if self.check_crcs && self.reader.is_none() && !batch.crc_is_valid() {
                    return Err(ConsumeError::Corrupt {
                        topic: at.topic.to_string(),
                        partition: at.partition,
                        offset: self.next,
                        reason: "the CRC of a batch does not match".to_owned(),
                    });
                }
                let is_read = self.read_batch(at, topic_id, &batch, out);
                if !is_read.map_err(|error| fail(self.next, error))? {
                    break;
                }
                self.next = self.next.max(batch.next_offset().0);
                self.epoch = Some(batch.leader_epoch());
            }
            self.bytes.advance(batch.size());
            self.reader = None;
            self.is_first = false;
        }
        Ok(())
    }

    /// Reads records from one batch. Returns `true` if the batch is fully consumed.
    fn read_batch(
        &mut self,
        at: &TopicPartition,
        topic_id: TopicId,
        batch: &BatchView<'_>,
        out: &mut PollBatch,
    ) -> Result<bool, RecordError> {
        let open = || RecordsReader::new(&self.bytes, DecompressLimit::CONSUMED);
        if batch.is_control() {
            let marker = open()?.next().transpose()?;
            let kind = marker.as_ref().and_then(ControlType::from_record);
            self.aborted.on_marker(batch, kind);
            return Ok(true);
        }
        if self.aborted.hides(batch) {
            return Ok(true);
        }
        let reader = match &mut self.reader {
            Some(reader) => reader,
            None if out.is_full() => return Ok(false),
            None => self.reader.insert(open()?.peekable()),
        };
        out.reserve(batch);
        let leader_epoch = batch.leader_epoch();
        while !out.is_full()
            && let Some(record) = reader.next().transpose()?
        {
            if record.offset.0 >= self.next {
                self.next = record.offset.0.saturating_add(1);
                self.epoch = Some(leader_epoch);
                out.push(ConsumerRecord {
                    topic: Arc::clone(&at.topic),
                    topic_id,
                    partition: at.partition,
                    offset: record.offset.0,
                    timestamp: record.timestamp.0,
                    leader_epoch,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                });
            }
        }
        Ok(reader.peek().is_none())
    }
}

/// Tracks which producers are inside an aborted transaction at the current batch.
struct Aborted {
    /// The aborted transactions whose first offset the consumer has not reached yet, sorted by
    /// descending first offset.
    ahead: Vec<AbortedTransaction>,
    producers: BTreeSet<i64>,
}

impl Aborted {
    fn new(transactions: &[AbortedTransaction]) -> Self {
        let mut ahead = transactions.to_vec();
        ahead.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self {
            ahead,
            producers: BTreeSet::new(),
        }
    }

    fn advance(&mut self, batch: &BatchView<'_>) {
        while let Some(next) = self
            .ahead
            .pop_if(|t| t.first_offset <= batch.last_offset().0)
        {
            self.producers.insert(next.producer_id);
        }
    }

    fn hides(&mut self, batch: &BatchView<'_>) -> bool {
        self.advance(batch);
        batch.is_transactional() && self.producers.contains(&batch.producer_id().0)
    }

    fn on_marker(&mut self, batch: &BatchView<'_>, kind: Option<ControlType>) {
        self.advance(batch);
        if kind == Some(ControlType::Abort) {
            self.producers.remove(&batch.producer_id().0);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec, end_marker};
    use kuorum_protocol::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

    use super::*;

    /// Builds a batch of `count` records that starts at `offset`. The batch is transactional unless
    /// `producer` is −1.
    fn batch(offset: i64, count: i64, producer: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(if count > 2 { Codec::Lz4 } else { Codec::None });
        if producer >= 0 {
            builder = builder
                .producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
                .transactional();
        }
        for n in 0..count {
            let value = (offset + n).to_string();
            builder.append(Timestamp(n), None, Some(value.as_bytes()), &[]);
        }
        placed(offset, &builder.build())
    }

    fn marker(offset: i64, producer: i64, kind: ControlType) -> Vec<u8> {
        let bytes = end_marker(
            kind,
            ProducerId(producer),
            ProducerEpoch(0),
            0,
            Timestamp(0),
        );
        placed(offset, &bytes)
    }

    /// Builds a batch whose last records, or all records, were removed by compaction.
    fn compacted(mut batch: Vec<u8>, last_offset_delta: i32, is_empty: bool) -> Vec<u8> {
        batch[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        if is_empty {
            batch.truncate(61);
            batch[8..12].copy_from_slice(&49_i32.to_be_bytes());
            batch[57..].fill(0);
        }
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch
    }

    fn placed(offset: i64, bytes: &Bytes) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        let mut batch = BatchMut::parse(&mut bytes).unwrap();
        batch.set_base_offset(Offset(offset));
        batch.set_leader_epoch(LeaderEpoch(3));
        bytes
    }

    fn fetched(from: i64, bytes: &[u8], aborted: &[(i64, i64)]) -> Fetched {
        let aborted = aborted
            .iter()
            .map(|&(producer_id, first_offset)| AbortedTransaction {
                producer_id,
                first_offset,
            })
            .collect();
        let data = PartitionData {
            records: Some(Bytes::copy_from_slice(bytes)),
            aborted_transactions: Some(aborted),
            ..PartitionData::default()
        };
        Fetched::new(from, &data, true, true).unwrap()
    }

    /// Runs one poll, and returns the offsets of its records.
    fn poll(fetched: &mut Fetched, mut out: PollBatch) -> Result<Vec<i64>, ConsumeError> {
        fetched.read(&TopicPartition::new("t", 0), TopicId::ZERO, &mut out)?;
        for record in &out.records {
            assert_eq!(record.value.clone().unwrap(), record.offset.to_string());
        }
        Ok(out.records.iter().map(|record| record.offset).collect())
    }

    #[test]
    fn records_come_in_order_and_the_position_moves_past_what_is_hidden() {
        let commit = ControlType::Commit;
        let abort = ControlType::Abort;
        let plain = [batch(10, 3, -1), batch(13, 2, -1)].concat();
        let mixed = [
            batch(0, 2, 7),
            batch(2, 1, 8),
            marker(3, 7, abort),
            batch(4, 1, 7),
            marker(5, 8, commit),
            marker(6, 7, commit),
        ]
        .concat();
        let cut = &plain[..plain.len() - 1];
        let gaps = [
            compacted(batch(5, 1, -1), 3, false),
            compacted(batch(20, 1, 7), 4, true),
            compacted(marker(25, 7, commit), 0, true),
            batch(40, 1, -1),
            compacted(batch(50, 1, -1), 9, true),
        ]
        .concat();
        // (fetch offset, fetched bytes, aborted transactions as producer id and first offset,
        // expected record offsets, expected next position)
        type Row<'a> = (i64, &'a [u8], &'a [(i64, i64)], &'a [i64], i64);
        let rows: [Row<'_>; 11] = [
            (0, &gaps, &[], &[5, 40], 60),
            (7, &gaps, &[], &[40], 60),
            (8, &gaps[..gaps.len() - 70], &[], &[], 26),
            (10, &plain, &[], &[10, 11, 12, 13, 14], 15),
            (11, &plain, &[], &[11, 12, 13, 14], 15),
            (14, &plain, &[], &[14], 15),
            (10, cut, &[], &[10, 11, 12], 13),
            (0, &mixed, &[(7, 0)], &[2, 4], 7),
            (0, &mixed, &[], &[0, 1, 2, 4], 7),
            (3, &mixed, &[(7, 0)], &[4], 7),
            (5, &mixed, &[], &[], 7),
        ];
        for (index, (from, bytes, aborted, offsets, next)) in rows.into_iter().enumerate() {
            for (max_records, pauses) in [(1, false), (1, true), (2, true), (500, false)] {
                let mut fetched = fetched(from, bytes, aborted);
                let mut found = Vec::new();
                while !fetched.is_empty() {
                    found.extend(poll(&mut fetched, PollBatch::new(max_records, 1000)).unwrap());
                    assert_eq!(fetched.epoch, Some(LeaderEpoch(3)));
                    if pauses {
                        fetched.shrink();
                    }
                }
                assert_eq!((&*found, fetched.next), (offsets, next), "row {index}");
            }
        }
    }

    #[test]
    fn only_batches_that_fit_in_a_poll_are_decoded() {
        let mut fetched = fetched(10, &[batch(10, 3, -1), batch(13, 3, -1)].concat(), &[]);
        // (the poll's byte limit, expected offsets, whether a batch is left partly read). Each
        // record's value is two bytes long.
        let rows: [(usize, &[i64], bool); 3] =
            [(3, &[10, 11], true), (0, &[12], false), (2, &[13], true)];
        for (max_bytes, offsets, is_open) in rows {
            let found = poll(&mut fetched, PollBatch::new(500, max_bytes)).unwrap();
            assert_eq!((&*found, fetched.reader.is_some()), (offsets, is_open));
        }
        let response = fetched.bytes.clone();
        fetched.shrink();
        assert!(response.is_unique() && fetched.reader.is_none());
    }

    #[test]
    fn damage_is_an_error() {
        let mut flipped = batch(0, 2, -1);
        *flipped.last_mut().unwrap() ^= 1;
        let whole = batch(0, 2, -1);
        for bytes in [
            &flipped[..],
            &whole[..whole.len() - 1],
            b"nonsense that is no batch",
        ] {
            assert!(matches!(
                poll(&mut fetched(0, bytes, &[]), PollBatch::new(500, 1000)),
                Err(ConsumeError::Corrupt { .. })
            ));
        }
    }
}
