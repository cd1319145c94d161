//! Request extractors. They reject invalid input with this API's problem responses, naming the
//! offending field where possible.

use std::fmt;
use std::marker::PhantomData;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use kuorum_protocol::text;
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_path_to_error::Segment;

use super::problem::{ApiError, ProblemCode};
use crate::BODY_BYTES;

/// Extracts a JSON body, rejecting invalid input with a problem response.
pub(crate) struct Body<T>(pub(crate) T);

/// Accepts only a JSON object. By default serde also deserializes a struct from an array, so `[]`
/// would pass as a request with all fields omitted.
struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields)).map(Object)
            }
        }

        deserializer.deserialize_map(Fields(PhantomData))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        if !is_json(request.headers()) {
            let detail = "a body needs Content-Type: application/json";
            return Err(ApiError::new(ProblemCode::UnsupportedMediaType, detail));
        }
        read(&read_bytes(request).await?).map(Self)
    }
}

/// A request extension with the maximum body size of the request's route, which overrides
/// [`BODY_BYTES`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimit(pub(crate) usize);

/// Reads a request's body, up to the size limit.
pub(crate) async fn read_bytes(mut request: Request) -> Result<Bytes, ApiError> {
    let own = request.extensions().get::<BodyLimit>();
    let limit = own.map_or(BODY_BYTES, |limit| limit.0);
    DefaultBodyLimit::max(limit).apply(&mut request);
    let body = Bytes::from_request(request, &()).await;
    body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let detail = format!("the body is larger than the limit of {limit} bytes");
            ApiError::new(ProblemCode::BodyTooLarge, detail)
        }
        _ => ApiError::new(ProblemCode::InvalidBody, rejection.body_text()),
    })
}

/// Returns a request body as text, without its byte order mark. All code that parses a body calls
/// this function, so that the audit log and the request checks see the same fields as the handler.
pub(crate) fn body_text(body: &[u8]) -> Result<&str, ApiError> {
    text::read(body).map_err(|error| {
        let detail = format!("the body cannot be read: {error}");
        ApiError::new(ProblemCode::InvalidBody, detail)
    })
}

fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    let kind = kind.to_ascii_lowercase();
    kind == "application/json" || (kind.starts_with("application/") && kind.ends_with("+json"))
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    let mut json = serde_json::Deserializer::from_str(body_text(body)?);
    let refuse = |error: &serde_json::Error, pointer: Option<String>| {
        let message = error.to_string();
        let (between, message) = match wrong_kind(&message) {
            Some(message) => (" ", message),
            None => (": ", message),
        };
        match pointer {
            None if between == " " => {
                ApiError::new(ProblemCode::InvalidBody, format!("the body {message}"))
            }
            None => ApiError::new(ProblemCode::InvalidBody, message),
            Some(pointer) => {
                let detail = format!("{pointer}{between}{message}");
                ApiError::new(ProblemCode::InvalidBody, detail).field(pointer, message)
            }
        }
    };
    let Object(value) = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| refuse(error.inner(), pointer_to(&error)))?;
    json.end().map_err(|error| refuse(&error, None))?;
    Ok(value)
}

/// Rewrites serde's type mismatch errors, which mention Rust types, in JSON terms: `must be an
/// object, not the string "payments"`.
fn wrong_kind(message: &str) -> Option<String> {
    let found = message.strip_prefix("invalid type: ");
    let found = found.or(message.strip_prefix("invalid value: "))?;
    let found = found
        .rsplit_once(" at line ")
        .map_or(found, |(found, _)| found);
    let (found, wanted) = found.rsplit_once(", expected ")?;
    let wanted = match wanted {
        "a map" => "an object",
        "a sequence" => "a list",
        "a boolean" => "true or false",
        "i64" => "a whole number",
        "i8" | "i16" | "i32" => "a whole number that is not too large",
        "u8" | "u16" | "u32" | "u64" | "usize" => "a whole number from 0 on",
        "f32" | "f64" => "a number",
        wanted if wanted.starts_with("struct ") => "an object",
        wanted => wanted,
    };
    let found = match found {
        "map" => "an object".to_owned(),
        "sequence" => "a list".to_owned(),
        "null" => "null".to_owned(),
        found => format!("the {found}"),
    };
    Some(format!("must be {wanted}, not {found}"))
}

/// Returns a JSON Pointer to the offending field, or `None` if the error concerns the whole body or
/// its syntax.
fn pointer_to(error: &serde_path_to_error::Error<serde_json::Error>) -> Option<String> {
    if !error.inner().is_data() {
        return None;
    }
    let mut pointer: String = error
        .path()
        .iter()
        .filter_map(|part| match part {
            Segment::Map { key } => Some(pointer_part(key)),
            Segment::Seq { index } => Some(format!("/{index}")),
            Segment::Enum { .. } | Segment::Unknown => None,
        })
        .collect();
    // For a missing or duplicate field, the path ends at the enclosing object. Take the field name
    // from serde's message.
    let message = error.inner().to_string();
    let named = message.strip_prefix("missing field `");
    let named = named.or(message.strip_prefix("duplicate field `"));
    if let Some((name, _)) = named.and_then(|rest| rest.split_once('`')) {
        pointer.push_str(&pointer_part(name));
    }
    (!pointer.is_empty()).then_some(pointer)
}

/// One step of a JSON Pointer (RFC 6901).
pub(crate) fn pointer_part(key: &str) -> String {
    format!("/{}", key.replace('~', "~0").replace('/', "~1"))
}

/// Extracts path parameters, rejecting invalid input with a problem response.
pub(crate) struct Path<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match axum::extract::Path::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Path(value)) => Ok(Self(value)),
            Err(rejection) => Err(ApiError::new(
                ProblemCode::InvalidPath,
                rejection.body_text(),
            )),
        }
    }
}

/// Extracts query parameters, rejecting invalid input with a problem response.
pub(crate) struct Query<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match axum::extract::Query::<T>::from_request_parts(parts, state).await {
            Ok(axum::extract::Query(value)) => Ok(Self(value)),
            Err(rejection) => Err(ApiError::new(
                ProblemCode::InvalidQuery,
                rejection.body_text(),
            )),
        }
    }
}

/// The query of an endpoint without parameters. Rejects any that are given.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NoParameters {}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;
    use kuorum_admin_api::{ConfigPatch, CreateTopic, ElectionRequest, ResetOffsets};

    use super::*;

    fn pointer_of<T: DeserializeOwned>(body: &str) -> Option<String> {
        let mut json = serde_json::Deserializer::from_str(body);
        let read = serde_path_to_error::deserialize::<_, Object<T>>(&mut json);
        pointer_to(&read.err().expect(body))
    }

    #[test]
    fn the_field_at_fault_is_named_as_it_is_written() {
        type Named = fn(&str) -> Option<String>;
        let patch: Named = pointer_of::<ConfigPatch>;
        let create: Named = pointer_of::<CreateTopic>;
        let elect: Named = pointer_of::<ElectionRequest>;
        for (named, body, expected) in [
            (patch, r#"{"retention.ms": 1}"#, Some("/retention.ms")),
            (
                patch,
                r#"{"set": {"retention.ms": 1}}"#,
                Some("/set/retention.ms"),
            ),
            (patch, r#"{"set": {"a/b~c": 1}}"#, Some("/set/a~1b~0c")),
            (patch, r#"{"set": {"": 1}}"#, Some("/set/")),
            (patch, r#"{"unset": ["a", 2]}"#, Some("/unset/1")),
            (patch, r#"{"set": []}"#, Some("/set")),
            (
                create,
                r#"{"name": "a", "partitions": "x"}"#,
                Some("/partitions"),
            ),
            (
                create,
                r#"{"name": "a", "configs": {"b.c": true}}"#,
                Some("/configs/b.c"),
            ),
            (create, r#"{"nmae": "a"}"#, Some("/nmae")),
            (create, r#"{"name": "a", "name": "b"}"#, Some("/name")),
            (create, "{}", Some("/name")),
            (
                elect,
                r#"{"type": "preferred", "partitions": [{"topic": "a"}]}"#,
                Some("/partitions/0/partition"),
            ),
            (elect, r#"{"type": "other"}"#, Some("/type")),
            (create, "[]", None),
            (create, r#"{"name": "#, None),
            (create, "", None),
        ] {
            assert_eq!(named(body).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn a_value_of_the_wrong_kind_is_refused_in_the_words_of_the_api() {
        for (body, expected) in [
            (
                r#"{"to": "earliest", "topics": ["payments"]}"#,
                r#"/topics/0 must be an object, not the string "payments""#,
            ),
            (
                r#"{"to": "offset", "value": "7"}"#,
                r#"/value must be a whole number, not the string "7""#,
            ),
            (
                r#"{"to": "earliest", "topics": {"topic": "a"}}"#,
                "/topics must be a list, not an object",
            ),
            (
                r#"{"to": "earliest", "dry_run": 1}"#,
                "/dry_run must be true or false, not the integer `1`",
            ),
            ("[]", "the body must be a JSON object, not a list"),
        ] {
            let refused = read::<ResetOffsets>(body.as_bytes()).expect_err(body);
            assert_eq!(refused.detail(), expected);
        }
    }

    #[test]
    fn a_body_is_read_as_it_was_saved_or_its_encoding_is_named() {
        let json = r#"{"name": "größe"}"#;
        let marked = format!("\u{feff}{json}\r\n");
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let created: CreateTopic = read(marked.as_bytes()).expect("a mark is skipped");
        assert_eq!(created.name, "größe");
        for (body, cause) in [
            (utf16(&marked, u16::to_le_bytes), "is in UTF-16LE"),
            (utf16(&marked, u16::to_be_bytes), "is in UTF-16BE"),
            (
                utf16(r#"{"name": "a"}"#, u16::to_le_bytes),
                "is in UTF-16LE",
            ),
            (
                b"{\n\"name\": \"f\xfcr\"}".to_vec(),
                "line 2 is not in UTF-8",
            ),
        ] {
            let refused = read::<CreateTopic>(&body).expect_err(cause);
            assert!(refused.detail().contains(cause), "{}", refused.detail());
        }
    }

    #[tokio::test]
    async fn a_body_that_is_too_large_is_refused_with_its_limit() {
        for (own, limit) in [(None, BODY_BYTES), (Some(BodyLimit(100)), 100)] {
            let request = |bytes: usize| {
                let mut request = Request::new(vec![b' '; bytes].into());
                if let Some(own) = own {
                    request.extensions_mut().insert(own);
                }
                request
            };
            assert!(read_bytes(request(limit)).await.is_ok());
            let refused = read_bytes(request(limit + 1)).await.expect_err("too large");
            let expected = format!("the body is larger than the limit of {limit} bytes");
            assert_eq!(refused.detail(), expected);
        }
    }

    #[test]
    fn a_body_says_that_it_is_json() {
        for (kind, expected) in [
            (Some("application/json"), true),
            (Some("Application/JSON; charset=utf-8"), true),
            (Some("application/merge-patch+json"), true),
            (Some("text/json"), false),
            (Some("application/x-www-form-urlencoded"), false),
            (None, false),
        ] {
            let header = kind.map(|kind| (header::CONTENT_TYPE, HeaderValue::from_static(kind)));
            assert_eq!(is_json(&HeaderMap::from_iter(header)), expected, "{kind:?}");
        }
    }
}
