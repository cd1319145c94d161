//! Supports cluster recovery: reports this broker's logs to the controllers, and puts stray logs
//! back into use. A stray is a log that is kept on disk but belongs to no replica.

use std::io;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::inventory::{Inventory, LogReport, StrayReport};
use kuorum_protocol::IncarnationId;
use kuorum_storage::{Dir, FoundLog};
use tracing::info;

use super::{ReplicaSet, Shell};
use crate::{LOGGER, archive_note};

impl<S: Shell> ReplicaSet<S> {
    /// Lists the open logs and the stray logs (kept on disk, but no longer in use), without
    /// changing anything.
    ///
    /// # Errors
    ///
    /// If a log directory cannot be listed.
    pub fn inventory(&self, shell: &S, incarnation_id: IncarnationId) -> io::Result<Inventory> {
        let (damaged, restored) = (self.damaged.lock().clone(), self.restored.lock().clone());
        let failed = self.log_dirs.failed();
        let is_usable = |directory| {
            !self.hangs(directory) && !failed.iter().any(|(other, _)| *other == directory)
        };
        let mut logs = Vec::new();
        for (key, (location, hosted)) in self.select(|_, location| is_usable(location.directory)) {
            logs.push(shell.with(&hosted, |replica, _| {
                let log = replica.log();
                let first = log.segments().first().copied();
                LogReport {
                    topic: location.topic.to_string(),
                    topic_id: key.0,
                    partition: key.1,
                    directory: location.directory,
                    last_epoch: log.leader_epochs().latest(),
                    start_offset: log.start_offset(),
                    end_offset: log.end_offset(),
                    bytes: log.size_bytes(),
                    first_segment_bytes: first.map_or(0, |segment| segment.size_bytes),
                    first_segment_time: first.and_then(|segment| segment.max_timestamp),
                    last_time: log.latest_timestamp(),
                    highest_producer_id: log.producers().iter().map(|(id, _)| id).max(),
                    damaged: damaged.contains(&key),
                    restored: restored.contains(&key),
                    remote: archive_note::read(log.dir()),
                }
            }));
        }
        let strays = self.log_dirs.restorable()?.into_iter();
        let strays = strays.map(|stray| StrayReport {
            topic: stray.topic,
            topic_id: stray.topic_id,
            partition: stray.partition,
            directory: stray.directory,
            name: stray.name,
            bytes: stray.bytes,
        });
        // A log that was found at startup but could not be opened is in neither `logs` nor
        // `strays`, although it may have records. Report that such a log exists by setting
        // `some_offline`. Skip this check if any stray log has been put back into use. Restoring a
        // stray may close a healthy log of the same name, and that log would then look as if it had
        // failed to open.
        let is_unlisted = |found: &FoundLog<S::Dir>| {
            let is_closed = |id| self.get((id, found.partition)).is_none();
            restored.is_empty() && found.topic_id.is_some_and(is_closed)
        };
        Ok(Inventory {
            incarnation_id,
            quorum_ids: self.log_dirs.quorum_ids().to_vec(),
            some_offline: !self.log_dirs.all_online()
                || self.log_dirs.roots().any(|(_, dir)| dir.is_hung())
                || self.log_dirs.found().iter().any(is_unlisted),
            logs,
            strays: strays.collect(),
        })
    }

    /// Puts a stray log (kept on disk, but no longer in use) back into use, unless this broker
    /// already has a log for that topic id and partition. If a log with the same topic name and
    /// partition but another topic id exists, that log becomes a stray.
    ///
    /// # Errors
    ///
    /// If cluster metadata has already been applied to the replicas, or the stray does not exist or
    /// cannot be opened.
    pub fn restore_stray(&self, shell: &S, stray: &StrayReport) -> io::Result<()> {
        if self.log_dirs.is_settled() {
            return Err(io::Error::other("the recovery is over"));
        }
        let key = (stray.topic_id, stray.partition);
        if self.get(key).is_some() {
            return Ok(());
        }
        let (topic, partition) = (stray.topic.as_str(), stray.partition);
        let namesakes = self.select(|key, it| key.1 == partition && &*it.topic == topic);
        let namesakes: Vec<_> = namesakes.into_iter().map(|(key, _)| key).collect();
        // Close any open log that has the same topic name and partition as the log being restored.
        // `drop_replicas` deletes a log only if the metadata image shows its topic as deleted, so
        // with an empty image it renames these logs and keeps their files.
        self.drop_replicas(shell, &MetadataImage::default(), &namesakes);
        let found = self.log_dirs.restore(stray.directory, &stray.name)?;
        let opened = found
            .topic_id
            .and_then(|id| self.open_one(shell, &found, id));
        if opened.is_none() {
            return Err(io::Error::other(format!("{} cannot be opened", stray.name)));
        }
        self.restored.lock().insert(key);
        info!(target: LOGGER, topic, partition, stray = stray.name, "restored a stray log");
        Ok(())
    }
}
