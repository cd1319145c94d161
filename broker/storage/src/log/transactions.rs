//! Transaction support in the log: appending markers, the last stable offset, and listing aborted
//! transactions for `read_committed` consumers.

use std::io;

use kuorum_protocol::record::{BatchView, TransactionEnd};
use kuorum_protocol::{LeaderEpoch, Now, Offset, Timestamp};

use super::{AppendInfo, Log};
use crate::disk::dir::Dir;
use crate::error::{AppendError, ReadError};
use crate::log::read_plan::ReadPlan;

impl<D: Dir> Log<D> {
    /// Appends the marker that ends a producer's transaction, as the leader of `epoch`. For a
    /// duplicate marker, appends nothing and returns the log's last offset, which is at or after
    /// the original.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `CoordinatorFenced`; `Storage`.
    pub fn end_transaction(
        &mut self,
        end: &TransactionEnd,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.usable()?;
        if self.producers.states.check_end(end)? {
            let mut marker = end.marker(now.wall).to_vec();
            return self.append_as_leader(&mut marker, epoch, now);
        }
        let last = self.end_offset().plus(-1);
        Ok(AppendInfo {
            first_offset: last,
            last_offset: last,
            log_append_time: Timestamp::NONE,
            duplicate: true,
            bytes: 0,
        })
    }

    /// Returns the last stable offset, the limit for `read_committed` consumers. Every earlier
    /// transaction has a marker below the high watermark.
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let unstable = self.producers.states.first_unstable(high_watermark);
        // The transaction's first records may have been deleted, so do not return an offset below
        // the log start.
        let unstable = unstable.map(|first| first.max(self.start.at));
        unstable.map_or(high_watermark, |first| first.min(high_watermark))
    }

    /// Stops tracking ended transactions whose markers are flushed and below `high_watermark`.
    pub fn settle_transactions(&mut self, high_watermark: Offset) {
        self.producers
            .states
            .settle(high_watermark.min(self.flushed.end));
    }

    /// Like [`plan_consumer_read`](Self::plan_consumer_read), but the result also lists the aborted
    /// transactions in it.
    ///
    /// # Errors
    /// `OutOfRange`, `Storage`; `Corrupt` while damage hides which transactions were aborted.
    pub fn plan_committed_read(
        &self,
        from: Offset,
        until: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Option<ReadPlan<D>>, ReadError> {
        let plan = self.plan_consumer_read(from, until, max_bytes, at_least_one)?;
        if let Some(offset) = self.producers.states.incomplete_from {
            return Err(ReadError::Corrupt { offset });
        }
        Ok(plan.map(|plan| {
            let end = plan.segments.last().map_or(from, |last| last.extent.next);
            ReadPlan {
                aborted: self.aborted.extents(from, until.min(end)),
                ..plan
            }
        }))
    }

    /// If `batch` is a marker that aborts a transaction, adds that transaction to the aborted
    /// transaction index. This must happen before the marker becomes visible in the log.
    pub(super) fn index_aborted(&mut self, batch: &BatchView<'_>) -> io::Result<()> {
        let ended = self.producers.states.ended_by(batch);
        let Some(aborted) = ended.filter(|ended| !ended.committed) else {
            return Ok(());
        };
        let segment = self.segments.active().base;
        let (file, is_new) = self.aborted.push(&self.dir, segment, &aborted)?;
        self.unsynced.add_again(file);
        if is_new {
            self.unsynced.add_names();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
