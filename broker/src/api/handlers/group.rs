//! Handlers for the consumer group APIs. They delegate to the coordinator shard (the state machine
//! of one `__consumer_offsets` partition) that owns the group.

pub mod consumer_group_describe;
pub mod consumer_group_heartbeat;
pub mod delete_groups;
pub mod describe_groups;
pub mod find_coordinator;
pub mod heartbeat;
pub mod join_group;
pub mod leave_group;
pub mod list_groups;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod sync_group;
#[cfg(test)]
mod tests;
pub mod txn_offset_commit;

use kuorum_protocol::error_code::ErrorCode;
use tracing::warn;

use crate::api::authorizer::Operation;
use crate::api::context::{Context, GroupAccess};
use crate::coordinators::groups::COMMIT_TIMEOUT;

/// Checks authorization, and also rejects an empty group id.
fn named_group<'a>(
    cx: &'a Context,
    operation: Operation,
    id: &'a str,
) -> Result<GroupAccess<'a>, ErrorCode> {
    let access = cx.group(operation, id)?;
    match id.is_empty() {
        true => Err(ErrorCode::InvalidGroupId),
        false => Ok(access),
    }
}

/// If the group refuses members that use the other group protocol (classic or KIP-848), returns the
/// reason. The reason is also logged, because a JoinGroup response has no field for an error
/// message, and librdkafka does not display error messages.
fn explain_protocol_refusal(access: &GroupAccess<'_>) -> Option<String> {
    let group = *access.id;
    let obstacle = access.act(|shard, now, _| shard.migration_obstacle(group, now));
    let cause = obstacle.ok()??;
    warn!(group, %cause, "a group refuses a member of the other protocol");
    Some(format!(
        "Group {group} cannot change its protocol: {cause}."
    ))
}

/// Returns the result's error code, or 0 on success.
fn code<R>(result: &Result<R, ErrorCode>) -> i16 {
    result.as_ref().err().map_or(0, |error| error.code())
}
