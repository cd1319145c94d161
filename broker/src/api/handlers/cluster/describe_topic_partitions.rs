//! DescribeTopicPartitions: partitions page by page, with the eligible leader replicas (API 75,
//! KIP-966).

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_metadata::image::{MetadataImage, TopicImage};
use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_topic_partitions::{
    Cursor, CursorResponse, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};

use super::{new_topics, view};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Maximum partitions per response, regardless of the request's limit.
const MAX_PARTITIONS: usize = 2000;

/// Responds from the latest metadata image.
pub async fn describe_topic_partitions(
    cx: &Context,
    request: DescribeTopicPartitionsRequest,
    _version: i16,
) -> DescribeTopicPartitionsResponse {
    let names = Vec::from_iter(request.topics.iter().map(|topic| topic.name.as_str()));
    new_topics::wait_until_created(cx, Operation::Describe, names).await;
    let mut denied = Vec::new();
    let is_visible = |name: &str| match request.topics.is_empty() {
        true => cx.may(Operation::Describe, Resource::topic(name)),
        false => {
            let checked = cx.authorize(Operation::Describe, Resource::topic(name));
            denied.extend(checked.err().map(|error| failed(name, error)));
            checked.is_ok()
        }
    };
    let mut response = build_response(&cx.metadata.image(), &request, &cx.listener, is_visible);
    if has_valid_cursor(&request) {
        for topic in &mut response.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.topic_authorized_operations = cx.authorized_operations(Resource::topic(name));
        }
    }
    response.topics.append(&mut denied);
    response
}

/// Returns one page of the requested topics for which `is_visible` holds.
pub(super) fn build_response(
    image: &MetadataImage,
    request: &DescribeTopicPartitionsRequest,
    listener: &str,
    mut is_visible: impl FnMut(&str) -> bool,
) -> DescribeTopicPartitionsResponse {
    if !has_valid_cursor(request) {
        let topics = request.topics.iter();
        let topics = topics.map(|topic| failed(&topic.name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse {
            topics: topics.collect(),
            ..Default::default()
        };
    }
    let mut wanted = wanted(image, request);
    wanted.retain(|name, _| is_visible(name));
    let limit = usize::try_from(request.response_partition_limit).unwrap_or(0);
    let mut remaining = limit.clamp(1, MAX_PARTITIONS);
    let mut topics = Vec::new();
    let mut next = None;
    for (name, topic) in &wanted {
        if remaining == 0 {
            next = Some(cursor_at(name, 0));
            break;
        }
        let first = match &request.cursor {
            Some(cursor) if cursor.topic_name == *name => cursor.partition_index,
            _ => 0,
        };
        let Some(topic) = topic else {
            topics.push(unknown(name));
            continue;
        };
        let mut rest = topic.partitions.range(first..).map(|(index, _)| *index);
        let page: Vec<i32> = rest.by_ref().take(remaining).collect();
        remaining -= page.len();
        topics.push(described(image, topic, &page, listener));
        if let Some(index) = rest.next() {
            next = Some(cursor_at(name, index));
            break;
        }
    }
    DescribeTopicPartitionsResponse {
        topics,
        next_cursor: next,
        ..Default::default()
    }
}

/// A cursor must point at a partition of one of the requested topics.
fn has_valid_cursor(request: &DescribeTopicPartitionsRequest) -> bool {
    request.cursor.as_ref().is_none_or(|cursor| {
        let mut names = request.topics.iter().map(|topic| &topic.name);
        cursor.partition_index >= 0
            && (request.topics.is_empty() || names.any(|name| *name == cursor.topic_name))
    })
}

/// Returns the names of the topics to describe, from the cursor on. A request that names no topics
/// selects all of them.
fn wanted<'a>(
    image: &'a MetadataImage,
    request: &DescribeTopicPartitionsRequest,
) -> BTreeMap<String, Option<&'a Arc<TopicImage>>> {
    let from = request
        .cursor
        .as_ref()
        .map_or("", |cursor: &Cursor| cursor.topic_name.as_str());
    let mut wanted = BTreeMap::new();
    if request.topics.is_empty() {
        wanted.extend(
            image
                .topics()
                .map(|topic| (topic.name.clone(), Some(topic))),
        );
    } else {
        wanted.extend(
            request
                .topics
                .iter()
                .map(|topic| (topic.name.clone(), image.topic(&topic.name))),
        );
    }
    wanted.split_off(from)
}

fn cursor_at(topic: &str, partition: i32) -> CursorResponse {
    CursorResponse {
        topic_name: topic.to_owned(),
        partition_index: partition,
    }
}

fn unknown(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let error = if view::is_valid_topic_name(name) {
        ErrorCode::UnknownTopicOrPartition
    } else {
        ErrorCode::InvalidTopicException
    };
    failed(name, error)
}

fn failed(name: &str, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: error.code(),
        name: Some(name.to_owned()),
        topic_id: TopicId::ZERO.0,
        ..Default::default()
    }
}

fn described(
    image: &MetadataImage,
    topic: &TopicImage,
    page: &[i32],
    listener: &str,
) -> DescribeTopicPartitionsResponseTopic {
    let partitions = page.iter().filter_map(|index| {
        let partition = topic.partition(*index)?;
        let seen = view::partition(image, partition, listener);
        Some(DescribeTopicPartitionsResponsePartition {
            error_code: seen.error.code(),
            partition_index: *index,
            leader_id: seen.leader,
            leader_epoch: seen.leader_epoch,
            replica_nodes: seen.replicas,
            isr_nodes: seen.isr,
            eligible_leader_replicas: Some(view::numbers(&partition.elr)),
            last_known_elr: Some(view::numbers(&partition.last_known_elr)),
            offline_replicas: seen.offline,
        })
    });
    DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::None.code(),
        name: Some(topic.name.clone()),
        topic_id: topic.id.0,
        is_internal: view::is_internal(&topic.name),
        partitions: partitions.collect(),
        ..Default::default()
    }
}
