//! InitializeShareGroupState (83): creates or resets the stored state of share-partitions. Sent by
//! the group coordinator.

use uuid::Uuid;

pub use super::write_share_group_state::{
    PartitionResult, WriteStateResult as InitializeStateResult,
};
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
        /// The leader epoch whose log the offsets refer to; −1 if unknown.
        data_epoch: i32 [0..] tag 19317 = -1,
        /// Whether to leave an existing state as it is.
        if_absent: bool [0..] tag 19318,
        /// The version of the stored state that this request may replace, or −1 for any.
        replaced_version: i64 [0..] tag 19319 = -1,
        /// What replaces that version: a position from a mirror's source or the archive (0), an
        /// operator's position (1), or nothing (2).
        replacement: i8 [0..] tag 19320,
    }

    /// An InitializeShareGroupState response.
    InitializeShareGroupStateResponse (InitializeShareGroupState) {
        /// The results for each topic.
        results: Vec<InitializeStateResult> [0..],
    }
}
