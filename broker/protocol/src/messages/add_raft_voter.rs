//! AddRaftVoter (80): adds a controller to the quorum's voters (KIP-853).

use uuid::Uuid;

use crate::message::message;

message! {
    /// An AddRaftVoter request.
    AddRaftVoterRequest (AddRaftVoter) {
        /// The cluster id that the client expects; null to skip the check.
        cluster_id: Option<String> [0..],
        /// How long to wait for the controller to become a voter.
        timeout_ms: i32 [0..],
        /// The controller's id.
        voter_id: i32 [0..],
        /// The id of the controller's metadata directory.
        voter_directory_id: Uuid [0..],
        /// Where the controller listens.
        listeners: Vec<Listener> [0..],
        /// Whether the response waits until the new voter set is committed.
        ack_when_committed: bool [1..] = true,
    }

    /// One listener.
    Listener {
        /// The listener's name.
        name: String [0..],
        /// The host.
        host: String [0..],
        /// The port.
        port: u16 [0..],
    }

    /// An AddRaftVoter response.
    AddRaftVoterResponse (AddRaftVoter) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
