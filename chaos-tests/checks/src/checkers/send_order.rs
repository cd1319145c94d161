//! A producer's records are in each partition in the order in which it sent them (Jepsen's
//! "nonmonotonic-send").

use std::collections::{BTreeMap, HashMap};

use super::{Checker, FINAL, Outcome, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "send-order",
    says: "one idempotent producer's records of one partition lie in the order they were sent in",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let read: HashMap<u64, i64> = (run.polls().filter(|poll| poll.reader == FINAL))
        .map(|poll| (poll.id, poll.offset))
        .collect();
    let mut sent: BTreeMap<(&str, &str, i32), BTreeMap<u64, i64>> = BTreeMap::new();
    for write in run.writes().filter(|write| write.outcome == Outcome::Acked) {
        // Offsets are reused after an unclean election, so they say nothing about order there.
        if !run.may_lose_of(write.topic, write.partition) && !run.may_repeat(write.stream) {
            let place = (write.stream, write.topic, write.partition);
            let told = Some(&write.offset).filter(|offset| **offset >= 0);
            if let Some(offset) = told.or(read.get(&write.id)) {
                sent.entry(place).or_default().insert(write.id, *offset);
            }
        }
    }
    let mut wrong = Vec::new();
    for ((stream, topic, partition), offsets) in sent {
        let pairs = offsets.iter().zip(offsets.iter().skip(1));
        for ((one, first), (other, second)) in pairs {
            if second <= first {
                wrong.push(format!(
                    "{stream} sent {one} before {other} to {topic}-{partition}; they are at {first} and {second}"
                ));
            }
        }
    }
    wrong
}
