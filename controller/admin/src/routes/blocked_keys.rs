//! `POST /groups/{group}/retry` and `/skip`: resolves the blocked keys of an ordered share group.
//!
//! Invariant: all affected topics are authorized before any partition is changed.

use axum::Extension;
use axum::extract::State;
use futures_util::{StreamExt, stream};
use kuorum_admin_api::{GroupPartition, KeysUnblocked, UnblockKeys, UnblockedPartition};
use kuorum_metadata::acl::{Operation, Resource};
use kuorum_metadata::rpc::internal::UnblockAction;
use kuorum_protocol::error_code::ErrorCode;

use super::groups;
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, Path};
use crate::http::problem::ApiError;

/// Maximum number of partitions that are changed at once.
const CONCURRENCY: usize = 32;

/// Delivers the records that block keys of a share group again, with a delivery count of zero.
/// Members may be running. The caller also needs READ on each topic.
#[utoipa::path(post, operation_id = "retryBlockedKeys", tag = "groups", path = "/api/v1/groups/{group}/retry", params(("group" = String, Path)),
    request_body = UnblockKeys, responses((status = 200, body = KeysUnblocked, description = "With `all`, check each item's `error`")))]
pub(crate) async fn retry(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(group): Path<String>,
    Body(keys): Body<UnblockKeys>,
) -> Result<Json<KeysUnblocked>, ApiError> {
    let items = unblock(&admin, &access, &group, &keys, UnblockAction::Retry).await?;
    Ok(Json(KeysUnblocked { group, items }))
}

/// Gives up the records that block keys of a share group. If the group has a dead-letter topic, a
/// key continues once its letter is committed. The caller also needs READ on each topic.
#[utoipa::path(post, operation_id = "skipBlockedKeys", tag = "groups", path = "/api/v1/groups/{group}/skip", params(("group" = String, Path)),
    request_body = UnblockKeys, responses((status = 200, body = KeysUnblocked, description = "With `all`, check each item's `error`")))]
pub(crate) async fn skip(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(group): Path<String>,
    Body(keys): Body<UnblockKeys>,
) -> Result<Json<KeysUnblocked>, ApiError> {
    let items = unblock(&admin, &access, &group, &keys, UnblockAction::Skip).await?;
    Ok(Json(KeysUnblocked { group, items }))
}

async fn unblock(
    admin: &Admin,
    access: &Access,
    group: &str,
    keys: &UnblockKeys,
    action: UnblockAction,
) -> Result<Vec<UnblockedPartition>, ApiError> {
    check(keys).map_err(|detail| ApiError::kafka(ErrorCode::InvalidRequest, detail))?;
    if let Some(topic) = &keys.topic {
        access.require(Operation::Read, Resource::topic(topic))?;
    }
    let detail = groups::describe(admin, group).await?;
    let (image, client) = (admin.quorum.image(), &admin.broker_client);
    if detail.group.share.is_none() {
        let detail = format!("group {group:?} is not a share group, so it has no blocked keys");
        return Err(ApiError::kafka(ErrorCode::InvalidRequest, detail));
    }
    let partitions = select(keys, detail.partitions)?;
    let cluster_id = &admin.quorum.identity().cluster_id;
    let mut calls = Vec::new();
    for at in &partitions {
        if keys.topic.is_none() {
            let topic = Resource::topic(&at.topic);
            access.require_as(Operation::Read, topic, "every topic with blocked keys")?;
        }
        calls.push(client.unblock_keys(&image, cluster_id, group, at, keys.offset, action));
    }
    let results: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    if let ([Ok(0)], Some(offset)) = (&results[..], keys.offset) {
        let detail = format!("the record at offset {offset} does not block a key");
        return Err(ApiError::kafka(ErrorCode::ResourceNotFound, detail).in_field("/offset"));
    }
    if let Some(Err(error)) = results
        .first()
        .filter(|_| results.iter().all(Result::is_err))
    {
        return Err(error.clone().into());
    }
    let items = partitions
        .iter()
        .zip(results)
        .map(|(at, result)| UnblockedPartition {
            topic: at.topic.clone(),
            partition: at.partition,
            records: result.as_ref().ok().copied(),
            error: result.err().map(|error| error.message),
        });
    Ok(items.collect())
}

fn check(keys: &UnblockKeys) -> Result<(), &'static str> {
    match (keys.all, &keys.topic, keys.partition, keys.offset) {
        (true, .., Some(_)) => Err("all and offset exclude each other"),
        (true, None, Some(_), _) => Err("partition requires topic"),
        (true, ..) | (false, Some(_), Some(_), Some(_)) => Ok(()),
        (false, ..) => Err("name a record by topic, partition and offset, or set all"),
    }
}

/// Returns the partitions whose leaders must be asked, including those whose state is unknown.
fn select(
    keys: &UnblockKeys,
    mut partitions: Vec<GroupPartition>,
) -> Result<Vec<GroupPartition>, ApiError> {
    if let Some(topic) = &keys.topic {
        partitions
            .retain(|at| at.topic == *topic && keys.partition.is_none_or(|it| it == at.partition));
        if partitions.is_empty() {
            let partition = keys.partition.map(|it| format!("partition {it} of "));
            let partition = partition.unwrap_or_default();
            let detail = format!("the group does not read {partition}topic {topic:?}");
            return Err(ApiError::kafka(ErrorCode::UnknownTopicOrPartition, detail));
        }
    }
    if keys.all {
        partitions.retain(|at| at.share.as_ref().is_none_or(|it| it.blocked_keys > 0));
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::ShareProgress;

    use super::*;

    #[test]
    fn a_request_names_one_record_or_asks_for_all() {
        let partitions = [("a", 0, Some(1)), ("a", 1, Some(0)), ("b", 0, None)];
        let partitions = partitions.map(|(topic, partition, blocked)| GroupPartition {
            topic: topic.to_owned(),
            partition,
            share: blocked.map(|blocked_keys| ShareProgress {
                blocked_keys,
                ..ShareProgress::default()
            }),
            ..GroupPartition::default()
        });
        for (body, expected) in [
            (r#""all": true"#, Some("a0b0")),
            (r#""all": true, "topic": "a""#, Some("a0")),
            (r#""all": true, "topic": "a", "partition": 1"#, Some("")),
            (r#""topic": "a", "partition": 1, "offset": 7"#, Some("a1")),
            ("", None),
            (r#""topic": "a", "partition": 0"#, None),
            (r#""all": true, "partition": 0"#, None),
            (r#""all": true, "offset": 7"#, None),
            (r#""all": true, "topic": "c""#, None),
        ] {
            let keys: UnblockKeys = serde_json::from_str(&format!("{{{body}}}")).unwrap();
            let selected = check(&keys)
                .ok()
                .and(select(&keys, partitions.to_vec()).ok());
            let name = |at: &GroupPartition| format!("{}{}", at.topic, at.partition);
            let names = selected.map(|it| String::from_iter(it.iter().map(name)));
            assert_eq!(names.as_deref(), expected, "{body}");
        }
    }
}
