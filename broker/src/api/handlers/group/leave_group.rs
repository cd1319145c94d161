//! LeaveGroup (API 13): members leave, or an operator removes them.

use kuorum_coordinator::Leaving;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberResponse,
};

use super::named_group;
use crate::api::authorizer::Operation;
use crate::api::context::Context;

/// From this version on, a request may name several members.
const BATCHED_SINCE: i16 = 3;

/// Removes members.
pub async fn leave_group(
    cx: &Context,
    request: LeaveGroupRequest,
    version: i16,
) -> LeaveGroupResponse {
    let leaving: Vec<_> = match version < BATCHED_SINCE {
        true => vec![Leaving {
            member_id: request.member_id,
            instance_id: None,
        }],
        false => request
            .members
            .into_iter()
            .map(|member| Leaving {
                member_id: member.member_id,
                instance_id: member.group_instance_id,
            })
            .collect(),
    };
    let group = request.group_id;
    let left = named_group(cx, Operation::Read, &group)
        .and_then(|access| access.act(|shard, now, fx| shard.leave(&group, &leaving, now, fx)));
    let number = |result: &Result<(), ErrorCode>| super::code(result);
    match left {
        Err(error) => LeaveGroupResponse {
            error_code: error.code(),
            ..LeaveGroupResponse::default()
        },
        Ok(results) if version < BATCHED_SINCE => LeaveGroupResponse {
            error_code: results.first().map_or(0, number),
            ..LeaveGroupResponse::default()
        },
        Ok(results) => LeaveGroupResponse {
            members: leaving
                .into_iter()
                .zip(&results)
                .map(|(who, result)| MemberResponse {
                    member_id: who.member_id,
                    group_instance_id: who.instance_id,
                    error_code: number(result),
                })
                .collect(),
            ..LeaveGroupResponse::default()
        },
    }
}
