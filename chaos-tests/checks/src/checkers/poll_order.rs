//! A consumer receives consecutive offsets (Jepsen's "poll-skip" and "nonmonotonic-poll"). These
//! logs have no transaction markers, so their offsets have no gaps.

use std::collections::HashMap;

use super::{Checker, Event, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "poll-order",
    says: "a reader receives the offsets of a partition one after the other, none twice and none left out",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut positions: HashMap<(&str, &str, i32), i64> = HashMap::new();
    let mut wrong = Vec::new();
    for entry in run.entries {
        match &entry.event {
            Event::Assigned { reader, topic } => {
                positions.retain(|place, _| place.0 != &**reader || place.1 != &**topic);
            }
            Event::Polled {
                reader,
                topic,
                partition,
                offset,
                ..
            } => {
                let before = positions.insert((reader, topic, *partition), *offset);
                if let Some(before) = before
                    && *offset != before + 1
                {
                    wrong.push(format!(
                        "{reader} read {topic}-{partition} offset {offset} after offset {before}"
                    ));
                }
            }
            _ => {}
        }
    }
    wrong
}
