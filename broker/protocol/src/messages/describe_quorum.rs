//! DescribeQuorum (55): the controllers' quorum, and who follows its log (KIP-595, KIP-836,
//! KIP-853).

use uuid::Uuid;

use crate::message::message;

message! {
    /// Which logs to tell of; there is one.
    DescribeQuorumRequest (DescribeQuorum) {
        /// By topic.
        topics: Vec<TopicData> [0..],
    }

    /// One topic.
    TopicData {
        /// Its name.
        topic_name: String [0..],
        /// By partition.
        partitions: Vec<PartitionData> [0..],
    }

    /// One partition.
    PartitionData {
        /// Its number.
        partition_index: i32 [0..],
    }

    /// The quorum.
    DescribeQuorumResponse (DescribeQuorum) {
        /// The error of the whole answer, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [2..],
        /// By topic.
        topics: Vec<TopicDataResponse> [0..],
        /// Where they can be reached.
        nodes: Vec<Node> [2..],
    }

    /// One topic.
    TopicDataResponse {
        /// Its name.
        topic_name: String [0..],
        /// By partition.
        partitions: Vec<PartitionDataResponse> [0..],
    }

    /// One partition.
    PartitionDataResponse {
        /// Its number.
        partition_index: i32 [0..],
        /// The error, or 0.
        error_code: i16 [0..],
        /// The error in words.
        error_message: Option<String> [2..],
        /// Who leads, or −1.
        leader_id: i32 [0..],
        /// The leader's epoch.
        leader_epoch: i32 [0..],
        /// Where what is committed ends.
        high_watermark: i64 [0..],
        /// Who votes.
        current_voters: Vec<ReplicaState> [0..],
        /// Who only follows.
        observers: Vec<ReplicaState> [0..],
    }

    /// How far one of them is.
    ReplicaState {
        /// Its number.
        replica_id: i32 [0..],
        /// The directory its log lies in.
        replica_directory_id: Uuid [2..],
        /// Where its log ends, or −1 if nobody knows.
        log_end_offset: i64 [0..],
        /// When it last asked the leader, by the leader's clock; −1 for the leader and where nobody
        /// knows.
        last_fetch_timestamp: i64 [1..] = -1,
        /// When it last had all the leader had, by the leader's clock; −1 where nobody knows.
        last_caught_up_timestamp: i64 [1..] = -1,
    }

    /// One node.
    Node {
        /// Its number.
        node_id: i32 [2..],
        /// Its addresses.
        listeners: Vec<Listener> [2..],
    }

    /// One address.
    Listener {
        /// The listener's name.
        name: String [2..],
        /// The host.
        host: String [2..],
        /// The port.
        port: u16 [2..],
    }
}
