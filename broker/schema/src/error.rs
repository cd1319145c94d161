//! Why a record stays undecoded. The messages are shown to users, and hold no secrets.

/// Why there is no schema for an id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The registry has no such id. The bytes may only look like a serializer's.
    #[error("{0}")]
    Unknown(String),
    /// The registry cannot be asked at present.
    #[error("{0}")]
    Unavailable(String),
    /// This schema cannot be used.
    #[error("{0}")]
    Invalid(String),
}

/// Why a key or value does not fit its schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data cannot be read with its schema: {0}")]
pub struct DecodeError(pub(crate) String);
