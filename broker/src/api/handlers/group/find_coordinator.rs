//! FindCoordinator (API 10): returns the leader of a key's partition of `__consumer_offsets`,
//! `__transaction_state` or `__share_group_state`. The topic is created on first use.

use std::time::Duration;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::find_coordinator::{
    Coordinator, FindCoordinatorRequest, FindCoordinatorResponse, ShareKey,
};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::handlers::cluster::view::{self, Node};
use crate::api::handlers::forward;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
const SHARE_SINCE: i16 = 6;
/// From this version on, a request may contain several keys.
const BATCHED_SINCE: i16 = 4;
/// How long the response waits for the topic to be created.
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Names the coordinator of each key.
pub async fn find_coordinator(
    cx: &Context,
    request: FindCoordinatorRequest,
    version: i16,
) -> FindCoordinatorResponse {
    let keys = match version >= BATCHED_SINCE {
        true => request.coordinator_keys,
        false => vec![request.key],
    };
    let topics: Vec<_> = keys
        .iter()
        .map(|key| match request.key_type {
            SHARE if version >= SHARE_SINCE => authorize_share(cx, key),
            key_type => authorize(cx, key_type, key),
        })
        .collect();
    if let Some(topic) = topics.iter().find_map(|topic| topic.ok()) {
        create_if_missing(cx, topic).await;
    }
    let image = cx.metadata.image();
    let mut coordinators = keys.into_iter().zip(topics).map(|(key, topic)| {
        match topic.and_then(|topic| locate(cx, &image, *topic, &key)) {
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
        }
    });
    if version >= BATCHED_SINCE {
        return FindCoordinatorResponse {
            coordinators: coordinators.collect(),
            ..FindCoordinatorResponse::default()
        };
    }
    let found = coordinators.next().unwrap_or_default();
    FindCoordinatorResponse {
        error_code: found.error_code,
        error_message: found.error_message,
        node_id: found.node_id,
        host: found.host,
        port: found.port,
        ..FindCoordinatorResponse::default()
    }
}

/// Creates the internal topic `name` if it does not exist. No error is returned: the caller looks
/// for the topic in the metadata afterwards. The reason for a failure appears in this broker's log
/// and in the cluster's health report.
pub(super) async fn create_if_missing(cx: &Context, name: Allowed<&str>) {
    if cx.metadata.image().topic(*name).is_none() {
        forward::create_missing_topics(
            cx,
            name.map(|name| vec![name.to_owned()]),
            AUTO_CREATE_TIMEOUT,
        )
        .await;
    }
}

/// Checks that the caller may describe the group or transactional id. Returns the name of the
/// internal topic whose leaders coordinate that kind of key.
fn authorize(
    cx: &Context,
    key_type: i8,
    key: &str,
) -> Result<Allowed<&'static str>, (ErrorCode, &'static str)> {
    let (resource, topic) = match key_type {
        GROUP => (Resource::group(key), CONSUMER_OFFSETS),
        TRANSACTION => (Resource::transactional_id(key), TRANSACTION_STATE),
        _ => return Err((ErrorCode::InvalidRequest, "unknown coordinator key type")),
    };
    match cx.authorize(Operation::Describe, resource) {
        Ok(allowed) => Ok(allowed.with(topic)),
        Err(error) => Err((error, "Authorization failed.")),
    }
}

/// Like [`authorize`] for a share-partition, whose coordinator only brokers need.
fn authorize_share(
    cx: &Context,
    key: &str,
) -> Result<Allowed<&'static str>, (ErrorCode, &'static str)> {
    let allowed = cx.authorize(Operation::ClusterAction, Resource::CLUSTER);
    let allowed = allowed.map_err(|error| (error, "Authorization failed."))?;
    if ShareKey::parse(key).is_none() {
        return Err((
            ErrorCode::InvalidRequest,
            "the key is not GROUP:TOPIC_ID:PARTITION",
        ));
    }
    if cx.metadata.image().share_version() == 0 {
        return Err((ErrorCode::CoordinatorNotAvailable, "share.version is 0"));
    }
    Ok(allowed.with(SHARE_GROUP_STATE))
}

fn locate(
    cx: &Context,
    image: &MetadataImage,
    name: &str,
    key: &str,
) -> Result<Node, (ErrorCode, &'static str)> {
    let topic = image.topic(name).ok_or((
        ErrorCode::CoordinatorNotAvailable,
        "the coordinator's internal topic could not be created; check the cluster's health",
    ))?;
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    // Several spellings name the same share-partition.
    let share_key = ShareKey::parse(key).filter(|_| name == SHARE_GROUP_STATE);
    let key = &share_key.map_or_else(|| key.to_owned(), |it| it.to_string());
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
