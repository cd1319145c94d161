//! SaslHandshake (17): selects a SASL mechanism.

use crate::message::message;

message! {
    /// A SaslHandshake request.
    SaslHandshakeRequest (SaslHandshake) {
        /// The mechanism name, such as `PLAIN`.
        mechanism: String [0..],
    }

    /// A SaslHandshake response.
    SaslHandshakeResponse (SaslHandshake) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The mechanisms that the listener enables.
        mechanisms: Vec<String> [0..],
    }
}
