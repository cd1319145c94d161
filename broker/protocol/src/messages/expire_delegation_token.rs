//! ExpireDelegationToken (40): shortens the life of a delegation token.

use bytes::Bytes;

use crate::message::message;

message! {
    /// The token to expire.
    ExpireDelegationTokenRequest (ExpireDelegationToken) {
        /// The token's HMAC.
        hmac: Bytes [0..],
        /// How soon; negative for at once.
        expiry_time_period_ms: i64 [0..],
    }

    /// The new expiry.
    ExpireDelegationTokenResponse (ExpireDelegationToken) {
        /// The error, or 0.
        error_code: i16 [0..],
        /// When the token expires.
        expiry_timestamp_ms: i64 [0..],
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
    }
}
