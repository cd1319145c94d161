//! Compares a partition's log with a mirror's source, and truncates what differs.
//!
//! Invariant: the leader truncates only before it begins the epoch that the controllers have started
//! for this, and only once every record that it removes is salvaged.

use kuorum_metadata::mirror::{CommonPrefix, MirrorRejoin, RejoinStep};
use kuorum_metadata::rpc::mirror::MirrorChange;
use kuorum_protocol::record::batches;
use kuorum_protocol::{LeaderEpoch, Now, Offset};
use kuorum_replication::follower::TruncationAction;
use kuorum_replication::mirror::{MirrorMode, MirrorStep, MirrorTicket, Rejoin};
use kuorum_storage::salvage::SalvageOutcome;
use kuorum_storage::{Dir, ProducerStates};

use super::salvager::{Loss, SalvageReason};
use super::{Effects, Partition, ProduceError, Role, Truncation};

/// How much of the log is read at once for a comparison.
const READ_BYTES: usize = 4 << 20;

impl<D: Dir, T> Partition<D, T> {
    /// Sets the latest step of the partition's rejoin. Call it before [`Self::set_mirror_mode`].
    pub fn set_rejoin(&mut self, rejoin: MirrorRejoin) {
        if (self.rejoin.as_ref()).is_none_or(|known| known.leader_epoch < rejoin.leader_epoch) {
            self.rejoin = Some(Box::new(rejoin));
            // Otherwise the change from open to following would be ignored as stale.
            self.mirror_mode = MirrorMode::Off;
        }
    }

    /// Does what an unfinished rejoin requires before this replica leads in `epoch`.
    pub(super) fn begin_rejoin(&mut self, epoch: LeaderEpoch, now: Now, fx: &mut Effects<T>) {
        self.comparison = None;
        let is_following = matches!(self.mirror_mode, MirrorMode::Following { .. });
        let Some(&rejoin) = self.rejoin.as_deref().filter(|_| is_following) else {
            return;
        };
        let mut comparison = Rejoin::new(epoch, rejoin.kind, now.wall);
        match rejoin.step {
            RejoinStep::Joined(_) => return,
            RejoinStep::Truncate(prefix) if rejoin.leader_epoch == epoch => {
                comparison.on_truncated(self.keep_prefix(prefix, now, fx));
            }
            RejoinStep::Compare | RejoinStep::Truncate(_) => {}
        }
        self.comparison = Some(Box::new(comparison));
        // Also before a comparison, as the last leader may have stopped right after truncating.
        if !matches!(self.role, Role::Failed(_)) {
            self.rewind_archive();
        }
    }

    /// Whether this replica may still have records that the last rejoin did not compare with the
    /// source.
    pub(super) fn has_missed_rejoin(&self) -> bool {
        let Some(rejoin) = &self.rejoin else {
            return false;
        };
        let (RejoinStep::Joined(prefix), end) = (rejoin.step, self.log.end_offset()) else {
            return false;
        };
        let last_epoch = self.log.leader_epochs().epoch_at(end.plus(-1));
        last_epoch.is_some_and(|it| it < rejoin.leader_epoch)
            && (end > prefix.end || self.known.last_unclean_epoch > Some(rejoin.leader_epoch))
    }

    /// Whether a rejoin has truncated the leader's log since this log was last written to.
    pub(super) fn is_behind_rejoin(&self) -> bool {
        let truncated_in = self.known.last_unclean_epoch;
        self.log.leader_epochs().latest() < truncated_in
            && truncated_in <= self.rejoin.as_ref().map(|it| it.leader_epoch)
    }

    /// Extends a rejoin's truncation to the whole log if compaction may have passed its offset.
    /// The truncated records may have superseded earlier ones that the source still has.
    pub(super) fn widen_for_compaction(&self, cut: TruncationAction) -> TruncationAction {
        match cut {
            TruncationAction::To(end)
                if self.is_behind_rejoin() && self.may_be_compacted_beyond(end) =>
            {
                TruncationAction::Restart(Offset::ZERO)
            }
            cut => cut,
        }
    }

    /// An unfinished round of compaction is not recorded, but reads only closed segments.
    fn may_be_compacted_beyond(&self, end: Offset) -> bool {
        let closed_until = self.log.segments().last().map(|it| it.base_offset);
        self.log.cleaned() > end || (self.log.config().compact && closed_until > Some(end))
    }

    /// Returns the offset from which records can be compared with the source's.
    pub(super) fn comparable_start(&self) -> Offset {
        let archived = self.archived_batches();
        let first = batches(&archived).next().and_then(Result::ok);
        first.map_or(self.log.start_offset(), |it| {
            it.base_offset().max(self.log_start())
        })
    }

    /// Adapts a comparison's step to the archive.
    pub(super) fn rejoin_step(&self, mut step: MirrorStep) -> MirrorStep {
        if self.awaits_archive_rewind() || self.needs_archived_batches().is_some() {
            return MirrorStep::Wait;
        }
        // The mirror deletes what is below the prefix, so that must include the archived records.
        if let MirrorStep::Report(MirrorChange::Rejoin(
            RejoinStep::Joined(prefix) | RejoinStep::Truncate(prefix),
        )) = &mut step
        {
            prefix.start = prefix.start.min(self.log_start());
        }
        step
    }

    /// Compares the source's `records` with the log.
    pub(super) fn compare_fetched(
        &mut self,
        ticket: &MirrorTicket,
        records: &[u8],
        fx: &mut Effects<T>,
    ) -> Result<(), ProduceError> {
        let (view, mut before) = (self.mirror_view(), None);
        let archived = self.archived_batches();
        // A read ends with its segment, so one answer may need several.
        while let Some(comparison) = &mut self.comparison
            && let Some(from) = comparison.position(ticket)
            && before.replace(from) != Some(from)
            && from >= view.log_start
        {
            let ours = match from < self.log.start_offset() {
                true => Ok(archived.clone()),
                false => self.log.read(from, view.log_end, READ_BYTES, true),
            };
            match ours {
                Ok(ours) => comparison.on_records(&ours, records, &view),
                Err(error) => {
                    return Err(self.unreadable(error, from, "the log cannot be read", fx));
                }
            }
        }
        Ok(())
    }

    /// Salvages and truncates what follows `prefix`. Returns what is left, which may be less.
    fn keep_prefix(
        &mut self,
        prefix: CommonPrefix,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<CommonPrefix, String> {
        let before = self.log_view();
        let end = match self.widen_for_compaction(TruncationAction::To(prefix.end)) {
            TruncationAction::To(end) if end > self.log_start() => end,
            _ => Offset::ZERO,
        };
        let is_partly_remote = self.log_start() < before.log_start;
        if is_partly_remote && self.first_affected(end, now)? < before.log_start {
            return Err(format!(
                "the records below offset {} are only in the archive, and truncating would remove \
                 some or reopen their transaction; to give them up, set \
                 remote.storage.enable=false and remote.log.delete.on.disable=true",
                before.log_start
            ));
        }
        let first = end.max(before.log_start);
        if first < before.log_end {
            self.salvage_all(first, now, fx).map_err(|cause| {
                format!("the records from offset {first} on cannot be salvaged, and stay: {cause}")
            })?;
        }
        let truncated = match is_partly_remote && end == before.log_start {
            true => self.log.truncate_to_start(),
            false => self.log.truncate_to(end),
        };
        let end = truncated.map_err(|error| {
            self.offsets_before_failure = Some(before);
            self.log_failed(error, fx).to_string()
        })?;
        self.high_watermark = self.high_watermark.min(end);
        fx.truncated = Some(Truncation {
            from: before.log_end,
            to: end,
            epoch: before.latest_epoch,
            leader_epoch: self.known.leader_epoch,
            unclean: true,
            unexplained: false,
            acknowledged_alone: false,
        });
        Ok(CommonPrefix {
            start: self.log.start_offset(),
            end,
            ..prefix
        })
    }

    /// Returns the first offset that a truncation to `end` removes or leaves in an open transaction.
    /// The source may end that transaction differently than the archive's chunks say.
    fn first_affected(&self, end: Offset, now: Now) -> Result<Offset, String> {
        if !(self.log.start_offset()..self.log.end_offset()).contains(&end) {
            return Ok(end);
        }
        let unknown = || format!("the transactions at offset {end} cannot be read");
        let snapshot = (self.log.plan_producer_scan(end))
            .and_then(|scan| self.log.finish_producer_scan(&scan, scan.run()))
            .map_err(|error| format!("{}: {error}", unknown()))?;
        let (states, _) = snapshot
            .and_then(|it| ProducerStates::from_snapshot(&it, now.wall).ok())
            .ok_or_else(unknown)?;
        Ok(states.first_unstable(end).unwrap_or(end))
    }

    /// Salvages all records from `first` on, or none.
    #[cfg_attr(feature = "mutations", without(MirrorRejoinsWithoutSalvage => Ok(())))]
    fn salvage_all(&mut self, first: Offset, now: Now, fx: &mut Effects<T>) -> Result<(), String> {
        let salvager = self.salvager.clone().filter(|_| self.salvage_policy.enable);
        let salvager = salvager.ok_or("salvage.enable is false")?;
        let (topic_id, index) = (self.identity.topic_id, self.identity.index);
        let policy = self.salvage_policy;
        let loss = Loss {
            first,
            unclean_epoch: self.known.leader_epoch,
            why: SalvageReason::Rejoin,
        };
        let saved = salvager.set_aside(&mut self.log, &self.identity, policy, loss, now);
        let saved = saved.map_err(|error| self.log_failed(error, fx).to_string())?;
        let failure = saved.iter().find_map(|outcome| match outcome {
            SalvageOutcome::Kept(item) | SalvageOutcome::AlreadyKept(item) if item.complete => None,
            SalvageOutcome::Failed(error) => Some(error.to_string()),
            _ => {
                Some("the copy needs more than salvage.copy.max.ms, or more disk space".to_owned())
            }
        });
        if let Some(cause) = failure {
            // If the partial copy cannot be removed now, the next start removes it.
            drop(
                self.log
                    .remove_redundant_salvage(&salvager.dir, topic_id, index),
            );
            return Err(cause);
        }
        fx.set_aside = saved;
        Ok(())
    }
}
