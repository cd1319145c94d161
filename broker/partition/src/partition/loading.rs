//! Makes a replica's log agree with the archive. A follower loads when it is below its leader's
//! local start. A leader loads when it is being restored, or when its log lacks or contradicts the
//! archived end.
//!
//! Invariant: a replica does not begin its leader epoch until it has loaded, so no archived offset
//! is used twice. What is left to load is read from the log, so an interrupted load resumes.

use std::io;
use std::sync::Arc;

use kuorum_metadata::archive::{PendingRestore, RemoteLog, RestoredLog};
use kuorum_protocol::{LeaderEpoch, Now, Offset};
use kuorum_replication::follower::TruncationAction;
use kuorum_replication::loading::History;
use kuorum_storage::{AppendError, Dir, LogError, ProducerStates, SpaceLevel};
use thiserror::Error;

use super::{Effects, LeaderHint, Partition, ReadError, ReadSpec, Reader, Role};
use crate::archive_note;

/// What a replica must load from the archive.
#[derive(Clone, Debug)]
pub struct Load {
    pub leader_epoch: LeaderEpoch,
    pub remote: RemoteLog,
    /// Whether the log must first be brought to the archived end with [`Partition::align`].
    pub needs_chunks: bool,
    /// Has the tails that follow the chunks, if this replica is the leader of a restore.
    pub restore: Option<Arc<PendingRestore>>,
}

impl Load {
    /// Returns the offset that the log must reach.
    #[must_use]
    pub fn end(&self) -> Offset {
        let archived = self.remote.end.max(self.remote.start);
        self.restore
            .as_ref()
            .map_or(archived, |it| it.end.max(archived))
    }
}

/// Why a step of a load was not taken.
#[derive(Debug, Error)]
pub enum LoadError {
    #[error("the partition has changed during the load")]
    Changed,
    #[error("the replica's disk is full")]
    DiskFull,
    #[error("the archived batches do not fit the log: {0}")]
    Refused(AppendError),
    #[error("the remote log checkpoint cannot be written: {0}")]
    Checkpoint(io::Error),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl<D: Dir, T> Partition<D, T> {
    /// Sets the state of the partition's restore. Call it before [`Self::apply`]. A stale image
    /// cannot make a finished restore pending again.
    pub fn set_restore(&mut self, restored: Option<RestoredLog>, pending: Option<&PendingRestore>) {
        if self.restored != restored || pending.is_none() {
            self.pending_restore = pending.cloned().map(Arc::new);
        }
        self.restored = restored;
    }

    /// Whether the partition serves no client, because the metadata says that it is being restored.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.pending_restore.is_some()
    }

    /// Whether this replica waits for [`Self::plan_load`] and its steps.
    #[must_use]
    pub fn is_loading(&self) -> bool {
        self.loading && !matches!(self.role, Role::Failed(_))
    }

    /// Whether this replica, which the metadata makes the leader of `epoch`, cannot be read yet.
    #[must_use]
    pub fn is_preparing_to_lead(&self, epoch: LeaderEpoch) -> bool {
        !matches!(self.role, Role::Failed(_))
            && (self.known.leader_epoch < epoch || self.loading || self.is_restoring())
    }

    pub(super) fn begin_loading(&mut self, fx: &mut Effects<T>) {
        self.loading = true;
        fx.needs_load = true;
    }

    pub(super) fn is_assigned_leader(&self) -> bool {
        self.known.leader == Some(self.identity.me)
    }

    fn history(&self) -> History {
        let epochs = self.log.leader_epochs().entries().iter();
        History {
            offsets: self.log.start_offset()..self.log.end_offset(),
            epochs: epochs.map(|it| (it.epoch, it.start)).collect(),
        }
    }

    /// Returns what the log lacks for this replica's role.
    #[cfg_attr(feature = "mutations", without(
        LeaderIgnoresArchive if self.is_assigned_leader() && !self.is_restoring() => None
    ))]
    pub(super) fn missing_from_archive(&self) -> Option<Load> {
        let leads = self.is_assigned_leader();
        let restore = self.pending_restore.clone().filter(|_| leads);
        let remote = self
            .remote_log()
            .filter(|it| leads || it.has_remote_records());
        if remote.is_none() && restore.is_none() {
            return None;
        }
        let mut remote = remote.cloned().unwrap_or_default();
        if let Some(restore) = &restore {
            remote.start = remote.start.max(restore.start);
        }
        let load = Load {
            leader_epoch: self.known.leader_epoch,
            needs_chunks: !self.history().continues(&remote),
            remote,
            restore,
        };
        (load.needs_chunks || self.log.end_offset() < load.end()).then_some(load)
    }

    /// Returns what is left to load. If nothing is, the replica starts to lead or to fetch.
    pub fn plan_load(&mut self, now: Now, fx: &mut Effects<T>) -> Option<Load> {
        if !self.is_loading() {
            return None;
        }
        let load = self.missing_from_archive();
        if load.is_none() {
            self.loading = false;
            match self.is_assigned_leader() {
                true => self.become_leader(&self.known.clone(), now, fx),
                false => fx.fetcher_ready = true,
            }
        }
        load
    }

    fn check_load(&self, load: &Load) -> Result<(), LoadError> {
        let end = self.remote_log().map_or(Offset::ZERO, |it| it.end);
        let is_current = self.is_loading()
            && self.known.leader_epoch == load.leader_epoch
            && self.is_tiered() == load.remote.tiered
            && end >= load.remote.end;
        is_current.then_some(()).ok_or(LoadError::Changed)
    }

    /// Salvages and truncates what differs from the archive, whose manifest lists `epochs`. The log
    /// then needs the archived batches from its end on. A tiered one may instead restart at the
    /// archived end, where the producer state is `producers`. Blocks on the disk.
    ///
    /// # Errors
    /// `Changed`, `Checkpoint`, `Log`.
    #[cfg_attr(feature = "mutations", without(
        LoadDropsProducers => let producers = ProducerStates::new()
    ))]
    pub fn align(
        &mut self,
        load: &Load,
        epochs: Vec<(LeaderEpoch, Offset)>,
        producers: ProducerStates,
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), LoadError> {
        self.check_load(load)?;
        let (remote, own) = (&load.remote, self.history());
        let offsets = remote.start..remote.end;
        let cut = match own.common_end(&History { offsets, epochs }) {
            Some(end) => TruncationAction::To(end),
            None if own.offsets.is_empty() => TruncationAction::To(own.offsets.end),
            None => TruncationAction::Restart(own.offsets.start.max(remote.start)),
        };
        self.cut(cut, now, fx);
        // A job may be writing the remote log checkpoint.
        self.finish_jobs(fx);
        self.check_load(load)?;
        // A follower's leader has verified the chunks of what a restart drops, but nobody has for a
        // leader. It keeps its records, unless the download would more than double its log.
        let kept = self.history().offsets;
        let is_close = remote.end.0 - kept.end.0 <= kept.end.0 - kept.start.0;
        let downloads = self.is_assigned_leader() && !kept.is_empty() && is_close;
        let start = match remote.has_remote_records() && !downloads {
            true => remote.end,
            false if self.log.end_offset() < remote.start => remote.start,
            false => return Ok(()),
        };
        let before = self.log_view();
        archive_note::save(self.log.dir(), remote).map_err(LoadError::Checkpoint)?;
        if let Err(error) = self.log.reset_with(start, producers) {
            self.offsets_before_failure = Some(before);
            return Err(LogError::from(self.log_failed(error, fx)).into());
        }
        self.high_watermark = start;
        Ok(())
    }

    /// Appends those of the archived `records` that the log lacks.
    ///
    /// # Errors
    /// Any [`LoadError`].
    pub fn append_loaded(
        &mut self,
        load: &Load,
        records: &[u8],
        now: Now,
        fx: &mut Effects<T>,
    ) -> Result<(), LoadError> {
        self.check_load(load)?;
        if self.log.dir().space_level() >= SpaceLevel::Full {
            return Err(LoadError::DiskFull);
        }
        let before = self.log_view();
        match self
            .log
            .append_archived(records, load.end(), load.leader_epoch, now)
        {
            Ok(_) => {
                self.request_flush(now, fx);
                Ok(())
            }
            Err(AppendError::Storage(failure)) => {
                self.offsets_before_failure = Some(before);
                self.fail(&failure, fx);
                Err(LogError::from(failure).into())
            }
            Err(refused) => Err(LoadError::Refused(refused)),
        }
    }

    /// Returns the leader epoch in which to tell the controllers that the restore is complete, once
    /// the old transactions are aborted and the in-sync replicas have the whole log.
    pub fn finish_restore(&mut self, now: Now, fx: &mut Effects<T>) -> Option<LeaderEpoch> {
        if !(self.is_restoring() && self.is_leader() && self.complete_opening(now, fx)) {
            return None;
        }
        let (end, flushed) = (self.log.end_offset(), self.log.flushed_end());
        // The tails are forgotten afterwards, so flush even if the topic does not require it.
        fx.log_dirty |= flushed < end;
        (self.high_watermark.min(flushed) == end).then_some(self.known.leader_epoch)
    }

    /// Makes consumers retry until the restore is complete.
    pub(super) fn check_not_restoring(&self, reader: Reader) -> Result<(), ReadError> {
        match self.is_restoring() && matches!(reader, Reader::Consumer { .. }) {
            true => Err(ReadError::NotLeader(LeaderHint {
                leader: None,
                ..self.leader_hint()
            })),
            false => Ok(()),
        }
    }

    /// Whether the fetch is from a follower that must load before it can continue from this log.
    ///
    /// One whose log ends exactly at the local start may have been truncated to there with records
    /// of another history, since this log has no earlier epochs to compare.
    pub(super) fn must_follower_load(&self, spec: &ReadSpec) -> bool {
        let Reader::Replica { broker, .. } = spec.reader else {
            return false;
        };
        let start = self.log.start_offset();
        if spec.from > start || start <= self.log_start() {
            return false;
        }
        let archived = self.remote_log().filter(|it| it.end == start);
        let is_known = |last: LeaderEpoch| {
            last.0 < 0
                || self.log.leader_epochs().epoch_at(start) == Some(last)
                || archived.is_some_and(|it| it.last_epoch == Some(last))
        };
        let agrees = spec.last_fetched_epoch.is_none_or(is_known)
            || spec.log_start >= Some(start)
            || self.known.isr.contains(&broker)
            || self.known.elr.contains(&broker);
        spec.from < start || !agrees
    }
}

#[cfg(test)]
mod tests;
