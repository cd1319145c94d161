//! DescribeProducers (API 61, KIP-664): a partition's active producers and open transactions. Any
//! replica serves it, so that `kafka-transactions` can examine one broker.

use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use kuorum_protocol::{Offset, PartitionIndex, ProducerId, Sequence};
use kuorum_storage::producer_state::Producer;

use super::leaders;
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::api::handlers::cluster::view::is_valid_topic_name;

/// Returns the producer state of each requested partition.
pub async fn describe_producers(
    cx: &Context,
    request: DescribeProducersRequest,
    _version: i16,
) -> DescribeProducersResponse {
    let image = cx.metadata.image();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter();
        let partitions = partitions.map(|index| match one(cx, &image, &topic.name, *index) {
            Ok(active_producers) => PartitionResponse {
                partition_index: *index,
                active_producers,
                ..PartitionResponse::default()
            },
            Err(error) => PartitionResponse {
                partition_index: *index,
                error_code: error.code(),
                ..PartitionResponse::default()
            },
        });
        TopicResponse {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    DescribeProducersResponse {
        topics: topics.collect(),
        ..DescribeProducersResponse::default()
    }
}

fn one(
    cx: &Context,
    image: &MetadataImage,
    topic: &str,
    index: PartitionIndex,
) -> Result<Vec<ProducerState>, ErrorCode> {
    if !is_valid_topic_name(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let topic = leaders::topic(cx, Operation::Read, image, topic)?;
    let hosted = leaders::replica(cx, topic, index)?;
    hosted.with(|partition, _| {
        let producers = partition.replica_producers();
        let producers = producers.map_err(|error| ErrorCode::from(&error))?;
        Ok(producers.iter().map(described).collect())
    })
}

fn described((id, producer): (ProducerId, &Producer)) -> ProducerState {
    let last = producer.last_sequence().unwrap_or(Sequence::NONE);
    let open = producer.open_transaction.unwrap_or(Offset::UNKNOWN);
    ProducerState {
        producer_id: id.0,
        producer_epoch: producer.epoch.0.into(),
        last_sequence: last.0,
        last_timestamp: producer.last_timestamp.0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: open.0,
    }
}
