//! Every reader starts at offset 0, so that with `poll-order` it skips nothing.

use std::collections::HashSet;

use super::{Checker, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "reads-from-zero",
    says: "the first record that a reader receives of a partition has offset 0",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut started = HashSet::new();
    run.polls()
        .filter(|poll| {
            started.insert((poll.reader, poll.topic, poll.partition)) && poll.offset != 0
        })
        .map(|poll| {
            format!(
                "{} began {}-{} at offset {}",
                poll.reader, poll.topic, poll.partition, poll.offset
            )
        })
        .collect()
}
