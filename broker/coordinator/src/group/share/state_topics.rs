//! Tracks where a share group has state. The share coordinators store the state itself.
//!
//! Invariant: a topic is listed before its state is created, and until its state is deleted. So an
//! interrupted operation leaves nothing behind that deleting the group would miss.

use kuorum_protocol::{ErrorCode, Offset, PartitionIndex, TopicId};

use super::{Changes, FIRST_EPOCH, ShareGroup};
use crate::group::consumer::topics::Topics;
use crate::records::consumer::{GroupEpoch, Partitions};
use crate::records::share::{ShareRecord, StateTopic, StateTopics};

/// A step before or after requests to the share coordinators.
#[derive(Clone, Debug)]
pub enum StateChange {
    /// Start offsets in these topics are about to be set. Creates the group if it is missing.
    Resetting(Vec<TopicId>),
    /// These partitions have state. Creates the group too, and is the only step that is allowed
    /// while it has members.
    Initialized(Partitions),
    Deleting(Vec<TopicId>),
    Deleted(Vec<TopicId>),
    /// All state is deleted, and the group goes with it.
    GroupDeleted,
}

impl ShareGroup {
    /// The topics in which the group may have state. Some may have been deleted.
    pub fn state_topics(&self) -> impl Iterator<Item = (&TopicId, &StateTopic)> {
        self.topics.iter().flatten()
    }

    /// The partitions that have state.
    pub fn initialized(&self) -> Partitions {
        let topics = self
            .state_topics()
            .filter(|it| !it.1.initialized.is_empty());
        topics
            .map(|(id, it)| (*id, it.initialized.clone()))
            .collect()
    }

    /// Returns the subscribed partitions that may lack state, each with the offset to start at if
    /// it does. An unknown offset leaves the choice to `share.auto.offset.reset`.
    pub(crate) fn uninitialized(
        &self,
        topics: &dyn Topics,
    ) -> Vec<(TopicId, PartitionIndex, Offset)> {
        let (names, mut missing) = (self.subscriptions(), Vec::new());
        for (id, StateTopic { name, initialized }) in self.state_topics() {
            let count = topics
                .find(name)
                .filter(|it| it.0 == *id)
                .map_or(0, |it| it.1);
            let is_done =
                self.verified.contains(id) && usize::try_from(count) == Ok(initialized.len());
            if is_done || !names.contains(name) || topics.awaits_offsets(name) {
                continue;
            }
            for index in 0..count {
                // Starting an added partition at its end would skip what it has received so far.
                let is_added = !initialized.is_empty() && !initialized.contains(&index);
                let start = if is_added {
                    Offset::ZERO
                } else {
                    Offset::UNKNOWN
                };
                missing.push((*id, index, start));
            }
        }
        missing
    }

    /// Applies `change`. An error leaves the group unchanged.
    pub(crate) fn change_state(
        &mut self,
        change: StateChange,
        topics: &dyn Topics,
        changes: &mut Changes,
    ) -> Result<(), ErrorCode> {
        let mut listed = self.existing_topics(topics);
        match change {
            StateChange::Initialized(partitions) => {
                register(&mut listed, partitions.keys(), topics);
                for (id, indexes) in partitions {
                    if let Some(topic) = listed.get_mut(&id) {
                        if indexes.is_superset(&topic.initialized) {
                            self.verified.insert(id);
                        }
                        topic.initialized.extend(indexes);
                    }
                }
                if self.topics.as_ref() == Some(&listed) {
                    return Ok(());
                }
            }
            _ if !self.members.is_empty() => return Err(ErrorCode::NonEmptyGroup),
            StateChange::Resetting(ids) => register(&mut listed, ids.iter(), topics),
            _ if !self.exists() => return Err(ErrorCode::GroupIdNotFound),
            StateChange::Deleting(ids) => {
                for id in ids {
                    listed.entry(id).and_modify(|it| it.initialized.clear());
                }
            }
            StateChange::Deleted(ids) => listed.retain(|id, _| !ids.contains(id)),
            StateChange::GroupDeleted => {
                self.write(ShareRecord::Topics(None), changes);
                self.write(ShareRecord::Epoch(None), changes);
                return Ok(());
            }
        }
        if self.epoch.is_none() {
            let first = GroupEpoch {
                epoch: FIRST_EPOCH,
                topics: 0,
            };
            self.write(ShareRecord::Epoch(Some(first)), changes);
        }
        // Written even if it is unchanged: a deposed coordinator, which may wrongly believe that
        // the group is empty, cannot commit it.
        self.write(ShareRecord::Topics(Some(listed)), changes);
        Ok(())
    }

    pub(super) fn register_subscriptions(&mut self, topics: &dyn Topics, changes: &mut Changes) {
        let names = self.subscriptions().into_iter();
        let mut ids = Vec::from_iter(names.filter_map(|name| Some(topics.find(name)?.0)));
        ids.retain(|id| self.topics.as_ref().is_none_or(|it| !it.contains_key(id)));
        if !ids.is_empty() {
            let mut listed = self.existing_topics(topics);
            register(&mut listed, ids.iter(), topics);
            self.write(ShareRecord::Topics(Some(listed)), changes);
        }
    }

    /// Leaves out deleted topics, whose state the share coordinators drop by themselves.
    fn existing_topics(&self, topics: &dyn Topics) -> StateTopics {
        let mut listed = self.topics.clone().unwrap_or_default();
        listed.retain(|id, _| topics.name(*id).is_some());
        listed
    }
}

fn register<'a>(
    listed: &mut StateTopics,
    ids: impl Iterator<Item = &'a TopicId>,
    topics: &dyn Topics,
) {
    for id in ids {
        if let Some(name) = topics.name(*id) {
            listed.entry(*id).or_default().name = name.to_owned();
        }
    }
}
