//! Heartbeat (API 12): renews a member's session and tells it whether to rejoin.

use kuorum_coordinator::Committer;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use super::{code, named_group};
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// Handles a classic member's heartbeat.
pub async fn heartbeat(
    cx: &Context,
    request: HeartbeatRequest,
    _version: i16,
) -> HeartbeatResponse {
    let group = request.group_id;
    let who = Committer {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
        connection: cx.connection,
        classic_only: true,
    };
    let beat = named_group(cx, Operation::Read, &group).and_then(|access| {
        let beat = |shard: &mut kuorum_coordinator::Shard<_>, now, _: &mut _| {
            shard.heartbeat(&group, &who, now)
        };
        match access.act(beat) {
            Ok(result) => result,
            // Report success while the coordinator is still loading its groups from
            // `__consumer_offsets`. The member's session timeout starts afresh once they are
            // loaded.
            Err(ErrorCode::CoordinatorLoadInProgress) => Ok(()),
            Err(error) => Err(error),
        }
    });
    HeartbeatResponse {
        error_code: code(&beat),
        ..HeartbeatResponse::default()
    }
}
