//! ShareGroupDescribe (77): describes share groups and their members (KIP-932).

pub use super::consumer_group_describe::{Assignment, TopicPartitions};
use crate::message::message;

message! {
    /// A ShareGroupDescribe request.
    ShareGroupDescribeRequest (ShareGroupDescribe) {
        /// The groups.
        group_ids: Vec<String> [1..],
        /// Whether to include the client's authorized operations.
        include_authorized_operations: bool [1..],
    }

    /// A ShareGroupDescribe response.
    ShareGroupDescribeResponse (ShareGroupDescribe) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The groups.
        groups: Vec<DescribedGroup> [1..],
    }

    /// A group.
    DescribedGroup {
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// The group id.
        group_id: String [1..],
        /// The group state.
        group_state: String [1..],
        /// The group epoch, which increases whenever the group needs a new assignment.
        group_epoch: i32 [1..],
        /// The group epoch at which the target assignment was computed.
        assignment_epoch: i32 [1..],
        /// The name of the assignor.
        assignor_name: String [1..],
        /// The group's members.
        members: Vec<Member> [1..],
        /// The client's authorized operations on the group, as a bit set.
        authorized_operations: i32 [1..] = i32::MIN,
    }

    /// A member.
    Member {
        /// The member id, which the member generates.
        member_id: String [1..],
        /// The member's rack.
        rack_id: Option<String> [1..],
        /// The member epoch.
        member_epoch: i32 [1..],
        /// The client id.
        client_id: String [1..],
        /// The client host.
        client_host: String [1..],
        /// The subscribed topics.
        subscribed_topic_names: Vec<String> [1..],
        /// The member's assignment.
        assignment: Assignment [1..],
    }
}
