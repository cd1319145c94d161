//! A share group drops no record. A run with a share group writes only to that group's topic.

use std::collections::HashSet;

use super::{Checker, FINAL, Run, ShareStep};

pub(super) const CHECKER: Checker = Checker {
    name: "accepted-or-letter",
    says: "every record of a share group's topic is accepted by a worker or has a dead letter",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    if run.shares().next().is_none() {
        return Vec::new();
    }
    let steps = run
        .shares()
        .filter(|(_, step)| matches!(step, ShareStep::Accepting | ShareStep::Letter));
    let handled: HashSet<u64> = steps.map(|(id, _)| id).collect();
    run.polls()
        .filter(|poll| poll.reader == FINAL && !handled.contains(&poll.id))
        .map(|poll| format!("{} was not accepted and has no letter", poll.id))
        .collect()
}
