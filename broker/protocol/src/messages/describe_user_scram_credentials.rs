//! DescribeUserScramCredentials (50): lists SCRAM credentials (KIP-554).

use crate::message::message;

message! {
    /// A DescribeUserScramCredentials request.
    DescribeUserScramCredentialsRequest (DescribeUserScramCredentials) {
        /// The users; null or empty for all.
        users: Option<Vec<UserName>> [0..],
    }

    /// One user.
    UserName {
        /// The user name.
        name: String [0..],
    }

    /// A DescribeUserScramCredentials response.
    DescribeUserScramCredentialsResponse (DescribeUserScramCredentials) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The results for each user.
        results: Vec<DescribeUserScramCredentialsResult> [0..],
    }

    /// The credentials of one user.
    DescribeUserScramCredentialsResult {
        /// The user name.
        user: String [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The user's credentials, one for each mechanism.
        credential_infos: Vec<CredentialInfo> [0..],
    }

    /// One credential, without its secret.
    CredentialInfo {
        /// The mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// The number of hash iterations.
        iterations: i32 [0..],
    }
}
