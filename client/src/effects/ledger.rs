//! Logic shared by all deduplication stores: deciding which events are duplicates, and how far each
//! partition's stored offset advances. Does no I/O.
//!
//! Invariant: a partition's stored offset never advances past an unprocessed event.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::{DedupError, Done, EventId, Source};
use crate::consumer::TopicPartition;

/// The next offset of each partition.
pub(super) type Positions = BTreeMap<TopicPartition, i64>;

/// Returns the partitions of those events for which the store tracks the offset, that is, whose
/// source is `Source::InOrder`.
pub(super) fn partitions(events: &[(EventId, Source)]) -> BTreeSet<&TopicPartition> {
    let sources = events.iter().map(|(_, source)| source);
    sources
        .filter_map(|source| match source {
            Source::InOrder { partition, .. } => Some(partition),
            Source::Group => None,
        })
        .collect()
}

/// Decides for each event whether it is new or a duplicate. `new` holds the event ids that the
/// deduplication store had not seen before, and `positions` holds the stored next offset of each
/// partition. Also returns the new positions of the partitions whose position moves forward.
pub(super) fn weigh(
    events: &[(EventId, Source)],
    mut new: HashSet<String>,
    positions: &Positions,
) -> Result<(Vec<Done>, Positions), DedupError> {
    let mut moved = Positions::new();
    let mut outcomes = Vec::with_capacity(events.len());
    for (id, source) in events {
        // If an id occurs twice, the second occurrence is a duplicate of the first.
        let done = match new.remove(id.as_str()) {
            true => Done::Now,
            false => Done::Before,
        };
        outcomes.push(done);
        let Source::InOrder { partition, offset } = source else {
            continue;
        };
        match moved.get(partition).or(positions.get(partition)) {
            Some(position) if offset < position => {
                if done == Done::Now {
                    return Err(DedupError::Behind {
                        partition: partition.clone(),
                        offset: *offset,
                        position: *position,
                    });
                }
            }
            _ => {
                moved.insert(partition.clone(), offset + 1);
            }
        }
    }
    Ok((outcomes, moved))
}

/// Returns how many expired ids a transaction deletes when it adds `new` ids. The number is larger
/// than `new`, so that expired ids cannot pile up, but small enough to keep the transaction fast.
pub(super) fn forgotten_with(new: usize) -> usize {
    2 * new + 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_move_with_events_and_never_pass_one_that_is_not_done() {
        // (event ids already stored, stored next offset, incoming events as (id, offset), expected
        // result). The result is the ids applied and the new next offset, or the offset that is
        // rejected.
        type Row<'a> = (
            &'a str,
            Option<i64>,
            &'a [(&'a str, i64)],
            Result<(&'a str, Option<i64>), i64>,
        );
        let rows: [Row<'_>; 8] = [
            ("", None, &[("a", 5)], Ok(("a", Some(6)))),
            ("", Some(5), &[("a", 5), ("b", 9)], Ok(("ab", Some(10)))),
            ("a", Some(6), &[("a", 5), ("b", 6)], Ok(("b", Some(7)))),
            ("a", Some(6), &[("a", 5)], Ok(("", None))),
            // A duplicate event at a new offset is skipped, but still advances the stored position.
            ("a", Some(6), &[("a", 6)], Ok(("", Some(7)))),
            ("", None, &[("a", 5), ("a", 6)], Ok(("a", Some(7)))),
            // An unknown event id below the stored position is an error. Either the id has expired,
            // or the records were not processed in order.
            ("", Some(6), &[("a", 5)], Err(5)),
            ("", Some(3), &[("b", 4), ("a", 3)], Err(3)),
        ];
        let partition = TopicPartition::new("payments", 0);
        for row in rows {
            let (known, position, events, expected) = row;
            let events: Vec<_> = events
                .iter()
                .map(|(id, offset)| {
                    let partition = partition.clone();
                    let offset = *offset;
                    (
                        EventId::new(id).unwrap(),
                        Source::InOrder { partition, offset },
                    )
                })
                .collect();
            let ids = events.iter().map(|(id, _)| id.to_string());
            let new = ids.filter(|id| !known.contains(id)).collect();
            let before = position.map(|position| (partition.clone(), position));
            let found = weigh(&events, new, &before.into_iter().collect());
            let found = found.map(|(done, moved)| {
                let now = events
                    .iter()
                    .zip(done)
                    .filter(|(_, done)| *done == Done::Now);
                let now: String = now.map(|((id, _), _)| id.as_str()).collect();
                (now, moved.get(&partition).copied())
            });
            match (found, expected) {
                (Ok(found), Ok((now, after))) => {
                    assert_eq!(found, (now.to_owned(), after), "{row:?}")
                }
                (Err(DedupError::Behind { offset, .. }), Err(expected)) => {
                    assert_eq!(offset, expected)
                }
                (found, _) => panic!("{row:?}: {found:?}"),
            }
        }
    }
}
