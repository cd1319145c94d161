//! ShareGroupHeartbeat (API 76): joining, leaving, liveness and assignment in share groups.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_coordinator::group::consumer::LEAVE_EPOCH;
use kuorum_coordinator::group::share::ShareHeartbeat;
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::share_group_heartbeat::{
    Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::consumer_group_heartbeat::write;
use super::{share_group, share_message};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::coordinators::group_configs::share_settings;

/// The time until the next heartbeat, if new partitions are ready to be assigned by it.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// Processes a heartbeat and returns the member's epoch and assignment.
pub async fn share_group_heartbeat(
    cx: &Context,
    request: ShareGroupHeartbeatRequest,
    _version: i16,
) -> ShareGroupHeartbeatResponse {
    let outcome = handle(cx, request).await;
    let message = share_message(&outcome);
    outcome.unwrap_or_else(|error| refusal(error, message))
}

async fn handle(
    cx: &Context,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ErrorCode> {
    let invalid = |message: &str| refusal(ErrorCode::InvalidRequest, Some(message.to_owned()));
    let group = request.group_id;
    let access = share_group(cx, Operation::Read, &group)?;
    if !(1..=36).contains(&request.member_id.encode_utf16().count()) {
        return Ok(invalid("The member id must have 1 to 36 characters."));
    }
    let beat = ShareHeartbeat {
        member_id: request.member_id,
        epoch: request.member_epoch,
        rack_id: request.rack_id,
        client_id: cx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: cx.client_host.to_string(),
        topics: request.subscribed_topic_names.map(BTreeSet::from_iter),
    };
    for topic in beat.topics.iter().flatten() {
        cx.authorize(Operation::Describe, Resource::topic(topic))
            .map(drop)?;
    }
    if let Err(message) = beat.check(&group) {
        return Ok(invalid(message));
    }
    let (response, has_more) = access.share_groups().heartbeat(&group, beat).await?;
    let interval = match response.epoch {
        LEAVE_EPOCH => Duration::ZERO,
        _ if has_more => SHORT_INTERVAL,
        _ => share_settings(&cx.config.share, &cx.metadata.image(), &group).heartbeat_interval,
    };
    Ok(ShareGroupHeartbeatResponse {
        member_id: Some(response.member_id),
        member_epoch: response.epoch,
        heartbeat_interval_ms: i32::try_from(interval.as_millis()).unwrap_or(i32::MAX),
        assignment: response.assignment.map(|partitions| Assignment {
            topic_partitions: write(partitions),
        }),
        ..Default::default()
    })
}

fn refusal(error: ErrorCode, error_message: Option<String>) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse {
        error_code: error.code(),
        error_message,
        ..Default::default()
    }
}
