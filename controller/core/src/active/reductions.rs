//! The replicas that must be checked for damage before a reassignment drops all other replicas of
//! their partitions.

use std::collections::BTreeSet;

use kuorum_rules::reductions::{Replica, to_check};

use super::Active;

impl Active {
    /// Records which replicas were read and had no damage, and returns all replicas that need this
    /// check. Empty on a standby controller.
    pub(crate) fn exchange_checked(&self, checked: &BTreeSet<Replica>) -> BTreeSet<Replica> {
        let mut wanted = BTreeSet::new();
        self.with_state(|state, _| {
            wanted = to_check(&state.projected, &state.heartbeats);
            state.heartbeats.set_checked(checked & &wanted);
            if !checked.is_disjoint(&wanted) {
                // Make the next tick examine the partitions again, so that it completes the
                // reassignments that were waiting for these checks.
                state.settled = None;
            }
        });
        wanted
    }
}
