//! Metadata (3): returns the brokers, the topics and the partition leaders.

use bytes::Bytes;
use uuid::Uuid;

use crate::message::{Message, message};
use crate::wire::{Decoder, WireError};

/// The number of extra bytes that librdkafka (2.16 and earlier) leaves at the end of a Metadata
/// request for all topics. In flexible versions it writes the null topic array as four bytes
/// instead of one. Kafka ignores all trailing bytes; Kuorum ignores only these three.
const LIBRDKAFKA_LEFTOVER: usize = 3;

/// Decodes a Metadata request. Trailing bytes are an error, except for the three extra bytes that
/// librdkafka sends when it requests all topics.
pub fn decode_request(version: i16, body: Bytes) -> Result<MetadataRequest, WireError> {
    let mut input = Decoder::new(body);
    let request = MetadataRequest::decode(version, &mut input)?;
    match input.finish() {
        Err(WireError::TrailingBytes(LIBRDKAFKA_LEFTOVER))
            if version >= 9 && request.topics.is_none() =>
        {
            Ok(request)
        }
        end => end.map(|()| request),
    }
}

/// The value of an `authorized_operations` field when the client did not ask for its authorized
/// operations.
pub const AUTHORIZED_OPERATIONS_OMITTED: i32 = i32::MIN;

/// An older name for [`AUTHORIZED_OPERATIONS_OMITTED`], kept because released client code uses it.
pub const OPERATIONS_NOT_ASKED: i32 = AUTHORIZED_OPERATIONS_OMITTED;

message! {
    /// A Metadata request.
    MetadataRequest (Metadata) {
        /// The topics to describe. In version 0, an empty list means all topics. In later versions,
        /// null means all topics and an empty list means none.
        topics: Option<Vec<MetadataRequestTopic>> [0..] null [1..],
        /// Whether missing topics may be created automatically.
        allow_auto_topic_creation: bool [4..] = true,
        /// Whether to include the client's authorized operations on the cluster (KIP-430).
        include_cluster_authorized_operations: bool [8..=10],
        /// Whether to include the client's authorized operations on each topic.
        include_topic_authorized_operations: bool [8..],
    }

    /// One requested topic, by name or by id.
    MetadataRequestTopic {
        /// The topic id; zero to look up by name (KIP-516).
        topic_id: Uuid [10..],
        /// The topic name; null to look up by id.
        name: Option<String> [0..] null [10..],
    }

    /// A Metadata response.
    MetadataResponse (Metadata) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [3..],
        /// The live brokers, each with its host and port for the listener on which the request
        /// arrived.
        brokers: Vec<MetadataResponseBroker> [0..],
        /// The cluster's id.
        cluster_id: Option<String> [2..],
        /// The id that clients should treat as the controller's. It names a broker, which accepts
        /// admin requests on behalf of the controller.
        controller_id: i32 [1..] = -1,
        /// The topics.
        topics: Vec<MetadataResponseTopic> [0..],
        /// The client's authorized operations on the cluster, as a bit set.
        cluster_authorized_operations: i32 [8..=10] = AUTHORIZED_OPERATIONS_OMITTED,
        /// The top-level error code, or 0 (KIP-1102).
        error_code: i16 [13..],
    }

    /// One broker.
    MetadataResponseBroker {
        /// The broker id.
        node_id: i32 [0..],
        /// The broker's advertised host.
        host: String [0..],
        /// The broker's port.
        port: i32 [0..],
        /// The broker's rack.
        rack: Option<String> [1..],
    }

    /// One topic.
    MetadataResponseTopic {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The topic name; null if the request named the topic only by its id, and no topic has
        /// that id.
        name: Option<String> [0..] null [12..],
        /// The topic id.
        topic_id: Uuid [10..],
        /// Whether the topic is internal.
        is_internal: bool [1..],
        /// The topic's partitions.
        partitions: Vec<MetadataResponsePartition> [0..],
        /// The client's authorized operations on the topic, as a bit set.
        topic_authorized_operations: i32 [8..] = AUTHORIZED_OPERATIONS_OMITTED,
    }

    /// One partition.
    MetadataResponsePartition {
        /// The error code, or 0.
        error_code: i16 [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The leader's broker id, or −1.
        leader_id: i32 [0..],
        /// The leader epoch. It never decreases for a given topic id.
        leader_epoch: i32 [7..] = -1,
        /// The replicas, with the preferred leader first.
        replica_nodes: Vec<i32> [0..],
        /// The in-sync replicas.
        isr_nodes: Vec<i32> [0..],
        /// The offline replicas.
        offline_replicas: Vec<i32> [5..],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_topics_may_be_asked_for_with_a_count_of_four_bytes() {
        // Each row is the request version, the request body, and whether decoding should succeed.
        let rows: [(i16, &'static [u8], bool); 5] = [
            (13, &[0, 1, 0, 0], true),
            (13, &[0, 0, 0, 0, 1, 0, 0], true),
            (13, &[0, 0, 0, 0, 1, 0], false),
            (13, &[0, 0, 0, 0, 1, 0, 0, 0], false),
            (13, &[1, 0, 0, 0, 1, 0, 0], false),
        ];
        for (version, body, read) in rows {
            let request = decode_request(version, Bytes::from_static(body));
            assert_eq!(
                request.is_ok(),
                read,
                "version {version}, {body:?}: {request:?}"
            );
        }
    }
}
