//! ConsumerGroupDescribe (69): who is in a group whose partitions the coordinator assigns
//! (KIP-848).

use uuid::Uuid;

use crate::message::message;

message! {
    /// Asks.
    ConsumerGroupDescribeRequest (ConsumerGroupDescribe) {
        /// The groups.
        group_ids: Vec<String> [0..],
        /// Also what the asking user may do.
        include_authorized_operations: bool [0..],
    }

    /// The groups.
    ConsumerGroupDescribeResponse (ConsumerGroupDescribe) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// One by one.
        groups: Vec<DescribedGroup> [0..],
    }

    /// A group.
    DescribedGroup {
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// Its id.
        group_id: String [0..],
        /// What it is doing.
        group_state: String [0..],
        /// It grows whenever partitions are to be shared out anew.
        group_epoch: i32 [0..],
        /// The group's epoch when they last were.
        assignment_epoch: i32 [0..],
        /// How they are shared out.
        assignor_name: String [0..],
        /// Its members.
        members: Vec<Member> [0..],
        /// What the asking user may do, as bits.
        authorized_operations: i32 [0..] = i32::MIN,
    }

    /// A member.
    Member {
        /// Its id.
        member_id: String [0..],
        /// The name of a static member.
        instance_id: Option<String> [0..],
        /// Where it runs.
        rack_id: Option<String> [0..],
        /// Its epoch.
        member_epoch: i32 [0..],
        /// What the program calls itself.
        client_id: String [0..],
        /// From where it is connected.
        client_host: String [0..],
        /// The topics that it reads.
        subscribed_topic_names: Vec<String> [0..],
        /// An expression for more of them.
        subscribed_topic_regex: Option<String> [0..],
        /// The partitions that it has.
        assignment: Assignment [0..],
        /// Those that it is to have.
        target_assignment: Assignment [0..],
        /// 0 if it speaks the classic protocol, 1 if this one, −1 if that is not known (KIP-1099).
        member_type: i8 [1..] = -1,
    }

    /// Partitions of a member.
    Assignment {
        /// By topic.
        topic_partitions: Vec<TopicPartitions> [0..],
    }

    /// Partitions of one topic.
    TopicPartitions {
        /// The topic's id.
        topic_id: Uuid [0..],
        /// Its name.
        topic_name: String [0..],
        /// The partitions.
        partitions: Vec<i32> [0..],
    }
}
