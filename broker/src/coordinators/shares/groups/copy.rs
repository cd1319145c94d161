//! Stores the start offsets that come from a mirror's source or from the archive.

use futures_util::future::{join_all, try_join_all};
use kuorum_coordinator::group::share::StateChange;
use kuorum_coordinator::shard::mirror::{Relation, SourceOffset, keeps_start};
use kuorum_coordinator::share::state::ShareKey;
use kuorum_coordinator::{Partitions, State};
use kuorum_protocol::{ErrorCode, TopicId};

use super::{Joins, ShareGroups, first_error};

impl ShareGroups {
    /// Gives a group the source's start offsets, except where it has continued in this cluster.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if a start would change under a member, and GROUP_ID_NOT_FOUND if the group
    /// is of another type. Any other error is worth a retry.
    pub async fn copy_offsets(
        &self,
        group: &str,
        offsets: &[SourceOffset],
        dry_run: bool,
    ) -> Result<Relation, ErrorCode> {
        let _permit = self.acquire(group, Joins::Refused).await?;
        let has_members = self.has_members(group)?;
        let (image, mut partitions) = (self.groups.metadata.image(), Partitions::new());
        let mut reads = Vec::new();
        for theirs in offsets {
            // The controller's metadata may be newer or older than this broker's.
            let topic = image
                .topic(&theirs.topic)
                .filter(|_| image.copies_offsets(group, &theirs.topic));
            let found = topic.zip(image.mirror_term(group, &theirs.topic));
            let (topic, term) = found.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            partitions
                .entry(topic.id)
                .or_default()
                .insert(theirs.partition);
            let key = ShareKey::new(group, topic.id, theirs.partition);
            reads.push(async move {
                let ours = self.state.summary(&key).await?;
                let kept = keeps_start(&ours, theirs, term);
                Ok::<_, ErrorCode>((kept, key, theirs.offset, ours.version))
            });
        }
        let (mut relation, mut copies) = (Relation::Same, Vec::new());
        for (kept, key, start, version) in try_join_all(reads).await? {
            match kept {
                Some(kept) => relation = relation.max(kept),
                None if has_members => return Err(ErrorCode::NonEmptyGroup),
                None => copies.push(async move { self.state.copy(&key, start, version).await }),
            }
        }
        if dry_run {
            return Ok(relation);
        }
        if !copies.is_empty() {
            let topics = partitions.keys().copied().collect();
            self.record(group, StateChange::Resetting(topics)).await?;
            first_error(join_all(copies).await)?;
        }
        self.record(group, StateChange::Initialized(partitions))
            .await?;
        Ok(relation)
    }

    /// Gives a group its archived start offsets in a restored topic, even if it has members. They
    /// get no state there until then, so any that exists is a newer reset, and stays.
    pub async fn restore_offsets(
        &self,
        group: &str,
        topic: TopicId,
        offsets: &[SourceOffset],
    ) -> Result<(), ErrorCode> {
        let _permit = self.acquire(group, Joins::Allowed).await?;
        let partitions = |offsets: &[SourceOffset]| {
            let indexes = offsets.iter().map(|it| it.partition).collect();
            Partitions::from([(topic, indexes)])
        };
        // The group must list the topic before it has state there.
        self.record(group, StateChange::Initialized(partitions(&[])))
            .await?;
        let starts = Vec::from_iter(offsets.iter().map(|it| (topic, it.partition, it.offset)));
        // Fencing would wait for the end of this restore.
        let trusted = partitions(offsets);
        first_error(self.store_starts(group, &starts, &trusted).await)?;
        self.record(group, StateChange::Initialized(trusted)).await
    }

    pub(super) fn has_members(&self, group: &str) -> Result<bool, ErrorCode> {
        self.groups
            .act(group, |shard, _, _| match shard.share_group(group) {
                Some(found) => Ok(found.state() != State::Empty),
                None if shard.describe(group).is_some() => Err(ErrorCode::GroupIdNotFound),
                None => Ok(false),
            })?
    }
}
