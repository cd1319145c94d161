//! JSON Schema records, which are JSON already. The schema's constraints are not checked.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::input::deeper;
use crate::json::{Json, Written};

const MAX_TITLE_BYTES: usize = 512;

pub(crate) fn title(schema: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Titled {
        title: String,
    }
    let Titled { title } = serde_json::from_str(schema).ok()?;
    (title.len() <= MAX_TITLE_BYTES).then_some(title)
}

/// Returns `text` in the compact JSON form that decoded records use, or `None` if `text` is not
/// JSON.
pub fn compact_json(text: &[u8]) -> Option<Vec<u8>> {
    let mut compact = Vec::new();
    decode(text, &mut Json::new(&mut compact, text.len())).ok()?;
    Some(compact)
}

/// Copies the text token by token, because parsing would round numbers and reorder members.
pub(crate) fn decode(bytes: &[u8], json: &mut Json<'_>) -> Written {
    let valid = serde_json::from_slice::<&RawValue>(bytes);
    let mut rest = valid
        .map_err(|error| format!("it is not JSON: {error}"))?
        .get();
    let mut depth = 0;
    while let Some(first) = rest.bytes().next() {
        let mut length = 1;
        match first {
            b'[' | b'{' => depth = deeper(depth)?,
            b']' | b'}' => depth -= 1,
            b'"' => length = string_length(rest.as_bytes()),
            _ => {}
        }
        let (token, after) = rest.split_at(length);
        // Python escapes everything but ASCII, which a search would not find.
        if token.contains('\\')
            && let Ok(text) = serde_json::from_str::<String>(token)
        {
            json.value(&text)?;
        } else {
            json.raw(token)?;
        }
        rest = after.trim_ascii_start();
    }
    Ok(())
}

/// Measures the valid string with which `text` begins, including its quotes.
fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while text[at] != b'"' {
        at += 1 + usize::from(text[at] == b'\\');
    }
    at + 1
}

#[cfg(test)]
mod tests {
    use crate::schema::Format;
    use crate::testing::{check, check_mutations, parse, payload};

    #[test]
    fn json_is_compacted_without_loss() {
        let schema = parse(Format::JsonSchema, r#"{"title":"Payment"}"#, &[]).unwrap();
        assert_eq!(schema.name(payload(b"")).unwrap(), "Payment");
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for (text, expected) in [
            (
                r#" { "z": 1.10, "a": [12345678901234567890123] } "#,
                Ok(r#"{"z":1.10,"a":[12345678901234567890123]}"#),
            ),
            (r#""M\u00fcller \" ] \\""#, Ok(r#""Müller \" ] \\""#)),
            (r#""\ud800""#, Ok(r#""\ud800""#)),
            ("{} x", Err("trailing characters")),
            ("", Err("not JSON")),
            (deep.as_str(), Err("nested")),
        ] {
            check(&schema, text.as_bytes(), expected);
        }
        check_mutations(
            &schema,
            r#"{"a": [1, "ü\u00fc\\", {"b": null}]}"#.as_bytes(),
        );
    }
}
