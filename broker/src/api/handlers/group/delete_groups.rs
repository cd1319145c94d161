//! DeleteGroups (API 42): deletes groups that have no members.

use std::collections::HashSet;

use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::delete_groups::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
};

use super::{COMMIT_TIMEOUT, code};
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// Deletes each group that can be deleted.
pub async fn delete_groups(
    cx: &Context,
    request: DeleteGroupsRequest,
    _version: i16,
) -> DeleteGroupsResponse {
    let mut seen = HashSet::new();
    let mut groups = request.groups_names;
    groups.retain(|group| seen.insert(group.clone()));
    let deletions = groups.into_iter().map(|group| async move {
        let deleted = delete(cx, &group).await;
        DeletableGroupResult {
            error_code: code(&deleted),
            error_message: None,
            group_id: group,
        }
    });
    DeleteGroupsResponse {
        results: futures_util::future::join_all(deletions).await,
        ..DeleteGroupsResponse::default()
    }
}

async fn delete(cx: &Context, group: &str) -> Result<(), ErrorCode> {
    let access = cx.group(Operation::Delete, group)?;
    if access.act(|shard, _, _| shard.share_group(group).is_some())? {
        return access.share_groups().delete(group).await;
    }
    let deleted = access.request(Some(COMMIT_TIMEOUT), |shard, token, _, fx| {
        shard.delete(group, token, fx);
    });
    deleted.await.map(drop)
}
