//! The group coordinator's operations on share groups.
//!
//! Invariant: as for KIP-848 groups, a change is applied at once and answered when it is committed.
//! Clients cannot turn a share group into another kind of group, or the reverse, even if it is empty.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_protocol::{ErrorCode, Monotonic, Now, Offset, PartitionIndex, TopicId};

use super::Shard;
use crate::group::consumer::topics::Topics;
use crate::group::share::{Changes, ShareGroup, ShareHeartbeat, StateChange};
use crate::records::Entry;
use crate::records::share::ShareRecord;
use crate::step::{Effects, Outcome, Response, Then};

impl<T> Shard<T> {
    pub fn share_groups(&self) -> impl Iterator<Item = (&str, &ShareGroup)> {
        self.shares.iter().map(|(id, group)| (id.as_str(), group))
    }

    pub fn share_group(&self, id: &str) -> Option<&ShareGroup> {
        self.shares.get(id)
    }

    /// Records which members have stopped fetching. The next heartbeat assigns additional members
    /// to their partitions.
    pub fn set_stalled_members(&mut self, id: &str, members: BTreeSet<String>) {
        if let Some(group) = self.shares.get_mut(id) {
            group.stalled = members;
        }
    }

    /// Handles a ShareGroupHeartbeat that has passed [`ShareHeartbeat::check`].
    pub fn share_heartbeat(
        &mut self,
        id: &str,
        beat: ShareHeartbeat,
        token: T,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let now = self.session_clock(now);
        let max_size = self.configs.share(id).max_size;
        self.act_on_share(id, Some(token), now, fx, |group, topics, changes| {
            let response = group.heartbeat(beat, max_size, topics, changes);
            response.map(Response::Heartbeat)
        });
    }

    /// Returns the partitions whose state the caller must create if it is missing, with their start
    /// offsets. It reports each topic with [`StateChange::Initialized`] once all have succeeded.
    pub fn uninitialized_shares(&self, id: &str) -> Vec<(TopicId, PartitionIndex, Offset)> {
        let group = self.shares.get(id);
        group.map_or_else(Vec::new, |it| it.uninitialized(&*self.topics))
    }

    /// Records a step of creating, resetting or deleting a share group's state.
    pub fn change_share_state(
        &mut self,
        id: &str,
        change: StateChange,
        token: T,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let now = self.session_clock(now);
        self.act_on_share(id, Some(token), now, fx, |group, topics, changes| {
            group.change_state(change, topics, changes)?;
            Ok(Response::Done)
        });
    }

    /// Applies records from the log, or those that undo a failed write.
    pub(super) fn apply_share(
        &mut self,
        id: &str,
        records: impl IntoIterator<Item = ShareRecord>,
        now: Now,
    ) {
        let group = self.shares.entry(id.to_owned()).or_default();
        for record in records {
            group.apply(record, now.monotonic);
        }
        if !group.exists() {
            self.shares.remove(id);
        }
    }

    pub(super) fn begin_share_sessions(&mut self, now: Now) {
        for group in self.shares.values_mut() {
            group.begin_sessions(now.monotonic);
        }
        for id in Vec::from_iter(self.shares.keys().cloned()) {
            self.schedule_share(&id);
        }
    }

    /// Handles the timer that was set for `at`, if it is still that of a share group.
    pub(super) fn tick_share(&mut self, id: &str, at: Monotonic, now: Now, fx: &mut Effects<T>) {
        if let Some(group) = self.shares.get_mut(id).filter(|it| it.due == Some(at)) {
            group.due = None;
            let timeout = self.configs.share(id).session_timeout;
            self.expire_share_members(id, timeout, now, fx);
        }
    }

    pub(super) fn remove_all_share_members(&mut self, now: Now, fx: &mut Effects<T>) {
        let now = self.session_clock(now);
        for id in Vec::from_iter(self.shares.keys().cloned()) {
            self.expire_share_members(&id, Duration::ZERO, now, fx);
        }
    }

    fn expire_share_members(&mut self, id: &str, timeout: Duration, now: Now, fx: &mut Effects<T>) {
        self.act_on_share(id, None, now, fx, |group, topics, changes| {
            group.expire(timeout, topics, changes);
            Ok(Response::Done)
        });
    }

    pub(super) fn schedule_share(&mut self, id: &str) {
        if let Some(group) = self.shares.get_mut(id)
            && let Some(oldest) = group.oldest_heartbeat()
        {
            let at = oldest + self.configs.share(id).session_timeout;
            if group.due.is_none_or(|known| at < known) {
                group.due = Some(at);
                self.timers.push(Reverse((at, id.to_owned())));
            }
        }
    }

    /// Runs `act` on a group, which is empty if it does not exist, and writes its changes.
    fn act_on_share(
        &mut self,
        id: &str,
        token: Option<T>,
        now: Now,
        fx: &mut Effects<T>,
        act: impl FnOnce(&mut ShareGroup, &dyn Topics, &mut Changes) -> Outcome,
    ) {
        let mut changes = Changes {
            now: now.monotonic,
            records: Vec::new(),
            undo: Vec::new(),
        };
        let outcome = self.check_share_id(id).and_then(|()| {
            let group = self.shares.entry(id.to_owned()).or_default();
            act(group, &*self.topics, &mut changes)
        });
        if self.shares.get(id).is_some_and(|it| !it.exists()) {
            self.shares.remove(id);
        }
        let responses = match outcome {
            Ok(response) => Vec::from_iter(token.map(|token| (token, response))),
            Err(error) => return fx.responses.extend(token.map(|token| (token, Err(error)))),
        };
        let Changes { records, undo, .. } = changes;
        let entries = records.into_iter().map(|record| Entry::Share {
            group: id.to_owned(),
            record,
        });
        let then = Then::ShareApplied { responses, undo };
        self.write(id, entries.collect(), None, then, fx);
        self.schedule_share(id);
    }

    /// Checks that `id` is a share group's, or is free to become one.
    fn check_share_id(&self, id: &str) -> Result<(), ErrorCode> {
        let writes = self.pending.iter().filter(|write| write.group == id);
        let mut pending = writes.flat_map(|write| &write.entries);
        if self.shares.contains_key(id) {
            Ok(())
        } else if self.groups.contains_key(id)
            || pending.any(|it| matches!(it, Entry::Offset { .. }))
        {
            Err(ErrorCode::GroupIdNotFound)
        } else if id.is_empty() || i16::try_from(id.len()).is_err() {
            Err(ErrorCode::InvalidGroupId)
        } else {
            Ok(())
        }
    }
}
