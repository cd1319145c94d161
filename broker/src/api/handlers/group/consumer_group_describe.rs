//! ConsumerGroupDescribe (API 69): a KIP-848 group's members, with their current and target
//! assignments.

use kuorum_coordinator::{ConsumerDescription, ConsumerMember, Partitions};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::consumer_group_describe::{
    Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
    Member, TopicPartitions,
};

use super::named_group;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// The types of members (KIP-1099).
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

/// Describes each requested KIP-848 group. A classic group gets an error, after which clients ask
/// again with DescribeGroups.
pub async fn consumer_group_describe(
    cx: &Context,
    request: ConsumerGroupDescribeRequest,
    _version: i16,
) -> ConsumerGroupDescribeResponse {
    let image = cx.metadata.image();
    let asked = request.include_authorized_operations;
    let groups = request.group_ids.into_iter().map(|group| {
        let found = named_group(cx, Operation::Describe, &group)
            .and_then(|access| access.act(|shard, _, _| shard.describe_consumer(&group)));
        let mut described = match found {
            Ok(Some(found)) => check_topics(cx, describe(&image, found)),
            Ok(None) => DescribedGroup {
                error_code: ErrorCode::GroupIdNotFound.code(),
                error_message: Some(format!("Group {group} is not a consumer group.")),
                ..DescribedGroup::default()
            },
            Err(error) => DescribedGroup {
                error_code: error.code(),
                ..DescribedGroup::default()
            },
        };
        if asked && described.error_code == ErrorCode::None.code() {
            described.authorized_operations = cx.authorized_operations(Resource::group(&group));
        }
        described.group_id = group;
        described
    });
    ConsumerGroupDescribeResponse {
        groups: groups.collect(),
        ..ConsumerGroupDescribeResponse::default()
    }
}

/// Returns the group's description unchanged if the caller may describe every topic that is
/// assigned to its members. Otherwise returns an authorization error in its place.
fn check_topics(cx: &Context, group: DescribedGroup) -> DescribedGroup {
    let members = group.members.iter();
    let checked = members
        .flat_map(|member| [&member.assignment, &member.target_assignment])
        .flat_map(|assignment| &assignment.topic_partitions)
        .try_for_each(|topic| {
            cx.authorize(Operation::Describe, Resource::topic(&topic.topic_name))
                .map(drop)
        });
    match checked {
        Ok(()) => group,
        Err(error) => DescribedGroup {
            error_code: error.code(),
            error_message: Some(
                "The group has topics that the client may not describe.".to_owned(),
            ),
            ..DescribedGroup::default()
        },
    }
}

fn describe(image: &MetadataImage, group: ConsumerDescription) -> DescribedGroup {
    let members = group.members.into_iter();
    DescribedGroup {
        group_state: group.state.name().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: group.assignor.name().to_owned(),
        members: members
            .map(|member| describe_member(image, member))
            .collect(),
        ..DescribedGroup::default()
    }
}

fn describe_member(image: &MetadataImage, member: ConsumerMember) -> Member {
    Member {
        member_id: member.member_id,
        instance_id: member.value.instance_id,
        rack_id: member.value.rack_id,
        member_epoch: member.epoch,
        client_id: member.value.client_id,
        client_host: member.value.client_host,
        subscribed_topic_names: member.value.topics.into_iter().collect(),
        subscribed_topic_regex: Some(member.value.expression.unwrap_or_default()),
        assignment: named(image, member.assigned),
        target_assignment: named(image, member.target),
        member_type: member.value.classic.map_or(CONSUMER, |_| CLASSIC),
    }
}

/// Adds topic names to an assignment, omitting deleted topics.
pub(super) fn named(image: &MetadataImage, partitions: Partitions) -> Assignment {
    let topics = partitions.into_iter().filter_map(|(id, partitions)| {
        Some(TopicPartitions {
            topic_id: id.0,
            topic_name: image.topic_by_id(id)?.name.clone(),
            partitions: partitions.into_iter().collect(),
        })
    });
    Assignment {
        topic_partitions: topics.collect(),
    }
}
