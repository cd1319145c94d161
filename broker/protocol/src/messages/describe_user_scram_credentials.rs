//! DescribeUserScramCredentials (50): lists SCRAM credentials (KIP-554).

use crate::message::message;

message! {
    /// Whose credentials to list.
    DescribeUserScramCredentialsRequest (DescribeUserScramCredentials) {
        /// The users; null or empty for all.
        users: Option<Vec<UserName>> [0..],
    }

    /// One user.
    UserName {
        /// The user name.
        name: String [0..],
    }

    /// The credentials.
    DescribeUserScramCredentialsResponse (DescribeUserScramCredentials) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// One for each user.
        results: Vec<DescribeUserScramCredentialsResult> [0..],
    }

    /// The credentials of one user.
    DescribeUserScramCredentialsResult {
        /// The user name.
        user: String [0..],
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// One for each mechanism.
        credential_infos: Vec<CredentialInfo> [0..],
    }

    /// One credential, without its secret.
    CredentialInfo {
        /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// The number of hash iterations.
        iterations: i32 [0..],
    }
}
