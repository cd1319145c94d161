//! Every acknowledged offset commit is in `__consumer_offsets`, where offsets never decrease.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Membership, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "commits-stay",
    says: "a group's acknowledged commits are in its log, where offsets never go back",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut logged: BTreeMap<&str, BTreeSet<(i32, i64)>> = BTreeMap::new();
    let mut last: BTreeMap<(&str, i32), i64> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (_, group, happened) in run.groups() {
        let Membership::Logged { partition, offset } = happened else {
            continue;
        };
        logged
            .entry(group)
            .or_default()
            .insert((*partition, *offset));
        let before = last.insert((group, *partition), *offset);
        if let Some(before) = before.filter(|before| before > offset) {
            wrong.push(format!(
                "{group} had committed {before} of partition {partition}, and then {offset}"
            ));
        }
    }
    for (at, group, happened) in run.groups() {
        // A scenario that ended early has not read the log.
        if let Membership::Committed {
            member,
            partition,
            offset,
            ..
        } = happened
            && let Some(logged) = logged.get(group)
            && !logged.contains(&(*partition, *offset))
        {
            wrong.push(format!(
                "{at:.0} ms into the run {member} was told that {offset} of partition {partition} is committed, and the log does not know it"
            ));
        }
    }
    wrong
}
