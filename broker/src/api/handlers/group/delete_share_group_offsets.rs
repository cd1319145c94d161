//! DeleteShareGroupOffsets (API 92): deletes the state that an empty share group has in some topics.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic as Topic,
};
use kuorum_protocol::{ErrorCode, TopicId};

use super::{authorized_topic, code, named_share_group, share_message};
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// Deletes the state in each topic that the caller may read.
pub async fn delete_share_group_offsets(
    cx: &Context,
    request: DeleteShareGroupOffsetsRequest,
    _version: i16,
) -> DeleteShareGroupOffsetsResponse {
    let deleted = delete(cx, &request).await;
    DeleteShareGroupOffsetsResponse {
        error_code: code(&deleted),
        error_message: share_message(&deleted),
        responses: deleted.unwrap_or_default(),
        ..Default::default()
    }
}

async fn delete(
    cx: &Context,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<Topic>, ErrorCode> {
    let group = &request.group_id;
    let access = named_share_group(cx, Operation::Delete, group)?;
    let ids = Vec::from_iter(
        request
            .topics
            .iter()
            .map(|it| authorized_topic(cx, Operation::Read, &it.topic_name)),
    );
    let distinct = Vec::from_iter(BTreeSet::from_iter(ids.iter().flatten().copied()));
    let results = access
        .share_groups()
        .delete_offsets(group, &distinct)
        .await?;
    let results = BTreeMap::from_iter(distinct.into_iter().zip(results));
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let result = id.and_then(|id| results[&id].map(|()| id));
        Topic {
            topic_name: topic.topic_name.clone(),
            topic_id: result.unwrap_or(TopicId::ZERO).0,
            error_code: code(&result),
            error_message: match result {
                Err(ErrorCode::UnknownTopicOrPartition) => {
                    Some("The group has no offsets in this topic.".to_owned())
                }
                _ => share_message(&result),
            },
        }
    });
    Ok(topics.collect())
}
