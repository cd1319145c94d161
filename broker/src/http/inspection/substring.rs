//! Finds text in bytes, whatever its case and however a JSON encoder has escaped it.
//!
//! Most data needs only a search that ignores ASCII case. Data is unescaped and case-folded only if
//! it has an escape or a letter that could be part of a match.

use std::collections::BTreeSet;

use memchr::memmem::Finder;

/// How many bytes are converted to lower case at a time. A block of this size fits in the CPU
/// cache.
const BLOCK_BYTES: usize = 16 * 1024;
/// The most times that text is unescaped. A string can hold JSON, whose strings can hold JSON
/// again.
const MAX_ESCAPE_LEVELS: usize = 3;
/// The first UTF-8 bytes of the common letters that case-fold to ASCII: 0xc3 for `ß`, and 0xc4 for
/// `İ` and `ı`.
const SHARP_S_LEAD: u8 = 0xc3;
const TURKISH_I_LEAD: u8 = 0xc4;

pub(super) struct Substring {
    stored: Finder<'static>,
    ignores_case: bool,
    /// The case-folded search text, or `None` in a search for exact bytes.
    text: Option<Text>,
    buffers: [Vec<u8>; 2],
}

/// The search text in the form in which it is compared.
struct Text {
    folded: Finder<'static>,
    letters: BTreeSet<char>,
    /// Whether the search text contains a JSON field name with its colon, such as `"id":`. The
    /// search then ignores spaces around such colons. Users copy text from the web UI, which adds
    /// spaces that the stored record may lack.
    has_member: bool,
    needs_folding: bool,
}

impl Substring {
    pub(super) fn new(wanted: &[u8], is_text: bool) -> Self {
        let text = str::from_utf8(wanted).ok().filter(|_| is_text);
        let ignores_case = is_text && wanted.iter().any(u8::is_ascii_alphabetic);
        let stored = if ignores_case {
            wanted.to_ascii_lowercase()
        } else {
            wanted.to_vec()
        };
        Self {
            stored: Finder::new(&stored).into_owned(),
            ignores_case,
            text: text.map(Text::new),
            buffers: Default::default(),
        }
    }

    /// A quick test of whether `bytes` may contain the search text. It can give false positives,
    /// but no false negatives.
    pub(super) fn may_be_in(&mut self, bytes: &[u8]) -> bool {
        self.text
            .as_ref()
            .is_some_and(|text| text.may_be_disguised_in(bytes))
            || self.is_stored_in(bytes)
    }

    pub(super) fn is_in(&mut self, bytes: &[u8]) -> bool {
        if self.is_stored_in(bytes) {
            return true;
        }
        let Some(text) = self
            .text
            .as_ref()
            .filter(|text| text.may_be_disguised_in(bytes))
        else {
            return false;
        };
        let [unescaped, folded] = &mut self.buffers;
        unescaped.clear();
        unescaped.extend_from_slice(bytes);
        for _ in 0..=MAX_ESCAPE_LEVELS {
            fold(unescaped, text.has_member, folded);
            if text.folded.find(folded).is_some() {
                return true;
            }
            if !unescape(unescaped) {
                break;
            }
        }
        false
    }

    pub(super) fn release(&mut self) {
        self.buffers = Default::default();
    }

    fn is_stored_in(&mut self, bytes: &[u8]) -> bool {
        if !self.ignores_case {
            return self.stored.find(bytes).is_some();
        }
        // Blocks overlap, so that a match across a boundary is found.
        let (length, lowered) = (
            BLOCK_BYTES + self.stored.needle().len(),
            &mut self.buffers[0],
        );
        (0..bytes.len()).step_by(BLOCK_BYTES).any(|start| {
            lowered.clear();
            lowered.extend(
                bytes[start..bytes.len().min(start + length)]
                    .iter()
                    .map(u8::to_ascii_lowercase),
            );
            self.stored.find(lowered).is_some()
        })
    }
}

impl Text {
    fn new(text: &str) -> Self {
        let (has_member, mut folded) = (text.contains("\":") || text.contains("\" :"), Vec::new());
        fold(text.as_bytes(), has_member, &mut folded);
        let has_case = |letter: char| {
            !letter.to_uppercase().eq([letter]) || !letter.to_lowercase().eq([letter])
        };
        Self {
            letters: String::from_utf8_lossy(&folded).chars().collect(),
            folded: Finder::new(&folded).into_owned(),
            has_member,
            needs_folding: has_member
                || text
                    .chars()
                    .any(|letter| !letter.is_ascii() && has_case(letter)),
        }
    }

    /// Whether `bytes` could contain the text in a form that an ASCII case-insensitive search
    /// misses, such as JSON escapes or non-ASCII letters in another case.
    fn may_be_disguised_in(&self, bytes: &[u8]) -> bool {
        let is_wanted =
            |letter: char| fold_letter(letter).any(|folded| self.letters.contains(&folded));
        self.needs_folding
            || memchr::memchr3_iter(b'\\', SHARP_S_LEAD, TURKISH_I_LEAD, bytes).any(
                |at| match bytes[at..] {
                    // An escaped backslash may begin another escape, if a JSON string contains JSON
                    // itself.
                    [b'\\', ..] => escape_at(&bytes[at..])
                        .is_some_and(|(letter, _)| letter == '\\' || is_wanted(letter)),
                    [SHARP_S_LEAD, 0x9f, ..] => is_wanted('ß'),
                    [TURKISH_I_LEAD, 0xb0 | 0xb1, ..] => is_wanted('i'),
                    _ => false,
                },
            )
    }
}

/// Folds a letter's case. Converts to upper case first, so that `ß` equals `ss` and the two forms
/// of sigma are equal.
fn fold_letter(letter: char) -> impl Iterator<Item = char> {
    let letter = match letter {
        'İ' => 'i',
        'ẞ' => 'ß',
        other => other,
    };
    letter.to_uppercase().flat_map(char::to_lowercase)
}

/// Writes the case-folded text of `bytes` to `folded`. If `compacts_members` is true, drops the
/// spaces around the colon after a JSON member's name.
fn fold(bytes: &[u8], compacts_members: bool, folded: &mut Vec<u8>) {
    folded.clear();
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                ' ' if compacts_members
                    && (folded.ends_with(b"\"") || folded.ends_with(b"\":")) => {}
                _ if letter.is_ascii() => folded.push(letter.to_ascii_lowercase() as u8),
                _ => fold_letter(letter)
                    .for_each(|letter| folded.extend(letter.encode_utf8(&mut [0; 4]).bytes())),
            }
        }
        folded.extend(chunk.invalid());
    }
}

/// Replaces JSON's escapes in place, which never lengthens the text. Returns whether there were any.
fn unescape(bytes: &mut Vec<u8>) -> bool {
    let (mut read, mut written) = (0, 0);
    while read < bytes.len() {
        if let Some((letter, length)) = escape_at(&bytes[read..]) {
            written += letter.encode_utf8(&mut bytes[written..]).len();
            read += length;
        } else {
            bytes[written] = bytes[read];
            (read, written) = (read + 1, written + 1);
        }
    }
    bytes.truncate(written);
    written < read
}

/// Returns the character for the escape with which `bytes` begin, and the escape's length.
fn escape_at(bytes: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |high, digit| {
            Some(high << 4 | char::from(*digit).to_digit(16)? as u16)
        })
    };
    let letter = match *bytes.strip_prefix(b"\\")?.first()? {
        b'u' => {
            let letter = char::decode_utf16([unit(0)?, unit(6).unwrap_or(0)])
                .next()?
                .ok()?;
            return Some((letter, 6 * letter.len_utf16()));
        }
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        literal @ (b'"' | b'\\' | b'/') => literal.into(),
        _ => return None,
    };
    Some((letter, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_and_escapes_are_ignored_wherever_the_text_lies() {
        for (wanted, is_text, text, expected) in [
            ("Pay-47", true, "pAY-47", true),
            ("Pay-47", false, "pAY-47", false),
            ("Pay-47", false, "Pay-47", true),
            ("Pay-47", true, "Pay-4", false),
            ("café", true, "CAFÉ", true),
            ("café", true, "cafe", false),
            ("STRASSE", true, "Straße", true),
            ("istanbul", true, "İSTANBUL", true),
            ("οδος", true, "ΟΔΟΣ", true),
            ("CafÉ", true, r"caf\u00E9", true),
            ("café", false, r"caf\u00e9", false),
            ("台北", true, r"\u53f0\u5317", true),
            ("😀", true, r"\ud83d\ude00", true),
            ("INV/2026/0042", true, r"INV\/2026\/0042", true),
            ("INV/2026", true, r"INV\\\/2026", true),
            ("Smith & Sons", true, r"Smith \u0026 Sons", true),
            ("+15550100", true, r"\u002B15550100", true),
            (r"C:\new", true, r"C:\\new", true),
            (r#""amount": 12"#, true, r#"{"amount":12}"#, true),
            (r#""amount": 12"#, true, r#"{ "amount" : 12 }"#, true),
            ("a.[", true, "ab{", false),
        ] {
            let mut search = Substring::new(wanted.as_bytes(), is_text);
            for before in (BLOCK_BYTES - 8..BLOCK_BYTES + 2).chain([0]) {
                let bytes = " ".repeat(before) + text;
                assert_eq!(search.is_in(bytes.as_bytes()), expected, "{text} {before}");
                assert!(
                    search.may_be_in(bytes.as_bytes()) || !expected,
                    "{text} {before}"
                );
            }
        }
    }
}
