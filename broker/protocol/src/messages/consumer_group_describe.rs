//! ConsumerGroupDescribe (69): describes groups that use the consumer protocol, in which the
//! coordinator assigns partitions (KIP-848).

use uuid::Uuid;

use crate::message::message;

message! {
    /// A ConsumerGroupDescribe request.
    ConsumerGroupDescribeRequest (ConsumerGroupDescribe) {
        /// The groups.
        group_ids: Vec<String> [0..],
        /// Whether to include the client's authorized operations.
        include_authorized_operations: bool [0..],
    }

    /// A ConsumerGroupDescribe response.
    ConsumerGroupDescribeResponse (ConsumerGroupDescribe) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The described groups.
        groups: Vec<DescribedGroup> [0..],
    }

    /// A group.
    DescribedGroup {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The group id.
        group_id: String [0..],
        /// The group state.
        group_state: String [0..],
        /// The group epoch, which increases whenever the group needs a new partition assignment.
        group_epoch: i32 [0..],
        /// The group epoch at which the target assignment was computed.
        assignment_epoch: i32 [0..],
        /// The name of the assignor.
        assignor_name: String [0..],
        /// The group's members.
        members: Vec<Member> [0..],
        /// The client's authorized operations on the group, as a bit set.
        authorized_operations: i32 [0..] = i32::MIN,
    }

    /// A member.
    Member {
        /// The member id.
        member_id: String [0..],
        /// The instance id of a static member.
        instance_id: Option<String> [0..],
        /// The member's rack.
        rack_id: Option<String> [0..],
        /// The member epoch.
        member_epoch: i32 [0..],
        /// The client id.
        client_id: String [0..],
        /// The client host.
        client_host: String [0..],
        /// The subscribed topics.
        subscribed_topic_names: Vec<String> [0..],
        /// A regular expression for topic names. The member subscribes to the topics that match it,
        /// in addition to those that it lists by name.
        subscribed_topic_regex: Option<String> [0..],
        /// The current assignment.
        assignment: Assignment [0..],
        /// The target assignment.
        target_assignment: Assignment [0..],
        /// The member's protocol: 0 for classic, 1 for consumer, −1 if unknown (KIP-1099).
        member_type: i8 [1..] = -1,
    }

    /// Partitions of a member.
    Assignment {
        /// The partitions, by topic.
        topic_partitions: Vec<TopicPartitions> [0..],
    }

    /// Partitions of one topic.
    TopicPartitions {
        /// The topic's id.
        topic_id: Uuid [0..],
        /// The topic name.
        topic_name: String [0..],
        /// The partitions.
        partitions: Vec<i32> [0..],
    }
}
