//! RenewDelegationToken (39): extends the life of a delegation token.

use bytes::Bytes;

use crate::message::message;

message! {
    /// The token to renew.
    RenewDelegationTokenRequest (RenewDelegationToken) {
        /// The token's HMAC.
        hmac: Bytes [0..],
        /// For how long.
        renew_period_ms: i64 [0..],
    }

    /// The new expiry.
    RenewDelegationTokenResponse (RenewDelegationToken) {
        /// The error, or 0.
        error_code: i16 [0..],
        /// When the token expires.
        expiry_timestamp_ms: i64 [0..],
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
    }
}
