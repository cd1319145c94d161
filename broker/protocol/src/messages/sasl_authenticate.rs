//! SaslAuthenticate (36): one step of a SASL exchange.

use bytes::Bytes;

use crate::message::message;

message! {
    /// The client's step.
    SaslAuthenticateRequest (SaslAuthenticate) {
        /// As the mechanism defines them.
        auth_bytes: Bytes [0..],
    }

    /// The broker's step.
    SaslAuthenticateResponse (SaslAuthenticate) {
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// As the mechanism defines them.
        auth_bytes: Bytes [0..],
        /// When the client must authenticate again; 0 for never.
        session_lifetime_ms: i64 [1..],
    }
}
