//! ShareAcknowledge (API 79): acknowledges records, and may close the share session.

use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::share_acknowledge::{
    PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};

use super::member::{Acknowledgements, Member, add, commit, node_endpoints};
use crate::api::context::Context;
use crate::api::fetch_session::{FINAL_EPOCH, INITIAL_EPOCH};
use crate::api::handlers::log::leaders::Endpoints;

/// Responds once the acknowledgements are stored.
pub async fn share_acknowledge(
    cx: &Context,
    request: ShareAcknowledgeRequest,
    _version: i16,
) -> ShareAcknowledgeResponse {
    let response = Box::pin(respond(cx, &request)).await;
    response.unwrap_or_else(|error| ShareAcknowledgeResponse {
        error_code: error.code(),
        ..Default::default()
    })
}

async fn respond(
    cx: &Context,
    request: &ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let member = Member::check(
        cx,
        request.group_id.as_deref(),
        request.member_id.as_deref(),
    )?;
    let session = match request.share_session_epoch {
        INITIAL_EPOCH => return Err(ErrorCode::InvalidShareSessionEpoch),
        epoch => cx
            .share_sessions
            .resume(*member.group.id, member.id, epoch)?,
    };
    let mut all = Acknowledgements::new();
    for topic in &request.topics {
        for it in &topic.partitions {
            add(
                &mut all,
                (TopicId(topic.topic_id), it.partition_index),
                &it.acknowledgement_batches,
            );
        }
    }
    let mut applied = member.acknowledge(&session, &all, request.is_renew_ack);
    if all.values().all(Vec::is_empty) {
        // As in Kafka, a request that acknowledges nothing gets only its errors.
        applied.retain(|(_, result)| result.is_err());
    }
    if request.share_session_epoch == FINAL_EPOCH {
        member.close(&session).await;
    }
    let mut endpoints = Endpoints::default();
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (key @ (TopicId(topic_id), partition_index), verdict) in commit(applied).await {
        let partition = PartitionData {
            partition_index,
            error_code: verdict.error.code(),
            error_message: verdict.message,
            current_leader: member.current_leader(key, verdict.error, &mut endpoints),
        };
        match responses.last_mut() {
            Some(last) if last.topic_id == topic_id => last.partitions.push(partition),
            _ => responses.push(ShareAcknowledgeTopicResponse {
                topic_id,
                partitions: vec![partition],
            }),
        }
    }
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: member.lock_timeout_ms(),
        responses,
        node_endpoints: node_endpoints(endpoints),
        ..Default::default()
    })
}
