//! DescribeGroups (API 15): returns a group's members and their assignments.

use kuorum_coordinator::GroupDescription;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_groups::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// From this version on, an unknown group is an error. Earlier versions report it as `Dead`.
const NOT_FOUND_ERROR_SINCE: i16 = 6;

/// Describes each group.
pub async fn describe_groups(
    cx: &Context,
    request: DescribeGroupsRequest,
    version: i16,
) -> DescribeGroupsResponse {
    let asked = request.include_authorized_operations;
    let groups = request.groups.into_iter().map(|group| {
        let found = cx
            .group(Operation::Describe, &group)
            .and_then(|access| access.act(|shard, _, _| shard.describe(&group)));
        let mut described = match found {
            Ok(Some(found)) => describe(found),
            Ok(None) if version >= NOT_FOUND_ERROR_SINCE => DescribedGroup {
                error_code: ErrorCode::GroupIdNotFound.code(),
                error_message: Some(format!("Group {group} not found.")),
                group_state: "Dead".to_owned(),
                ..DescribedGroup::default()
            },
            Ok(None) => DescribedGroup {
                group_state: "Dead".to_owned(),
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
    DescribeGroupsResponse {
        groups: groups.collect(),
        ..DescribeGroupsResponse::default()
    }
}

fn describe(group: GroupDescription) -> DescribedGroup {
    let members = group.members.into_iter();
    DescribedGroup {
        group_state: group.state.name().to_owned(),
        protocol_type: group.protocol_type,
        protocol_data: group.protocol,
        members: members
            .map(|member| DescribedGroupMember {
                member_id: member.member_id,
                group_instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                member_metadata: member.metadata,
                member_assignment: member.last_assignment,
            })
            .collect(),
        ..DescribedGroup::default()
    }
}
