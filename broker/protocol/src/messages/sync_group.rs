//! SyncGroup (14): returns a member's assignment. The group leader's request carries the
//! assignments of all members.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A SyncGroup request.
    SyncGroupRequest (SyncGroup) {
        /// The group id.
        group_id: String [0..],
        /// The generation.
        generation_id: i32 [0..],
        /// The member id.
        member_id: String [0..],
        /// The instance id of a static member (KIP-345).
        group_instance_id: Option<String> [3..],
        /// The protocol type that the member expects.
        protocol_type: Option<String> [5..],
        /// The assignment protocol that the member expects.
        protocol_name: Option<String> [5..],
        /// The assignments of all members. Sent only by the leader.
        assignments: Vec<SyncGroupRequestAssignment> [0..],
    }

    /// The assignment of one member.
    SyncGroupRequestAssignment {
        /// The member id.
        member_id: String [0..],
        /// The member's assignment, encoded by the group's protocol.
        assignment: Bytes [0..],
    }

    /// A SyncGroup response.
    SyncGroupResponse (SyncGroup) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The group's protocol type, such as `consumer`.
        protocol_type: Option<String> [5..],
        /// The selected assignment protocol.
        protocol_name: Option<String> [5..],
        /// The member's assignment, encoded by the group's protocol.
        assignment: Bytes [0..],
    }
}
