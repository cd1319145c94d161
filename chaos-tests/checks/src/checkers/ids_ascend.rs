//! Record ids ascend within each partition. Unlike `send-order` this covers writes whose outcome is
//! unknown, so it applies only where one producer at a time writes, numbering its records in order.

use std::collections::HashMap;

use super::{Checker, FINAL, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "ids-ascend",
    says: "no record follows one of the same partition that was sent later",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    let mut highest: HashMap<(&str, i32), u64> = HashMap::new();
    let mut wrong = Vec::new();
    for poll in run.polls().filter(|poll| poll.reader == FINAL) {
        let highest = highest.entry((poll.topic, poll.partition)).or_default();
        if poll.id < *highest {
            wrong.push(format!(
                "{} follows {highest} in {}-{}",
                poll.id, poll.topic, poll.partition
            ));
        }
        *highest = poll.id.max(*highest);
    }
    wrong
}
