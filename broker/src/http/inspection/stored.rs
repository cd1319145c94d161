//! Borrows the records of a batch, with their headers, without allocating for each.

use std::ops::Range;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::record::varint::{read_int, read_long};
use kuorum_protocol::{Offset, Timestamp};

pub(super) struct StoredRecord<'a> {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub size: usize,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub header_count: usize,
    headers: &'a [u8],
}

/// Returns the records at `offsets` of the decompressed `payload`, or `None` if it is malformed.
pub(super) fn records<'a>(
    batch: &BatchView<'_>,
    mut payload: &'a [u8],
    offsets: &Range<Offset>,
) -> Option<Vec<StoredRecord<'a>>> {
    let (base_offset, base_time) = (batch.base_offset().0, batch.base_timestamp().0);
    let append_time = batch.is_log_append_time().then(|| batch.max_timestamp());
    let mut records = Vec::new();
    for _ in 0..batch.record_count() {
        let before = payload.len();
        let (_attributes, mut body) = nullable(&mut payload)??.split_first()?;
        let create_time = Timestamp(base_time.wrapping_add(read_long(&mut body)?));
        let record = StoredRecord {
            offset: Offset(base_offset.checked_add(read_int(&mut body)?.into())?),
            timestamp: append_time.unwrap_or(create_time),
            size: before - payload.len(),
            key: nullable(&mut body)?,
            value: nullable(&mut body)?,
            header_count: usize::try_from(read_int(&mut body)?).ok()?,
            headers: body,
        };
        if record.headers().count() != record.header_count {
            return None;
        }
        if offsets.contains(&record.offset) {
            records.push(record);
        }
    }
    payload.is_empty().then_some(records)
}

impl<'a> StoredRecord<'a> {
    pub(super) fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = self.headers;
        std::iter::from_fn(move || Some((nullable(&mut rest)??, nullable(&mut rest)?)))
    }
}

/// Takes a byte string that may be null. Returns `None` if it is cut off.
fn nullable<'a>(input: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match read_int(input)? {
        -1 => Some(None),
        length => input.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, Codec, RawRecords};

    use super::*;

    #[test]
    fn records_agree_with_the_protocols_reader_whichever_byte_is_changed() {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.append(Timestamp(9), Some(b"k"), None, &[("h".to_owned(), None)]);
        builder.append(Timestamp(5), None, Some(b"value"), &[]);
        let bytes = builder.build();
        let batch = BatchView::parse(&bytes).unwrap();
        for at in 0..batch.payload().len() {
            for byte in 0..=u8::MAX {
                let mut payload = batch.payload().to_vec();
                payload[at] = byte;
                let found = records(&batch, &payload, &(Offset(i64::MIN)..Offset(i64::MAX)));
                if let Ok(raw) = RawRecords::new(&payload, 2).collect::<Result<Vec<_>, _>>() {
                    let found = found.unwrap().into_iter();
                    let found = found.map(|it| (it.offset.0, it.key, it.value));
                    let raw = raw
                        .iter()
                        .map(|it| (i64::from(it.offset_delta), it.key, it.value));
                    assert!(found.eq(raw), "{payload:?}");
                }
            }
        }
    }
}
