//! ListGroups (API 16): the groups that this broker coordinates. Clients ask every broker.

use kuorum_protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

use crate::api::context::Context;

/// Lists the groups, applying the request's filters for state and type.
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
    let listed = cx.for_each_group(|group| {
        if wanted(&request.states_filter, group.state.name())
            && wanted(&request.types_filter, group.kind.name())
        {
            groups.push(ListedGroup {
                group_id: group.group,
                protocol_type: group.protocol_type,
                group_state: group.state.name().to_owned(),
                group_type: group.kind.name().to_owned(),
            });
        }
    });
    ListGroupsResponse {
        error_code: super::code(&listed),
        groups,
        ..ListGroupsResponse::default()
    }
}
