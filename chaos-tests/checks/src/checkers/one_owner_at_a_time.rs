//! Checks that a partition is assigned to a group member only after the previous owner has released
//! the partition. A member that has lost its session finds out too late to release anything. Two
//! owners may therefore overlap if the previous owner later reports the partition as lost.

use std::collections::BTreeMap;

use super::{Checker, Event, Run};
use crate::history::Ownership;

pub(super) const CHECKER: Checker = Checker {
    name: "one-owner-at-a-time",
    says: "no two members of a group hold a partition at once, unless the earlier has lost its session",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    // Maps each partition to its current owners. If a partition is assigned while an earlier owner
    // still holds it, a message is added to the earlier owner's list. The messages count as
    // violations, unless that owner later reports the partition as lost.
    let mut held = BTreeMap::<_, BTreeMap<&str, Vec<String>>>::new();
    let mut wrong = Vec::new();
    for entry in run.entries {
        let Event::Rebalanced {
            group,
            member,
            change,
            partitions,
        } = &entry.event
        else {
            continue;
        };
        let member = &**member;
        for partition in partitions {
            let owners = held.entry((group, partition)).or_default();
            match change {
                Ownership::Assigned => {
                    for (owner, overlaps) in
                        owners.iter_mut().filter(|(owner, _)| **owner != member)
                    {
                        overlaps.push(format!(
                            "{:.0} ms into the run {member} got partition {partition}, which {owner} held",
                            entry.at
                        ));
                    }
                    owners.entry(member).or_default();
                }
                Ownership::Revoked => wrong.extend(owners.remove(member).unwrap_or_default()),
                Ownership::Lost => drop(owners.remove(member)),
            }
        }
    }
    wrong.extend(held.into_values().flat_map(BTreeMap::into_values).flatten());
    wrong
}
