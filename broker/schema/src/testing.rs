//! What the decoders' tests share.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::de::IgnoredAny;

use crate::framing::Payload;
use crate::schema::{Format, Schema, Source};

pub(crate) fn parse(
    format: Format,
    text: &str,
    references: &[(&str, &str)],
) -> Result<Schema, String> {
    let references = references
        .iter()
        .map(|it| (it.0.to_owned(), it.1.to_owned()));
    Schema::parse(&Source {
        format,
        text: text.to_owned(),
        references: references.collect(),
    })
}

pub(crate) fn payload(bytes: &[u8]) -> Payload<'_> {
    Payload {
        bytes,
        in_header: None,
    }
}

/// Expects the whole JSON text, or a part of the error.
#[track_caller]
pub(crate) fn check(schema: &Schema, bytes: &[u8], expected: Result<&str, &str>) {
    let mut out = Vec::new();
    let result = schema.decode(payload(bytes), &mut out);
    let text = String::from_utf8(out).unwrap();
    match (result, expected) {
        (Ok(()), Ok(expected)) => assert_eq!(text, expected),
        (Err(error), Err(part)) if error.0.contains(part) => assert_eq!(text, ""),
        (result, _) => panic!("expected {expected:?}, found {result:?} {text}"),
    }
}

/// Damages a valid payload at random. The result must be an error or valid JSON.
pub(crate) fn check_mutations(schema: &Schema, valid: &[u8]) {
    let mut decoded = 0;
    for seed in 0..3000 {
        let (mut random, mut bytes) = (StdRng::seed_from_u64(seed), valid.to_vec());
        for _ in 0..=seed % 3 {
            let at = random.random_range(0..bytes.len());
            match random.random_range(0..4_u8) {
                0 => bytes.insert(at, random.random()),
                1 => bytes.truncate(at + 1),
                _ => bytes[at] = random.random(),
            }
        }
        let mut out = Vec::new();
        if schema.decode(payload(&bytes), &mut out).is_ok() {
            let text = String::from_utf8(out).unwrap_or_default();
            assert!(
                serde_json::from_str::<IgnoredAny>(&text).is_ok(),
                "seed {seed}: {text}"
            );
            decoded += 1;
        }
    }
    assert!((1..3000).contains(&decoded), "{decoded} were decoded");
}
