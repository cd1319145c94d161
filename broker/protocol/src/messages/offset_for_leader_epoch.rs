//! OffsetForLeaderEpoch (23): returns the end offset of a leader epoch, to find where two logs
//! diverge (KIP-101, KIP-320).

use crate::message::message;

message! {
    /// An OffsetForLeaderEpoch request.
    OffsetForLeaderEpochRequest (OffsetForLeaderEpoch) {
        /// The follower's broker id, or −1 for a consumer. In versions that lack this field it
        /// defaults to −2, Kafka's id for a debugging client.
        replica_id: i32 [3..] = -2,
        /// The topics.
        topics: Vec<OffsetForLeaderTopic> [2..],
    }

    /// One topic.
    OffsetForLeaderTopic {
        /// The topic name.
        topic: String [2..],
        /// The partitions.
        partitions: Vec<OffsetForLeaderPartition> [2..],
    }

    /// One partition.
    OffsetForLeaderPartition {
        /// The partition index.
        partition: i32 [2..],
        /// The leader epoch the client knows; −1 for none.
        current_leader_epoch: i32 [2..] = -1,
        /// The leader epoch whose end offset is requested.
        leader_epoch: i32 [2..],
    }

    /// An OffsetForLeaderEpoch response.
    OffsetForLeaderEpochResponse (OffsetForLeaderEpoch) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [2..],
        /// The results for each topic.
        topics: Vec<OffsetForLeaderTopicResult> [2..],
    }

    /// The result for one topic.
    OffsetForLeaderTopicResult {
        /// The topic name.
        topic: String [2..],
        /// The results for each partition.
        partitions: Vec<EpochEndOffset> [2..],
    }

    /// The result for one partition.
    EpochEndOffset {
        /// The error code, or 0.
        error_code: i16 [2..],
        /// The partition index.
        partition: i32 [2..],
        /// The highest leader epoch in the leader's log that is not above the requested epoch; −1
        /// if there is none.
        leader_epoch: i32 [2..] = -1,
        /// The offset at which the epoch in `leader_epoch` ends in the leader's log; −1 if there is
        /// no such epoch.
        end_offset: i64 [2..] = -1,
    }
}
