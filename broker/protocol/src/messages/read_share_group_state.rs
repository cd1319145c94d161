//! ReadShareGroupState (84): loads the stored state of share-partitions, and fences their earlier
//! leaders. Sent by a partition's leader.

use uuid::Uuid;

use crate::message::message;

message! {
    /// A ReadShareGroupState request.
    ReadShareGroupStateRequest (ReadShareGroupState) {
        /// The group id.
        group_id: String [0..],
        /// The topics.
        topics: Vec<ReadStateData> [0..],
    }

    /// One topic.
    ReadStateData {
        /// The topic id.
        topic_id: Uuid [0..],
        /// The partitions.
        partitions: Vec<PartitionData> [0..],
    }

    /// One partition.
    PartitionData {
        /// The partition index.
        partition: i32 [0..],
        /// The partition's leader epoch.
        leader_epoch: i32 [0..],
    }

    /// A ReadShareGroupState response.
    ReadShareGroupStateResponse (ReadShareGroupState) {
        /// The results for each topic.
        results: Vec<ReadStateResult> [0..],
    }

    /// The result for one topic.
    ReadStateResult {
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
        /// The offset below which every record is finished; −1 if it is not set.
        start_offset: i64 [0..],
        /// The states of offset ranges from the start offset on.
        state_batches: Vec<StateBatch> [0..],
        /// The version of the stored state, which every load and change raises.
        state_version: i64 [0..] tag 19317 = -1,
        /// The leader epoch whose log the offsets refer to; −1 if unknown.
        data_epoch: i32 [0..] tag 19318 = -1,
        /// The highest leader epoch that has loaded the state.
        leader_epoch: i32 [0..] tag 19319 = -1,
        /// Where the data epoch and the last few before it start.
        epoch_starts: Vec<EpochStart> [0..] tag 19320,
    }

    /// An entry of a log's leader epoch history.
    EpochStart {
        /// The leader epoch.
        leader_epoch: i32 [0..],
        /// Its first offset.
        start_offset: i64 [0..],
    }

    /// Consecutive offsets in the same state.
    StateBatch {
        /// The first offset.
        first_offset: i64 [0..],
        /// The last offset, inclusive.
        last_offset: i64 [0..],
        /// 0 available, 1 acquired, 2 acknowledged, 3 awaiting its dead letter, 4 archived.
        delivery_state: i8 [0..],
        /// How many times the records have been delivered.
        delivery_count: i16 [0..],
        /// The member that has acquired the record, in an ordered group.
        holder: Option<String> [0..] tag 19317,
        /// The hash of the acquired record's key.
        key_hash: Uuid [0..] tag 19318,
        /// Why the records failed: 1 rejected, 2 delivery limit; otherwise 0.
        cause: i8 [0..] tag 19319,
    }
}
