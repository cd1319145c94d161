//! With `share.ordering=key`, a key's deliveries never go back, and move on only from a record that
//! a worker has accepted or that has a dead letter.

use std::collections::{HashMap, HashSet};

use super::{Checker, Run, ShareStep};

pub(super) const CHECKER: Checker = Checker {
    name: "keys-in-order",
    says: "a share group delivers a record only when the earlier ones of its key are finished",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    // Letters are read some time after they are written, so they count from the start.
    let letters = run.shares().filter(|(_, step)| **step == ShareStep::Letter);
    let mut finished: HashSet<u64> = letters.map(|(id, _)| id).collect();
    let mut latest = HashMap::new();
    let mut wrong = Vec::new();
    for (id, step) in run.shares() {
        match step {
            ShareStep::Accepting => {
                finished.insert(id);
            }
            ShareStep::Delivered {
                worker,
                key,
                offset,
                ..
            } => {
                let Some((last_id, last)) = latest.insert(key, (id, offset)) else {
                    continue;
                };
                if offset < last {
                    wrong.push(format!(
                        "{worker} got offset {offset} of key {key} after {last}"
                    ));
                } else if offset > last && !finished.contains(&last_id) {
                    wrong.push(format!(
                        "{worker} got offset {offset} of key {key} while {last} was unfinished"
                    ));
                }
            }
            ShareStep::Confirmed | ShareStep::Letter => {}
        }
    }
    wrong
}
