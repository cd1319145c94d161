//! Applies the checks of [`kuorum_replication::history`] to a follower's log.
//!
//! Invariant: records that differ from the leader's at the same offset and leader epoch are copied
//! aside for recovery. If a log must be fetched again from the start, its old files are kept until
//! the new log has caught up.

use kuorum_protocol::record::batches;
use kuorum_protocol::{Now, Offset};
use kuorum_replication::follower::LogView;
use kuorum_replication::history::{Source, differ};
use kuorum_storage::Dir;
use tracing::{error, warn};

use super::{Effects, Fetched, Partition, Role};
use crate::LOGGER;

impl<D: Dir, T> Partition<D, T> {
    /// Returns the offset below which compaction may have removed tombstones and transaction
    /// markers from this log.
    pub(super) fn purged(&self) -> Offset {
        match self.is_compacted() {
            true => self.log.purged(),
            false => Offset::ZERO,
        }
    }

    /// Whether the topic is compacted, or was earlier.
    pub(super) fn is_compacted(&self) -> bool {
        self.log.config().compact || self.log.cleaned() > self.log.start_offset()
    }

    /// Returns the fetch offset for requesting the leader's copy of this log's last batch, so that
    /// the two copies can be compared. Reads the disk.
    ///
    /// The offset must be the start of a batch. The leader treats the fetch offset as this log's
    /// end, so any other offset could put the high watermark inside a batch.
    pub(super) fn compared_offset(&self) -> Offset {
        let (end, last) = (self.log.end_offset(), self.log.end_offset().plus(-1));
        let bytes = self.log.read(last, end, 1, true).unwrap_or_default();
        // Ignore the base offset of an empty batch: it covers a gap left by compaction, and such
        // gaps begin at different offsets on each replica.
        let own = batches(&bytes).next().and_then(Result::ok);
        let base = own.filter(|batch| batch.record_count() > 0);
        base.map_or(last, |batch| {
            batch.base_offset().max(self.log.start_offset())
        })
    }

    /// Compares this log's last batch with the leader's copy of it in `fetched`. Reads the disk.
    pub(super) fn compare_last_batch(&mut self, fetched: &Fetched, now: Now, fx: &mut Effects<T>) {
        let view = self.log_view();
        let last = view.log_end.plus(-1);
        let from = self.compared_offset();
        let leaders = batches(&fetched.records).next().and_then(Result::ok);
        let Some(leaders) = leaders.filter(|batch| {
            batch.crc_is_valid()
                && batch.leader_epoch() <= self.known.leader_epoch
                && (batch.base_offset()..batch.next_offset()).contains(&from)
        }) else {
            // The response has no batch to compare. This happens, for example, when this follower's
            // disk is full. Still adopt the leader's log start, so that the follower can delete old
            // segments and free space.
            self.leaders_high_watermark = Some(fetched.high_watermark);
            return self.learn_log_start(fetched.log_start, now, fx);
        };
        // If the local batch is damaged, skip the comparison. The batch will be repaired from
        // another replica.
        let own = self.log.read(last, view.log_end, 1, true);
        let own = own.unwrap_or_default();
        let own = batches(&own).next().and_then(Result::ok);
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if !own.is_some_and(|own| differ(&own, &leaders)) {
            follower.on_same_history();
            self.generation = follower.generation();
            fx.fetcher_ready = true;
            return;
        }
        let epochs = self.log.leader_epochs().entries();
        let epoch = epochs.iter().rfind(|entry| entry.start <= last);
        let start = epoch.map_or(view.log_start, |entry| entry.start);
        error!(target: LOGGER, topic = &*self.identity.topic, partition = self.identity.index, offset = last.0,
               "the leader has other records in the same leader epoch, as after a restore from snapshots of \
                different moments; this replica's records are salvaged");
        let cut = follower.on_other_history(start, &view);
        self.cut(cut, now, fx);
    }

    /// Empties the log if it may have missed tombstones or transaction markers that the leader has
    /// since compacted away. Returns whether the log was emptied. If it was not, the caller must
    /// append the fetched records.
    pub(super) fn restart_if_outdated(
        &mut self,
        fetched: &Fetched,
        view: &LogView,
        fx: &mut Effects<T>,
    ) -> bool {
        let Role::Follower(follower) = &mut self.role else {
            return false;
        };
        let source = Source {
            leader: follower.leader(),
            purged: fetched.purged,
        };
        if !source.outdates(view, self.copied_from, &fetched.records) {
            if view.log_start == view.log_end {
                self.copied_from = Some(source);
            }
            if source.may_have_purged(view.log_end, &fetched.records) {
                self.log.inherit_purged(source.purged);
            }
            return false;
        }
        warn!(target: LOGGER, topic = &*self.identity.topic, partition = self.identity.index,
              end = view.log_end.0, purged = source.purged.0,
              "the leader may have removed tombstones that this replica lacks; copying the log anew");
        follower.on_outdated();
        self.generation = follower.generation();
        if let Err(error) = self.log.reset_keeping_files() {
            self.offsets_before_failure = Some(*view);
            self.log_failed(error, fx);
            return true;
        }
        self.high_watermark = Offset::ZERO;
        self.acknowledged_alone = Offset::ZERO;
        self.leaders_high_watermark = None;
        fx.replicas_changed = true;
        fx.fetcher_ready = true;
        true
    }

    /// Whether this replica has every committed record, as far as it knows.
    pub(super) fn has_caught_up(&self) -> bool {
        let end = self.log.end_offset();
        self.is_leader() || self.leaders_high_watermark.is_some_and(|told| told <= end)
    }
}
