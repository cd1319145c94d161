//! A replica's view of its partition's archive: the log start, uploads and local retention.
//!
//! Invariant: local retention and compaction stay below the committed archived end. In a tiered
//! partition, everything else deletes only below the committed log start.

#[cfg(test)]
pub(super) mod tests;

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::archive::{ObjectRef, RemoteLog};
use kuorum_metadata::rpc::archive::{AlterArchive, ArchiveChange};
use kuorum_protocol::{LeaderEpoch, Monotonic, Now, Offset, Timestamp};
use kuorum_replication::archive::{
    ArchiveSettings, ArchiveView, LocalExpiry, Retention, Upload, log_start,
};
use kuorum_storage::{Deletion, Dir, LogError};
use tokio::sync::oneshot;

use super::{Effects, Partition, Role};
use crate::archive_note;

/// Local retention checks and deletes about this much at a time.
const DELETION_BYTES: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(super) struct ArchiveState {
    settings: ArchiveSettings,
    /// Of version 0 while the metadata has none.
    remote: RemoteLog,
    is_checkpoint_due: bool,
    holds: Vec<Weak<Offset>>,
    leading: Leading,
}

/// What lasts for one leader epoch. See [`ArchiveView`] for the fields.
#[derive(Debug, Default)]
struct Leading {
    wanted_start: Offset,
    waiting_since: Option<Monotonic>,
    expired_locally: Offset,
    /// The log's history counter when all chunks were written.
    written_from: Option<u64>,
    rewind_to: Option<Offset>,
    damaged_at: Option<Offset>,
    /// The last batches before the local start, for a mirror's comparison.
    archived_batches: Bytes,
}

/// Keeps a replica's compaction and local retention below an offset, until it is dropped.
#[derive(Clone, Debug)]
#[must_use]
pub struct ArchiveHold(Arc<Offset>);

/// An upload, with the state that it was planned in.
#[derive(Clone, Debug)]
pub struct PlannedUpload {
    pub upload: Upload,
    pub remote: RemoteLog,
    pub local_start: Offset,
    pub chunk_bytes: u64,
    pub retention: Retention,
    /// An offset whose chunk was found missing or damaged.
    pub damaged_at: Option<Offset>,
    leader_epoch: LeaderEpoch,
    history: u64,
    limits: RetentionLimits,
}

/// A topic's retention settings: whether `cleanup.policy` includes `delete`, the value of
/// `retention.ms`, and the value of `retention.bytes`.
type RetentionLimits = (bool, Option<i64>, Option<i64>);

impl PlannedUpload {
    /// Whether it writes records again that are archived already.
    #[must_use]
    pub fn rewrites(&self) -> bool {
        self.upload.keep_until < self.remote.end
    }
}

/// Records that local retention deletes once they are found in the archive.
#[derive(Clone, Debug)]
pub struct LocalDeletion {
    pub offsets: Range<Offset>,
    pub remote: RemoteLog,
    pub was_compacted: bool,
    history: u64,
}

impl<D: Dir, T> Partition<D, T> {
    /// Sets what the metadata says about the archive. Call it before [`Self::apply`].
    pub fn set_archive(
        &mut self,
        settings: ArchiveSettings,
        remote: Option<&RemoteLog>,
        fx: &mut Effects<T>,
    ) {
        let start = self.log_start();
        if settings.uploads || remote.is_some() || self.archive.is_some() {
            let state = self.archive.get_or_insert_default();
            let (remote, leading) = (remote.cloned().unwrap_or_default(), &mut state.leading);
            if remote.end != state.remote.end {
                leading.waiting_since = None;
            }
            leading.written_from.take_if(|_| !settings.uploads);
            (leading.rewind_to).take_if(|to| remote.end.max(remote.start) <= *to);
            state.is_checkpoint_due |= remote != state.remote;
            // Both decide which followers may serve a consumer.
            fx.replicas_changed |= settings != state.settings || remote != state.remote;
            (state.settings, state.remote) = (settings, remote);
            fx.deletions_advanced = true;
        }
        self.follow_committed_start();
        // Waiting fetches must learn the new log start.
        fx.role_changed |= self.log_start() != start;
    }

    /// Returns the log start that clients and followers see. The local log may begin later.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        let local = self.log.start_offset();
        self.remote_log().map_or(local, |it| log_start(it, local))
    }

    /// Returns what the archive holds of this partition.
    #[must_use]
    pub fn remote_log(&self) -> Option<&RemoteLog> {
        let remote = &self.archive.as_ref()?.remote;
        (*remote != RemoteLog::default()).then_some(remote)
    }

    /// Whether records may be only in the archive.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.remote_log().is_some_and(|it| it.tiered)
    }

    /// Whether the topic has `remote.storage.enable`.
    pub(super) fn wants_tiering(&self) -> bool {
        (self.archive.as_ref()).is_some_and(|state| state.settings.tiering)
    }

    /// Whether the partition's leader uploads chunks.
    #[must_use]
    pub fn is_archived(&self) -> bool {
        self.archive.as_ref().is_some_and(|it| it.settings.uploads)
    }

    /// Returns the offset at which the next chunk begins.
    #[must_use]
    pub fn archived_end(&self) -> Offset {
        let end = self.remote_log().map(|it| it.end.max(it.start));
        self.log_start().max(end.unwrap_or_default())
    }

    /// Keeps compaction and local retention below the current archived end.
    pub fn hold_archive(&mut self) -> ArchiveHold {
        self.hold_from(self.archived_end())
    }

    /// Keeps compaction and local retention below `offset`.
    pub fn hold_from(&mut self, offset: Offset) -> ArchiveHold {
        let hold = ArchiveHold(Arc::new(offset));
        if let Some(state) = &mut self.archive {
            state.holds.retain(|it| it.strong_count() > 0);
            state.holds.push(Arc::downgrade(&hold.0));
        }
        hold
    }

    /// Returns the offset below which the archive no longer needs the local records.
    fn released_until(&self) -> Offset {
        let holds = self.archive.iter().flat_map(|it| &it.holds);
        let held = holds.filter_map(Weak::upgrade).map(|it| *it);
        held.fold(self.archived_end(), Offset::min)
    }

    #[cfg_attr(feature = "mutations", without(
        CompactionOutrunsArchive => self.last_stable_offset()
    ))]
    pub(super) fn compaction_limit(&self) -> Offset {
        match self.is_archived() {
            true => self.last_stable_offset().min(self.released_until()),
            false => self.last_stable_offset(),
        }
    }

    pub(super) fn end_archive_epoch(&mut self) {
        self.with_leading(|it| *it = Leading::default());
    }

    fn with_leading(&mut self, change: impl FnOnce(&mut Leading)) {
        if let Some(state) = &mut self.archive {
            change(&mut state.leading);
        }
    }
}

/// Moving the log start.
impl<D: Dir, T> Partition<D, T> {
    /// Whether the log start moves through the controllers. It does as soon as the topic asks for
    /// tiering, because the commit that begins it may be under way with the current start.
    pub(super) fn commits_start(&self) -> bool {
        let state = self.archive.as_ref();
        state.is_some_and(|it| it.remote.tiered || (it.settings.uploads && it.settings.tiering))
    }

    /// Returns the log start that a restart would find.
    pub(super) fn durable_log_start(&self) -> Offset {
        match self.archive.as_ref().filter(|_| self.commits_start()) {
            Some(state) if state.remote.tiered => state.remote.start,
            Some(_) => Offset::ZERO,
            None => self.log.durable_start(),
        }
    }

    /// Has [`Self::archive_change`] commit `start` if the partition is or becomes tiered.
    pub(super) fn request_start(&mut self, start: Offset) {
        self.with_leading(|it| it.wanted_start = it.wanted_start.max(start));
    }

    /// Raises a mirror's log start in memory. Archived records stay until that is committed.
    pub(super) fn raise_log_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        self.request_start(start);
        match self.remote_log().is_some_and(RemoteLog::has_remote_records) {
            true => Ok(self.log_start()),
            false => self.log.raise_start(start),
        }
    }

    /// Raises a leader's local start to the log start. Followers learn it from their fetches.
    pub(super) fn follow_committed_start(&mut self) {
        if self.is_leader() && self.is_tiered() && !self.awaits_archive_rewind() {
            let start = self.log_start().min(self.high_watermark);
            // This fails only in a log that has failed, and so serves no reader.
            drop(self.log.raise_start(start));
        }
    }

    fn retention(&self, now: Timestamp) -> Option<Retention> {
        let (config, remote) = (self.log.config(), self.remote_log()?);
        let applies = remote.tiered && config.delete && self.has_own_retention();
        if !applies || self.comparison.is_some() {
            return None;
        }
        // The segment with the archived end is left out, so that no byte counts twice.
        let segments = self.log.segments().into_iter();
        let later = segments.filter(|it| it.base_offset >= remote.end);
        let bytes = remote.bytes + later.map(|it| it.size_bytes).sum::<u64>();
        let limit = config.retention_bytes.map_or(u64::MAX, i64::unsigned_abs);
        Some(Retention {
            cutoff: (config.retention_ms).map(|it| Timestamp(now.0.saturating_sub(it))),
            excess_bytes: bytes.saturating_sub(limit),
        })
    }

    /// Applies `retention.*` as a tiered partition's leader. Returns the offsets that the next
    /// [`Self::archive_change`] deletes.
    pub fn expire_tiered(&mut self, now: Now) -> Option<Range<Offset>> {
        self.archive_leader_epoch()?;
        let retention = self.retention(now.wall)?;
        let (log, until) = (&self.log, self.high_watermark);
        let end = |deletion: Option<Deletion>| {
            let end = deletion.map(|it| it.end);
            end.filter(|it| *it > log.start_offset())
                .unwrap_or_default()
        };
        let local = LocalExpiry {
            start: log.start_offset(),
            by_size: end(log.would_delete(None, log.config().retention_bytes, now, until)),
            by_any_limit: end(log.expired(now, until).map(|(_, it)| it)),
        };
        let start = retention.start_without_store(self.remote_log()?, &local);
        let deleted = self.log_start()..self.limit_retention(start.min(until));
        self.request_start(deleted.end);
        (!deleted.is_empty()).then_some(deleted)
    }
}

/// The leader's changes to the archive.
impl<D: Dir, T> Partition<D, T> {
    fn archive_leader_epoch(&self) -> Option<LeaderEpoch> {
        let leader = self.leader().filter(|_| !self.is_restoring())?;
        Some(leader.leader_epoch())
    }

    fn archive_view(&self, now: Now) -> Option<(ArchiveView, &RemoteLog)> {
        self.archive_leader_epoch()?;
        let (state, leader, log) = (self.archive.as_ref()?, self.leader()?, &self.log);
        let (start, end, leading) = (self.log_start(), self.archived_end(), &state.leading);
        let last_stable = self.last_stable_offset();
        let bytes_after = |offset: Offset| log.bytes_after(offset.max(log.start_offset()));
        let view = ArchiveView {
            settings: state.settings,
            now: now.wall,
            local_start: log.start_offset(),
            durable_start: log.durable_start(),
            is_start_replicated: leader.isr_begins_at(start),
            all_hold_start: leader.all_hold(start),
            wanted_start: leading.wanted_start,
            last_stable,
            waiting_bytes: bytes_after(end).saturating_sub(bytes_after(last_stable)),
            waited: (leading.waiting_since).map_or(Duration::ZERO, |it| now.monotonic.since(it)),
            expired_locally: leading.expired_locally,
            compaction_waits: log.config().compact
                && log.segments().last().is_some_and(|it| it.base_offset > end),
            cleaned: log.cleaned(),
            wrote_all_chunks: leading.written_from.is_some(),
            is_rewritten: leading.written_from != Some(log.history()),
            is_rejoining: self.comparison.is_some(),
            rewind_to: leading.rewind_to,
            damaged_at: leading.damaged_at,
        };
        Some((view, &state.remote))
    }

    fn alter_archive(&self, change: ArchiveChange) -> AlterArchive {
        AlterArchive {
            topic_id: self.identity.topic_id,
            partition: self.identity.index,
            leader_epoch: self.known.leader_epoch,
            change,
        }
    }

    /// Returns the change that is due and needs no request to the store.
    #[must_use]
    pub fn archive_change(&self, now: Now) -> Option<AlterArchive> {
        let (view, remote) = self.archive_view(now)?;
        Some(self.alter_archive(view.next_change(remote)?))
    }

    /// Returns the next step by which a leader that cannot load gives up the archived records, if
    /// the settings ask for that. Without `has_store`, an archive that is only a backup is given up.
    #[must_use]
    pub fn abandon_load(&self, has_store: bool, now: Now) -> Option<AlterArchive> {
        let waits = self.is_loading() && self.is_assigned_leader() && !self.is_restoring();
        let state = self.archive.as_ref().filter(|_| waits)?;
        let (mut settings, remote) = (state.settings, &state.remote);
        settings.excluded |= !has_store;
        // The local log and the followers say nothing about the log start until the load has ended.
        let view = ArchiveView {
            settings,
            now: now.wall,
            local_start: remote.start,
            durable_start: remote.start,
            is_start_replicated: true,
            ..ArchiveView::default()
        };
        let change = view.next_change(remote)?;
        (remote.tiered || settings.excluded).then(|| self.alter_archive(change))
    }

    /// Returns the next upload to the archive, if one is due. The upload also drops the archived
    /// chunks that are past retention at the time `expiry`.
    pub fn plan_upload(&mut self, now: Now, expiry: Timestamp) -> Option<PlannedUpload> {
        let leader_epoch = self.archive_leader_epoch()?;
        if self.archived_end() < self.last_stable_offset() {
            self.with_leading(|it| it.waiting_since = it.waiting_since.or(Some(now.monotonic)));
        }
        let (view, remote) = self.archive_view(now)?;
        Some(PlannedUpload {
            upload: view.next_upload(remote)?,
            remote: remote.clone(),
            local_start: view.local_start,
            chunk_bytes: view.settings.chunk_bytes,
            retention: self.retention(expiry).unwrap_or_default(),
            limits: self.retention_limits(),
            damaged_at: view.damaged_at,
            leader_epoch,
            history: self.log.history(),
        })
    }

    /// Whether the upload can still be committed. Chunks that replace others must come from one
    /// view of the log, or they could have a record and lack its tombstone.
    #[must_use]
    pub fn is_upload_current(&self, plan: &PlannedUpload) -> bool {
        self.archive_leader_epoch() == Some(plan.leader_epoch)
            && (self.archive.as_ref()).is_some_and(|it| it.remote.version == plan.remote.version)
            && (!plan.rewrites() || self.log.history() == plan.history)
    }

    /// Whether the topic's retention settings are unchanged since the upload was planned.
    #[must_use]
    pub fn has_retention_of(&self, plan: &PlannedUpload) -> bool {
        self.retention_limits() == plan.limits
    }

    fn retention_limits(&self) -> RetentionLimits {
        let config = self.log.config();
        (config.delete, config.retention_ms, config.retention_bytes)
    }

    /// Returns the request that commits the upload's result, unless the upload is outdated.
    #[must_use]
    pub fn commit_upload(&self, plan: &PlannedUpload, result: RemoteLog) -> Option<AlterArchive> {
        self.is_upload_current(plan)
            .then(|| self.alter_archive(ArchiveChange::Commit(result)))
    }

    /// Called once the upload is committed.
    pub fn finish_upload(&mut self, plan: &PlannedUpload) {
        let is_whole = plan.upload.keep_until <= plan.upload.start;
        if is_whole && self.archive_leader_epoch() == Some(plan.leader_epoch) {
            self.with_leading(|it| it.written_from = Some(plan.history));
        }
    }

    /// Sets the offset from which a leader uploads again, because an object is missing or damaged.
    pub fn set_archive_damage(&mut self, at: Option<Offset>) {
        self.with_leading(|it| it.damaged_at = at);
    }
}

/// A mirror's rejoin.
impl<D: Dir, T> Partition<D, T> {
    /// Returns the manifest and the local start, if a comparison waits for the batches before it.
    #[must_use]
    pub fn needs_archived_batches(&self) -> Option<(ObjectRef, Offset)> {
        let (manifest, start) = (
            self.remote_log()?.manifest.as_ref()?,
            self.log.start_offset(),
        );
        let compares = self.is_leader() && self.comparison.is_some();
        (compares && self.log_start() < start && self.archived_batches().is_empty())
            .then(|| (manifest.clone(), start))
    }

    /// Supplies what [`Self::needs_archived_batches`] has asked for.
    pub fn set_archived_batches(&mut self, asked: &(ObjectRef, Offset), batches: Bytes) {
        if self.needs_archived_batches().as_ref() == Some(asked) {
            self.with_leading(|it| it.archived_batches = batches);
        }
    }

    pub(super) fn archived_batches(&self) -> Bytes {
        let state = self.archive.as_ref();
        state.map_or_else(Bytes::new, |it| it.leading.archived_batches.clone())
    }

    /// Whether the archive still has records that a mirror's rejoin has truncated from this log.
    #[must_use]
    pub fn awaits_archive_rewind(&self) -> bool {
        (self.archive.as_ref()).is_some_and(|it| it.leading.rewind_to.is_some())
    }

    /// Follows a rejoin's truncation. Chunks record the outcomes of their transactions, so those of
    /// transactions that are open again must go too.
    pub(super) fn rewind_archive(&mut self) {
        let to = self.log.last_stable_offset(self.log.end_offset());
        if self.archived_end() > to {
            self.with_leading(|it| it.rewind_to = Some(to));
        }
    }
}

/// Local retention.
impl<D: Dir, T> Partition<D, T> {
    /// Whether the remote log has changed since its copy in the log's directory was written.
    #[must_use]
    pub fn is_archive_checkpoint_due(&self) -> bool {
        !matches!(self.role, Role::Failed(_))
            && self.archive.as_ref().is_some_and(|it| it.is_checkpoint_due)
    }

    /// Plans the [job](Self::next_job) that writes that copy, and sends what it has written.
    pub fn begin_archive_checkpoint(&mut self) -> oneshot::Receiver<io::Result<RemoteLog>> {
        let (sender, outcome) = oneshot::channel();
        let remote = self.remote_log().cloned().unwrap_or_default();
        if !matches!(self.role, Role::Failed(_)) {
            self.log.begin_foreign_job(move |dir| {
                drop(sender.send(archive_note::save(dir, &remote).map(|()| remote)));
            });
        }
        outcome
    }

    pub fn finish_archive_checkpoint(&mut self, saved: &RemoteLog) {
        if let Some(state) = &mut self.archive {
            state.is_checkpoint_due = state.remote != *saved;
        }
    }

    /// Returns the offset up to which segments below `until` are past `local.retention.*`.
    fn expired_locally(&self, now: Now, until: Offset) -> Option<Offset> {
        let settings = &self.archive.as_ref()?.settings;
        let applies = settings.uploads && settings.tiering && !settings.copy_disabled;
        let is_sound = !matches!(self.role, Role::Failed(_))
            && self.reconciled_epoch == Some(self.known.leader_epoch)
            && self.log.damaged_at().is_none()
            && !(self.is_leader() && self.comparison.is_some());
        if !(applies && is_sound && self.is_tiered()) {
            return None;
        }
        let (ms, bytes) = (settings.local_retention_ms, settings.local_retention_bytes);
        let end = self.log.would_delete_locally(ms, bytes, now, until)?.end;
        (end > self.log.start_offset()).then_some(end)
    }

    fn deletable_locally(&self, now: Now) -> Option<Offset> {
        self.expired_locally(now, self.released_until().min(self.high_watermark))
    }

    /// Returns the archived records that are past local retention. A leader also notes those that
    /// are not archived yet, which makes an upload due.
    pub fn plan_local_deletion(&mut self, now: Now) -> Option<LocalDeletion> {
        let expired = self.expired_locally(now, self.high_watermark)?;
        self.with_leading(|it| it.expired_locally = expired);
        let (start, end) = (self.log.start_offset(), self.deletable_locally(now)?);
        let mut bytes = 0;
        let kept = self.log.segments().into_iter().find(|segment| {
            let is_enough = bytes >= DELETION_BYTES && segment.base_offset > start;
            bytes += segment.size_bytes;
            is_enough
        });
        Some(LocalDeletion {
            offsets: start.max(self.log_start())..kept.map_or(end, |it| it.base_offset.min(end)),
            remote: self.remote_log()?.clone(),
            was_compacted: self.log.cleaned() > start,
            history: self.log.history(),
        })
        .filter(|it| !it.offsets.is_empty())
    }

    /// Plans the [jobs](Self::next_job) that delete records which were found in the archive.
    /// Returns `false` if they may no longer be deleted.
    pub fn begin_local_deletion(
        &mut self,
        checked: &LocalDeletion,
        now: Now,
        fx: &mut Effects<T>,
    ) -> bool {
        let end = checked.offsets.end;
        if self.log.history() != checked.history || self.deletable_locally(now) < Some(end) {
            return false;
        }
        let begun = self.log.begin_advance_start(end);
        begun.map_err(|error| self.log_failed(error, fx)).is_ok()
    }
}
