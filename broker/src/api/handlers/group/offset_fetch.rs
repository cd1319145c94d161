//! OffsetFetch (API 9): returns committed offsets.
//!
//! Invariant: a response says that a partition has no committed offset only if this broker is the
//! coordinator and has finished loading the group. A wrong answer would make the client reset its
//! position.

use futures_util::future::join_all;
use kuorum_coordinator::{CommittedOffset, FoundOffsets, OffsetsQuery, Response};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::TopicId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use uuid::Uuid;

use super::COMMIT_TIMEOUT;
use super::offset_commit::TOPIC_IDS_SINCE;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// From this version on, a request may name several groups.
const BATCHED_SINCE: i16 = 8;
/// From this version on, the response has a top-level error code.
const TOP_LEVEL_ERROR_SINCE: i16 = 2;

/// A group's committed offsets, by topic name. Both forms of the response, for one group and for
/// several groups, are built from this.
type Found = Vec<(String, Vec<OffsetFetchResponsePartitions>)>;

/// Reads committed offsets.
pub async fn offset_fetch(
    cx: &Context,
    request: OffsetFetchRequest,
    version: i16,
) -> OffsetFetchResponse {
    if version >= BATCHED_SINCE {
        let image = cx.metadata.image();
        let groups = request.groups.into_iter();
        let groups = groups.map(|group| {
            of_group(
                cx,
                &image,
                group,
                request.require_stable,
                version >= TOPIC_IDS_SINCE,
            )
        });
        return OffsetFetchResponse {
            groups: join_all(groups).await,
            ..OffsetFetchResponse::default()
        };
    }
    let topics: Option<Vec<_>> = request.topics.map(|topics| {
        let named = topics.into_iter();
        named
            .map(|topic| (topic.name, topic.partition_indexes))
            .collect()
    });
    let wanted = OffsetsQuery {
        member_id: None,
        member_epoch: -1,
        topics: topics.clone(),
        stable: request.require_stable,
    };
    let found = match fetch(cx, &request.group_id, wanted).await {
        // Early versions report errors only per partition.
        Err(error) if version < TOP_LEVEL_ERROR_SINCE => topics
            .unwrap_or_default()
            .into_iter()
            .map(|(name, indexes)| {
                let failed = indexes.into_iter().map(|index| nothing(index, error));
                (name, failed.collect())
            })
            .collect(),
        Err(error) => {
            return OffsetFetchResponse {
                error_code: error.code(),
                ..OffsetFetchResponse::default()
            };
        }
        Ok(found) => found,
    };
    OffsetFetchResponse {
        topics: found
            .into_iter()
            .map(|(name, partitions)| OffsetFetchResponseTopic {
                name,
                partitions: partitions.into_iter().map(single_group_topics).collect(),
            })
            .collect(),
        ..OffsetFetchResponse::default()
    }
}

async fn of_group(
    cx: &Context,
    image: &MetadataImage,
    group: OffsetFetchRequestGroup,
    stable: bool,
    by_id: bool,
) -> OffsetFetchResponseGroup {
    let mut unknown = Vec::new();
    let topics = group.topics.map(|topics| {
        let named = topics.into_iter().filter_map(|topic| {
            let known = image.topic_by_id(TopicId(topic.topic_id));
            if by_id && known.is_none() {
                let indexes = topic.partition_indexes.into_iter();
                unknown.push(OffsetFetchResponseTopics {
                    topic_id: topic.topic_id,
                    partitions: indexes
                        .map(|index| nothing(index, ErrorCode::UnknownTopicId))
                        .collect(),
                    ..OffsetFetchResponseTopics::default()
                });
                return None;
            }
            let name = known.map_or(topic.name, |known| known.name.clone());
            Some((name, topic.partition_indexes))
        });
        named.collect()
    });
    let wanted = OffsetsQuery {
        member_id: group.member_id,
        member_epoch: group.member_epoch,
        topics,
        stable,
    };
    let found = fetch(cx, &group.group_id, wanted).await;
    let error_code = super::code(&found);
    if found.is_err() {
        unknown.clear();
    }
    let found = found.unwrap_or_default().into_iter();
    let found = found.filter_map(|(name, partitions)| {
        let id = image.topic(&name).map(|topic| topic.id.0);
        // A topic that is being deleted can still have offsets but no longer has an id. Omit it if
        // this version of the response identifies topics by id.
        let topic_id = id.or((!by_id).then(Uuid::nil))?;
        Some(OffsetFetchResponseTopics {
            name,
            topic_id,
            partitions,
        })
    });
    OffsetFetchResponseGroup {
        group_id: group.group_id,
        error_code,
        topics: found.chain(unknown).collect(),
    }
}

/// Fetches a group's committed offsets from its coordinator on this broker. If the coordinator does
/// not answer in time, returns NOT_COORDINATOR, so that the client looks the coordinator up again.
async fn fetch(cx: &Context, group: &str, mut wanted: OffsetsQuery) -> Result<Found, ErrorCode> {
    let access = cx.group(Operation::Describe, group)?;
    let mut denied = Found::new();
    if let Some(topics) = &mut wanted.topics {
        topics.retain(|(name, indexes)| {
            let Err(error) = cx.authorize(Operation::Describe, Resource::topic(name)) else {
                return true;
            };
            let partitions = indexes.iter().map(|index| nothing(*index, error));
            denied.push((name.clone(), partitions.collect()));
            false
        });
    }
    let asked = access.request(Some(COMMIT_TIMEOUT), |shard, token, _, fx| {
        shard.fetch_offsets(group, wanted, token, fx);
    });
    match asked.await {
        Ok(Response::Offsets(found)) => {
            let mut found = entries(found);
            found.retain(|(name, _)| cx.may(Operation::Describe, Resource::topic(name)));
            found.append(&mut denied);
            Ok(found)
        }
        // Older Java clients treat COORDINATOR_NOT_AVAILABLE as fatal in an OffsetFetch response,
        // but retry after NOT_COORDINATOR.
        Err(ErrorCode::CoordinatorNotAvailable) => Err(ErrorCode::NotCoordinator),
        Err(error) => Err(error),
        Ok(_) => Err(ErrorCode::UnknownServerError),
    }
}

fn entries(mut found: FoundOffsets) -> Found {
    let topics = std::mem::take(&mut found.topics).into_iter();
    let topics = topics.map(|(topic, partitions)| {
        let partitions = partitions.into_iter().map(|(index, offset)| match offset {
            _ if found.is_unstable(&topic, index) => {
                nothing(index, ErrorCode::UnstableOffsetCommit)
            }
            Some(offset) => entry(index, offset),
            None => nothing(index, ErrorCode::None),
        });
        let partitions = partitions.collect();
        (topic, partitions)
    });
    topics.collect()
}

fn entry(index: i32, offset: CommittedOffset) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: index,
        committed_offset: offset.offset.0,
        committed_leader_epoch: offset.leader_epoch.0,
        metadata: Some(offset.metadata),
        error_code: 0,
    }
}

fn nothing(index: i32, error: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: index,
        committed_offset: -1,
        metadata: Some(String::new()),
        error_code: error.code(),
        ..OffsetFetchResponsePartitions::default()
    }
}

fn single_group_topics(partition: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition {
    OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    }
}
