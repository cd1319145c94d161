//! AlterUserScramCredentials (51): sets and removes SCRAM credentials (KIP-554).

use bytes::Bytes;

use crate::message::message;

message! {
    /// An AlterUserScramCredentials request.
    AlterUserScramCredentialsRequest (AlterUserScramCredentials) {
        /// The credentials to remove.
        deletions: Vec<ScramCredentialDeletion> [0..],
        /// The credentials to set.
        upsertions: Vec<ScramCredentialUpsertion> [0..],
    }

    /// A credential to remove.
    ScramCredentialDeletion {
        /// The user name.
        name: String [0..],
        /// The mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
    }

    /// A credential to set.
    ScramCredentialUpsertion {
        /// The user name.
        name: String [0..],
        /// The mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
        mechanism: i8 [0..],
        /// The number of hash iterations.
        iterations: i32 [0..],
        /// A random salt.
        salt: Bytes [0..] @secret,
        /// The hash of the salted password.
        salted_password: Bytes [0..] @secret,
    }

    /// An AlterUserScramCredentials response.
    AlterUserScramCredentialsResponse (AlterUserScramCredentials) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The results for each user.
        results: Vec<AlterUserScramCredentialsResult> [0..],
    }

    /// The result for one user.
    AlterUserScramCredentialsResult {
        /// The user name.
        user: String [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
