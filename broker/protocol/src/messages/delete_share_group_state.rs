//! DeleteShareGroupState (86): deletes the stored state of share-partitions. Sent by the group
//! coordinator.

use uuid::Uuid;

pub use super::write_share_group_state::{PartitionResult, WriteStateResult as DeleteStateResult};
use crate::message::message;

message! {
    /// A DeleteShareGroupState request.
    DeleteShareGroupStateRequest (DeleteShareGroupState) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<DeleteStateData> [0..],
    }

    /// One topic.
    DeleteStateData {
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<PartitionData> [0..],
    }

    /// One partition.
    PartitionData {
        /// The partition index.
        partition: i32 [0..],
    }

    /// A DeleteShareGroupState response.
    DeleteShareGroupStateResponse (DeleteShareGroupState) {
        /// The results for each topic.
        results: Vec<DeleteStateResult> [0..],
    }
}
