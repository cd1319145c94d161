//! Converts records to the admin API's types.
//!
//! Invariant: a record's preview has a bounded size, however large the record is.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_admin_api::{
    DataFormat, DecodedData, RecordData, RecordHeader, SchemaFormat, TopicRecord,
};
use kuorum_schema::Format;

use super::schemas::{Decoded, Decoder, MissingSchema};
use super::stored::StoredRecord;

const MAX_TEXT_BYTES: usize = 4_096;
const MAX_BINARY_BYTES: usize = 512;
const MAX_HEADERS: usize = 20;
/// A header of two bytes takes a hundred times as much memory here.
const MAX_WHOLE_HEADERS: usize = 100_000;
const MAX_HEADER_BYTES: usize = 256;
/// The limit on a schema's name and on an error, which come from outside.
const MAX_LABEL_BYTES: usize = 512;
/// The approximate size of a record's JSON without its data.
const OVERHEAD_BYTES: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    Preview,
    Whole,
}

/// Converts a record. The caller fills in what the batch and the partition determine.
pub(super) fn record(
    record: &StoredRecord<'_>,
    detail: Detail,
    decoder: &mut Decoder,
) -> Result<TopicRecord, MissingSchema> {
    let headers = record.raw.headers().take(match detail {
        Detail::Preview => MAX_HEADERS,
        Detail::Whole => MAX_WHOLE_HEADERS,
    });
    Ok(TopicRecord {
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: key_or_value(record, true, detail, decoder)?,
        value: key_or_value(record, false, detail, decoder)?,
        headers: headers
            .map(|(name, value)| header(name, value, detail))
            .collect(),
        header_count: record.raw.headers().count(),
        ..TopicRecord::default()
    })
}

/// Returns the approximate size of a preview's JSON.
pub(super) fn size(record: &TopicRecord) -> usize {
    let size = |data: &RecordData| {
        let json = data.decoded.as_ref().map_or(0, |it| it.json.len());
        let texts = [&data.text, &data.hex, &data.formatted, &data.decode_error];
        json + texts.into_iter().flatten().map(String::len).sum::<usize>()
    };
    let headers = record
        .headers
        .iter()
        .map(|it| OVERHEAD_BYTES / 2 + it.name.len() + it.value.as_ref().map_or(0, size));
    let data = record.key.iter().chain(&record.value).map(size);
    OVERHEAD_BYTES + data.chain(headers).sum::<usize>()
}

fn header(name: &[u8], value: Option<&[u8]>, detail: Detail) -> RecordHeader {
    let is_lossy = detail == Detail::Whole && str::from_utf8(name).is_err();
    RecordHeader {
        name: match detail {
            Detail::Preview => printable(name, MAX_HEADER_BYTES)
                .unwrap_or("\u{fffd}")
                .to_owned(),
            Detail::Whole => String::from_utf8_lossy(name).into_owned(),
        },
        name_base64: is_lossy.then(|| STANDARD.encode(name)),
        value: value.map(|value| raw(value, MAX_HEADER_BYTES, detail)),
    }
}

fn key_or_value(
    record: &StoredRecord<'_>,
    is_key: bool,
    detail: Detail,
    decoder: &mut Decoder,
) -> Result<Option<RecordData>, MissingSchema> {
    let Some(bytes) = (if is_key {
        record.raw.key
    } else {
        record.raw.value
    }) else {
        return Ok(None);
    };
    let mut data = raw(bytes, MAX_TEXT_BYTES, detail);
    if decoder.format(is_key) == Some(DataFormat::Hex) {
        return Ok(Some(RecordData {
            base64: data.base64,
            ..in_hex(bytes, MAX_TEXT_BYTES)
        }));
    }
    let max_bytes = match detail {
        Detail::Preview => MAX_TEXT_BYTES,
        Detail::Whole => usize::MAX,
    };
    match decoder.decode(record, is_key)? {
        Decoded::Plain => {}
        Decoded::Failed(reason)
        | Decoded::Json {
            doubt: Some(reason),
            ..
        } => {
            data.decode_error = Some(prefix(reason, MAX_LABEL_BYTES));
        }
        Decoded::Formatted(text) => data.formatted = Some(prefix(&text, max_bytes)),
        Decoded::Json {
            json,
            id,
            schema,
            payload,
            doubt: None,
        } => {
            let json = String::from_utf8_lossy(json);
            data.decoded = Some(DecodedData {
                format: match schema.format() {
                    Format::Avro => SchemaFormat::Avro,
                    Format::Protobuf => SchemaFormat::Protobuf,
                    Format::JsonSchema => SchemaFormat::JsonSchema,
                },
                schema_id: id.id(),
                name: schema.name(payload).map(|it| prefix(&it, MAX_LABEL_BYTES)),
                json: prefix(&json, max_bytes),
                truncated: json.len() > max_bytes,
            });
        }
    }
    Ok(Some(data))
}

fn prefix(text: &str, max_bytes: usize) -> String {
    text[..text.floor_char_boundary(max_bytes)].to_owned()
}

fn raw(bytes: &[u8], max_bytes: usize, detail: Detail) -> RecordData {
    RecordData {
        base64: (detail == Detail::Whole).then(|| STANDARD.encode(bytes)),
        ..preview(bytes, max_bytes)
    }
}

fn preview(bytes: &[u8], max_bytes: usize) -> RecordData {
    let Some(text) = printable(bytes, max_bytes) else {
        return in_hex(bytes, max_bytes);
    };
    RecordData {
        size: bytes.len(),
        text: Some(text.to_owned()),
        truncated: text.len() < bytes.len(),
        ..RecordData::default()
    }
}

fn in_hex(bytes: &[u8], max_bytes: usize) -> RecordData {
    let shown = bytes.len().min(max_bytes).min(MAX_BINARY_BYTES);
    RecordData {
        size: bytes.len(),
        hex: Some(DataFormat::hex(&bytes[..shown])),
        truncated: shown < bytes.len(),
        ..RecordData::default()
    }
}

/// Returns up to `max_bytes` of `bytes`, if they are text without control codes other than tabs and
/// line breaks.
fn printable(bytes: &[u8], max_bytes: usize) -> Option<&str> {
    let start = &bytes[..bytes.len().min(max_bytes)];
    let text = match str::from_utf8(start) {
        Ok(text) => text,
        // The limit falls inside a character.
        Err(error) if error.error_len().is_none() && start.len() < bytes.len() => {
            str::from_utf8(&start[..error.valid_up_to()]).ok()?
        }
        Err(_) => return None,
    };
    let is_code = |letter: char| letter.is_control() && !matches!(letter, '\t' | '\n' | '\r');
    (!text.contains(is_code)).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_the_rest_becomes_hex() {
        for (bytes, text, hex, truncated) in [
            (&b""[..], Some(""), None, false),
            (&b"<b>\n"[..], Some("<b>\n"), None, false),
            (&b"abcde"[..], Some("abcd"), None, true),
            ("abcé".as_bytes(), Some("abc"), None, true),
            (&b"a\xc3"[..], None, Some("61c3"), false),
            (&b"\0\0\0\x01a"[..], None, Some("00000001"), true),
            (&b"\x1b[2J"[..], None, Some("1b5b324a"), false),
        ] {
            let data = preview(bytes, 4);
            let found = (
                data.size,
                data.text.as_deref(),
                data.hex.as_deref(),
                data.truncated,
            );
            assert_eq!(found, (bytes.len(), text, hex, truncated));
        }
        let large = preview(&[0xff; 100_000], MAX_TEXT_BYTES);
        assert_eq!(large.hex.map(|hex| hex.len()), Some(2 * MAX_BINARY_BYTES));
    }
}
