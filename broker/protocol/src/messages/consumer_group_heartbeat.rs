//! ConsumerGroupHeartbeat (68): maintains membership under the consumer protocol, in which the
//! coordinator assigns partitions (KIP-848).

use uuid::Uuid;

use crate::message::message;

message! {
    /// Joins a group, keeps the session alive, acknowledges revoked partitions, or leaves. Fields
    /// that are unchanged since the last heartbeat may be null.
    ConsumerGroupHeartbeatRequest (ConsumerGroupHeartbeat) {
        /// The group id.
        group_id: String [0..],
        /// The member id. Since version 1 the member generates it.
        member_id: String [0..],
        /// The current member epoch; 0 to join, −1 to leave, −2 to leave temporarily as a static
        /// member.
        member_epoch: i32 [0..],
        /// The instance id of a static member (KIP-345).
        instance_id: Option<String> [0..],
        /// The member's rack.
        rack_id: Option<String> [0..],
        /// How long the member may take to revoke partitions, in milliseconds.
        rebalance_timeout_ms: i32 [0..] = -1,
        /// The subscribed topics.
        subscribed_topic_names: Option<Vec<String>> [0..],
        /// A regular expression for topic names. The member subscribes to the topics that match it,
        /// in addition to those that it lists by name.
        subscribed_topic_regex: Option<String> [1..],
        /// The server-side assignor to use.
        server_assignor: Option<String> [0..],
        /// The partitions that the member owns.
        topic_partitions: Option<Vec<TopicPartitions>> [0..],
    }

    /// A ConsumerGroupHeartbeat response.
    ConsumerGroupHeartbeatResponse (ConsumerGroupHeartbeat) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The id of the requesting member.
        member_id: Option<String> [0..],
        /// The new member epoch.
        member_epoch: i32 [0..],
        /// The heartbeat interval, in milliseconds.
        heartbeat_interval_ms: i32 [0..],
        /// The member's assignment; null if unchanged.
        assignment: Option<Assignment> [0..],
    }

    /// All partitions of a member.
    Assignment {
        /// The partitions, by topic.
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
