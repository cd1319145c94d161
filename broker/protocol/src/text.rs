//! Reads user-supplied text, which may have a byte order mark, CRLF line endings or an encoding
//! other than UTF-8.
//!
//! Invariant: other encodings are reported and rejected, never converted. Binary data is left
//! unchanged.

use thiserror::Error;

/// The UTF-8 byte order mark. Windows editors write it, and it is not part of any key or value.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a text cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TextError {
    /// The text uses a Unicode encoding other than UTF-8.
    #[error(
        "the text is in {0}, and UTF-8 is needed: save it as UTF-8, or convert it with iconv -f {0} -t UTF-8"
    )]
    Encoding(&'static str),
    /// The line with this number is not valid UTF-8. The text probably uses a legacy encoding such
    /// as Latin-1, but which one cannot be determined.
    #[error("line {0} is not in UTF-8: save the text as UTF-8")]
    NotUtf8(usize),
}

/// Strips a leading UTF-8 byte order mark, if any. `text` need not be the whole file: its first
/// line is enough to detect an unsupported encoding.
///
/// # Errors
/// If the text is UTF-16 or UTF-32.
pub fn strip_bom(text: &[u8]) -> Result<&[u8], TextError> {
    match detect_other_encoding(text) {
        Some(encoding) => Err(TextError::Encoding(encoding)),
        None => Ok(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)),
    }
}

/// Decodes a whole file as UTF-8, without its byte order mark.
///
/// # Errors
/// If the file is not UTF-8.
pub fn read(file: &[u8]) -> Result<&str, TextError> {
    let text = strip_bom(file)?;
    std::str::from_utf8(text).map_err(|error| {
        let before = &text[..error.valid_up_to()];
        TextError::NotUtf8(before.iter().filter(|byte| **byte == b'\n').count() + 1)
    })
}

/// Strips the LF or CRLF from the end of a line. If the line is binary data rather than text, only
/// the LF is stripped, because a CR before it may be part of the data.
pub fn line(line: &[u8]) -> &[u8] {
    let Some(line) = line.strip_suffix(b"\n") else {
        return line;
    };
    match line.strip_suffix(b"\r") {
        Some(text) if is_text(text) => text,
        _ => line,
    }
}

/// Whether the text has several lines separated by bare CRs, as written by old Macs and some
/// spreadsheets.
pub fn has_only_cr(text: &[u8]) -> bool {
    let has_lines = text.iter().rev().skip(1).any(|byte| *byte == b'\r');
    has_lines && !text.contains(&b'\n') && is_text(text)
}

/// Whether the bytes are UTF-8 with no control characters, other than those that text files use as
/// separators or for colour.
fn is_text(bytes: &[u8]) -> bool {
    let controls =
        |byte: &u8| matches!(byte, 0x00 | 0x02..=0x08 | 0x0a..=0x0c | 0x0e..=0x1a | 0x7f);
    !bytes.iter().any(controls) && std::str::from_utf8(bytes).is_ok()
}

/// Detects UTF-16 or UTF-32 from the byte order mark, and UTF-16 also from alternating zero bytes
/// in an ASCII first line. Returns the encoding's name.
fn detect_other_encoding(text: &[u8]) -> Option<&'static str> {
    match text {
        [0xff, 0xfe, 0, 0, ..] => return Some("UTF-32LE"),
        [0, 0, 0xfe, 0xff, ..] => return Some("UTF-32BE"),
        [0xff, 0xfe, ..] => return Some("UTF-16LE"),
        [0xfe, 0xff, ..] => return Some("UTF-16BE"),
        _ => {}
    }
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let letters = |at: usize| {
        let mut letters = line.iter().skip(at).step_by(2);
        letters.all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r'))
    };
    let zeros = |at: usize| line.iter().skip(at).step_by(2).all(|byte| *byte == 0);
    match line.len() {
        // Without a byte order mark, assume UTF-16 only if the line has at least two characters
        // (four bytes). One letter and one zero byte could just as well be a binary 16-bit number.
        4.. if letters(0) && zeros(1) => Some("UTF-16LE"),
        4.. if zeros(0) && letters(1) => Some("UTF-16BE"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_is_utf_8_or_its_encoding_is_named() {
        let rows: [(Vec<u8>, Result<&str, TextError>); 12] = [
            (b"a|1\n".to_vec(), Ok("a|1\n")),
            (b"".to_vec(), Ok("")),
            (b"\xef\xbb\xbfa|1\r\n".to_vec(), Ok("a|1\r\n")),
            ("é\u{feff}".into(), Ok("é\u{feff}")),
            (b"a\nb\xfc\n".to_vec(), Err(TextError::NotUtf8(2))),
            (
                utf16("\u{feff}é\n", u16::to_le_bytes),
                Err(TextError::Encoding("UTF-16LE")),
            ),
            (
                utf16("\u{feff}é\n", u16::to_be_bytes),
                Err(TextError::Encoding("UTF-16BE")),
            ),
            (
                utf16("a|1\r\nb|2\r\n", u16::to_le_bytes),
                Err(TextError::Encoding("UTF-16LE")),
            ),
            (
                utf16("a|1\nb|2\n", u16::to_be_bytes),
                Err(TextError::Encoding("UTF-16BE")),
            ),
            (
                b"\xff\xfe\0\0a\0\0\0".to_vec(),
                Err(TextError::Encoding("UTF-32LE")),
            ),
            (
                b"\0\0\xfe\xff\0\0\0a".to_vec(),
                Err(TextError::Encoding("UTF-32BE")),
            ),
            // A two-byte number is not mistaken for UTF-16.
            (b"A\0\n".to_vec(), Ok("A\0\n")),
        ];
        for (bytes, expected) in rows {
            assert_eq!(read(&bytes), expected, "{bytes:?}");
        }
    }

    #[test]
    fn a_line_ends_with_lf_or_crlf() {
        let rows: [(&[u8], &[u8]); 9] = [
            (b"a\n", b"a"),
            (b"a\r\n", b"a"),
            (b"a", b"a"),
            (b"a\r", b"a\r"),
            (b"\r\n", b""),
            (b"a\x01b\tc\r\n", b"a\x01b\tc"),
            (b"a\rb\r\n", b"a\rb"),
            (b"\xff\x07\r\n", b"\xff\x07\r"),
            (b"\0\r\n", b"\0\r"),
        ];
        for (bytes, expected) in rows {
            assert_eq!(line(bytes), expected, "{bytes:?}");
        }
    }
}
