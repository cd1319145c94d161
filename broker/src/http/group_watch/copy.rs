//! Commits the offsets that a mirror has read from its source.
//!
//! Invariant: only an empty group is changed, and only for topics that still follow their source.

use futures_util::future::join_all;
use kuorum_coordinator::{Commit, State};
use kuorum_metadata::mirror_offsets::GroupOffsets;
use kuorum_metadata::rpc::mirror_sync::CopyOffsets;
use kuorum_protocol::LeaderEpoch;
use kuorum_protocol::error_code::ErrorCode;

use super::GroupWatch;

impl GroupWatch {
    /// Returns one error code per group.
    pub(super) async fn copy_offsets(&self, request: CopyOffsets) -> Vec<i16> {
        let groups = request.groups.into_iter();
        let results = join_all(groups.map(|it| self.copy_group(it, request.dry_run))).await;
        let code = |result: Result<(), ErrorCode>| result.err().map_or(0, ErrorCode::code);
        results.into_iter().map(code).collect()
    }

    async fn copy_group(&self, copied: GroupOffsets, dry_run: bool) -> Result<(), ErrorCode> {
        let (group, image) = (copied.group.as_str(), self.leaders.metadata.image());
        let mut commits = Vec::new();
        for it in copied.offsets {
            let topic = image.topic(&it.topic);
            let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
            if image
                .mirror_topic(topic.id)
                .is_some_and(|it| it.is_following())
            {
                commits.push(Commit {
                    topic: it.topic,
                    partition: it.partition,
                    offset: it.offset,
                    leader_epoch: LeaderEpoch::UNKNOWN,
                    metadata: it.metadata,
                    retention_ms: None,
                });
            }
        }
        // Every round repeats all offsets, so write only those that differ.
        let has_members = self.coordinators.act(group, |shard, _, _| {
            commits.retain(|commit| {
                let known = shard.offset(group, &commit.topic, commit.partition);
                known
                    .is_none_or(|it| (it.offset, &it.metadata) != (commit.offset, &commit.metadata))
            });
            shard
                .describe(group)
                .is_some_and(|it| it.state != State::Empty)
        })?;
        if commits.is_empty() {
            return Ok(());
        }
        match (has_members, dry_run) {
            (true, _) => Err(ErrorCode::NonEmptyGroup),
            (false, true) => Ok(()),
            (false, false) => self.commit_to_empty(group, commits).await,
        }
    }
}
