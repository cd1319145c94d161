//! LeaveGroup (13): removes members from a group, at their own or an administrator's request.

use crate::message::message;

message! {
    /// A LeaveGroup request.
    LeaveGroupRequest (LeaveGroup) {
        /// The group id.
        group_id: String [0..],
        /// The member id.
        member_id: String [..=2],
        /// The members to remove. From version 3 one request can name several (KIP-345).
        members: Vec<MemberIdentity> [3..],
    }

    /// One member.
    MemberIdentity {
        /// The member id; empty to remove a static member by its instance id.
        member_id: String [3..],
        /// The instance id of a static member.
        group_instance_id: Option<String> [3..],
        /// A human-readable reason for leaving.
        reason: Option<String> [5..],
    }

    /// A LeaveGroup response.
    LeaveGroupResponse (LeaveGroup) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The results for each member.
        members: Vec<MemberResponse> [3..],
    }

    /// The result for one member.
    MemberResponse {
        /// The member id.
        member_id: String [3..],
        /// The instance id of a static member.
        group_instance_id: Option<String> [3..],
        /// The error code, or 0.
        error_code: i16 [3..],
    }
}
