//! Checks `partition.metadata`, which has no checksum, against the cluster metadata.
//!
//! Invariant: a log never gets another topic id if its own may be that of an earlier topic.

use kuorum_metadata::MetadataImage;
use kuorum_protocol::TopicId;
use kuorum_storage::{FoundLog, id_to_text};

use super::{Opened, ReplicaSet, Shell};

impl<S: Shell> ReplicaSet<S> {
    /// Opens the logs whose topic id was lost or damaged, under their real id. Called once, between
    /// [`Self::open_found`] and [`Self::log_states`]. Blocks on the disk.
    pub fn restore_topic_ids(&self, shell: &S, opened: &mut Opened, image: &MetadataImage) {
        for found in self.log_dirs.found() {
            let Some(id) = self.real_topic_id(found, image) else {
                continue;
            };
            let mut earlier = None;
            if let Some(key) = found.topic_id.map(|wrong| (wrong, found.partition)) {
                earlier = opened.0.remove(&key);
                if let Some((_, hosted)) = self.take(key) {
                    shell.on_removed(&hosted);
                    shell.with(&hosted, |replica, fx| replica.retire(fx));
                }
            }
            let found = &FoundLog {
                topic_id: Some(id),
                ..found.clone()
            };
            // An error takes the log directory offline, which the registration reports.
            if self.log_dirs.restore_topic_id(found, id).is_ok()
                && let Some(evidence) = self.open_one(shell, found, id)
            {
                // Only the first recovery of a log sees all of its damage.
                let evidence = earlier.unwrap_or_else(|| (found.topic.as_str().into(), evidence));
                opened.0.insert((id, found.partition), evidence);
            }
        }
    }

    /// Returns the id that `found` must have, if its file is wrong.
    fn real_topic_id(&self, found: &FoundLog<S::Dir>, image: &MetadataImage) -> Option<TopicId> {
        let topic = image.topic(&found.topic)?;
        // The controllers learn a replica's directory only once its log is durable there.
        let is_here = topic.partition(found.partition)?.directory(self.me) == Some(found.directory);
        let is_lost = is_here && self.get((topic.id, found.partition)).is_none();
        let is_damaged = |stored| {
            differs_in_one_digit(stored, topic.id)
                && image.topic_by_id(stored).is_none()
                && !image.was_deleted(stored)
        };
        // Without a recovery point, nothing would show that the directory lost its segments too.
        let is_certain = || {
            found
                .topic_id
                .map_or(found.known.recovery_point.0 > 0, is_damaged)
        };
        (is_lost && is_certain()).then_some(topic.id)
    }
}

/// Ids are random, so those of two topics are never this similar.
fn differs_in_one_digit(a: TopicId, b: TopicId) -> bool {
    let (a, b) = (id_to_text(a.0), id_to_text(b.0));
    a.bytes().zip(b.bytes()).filter(|(a, b)| a != b).count() == 1
}
