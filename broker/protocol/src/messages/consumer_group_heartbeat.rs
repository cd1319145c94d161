//! ConsumerGroupHeartbeat (68): a member of a group whose partitions the coordinator assigns
//! (KIP-848).

use uuid::Uuid;

use crate::message::message;

message! {
    /// Joins, stays, gives partitions back, or leaves. What has not changed since the last one may
    /// be null.
    ConsumerGroupHeartbeatRequest (ConsumerGroupHeartbeat) {
        /// The group.
        group_id: String [0..],
        /// The member; since version 1 it makes its id itself.
        member_id: String [0..],
        /// The epoch that it knows; 0 joins, −1 leaves, −2 leaves for a moment as a static member.
        member_epoch: i32 [0..],
        /// The name of a static member (KIP-345).
        instance_id: Option<String> [0..],
        /// Where it runs.
        rack_id: Option<String> [0..],
        /// How long it may take to give partitions back, in milliseconds.
        rebalance_timeout_ms: i32 [0..] = -1,
        /// The topics that it reads.
        subscribed_topic_names: Option<Vec<String>> [0..],
        /// An expression for more of them.
        subscribed_topic_regex: Option<String> [1..],
        /// How the coordinator is to share partitions out.
        server_assignor: Option<String> [0..],
        /// The partitions that it has.
        topic_partitions: Option<Vec<TopicPartitions>> [0..],
    }

    /// Where the member stands.
    ConsumerGroupHeartbeatResponse (ConsumerGroupHeartbeat) {
        /// How long the client was or should be held back, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [0..],
        /// The id of the member that asked.
        member_id: Option<String> [0..],
        /// Its epoch from now on.
        member_epoch: i32 [0..],
        /// When it is to be heard of next, in milliseconds.
        heartbeat_interval_ms: i32 [0..],
        /// Its partitions; null if they are the same as before.
        assignment: Option<Assignment> [0..],
    }

    /// All partitions of a member.
    Assignment {
        /// By topic.
        topic_partitions: Vec<TopicPartitions> [0..],
    }

    /// Partitions of one topic.
    TopicPartitions {
        /// The topic's id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<i32> [0..],
    }
}
