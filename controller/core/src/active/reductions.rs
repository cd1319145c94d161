//! Tracks which replicas must be checked for damage. A replica is checked before a reassignment
//! makes it the only replica of its partition.

use std::collections::BTreeSet;

use kuorum_rules::reductions::{Replica, to_check};

use super::Active;

impl Active {
    /// Records that the `checked` replicas were read in full and had no damage. Returns all
    /// replicas whose reassignment requires such a check. A standby controller returns an empty
    /// set.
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
