//! A joining member gets its assignment within the session timeout plus the rebalance timeout. Each
//! fault restarts that deadline.

use std::collections::BTreeMap;

use super::{Broken, Checker, Membership, Run};

/// Extra time for a round trip and the next request, in milliseconds.
const ROOM: f64 = 1_500.0;

pub(super) const CHECKER: Checker = Checker {
    name: "nobody-waits-on",
    says: "a member has partitions again within session and rebalance timeout, once nothing more breaks",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let faults = run.faults();
    let mut patience: BTreeMap<&str, f64> = BTreeMap::new();
    let mut waiting: BTreeMap<&str, f64> = BTreeMap::new();
    let mut wrong = Vec::new();
    for (at, group, happened) in run.groups() {
        match happened {
            Membership::Subscribes {
                session_timeout,
                rebalance_timeout,
                ..
            } => {
                patience.insert(group, session_timeout + rebalance_timeout + ROOM);
            }
            Membership::Joins { member } => {
                waiting.entry(member).or_insert(at);
            }
            Membership::Owns { member, .. } | Membership::Left { member } => {
                let Some(since) = waiting.remove(&**member) else {
                    continue;
                };
                let waited = longest_calm(&faults, since, at);
                if patience.get(group).is_some_and(|most| waited > *most) {
                    wrong.push(format!(
                        "{member} waited for {waited:.0} ms until {at:.0} ms into the run, and nothing was broken"
                    ));
                }
            }
            _ => {}
        }
    }
    wrong
}

/// Returns the longest period without a fault between `from` and `until`.
fn longest_calm(faults: &[Broken<'_>], from: f64, until: f64) -> f64 {
    let mut near: Vec<_> = faults
        .iter()
        .filter(|fault| fault.from < until && fault.until > from)
        .collect();
    near.sort_by(|a, b| a.from.total_cmp(&b.from));
    let (mut calm_since, mut longest) = (from, 0.0_f64);
    for fault in near {
        longest = longest.max(fault.from - calm_since);
        calm_since = calm_since.max(fault.until);
    }
    longest.max(until - calm_since)
}
