//! Heartbeat (12): keeps a group member's session alive.

use crate::message::message;

message! {
    /// A Heartbeat request.
    HeartbeatRequest (Heartbeat) {
        /// The group id.
        group_id: String [0..],
        /// The member's current generation.
        generation_id: i32 [0..],
        /// The member id.
        member_id: String [0..],
        /// The instance id of a static member (KIP-345).
        group_instance_id: Option<String> [3..],
    }

    /// A Heartbeat response.
    HeartbeatResponse (Heartbeat) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [0..],
    }
}
