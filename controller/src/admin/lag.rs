//! `GET /lag`: all consumer groups in one response, starting with those that are furthest behind.

use std::cmp::Reverse;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{Group, GroupLags, LagQuery};
use kuorum_metadata::acl::{Operation, Resource, ResourceType};

use super::Admin;
use super::access::Access;
use super::context::Json;
use super::extract::Query;

/// Lists all consumer groups, furthest behind first. Groups are sorted by the age of their oldest
/// unread record, and then by their number of unread records. Each coordinator is queried once per
/// 1,000 of its groups.
#[utoipa::path(get, operation_id = "listLag", tag = "groups", path = "/api/v1/lag", params(LagQuery),
    responses((status = 200, body = GroupLags)))]
pub(super) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<LagQuery>,
) -> Json<GroupLags> {
    let image = admin.quorum.image();
    let all = admin.broker_client.all_groups(&image).await;
    let filtered = !access.allows(Operation::Describe, Resource::CLUSTER)
        && access.filters(Operation::Describe, ResourceType::Group);
    let is_visible = |group: &Group| {
        !filtered || access.allows(Operation::Describe, Resource::group(&group.name))
    };
    let mut items: Vec<Group> = all.items.into_values().filter(is_visible).collect();
    items.sort_by_key(|group| Reverse((group.lag_ms.unwrap_or(0), group.lag)));
    let total = items.len();
    items.truncate(query.limit.unwrap_or(total));
    Json(GroupLags {
        items,
        total,
        unreachable_brokers: all.unreachable.iter().map(|broker| broker.0).collect(),
        missing_partitions: all.missing.into_iter().collect(),
        filtered,
    })
}
