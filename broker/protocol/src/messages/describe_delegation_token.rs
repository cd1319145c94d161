//! DescribeDelegationToken (41): lists delegation tokens.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A DescribeDelegationToken request.
    DescribeDelegationTokenRequest (DescribeDelegationToken) {
        /// The owners; null for all.
        owners: Option<Vec<DescribeDelegationTokenOwner>> [0..],
    }

    /// An owner of tokens.
    DescribeDelegationTokenOwner {
        /// The type of the principal, such as `User`.
        principal_type: String [0..],
        /// The name of the principal.
        principal_name: String [0..],
    }

    /// A DescribeDelegationToken response.
    DescribeDelegationTokenResponse (DescribeDelegationToken) {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The tokens that the requester may see.
        tokens: Vec<DescribedDelegationToken> [0..],
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
    }

    /// One token.
    DescribedDelegationToken {
        /// The type of the token's owner.
        principal_type: String [0..],
        /// The name of the token's owner.
        principal_name: String [0..],
        /// The type of the principal that requested the token.
        token_requester_principal_type: String [3..],
        /// The name of the principal that requested the token.
        token_requester_principal_name: String [3..],
        /// When the token was issued.
        issue_timestamp: i64 [0..],
        /// When the token expires.
        expiry_timestamp: i64 [0..],
        /// The latest time to which the token can be renewed.
        max_timestamp: i64 [0..],
        /// The token's id.
        token_id: String [0..],
        /// The token's HMAC.
        hmac: Bytes [0..] @secret,
        /// The principals that may renew the token.
        renewers: Vec<DescribedDelegationTokenRenewer> [0..],
    }

    /// A principal that may renew the token.
    DescribedDelegationTokenRenewer {
        /// The type of the principal, such as `User`.
        principal_type: String [0..],
        /// The name of the principal.
        principal_name: String [0..],
    }
}
