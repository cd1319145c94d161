//! OffsetDelete (API 47): deletes a group's offsets for topics that it does not subscribe to.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

use super::{COMMIT_TIMEOUT, allowed_in_named, code};
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// Deletes committed offsets.
pub async fn offset_delete(
    cx: &Context,
    request: OffsetDeleteRequest,
    _version: i16,
) -> OffsetDeleteResponse {
    let group = request.group_id;
    let image = cx.metadata.image();
    let is_there = |topic: &str, index| {
        let topic = image.topic(topic);
        topic.is_some_and(|topic| topic.partition(index).is_some())
    };
    let which: Vec<(String, i32)> = request
        .topics
        .iter()
        .flat_map(|topic| {
            let indexes = topic.partitions.iter();
            indexes.map(|partition| (topic.name.clone(), partition.partition_index))
        })
        .filter(|(topic, index)| is_there(topic, *index))
        .collect();
    let mut results = Vec::new();
    let deleted = match allowed_in_named(cx, Operation::Delete, &group) {
        Err(error) => Err(error),
        Ok(()) => cx
            .coordinators
            .ask(&group, Some(COMMIT_TIMEOUT), |shard, token, _, fx| {
                results = shard
                    .delete_offsets(&group, &which, token, fx)
                    .unwrap_or_default();
            })
            .await
            .map(drop),
    };
    if let Err(error) = deleted {
        return OffsetDeleteResponse {
            error_code: error.code(),
            ..OffsetDeleteResponse::default()
        };
    }
    let mut results = results.iter();
    let mut next = || {
        results
            .next()
            .map_or(ErrorCode::UnknownServerError.code(), code)
    };
    let topics = request.topics.into_iter().map(|topic| {
        let indexes = topic.partitions.iter();
        let indexes = indexes.map(|partition| partition.partition_index);
        let partitions = indexes.map(|partition_index| OffsetDeleteResponsePartition {
            partition_index,
            error_code: match is_there(&topic.name, partition_index) {
                true => next(),
                false => ErrorCode::UnknownTopicOrPartition.code(),
            },
        });
        OffsetDeleteResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
        }
    });
    OffsetDeleteResponse {
        topics: topics.collect(),
        ..OffsetDeleteResponse::default()
    }
}
