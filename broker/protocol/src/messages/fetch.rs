//! Fetch (1): reads record batches. Used by both consumers and followers.

use bytes::Bytes;
use uuid::Uuid;

use crate::message::message;

/// The session id of a request or response that belongs to no fetch session (KIP-227).
pub const NO_SESSION: i32 = 0;

message! {
    /// A Fetch request.
    FetchRequest (Fetch) {
        /// The cluster id that the fetcher expects.
        cluster_id: Option<String> [12..] tag 0,
        /// The follower's id; −1 for a consumer.
        replica_id: i32 [..=14] = -1,
        /// The broker id and broker epoch of the follower that sends the fetch (KIP-903).
        replica_state: ReplicaState [15..] tag 1,
        /// How long to wait for `min_bytes`, in milliseconds.
        max_wait_ms: i32 [4..],
        /// The minimum number of bytes to accumulate before responding.
        min_bytes: i32 [4..],
        /// The maximum response size. The first batch is returned whole even if it is larger
        /// (KIP-74).
        max_bytes: i32 [4..] = i32::MAX,
        /// The isolation level: 0 reads up to the high watermark, 1 up to the last stable offset.
        isolation_level: i8 [4..],
        /// The fetch session; 0 for none (KIP-227).
        session_id: i32 [7..],
        /// The fetch session's epoch, which numbers the requests in the session; −1 to use no
        /// session, 0 to start a new one.
        session_epoch: i32 [7..] = -1,
        /// The topics.
        topics: Vec<FetchTopic> [4..],
        /// The partitions to remove from the fetch session.
        forgotten_topics_data: Vec<ForgottenTopic> [7..],
        /// The fetcher's rack (KIP-392).
        rack_id: String [11..],
        /// Kuorum's own field, for streamed replication. If it is positive, this request is a
        /// follower's progress report, and gets no response of its own. The value is the send
        /// window: how many bytes of records the leader may send beyond those that the follower has
        /// reported as stored.
        stream_window_bytes: i32 [12..] tag 19317,
        /// Kuorum's own field, set in the first progress report on a connection to start streaming.
        /// The leader then sends any number of responses, called frames, with this request's
        /// correlation id.
        opens_stream: bool [12..] tag 19318,
        /// Kuorum's own field, in a follower's progress report: the send time on the follower's
        /// monotonic clock, in microseconds.
        stream_time_us: i64 [12..] tag 19319,
    }

    /// A follower.
    ReplicaState {
        /// The follower's broker id; −1 for a consumer.
        replica_id: i32 [15..] = -1,
        /// The follower's broker epoch.
        replica_epoch: i64 [15..] = -1,
    }

    /// The partitions to fetch from one topic.
    FetchTopic {
        /// The topic name.
        topic: String [..=12],
        /// The topic id (KIP-516).
        topic_id: Uuid [13..],
        /// The partitions.
        partitions: Vec<FetchPartition> [4..],
    }

    /// The fetch position and limit for one partition.
    FetchPartition {
        /// The partition index.
        partition: i32 [4..],
        /// The current leader epoch known to the fetcher; −1 for none (KIP-320).
        current_leader_epoch: i32 [9..] = -1,
        /// The offset to fetch from.
        fetch_offset: i64 [4..],
        /// The leader epoch of the last fetched record; −1 for none (KIP-595).
        last_fetched_epoch: i32 [12..] = -1,
        /// The follower's log start offset; −1 for a consumer.
        log_start_offset: i64 [5..] = -1,
        /// The maximum number of bytes to fetch from this partition.
        partition_max_bytes: i32 [4..],
        /// The follower's log directory id (KIP-853).
        replica_directory_id: Uuid [17..] tag 0,
        /// The high watermark the follower knows (KIP-1166).
        high_watermark: i64 [18..] tag 1 = i64::MAX,
        /// Kuorum's own field, in a follower's progress report: a counter that the follower
        /// increments when it truncates its log or ends a stream. This counter and the leader epoch
        /// together identify the partition's stream.
        stream_generation: i64 [12..] tag 19317,
        /// Kuorum's own field, in a follower's progress report: whether the leader may send more
        /// records before the follower has reported the previous ones as stored.
        is_pipelined: bool [12..] tag 19318,
    }

    /// The partitions of one topic to remove from the fetch session.
    ForgottenTopic {
        /// The topic name.
        topic: String [7..=12],
        /// The topic id.
        topic_id: Uuid [13..],
        /// The partition indexes.
        partitions: Vec<i32> [7..],
    }

    /// A Fetch response.
    FetchResponse (Fetch) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [4..],
        /// The top-level error code, or 0.
        error_code: i16 [7..],
        /// The fetch session; 0 for none.
        session_id: i32 [7..],
        /// The results for each topic.
        responses: Vec<FetchableTopicResponse> [4..],
        /// The endpoints of the leaders named in `current_leader` (KIP-951).
        node_endpoints: Vec<NodeEndpoint> [16..] tag 0,
        /// Kuorum's own field, for followers only: whether the follower may switch this connection
        /// to streamed replication.
        can_stream: bool [12..] tag 19317,
        /// Kuorum's own field, in a streamed response. It echoes the `stream_time_us` of the
        /// follower's latest progress report, plus the time since the leader read that report. The
        /// follower subtracts this value from its clock to get the round trip time.
        stream_time_us: i64 [12..] tag 19318,
    }

    /// The fetched data of one topic.
    FetchableTopicResponse {
        /// The topic name.
        topic: String [..=12],
        /// The topic id.
        topic_id: Uuid [13..],
        /// The results for each partition.
        partitions: Vec<PartitionData> [4..],
    }

    /// The fetched data of one partition.
    PartitionData {
        /// The partition index.
        partition_index: i32 [4..],
        /// The error code, or 0.
        error_code: i16 [4..],
        /// The high watermark. Records below it are committed.
        high_watermark: i64 [4..],
        /// The last stable offset. Transactions below it are committed or aborted.
        last_stable_offset: i64 [4..] = -1,
        /// The log start offset.
        log_start_offset: i64 [5..] = -1,
        /// Set if the fetcher's log has diverged from the leader's. Holds a leader epoch and the
        /// offset at which it ends in the leader's log, which tell the fetcher where to truncate
        /// (KIP-595).
        diverging_epoch: EpochEndOffset [12..] tag 0,
        /// The current leader, if it is not this broker.
        current_leader: LeaderIdAndEpoch [12..] tag 1,
        /// The id of a snapshot that the fetcher must download instead of records, because the log
        /// no longer has the fetch offset (KIP-630). Only Kafka's metadata log has snapshots.
        snapshot_id: SnapshotId [12..] tag 2,
        /// Kuorum's own field, for followers only: the offset below which compaction may have
        /// removed tombstones and transaction markers. The tag is far above those that Kafka uses.
        purged_offset: i64 [12..] tag 19317,
        /// Kuorum's own field, for followers outside the ISR: approximately how many bytes the
        /// leader has from the fetch offset on.
        remaining_bytes: i64 [12..] tag 19318,
        /// Kuorum's own field, which throttles a follower outside the ISR: the percentage of its
        /// time that the follower may spend fetching. 0 means that the follower is not throttled.
        copy_share: i8 [12..] tag 19319,
        /// Kuorum's own field, in a streamed response: the stream that these records belong to, and
        /// the offset at which the leader began reading them.
        stream: StreamPosition [12..] tag 19320,
        /// The aborted transactions, whose records the consumer skips; null for `read_uncommitted`.
        aborted_transactions: Option<Vec<AbortedTransaction>> [4..],
        /// A closer replica to fetch from; −1 for none (KIP-392).
        preferred_read_replica: i32 [11..] = -1,
        /// The record batches. They share the buffer of the received response and are not copied.
        /// The first batch may begin before the fetch offset.
        records: Option<Bytes> [4..],
    }

    /// A leader epoch and its end offset.
    EpochEndOffset {
        /// The epoch.
        epoch: i32 [12..] = -1,
        /// The end offset of the epoch.
        end_offset: i64 [12..] = -1,
    }

    /// Identifies a partition's replication stream, and an offset in it.
    StreamPosition {
        /// The leader epoch in the follower's progress report that started the stream.
        leader_epoch: i32 [12..] = -1,
        /// The `stream_generation` in the follower's progress report that started the stream.
        generation: i64 [12..] = -1,
        /// The offset at which the leader began reading the records in this response.
        offset: i64 [12..] = -1,
    }

    /// A leader.
    LeaderIdAndEpoch {
        /// The leader's broker id; −1 if there is none.
        leader_id: i32 [12..] = -1,
        /// The leader epoch; −1 if unknown.
        leader_epoch: i32 [12..] = -1,
    }

    /// Identifies a snapshot.
    SnapshotId {
        /// The snapshot's end offset.
        end_offset: i64 [0..] = -1,
        /// The last epoch in the snapshot.
        epoch: i32 [0..] = -1,
    }

    /// An aborted transaction.
    AbortedTransaction {
        /// The producer id.
        producer_id: i64 [4..],
        /// The transaction's first offset.
        first_offset: i64 [4..],
    }

    /// A broker's endpoint.
    NodeEndpoint {
        /// The broker id.
        node_id: i32 [16..],
        /// The broker's host.
        host: String [16..],
        /// The broker's port.
        port: i32 [16..],
        /// The broker's rack.
        rack: Option<String> [16..],
    }
}
