//! A coordinator expires a member only after a full session timeout without contact. Time during
//! which the coordinator was paused does not count.

use std::collections::BTreeMap;

use super::{Broken, Checker, Membership, Run};

/// The shortest pause of its own process that a coordinator must detect, in milliseconds.
const A_PAUSE: f64 = 3_500.0;
/// Tolerance in milliseconds, because the history slightly overstates a pause.
const ROOM: f64 = 500.0;
/// How long after a network partition a broker may take to learn of a new leader, in milliseconds.
const NEWS: f64 = 3_500.0;

pub(super) const CHECKER: Checker = Checker {
    name: "heard-members-stay",
    says: "a coordinator gives up only members that it has not heard of for a session in which it was awake",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let faults = run.faults();
    let mut sessions: BTreeMap<&str, f64> = BTreeMap::new();
    // When each generation was first seen, and each member's latest generation.
    let mut generations: BTreeMap<(&str, i32), f64> = BTreeMap::new();
    let mut last: BTreeMap<&str, i32> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (at, group, happened) in run.groups() {
        match happened {
            Membership::Owns {
                member, generation, ..
            } => {
                generations.entry((group, *generation)).or_insert(at);
                last.insert(member, *generation);
            }
            Membership::Subscribes {
                session_timeout, ..
            } => {
                sessions.insert(group, *session_timeout);
            }
            Membership::Expelled {
                member,
                broker,
                heard,
            } => {
                // An accepted heartbeat proves nothing in two cases. A loading coordinator accepts
                // all heartbeats, even from an old generation. An isolated coordinator may have a
                // successor that never received them.
                let own = last.get(&**member).copied().unwrap_or_default();
                let mut later = generations.range((group, own + 1)..=(group, i32::MAX));
                let is_cut = |fault: &Broken<'_>| {
                    fault.fault == "cut" && fault.from < *heard && *heard < fault.until + NEWS
                };
                // A member that is delayed during a rebalance is rightly removed for not rejoining.
                let is_late = |fault: &Broken<'_>| {
                    fault.target == &**member && fault.from < at && *heard < fault.until
                };
                if later.any(|(_, began)| began < heard)
                    || faults.iter().any(|fault| is_cut(fault) || is_late(fault))
                {
                    continue;
                }
                let target = format!("broker {broker}");
                let asleep: f64 = faults
                    .iter()
                    .filter(|fault| fault.fault == "paused" && fault.target == target)
                    .map(|fault| fault.until.min(at) - fault.from.max(*heard))
                    .filter(|pause| *pause > A_PAUSE)
                    .sum();
                let silent = at - heard - asleep;
                if sessions
                    .get(group)
                    .is_some_and(|session| silent < session - ROOM)
                {
                    wrong.push(format!(
                        "{target} gave {member} up {at:.0} ms into the run, which it had heard of {silent:.0} ms before"
                    ));
                }
            }
            _ => {}
        }
    }
    wrong
}
