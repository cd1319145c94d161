//! Converts records to the admin API's JSON.
//!
//! Invariant: a converted record has a bounded size, however large the record is.

use std::fmt::Write;

use kuorum_protocol::record::{BatchView, Record};
use kuorum_protocol::{Offset, PartitionIndex};
use serde::Serialize;

const MAX_TEXT_BYTES: usize = 4_096;
const MAX_BINARY_BYTES: usize = 512;
const MAX_HEADERS: usize = 20;
const MAX_HEADER_BYTES: usize = 256;
/// The approximate size of a record's JSON without its data.
const OVERHEAD_BYTES: usize = 200;

#[derive(Debug, Serialize)]
pub(super) struct RecordView {
    partition: PartitionIndex,
    pub offset: Offset,
    timestamp: i64,
    leader_epoch: i32,
    producer_id: Option<i64>,
    pub transaction: Option<Transaction>,
    key: Option<Data>,
    value: Option<Data>,
    headers: Vec<Header>,
    header_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Transaction {
    Open,
    Committed,
    Aborted,
}

#[derive(Debug, Serialize)]
struct Header {
    name: String,
    value: Option<Data>,
}

#[derive(Debug, Serialize)]
struct Data {
    size: usize,
    text: Option<String>,
    hex: Option<String>,
    truncated: bool,
}

impl RecordView {
    pub(super) fn new(
        partition: PartitionIndex,
        batch: &BatchView<'_>,
        record: &Record,
        transaction: Option<Transaction>,
    ) -> Self {
        let headers = record
            .headers
            .iter()
            .take(MAX_HEADERS)
            .map(|(name, value)| Header {
                name: printable(name.as_bytes(), MAX_HEADER_BYTES)
                    .unwrap_or("\u{fffd}")
                    .to_owned(),
                value: value
                    .as_deref()
                    .map(|value| Data::new(value, MAX_HEADER_BYTES)),
            });
        Self {
            partition,
            offset: record.offset,
            timestamp: record.timestamp.0,
            leader_epoch: batch.leader_epoch().0,
            producer_id: Some(batch.producer_id().0).filter(|id| *id >= 0),
            transaction,
            key: record
                .key
                .as_deref()
                .map(|key| Data::new(key, MAX_TEXT_BYTES)),
            value: record
                .value
                .as_deref()
                .map(|value| Data::new(value, MAX_TEXT_BYTES)),
            headers: headers.collect(),
            header_count: record.headers.len(),
        }
    }

    /// Returns the approximate size of the JSON.
    pub(super) fn size(&self) -> usize {
        let size = |data: &Option<Data>| {
            let shown = data
                .as_ref()
                .and_then(|data| data.text.as_ref().or(data.hex.as_ref()));
            shown.map_or(0, String::len)
        };
        let headers = self
            .headers
            .iter()
            .map(|it| OVERHEAD_BYTES / 2 + it.name.len() + size(&it.value));
        OVERHEAD_BYTES + size(&self.key) + size(&self.value) + headers.sum::<usize>()
    }
}

impl Data {
    fn new(bytes: &[u8], max_bytes: usize) -> Self {
        let text = printable(bytes, max_bytes);
        let shown = text.map_or(bytes.len().min(max_bytes).min(MAX_BINARY_BYTES), str::len);
        let hex = text.is_none().then(|| {
            bytes[..shown].iter().fold(String::new(), |mut hex, byte| {
                let _ = write!(hex, "{byte:02x}");
                hex
            })
        });
        Self {
            size: bytes.len(),
            text: text.map(str::to_owned),
            hex,
            truncated: shown < bytes.len(),
        }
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
            let data = Data::new(bytes, 4);
            let found = (
                data.size,
                data.text.as_deref(),
                data.hex.as_deref(),
                data.truncated,
            );
            assert_eq!(found, (bytes.len(), text, hex, truncated));
        }
        let large = Data::new(&[0xff; 100_000], MAX_TEXT_BYTES);
        assert_eq!(large.hex.map(|hex| hex.len()), Some(2 * MAX_BINARY_BYTES));
    }
}
