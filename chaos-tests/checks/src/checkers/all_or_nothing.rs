//! Transactions are atomic: consumers read all of a transaction's records, or none.

use std::collections::HashMap;

use super::{Booking, Checker, Outcome, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "all-or-nothing",
    says: "of a committed transaction everything is read, of an aborted one nothing, and of one whose end is unknown either",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut read: HashMap<u64, usize> = HashMap::new();
    for (_, happened) in run.accounts() {
        if let Booking::Booked { id, .. } = happened {
            *read.entry(*id).or_default() += 1;
        }
    }
    let ended = run.accounts().filter_map(|(_, happened)| match happened {
        Booking::Ended { id, sides, outcome } => {
            let read = read.get(id).copied().unwrap_or_default();
            let holds = match outcome {
                Outcome::Acked => read == *sides,
                Outcome::Failed => read == 0,
                Outcome::Unknown => read == *sides || read == 0,
            };
            (!holds)
                .then(|| format!("of transaction {id}, {outcome:?}, {read} of {sides} are read"))
        }
        _ => None,
    });
    ended.collect()
}
