//! Chooses what a consumer gets from downloaded batches, by the rules of a local read.

use bytes::Bytes;
use kuorum_protocol::Offset;
use kuorum_protocol::record::{BatchView, batches, for_each_record};

/// The batches to read: from the one that holds `from`, as many as fit into `max_bytes`.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    pub from: Offset,
    pub max_bytes: usize,
    /// Return the first batch even if it exceeds `max_bytes`.
    pub at_least_one: bool,
}

#[derive(Debug)]
pub(super) struct Selection {
    pub batches: Bytes,
    /// The offset at which reading continues.
    pub next: Offset,
    /// Whether a batch was left out for its size.
    pub is_full: bool,
}

/// Selects among the batches of `span` that begin below `until`. Those without a record at or after
/// `wanted.from` are left out, because some clients cannot move past them.
pub(super) fn select(span: &Bytes, wanted: Wanted, until: Offset) -> Selection {
    let (mut kept, mut size, mut position) = (Vec::new(), 0, 0);
    let (mut next, mut is_full) = (wanted.from, false);
    for batch in batches(span).map_while(Result::ok) {
        if batch.base_offset() >= until {
            break;
        }
        if has_record_from(&batch, wanted.from) {
            is_full = size + batch.size() > wanted.max_bytes && (size > 0 || !wanted.at_least_one);
            if is_full {
                break;
            }
            kept.push(&span[position..position + batch.size()]);
            size += batch.size();
        }
        position += batch.size();
        next = next.max(batch.next_offset());
    }
    Selection {
        // A part is copied, or a slow consumer would keep the whole span in memory.
        batches: match size == span.len() {
            true => span.clone(),
            false => kept.concat().into(),
        },
        next,
        is_full,
    }
}

fn has_record_from(batch: &BatchView<'_>, from: Offset) -> bool {
    if batch.record_count() == 0 || batch.next_offset() <= from {
        return false;
    }
    let is_complete = batch.record_count() > batch.last_offset_delta();
    let mut found = is_complete || batch.base_offset() >= from;
    if !found && for_each_record(batch, |offset, _| found |= offset >= from).is_err() {
        return true;
    }
    found
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec, filler};
    use kuorum_protocol::{LeaderEpoch, Timestamp};

    use super::*;

    fn two_records(base: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..2 {
            builder.append(Timestamp(1), None, Some(b"value"), &[]);
        }
        let mut bytes = builder.build().to_vec();
        BatchMut::parse(&mut bytes)
            .unwrap()
            .set_base_offset(Offset(base));
        bytes
    }

    #[test]
    fn whole_batches_with_records_are_selected() {
        let gap = |from, to| filler(Offset(from), Offset(to), LeaderEpoch(0));
        let [first, second, third] = [0, 2, 8].map(two_records);
        let size = first.len();
        let span = Bytes::from([first, second, gap(4, 8), third, gap(10, 20)].concat());
        // From, until, the limit, at least one; the base offsets, the next offset, whether full.
        let rows = [
            (0, 20, 9 * size, false, vec![0, 2, 8], 20, false),
            (3, 20, 2 * size - 1, false, vec![2], 8, true),
            (0, 3, 9 * size, false, vec![0, 2], 4, false),
            (1, 20, 1, true, vec![0], 2, true),
            (1, 20, 1, false, vec![], 1, true),
            (5, 20, size, false, vec![8], 20, false),
            (12, 20, size, true, vec![], 20, false),
        ];
        for (from, until, max_bytes, at_least_one, bases, next, is_full) in rows {
            let wanted = Wanted {
                from: Offset(from),
                max_bytes,
                at_least_one,
            };
            let found = select(&span, wanted, Offset(until));
            let selected = batches(&found.batches).map(|it| it.unwrap().base_offset().0);
            assert_eq!(
                (selected.collect::<Vec<_>>(), found.next.0, found.is_full),
                (bases, next, is_full),
                "{wanted:?}"
            );
        }
    }
}
