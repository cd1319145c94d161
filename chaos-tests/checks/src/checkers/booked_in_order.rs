//! Checks that transactional records are in the right order within each partition. A producer's
//! transfers must be in the order of their ids. The output of a read-process-write loop must be in
//! the order of its input partition.

use std::collections::HashMap;

use super::{Booking, Checker, FINAL, Run};

pub(super) const CHECKER: Checker = Checker {
    name: "booked-in-order",
    says: "a partition has each producer's transfers, and the results of each input partition, in order",
    check,
};

fn check(run: &Run<'_>) -> Vec<String> {
    // Maps each record id to `(source, position)`. For a record of an input topic, these are its
    // partition and offset. For a transfer, they are its producer and the index of its `Began`
    // event.
    let mut sources = HashMap::new();
    for poll in run.polls().filter(|poll| poll.reader == FINAL) {
        sources.insert(poll.id, ((poll.topic, Some(poll.partition)), poll.offset));
    }
    let outputs = run.processed_topics();
    let mut latest = HashMap::new();
    let mut wrong = Vec::new();
    for (index, (topic, happened)) in (0..).zip(run.accounts()) {
        match happened {
            Booking::Began { producer, id } => {
                sources.insert(*id, ((&**producer, None), index));
            }
            Booking::Booked {
                partition,
                offset,
                id,
                amount,
            } => {
                let Some(&(source @ (_, input), place)) = sources.get(id) else {
                    continue;
                };
                // Within one transfer, the debit (a negative amount) is written before the credit.
                let place = (place, amount);
                if (input.is_none() || outputs.contains(topic))
                    && let Some((last_place, last)) =
                        latest.insert((source, topic, partition), (place, id))
                    && place <= last_place
                {
                    wrong.push(format!(
                        "{id} follows {last} at {topic}-{partition} offset {offset}"
                    ));
                }
            }
            _ => {}
        }
    }
    wrong
}
