//! A record that any reader received is still at its offset in the end, acknowledged or not.

use std::collections::HashSet;

use super::{Checker, FINAL, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "read-stays",
    says: "a record that was read once is read again at the end, at the same offset",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let (last, earlier): (Vec<_>, Vec<_>) = run.polls().partition(|poll| poll.reader == FINAL);
    let kept: HashSet<_> = last
        .iter()
        .map(|poll| (poll.topic, poll.partition, poll.offset, poll.id))
        .collect();
    earlier
        .iter()
        .filter(|poll| !kept.contains(&(poll.topic, poll.partition, poll.offset, poll.id)))
        .map(|poll| {
            format!(
                "{} read {} at {}-{} offset {}, where it no longer is",
                poll.reader, poll.id, poll.topic, poll.partition, poll.offset
            )
        })
        .collect()
}
