//! DeleteTopics (20): deletes topics.

use uuid::Uuid;

use crate::message::message;

message! {
    /// A DeleteTopics request.
    DeleteTopicsRequest (DeleteTopics) {
        /// The topics, by name or by id.
        topics: Vec<DeleteTopicState> [6..],
        /// The topics' names.
        topic_names: Vec<String> [..=5],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [1..],
        /// Kuorum's own field: if true, an archived topic is not deleted when its final restore
        /// point cannot be created.
        require_point: bool [4..] tag 19317,
    }

    /// One topic to delete.
    DeleteTopicState {
        /// The topic name; null to delete by id.
        name: Option<String> [6..],
        /// The topic id; zero to delete by name (KIP-516).
        topic_id: Uuid [6..],
    }

    /// A DeleteTopics response.
    DeleteTopicsResponse (DeleteTopics) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The results for each topic.
        responses: Vec<DeletableTopicResult> [1..],
    }

    /// The result for one topic.
    DeletableTopicResult {
        /// The topic name; null if the request named the topic only by its id, and no topic has
        /// that id.
        name: Option<String> [1..] null [6..],
        /// The topic id.
        topic_id: Uuid [6..],
        /// The error code, or 0.
        error_code: i16 [1..],
        /// The error message.
        error_message: Option<String> [5..],
    }
}
