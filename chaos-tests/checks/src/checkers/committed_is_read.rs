//! A group commits an offset only after its members have read all records before it. Otherwise the
//! group would skip records.

use std::collections::{BTreeSet, HashMap};

use super::{Checker, Event, Membership, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "committed-is-read",
    says: "every record below a group's committed offset was read by one of its members before",
    check,
};

/// The offsets that a group has read in a partition: all below `until`, and those in `beyond`.
#[derive(Default)]
struct Seen {
    until: i64,
    beyond: BTreeSet<i64>,
}

impl Seen {
    fn add(&mut self, offset: i64) {
        if offset >= self.until {
            self.beyond.insert(offset);
        }
        while self.beyond.remove(&self.until) {
            self.until += 1;
        }
    }
}

fn check(run: &Run<'_>) -> Vec<String> {
    let mut topics: HashMap<&str, &str> = HashMap::new();
    let mut groups: HashMap<&str, &str> = HashMap::new();
    let mut seen: HashMap<(&str, i32), Seen> = HashMap::new();
    let mut wrong = Vec::new();
    for entry in run.entries {
        match &entry.event {
            Event::Polled {
                reader,
                topic,
                partition,
                offset,
                ..
            } => {
                if let Some(group) = groups.get(&**reader)
                    && topics.get(group) == Some(&&**topic)
                {
                    seen.entry((group, *partition)).or_default().add(*offset);
                }
            }
            Event::Group { group, happened } => match happened {
                Membership::Subscribes { topic, .. } => {
                    topics.insert(group, topic);
                }
                Membership::Joins { member } => {
                    groups.insert(member, group);
                }
                Membership::Committed {
                    member,
                    partition,
                    offset,
                    ..
                } => {
                    let until = seen.entry((group, *partition)).or_default().until;
                    if *offset > until {
                        wrong.push(format!(
                            "{member} committed {offset} of partition {partition}, and nobody in {group} has read {until}"
                        ));
                    }
                }
                _ => {}
            },
            _ => {}
        }
    }
    wrong
}
