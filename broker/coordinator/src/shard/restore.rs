//! What the group coordinator does when a topic or the cluster is restored from the archive.
//!
//! Invariant: until a restored topic's offsets are back, no client is told that its group has none.
//! It would otherwise start from `auto.offset.reset`, and skip or repeat records.

use std::collections::BTreeSet;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now, TopicId};

use super::Shard;
use super::mirror::SourceOffset;
use crate::group::classic::Leaving;
use crate::group::offsets::Commit;
use crate::records::{CommittedOffset, Entry};
use crate::step::{Effects, OffsetsQuery, Then};

impl<T> Shard<T> {
    /// Commits a group's archived offsets on the restored topic `topic_id`, even if it has members.
    ///
    /// A commit that a client has made on the restored topic is newer, and stays. But if another
    /// topic had the name in between, members may still hold positions in that one. They
    /// are removed, so that they rejoin and fetch the restored offsets.
    pub fn restore_offsets(
        &mut self,
        group: &str,
        topic_id: TopicId,
        offsets: &[SourceOffset],
        token: T,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        if self.shares.contains_key(group) {
            return fx.responses.push((token, Err(ErrorCode::GroupIdNotFound)));
        }
        let topic = self.topics.name(topic_id);
        let Some(topic) = topic.filter(|it| self.topics.awaits_offsets(it)) else {
            return fx.responses.push((token, Err(ErrorCode::UnknownTopicId)));
        };
        let (topic, name_reused) = (topic.to_owned(), self.topics.was_name_reused(topic));
        if name_reused && self.groups.get(group).is_some_and(|it| it.wants(&topic)) {
            self.remove_members(group, now, fx);
        }
        let mut entries = Vec::new();
        for archived in offsets {
            let partition = archived.partition;
            if !name_reused && self.offset(group, &topic, partition).is_some() {
                continue;
            }
            if !name_reused && self.is_changing(group, &topic, partition) {
                let error = Err(ErrorCode::UnstableOffsetCommit);
                return fx.responses.push((token, error));
            }
            entries.push(Entry::Offset {
                group: group.to_owned(),
                topic: topic.clone(),
                partition,
                value: Some(CommittedOffset {
                    offset: archived.offset,
                    leader_epoch: LeaderEpoch::UNKNOWN,
                    metadata: archived.metadata.clone(),
                    committed_at: now.wall,
                    expires_at: None,
                    topic_id: Some(topic_id),
                    origin: None,
                }),
            });
        }
        self.write(group, entries, None, Then::Response(token), fx);
    }

    /// Whether a commit is being replicated or is part of an open transaction.
    fn is_changing(&self, group: &str, topic: &str, partition: i32) -> bool {
        let writes = self.pending.iter().filter(|write| write.group == group);
        self.is_unstable(group, topic, partition)
            || writes.flat_map(|write| &write.entries).any(|entry| {
                matches!(entry, Entry::Offset { topic: name, partition: index, .. }
                    if name == topic && *index == partition)
            })
    }

    /// Whether an open transaction may still change some group's offset on one of `topics`.
    pub fn has_undecided_offsets(&self, topics: &BTreeSet<String>) -> bool {
        let writes = self.pending.iter().filter(|it| it.producer.is_some());
        let mut entries = writes.flat_map(|it| &it.entries);
        let mut offsets = self.groups.values().flat_map(|it| it.offsets.partitions());
        entries.any(|it| matches!(it, Entry::Offset { topic, .. } if topics.contains(topic)))
            || offsets.any(|(topic, _, it)| it.is_unstable() && topics.contains(topic))
    }

    /// Whether the query names a topic whose offsets are still being restored.
    #[cfg_attr(feature = "mutations", without(RestoredOffsetsNotAwaited => false))]
    pub(super) fn awaits_offsets(&self, wanted: &OffsetsQuery) -> bool {
        let mut topics = wanted.topics.iter().flatten();
        topics.any(|(topic, _)| self.topics.awaits_offsets(topic))
    }

    /// Whether members may hold positions in another topic that had this restored topic's name.
    fn has_stale_positions(&self, topic: &str) -> bool {
        self.topics.awaits_offsets(topic) && self.topics.was_name_reused(topic)
    }

    pub(super) fn commits_stale_positions(&self, commits: &[Commit]) -> bool {
        commits.iter().any(|it| self.has_stale_positions(&it.topic))
    }

    /// Removes the members that may hold such positions, even if their group has no archived offset.
    pub fn remove_stale_members(&mut self, now: Now, fx: &mut Effects<T>) {
        let mut stale = Vec::new();
        for (name, group) in &self.groups {
            let topics = group.members.subscriptions().unwrap_or_default();
            if topics.iter().any(|it| self.has_stale_positions(it)) {
                stale.push(name.clone());
            }
        }
        stale.sort();
        for group in stale {
            self.remove_members(&group, now, fx);
        }
    }

    /// Removes the members of every group. In a restored cluster they would delay the first
    /// rebalance by a session timeout or, if they still run, commit offsets of lost records.
    pub fn remove_all_members(&mut self, now: Now, fx: &mut Effects<T>) {
        self.remove_all_share_members(now, fx);
        let mut groups = Vec::from_iter(self.groups.keys().cloned());
        groups.sort();
        for group in groups {
            self.remove_members(&group, now, fx);
        }
    }

    fn remove_members(&mut self, group: &str, now: Now, fx: &mut Effects<T>) {
        let members = self.describe(group).into_iter().flat_map(|it| it.members);
        let leaving = Vec::from_iter(members.map(|member| Leaving {
            member_id: member.member_id,
            instance_id: member.instance_id,
        }));
        if !leaving.is_empty() {
            self.leave(group, &leaving, now, fx);
        }
    }
}
