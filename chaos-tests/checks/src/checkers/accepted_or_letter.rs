//! Checks that a share group drops no record. A topic is checked if the group has delivered at
//! least one of its records.

use std::collections::HashSet;

use super::{Checker, FINAL, Run, ShareStep};

pub(super) const CHECKER: Checker = Checker {
    name: "accepted-or-letter",
    says: "every record of a share group's topic is accepted by a worker or has a dead letter",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let shared: HashSet<u64> = run.shares().map(|(id, _)| id).collect();
    let polls = run.polls().filter(|poll| shared.contains(&poll.id));
    let topics: HashSet<&str> = polls.map(|poll| poll.topic).collect();
    let steps = run
        .shares()
        .filter(|(_, step)| matches!(step, ShareStep::Accepting | ShareStep::Letter));
    let handled: HashSet<u64> = steps.map(|(id, _)| id).collect();
    run.polls()
        .filter(|poll| topics.contains(poll.topic))
        .filter(|poll| poll.reader == FINAL && !handled.contains(&poll.id))
        .map(|poll| format!("{} was not accepted and has no letter", poll.id))
        .collect()
}
