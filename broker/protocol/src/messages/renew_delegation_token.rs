//! RenewDelegationToken (39): extends the life of a delegation token.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A RenewDelegationToken request.
    RenewDelegationTokenRequest (RenewDelegationToken) {
        /// The token's HMAC.
        hmac: Bytes [0..] @secret,
        /// The renewal period, in milliseconds.
        renew_period_ms: i64 [0..],
    }

    /// A RenewDelegationToken response.
    RenewDelegationTokenResponse (RenewDelegationToken) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// When the token expires.
        expiry_timestamp_ms: i64 [0..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
    }
}
