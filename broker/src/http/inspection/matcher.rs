//! Decides whether a record has the key, the text and the time that a scan asks for.

use std::ops::RangeInclusive;

use kuorum_metadata::rpc::inspection::RecordScan;
use kuorum_protocol::Timestamp;
use memchr::memmem::Finder;

use super::schemas::{Decoded, Decoder, MissingSchema};
use super::stored::StoredRecord;

/// How much is converted to lower case at a time. It fits in the processor's cache.
const BLOCK_BYTES: usize = 16 * 1024;

pub(super) struct Matcher {
    pub times: RangeInclusive<Timestamp>,
    key: Option<Vec<u8>>,
    /// The key as a JSON string, if decoded keys are compared.
    quoted_key: Option<Vec<u8>>,
    search: Option<Substring>,
    /// The reason for the first [`Verdict::Undecoded`].
    pub undecoded_reason: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    No,
    /// The raw bytes do not match, and could not be decoded.
    Undecoded,
    Yes,
}

impl Matcher {
    pub(super) fn new(request: &RecordScan) -> Self {
        let filter = &request.filter;
        let from = filter.from_timestamp.unwrap_or(Timestamp(i64::MIN));
        let text = request.key.as_deref().filter(|_| request.key_is_text);
        let search = filter.search.as_deref();
        Self {
            times: from..=filter.to_timestamp.unwrap_or(Timestamp(i64::MAX)),
            key: request.key.clone(),
            quoted_key: text.and_then(|it| serde_json::to_vec(str::from_utf8(it).ok()?).ok()),
            search: search.map(|it| Substring::new(it, filter.ignores_case)),
            undecoded_reason: None,
        }
    }

    /// Whether the search text is anywhere in a batch's decompressed `payload`.
    pub(super) fn has_hit(&mut self, payload: &[u8]) -> bool {
        self.search.as_mut().is_some_and(|it| it.is_in(payload))
    }

    /// The record's raw bytes are searched only if its batch has a hit.
    pub(super) fn test(
        &mut self,
        record: &StoredRecord<'_>,
        batch_has_hit: bool,
        decoder: &mut Decoder,
    ) -> Result<Verdict, MissingSchema> {
        if !self.times.contains(&record.timestamp) {
            return Ok(Verdict::No);
        }
        let reason = &mut self.undecoded_reason;
        let by_key = match (self.key.as_deref(), self.quoted_key.as_deref()) {
            (key, _) if key.is_none() || key == record.raw.key => Verdict::Yes,
            (Some(key), Some(quoted)) => {
                let decoded = decoder.decode(record, true)?;
                verdict(&decoded, reason, |json| json == key || json == quoted)
            }
            _ => Verdict::No,
        };
        let Some(search) = self.search.as_mut().filter(|_| by_key != Verdict::No) else {
            return Ok(by_key);
        };
        if batch_has_hit {
            let headers = record
                .raw
                .headers()
                .flat_map(|(name, value)| [Some(name), value]);
            let parts = [record.raw.key, record.raw.value]
                .into_iter()
                .chain(headers);
            if parts.flatten().any(|part| search.is_in(part)) {
                return Ok(by_key);
            }
        }
        let mut by_text = Verdict::No;
        for is_key in [false, true] {
            let decoded = decoder.decode(record, is_key)?;
            by_text = by_text.max(verdict(&decoded, reason, |json| search.is_in(json)));
        }
        Ok(by_key.min(by_text))
    }
}

fn verdict(
    decoded: &Decoded<'_>,
    first_reason: &mut Option<String>,
    mut matches: impl FnMut(&[u8]) -> bool,
) -> Verdict {
    match *decoded {
        Decoded::Json { json, .. } if matches(json) => Verdict::Yes,
        Decoded::Json { .. } | Decoded::Plain => Verdict::No,
        Decoded::Failed(reason) => {
            first_reason.get_or_insert_with(|| reason.to_owned());
            Verdict::Undecoded
        }
    }
}

struct Substring {
    /// One for each spelling, the longest last.
    finders: Vec<Finder<'static>>,
    ignores_case: bool,
    lowered: Vec<u8>,
}

impl Substring {
    /// Text is also found in another ASCII case, and with JSON's `\u` escapes.
    fn new(wanted: &[u8], is_text: bool) -> Self {
        let mut spellings = vec![wanted.to_vec()];
        if is_text {
            spellings[0].make_ascii_lowercase();
            let text = str::from_utf8(&spellings[0]).ok();
            let escaped = text.filter(|it| !it.is_ascii()).map(escape_non_ascii);
            spellings.extend(escaped);
        }
        let finders = spellings.iter().map(|it| Finder::new(it).into_owned());
        Self {
            finders: finders.collect(),
            ignores_case: is_text && spellings.iter().flatten().any(u8::is_ascii_alphabetic),
            lowered: Vec::new(),
        }
    }

    fn is_in(&mut self, bytes: &[u8]) -> bool {
        let finders = &self.finders;
        let is_found = |bytes: &[u8]| finders.iter().any(|it| it.find(bytes).is_some());
        if !self.ignores_case {
            return is_found(bytes);
        }
        // Blocks overlap, so that a match across a boundary is found.
        let length = BLOCK_BYTES + finders.last().map_or(0, |it| it.needle().len());
        (0..bytes.len()).step_by(BLOCK_BYTES).any(|start| {
            let block = &bytes[start..bytes.len().min(start + length)];
            self.lowered.clear();
            self.lowered
                .extend(block.iter().map(u8::to_ascii_lowercase));
            is_found(&self.lowered)
        })
    }
}

/// Python, PHP and .NET write JSON this way by default.
fn escape_non_ascii(text: &str) -> Vec<u8> {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => vec![byte],
        _ => format!("\\u{unit:04x}").into_bytes(),
    };
    text.encode_utf16().flat_map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ascii_case_and_escapes_are_ignored_wherever_the_text_lies() {
        for (wanted, is_text, text, expected) in [
            ("Pay-47", true, "pAY-47", true),
            ("Pay-47", false, "pAY-47", false),
            ("Pay-47", false, "Pay-47", true),
            ("Pay-47", true, "Pay-4", false),
            ("café", true, "CAFé", true),
            ("café", true, "CAFÉ", false),
            ("Café", true, r"caf\u00E9", true),
            ("café", false, r"caf\u00e9", false),
            ("台北", true, r"\u53f0\u5317", true),
            ("😀", true, r"\ud83d\ude00", true),
            ("a.[", true, "ab{", false),
        ] {
            let mut search = Substring::new(wanted.as_bytes(), is_text);
            for before in (BLOCK_BYTES - 8..BLOCK_BYTES + 2).chain([0]) {
                let bytes = " ".repeat(before) + text;
                assert_eq!(search.is_in(bytes.as_bytes()), expected, "{text} {before}");
            }
        }
    }
}
