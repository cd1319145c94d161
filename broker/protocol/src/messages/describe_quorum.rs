//! DescribeQuorum (55): describes the controller quorum, its voters and its observers (KIP-595,
//! KIP-836, KIP-853).

use uuid::Uuid;

use crate::message::message;

message! {
    /// A DescribeQuorum request. The metadata log is the only partition that can be described.
    DescribeQuorumRequest (DescribeQuorum) {
        /// The topics.
        topics: Vec<TopicData> [0..],
    }

    /// One topic.
    TopicData {
        /// The topic name.
        topic_name: String [0..],
        /// The partitions.
        partitions: Vec<PartitionData> [0..],
    }

    /// One partition.
    PartitionData {
        /// The partition index.
        partition_index: i32 [0..],
    }

    /// A DescribeQuorum response.
    DescribeQuorumResponse (DescribeQuorum) {
        /// The top-level error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [2..],
        /// The results for each topic.
        topics: Vec<TopicDataResponse> [0..],
        /// The endpoints of the quorum's nodes.
        nodes: Vec<Node> [2..],
    }

    /// The result for one topic.
    TopicDataResponse {
        /// The topic name.
        topic_name: String [0..],
        /// The results for each partition.
        partitions: Vec<PartitionDataResponse> [0..],
    }

    /// The result for one partition.
    PartitionDataResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The error message.
        error_message: Option<String> [2..],
        /// The leader id, or −1.
        leader_id: i32 [0..],
        /// The leader's epoch.
        leader_epoch: i32 [0..],
        /// The high watermark.
        high_watermark: i64 [0..],
        /// The voters.
        current_voters: Vec<ReplicaState> [0..],
        /// The observers, which replicate the log but do not vote.
        observers: Vec<ReplicaState> [0..],
    }

    /// The replication state of a voter or observer.
    ReplicaState {
        /// The replica id.
        replica_id: i32 [0..],
        /// The id of the replica's log directory.
        replica_directory_id: Uuid [2..],
        /// The replica's log end offset, or −1 if unknown.
        log_end_offset: i64 [0..],
        /// When the replica last fetched, by the leader's clock; −1 for the leader or if unknown.
        last_fetch_timestamp: i64 [1..] = -1,
        /// When the replica was last caught up, by the leader's clock; −1 if unknown.
        last_caught_up_timestamp: i64 [1..] = -1,
    }

    /// One node.
    Node {
        /// The node id.
        node_id: i32 [2..],
        /// The node's listeners.
        listeners: Vec<Listener> [2..],
    }

    /// One listener.
    Listener {
        /// The listener's name.
        name: String [2..],
        /// The host.
        host: String [2..],
        /// The port.
        port: u16 [2..],
    }
}
