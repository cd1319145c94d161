//! Transfers preserve the total balance: a `read_committed` consumer finds the same total whenever
//! it has caught up.

use std::collections::HashMap;

use super::{Booking, Checker, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "totals-stay",
    says: "whoever has read all that is committed finds that the accounts add up to what they always did",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut totals: HashMap<(&str, i32), i64> = HashMap::new();
    let mut wrong = Vec::new();
    for (topic, happened) in run.accounts() {
        match happened {
            Booking::Booked {
                partition, amount, ..
            } => *totals.entry((topic, *partition)).or_default() += amount,
            Booking::Settled { partition, offset } => {
                let total = totals.get(&(topic, *partition)).copied();
                if let Some(total) = total.filter(|total| *total != 0) {
                    wrong.push(format!(
                        "the accounts of {topic}-{partition} are off by {total} at offset {offset}"
                    ));
                }
            }
            _ => {}
        }
    }
    wrong
}
