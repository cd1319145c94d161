//! WriteShareGroupState (85): stores changes to share-partitions. Sent by a partition's leader.

use uuid::Uuid;

pub use super::read_share_group_state::{EpochStart, StateBatch};
use crate::message::message;

message! {
    /// A WriteShareGroupState request.
    WriteShareGroupStateRequest (WriteShareGroupState) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<WriteStateData> [0..],
    }

    /// One topic.
    WriteStateData {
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
        /// The partition's leader epoch.
        leader_epoch: i32 [0..],
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
        /// The number of finished offsets from the start offset on; −1 if unknown (KIP-1226).
        delivery_complete_count: i32 [1..] = -1,
        /// The states of offset ranges from the start offset on.
        state_batches: Vec<StateBatch> [0..],
        /// The version of the stored state that this write changes; −1 for any.
        state_version: i64 [0..] tag 19317 = -1,
        /// The leader epoch whose log the offsets refer to; −1 if unknown.
        data_epoch: i32 [0..] tag 19318 = -1,
        /// Whether to drop the stored start offset and ranges first.
        replace: bool [0..] tag 19319,
        /// Where the data epoch and the last few before it start.
        epoch_starts: Vec<EpochStart> [0..] tag 19320,
    }

    /// A WriteShareGroupState response.
    WriteShareGroupStateResponse (WriteShareGroupState) {
        /// The results for each topic.
        results: Vec<WriteStateResult> [0..],
    }

    /// The result for one topic.
    WriteStateResult {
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
