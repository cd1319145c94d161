//! WriteTxnMarkers (27): a transaction's coordinator ends it in the partitions that it wrote to
//! (KIP-98).

use crate::message::message;

message! {
    /// The ends of transactions.
    WriteTxnMarkersRequest (WriteTxnMarkers) {
        /// One for each transaction.
        markers: Vec<WritableTxnMarker> [1..],
    }

    /// The end of one transaction.
    WritableTxnMarker {
        /// The transaction's producer.
        producer_id: i64 [1..],
        /// The producer's incarnation.
        producer_epoch: i16 [1..],
        /// Whether it counts, or is given up.
        transaction_result: bool [1..],
        /// Where it wrote.
        topics: Vec<WritableTxnMarkerTopic> [1..],
        /// The leader epoch of the coordinator's partition of `__transaction_state`.
        coordinator_epoch: i32 [1..],
        /// The `transaction.version` it was made under (KIP-1228); 0 for 1 and below.
        transaction_version: i8 [2..],
    }

    /// One topic.
    WritableTxnMarkerTopic {
        /// Its name.
        name: String [1..],
        /// Its partitions.
        partition_indexes: Vec<i32> [1..],
    }

    /// What became of them.
    WriteTxnMarkersResponse (WriteTxnMarkers) {
        /// One for each transaction.
        markers: Vec<WritableTxnMarkerResult> [1..],
    }

    /// One transaction.
    WritableTxnMarkerResult {
        /// Its producer.
        producer_id: i64 [1..],
        /// By topic.
        topics: Vec<WritableTxnMarkerTopicResult> [1..],
    }

    /// One topic.
    WritableTxnMarkerTopicResult {
        /// Its name.
        name: String [1..],
        /// By partition.
        partitions: Vec<WritableTxnMarkerPartitionResult> [1..],
    }

    /// One partition.
    WritableTxnMarkerPartitionResult {
        /// Its number.
        partition_index: i32 [1..],
        /// The error, or 0.
        error_code: i16 [1..],
    }
}
