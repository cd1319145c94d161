//! Transactional offset commits (KIP-98, KIP-447).
//!
//! Invariant: a transaction's offsets become visible only once its marker is committed in the log.

use std::sync::Arc;

use kuorum_protocol::Now;
use kuorum_protocol::error_code::ErrorCode;

use super::Shard;
use crate::group::Committer;
use crate::group::offsets::{Commit, PartitionOffsets};
use crate::step::{Effects, Then};
use crate::transaction::Producer;

impl<T> Shard<T> {
    /// Handles TxnOffsetCommit: writes offsets that take effect only if `producer`'s transaction
    /// commits. The caller must have verified that the transaction is open. Fails if `who` has been
    /// removed from the group.
    #[allow(
        clippy::too_many_arguments,
        reason = "each argument is a separate part of the request"
    )]
    pub fn commit_in_transaction(
        &mut self,
        group: &str,
        who: &Committer,
        producer: Producer,
        commits: Vec<Commit>,
        token: T,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let now = self.session_clock(now);
        let refused = if group.is_empty() {
            Some(ErrorCode::InvalidGroupId)
        } else if self.shares.contains_key(group)
            || (!self.groups.contains_key(group) && who.generation >= 0)
        {
            Some(ErrorCode::GroupIdNotFound)
        } else if self.commits_stale_positions(&commits) {
            Some(ErrorCode::UnknownMemberId)
        } else if commits.iter().any(|it| self.topics.is_closed(&it.topic)) {
            // The topic's last point would lack this offset, so a restore would repeat the input.
            Some(ErrorCode::CoordinatorLoadInProgress)
        } else {
            None
        };
        if let Some(error) = refused {
            return fx.responses.push((token, Err(error)));
        }
        self.group(group, now);
        let topics = Arc::clone(&self.topics);
        let entries = self.act(group, fx, |group, _, _| {
            group
                .members
                .may_commit_in_transaction(who, &commits, &*topics)?;
            Ok(group.committed(commits, &*topics, now))
        });
        match entries.expect("the group is there") {
            Ok(entries) => self.write(group, entries, Some(producer), Then::Response(token), fx),
            Err(error) => fx.responses.push((token, Err(error))),
        }
    }

    /// Whether an open transaction may still change what a group has committed for a partition.
    #[cfg_attr(feature = "mutations", without(UnstableOffsetsTold => false))]
    pub fn is_unstable(&self, group: &str, topic: &str, partition: i32) -> bool {
        let group = self.groups.get(group);
        let entry = group.and_then(|group| group.offsets.partition(topic, partition));
        entry.is_some_and(PartitionOffsets::is_unstable)
    }
}
