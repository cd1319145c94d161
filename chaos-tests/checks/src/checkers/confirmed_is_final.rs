//! A share group's confirmed accepts and rejects survive every failover.

use std::collections::HashSet;

use super::{Checker, Run, ShareStep};

pub(super) const CHECKER: Checker = Checker {
    name: "confirmed-is-final",
    says: "a record is not delivered again after its accept or reject was confirmed",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut confirmed = HashSet::new();
    let mut wrong = Vec::new();
    for (id, step) in run.shares() {
        match step {
            ShareStep::Confirmed => {
                confirmed.insert(id);
            }
            ShareStep::Delivered {
                worker,
                prefetched: false,
                ..
            } if confirmed.contains(&id) => {
                wrong.push(format!("{worker} got {id} after it was confirmed"));
            }
            _ => {}
        }
    }
    wrong
}
