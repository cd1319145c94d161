//! Borrows the records of a batch, with their absolute offsets and timestamps.

use std::ops::Range;

use kuorum_protocol::record::{BatchView, RawRecord, RawRecords};
use kuorum_protocol::{Offset, Timestamp};

pub(super) struct StoredRecord<'a> {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub size: usize,
    pub raw: RawRecord<'a>,
}

/// Returns the records at `offsets` of the decompressed `payload`, or `None` if it is malformed.
pub(super) fn records<'a>(
    batch: &BatchView<'_>,
    payload: &'a [u8],
    offsets: &Range<Offset>,
) -> Option<Vec<StoredRecord<'a>>> {
    let (base_offset, base_time) = (batch.base_offset().0, batch.base_timestamp().0);
    let append_time = batch.is_log_append_time().then(|| batch.max_timestamp());
    let mut reader = RawRecords::new(payload, batch.record_count());
    let mut records = Vec::new();
    loop {
        let before = reader.remaining_bytes();
        let Some(raw) = reader.next().transpose().ok()? else {
            return Some(records);
        };
        let offset = Offset(base_offset.checked_add(raw.offset_delta.into())?);
        if offsets.contains(&offset) {
            let create_time = Timestamp(base_time.wrapping_add(raw.timestamp_delta));
            records.push(StoredRecord {
                offset,
                timestamp: append_time.unwrap_or(create_time),
                size: before - reader.remaining_bytes(),
                raw,
            });
        }
    }
}
