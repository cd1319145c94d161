//! ExpireDelegationToken (40): shortens the life of a delegation token.

use bytes::Bytes;

use crate::message::message;

message! {
    /// An ExpireDelegationToken request.
    ExpireDelegationTokenRequest (ExpireDelegationToken) {
        /// The token's HMAC.
        hmac: Bytes [0..] @secret,
        /// The time until the token expires; negative to expire it immediately.
        expiry_time_period_ms: i64 [0..],
    }

    /// An ExpireDelegationToken response.
    ExpireDelegationTokenResponse (ExpireDelegationToken) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// When the token expires.
        expiry_timestamp_ms: i64 [0..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
    }
}
