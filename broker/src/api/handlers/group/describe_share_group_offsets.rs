//! DescribeShareGroupOffsets (API 90): share groups' start offsets and lag.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestTopic as RequestTopic,
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use kuorum_protocol::{ErrorCode, TopicId};

use super::{authorized_topic, code, share_group, share_message};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Context, GroupAccess};
use crate::coordinators::shares::groups::Position;

/// Describes the requested partitions of each group, or all in which it has state.
pub async fn describe_share_group_offsets(
    cx: &Context,
    request: DescribeShareGroupOffsetsRequest,
    _version: i16,
) -> DescribeShareGroupOffsetsResponse {
    let mut response = DescribeShareGroupOffsetsResponse::default();
    for group in request.groups {
        let described = describe(cx, &group.group_id, group.topics).await;
        response.groups.push(Group {
            group_id: group.group_id,
            error_code: code(&described),
            error_message: share_message(&described),
            topics: described.unwrap_or_default(),
        });
    }
    response
}

async fn describe(
    cx: &Context,
    group: &str,
    topics: Option<Vec<RequestTopic>>,
) -> Result<Vec<Topic>, ErrorCode> {
    let access = share_group(cx, Operation::Describe, group)?;
    let topics = topics.map_or_else(|| visible_topics(cx, &access), Ok)?;
    let image = cx.metadata.image();
    let (mut ids, mut wanted) = (Vec::new(), BTreeSet::new());
    for topic in &topics {
        let id = authorized_topic(cx, Operation::Describe, &topic.topic_name);
        if let Ok(id) = id {
            let partitions = topic.partitions.iter().map(|index| (id, *index));
            wanted.extend(partitions.filter(|it| image.partition(id, it.1).is_some()));
        }
        ids.push(id);
    }
    let wanted: Vec<(TopicId, i32)> = wanted.into_iter().collect();
    let positions = access.share_groups().positions(group, &wanted).await;
    let positions = BTreeMap::from_iter(wanted.into_iter().zip(positions));
    let unknown = Err(ErrorCode::UnknownTopicOrPartition);
    let topics = topics.into_iter().zip(ids).map(|(topic, id)| {
        let partitions = topic.partitions.into_iter().map(|index| {
            let found = id.and_then(|id| *positions.get(&(id, index)).unwrap_or(&unknown));
            to_response(index, found)
        });
        Topic {
            topic_name: topic.topic_name,
            topic_id: id.unwrap_or(TopicId::ZERO).0,
            partitions: partitions.collect(),
        }
    });
    Ok(topics.collect())
}

/// Returns the partitions in which the group has state, as far as the caller may describe them.
fn visible_topics(cx: &Context, access: &GroupAccess<'_>) -> Result<Vec<RequestTopic>, ErrorCode> {
    let image = cx.metadata.image();
    let initialized = access.share_groups().initialized(*access.id)?;
    let topics = initialized.into_iter().filter_map(|(id, partitions)| {
        let name = &image.topic_by_id(id)?.name;
        cx.may(Operation::Describe, Resource::topic(name))
            .then(|| RequestTopic {
                topic_name: name.clone(),
                partitions: partitions.into_iter().collect(),
            })
    });
    Ok(topics.collect())
}

fn to_response(partition_index: i32, found: Result<Position, ErrorCode>) -> Partition {
    let nothing = Partition {
        partition_index,
        start_offset: -1,
        ..Default::default()
    };
    match found {
        Ok(position) => Partition {
            start_offset: position.start_offset.0,
            leader_epoch: position.leader_epoch.0,
            lag: position.lag.unwrap_or(-1),
            ..nothing
        },
        Err(ErrorCode::UnknownTopicOrPartition) => nothing,
        // Kafka reports state that it cannot read as no offset, which looks like a new group.
        Err(error) => Partition {
            error_code: error.code(),
            error_message: share_message(&found),
            ..nothing
        },
    }
}
