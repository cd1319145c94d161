//! The replicas that must be read before a reassignment drops all others.

use std::collections::BTreeSet;

use kuorum_rules::reductions::{Replica, to_check};

use super::Active;

impl Active {
    /// Notes which replicas were read without damage, and returns all that need it. Empty on a standby.
    pub(crate) fn exchange_checked(&self, checked: &BTreeSet<Replica>) -> BTreeSet<Replica> {
        let mut wanted = BTreeSet::new();
        self.with_state(|state, _| {
            wanted = to_check(&state.projected, &state.heartbeats);
            state.heartbeats.set_checked(checked & &wanted);
            if !checked.is_disjoint(&wanted) {
                // The next tick must look at the partitions again, to complete these reassignments.
                state.settled = None;
            }
        });
        wanted
    }
}
