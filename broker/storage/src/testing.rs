//! A test helper that reads a log like a `read_committed` consumer.

use std::collections::BTreeSet;

use bytes::Bytes;
use kuorum_protocol::Offset;
use kuorum_protocol::record::{BatchView, EndMarker, batches};

use crate::disk::dir::Dir;
use crate::log::Log;

/// Returns the batches visible to a consumer that reads about `max_bytes` at a time, up to the last
/// stable offset.
pub(crate) fn committed<D: Dir>(
    log: &Log<D>,
    high_watermark: Offset,
    max_bytes: usize,
) -> Vec<Bytes> {
    let until = log.last_stable_offset(high_watermark);
    let mut counted = Vec::new();
    let mut at = log.start_offset();
    while at < until {
        let plan = log.plan_committed_read(at, until, max_bytes, true).unwrap();
        let plan = plan.expect("there is something to read");
        let found = log.finish_read(&plan, plan.read()).unwrap();
        let found = found.expect("nobody has changed the log");
        let mut hidden = BTreeSet::new();
        let mut begin = 0;
        for batch in batches(&found.batches) {
            let batch: BatchView<'_> = batch.unwrap();
            let bytes = found.batches.slice(begin..begin + batch.size());
            begin += batch.size();
            at = batch.next_offset();
            let begun = found
                .aborted
                .iter()
                .filter(|it| it.first <= batch.last_offset() && it.marker >= batch.base_offset());
            hidden.extend(begun.map(|it| it.producer_id));
            if let Some(marker) = EndMarker::of(&batch) {
                if !marker.committed {
                    hidden.remove(&batch.producer_id());
                }
            } else if !(batch.is_transactional() && hidden.contains(&batch.producer_id())) {
                counted.push(bytes);
            }
        }
        assert!(begin > 0, "{at} of {until}");
    }
    counted
}
