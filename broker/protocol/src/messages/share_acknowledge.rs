//! ShareAcknowledge (79): acknowledges acquired records without fetching more (KIP-932).

use uuid::Uuid;

pub use super::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use crate::message::message;

message! {
    /// A ShareAcknowledge request.
    ShareAcknowledgeRequest (ShareAcknowledge) {
        /// The group id.
        group_id: Option<String> [1..],
        /// The member id, which the member generates.
        member_id: Option<String> [1..],
        /// Numbers the requests of a share session. A ShareFetch with 0 opens the session, and −1
        /// closes it.
        share_session_epoch: i32 [1..],
        /// Whether any acknowledgement renews a lock (KIP-1222).
        is_renew_ack: bool [2..],
        /// The topics.
        topics: Vec<AcknowledgeTopic> [1..],
    }

    /// One topic.
    AcknowledgeTopic {
        /// The topic id.
        topic_id: Uuid [1..],
        /// The partitions.
        partitions: Vec<AcknowledgePartition> [1..],
    }

    /// One partition.
    AcknowledgePartition {
        /// The partition index.
        partition_index: i32 [1..],
        /// The acknowledgements, in ascending offset order.
        acknowledgement_batches: Vec<AcknowledgementBatch> [1..],
    }

    /// A ShareAcknowledge response.
    ShareAcknowledgeResponse (ShareAcknowledge) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// How long acquired or renewed records stay locked, in milliseconds.
        acquisition_lock_timeout_ms: i32 [2..],
        /// The results for each topic.
        responses: Vec<ShareAcknowledgeTopicResponse> [1..],
        /// The endpoints of the leaders named in `current_leader`.
        node_endpoints: Vec<NodeEndpoint> [1..],
    }

    /// The result for one topic.
    ShareAcknowledgeTopicResponse {
        /// The topic id.
        topic_id: Uuid [1..],
        /// The partitions.
        partitions: Vec<PartitionData> [1..],
    }

    /// The result for one partition.
    PartitionData {
        /// The partition index.
        partition_index: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [1..],
        /// The current leader, if it is not this broker.
        current_leader: LeaderIdAndEpoch [1..],
    }
}
