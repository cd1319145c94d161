//! ReadShareGroupStateSummary (87): reads the positions of share-partitions, without fencing their
//! leaders.

use uuid::Uuid;

pub use super::read_share_group_state::{PartitionData, ReadStateData as ReadStateSummaryData};
use crate::message::message;

message! {
    /// A ReadShareGroupStateSummary request.
    ReadShareGroupStateSummaryRequest (ReadShareGroupStateSummary) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<ReadStateSummaryData> [0..],
    }

    /// A ReadShareGroupStateSummary response.
    ReadShareGroupStateSummaryResponse (ReadShareGroupStateSummary) {
        /// The results for each topic.
        results: Vec<ReadStateSummaryResult> [0..],
    }

    /// The result for one topic.
    ReadStateSummaryResult {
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
        /// Increases when the state is reset, which fences writes based on the old state.
        state_epoch: i32 [0..],
        /// The partition's leader epoch.
        leader_epoch: i32 [0..],
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
        /// The number of finished offsets from the start offset on; −1 if unknown (KIP-1226).
        delivery_complete_count: i32 [1..] = -1,
        /// The version of the stored state, which every load and change raises.
        state_version: i64 [0..] tag 19317 = -1,
        /// The mirror's term when this cluster's clients last changed the state; −1 if they never
        /// have.
        mirror_term: i64 [0..] tag 19318 = -1,
        /// The time of that change.
        changed_at: i64 [0..] tag 19319 = -1,
    }
}
