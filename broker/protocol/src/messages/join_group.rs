//! JoinGroup (11): joins the next generation of a group.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A JoinGroup request.
    JoinGroupRequest (JoinGroup) {
        /// The group id.
        group_id: String [0..],
        /// How long the member may go without a heartbeat before it is removed, in milliseconds.
        session_timeout_ms: i32 [0..],
        /// How long the coordinator waits for this member to rejoin in a rebalance, in
        /// milliseconds.
        rebalance_timeout_ms: i32 [1..] = -1,
        /// The member id assigned by the coordinator; empty on the first join.
        member_id: String [0..],
        /// The instance id of a static member (KIP-345).
        group_instance_id: Option<String> [5..],
        /// The group's protocol type, such as `consumer`.
        protocol_type: String [0..],
        /// The assignment protocols that the member supports, in order of preference.
        protocols: Vec<JoinGroupRequestProtocol> [0..],
        /// A human-readable reason for joining.
        reason: Option<String> [8..],
    }

    /// An assignment protocol.
    JoinGroupRequestProtocol {
        /// The protocol name.
        name: String [0..],
        /// The member's metadata for this protocol.
        metadata: Bytes [0..],
    }

    /// A JoinGroup response.
    JoinGroupResponse (JoinGroup) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [2..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The new generation id.
        generation_id: i32 [0..] = -1,
        /// The group's protocol type, such as `consumer`.
        protocol_type: Option<String> [7..],
        /// The selected assignment protocol.
        protocol_name: Option<String> [0..] null [7..],
        /// The member id of the group leader, which computes the assignment.
        leader: String [0..],
        /// Whether the leader must skip computing the assignment (KIP-814).
        skip_assignment: bool [9..],
        /// The id of the requesting member.
        member_id: String [0..],
        /// All members of the group. Sent only to the leader.
        members: Vec<JoinGroupResponseMember> [0..],
    }

    /// A member.
    JoinGroupResponseMember {
        /// The member id.
        member_id: String [0..],
        /// The instance id of a static member.
        group_instance_id: Option<String> [5..],
        /// The member's metadata for the selected protocol.
        metadata: Bytes [0..],
    }
}
