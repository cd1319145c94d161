//! The operations on a share group that involve both its group coordinator, on this broker, and the
//! share coordinators: initializing, resetting and deleting its state.
//!
//! Invariant: they run one at a time for each group, and no member joins during a reset or a
//! deletion. Each can be interrupted anywhere, and then repeated.

mod copy;
mod lookup;
mod positions;
mod replace;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::join_all;
use kuorum_coordinator::group::consumer::JOIN_EPOCH;
use kuorum_coordinator::group::share::{ShareHeartbeat, StateChange};
use kuorum_coordinator::share::state::{Initialize, ShareKey};
use kuorum_coordinator::{HeartbeatResponse, Partitions, Response};
use kuorum_protocol::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, TopicId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::state_client::StateClient;
use crate::cluster::peers::Peers;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::{COMMIT_TIMEOUT, Groups};
pub use lookup::Usage;
pub use positions::Position;

/// A result for each item of a request, in order.
type Results = Vec<Result<(), ErrorCode>>;

/// The share groups that this broker coordinates.
#[derive(Debug)]
pub struct ShareGroups {
    groups: Arc<Coordinators<Groups>>,
    state: Arc<StateClient>,
    peers: Arc<Peers>,
    /// The groups with a running operation. Never lock a shard while holding this lock.
    busy: Mutex<HashMap<String, Joins>>,
    released: Notify,
}

/// Whether members may join while an operation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Joins {
    Allowed,
    Refused,
}

/// The right to run an operation on a group.
struct Permit<'a>(&'a ShareGroups, &'a str);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().remove(self.1);
        self.0.released.notify_waiters();
    }
}

impl ShareGroups {
    pub(crate) fn new(
        groups: &Arc<Coordinators<Groups>>,
        state: &Arc<StateClient>,
        peers: &Arc<Peers>,
    ) -> Self {
        Self {
            groups: Arc::clone(groups),
            state: Arc::clone(state),
            peers: Arc::clone(peers),
            busy: Mutex::default(),
            released: Notify::new(),
        }
    }

    /// Handles a heartbeat, and creates the state that the group's subscriptions lack. Also returns
    /// whether that has given the group more partitions, which the next heartbeat will assign.
    pub async fn heartbeat(
        &self,
        group: &str,
        beat: ShareHeartbeat,
    ) -> Result<(HeartbeatResponse, bool), ErrorCode> {
        let mut incomplete = None;
        let asked = self
            .groups
            .ask(group, Some(COMMIT_TIMEOUT), |shard, token, now, fx| {
                if beat.epoch == JOIN_EPOCH && self.busy.lock().get(group) == Some(&Joins::Refused)
                {
                    return fx
                        .responses
                        .push((token, Err(ErrorCode::CoordinatorLoadInProgress)));
                }
                shard.share_heartbeat(group, beat, token, now, fx);
                if !shard.uninitialized_shares(group).is_empty() {
                    incomplete = shard.share_group(group).map(|it| it.initialized());
                }
            });
        let Response::Heartbeat(response) = asked.await? else {
            return Err(ErrorCode::UnknownServerError);
        };
        let Some(before) = incomplete.filter(|_| response.epoch > JOIN_EPOCH) else {
            return Ok((response, false));
        };
        // The member keeps its other partitions, and its next heartbeat tries again.
        if let Err(error) = Box::pin(self.initialize(group)).await {
            warn!(
                group,
                cause = error.name(),
                "cannot initialize a share group's state"
            );
        }
        Ok((response, self.initialized(group)? != before))
    }

    /// Returns the partitions in which a group has state.
    pub fn initialized(&self, group: &str) -> Result<Partitions, ErrorCode> {
        let found = self.groups.act(group, |shard, _, _| {
            Some(shard.share_group(group)?.initialized())
        });
        found.map(Option::unwrap_or_default)
    }

    /// Sets start offsets of a group without members, and forgets what it has finished beyond them.
    /// Creates the group if it is missing.
    pub async fn reset_offsets(
        &self,
        group: &str,
        starts: &[(TopicId, PartitionIndex, Offset)],
    ) -> Result<Results, ErrorCode> {
        let _permit = self.acquire(group, Joins::Refused).await?;
        let topics = starts.iter().map(|it| it.0).collect();
        let targets = Vec::from_iter(
            starts
                .iter()
                .map(|it| (ShareKey::new(group, it.0, it.1), Some(it.2))),
        );
        let results = self
            .replace_states(group, StateChange::Resetting(topics), &targets)
            .await?;
        let stored = succeeded(starts, &results);
        self.record(group, StateChange::Initialized(stored)).await?;
        Ok(results)
    }

    /// Deletes the state that a group without members has in `topics`. A topic in which it has none
    /// gets UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn delete_offsets(
        &self,
        group: &str,
        topics: &[TopicId],
    ) -> Result<Results, ErrorCode> {
        let _permit = self.acquire(group, Joins::Refused).await?;
        let results = self.delete_states(group, topics).await?;
        let deleted = Vec::from_iter(
            topics
                .iter()
                .zip(&results)
                .filter(|it| it.1.is_ok())
                .map(|it| *it.0),
        );
        self.record(group, StateChange::Deleted(deleted)).await?;
        Ok(results)
    }

    /// Deletes a group without members. It stays listed until all of its state is gone.
    pub async fn delete(&self, group: &str) -> Result<(), ErrorCode> {
        let _permit = self.acquire(group, Joins::Refused).await?;
        let topics = Vec::from_iter(self.state_topics(group)?);
        first_error(self.delete_states(group, &topics).await?)?;
        self.record(group, StateChange::GroupDeleted).await
    }

    async fn initialize(&self, group: &str) -> Result<(), ErrorCode> {
        let _permit = self.acquire(group, Joins::Allowed).await?;
        let starts = self
            .groups
            .act(group, |shard, _, _| shard.uninitialized_shares(group))?;
        let results = self
            .store_starts(group, &starts, &self.initialized(group)?)
            .await;
        let mut stored = succeeded(&starts, &results);
        // If part of a topic were recorded, the rest would count as added later, and start at 0.
        for (start, _) in starts.iter().zip(&results).filter(|it| it.1.is_err()) {
            stored.remove(&start.0);
        }
        if !stored.is_empty() {
            self.record(group, StateChange::Initialized(stored)).await?;
        }
        first_error(results)
    }

    /// Creates the states that are missing. Those outside `trusted` are fenced first, because an
    /// interrupted deletion may still be on its way to them.
    async fn store_starts(
        &self,
        group: &str,
        starts: &[(TopicId, PartitionIndex, Offset)],
        trusted: &Partitions,
    ) -> Results {
        let calls = starts
            .iter()
            .copied()
            .map(|(topic, partition, start_offset)| async move {
                let request = Initialize {
                    // The state's version fences leaders. The group's epoch would also fence the group
                    // itself after a restore has taken it back.
                    state_epoch: -1,
                    start_offset,
                    data_epoch: LeaderEpoch::UNKNOWN,
                    if_absent: true,
                };
                let key = ShareKey::new(group, topic, partition);
                if !trusted
                    .get(&topic)
                    .is_some_and(|it| it.contains(&partition))
                {
                    self.state.fence(&key).await?;
                }
                self.state.initialize(&key, request).await
            });
        join_all(calls).await
    }

    fn state_topics(&self, group: &str) -> Result<BTreeSet<TopicId>, ErrorCode> {
        self.groups.act(group, |shard, _, _| {
            let group = shard.share_group(group).into_iter();
            group
                .flat_map(|it| it.state_topics())
                .map(|it| *it.0)
                .collect()
        })
    }

    async fn record(&self, group: &str, change: StateChange) -> Result<(), ErrorCode> {
        let asked = self
            .groups
            .ask(group, Some(COMMIT_TIMEOUT), |shard, token, now, fx| {
                shard.change_share_state(group, change, token, now, fx);
            });
        asked.await.map(drop)
    }

    async fn acquire<'a>(&'a self, group: &'a str, joins: Joins) -> Result<Permit<'a>, ErrorCode> {
        if self.groups.metadata.image().share_version() == 0 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        loop {
            let released = self.released.notified();
            if let Entry::Vacant(free) = self.busy.lock().entry(group.to_owned()) {
                free.insert(joins);
                return Ok(Permit(self, group));
            }
            let waited = timeout_at(deadline, released).await;
            waited.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
        }
    }
}

fn first_error(results: Results) -> Result<(), ErrorCode> {
    results.into_iter().collect()
}

fn succeeded(starts: &[(TopicId, PartitionIndex, Offset)], results: &Results) -> Partitions {
    let mut partitions = Partitions::new();
    for ((topic, index, _), _) in starts.iter().zip(results).filter(|it| it.1.is_ok()) {
        partitions.entry(*topic).or_default().insert(*index);
    }
    partitions
}
