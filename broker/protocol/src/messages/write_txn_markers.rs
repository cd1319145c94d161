//! WriteTxnMarkers (27): sent by a transaction coordinator to write commit or abort markers to a
//! transaction's partitions (KIP-98).

use crate::message::message;

message! {
    /// A WriteTxnMarkers request.
    WriteTxnMarkersRequest (WriteTxnMarkers) {
        /// The markers, one for each transaction.
        markers: Vec<WritableTxnMarker> [1..],
    }

    /// The marker of one transaction.
    WritableTxnMarker {
        /// The producer id.
        producer_id: i64 [1..],
        /// The producer epoch.
        producer_epoch: i16 [1..],
        /// True to commit, false to abort.
        transaction_result: bool [1..],
        /// The partitions in the transaction, by topic.
        topics: Vec<WritableTxnMarkerTopic> [1..],
        /// The transaction coordinator's epoch, which is the leader epoch of the
        /// `__transaction_state` partition that it manages. A partition uses it to reject markers
        /// from a deposed coordinator.
        coordinator_epoch: i32 [1..],
        /// The `transaction.version` feature level that the transaction used (KIP-1228). It
        /// defaults to 0 in request versions that lack this field.
        transaction_version: i8 [2..],
    }

    /// One topic.
    WritableTxnMarkerTopic {
        /// The topic name.
        name: String [1..],
        /// The partition indexes.
        partition_indexes: Vec<i32> [1..],
    }

    /// A WriteTxnMarkers response.
    WriteTxnMarkersResponse (WriteTxnMarkers) {
        /// The results for each transaction.
        markers: Vec<WritableTxnMarkerResult> [1..],
    }

    /// The result for one transaction.
    WritableTxnMarkerResult {
        /// The producer id.
        producer_id: i64 [1..],
        /// The results for each topic.
        topics: Vec<WritableTxnMarkerTopicResult> [1..],
    }

    /// The result for one topic.
    WritableTxnMarkerTopicResult {
        /// The topic name.
        name: String [1..],
        /// The results for each partition.
        partitions: Vec<WritableTxnMarkerPartitionResult> [1..],
    }

    /// The result for one partition.
    WritableTxnMarkerPartitionResult {
        /// The partition index.
        partition_index: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [1..],
    }
}
