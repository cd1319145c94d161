//! `.properties` text: comments, continued lines and escapes, as Java reads them.
//! Law: parsing knows no key. A key given twice has its last value.

use std::collections::BTreeMap;

use kuorum_protocol::text;

use super::ConfigError;

/// Stands for bytes that are not UTF-8.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

/// Keys and values as given, not yet looked at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawConfig {
    values: BTreeMap<String, String>,
    malformed: Vec<ConfigError>,
}

impl RawConfig {
    /// Reads a file as it was saved. Comments may be in any encoding that has the letters of ASCII.
    pub fn read(file: &[u8]) -> Result<Self, ConfigError> {
        let text = text::unmarked(file).map_err(|error| ConfigError {
            key: None,
            message: error.to_string(),
        })?;
        Ok(Self::parse(&String::from_utf8_lossy(text)))
    }

    /// Reads the text of a file, going on past [malformed](Self::malformed) lines.
    pub fn parse(text: &str) -> Self {
        let mut raw = Self::default();
        // A lone CR ends a line too.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let mut lines = text.lines().map(str::trim_start).enumerate();
        while let Some((number, first)) = lines.next() {
            if first.is_empty() || first.starts_with(['#', '!']) {
                continue;
            }
            let mut line = first.to_owned();
            while is_continued(&line) {
                line.pop();
                match lines.next() {
                    Some((_, next)) => line.push_str(next),
                    None => break,
                }
            }
            let (key, value) = split(&line);
            match unescape(key).and_then(|key| Ok((key, unescape(value)?))) {
                Ok((key, value)) => raw.set(key, value),
                Err(why) => {
                    let message = format!("line {}, {key}: {why}", number + 1);
                    raw.malformed.push(ConfigError::new(key, message));
                }
            }
        }
        raw
    }

    /// The lines that could not be read.
    pub fn malformed(&self) -> &[ConfigError] {
        &self.malformed
    }

    /// Sets a value, over what the file said.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.values.insert(key.into(), value.into());
    }

    /// A value as given.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    /// All that was given, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// Whether a line ends in an odd number of backslashes.
fn is_continued(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Cuts a line at the first `=`, `:` or white space that is not escaped.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line.char_indices().find(|(_, letter)| {
        let ends = !escaped && (matches!(letter, '=' | ':') || letter.is_whitespace());
        escaped = *letter == '\\' && !escaped;
        ends
    });
    let Some((end, _)) = end else {
        return (line, "");
    };
    let rest = line[end..].trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (&line[..end], value.trim_start())
}

fn unescape(text: &str) -> Result<String, String> {
    if text.contains(UNREADABLE) {
        return Err("this is not UTF-8; save the file as UTF-8".to_owned());
    }
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.trim_end().chars();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            plain.push(letter);
            continue;
        }
        match letters.next() {
            Some('n') => plain.push('\n'),
            Some('t') => plain.push('\t'),
            Some('r') => plain.push('\r'),
            Some('f') => plain.push('\u{c}'),
            Some('u') => {
                let digits: String = letters.by_ref().take(4).collect();
                let code = u32::from_str_radix(&digits, 16).ok();
                let letter = code.filter(|_| digits.len() == 4).and_then(char::from_u32);
                plain.push(letter.ok_or_else(|| format!("\\u{digits} is no character"))?);
            }
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Ok(plain)
}
