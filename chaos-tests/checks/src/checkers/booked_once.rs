//! Exactly-once processing: each input transfer below the committed offsets has one debit and one
//! credit in the output, and other transfers have none.

use std::collections::{BTreeMap, HashMap};

use super::{Booking, Checker, FINAL, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "booked-once",
    says: "every transfer below the committed offsets is booked once, on both sides, and no other",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut consumed: HashMap<(&str, i32), i64> = HashMap::new();
    let mut sides: BTreeMap<u64, Vec<bool>> = BTreeMap::new();
    let outputs = run.processed_topics();
    for (_, happened) in run.accounts().filter(|(topic, _)| outputs.contains(topic)) {
        match happened {
            Booking::Consumed {
                from,
                partition,
                offset,
            } => drop(consumed.insert((from, *partition), *offset)),
            Booking::Booked { id, amount, .. } => sides.entry(*id).or_default().push(*amount > 0),
            _ => {}
        }
    }
    // Skip the check if the scenario ended early, before it recorded its committed offsets or read
    // its input topic.
    let read = run.finally_read();
    if !consumed.keys().any(|(input, _)| read.contains(input)) {
        return Vec::new();
    }
    let mut wrong = Vec::new();
    for poll in run.polls().filter(|poll| poll.reader == FINAL) {
        let Some(until) = consumed.get(&(poll.topic, poll.partition)) else {
            continue;
        };
        let mut found = sides.remove(&poll.id).unwrap_or_default();
        found.sort_unstable();
        let expected: &[bool] = if poll.offset < *until {
            &[false, true]
        } else {
            &[]
        };
        if found != expected {
            wrong.push(format!(
                "{} at {}-{} offset {}, of which {until} is committed, is booked on {} sides",
                poll.id,
                poll.topic,
                poll.partition,
                poll.offset,
                found.len()
            ));
        }
    }
    wrong.extend(
        sides
            .keys()
            .map(|id| format!("{id} is booked, and nobody ordered it")),
    );
    wrong
}
