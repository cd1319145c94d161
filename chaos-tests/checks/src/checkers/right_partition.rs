//! A record is read only from the partition that it was sent to.

use std::collections::HashMap;

use super::{Checker, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "right-partition",
    says: "a record is read only from the partition that it was sent to",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let sent: HashMap<u64, (&str, i32)> = run
        .writes()
        .map(|write| (write.id, (write.topic, write.partition)))
        .collect();
    run.polls()
        .filter_map(|poll| {
            let &(topic, partition) = sent.get(&poll.id)?;
            // A failed write does not learn its partition, and records -1.
            let matches = topic == poll.topic && (partition < 0 || partition == poll.partition);
            (!matches).then(|| {
                format!(
                    "{} was sent to {topic}-{partition} and is read from {}-{}",
                    poll.id, poll.topic, poll.partition
                )
            })
        })
        .collect()
}
