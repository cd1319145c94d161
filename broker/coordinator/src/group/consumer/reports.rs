//! Decides whether the owned partitions that a member lists in a heartbeat (its report) prove that
//! the member has revoked the other partitions.
//!
//! librdkafka and Java report the last assignment that they have finished applying, and finish
//! applying an assignment that they have begun even if a newer one arrives. So a member may still
//! take a partition that its report omits. Merely waiting for another report is not enough:
//! librdkafka sends no report if it had not begun to apply the assignment. The member is therefore
//! offered the partition again, and revokes it only after reporting that it owns the partition
//! (docs/adr/0047-a-partition-is-acknowledged-before-it-is-released.md).

use std::mem::{replace, take};
use std::time::Duration;

use kuorum_protocol::Monotonic;

use super::reconcile::{common, without};
use super::topics::Topics;
use super::{Heartbeat, JOIN_EPOCH};
use crate::records::consumer::{Current, Partitions};

/// How long the coordinator waits for a member to confirm that it owns the partitions that it must
/// revoke.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The owned partitions that one member has listed in its heartbeats. This state is kept only in
/// memory: a new coordinator assumes that the member has listed nothing, which at worst repeats an
/// assignment and its revocation.
#[derive(Clone, Debug, Default)]
pub(super) struct Reports {
    last: Partitions,
    wait: Wait,
}

/// The state of the coordinator's wait for a member to confirm that it owns the partitions that it
/// must revoke.
#[derive(Clone, Copy, Debug, Default)]
enum Wait {
    #[default]
    None,
    /// Since this time, every heartbeat has listed owned partitions, but not those to be revoked.
    Omitted(Monotonic),
    /// Since this time, no heartbeat has listed the member's owned partitions.
    Silent(Monotonic),
    /// The partitions to be revoked were assigned to the member again, because its heartbeats did
    /// not list its owned partitions.
    Reminded,
}

impl Reports {
    /// Records the owned partitions that `heartbeat` lists. Returns the member's next state if it
    /// must keep partitions that it has not acknowledged, and `None` if it can be reconciled as
    /// usual.
    #[cfg_attr(feature = "mutations", without(StaleReportsRevoke => None))]
    pub(super) fn keep_unacknowledged(
        &mut self,
        heartbeat: &Heartbeat,
        current: &Current,
        target: &Partitions,
        topics: &dyn Topics,
        now: Monotonic,
    ) -> Option<Current> {
        // Ignore the partitions of deleted topics: no member can start to consume them.
        let any_exists =
            |partitions: &Partitions| partitions.keys().any(|id| topics.name(*id).is_some());
        let pending = &current.pending_revocation;
        // If the member last reported owning one of the partitions pending revocation, it has
        // applied the assignment that contained them. A later report without that partition then
        // proves that the member has revoked them all.
        let is_unacknowledged = any_exists(pending) && common(pending, &self.last).is_empty();
        let Some(owned) = &heartbeat.owned else {
            return (is_unacknowledged && self.is_reminder_due(now)).then(|| restored(current));
        };
        let previous = replace(&mut self.last, owned.clone());
        let since = match take(&mut self.wait) {
            Wait::Omitted(since) => since,
            _ => now,
        };
        if heartbeat.epoch == JOIN_EPOCH || !common(pending, owned).is_empty() {
            return None;
        }
        let is_overdue = now.since(since) >= ACKNOWLEDGE_TIMEOUT;
        // A client sends a full heartbeat (one with all fields set) after any error, even while it
        // is still applying an assignment. Other heartbeats list the owned partitions only after an
        // assignment has been applied.
        if is_unacknowledged && heartbeat.is_full() && !is_overdue {
            self.wait = Wait::Omitted(since);
            return Some(restored(current));
        }
        let excess = without(&current.assigned, target);
        if !common(&excess, owned).is_empty() || !any_exists(&without(&excess, &previous)) {
            return None;
        }
        self.wait = Wait::Omitted(since);
        let mut next = current.clone();
        next.pending_revocation.clear();
        next.assignment_epochs.retain(|(topic, index), _| {
            (current.assigned.get(topic)).is_some_and(|indexes| indexes.contains(index))
        });
        if is_overdue {
            next.assigned = common(&current.assigned, target);
            next.pending_revocation = excess;
        }
        Some(next)
    }

    /// Returns whether to assign the partitions pending revocation to the member again. Returns
    /// `true` only once while the member's heartbeats list no owned partitions, because each such
    /// assignment restarts the member's rebalance timeout.
    fn is_reminder_due(&mut self, now: Monotonic) -> bool {
        match self.wait {
            Wait::None | Wait::Omitted(_) => self.wait = Wait::Silent(now),
            Wait::Silent(since) if now.since(since) >= ACKNOWLEDGE_TIMEOUT => {
                self.wait = Wait::Reminded;
                return true;
            }
            Wait::Silent(_) | Wait::Reminded => {}
        }
        false
    }
}

/// Returns `current` with the partitions pending revocation assigned again.
fn restored(current: &Current) -> Current {
    let mut next = current.clone();
    for (topic, partitions) in take(&mut next.pending_revocation) {
        next.assigned.entry(topic).or_default().extend(partitions);
    }
    next
}
