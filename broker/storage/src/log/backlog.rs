//! Counts the records that a consumer has yet to read, using batch headers. Transaction markers,
//! records of aborted transactions and records removed by compaction are not counted.
//!
//! Counting proceeds in steps of bounded size without the log's lock, and starts over when the log
//! is truncated or compacted.

use std::cell::Cell;
use std::collections::BTreeMap;

use kuorum_protocol::record::{BatchView, DecompressLimit, find_record};
use kuorum_protocol::{Offset, Timestamp};

use super::Log;
use crate::disk::dir::{Dir, DirFile};
use crate::log::read_plan::PlannedSegment;
use crate::segment::SegmentError;
use crate::segment::aborted_index::{IndexExtent, aborted_between};
use crate::segment::scan::{BatchHeader, Scan, Step};

/// The most segments that one step may scan.
const MAX_SEGMENTS: usize = 64;
/// If a consumer's position is inside a batch of up to this many bytes, the batch is read to get
/// the exact timestamp of the record there. For a larger batch, its header's timestamp is used.
const SMALL_BATCH: u64 = 64 * 1024;

/// A count of the records from a consumer's position on. The count proceeds in steps, so it may be
/// incomplete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    origin: Origin,
    counted_to: Offset,
    records: i64,
    first_timestamp: Option<Timestamp>,
}

/// The state of the log when the count of a consumer's unread records began. If it changes, as it
/// does on truncation or compaction, the count must start over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Origin {
    from: Offset,
    history: u64,
    cleaned: Offset,
    /// The size in bytes of the log's compacted part. It is needed to detect a compaction that only
    /// removes tombstones, which changes none of the other fields.
    compacted_bytes: u64,
}

impl Backlog {
    /// Returns whether all of the consumer's unread records below offset `until` have been counted.
    #[must_use]
    pub fn is_complete(&self, until: Offset) -> bool {
        self.counted_to >= until
    }

    /// Returns the number of records below `until`. Each offset not yet examined counts as one
    /// record.
    #[must_use]
    pub fn records(&self, until: Offset) -> i64 {
        self.records + (until.0 - self.counted_to.0).max(0)
    }

    /// Returns the timestamp of the consumer's first unread record, or `None` if counting has not
    /// found one yet. If the consumer's position is inside a large batch, this is the timestamp of
    /// the batch's first record instead.
    #[must_use]
    pub fn first_timestamp(&self) -> Option<Timestamp> {
        self.first_timestamp
    }

    /// Adds a batch's records to the count of the consumer's unread records. The batch must not be
    /// aborted. If it begins before the consumer's position, the records before that position are
    /// not counted.
    fn add(&mut self, log: &impl DirFile, header: &BatchHeader) -> Result<(), SegmentError> {
        let batch = header.view();
        let count = i64::from(batch.record_count());
        if self.records > 0 {
            self.records += count;
            return Ok(());
        }
        let skipped = (self.origin.from.0 - batch.base_offset().0).max(0);
        // If compaction has rewritten the batch, its header no longer tells which offsets hold
        // records or what the first timestamp is, so the records must be read.
        let is_compacted =
            count <= i64::from(batch.last_offset_delta()) || batch.has_delete_horizon();
        let (count, timestamp) = if is_compacted || (skipped > 0 && header.size <= SMALL_BATCH) {
            records_from(log, header, self.origin.from)?
        } else if batch.is_log_append_time() {
            (count - skipped, batch.max_timestamp())
        } else {
            (count - skipped, batch.base_timestamp())
        };
        (self.records, self.first_timestamp) = (count, timestamp.known());
        Ok(())
    }
}

/// Returns the number of records in a batch at or after `from`, and the timestamp of the first.
fn records_from(
    log: &impl DirFile,
    header: &BatchHeader,
    from: Offset,
) -> Result<(i64, Timestamp), SegmentError> {
    let corrupt = || SegmentError::Corrupt(from);
    let bytes = log.read_up_to(header.size as usize, header.position)?;
    let batch = BatchView::parse(&bytes).map_err(|_| corrupt())?;
    let skipped = Cell::new(0);
    let first = find_record(&batch, DecompressLimit::CONSUMED, |_, offset| {
        skipped.set(skipped.get() + i64::from(offset < from));
        offset >= from
    });
    let timestamp = first
        .map_err(|_| corrupt())?
        .map(|(timestamp, _)| timestamp);
    let count = i64::from(batch.record_count()) - skipped.get();
    Ok((count, timestamp.unwrap_or(Timestamp::NONE)))
}

impl<D: Dir> Log<D> {
    /// Returns the count of unread records for a consumer at offset `position`. Reuses `known`, an
    /// earlier and possibly incomplete count, if it is still valid. Otherwise starts a new count.
    /// Does no I/O.
    pub fn backlog(&self, position: Offset, known: Option<Backlog>) -> Backlog {
        let from = position.max(self.start.at);
        let cleaned = self.cleaned.max(from);
        let segments = self.segments.from(from).iter();
        let compacted = segments.take_while(|segment| from.max(segment.base) < cleaned);
        let origin = Origin {
            from,
            history: self.history,
            cleaned,
            compacted_bytes: compacted.map(|segment| segment.size).sum(),
        };
        let fresh = Backlog {
            origin,
            counted_to: from,
            records: 0,
            first_timestamp: None,
        };
        known.filter(|it| it.origin == origin).unwrap_or(fresh)
    }

    /// Plans the next step of counting a consumer's unread records up to offset `until`, which must
    /// not exceed the last stable offset. Does no I/O. Returns `None` if the log has failed.
    pub fn plan_count(&self, backlog: Backlog, until: Offset) -> Option<BacklogScan<D>> {
        self.usable().ok()?;
        let backlog = self.backlog(backlog.origin.from, Some(backlog));
        let from = backlog.counted_to;
        let segments = self.segments.from(from).iter().take(MAX_SEGMENTS);
        let segments = segments.map(|segment| PlannedSegment::new(segment, from).ok());
        Some(BacklogScan {
            backlog,
            until,
            segments: segments.collect::<Option<_>>()?,
            aborted: self.aborted.extents(from, until),
        })
    }
}

/// Batches with the files that hold them.
type Headers<'a, F> = Vec<(&'a F, BatchHeader)>;

/// One step of counting a consumer's unread records, which runs without the log's lock.
#[derive(Debug)]
pub struct BacklogScan<D: Dir> {
    backlog: Backlog,
    until: Offset,
    segments: Vec<PlannedSegment<D>>,
    aborted: Vec<IndexExtent>,
}

impl<D: Dir> BacklogScan<D> {
    /// Counts records until `goes_on`, which is called with the number of batches examined so far,
    /// returns false. May block on the disk. Returns `None` if the files cannot be read. Corruption
    /// is not reported here, but by the fetches that reach it.
    pub fn run(self, goes_on: impl FnMut(usize) -> bool) -> Option<Backlog> {
        let mut backlog = self.backlog;
        let (batches, reached) = self.headers(goes_on).ok()?;
        let aborted = aborted_between(&self.aborted, backlog.counted_to, reached);
        let aborted: BTreeMap<_, _> = aborted
            .iter()
            .map(|it| ((it.producer_id, it.marker), it.first))
            .collect();
        for (log, header) in batches {
            let batch = header.view();
            let (producer, offset) = (batch.producer_id(), batch.base_offset());
            let mut later_aborts = aborted.range((producer, offset)..=(producer, Offset(i64::MAX)));
            let is_aborted = batch.is_transactional()
                && later_aborts
                    .next()
                    .is_some_and(|(_, first)| *first <= offset);
            if !is_aborted && !batch.is_control() && batch.record_count() > 0 {
                backlog.add(log, &header).ok()?;
            }
        }
        backlog.counted_to = reached;
        Some(backlog)
    }

    /// Returns the next batch headers and the offset after them.
    fn headers(
        &self,
        mut goes_on: impl FnMut(usize) -> bool,
    ) -> Result<(Headers<'_, D::File>, Offset), SegmentError> {
        let (mut batches, mut reached) = (Vec::new(), self.backlog.counted_to);
        for PlannedSegment { extent, log, index } in &self.segments {
            let Some(first) = extent.find(&**log, &**index, reached)? else {
                continue;
            };
            let mut scan = Scan::new(&**log, first.position + first.size, extent.size);
            let mut step = Step::Batch(first);
            while let Step::Batch(header) = step {
                if reached >= self.until || !goes_on(batches.len()) {
                    return Ok((batches, reached));
                }
                reached = header.view().next_offset();
                batches.push((&**log, header));
                step = scan.next_header()?;
            }
            if reached != extent.next {
                return Err(SegmentError::Corrupt(reached));
            }
        }
        Ok((batches, reached))
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, Codec, TransactionEnd};
    use kuorum_protocol::{LeaderEpoch, Now, ProducerEpoch, ProducerId, Sequence};

    use super::*;
    use crate::disk::sim_dir::SimDir;
    use crate::{CheckpointedState, LogConfig};

    const EPOCH: LeaderEpoch = LeaderEpoch(0);

    fn open() -> Log<SimDir> {
        let config = LogConfig {
            segment_bytes: 300,
            compact: true,
            min_dirty_ppm: 0,
            ..LogConfig::default()
        };
        let dir = SimDir::new(1).subdirectory("t-0");
        let opened = Log::open(dir, config, CheckpointedState::default(), Now::default());
        opened.unwrap().0
    }

    /// A batch with a record for each letter of `keys`. A record's timestamp is its offset.
    fn write(log: &mut Log<SimDir>, keys: &str, producer: Option<i64>) {
        let mut batch = BatchBuilder::new(Codec::None);
        for (offset, key) in (log.end_offset().0..).zip(keys.bytes()) {
            batch.append(Timestamp(offset), Some(&[key]), Some(&[7; 30]), &[]);
        }
        if let Some(id) = producer.map(ProducerId) {
            let last = log.producers().get(id).and_then(|it| it.last_sequence());
            let sequence = last.map_or(Sequence(0), |last| last.plus(1));
            batch = batch
                .producer(id, ProducerEpoch(0), sequence)
                .transactional();
        }
        let mut bytes = batch.build().to_vec();
        log.append_as_leader(&mut bytes, EPOCH, Now::default())
            .unwrap();
    }

    fn end(log: &mut Log<SimDir>, producer: i64, committed: bool) {
        let end = TransactionEnd {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            committed,
            coordinator_epoch: 0,
            transaction_version: 1,
        };
        log.end_transaction(&end, EPOCH, Now::default()).unwrap();
    }

    fn flush(log: &mut Log<SimDir>) {
        if let Some(job) = log.begin_flush() {
            let result = job.run();
            log.finish_flush(job, result).unwrap();
        }
    }

    /// Checks the count of unread records from every consumer position, counting in steps of
    /// several sizes. `records` lists the offsets of the records that a `read_committed` consumer
    /// should receive.
    fn check(log: &Log<SimDir>, records: &[i64]) {
        let until = log.last_stable_offset(log.end_offset());
        for position in 0..=log.end_offset().0 {
            let unread: Vec<i64> = records
                .iter()
                .copied()
                .filter(|it| *it >= position)
                .collect();
            let expected = (unread.len() as i64, unread.first().copied().map(Timestamp));
            for step in [1, 2, 100] {
                let mut backlog = log.backlog(Offset(position), None);
                while !backlog.is_complete(until) {
                    assert!(backlog.records(until) >= expected.0, "{backlog:?}");
                    let scan = log.plan_count(backlog, until).unwrap();
                    let next = scan.run(|batches| batches < step).unwrap();
                    assert_ne!(next, backlog, "no progress");
                    backlog = next;
                }
                let found = (backlog.records(until), backlog.first_timestamp());
                assert_eq!(found, expected, "from {position} in steps of {step}");
            }
        }
    }

    #[test]
    fn markers_and_aborted_open_or_deleted_records_are_not_counted() {
        let mut log = open();
        write(&mut log, "abc", None); // 0..=2
        write(&mut log, "de", Some(1)); // 3, 4: aborted
        write(&mut log, "f", Some(2)); // 5
        end(&mut log, 1, false);
        write(&mut log, "g", Some(1)); // 7
        end(&mut log, 2, true);
        end(&mut log, 1, true);
        write(&mut log, "h", Some(1)); // 10: aborted
        end(&mut log, 1, false);
        write(&mut log, "i", Some(2)); // 12: open
        write(&mut log, "j", None); // 13: behind it
        check(&log, &[0, 1, 2, 5, 7]);
        end(&mut log, 2, true);
        flush(&mut log);
        log.advance_start(Offset(2)).unwrap();
        check(&log, &[2, 5, 7, 12, 13]);
    }

    #[test]
    fn compaction_restarts_a_count_and_its_gaps_are_not_counted() {
        let mut log = open();
        for keys in ["axbx", "xxxx", "xxxx", "cxdx", "yyyy"] {
            write(&mut log, keys, None);
        }
        flush(&mut log);
        let until = log.end_offset();
        let scan = log.plan_count(log.backlog(Offset(0), None), until);
        let before = scan.unwrap().run(|_| true).unwrap();
        assert_eq!(log.backlog(Offset(0), Some(before)), before);

        let round = log.plan_compaction(until, Timestamp(100)).unwrap();
        let mut rewriting = round.learn_keys(1 << 20, |_| Ok(())).unwrap();
        while let Some(compacted) = rewriting.next(|_| Ok(())).unwrap() {
            assert!(log.install_compacted(compacted).unwrap());
        }
        assert!(log.finish_compaction(&rewriting));
        assert!(!log.backlog(Offset(0), Some(before)).is_complete(until));
        check(&log, &[0, 2, 12, 14, 15, 16, 17, 18, 19]);
    }
}
