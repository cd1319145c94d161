//! The follower side of a partition: what to request from the leader, and how responses change the
//! log.
//!
//! Invariant: a response to a request from another epoch, or from an earlier state of the log, is
//! ignored.

use bytes::Bytes;
use kuorum_protocol::{LeaderEpoch, Now, Offset};
use kuorum_replication::follower::{FetchFailure, LogView, TruncationAction};
use kuorum_replication::{FollowerStep, Ticket};
use kuorum_storage::{AppendError, Dir, LogError};

use super::salvager::{Loss, SalvageReason};
use super::{Effects, Partition, Role, Truncation};

/// One partition's data from the leader's Fetch response.
#[derive(Clone, Debug)]
pub struct Fetched {
    pub records: Bytes,
    pub high_watermark: Offset,
    pub log_start: Offset,
    /// The offset below which the leader may have removed tombstones and transaction markers.
    pub purged: Offset,
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl<D: Dir, T> Partition<D, T> {
    /// Returns the next request to send to the leader.
    #[must_use]
    pub fn next_step(&self, now: Now) -> FollowerStep {
        match &self.role {
            Role::Follower(follower) if !self.loading => {
                match follower.next_step(&self.log_view(), self.terms.durability, now.monotonic) {
                    // A fetch would let the replica join the ISR and be elected with wrong epochs.
                    FollowerStep::Fetch { .. } if !self.log.unknown_epochs().is_empty() => {
                        FollowerStep::Nothing
                    }
                    mut step => {
                        if let FollowerStep::Fetch { offset, ticket, .. } = &mut step
                            && ticket.compares
                        {
                            *offset = self.compared_offset();
                        }
                        step
                    }
                }
            }
            _ => FollowerStep::Nothing,
        }
    }

    /// Returns the last high watermark received from the leader in this epoch, if any.
    #[must_use]
    pub fn leaders_high_watermark(&self) -> Option<Offset> {
        self.leaders_high_watermark
    }

    /// Handles the leader's response to [`FollowerStep::EpochEnd`]. `answer` is `None` if the
    /// leader does not know the epoch.
    pub fn on_epoch_end(
        &mut self,
        ticket: &Ticket,
        answer: Option<(LeaderEpoch, Offset)>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let view = self.log_view();
        let log = &self.log;
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if !follower.is_current(ticket, &view) {
            return;
        }
        let cut = follower.on_epoch_end(ticket, answer, &view, |epoch| {
            log.leader_epochs().end_offset_for(epoch, view.log_end)
        });
        self.cut(cut, now, fx);
    }

    /// Handles the leader's response to [`FollowerStep::Fetch`].
    pub fn on_fetched(
        &mut self,
        ticket: &Ticket,
        fetched: &Fetched,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let view = self.log_view();
        if matches!(&self.role, Role::Follower(follower) if follower.is_current(ticket, &view)) {
            self.apply_fetched(ticket, fetched, now, fx);
        }
    }

    /// Applies this partition's part of a Fetch response, whether requested or streamed. The caller
    /// has checked that the response is not stale.
    pub(super) fn apply_fetched(
        &mut self,
        ticket: &Ticket,
        fetched: &Fetched,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let view = self.log_view();
        let log = &self.log;
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if let Some(diverging) = fetched.diverging {
            // Ignore the rest of the response: its high watermark refers to a diverged log
            // (KAFKA-14704).
            let cut = follower.on_diverging(ticket, diverging, &view, |epoch| {
                log.leader_epochs().end_offset_for(epoch, view.log_end)
            });
            self.cut(cut, now, fx);
            return;
        }
        if ticket.compares {
            return self.compare_last_batch(fetched, now, fx);
        }
        if view.log_start < view.log_end
            && view.log_end <= fetched.log_start
            && view.latest_epoch.max(self.reconciled_epoch) < self.known.last_unclean_epoch
            && let Err(error) = self.salvage_and_restart(&view, fetched.log_start, now, fx)
        {
            self.offsets_before_failure = Some(view);
            self.log_failed(error, fx);
            return;
        }
        if !fetched.records.is_empty() {
            if self.restart_if_outdated(fetched, &self.log_view(), fx) {
                return;
            }
            match self.append_fetched(fetched, ticket.leader_epoch, &view, now) {
                Ok(()) => fx.appended = true,
                Err(AppendError::Storage(failure)) => {
                    self.offsets_before_failure = Some(view);
                    self.fail(&failure, fx);
                    return;
                }
                Err(mismatch) => {
                    fx.mismatch = Some(mismatch);
                    let failure = FetchFailure::OutOfRange {
                        leader_log_start: None,
                    };
                    if let Role::Follower(follower) = &mut self.role {
                        let cut = follower.on_failure(failure, &view, now.monotonic);
                        self.cut(cut, now, fx);
                    }
                    return;
                }
            }
        }
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        follower.on_fetched();
        self.reconciled_epoch = Some(follower.leader_epoch());
        self.learn_high_watermark(fetched.high_watermark, fx);
        self.learn_log_start(fetched.log_start, now, fx);
    }

    /// Adopts the leader's log start offset (`leaders`), capped at this replica's high watermark,
    /// and lets the next fetch begin.
    pub(super) fn learn_log_start(&mut self, leaders: Offset, now: Now, fx: &mut Effects<T>) {
        let log_start = leaders.min(self.high_watermark);
        fx.replicas_changed |= log_start > self.log.start_offset();
        // Raise the log start offset in memory only, because an fsync here would stall the fetches
        // of other partitions. Losing the new offset in a restart is harmless, because the leader
        // sends it again. Retention writes the offset to disk before it deletes any segment.
        if log_start > self.log.start_offset()
            && let Err(error) = self.log.raise_start(log_start)
        {
            self.log_failed(error, fx);
            return;
        }
        self.request_flush(now, fx);
        fx.fetcher_ready = true;
    }

    /// Adopts the leader's high watermark, capped at this log's end.
    #[cfg_attr(feature = "mutations", without(AckOutlivesEpoch => after self.release_waiters(fx)))]
    fn learn_high_watermark(&mut self, leaders: Offset, fx: &mut Effects<T>) {
        self.leaders_high_watermark = Some(leaders);
        let high_watermark = leaders.min(self.log.end_offset());
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            self.log.settle_transactions(high_watermark);
            fx.high_watermark_advanced = true;
        }
    }

    /// Copies the whole log aside for recovery, then empties it so that it begins at `start`, the
    /// leader's log start offset. The reset is durable, so a broker restart cannot bring the old
    /// records back.
    ///
    /// Used when this log lies entirely below `start` and has not been compared with the leader's
    /// log since an unclean election. It is then unknown which of these records the leader ever
    /// had.
    fn salvage_and_restart(
        &mut self,
        view: &LogView,
        start: Offset,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), LogError> {
        self.set_aside(
            view.log_start,
            view.latest_epoch,
            SalvageReason::Outrun,
            now,
            fx,
        )?;
        self.log.reset_to(start)?;
        self.high_watermark = self.high_watermark.max(start);
        Ok(())
    }

    /// Appends fetched records.
    ///
    /// After DeleteRecords, the leader's log may start in the middle of a batch. A fetch from there
    /// returns the whole batch, which begins before this log's end. If this log has no records
    /// beyond the leader's log start offset, the log is emptied and that batch becomes its first.
    /// The leader has already deleted the records that this discards, so nothing is lost.
    fn append_fetched(
        &mut self,
        fetched: &Fetched,
        leader_epoch: LeaderEpoch,
        view: &LogView,
        now: Now,
    ) -> Result<(), AppendError> {
        let records = &fetched.records;
        match self.log.append_as_follower(records, leader_epoch, now) {
            Ok(_) => Ok(()),
            Err(AppendError::OutOfSequence { expected, found })
                if found < expected && view.log_end <= fetched.log_start =>
            {
                let storage = |error: LogError| match error {
                    LogError::Storage(failure) => AppendError::Storage(failure),
                    _ => AppendError::OutOfSequence { expected, found },
                };
                self.log.reset_to(found).map_err(storage)?;
                let appended = self.log.append_as_follower(records, leader_epoch, now);
                if appended.is_err() {
                    self.log.reset_to(fetched.log_start).map_err(storage)?;
                }
                let start = fetched.log_start.min(self.log.end_offset());
                self.log.raise_start(start).map_err(storage)?;
                self.high_watermark = self.high_watermark.max(start).min(self.log.end_offset());
                appended.map(|_| ())
            }
            Err(error) => Err(error),
        }
    }

    /// Handles an error response from the leader, or a missing response.
    pub fn on_fetch_error(
        &mut self,
        ticket: &Ticket,
        failure: FetchFailure,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let view = self.log_view();
        let failure = match failure {
            // If the leader's log starts inside this log's last batch, the batch cannot be
            // compared. Treat that case as if the leader's log started at this log's end.
            FetchFailure::OutOfRange {
                leader_log_start: Some(start),
            } if ticket.compares && start < view.log_end && self.compared_offset() < start => {
                FetchFailure::OutOfRange {
                    leader_log_start: Some(view.log_end),
                }
            }
            other => other,
        };
        let Role::Follower(follower) = &mut self.role else {
            return;
        };
        if !follower.is_current(ticket, &view) {
            return;
        }
        let cut = follower.on_failure(failure, &view, now.monotonic);
        self.cut(cut, now, fx);
        if failure == FetchFailure::MovedToArchive && !ticket.compares {
            self.begin_loading(fx);
        }
    }

    pub(super) fn cut(&mut self, cut: TruncationAction, now: Now, fx: &mut Effects<T>) {
        if let Role::Follower(follower) = &self.role {
            self.generation = follower.generation();
        }
        let before = self.log_view();
        let cut = self.widen_for_compaction(cut);
        let first_cut = match cut {
            TruncationAction::None => return,
            TruncationAction::To(end) => end,
            TruncationAction::Restart(_) => before.log_start,
        };
        self.truncate_from(first_cut, cut, before, now, fx);
    }

    /// Truncates the log from `first_cut` on. This runs even if no record is removed, because
    /// leader epochs that start at that offset must still be dropped from the epoch cache
    /// (KAFKA-10706).
    #[cfg_attr(feature = "mutations", without(
        EmptyEpochsStay if before.log_end <= first_cut => fx.fetcher_ready = true
    ))]
    fn truncate_from(
        &mut self,
        first_cut: Offset,
        cut: TruncationAction,
        before: LogView,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let (from, epoch) = (before.log_end, before.latest_epoch);
        let unclean = epoch < self.known.last_unclean_epoch;
        let takes_committed = matches!(cut, TruncationAction::To(end) | TruncationAction::Restart(end) if end < self.high_watermark);
        // After a crash, the high watermark is only an old checkpoint. If the leader was elected
        // without a comparison with this log, any record that it lacks may have been committed.
        let may_take_committed = self.known.uncompared.contains(&self.identity.me)
            && matches!(cut, TruncationAction::To(end) if end < from);
        let has_other_history =
            matches!(&self.role, Role::Follower(follower) if follower.has_other_history());
        let unexplained = (takes_committed || may_take_committed || has_other_history) && !unclean;
        let why = match unexplained {
            true => SalvageReason::Unexplained,
            false if self.is_behind_rejoin() => SalvageReason::Rejoin,
            false => SalvageReason::Cut,
        };
        let set_aside = self.set_aside(first_cut, epoch, why, now, fx);
        let done = set_aside.and_then(|()| match cut {
            TruncationAction::Restart(start) => self.log.reset_to(start).map(|()| start),
            _ if self.is_tiered() && first_cut == before.log_start => self.log.truncate_to_start(),
            _ => self.log.truncate_to(first_cut),
        });
        let to = match done {
            Ok(to) => to,
            Err(error) => {
                self.offsets_before_failure = Some(before);
                self.log_failed(error, fx);
                return;
            }
        };
        self.high_watermark = match cut {
            TruncationAction::Restart(start) => start,
            _ => self.high_watermark.min(to),
        };
        let acknowledged_alone = !fx.set_aside.is_empty() && !unclean && !unexplained;
        self.acknowledged_alone = self.acknowledged_alone.min(to);
        if to != from {
            fx.truncated = Some(Truncation {
                from,
                to,
                epoch,
                leader_epoch: self.known.leader_epoch,
                unclean,
                unexplained,
                acknowledged_alone,
            });
        }
        self.request_flush(now, fx);
        fx.fetcher_ready = true;
    }

    /// Salvages the records from `first` on, which means copying them aside before they are
    /// removed, if they predate the partition's last unclean election. Such records may be
    /// committed, and this may be their only copy.
    ///
    /// An ordinary truncation removes only uncommitted records, and salvages those that this
    /// replica acknowledged with `acks=1`. A truncation that removes committed records indicates a
    /// damaged disk, here or on the leader, so all the records that it removes are salvaged.
    #[cfg_attr(feature = "mutations", without(CutWithoutSalvage => Ok(())))]
    pub(super) fn set_aside(
        &mut self,
        first: Offset,
        latest_epoch: Option<LeaderEpoch>,
        why: SalvageReason,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), LogError> {
        let loss = |unclean_epoch| Loss {
            first,
            unclean_epoch,
            why,
        };
        let loss = match self.known.last_unclean_epoch {
            _ if why == SalvageReason::Unexplained => Some(loss(self.known.leader_epoch)),
            Some(epoch) if latest_epoch < Some(epoch) => Some(loss(epoch)),
            _ => self.loss_of_acknowledged(first),
        };
        let Some(loss) = loss else {
            return Ok(());
        };
        let policy = self.salvage_policy;
        let Some(salvager) = self.salvager.as_ref().filter(|_| policy.enable) else {
            return Ok(());
        };
        fx.set_aside = salvager.set_aside(&mut self.log, &self.identity, policy, loss, now)?;
        Ok(())
    }

    pub(super) fn local_epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.log
            .leader_epochs()
            .end_offset_for(epoch, self.log.end_offset())
    }

    /// Returns the log's offsets. For a failed log, returns the values from before the failure.
    #[must_use]
    pub fn log_view(&self) -> LogView {
        if let Some(offsets_before_failure) = self.offsets_before_failure {
            return offsets_before_failure;
        }
        LogView {
            log_start: self.log.start_offset(),
            log_end: self.log.end_offset(),
            flushed_end: self.log.flushed_end(),
            high_watermark: self.high_watermark,
            latest_epoch: self.log.leader_epochs().latest(),
        }
    }
}

#[cfg(test)]
mod tests;
