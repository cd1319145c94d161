//! ListGroups (API 16): the groups that this broker coordinates. Clients ask every broker.

use kuorum_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Lists groups, by state and type if asked.
pub async fn list_groups(
    cx: &Context,
    request: ListGroupsRequest,
    _version: i16,
) -> ListGroupsResponse {
    let wanted = |filter: &[String], value: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    let mut groups = Vec::new();
    let listed = cx.coordinators.for_each(|shard| {
        let found = shard.list().filter(|group| {
            wanted(&request.states_filter, group.state.name())
                && wanted(&request.types_filter, group.kind.name())
                && cx.may(Operation::Describe, Resource::Group(&group.group))
        });
        groups.extend(found.map(|group| ListedGroup {
            group_id: group.group,
            protocol_type: group.protocol_type,
            group_state: group.state.name().to_owned(),
            group_type: group.kind.name().to_owned(),
        }));
    });
    ListGroupsResponse {
        error_code: super::code(&listed),
        groups,
        ..ListGroupsResponse::default()
    }
}
