//! RemoveRaftVoter (81): removes a controller from the quorum's voters (KIP-853).

use uuid::Uuid;

use crate::message::message;

message! {
    /// A RemoveRaftVoter request.
    RemoveRaftVoterRequest (RemoveRaftVoter) {
        /// The cluster id that the client expects; null to skip the check.
        cluster_id: Option<String> [0..],
        /// The voter's id.
        voter_id: i32 [0..],
        /// The id of the voter's metadata directory.
        voter_directory_id: Uuid [0..],
    }

    /// A RemoveRaftVoter response.
    RemoveRaftVoterResponse (RemoveRaftVoter) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
