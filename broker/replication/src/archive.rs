//! What a partition's leader uploads to the archive, and what retention deletes from it.
//!
//! Invariant: while records may be only in the archive, the log start moves only by retention or on
//! request. It never follows a replica's local start.

#[cfg(test)]
mod tests;

use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::archive::RemoteLog;
use kuorum_metadata::rpc::archive::ArchiveChange;
use kuorum_protocol::record::BatchView;
use kuorum_protocol::{Offset, Timestamp};

/// How often a compacted partition's chunks are replaced.
const REPLACE_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// How long compaction waits for a chunk that is not due otherwise.
const COMPACTION_WAIT: Duration = Duration::from_secs(60);

/// A topic's archive settings. The default is that of a cluster without an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// The cluster has an archive, and the topic is not excluded.
    pub uploads: bool,
    /// `archive.enable` is false.
    pub excluded: bool,
    /// `remote.storage.enable`.
    pub tiering: bool,
    /// `remote.log.copy.disable`. It stops only local retention, as restore points need the chunks.
    pub copy_disabled: bool,
    /// `remote.log.delete.on.disable`.
    pub delete_on_disable: bool,
    pub local_retention_ms: Option<i64>,
    pub local_retention_bytes: Option<i64>,
    pub chunk_bytes: u64,
    pub chunk_age: Duration,
}

impl ArchiveSettings {
    /// The settings of `topic` as the image has them.
    #[must_use]
    pub fn of(image: &MetadataImage, topic: &str) -> Self {
        let topic = image.topic_archive(topic);
        Self {
            uploads: topic.enabled && image.archive_url().is_some(),
            excluded: !topic.enabled,
            tiering: topic.tiering,
            copy_disabled: topic.copy_disabled,
            delete_on_disable: topic.delete_on_disable,
            local_retention_ms: topic.local_retention_ms,
            local_retention_bytes: topic.local_retention_bytes,
            chunk_bytes: topic.chunk_bytes,
            chunk_age: topic.chunk_age,
        }
    }
}

/// Returns the log start that clients and followers see.
#[must_use]
#[cfg_attr(feature = "mutations", without(LogStartFollowsLocalStart => local_start))]
pub fn log_start(remote: &RemoteLog, local_start: Offset) -> Offset {
    match remote.tiered {
        true if remote.start < remote.end => remote.start,
        true => remote.start.max(local_start),
        false => local_start,
    }
}

/// The state of a leader that the rules depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct ArchiveView {
    pub settings: ArchiveSettings,
    pub now: Timestamp,
    pub local_start: Offset,
    /// The local start that a restart would find.
    pub durable_start: Offset,
    /// Whether every in-sync follower has deleted the records below the log start.
    pub is_start_replicated: bool,
    /// Whether every follower is known to have the records from the log start on.
    pub all_hold_start: bool,
    /// The log start that retention, DeleteRecords or a mirror's source has asked for.
    pub wanted_start: Offset,
    pub last_stable: Offset,
    /// The stable bytes after the archived end.
    pub waiting_bytes: u64,
    /// How long this leader has had such bytes.
    pub waited: Duration,
    /// The offset up to which local retention would delete.
    pub expired_locally: Offset,
    /// Whether a closed segment of a compacted log reaches past the archived end.
    pub compaction_waits: bool,
    /// The offset up to which the log is compacted.
    pub cleaned: Offset,
    /// Whether all chunks were written in this leader epoch.
    pub wrote_all_chunks: bool,
    /// Whether the log may have been compacted since all chunks were written.
    pub is_rewritten: bool,
    /// Whether a mirror compares the log with its source, and may truncate it.
    pub is_rejoining: bool,
    /// The offset from which a mirror's rejoin has made the archive invalid.
    pub rewind_to: Option<Offset>,
    /// An offset whose chunk was found missing or damaged.
    pub damaged_at: Option<Offset>,
}

/// A new manifest: the old chunks within `start..keep_until`, followed by new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upload {
    pub start: Offset,
    pub keep_until: Offset,
    /// Chunks are added until they reach this offset.
    pub min_end: Offset,
    pub max_end: Offset,
}

impl ArchiveView {
    /// Returns the next change to `remote` that needs no request to the store.
    #[must_use]
    pub fn next_change(&self, remote: &RemoteLog) -> Option<ArchiveChange> {
        let (settings, version) = (&self.settings, remote.version);
        let start = log_start(remote, self.local_start);
        let remove = (version > 0).then_some(ArchiveChange::Remove { version });
        let commit = |tiered, start| {
            ArchiveChange::Commit(RemoteLog {
                version: version + 1,
                start,
                tiered,
                remote_storage: tiered,
                committed_at: self.now,
                ..remote.clone()
            })
        };
        if let Some(end) = self.rewind_to {
            // A log that is all local is uploaded again, so that the rejoin needs no store.
            return remove.filter(|_| self.local_start <= start || end <= start);
        }
        let wants_tiering = settings.uploads && settings.tiering;
        if !remote.tiered {
            // An earlier leader may have archived less than this one holds.
            let is_short = start < remote.start;
            // Archived chunks may still hold values that compaction has since removed from the
            // local log, and tiered storage would serve those values.
            let is_outdated = remote.manifest.is_some() && self.cleaned > start;
            return match settings.excluded || (wants_tiering && (is_short || is_outdated)) {
                true => remove,
                false => wants_tiering.then(|| commit(true, start)),
            };
        }
        let wanted = self.wanted_start.max(start);
        if wanted > remote.start {
            return Some(ArchiveChange::AdvanceStart(wanted));
        }
        if settings.tiering {
            return (wants_tiering && !remote.remote_storage).then(|| commit(true, start));
        }
        // A restored partition is tiered without the setting, so nobody has disabled it there.
        let drops_history = settings.delete_on_disable && remote.remote_storage;
        let is_local = start >= remote.end || (self.local_start == start && self.all_hold_start);
        let is_start_safe = self.durable_start >= start && self.is_start_replicated;
        (is_start_safe && (drops_history || is_local)).then(|| commit(false, self.local_start))
    }

    /// Returns the upload that is due.
    #[must_use]
    pub fn next_upload(&self, remote: &RemoteLog) -> Option<Upload> {
        // Frequent DeleteRecords must not keep uploads from starting.
        let change = self.next_change(remote);
        if change.is_some_and(|it| !matches!(it, ArchiveChange::AdvanceStart(_))) {
            return None;
        }
        let start = log_start(remote, self.local_start).max(remote.start);
        let end = remote.end.max(start);
        let upload = |keep_until, min_end, max_end| {
            (min_end <= max_end).then_some(Upload {
                start,
                keep_until,
                min_end,
                max_end,
            })
        };
        if let Some(to) = self.rewind_to {
            return upload(to, to, to);
        }
        if !self.settings.uploads || self.is_rejoining {
            return None;
        }
        let rewrite_from = |offset| upload(offset, end.max(start.plus(1)), self.last_stable);
        if let Some(offset) = self.damaged_at.filter(|_| start < end) {
            return rewrite_from(offset.max(start));
        }
        if remote.manifest.is_some() && remote.summary.is_none_or(|it| it.first_end <= start) {
            return upload(end, end, end);
        }
        let is_compacted = !remote.tiered && self.cleaned > start;
        // This log may lack the tombstones for records that another leader has archived.
        if is_compacted && self.cleaned > end && !self.wrote_all_chunks {
            return rewrite_from(start);
        }
        if end < self.last_stable && self.is_chunk_due(remote, end) {
            return upload(end, end.plus(1), self.last_stable);
        }
        let is_old = (remote.replaced_at).is_none_or(|at| self.since(at) >= REPLACE_INTERVAL);
        rewrite_from(start).filter(|_| is_compacted && self.is_rewritten && is_old)
    }

    fn is_chunk_due(&self, remote: &RemoteLog, end: Offset) -> bool {
        // Counting from the last commit keeps frequent elections from delaying a chunk forever.
        let age = match remote.version {
            0 => self.waited,
            _ => self.waited.max(self.since(remote.committed_at)),
        };
        self.waiting_bytes >= self.settings.chunk_bytes
            || age >= self.settings.chunk_age
            || self.expired_locally > end
            || (self.compaction_waits && age >= COMPACTION_WAIT)
    }

    /// A time in the future counts too, so that a wrong clock cannot postpone an upload for long.
    fn since(&self, at: Timestamp) -> Duration {
        Duration::from_millis(self.now.0.abs_diff(at.0))
    }
}

/// Applies `retention.ms` and `retention.bytes` to a tiered partition's chunks, oldest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Records before this time have expired.
    pub cutoff: Option<Timestamp>,
    /// By how much the chunks and the later records exceed `retention.bytes`.
    pub excess_bytes: u64,
}

impl Retention {
    /// Whether the next chunks, of this size and highest timestamp, are deleted.
    pub fn deletes(&mut self, bytes: u64, newest: Timestamp) -> bool {
        let deletes = self.has_expired(newest) || self.excess_bytes >= bytes.max(1);
        if deletes {
            self.excess_bytes = self.excess_bytes.saturating_sub(bytes);
        }
        deletes
    }

    fn has_expired(&self, newest: Timestamp) -> bool {
        self.cutoff.is_some_and(|cutoff| newest < cutoff)
    }

    /// Returns the log start as far as it follows from the metadata, so that retention goes on
    /// while the store fails.
    #[must_use]
    pub fn start_without_store(mut self, remote: &RemoteLog, local: &LocalExpiry) -> Offset {
        let all_expired = remote.summary.is_some_and(|it| self.has_expired(it.newest));
        let archived = match remote.summary {
            Some(_) if all_expired => remote.end,
            Some(it) if self.deletes(it.first_bytes, it.first_newest) => it.first_end,
            _ => remote.start,
        };
        // Producers choose timestamps, so an expired segment says nothing about earlier records.
        let segments = match local.start <= archived.max(remote.start) {
            true => local.by_any_limit,
            false => local.by_size,
        };
        archived.max(segments).max(remote.start)
    }
}

/// Up to where `retention.*` would delete if the local log were all. Zero if it would not.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalExpiry {
    pub start: Offset,
    pub by_size: Offset,
    pub by_any_limit: Offset,
}

/// Whether the `archived` batch can stand in for the `local` one where their offsets overlap.
/// Replicas compact independently, so the bytes may differ if the log `was_compacted`.
#[must_use]
pub fn replaces(archived: &BatchView<'_>, local: &BatchView<'_>, was_compacted: bool) -> bool {
    archived.as_bytes() == local.as_bytes()
        || local.record_count() == 0
        || (was_compacted && archived.leader_epoch() == local.leader_epoch())
}
