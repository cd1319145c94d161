//! The formats that a user can choose for displaying keys and values.

use std::fmt::{self, Write};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The format in which to display a record's key or value. If no format is given, data that
/// unambiguously contains a schema id is decoded with that schema, and other data is shown as it is
/// stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataFormat {
    /// UTF-8 text. Invalid bytes are shown as U+FFFD.
    Text,
    /// Four bytes, as Kafka's `IntegerSerializer` writes them.
    Int,
    /// Eight bytes, as Kafka's `LongSerializer` writes them.
    Long,
    /// 16 bytes, or the text that Kafka's `UUIDSerializer` writes.
    Uuid,
    Hex,
    /// Decodes the data with the registry schema whose id it contains, even if the data could also
    /// be a long or a UUID.
    Registry,
}

impl DataFormat {
    const NAMES: [(Self, &str); 6] = [
        (Self::Text, "text"),
        (Self::Int, "int"),
        (Self::Long, "long"),
        (Self::Uuid, "uuid"),
        (Self::Hex, "hex"),
        (Self::Registry, "registry"),
    ];

    /// Formats `bytes` as text, or returns an error message if they are not valid in this format.
    /// Returns `None` for [`Self::Registry`], which needs a schema.
    pub fn render(self, bytes: &[u8]) -> Option<Result<String, String>> {
        let text = match self {
            Self::Registry => return None,
            Self::Text => Some(String::from_utf8_lossy(bytes).into_owned()),
            Self::Hex => Some(Self::hex(bytes)),
            Self::Int => bytes
                .try_into()
                .ok()
                .map(|bytes| i32::from_be_bytes(bytes).to_string()),
            Self::Long => bytes
                .try_into()
                .ok()
                .map(|bytes| i64::from_be_bytes(bytes).to_string()),
            Self::Uuid if bytes.len() == 16 => {
                let groups =
                    [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| Self::hex(&bytes[group]));
                Some(groups.join("-"))
            }
            Self::Uuid => str::from_utf8(bytes)
                .ok()
                .filter(|text| parse_uuid(text).is_some())
                .map(str::to_owned),
        };
        Some(text.ok_or_else(|| format!("its {} bytes are not in the format {self}", bytes.len())))
    }

    /// Tries to parse `text` as an int, a long and a UUID, and returns the binary encoding of each
    /// value that parses.
    pub fn binary_forms(text: &str) -> Vec<Vec<u8>> {
        let int = text
            .parse()
            .ok()
            .map(|number| i32::to_be_bytes(number).to_vec());
        let long = text
            .parse()
            .ok()
            .map(|number| i64::to_be_bytes(number).to_vec());
        let uuid = parse_uuid(text).map(|number| number.to_be_bytes().to_vec());
        [int, long, uuid].into_iter().flatten().collect()
    }

    pub fn hex(bytes: &[u8]) -> String {
        bytes
            .iter()
            .fold(String::with_capacity(2 * bytes.len()), |mut hex, byte| {
                let _ = write!(hex, "{byte:02x}");
                hex
            })
    }
}

fn parse_uuid(text: &str) -> Option<u128> {
    let is_grouped = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.starts_with('+');
    u128::from_str_radix(&text.replace('-', ""), 16)
        .ok()
        .filter(|_| is_grouped)
}

impl fmt::Display for DataFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Self::NAMES.iter().find(|(format, _)| format == self);
        f.write_str(named.map_or("", |(_, name)| name))
    }
}

impl FromStr for DataFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Self::NAMES
            .iter()
            .find(|(_, name)| name.eq_ignore_ascii_case(text));
        let expected = || {
            format!(
                "expected one of {}",
                Self::NAMES.map(|(_, name)| name).join(", ")
            )
        };
        named.map(|(format, _)| *format).ok_or_else(expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_format_shows_leads_back_to_its_bytes() {
        const UUID: &str = "01010101-0101-0101-0101-010101010101";
        for (format, bytes, expected) in [
            ("int", &(-7_i32).to_be_bytes()[..], Some("-7")),
            ("long", &30_459_774_i64.to_be_bytes(), Some("30459774")),
            ("UUID", &[1; 16], Some(UUID)),
            ("uuid", b"no", None),
            ("long", &[0; 4], None),
        ] {
            let shown = format
                .parse::<DataFormat>()
                .unwrap()
                .render(bytes)
                .unwrap()
                .ok();
            assert_eq!(shown.as_deref(), expected, "{format}");
            assert!(
                shown.is_none_or(|text| DataFormat::binary_forms(&text).contains(&bytes.to_vec()))
            );
        }
        assert_eq!(
            DataFormat::Uuid.render(UUID.as_bytes()),
            Some(Ok(UUID.to_owned()))
        );
        assert_eq!(DataFormat::Hex.render(b"\0a"), Some(Ok("0061".to_owned())));
    }
}
