//! Decides whether a record has the key, the text and the time that a scan asks for.

use std::ops::RangeInclusive;

use kuorum_admin_api::DataFormat;
use kuorum_metadata::rpc::inspection::RecordScan;
use kuorum_protocol::Timestamp;

use super::schemas::{Decoded, Decoder, MissingSchema};
use super::stored::StoredRecord;
use super::substring::Substring;

pub(super) struct Matcher {
    pub times: RangeInclusive<Timestamp>,
    key: Option<Vec<u8>>,
    /// The requested key in three forms: as given, as a JSON string, and as compact JSON. A record
    /// matches if its decoded key equals any of these forms.
    decoded_keys: Vec<Vec<u8>>,
    search: Option<Substring>,
    /// The binary encodings of the key and of the search text, if they parse as an int, a long or a
    /// UUID.
    binary_keys: Vec<Vec<u8>>,
    binary_searches: Vec<Vec<u8>>,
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
        let binary_forms = |text: Option<&[u8]>| {
            text.map_or_else(Vec::new, |text| {
                DataFormat::binary_forms(&String::from_utf8_lossy(text))
            })
        };
        Self {
            binary_keys: binary_forms(text),
            binary_searches: binary_forms(search.filter(|_| filter.ignores_case)),
            times: from..=filter.to_timestamp.unwrap_or(Timestamp(i64::MAX)),
            key: request.key.clone(),
            decoded_keys: text
                .and_then(|text| str::from_utf8(text).ok())
                .map_or_else(Vec::new, spellings),
            search: search.map(|it| Substring::new(it, filter.ignores_case)),
            undecoded_reason: None,
        }
    }

    /// Whether the search text may be anywhere in a batch's decompressed `payload`.
    pub(super) fn has_hit(&mut self, payload: &[u8]) -> bool {
        self.search.as_mut().is_some_and(|it| it.may_be_in(payload))
    }

    /// Frees the buffers, which are as large as the largest record so far.
    pub(super) fn release(&mut self) {
        self.search.iter_mut().for_each(Substring::release);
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
        let by_key = match self.key.as_deref() {
            key if key.is_none() || key == record.raw.key => Verdict::Yes,
            _ if is_one_of(record.raw.key, &self.binary_keys) => Verdict::Yes,
            _ if !self.decoded_keys.is_empty() => {
                let decoded = decoder.decode(record, true)?;
                verdict(&decoded, reason, |json| {
                    is_one_of(Some(json), &self.decoded_keys)
                })
            }
            _ => Verdict::No,
        };
        let Some(search) = self.search.as_mut().filter(|_| by_key != Verdict::No) else {
            return Ok(by_key);
        };
        if [record.raw.key, record.raw.value]
            .into_iter()
            .any(|data| is_one_of(data, &self.binary_searches))
        {
            return Ok(by_key);
        }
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

fn spellings(key: &str) -> Vec<Vec<u8>> {
    let quoted = serde_json::Value::from(key).to_string();
    let spellings = [
        Some(key.into()),
        Some(quoted.into()),
        kuorum_schema::compact_json(key.as_bytes()),
    ];
    spellings.into_iter().flatten().collect()
}

fn is_one_of(data: Option<&[u8]>, forms: &[Vec<u8>]) -> bool {
    forms.iter().any(|form| Some(&form[..]) == data)
}

fn verdict(
    decoded: &Decoded<'_>,
    first_reason: &mut Option<String>,
    mut matches: impl FnMut(&[u8]) -> bool,
) -> Verdict {
    match *decoded {
        Decoded::Json { json, .. } if matches(json) => Verdict::Yes,
        Decoded::Formatted(ref text) if matches(text.as_bytes()) => Verdict::Yes,
        Decoded::Json { .. } | Decoded::Formatted(_) | Decoded::Plain => Verdict::No,
        Decoded::Failed(reason) => {
            first_reason.get_or_insert_with(|| reason.to_owned());
            Verdict::Undecoded
        }
    }
}
