//! Parser for Java `.properties` files, including comments, line continuations and escapes.
//!
//! The parser does not validate keys. If a key appears twice, the last value wins.

use std::collections::BTreeMap;

use kuorum_protocol::text;
use kuorum_security::Secret;

use super::address::SingleNode;
use super::error::{ConfigError, ConfigErrors};

/// The character that replaces bytes that are not valid UTF-8.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

const INVALID_ESCAPE: &str = r"invalid \u escape; write a literal backslash as \\";

/// The lines of a config file, by key.
pub type File = BTreeMap<String, String>;

/// Reads the text of a `.properties` file, all of whose lines must be well-formed.
pub fn parse_properties(text: &str) -> Result<RawConfig, ConfigErrors> {
    let raw = RawConfig::parse(text);
    match raw.malformed() {
        [] => Ok(raw),
        errors => Err(ConfigErrors(errors.to_vec())),
    }
}

/// Parses the raw bytes of a `.properties` file. Fails only on an unsupported encoding: malformed
/// lines are reported when the file is loaded, together with its other problems.
pub fn read_properties(file: &[u8]) -> Result<RawConfig, ConfigError> {
    RawConfig::read(file)
}

/// The keys and values of a config file, not yet validated. The `Debug` output hides the keys as
/// well as the values, because part of a multi-line secret is parsed as a key if a backslash is
/// missing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RawConfig {
    values: BTreeMap<String, Secret>,
    /// The line on which each key was last set.
    lines: BTreeMap<String, usize>,
    malformed: Vec<ConfigError>,
    /// Set by a program that runs a whole cluster, with one controller and one broker, in one
    /// process. It cannot be set from the config file.
    pub single_node: Option<SingleNode>,
}

impl std::fmt::Debug for RawConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RawConfig({} keys)", self.values.len())
    }
}

impl RawConfig {
    /// Parses the raw bytes of a file. Comments may use any ASCII-compatible encoding.
    pub fn read(file: &[u8]) -> Result<Self, ConfigError> {
        let text = text::strip_bom(file).map_err(|error| ConfigError {
            key: None,
            message: error.to_string(),
        })?;
        Ok(Self::parse(&String::from_utf8_lossy(text)))
    }

    /// Parses the text of a file, collecting [malformed](Self::malformed) lines instead of failing.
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
                Ok((key, value)) => {
                    raw.lines.insert(key.clone(), number + 1);
                    raw.set(key, value);
                }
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

    /// Sets a value, overriding the one from the file.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        self.values.insert(key.into(), Secret::new(value.into()));
    }

    /// Removes a key, and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Secret> {
        self.values.remove(key)
    }

    /// Returns the raw value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.expose().as_str())
    }

    /// Returns the number of the line that sets a key.
    pub(super) fn line(&self, key: &str) -> Option<usize> {
        self.lines.get(key).copied()
    }

    /// Iterates over all entries in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values
            .iter()
            .map(|(key, value)| (key.as_str(), value.expose().as_str()))
    }
}

/// Whether a line ends in an odd number of backslashes, which means that it continues on the next
/// line.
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
                plain.push(letter.ok_or_else(|| INVALID_ESCAPE.to_owned())?);
            }
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Ok(plain)
}
