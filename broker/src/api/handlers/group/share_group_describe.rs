//! ShareGroupDescribe (API 77): a share group's members and their assignments.

use kuorum_coordinator::group::share::{ShareGroup, assignor};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::share_group_describe::{
    DescribedGroup, Member, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::consumer_group_describe::named;
use super::{code, named_share_group, share_message};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Describes each group, if the caller may describe every topic that is assigned in it.
pub async fn share_group_describe(
    cx: &Context,
    request: ShareGroupDescribeRequest,
    _version: i16,
) -> ShareGroupDescribeResponse {
    let groups = request.group_ids.into_iter().map(|group_id| {
        let mut found = find(cx, &group_id);
        if request.include_authorized_operations
            && let Ok(group) = &mut found
        {
            group.authorized_operations = cx.authorized_operations(Resource::group(&group_id));
        }
        DescribedGroup {
            error_code: code(&found),
            error_message: share_message(&found),
            group_id,
            ..found.unwrap_or_default()
        }
    });
    ShareGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    }
}

fn find(cx: &Context, id: &str) -> Result<DescribedGroup, ErrorCode> {
    let image = cx.metadata.image();
    let access = named_share_group(cx, Operation::Describe, id)?;
    let found = access.act(|shard, _, _| Some(describe(&image, shard.share_group(id)?)))?;
    let group = found.ok_or(ErrorCode::GroupIdNotFound)?;
    for topic in group
        .members
        .iter()
        .flat_map(|it| &it.assignment.topic_partitions)
    {
        cx.authorize(Operation::Describe, Resource::topic(&topic.topic_name))
            .map(drop)?;
    }
    Ok(group)
}

fn describe(image: &MetadataImage, group: &ShareGroup) -> DescribedGroup {
    let members = group.members().map(|(id, value, current)| Member {
        member_id: id.to_owned(),
        rack_id: value.rack_id.clone(),
        member_epoch: current.epoch,
        client_id: value.client_id.clone(),
        client_host: value.client_host.clone(),
        subscribed_topic_names: value.topics.iter().cloned().collect(),
        assignment: named(image, current.assigned.clone()),
    });
    DescribedGroup {
        group_state: group.state().name().to_owned(),
        group_epoch: group.epoch(),
        assignment_epoch: group.assignment_epoch(),
        assignor_name: assignor::NAME.to_owned(),
        members: members.collect(),
        ..Default::default()
    }
}
