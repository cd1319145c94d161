//! Error responses (RFC 9457, `application/problem+json`).
//!
//! Invariant: every non-2xx response has this body. `code` is stable, and `detail` is meant for
//! humans.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// The problem type: `urn:kuorum:problem:` followed by the code in lower case.
    #[serde(rename = "type")]
    pub kind: String,
    /// A human-readable summary of the problem type.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// What went wrong with this request, and how to fix it.
    pub detail: String,
    /// The request path.
    pub instance: String,
    /// The request's `x-request-id`, which identifies it in the controllers' logs.
    #[serde(default)]
    pub request_id: String,
    /// A stable upper-case code, such as `TOPIC_ALREADY_EXISTS`.
    pub code: String,
    /// The equivalent Kafka error, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kafka_error: Option<KafkaError>,
    /// Whether a later retry may succeed.
    pub retriable: bool,
    /// How long to wait before retrying, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// The invalid fields of the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
    /// The id of the active controller, if known. Set when the request failed because a controller
    /// was unavailable or busy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
}

/// A Kafka error code and its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KafkaError {
    /// The numeric error code.
    pub code: i16,
    /// Kafka's name for the error.
    pub name: String,
}

/// A validation error for one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldError {
    /// The field, as a JSON Pointer (RFC 6901) into the request body, such as
    /// `/replication_factor`.
    pub pointer: String,
    /// Why the field is invalid.
    pub detail: String,
}
