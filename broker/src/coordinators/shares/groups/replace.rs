//! Resets and deletes the stored states of a group without members.
//!
//! Invariant: each request names a version that was read before this broker committed a record as
//! the group's coordinator. A delayed request thus cannot undo the changes of a later coordinator.

use futures_util::future::join_all;
use kuorum_coordinator::group::share::StateChange;
use kuorum_coordinator::share::state::{ShareKey, Summary};
use kuorum_protocol::{ErrorCode, Offset, TopicId};

use super::{Results, ShareGroups};

/// A version also changes when a lock expires, or when a request is repeated after a lost response.
const ATTEMPTS: usize = 5;
const FENCED: Result<(), ErrorCode> = Err(ErrorCode::FencedStateEpoch);

/// A state and its new start offset, or `None` to delete it.
type Target = (ShareKey, Option<Offset>);

impl ShareGroups {
    /// Returns a result for each topic.
    pub(super) async fn delete_states(
        &self,
        group: &str,
        topics: &[TopicId],
    ) -> Result<Results, ErrorCode> {
        let (known, image) = (self.state_topics(group)?, self.groups.metadata.image());
        let (mut results, mut targets, mut owners) = (Results::new(), Vec::new(), Vec::new());
        for (owner, id) in topics.iter().enumerate() {
            if !known.contains(id) {
                results.push(Err(ErrorCode::UnknownTopicOrPartition));
                continue;
            }
            results.push(Ok(()));
            for index in image
                .topic_by_id(*id)
                .into_iter()
                .flat_map(|it| it.partitions.keys())
            {
                targets.push((ShareKey::new(group, *id, *index), None));
                owners.push(owner);
            }
        }
        let change = StateChange::Deleting(topics.to_vec());
        let deletions = self.replace_states(group, change, &targets).await?;
        for (owner, result) in owners.into_iter().zip(deletions) {
            // The share coordinator drops the states of a deleted topic by itself.
            if result != Err(ErrorCode::UnknownTopicOrPartition) {
                results[owner] = results[owner].and(result);
            }
        }
        Ok(results)
    }

    /// Records `change`, and carries it out. Returns a result for each target.
    pub(super) async fn replace_states(
        &self,
        group: &str,
        change: StateChange,
        targets: &[Target],
    ) -> Result<Results, ErrorCode> {
        if self.has_members(group)? {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let mut results = vec![Err(ErrorCode::CoordinatorNotAvailable); targets.len()];
        let mut pending = Vec::from_iter(0..targets.len());
        for _ in 0..ATTEMPTS {
            let reads =
                Vec::from_iter(pending.iter().map(|at| self.state.summary(&targets[*at].0)));
            let summaries = join_all(reads).await;
            self.record(group, change.clone()).await?;
            let mut writes = Vec::new();
            for (at, read) in pending.iter().zip(summaries) {
                writes.push(self.replace_state(&targets[*at], read));
            }
            let written = join_all(writes).await;
            for (at, result) in std::mem::take(&mut pending).into_iter().zip(written) {
                match result == FENCED {
                    true => pending.push(at),
                    false => results[at] = result,
                }
            }
            if pending.is_empty() {
                break;
            }
        }
        Ok(results)
    }

    async fn replace_state(
        &self,
        (key, start): &Target,
        read: Result<Summary, ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let version = read?.version;
        match start {
            Some(start) => self.state.reset(key, *start, version).await,
            None => self.state.delete(key, version).await,
        }
    }
}
