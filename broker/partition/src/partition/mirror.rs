//! A mirrored partition's leader: copies batches from the source cluster, and prepares the log for
//! producers once the mirror is promoted or failed over.
//!
//! Invariant: until the metadata says that the partition is open, it takes no batch and no marker
//! from a client or a coordinator. So a new leader can always repeat an unfinished opening.
//!
//! Invariant: the batch that forgets the source's producers precedes every local write. Whether it
//! is still due is read from the log each time, so truncations and elections need no other state.

use std::sync::LazyLock;

use bytes::Bytes;
use kuorum_metadata::mirror::AbortedTransaction;
use kuorum_metadata::rpc::mirror::{MirrorChange, MirrorReport};
use kuorum_protocol::record::filler;
use kuorum_protocol::{LeaderEpoch, Now, Offset, TopicId};
use kuorum_replication::mirror::{
    CopiedEpoch, CopyAction, Mirror, MirrorMode, MirrorStep, MirrorTicket, MirrorView, Reread,
    SourceConnection, Stop,
};
use kuorum_storage::{AppendError, Dir, ProducerStates, ReadError as LogReadError};

use super::{Appended, Effects, Partition, ProduceError};

/// One partition's data from the source's Fetch response.
#[derive(Clone, Debug)]
pub struct SourceFetched {
    pub records: Bytes,
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// Where a partition's copy ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The offset after the last copied batch.
    pub end: Offset,
    /// The transactions that were open then, and are now aborted.
    pub aborted: Vec<AbortedTransaction>,
}

impl From<Opened> for MirrorChange {
    fn from(Opened { end, aborted }: Opened) -> Self {
        Self::Opened {
            end_offset: end,
            aborted,
        }
    }
}

impl<D: Dir, T> Partition<D, T> {
    /// Sets where the partition's records come from. Call it before [`Self::apply`], with the mode
    /// from the same metadata image as the assignment. A mode from a stale image is ignored.
    pub fn set_mirror_mode(&mut self, mode: MirrorMode) {
        use MirrorMode::{Following, Open, Opening};
        match (&self.mirror_mode, &mode) {
            (Opening { .. } | Open { .. }, Following { .. }) | (Open { .. }, Opening { .. }) => {
                return;
            }
            (_, Following { .. }) => {}
            _ => self.mirror = None,
        }
        self.mirror_mode = mode;
    }

    /// Whether the partition refuses producers because of a mirror or a restore.
    #[must_use]
    pub fn is_mirrored(&self) -> bool {
        self.check_not_mirrored().is_err()
    }

    pub(super) fn check_not_mirrored(&self) -> Result<(), ProduceError> {
        match self.mirror_mode {
            MirrorMode::Off | MirrorMode::Open { .. } if !self.is_restoring() => Ok(()),
            MirrorMode::Following { .. } => Err(ProduceError::Mirrored),
            _ => Err(ProduceError::Opening),
        }
    }

    /// Whether retention and DeleteRecords may move the log start.
    #[must_use]
    pub fn has_own_retention(&self) -> bool {
        match self.mirror_mode {
            MirrorMode::Off | MirrorMode::Open { .. } => true,
            MirrorMode::Following { own_retention, .. } => own_retention,
            MirrorMode::Opening { .. } => false,
        }
    }

    /// Does what the mode requires at the start of a leader epoch.
    pub(super) fn begin_mirror(&mut self, epoch: LeaderEpoch, now: Now, fx: &mut Effects<T>) {
        match &self.mirror_mode {
            MirrorMode::Following { epochs, .. } => {
                let mut mirror = Mirror::new(epoch, epochs, &self.mirror_view(), now.wall);
                if self.has_missed_rejoin() {
                    mirror.stop(Stop::MissedRejoin);
                }
                self.mirror = Some(Box::new(mirror));
            }
            // An unclean election may have chosen a replica that lacks the batches that opened the
            // partition. If appending fails, the replica goes offline.
            MirrorMode::Off | MirrorMode::Open { .. } => {
                self.complete_opening(now, fx);
            }
            MirrorMode::Opening { .. } => {}
        }
    }

    /// If the partition was opened after a mirror or a restore had filled it, returns the first
    /// leader epoch and the first offset that are not copies.
    #[cfg_attr(feature = "mutations", without(
        RestoreKeepsProducers if self.restored.is_some() => None
    ))]
    fn opened_at(&self) -> Option<(LeaderEpoch, Offset)> {
        let restored = self.restored.filter(|it| it.end > Offset::ZERO);
        let restored = restored.map(|it| (it.since, it.end));
        match self.mirror_mode {
            MirrorMode::Off => restored,
            MirrorMode::Open { since, end } => restored.max(Some((since, end))),
            MirrorMode::Following { .. } | MirrorMode::Opening { .. } => None,
        }
    }

    /// Aborts the copied transactions of an opened partition, unless the log already has those
    /// batches. Returns whether it has them now.
    pub(super) fn complete_opening(&mut self, now: Now, fx: &mut Effects<T>) -> bool {
        let is_missed = self
            .opened_at()
            .is_some_and(|(since, _)| self.missed_opening(since));
        !is_missed || self.end_copy(now, fx).is_ok()
    }

    /// Whether the log lacks all or some of the batches that aborted the source's transactions.
    fn missed_opening(&self, since: LeaderEpoch) -> bool {
        if self.has_only_copies() {
            return self.has_open_transactions();
        }
        let producers = self.log.producers().iter();
        let batches = producers.filter_map(|(_, it)| it.batches.back());
        let last = batches.map(|it| it.last_offset).max();
        let epoch = last.and_then(|it| self.log.leader_epochs().epoch_at(it));
        // A restored producer's last batch may be only in the archive.
        epoch.map_or(last.is_some() && self.is_restoring(), |it| it < since)
    }

    /// Whether the partition is open, and nothing has been appended after its copies.
    #[cfg_attr(feature = "mutations", without(MirrorKeepsProducers => false))]
    pub(super) fn has_only_copies(&self) -> bool {
        let Some((since, end)) = self.opened_at() else {
            return false;
        };
        let log_end = self.log.end_offset();
        match self.log.leader_epochs().epoch_at(log_end.plus(-1)) {
            Some(epoch) => epoch < since,
            // Deleting all records deletes their epochs, but not their producers.
            None => log_end <= end,
        }
    }

    /// Returns the producers that a client's batch is checked against.
    pub(super) fn local_producers(&self) -> &ProducerStates {
        static NONE: LazyLock<ProducerStates> = LazyLock::new(ProducerStates::new);
        if self.has_only_copies() {
            return &NONE;
        }
        self.log.producers()
    }

    fn has_open_transactions(&self) -> bool {
        self.log.producers().open_transactions().next().is_some()
    }

    pub(super) fn mirror_view(&self) -> MirrorView {
        let (log_end, config) = (self.log.end_offset(), self.log.config());
        let log_start = self.comparable_start();
        MirrorView {
            log_start,
            durable_start: self.log.durable_start().min(self.durable_log_start()),
            is_start_replicated: self.leader().is_some_and(|it| it.isr_begins_at(log_start)),
            own_retention: self.has_own_retention(),
            open_transactions: self.log.producers().open_transactions().count(),
            log_end,
            last_epoch: self
                .log
                .leader_epochs()
                .epoch_at(log_end.plus(-1))
                .or_else(|| self.remote_log().filter(|it| it.end == log_end)?.last_epoch),
            latest_timestamp: self.log.latest_timestamp(),
            unreplicated_bytes: self.log.bytes_after(self.high_watermark),
            delete_retention_ms: config.compact.then_some(config.delete_retention_ms),
        }
    }

    fn leading_mirror(&self) -> Option<&Mirror> {
        self.mirror.as_deref().filter(|_| self.is_leader())
    }

    fn with_mirror<R>(&mut self, act: impl FnOnce(&mut Mirror, &MirrorView) -> R) -> Option<R> {
        let view = self.leading_mirror().map(|_| self.mirror_view())?;
        self.mirror.as_mut().map(|mirror| act(mirror, &view))
    }

    /// Returns the next request for the source's leader of `source_epoch`.
    #[must_use]
    pub fn mirror_step(&self, source_epoch: LeaderEpoch) -> MirrorStep {
        self.leading_mirror().map_or(MirrorStep::Wait, |mirror| {
            let view = self.mirror_view();
            match (mirror.next_step(source_epoch, &view), &self.comparison) {
                (step @ MirrorStep::Stopped(_), _) | (step, None) => step,
                (_, Some(comparison)) => {
                    self.rejoin_step(comparison.next_step(source_epoch, &view))
                }
            }
        })
    }

    /// Returns the partition's progress, if this replica leads it and it follows a source.
    #[must_use]
    pub fn mirror_report(&self, now: Now) -> Option<MirrorReport> {
        let mirror = self.leading_mirror()?;
        Some(MirrorReport {
            topic_id: self.identity.topic_id,
            partition: self.identity.index,
            leader_epoch: self.known.leader_epoch,
            log_start_offset: self.log_start(),
            last_stable_offset: self.last_stable_offset(),
            high_watermark: self.high_watermark,
            log_end_offset: self.log.end_offset(),
            source_end_offset: mirror.source_end(),
            lag_ms: mirror.lag_ms(&self.mirror_view(), now.wall),
            error: mirror.error(),
        })
    }

    /// See [`Mirror::skips_from`].
    #[must_use]
    pub fn mirror_skips_from(&self) -> Option<Offset> {
        self.leading_mirror()?.skips_from(self.log.end_offset())
    }

    /// See [`Mirror::on_error`].
    pub fn on_source_error(&mut self, cause: &str) {
        self.with_mirror(|mirror, _| mirror.on_error(cause));
    }

    /// See [`Mirror::use_connection`].
    pub fn use_source_connection(&mut self, connection: SourceConnection, now: Now) {
        if let Some(mirror) = &mut self.mirror {
            mirror.use_connection(connection, now.wall);
        }
    }

    /// See [`Mirror::on_topic`].
    pub fn on_source_topic(&mut self, recorded: TopicId, found: TopicId) {
        self.with_mirror(|mirror, _| mirror.on_topic(recorded, found));
    }

    /// See [`Mirror::on_offsets`].
    pub fn on_source_offsets(&mut self, ticket: &MirrorTicket, start: Offset, end: Offset) {
        let view = self.leading_mirror().map(|_| self.mirror_view());
        if let Some((comparison, view)) = self.comparison.as_mut().zip(view) {
            return comparison.on_offsets(ticket, start..end, &view);
        }
        self.with_mirror(|mirror, log| mirror.on_offsets(ticket, start, end, log));
    }

    /// See [`Mirror::on_epoch_end`].
    pub fn on_source_epoch_end(
        &mut self,
        ticket: &MirrorTicket,
        answer: Option<(LeaderEpoch, Offset)>,
    ) {
        self.with_mirror(|mirror, log| mirror.on_epoch_end(ticket, answer, log));
    }

    /// See [`Mirror::on_out_of_range`].
    pub fn on_source_out_of_range(&mut self, ticket: &MirrorTicket) {
        if let Some(comparison) = &mut self.comparison {
            return comparison.on_out_of_range(ticket);
        }
        self.with_mirror(|mirror, log| mirror.on_out_of_range(ticket, log));
    }

    /// See [`Mirror::on_committed`].
    pub fn mirror_epoch_committed(&mut self, entry: &CopiedEpoch) {
        self.with_mirror(|mirror, _| mirror.on_committed(entry));
    }

    /// Handles the answer to [`MirrorStep::Fetch`]. If it returns an entry, nothing was appended:
    /// have the controllers commit it, call [`Self::mirror_epoch_committed`], and call this again.
    ///
    /// # Errors
    /// `Refused`, with nothing appended, if a batch is damaged; `Storage`.
    pub fn on_source_fetched(
        &mut self,
        ticket: &MirrorTicket,
        fetched: &SourceFetched,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Option<CopiedEpoch>, ProduceError> {
        if self.comparison.is_some() && self.is_leader() {
            return self
                .compare_fetched(ticket, &fetched.records, fx)
                .map(|()| None);
        }
        if ticket.rereads {
            return self.reread(ticket, fetched, fx).map(|()| None);
        }
        let action = self
            .with_mirror(|mirror, log| mirror.on_fetched(ticket, &fetched.records, log, now.wall));
        self.delete_skipped(fx);
        let offset = ticket.offset;
        let records = match action {
            None | Some(CopyAction::Ignore) => return Ok(None),
            Some(CopyAction::Commit(entry)) => return Ok(Some(entry)),
            Some(CopyAction::Append(records)) => records,
            // The response had no room for this partition's first batch, which may begin earlier.
            Some(CopyAction::Skip([])) if fetched.high_watermark != offset => return Ok(None),
            Some(CopyAction::Skip(records)) => {
                self.abort_deleted_transactions(now, fx)?;
                records
            }
        };
        if !records.is_empty() {
            self.append_with(now, fx, |log, epoch| {
                log.append_mirrored(records, epoch, now)
            })?;
        } else if self.log.end_offset() < offset && fetched.high_watermark == offset {
            // The source is empty and starts above this log's end. Move the end there, so that the
            // mirror's offsets continue where the source's would.
            self.append_with(now, fx, |log, epoch| {
                log.append_mirrored(&filler(offset.plus(-1), offset, epoch), epoch, now)
            })?;
        }
        let source = (fetched.log_start, fetched.high_watermark);
        let (own_retention, high_watermark) = (self.has_own_retention(), self.high_watermark);
        let start = self.with_mirror(|mirror, log| {
            mirror.on_appended(ticket, source, log.log_end, now.wall);
            mirror.log_start(own_retention, high_watermark)
        });
        // As on a follower, the log start rises in memory only. Every answer repeats the source's,
        // and retention persists it before it deletes a segment.
        if let Some(start) = start.filter(|start| *start > self.log_start()) {
            let raised = self.raise_log_start(start);
            raised.map_err(|error| ProduceError::Storage(self.log_failed(error, fx)))?;
            // This wakes the followers' fetches, which carry the new start to them.
            fx.replicas_changed = true;
        }
        Ok(None)
    }

    /// Hands fetched records to [`Mirror::on_reread`], with ours of the same offsets. Reads the disk.
    fn reread(
        &mut self,
        ticket: &MirrorTicket,
        fetched: &SourceFetched,
        fx: &mut Effects<T>,
    ) -> Result<(), ProduceError> {
        let end = self.log.end_offset();
        let from = ticket.offset.max(self.log.start_offset()).min(end);
        let ours = self.log.read(from, end, 2 * fetched.records.len(), true);
        let ours =
            ours.map_err(|error| self.unreadable(error, from, "the copy cannot be read", fx))?;
        let open = self.log.producers().open_transactions();
        let open: Vec<_> = open.map(|(first, ..)| first).collect();
        let read = Reread {
            theirs: &fetched.records,
            source_start: fetched.log_start,
            source_end: fetched.high_watermark,
            ours: &ours,
            open: &open,
        };
        let compared = self.with_mirror(|mirror, log| mirror.on_reread(ticket, &read, log));
        self.delete_skipped(fx);
        compared.unwrap_or(Ok(())).map_err(|damaged| {
            let (offset, reason) = (damaged.0, "its records cannot be read");
            ProduceError::Refused(AppendError::Corrupt { offset, reason })
        })
    }

    pub(super) fn unreadable(
        &mut self,
        error: LogReadError,
        offset: Offset,
        reason: &'static str,
        fx: &mut Effects<T>,
    ) -> ProduceError {
        let LogReadError::Storage(failure) = error else {
            return ProduceError::Refused(AppendError::Corrupt { offset, reason });
        };
        self.fail(&failure, fx);
        ProduceError::Storage(failure)
    }

    /// Raises the log start to [`Mirror::min_start`], as far as the high watermark allows. A reader
    /// thus gets OFFSET_OUT_OF_RANGE for skipped records, as it would from the source.
    pub(super) fn delete_skipped(&mut self, fx: &mut Effects<T>) {
        let start = self
            .leading_mirror()
            .and_then(|it| it.min_start(self.known.leader_epoch));
        let start = start.map(|it| it.min(self.high_watermark));
        if let Some(start) = start.filter(|it| *it > self.log_start()) {
            // This fails only in a log that has failed, and so serves no reader.
            fx.replicas_changed |= self.raise_log_start(start).is_ok();
        }
    }

    #[cfg_attr(feature = "mutations", without(MirrorSkipsMarkers => Ok(())))]
    fn abort_deleted_transactions(
        &mut self,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), ProduceError> {
        let aborted = self.append_with(now, fx, |log, epoch| {
            log.abort_open_transactions(epoch, now)
        });
        aborted.map(drop)
    }

    /// Prepares the log for producers: aborts the open transactions, and waits until the replicas
    /// agree on the log's end. Call it until it returns what to tell the controllers.
    /// Returns `None` before, and if this replica does not lead a partition that is opening.
    ///
    /// # Errors
    /// `Refused` if the aborted transaction index is damaged; `Storage`.
    pub fn open_mirror(
        &mut self,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<Option<Opened>, ProduceError> {
        let MirrorMode::Opening { since, defers } = self.mirror_mode else {
            return Ok(None);
        };
        let Some(end) = self.end_of_copy(since).filter(|_| self.is_leader()) else {
            return Ok(None);
        };
        if !self.is_prepared(end, defers) {
            self.end_copy(now, fx)?;
        }
        let is_agreed = self
            .leader()
            .is_some_and(|it| it.is_log_agreed(now.monotonic));
        if !is_agreed || self.high_watermark < self.log.end_offset() {
            return Ok(None);
        }
        let reason = "its entry in the aborted transaction index cannot be read";
        let aborted = self.log.aborted_since(end);
        let aborted = aborted.map_err(|error| self.unreadable(error, end, reason, fx))?;
        let aborted = aborted.iter().map(|it| AbortedTransaction {
            producer_id: it.producer_id,
            first_offset: it.first,
        });
        Ok(Some(Opened {
            end,
            aborted: aborted.collect(),
        }))
    }

    /// Returns the offset at which the first leader epoch from `since` on begins.
    fn end_of_copy(&self, since: LeaderEpoch) -> Option<Offset> {
        let mut epochs = self.log.leader_epochs().entries().iter();
        Some(epochs.find(|entry| entry.epoch >= since)?.start)
    }

    fn end_copy(&mut self, now: Now, fx: &mut Effects<T>) -> Result<Appended, ProduceError> {
        self.append_with(now, fx, |log, epoch| {
            log.abort_open_transactions(epoch, now)?;
            log.forget_producers(epoch, now)
        })
    }

    /// Whether this or an earlier leader has appended all that opens a log whose copy ends at `end`.
    /// If an earlier leader's markers arrived without the last batch, their producers are still known.
    #[cfg_attr(feature = "mutations", without(
        MirrorLeavesTransactionsOpen => true
    ))]
    #[cfg_attr(feature = "mutations", without(MirrorOpeningTakesOffset => let defers = false))]
    fn is_prepared(&self, end: Offset, defers: bool) -> bool {
        match self.log.end_offset() > end {
            true => self.log.producers().is_empty(),
            false => defers && !self.has_open_transactions(),
        }
    }
}

#[cfg(test)]
mod tests;
