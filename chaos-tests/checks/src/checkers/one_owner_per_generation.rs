//! In each generation of a group, a partition is assigned to at most one member.

use std::collections::HashMap;

use super::{Checker, Membership, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "one-owner-per-generation",
    says: "in one generation of a group each partition belongs to one member",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut owners: HashMap<(&str, i32, i32), &str> = HashMap::new();
    let mut wrong = Vec::new();
    for (_, group, happened) in run.groups() {
        let Membership::Owns {
            member,
            generation,
            partitions,
        } = happened
        else {
            continue;
        };
        for partition in partitions {
            let owner = owners
                .entry((group, *generation, *partition))
                .or_insert(member);
            if *owner != &**member {
                wrong.push(format!(
                    "in generation {generation} of {group} partition {partition} belongs to {owner} and to {member}"
                ));
            }
        }
    }
    wrong
}
