//! Handlers for the consumer group APIs. They delegate to the shard that owns the group.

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

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::coordinators::groups::COMMIT_TIMEOUT;

/// Everything that may be done with a group: read, delete, describe, describe and alter configs.
const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// Checks that the client may perform `operation` on the group.
fn allowed(cx: &Context, operation: Operation, group: &str) -> Result<(), ErrorCode> {
    match cx.may(operation, Resource::Group(group)) {
        true => Ok(()),
        false => Err(ErrorCode::GroupAuthorizationFailed),
    }
}

/// Checks authorization, and also rejects an empty group id.
fn allowed_in_named(cx: &Context, operation: Operation, group: &str) -> Result<(), ErrorCode> {
    allowed(cx, operation, group)?;
    match group.is_empty() {
        true => Err(ErrorCode::InvalidGroupId),
        false => Ok(()),
    }
}

/// Why the group refuses a member of the other protocol, if it does. It is also logged, because
/// JoinGroup has no error message and librdkafka shows none.
fn explain_protocol_refusal(cx: &Context, group: &str) -> Option<String> {
    let obstacle = cx
        .coordinators
        .act(group, |shard, now, _| shard.migration_obstacle(group, now));
    let cause = obstacle.ok()??;
    warn!(group, %cause, "a group refuses a member of the other protocol");
    Some(format!(
        "Group {group} cannot change its protocol: {cause}."
    ))
}

/// 0, or the error's number.
fn code<R>(result: &Result<R, ErrorCode>) -> i16 {
    result.as_ref().err().map_or(0, |error| error.code())
}
