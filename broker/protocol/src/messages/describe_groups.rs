//! DescribeGroups (15): describes groups and their members.

use bytes::Bytes;

use crate::message::message;

message! {
    /// A DescribeGroups request.
    DescribeGroupsRequest (DescribeGroups) {
        /// The groups.
        groups: Vec<String> [0..],
        /// Whether to include the client's authorized operations.
        include_authorized_operations: bool [3..],
    }

    /// A DescribeGroups response.
    DescribeGroupsResponse (DescribeGroups) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The described groups.
        groups: Vec<DescribedGroup> [0..],
    }

    /// A group.
    DescribedGroup {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [6..],
        /// The group id.
        group_id: String [0..],
        /// The group state.
        group_state: String [0..],
        /// The group's protocol type, such as `consumer`.
        protocol_type: String [0..],
        /// The selected assignment protocol.
        protocol_data: String [0..],
        /// The group's members.
        members: Vec<DescribedGroupMember> [0..],
        /// The client's authorized operations on the group, as a bit set.
        authorized_operations: i32 [3..] = i32::MIN,
    }

    /// A member.
    DescribedGroupMember {
        /// The member id.
        member_id: String [0..],
        /// The instance id of a static member.
        group_instance_id: Option<String> [4..],
        /// The client id.
        client_id: String [0..],
        /// The client host.
        client_host: String [0..],
        /// The metadata that the member sent in JoinGroup.
        member_metadata: Bytes [0..],
        /// The member's assignment, encoded by the group's protocol.
        member_assignment: Bytes [0..],
    }
}
