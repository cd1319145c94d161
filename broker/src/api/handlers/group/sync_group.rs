//! SyncGroup (API 14): returns a member's assignment. The response is sent once the assignment that
//! the group leader computed is committed.

use kuorum_coordinator::{Outcome, Response, Sync};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::named_group;
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// From this version on, the request must include the protocol type and name.
const PROTOCOL_REQUIRED_SINCE: i16 = 5;

/// Returns the member's assignment.
pub async fn sync_group(
    cx: &Context,
    request: SyncGroupRequest,
    version: i16,
) -> SyncGroupResponse {
    let says_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    let outcome = match version >= PROTOCOL_REQUIRED_SINCE && !says_protocol {
        true => Err(ErrorCode::InconsistentGroupProtocol),
        false => ask(cx, request).await,
    };
    let error = match outcome {
        Ok(Response::Synced(synced)) => {
            return SyncGroupResponse {
                protocol_type: synced.protocol_type,
                protocol_name: synced.protocol,
                assignment: synced.assignment,
                ..SyncGroupResponse::default()
            };
        }
        Ok(_) => ErrorCode::UnknownServerError,
        // Java's consumer cannot handle COORDINATOR_LOAD_IN_PROGRESS here. REBALANCE_IN_PROGRESS
        // makes it rejoin, and JoinGroup then reports that the coordinator is loading.
        Err(ErrorCode::CoordinatorLoadInProgress) => ErrorCode::RebalanceInProgress,
        Err(error) => error,
    };
    SyncGroupResponse {
        error_code: error.code(),
        ..SyncGroupResponse::default()
    }
}

async fn ask(cx: &Context, request: SyncGroupRequest) -> Outcome {
    let group = request.group_id;
    let access = named_group(cx, Operation::Read, &group)?;
    let assignments = request.assignments.into_iter();
    let sync = Sync {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments
            .map(|assigned| (assigned.member_id, assigned.assignment))
            .collect(),
    };
    access
        .request(None, |shard, token, now, fx| {
            shard.sync(&group, sync, token, now, fx);
        })
        .await
}
