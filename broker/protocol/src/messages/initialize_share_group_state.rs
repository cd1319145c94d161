//! InitializeShareGroupState (83): creates or resets the stored state of share-partitions. Sent by
//! the group coordinator.

use uuid::Uuid;

use crate::message::message;

message! {
    /// An InitializeShareGroupState request.
    InitializeShareGroupStateRequest (InitializeShareGroupState) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<InitializeStateData> [0..],
    }

    /// One topic.
    InitializeStateData {
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<PartitionData> [0..],
    }

    /// One partition.
    PartitionData {
        /// The partition index.
        partition: i32 [0..],
        /// Increases when the state is reset, which fences writes based on the old state.
        state_epoch: i32 [0..],
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
    }

    /// An InitializeShareGroupState response.
    InitializeShareGroupStateResponse (InitializeShareGroupState) {
        /// The results for each topic.
        results: Vec<InitializeStateResult> [0..],
    }

    /// The result for one topic.
    InitializeStateResult {
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<PartitionResult> [0..],
    }

    /// The result for one partition.
    PartitionResult {
        /// The partition index.
        partition: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [0..],
    }
}
