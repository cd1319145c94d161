//! SaslHandshake (17): selects a SASL mechanism.

use crate::message::message;

message! {
    /// The mechanism that the client wants.
    SaslHandshakeRequest (SaslHandshake) {
        /// Its name, such as `PLAIN`.
        mechanism: String [0..],
    }

    /// Whether the mechanism is accepted.
    SaslHandshakeResponse (SaslHandshake) {
        /// The error, or 0.
        error_code: i16 [0..],
        /// The mechanisms that the listener enables.
        mechanisms: Vec<String> [0..],
    }
}
