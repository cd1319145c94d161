//! AlterShareGroupOffsets (API 91): sets the start offsets of a share group that has no members.

use std::collections::BTreeMap;

use kuorum_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterShareGroupOffsetsResponsePartition as Partition,
    AlterShareGroupOffsetsResponseTopic as Topic,
};
use kuorum_protocol::{ErrorCode, Offset, TopicId};

use super::{authorized_topic, code, named_share_group, share_message};
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// Sets each offset. If a partition is named twice, its last offset counts.
pub async fn alter_share_group_offsets(
    cx: &Context,
    request: AlterShareGroupOffsetsRequest,
    _version: i16,
) -> AlterShareGroupOffsetsResponse {
    let altered = alter(cx, &request).await;
    AlterShareGroupOffsetsResponse {
        error_code: code(&altered),
        error_message: share_message(&altered),
        responses: altered.unwrap_or_default(),
        ..Default::default()
    }
}

async fn alter(
    cx: &Context,
    request: &AlterShareGroupOffsetsRequest,
) -> Result<Vec<Topic>, ErrorCode> {
    let group = &request.group_id;
    let access = named_share_group(cx, Operation::Read, group)?;
    let image = cx.metadata.image();
    let (mut ids, mut wanted) = (Vec::new(), BTreeMap::new());
    for topic in &request.topics {
        let id = authorized_topic(cx, Operation::Read, &topic.topic_name);
        for it in &topic.partitions {
            if let Ok(id) = id
                && image.partition(id, it.partition_index).is_some()
            {
                wanted.insert((id, it.partition_index), Offset(it.start_offset));
            }
        }
        ids.push(id);
    }
    let starts = Vec::from_iter(wanted.iter().map(|(key, start)| (key.0, key.1, *start)));
    let results = access.share_groups().reset_offsets(group, &starts).await?;
    let results = BTreeMap::from_iter(wanted.into_keys().zip(results));
    let unknown = Err(ErrorCode::UnknownTopicOrPartition);
    let topics = request.topics.iter().zip(ids).map(|(topic, id)| {
        let partitions = topic.partitions.iter().map(|it| {
            let result =
                id.and_then(|id| *results.get(&(id, it.partition_index)).unwrap_or(&unknown));
            Partition {
                partition_index: it.partition_index,
                error_code: code(&result),
                error_message: share_message(&result),
            }
        });
        Topic {
            topic_name: topic.topic_name.clone(),
            topic_id: id.unwrap_or(TopicId::ZERO).0,
            partitions: partitions.collect(),
        }
    });
    Ok(topics.collect())
}
