//! A member that is assigned a partition resumes at the group's committed offset.

use std::collections::BTreeMap;

use super::{Checker, Membership, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "begins-where-committed",
    says: "a member begins at no offset below one whose commit was acknowledged before it asked",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut committed: BTreeMap<(&str, i32), Vec<(f64, i64)>> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (at, group, happened) in run.groups() {
        match happened {
            Membership::Committed {
                partition, offset, ..
            } => {
                let acknowledged = committed.entry((group, *partition)).or_default();
                acknowledged.push((at, *offset));
            }
            Membership::Begins {
                member,
                asked,
                offsets,
            } => {
                for (partition, begin) in offsets {
                    let acknowledged = committed.get(&(group, *partition));
                    let before = acknowledged.into_iter().flatten().rev();
                    let last = before
                        .map(|(at, offset)| (*at, *offset))
                        .find(|(at, _)| at < asked);
                    if let Some((since, offset)) = last.filter(|(_, offset)| begin < offset) {
                        wrong.push(format!(
                            "{at:.0} ms into the run {member} begins partition {partition} at {begin}, and {offset} was committed at {since:.0} ms"
                        ));
                    }
                }
            }
            _ => {}
        }
    }
    wrong
}
