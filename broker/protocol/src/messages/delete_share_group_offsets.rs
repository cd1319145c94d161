//! DeleteShareGroupOffsets (92): deletes an empty share group's state for whole topics.

use uuid::Uuid;

use crate::message::message;

message! {
    /// A DeleteShareGroupOffsets request.
    DeleteShareGroupOffsetsRequest (DeleteShareGroupOffsets) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<DeleteShareGroupOffsetsRequestTopic> [0..],
    }

    /// One topic.
    DeleteShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: String [0..],
    }

    /// A DeleteShareGroupOffsets response.
    DeleteShareGroupOffsetsResponse (DeleteShareGroupOffsets) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
        /// The results for each topic.
        responses: Vec<DeleteShareGroupOffsetsResponseTopic> [0..],
    }

    /// The result for one topic.
    DeleteShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: String [0..],
        /// The topic id.
        topic_id: Uuid [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
