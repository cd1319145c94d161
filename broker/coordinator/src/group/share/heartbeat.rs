//! Joining and leaving a share group, and its epochs.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use kuorum_protocol::ErrorCode;

use super::assignor::{Subscriber, assign};
use super::{Changes, ShareGroup};
use crate::group::consumer::topics::{Topics, fingerprint};
use crate::group::consumer::{HeartbeatResponse, JOIN_EPOCH, LEAVE_EPOCH, is_blank};
use crate::records::consumer::{GroupEpoch, Partitions};
use crate::records::share::{Current, MemberValue, ShareRecord};

/// A ShareGroupHeartbeat request. A field that is `None` has not changed.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    pub member_id: String,
    pub epoch: i32,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Option<BTreeSet<String>>,
}

impl ShareHeartbeat {
    /// Checks what does not depend on the group's state.
    ///
    /// # Errors
    /// The message for INVALID_REQUEST.
    pub fn check(&self, group: &str) -> Result<(), &'static str> {
        if is_blank(group) || is_blank(&self.member_id) {
            Err("The group id and the member id must not be blank.")
        } else if self.rack_id.as_deref().is_some_and(is_blank) {
            Err("The rack id must not be blank.")
        } else if self.epoch == JOIN_EPOCH && self.topics.as_ref().is_none_or(BTreeSet::is_empty) {
            Err("A member that joins must subscribe to a topic.")
        } else if self.epoch < LEAVE_EPOCH {
            Err("The member epoch must be at least -1.")
        } else {
            Ok(())
        }
    }
}

impl ShareGroup {
    /// Handles a heartbeat. An error leaves the group unchanged.
    pub(crate) fn heartbeat(
        &mut self,
        beat: ShareHeartbeat,
        max_size: usize,
        topics: &dyn Topics,
        changes: &mut Changes,
    ) -> Result<HeartbeatResponse, ErrorCode> {
        self.admit(&beat, max_size)?;
        let member_id = beat.member_id.clone();
        if beat.epoch == LEAVE_EPOCH {
            self.remove(&member_id, topics, changes);
            return Ok(HeartbeatResponse {
                member_id,
                epoch: LEAVE_EPOCH,
                assignment: None,
            });
        }
        let before = self.current.get(&member_id).cloned().unwrap_or_default();
        // A member with an older epoch has missed a response, and perhaps an assignment.
        let needs_assignment = beat.topics.is_some() || beat.epoch != before.epoch;
        let has_resubscribed = self.update_member(beat, changes);
        self.register_subscriptions(topics, changes);
        // A target that is lost in a failover may be computed differently, so the members that
        // already have their part of it need a new epoch too.
        let has_lost_target = self.target.is_empty()
            && before.epoch != self.epoch()
            && self.assignment_epoch() == self.epoch();
        if has_resubscribed
            || has_lost_target
            || self.epoch.map(|it| it.topics) != Some(self.fingerprint(topics))
        {
            self.raise_epoch(topics, changes);
        }
        let epoch = self.epoch();
        if before.epoch != epoch {
            let current = Current {
                epoch,
                previous_epoch: before.epoch,
                assigned: self.target_of(&member_id, topics),
            };
            self.write(
                ShareRecord::Current(member_id.clone(), Some(current)),
                changes,
            );
        }
        let assigned = self.current.get(&member_id).map(|it| &it.assigned);
        let assignment = assigned.filter(|it| needs_assignment || **it != before.assigned);
        Ok(HeartbeatResponse {
            assignment: assignment.cloned(),
            member_id,
            epoch,
        })
    }

    /// Removes the members that have been silent for `timeout`.
    pub(crate) fn expire(&mut self, timeout: Duration, topics: &dyn Topics, changes: &mut Changes) {
        for (id, last) in self.last_heartbeats.clone() {
            if last + timeout <= changes.now {
                self.remove(&id, topics, changes);
            }
        }
    }

    fn admit(&self, beat: &ShareHeartbeat, max_size: usize) -> Result<(), ErrorCode> {
        match (self.current.get(&beat.member_id), beat.epoch) {
            (Some(_), JOIN_EPOCH | LEAVE_EPOCH) => Ok(()),
            (Some(it), epoch) if epoch == it.epoch || epoch == it.previous_epoch => Ok(()),
            (Some(_), _) => Err(ErrorCode::FencedMemberEpoch),
            (None, JOIN_EPOCH..) if self.members.len() >= max_size => {
                Err(ErrorCode::GroupMaxSizeReached)
            }
            (None, JOIN_EPOCH) => Ok(()),
            (None, _) if self.exists() => Err(ErrorCode::UnknownMemberId),
            (None, _) => Err(ErrorCode::GroupIdNotFound),
        }
    }

    /// Returns whether the member's subscription has changed.
    fn update_member(&mut self, beat: ShareHeartbeat, changes: &mut Changes) -> bool {
        let id = beat.member_id;
        self.last_heartbeats.insert(id.clone(), changes.now);
        let before = self.members.get(&id);
        let topics = beat.topics.or_else(|| Some(before?.topics.clone()));
        let value = MemberValue {
            rack_id: beat.rack_id.or_else(|| before?.rack_id.clone()),
            client_id: beat.client_id,
            client_host: beat.client_host,
            topics: topics.unwrap_or_default(),
        };
        let has_resubscribed = before.is_none_or(|it| it.topics != value.topics);
        if before != Some(&value) {
            self.write(ShareRecord::Member(id, Some(value)), changes);
        }
        has_resubscribed
    }

    fn remove(&mut self, id: &str, topics: &dyn Topics, changes: &mut Changes) {
        self.write(ShareRecord::Current(id.to_owned(), None), changes);
        self.write(ShareRecord::Member(id.to_owned(), None), changes);
        self.stalled.remove(id);
        self.raise_epoch(topics, changes);
    }

    fn raise_epoch(&mut self, topics: &dyn Topics, changes: &mut Changes) {
        let next = GroupEpoch {
            epoch: self.epoch() + 1,
            topics: self.fingerprint(topics),
        };
        self.write(ShareRecord::Epoch(Some(next)), changes);
    }

    /// A number that changes when a subscribed topic changes, when more of its partitions are
    /// initialized, or when a member stops or resumes fetching.
    fn fingerprint(&self, topics: &dyn Topics) -> i64 {
        let names = self.subscriptions();
        let existing = self
            .state_topics()
            .filter(|it| topics.name(*it.0).is_some());
        let subscribed = existing.filter(|it| names.contains(&it.1.name));
        let initialized: usize = subscribed.map(|it| it.1.initialized.len()).sum();
        let stalled = self.stalled.iter().map(|id| {
            let mut hasher = DefaultHasher::new();
            id.hash(&mut hasher);
            hasher.finish()
        });
        let addend = stalled.fold(initialized as u64, u64::wrapping_add);
        fingerprint(names.iter().copied(), topics).wrapping_add_unsigned(addend)
    }

    fn target_of(&mut self, member_id: &str, topics: &dyn Topics) -> Partitions {
        if self.target.is_empty() {
            let (nothing, mut subscribers) = (Partitions::new(), Vec::new());
            for (id, member) in &self.members {
                let found = member.topics.iter().filter_map(|name| topics.find(name));
                subscribers.push(Subscriber {
                    is_stalled: self.stalled.contains(id),
                    topics: found.map(|(topic, _)| topic).collect(),
                    previous: self.current.get(id).map_or(&nothing, |it| &it.assigned),
                });
            }
            let assignments = assign(&self.initialized(), &subscribers);
            self.target = self.members.keys().cloned().zip(assignments).collect();
        }
        self.target.get(member_id).cloned().unwrap_or_default()
    }
}
