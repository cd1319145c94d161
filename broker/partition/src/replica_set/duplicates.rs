//! Chooses between several logs of one partition. A replica that moves away and back while its log
//! directory is offline leaves such a second log.
//!
//! Invariant: the most complete log is used, and the others are kept as strays.

use std::collections::BTreeMap;

use kuorum_protocol::TopicId;
use kuorum_storage::FoundLog;
use tracing::warn;

use super::opening::keeps_all;
use super::unverified::end_of;
use super::{Key, ReplicaSet, Shell};
use crate::LOGGER;

impl<S: Shell> ReplicaSet<S> {
    /// Returns one of the `found` logs for each partition.
    pub(super) fn without_duplicates<'a>(
        &self,
        shell: &S,
        found: Vec<(&'a FoundLog<S::Dir>, TopicId)>,
    ) -> Vec<(&'a FoundLog<S::Dir>, TopicId)> {
        let end = |found: &FoundLog<S::Dir>| {
            let opened = self.log_dirs.open_log(found, keeps_all(), shell.now());
            opened.ok().map(|(log, _)| end_of(&log))
        };
        let mut kept = Vec::with_capacity(found.len());
        let mut positions: BTreeMap<Key, usize> = BTreeMap::new();
        for (log, id) in found {
            let position = *positions.entry((id, log.partition)).or_insert(kept.len());
            let Some((other, _)) = kept.get_mut(position) else {
                kept.push((log, id));
                continue;
            };
            match (end(log), end(other)) {
                (Some(own), Some(others)) if own.is_after(others) => {
                    self.keep_as_stray(std::mem::replace(other, log), id);
                }
                (Some(_), Some(_)) => self.keep_as_stray(log, id),
                // A log that cannot be opened may be the current one, so the replica stays offline
                // with it.
                (None, _) => *other = log,
                (Some(_), None) => {}
            }
        }
        kept
    }

    fn keep_as_stray(&self, log: &FoundLog<S::Dir>, id: TopicId) {
        let (topic, partition, directory) = (&*log.topic, log.partition, log.directory);
        match self
            .log_dirs
            .rename_to_stray(topic, partition, id, directory)
        {
            Ok(stray) => warn!(target: LOGGER, topic, partition, %directory, stray,
                "the older of two logs of a partition is kept as a stray"),
            Err(cause) => warn!(target: LOGGER, topic, partition, %directory, %cause,
                "the older of two logs of a partition could not be renamed"),
        }
    }
}
