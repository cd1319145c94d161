//! FindCoordinator (API 10): returns the leader of a key's partition of `__consumer_offsets` or
//! `__transaction_state`. The topic is created on first use.

use std::time::Duration;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::api::handlers::cluster::view::{self, Node};
use crate::api::handlers::forward;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// From this version on several keys may be asked for.
const BATCHED_SINCE: i16 = 4;
/// How long the response waits for the topic to be created.
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Names the coordinator of each key.
pub async fn find_coordinator(
    cx: &Context,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    let kind = request.key_type;
    let recorded_in = match kind {
        GROUP => Some(CONSUMER_OFFSETS),
        TRANSACTION => Some(TRANSACTION_STATE),
        _ => None,
    };
    if let Some(name) = recorded_in {
        create_if_missing(cx, name).await;
    }
    let image = cx.metadata.image();
    let find = |key: String| match locate(cx, &image, recorded_in, &key) {
        Ok(node) => Coordinator {
            key,
            node_id: node.id,
            host: node.host,
            port: node.port,
            ..Coordinator::default()
        },
        Err((error, message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: error.code(),
            error_message: Some(message.to_owned()),
            ..Coordinator::default()
        },
    };
    if version >= BATCHED_SINCE {
        return FindCoordinatorResponse {
            coordinators: request.coordinator_keys.into_iter().map(find).collect(),
            ..FindCoordinatorResponse::default()
        };
    }
    let found = find(request.key);
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

/// Creates a coordinators' topic on first use. The image shows whether that worked; this broker's
/// log and the cluster's health say why it did not.
pub(super) async fn create_if_missing(cx: &Context, name: &str) {
    if cx.metadata.image().topic(name).is_none() {
        forward::create_missing_topics(cx, vec![name.to_owned()], AUTO_CREATE_TIMEOUT).await;
    }
}

fn locate(
    cx: &Context,
    image: &MetadataImage,
    recorded_in: Option<&str>,
    key: &str,
) -> Result<Node, (ErrorCode, &'static str)> {
    let name = recorded_in.ok_or((ErrorCode::InvalidRequest, "unknown coordinator key type"))?;
    let (resource, error) = match name == CONSUMER_OFFSETS {
        true => (Resource::Group(key), ErrorCode::GroupAuthorizationFailed),
        false => (
            Resource::TransactionalId(key),
            ErrorCode::TransactionalIdAuthorizationFailed,
        ),
    };
    if !cx.may(Operation::Describe, resource) {
        return Err((error, "not allowed"));
    }
    let topic = image.topic(name).ok_or((
        ErrorCode::CoordinatorNotAvailable,
        "the coordinator's internal topic could not be created; check the cluster's health",
    ))?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let partition = topic.partition(kuorum_coordinator::partition_of(key, count));
    let leader = partition.and_then(|partition| partition.leader);
    let broker = leader.and_then(|leader| image.broker(leader));
    broker
        .filter(|broker| !broker.fenced)
        .and_then(|broker| view::node(broker, &cx.listener))
        .ok_or((
            ErrorCode::CoordinatorNotAvailable,
            "the partition of the coordinator's internal topic has no leader",
        ))
}
