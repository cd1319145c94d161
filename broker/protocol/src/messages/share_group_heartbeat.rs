//! ShareGroupHeartbeat (76): joins a share group, keeps the membership alive, or leaves (KIP-932).

pub use super::consumer_group_heartbeat::{Assignment, TopicPartitions};
use crate::message::message;

message! {
    /// A ShareGroupHeartbeat request.
    ShareGroupHeartbeatRequest (ShareGroupHeartbeat) {
        /// The group id.
        group_id: String [1..],
        /// The member id, which the member generates.
        member_id: String [1..],
        /// The current member epoch; 0 to join, −1 to leave.
        member_epoch: i32 [1..],
        /// The member's rack.
        rack_id: Option<String> [1..],
        /// The subscribed topics; null if unchanged.
        subscribed_topic_names: Option<Vec<String>> [1..],
    }

    /// A ShareGroupHeartbeat response.
    ShareGroupHeartbeatResponse (ShareGroupHeartbeat) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// The member id, which the member generates.
        member_id: Option<String> [1..],
        /// The member epoch.
        member_epoch: i32 [1..],
        /// The heartbeat interval, in milliseconds.
        heartbeat_interval_ms: i32 [1..],
        /// The member's assignment; null if unchanged.
        assignment: Option<Assignment> [1..],
    }
}
