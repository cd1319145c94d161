//! Checks the `read_committed` consumers that read a topic while faults are injected. Up to the
//! last offset that it has read, each consumer must receive the same records as the read at the end
//! of the run.

use std::collections::{BTreeMap, HashMap};

use super::{Booking, Checker, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "audits-agree",
    says: "a live read_committed consumer receives each committed record once and in order, and no other",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut booked = HashMap::<_, Vec<_>>::new();
    let mut audits = BTreeMap::<_, Vec<_>>::new();
    for (topic, happened) in run.accounts() {
        match happened {
            Booking::Booked {
                partition,
                offset,
                id,
                ..
            } => booked
                .entry((topic, partition))
                .or_default()
                .push((offset, id)),
            Booking::Audited {
                reader,
                partition,
                offset,
                id,
            } => audits
                .entry((topic, partition, reader))
                .or_default()
                .push((offset, id)),
            _ => {}
        }
    }
    let read = run.finally_read();
    audits.retain(|(topic, ..), _| read.contains(topic));
    let mut wrong = Vec::new();
    for ((topic, partition, reader), audit) in audits {
        let mut committed = booked.get(&(topic, partition)).into_iter().flatten();
        if let Some((offset, id)) = audit
            .iter()
            .find(|&record| committed.next() != Some(record))
        {
            wrong.push(format!(
                "{reader} read {id} at {topic}-{partition} offset {offset}, which is not the next committed record"
            ));
        }
    }
    wrong
}
