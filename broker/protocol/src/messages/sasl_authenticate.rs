//! SaslAuthenticate (36): one step of a SASL exchange.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A SaslAuthenticate request.
    SaslAuthenticateRequest (SaslAuthenticate) {
        /// The client's SASL bytes, as defined by the mechanism.
        auth_bytes: Bytes [0..] @secret,
    }

    /// A SaslAuthenticate response.
    SaslAuthenticateResponse (SaslAuthenticate) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The broker's SASL bytes, as defined by the mechanism.
        auth_bytes: Bytes [0..] @secret,
        /// The time until the client must reauthenticate; 0 for never.
        session_lifetime_ms: i64 [1..],
    }
}
