//! CreateDelegationToken (38): issues a delegation token (KIP-48).

use bytes::Bytes;

use crate::message::message;

message! {
    /// A CreateDelegationToken request.
    CreateDelegationTokenRequest (CreateDelegationToken) {
        /// The principal type of the token's owner, or null if the requester is the owner.
        owner_principal_type: Option<String> [3..],
        /// The principal name of the token's owner, or null if the requester is the owner.
        owner_principal_name: Option<String> [3..],
        /// The principals that may renew the token.
        renewers: Vec<CreatableRenewers> [0..],
        /// The maximum token lifetime; −1 for the broker's default.
        max_lifetime_ms: i64 [0..],
    }

    /// A principal that may renew the token.
    CreatableRenewers {
        /// The type of the principal, such as `User`.
        principal_type: String [0..],
        /// The name of the principal.
        principal_name: String [0..],
    }

    /// A CreateDelegationToken response.
    CreateDelegationTokenResponse (CreateDelegationToken) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The type of the token's owner.
        principal_type: String [0..],
        /// The name of the token's owner.
        principal_name: String [0..],
        /// The type of the principal that requested the token.
        token_requester_principal_type: String [3..],
        /// The name of the principal that requested the token.
        token_requester_principal_name: String [3..],
        /// When the token was issued.
        issue_timestamp_ms: i64 [0..],
        /// When the token expires.
        expiry_timestamp_ms: i64 [0..],
        /// The latest time to which the token can be renewed.
        max_timestamp_ms: i64 [0..],
        /// The token's id.
        token_id: String [0..],
        /// The token's HMAC.
        hmac: Bytes [0..] @secret,
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
    }
}
