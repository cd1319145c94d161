//! OffsetDelete (API 47): deletes a group's offsets for topics that it does not subscribe to.

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
};

use super::{COMMIT_TIMEOUT, code, named_group};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Deletes committed offsets.
pub async fn offset_delete(
    cx: &Context,
    request: OffsetDeleteRequest,
    _version: i16,
) -> OffsetDeleteResponse {
    match delete(cx, request).await {
        Ok(topics) => OffsetDeleteResponse {
            topics,
            ..OffsetDeleteResponse::default()
        },
        Err(error) => OffsetDeleteResponse {
            error_code: error.code(),
            ..OffsetDeleteResponse::default()
        },
    }
}

async fn delete(
    cx: &Context,
    request: OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, ErrorCode> {
    let group = request.group_id;
    let access = named_group(cx, Operation::Delete, &group)?;
    let image = cx.metadata.image();
    let (mut topics, mut which) = (Vec::new(), Vec::new());
    for topic in request.topics {
        let allowed = cx.authorize(Operation::Read, Resource::topic(&topic.name));
        let mut partitions = Vec::new();
        for partition_index in topic.partitions.iter().map(|it| it.partition_index) {
            let checked = allowed.and_then(|_| {
                let known = image
                    .topic(&topic.name)
                    .and_then(|it| it.partition(partition_index));
                known.ok_or(ErrorCode::UnknownTopicOrPartition)
            });
            if checked.is_ok() {
                which.push((topic.name.clone(), partition_index));
            }
            partitions.push(OffsetDeleteResponsePartition {
                partition_index,
                error_code: code(&checked),
            });
        }
        topics.push(OffsetDeleteResponseTopic {
            name: topic.name,
            partitions,
        });
    }
    let mut results = Vec::new();
    access
        .request(Some(COMMIT_TIMEOUT), |shard, token, _, fx| {
            results = shard
                .delete_offsets(&group, &which, token, fx)
                .unwrap_or_default();
        })
        .await?;
    let mut results = results.iter();
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|it| it.error_code == ErrorCode::None.code()) {
        partition.error_code = results
            .next()
            .map_or(ErrorCode::UnknownServerError.code(), code);
    }
    Ok(topics)
}
