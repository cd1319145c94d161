//! OffsetCommit (API 8): stores a group's offsets as replicated records.

use kuorum_coordinator::{Commit, Committer};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use kuorum_protocol::{LeaderEpoch, Offset, TopicId};

use super::COMMIT_TIMEOUT;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// From this version on, the request's generation field may hold the member epoch of a KIP-848
/// consumer instead.
const MEMBER_EPOCHS_SINCE: i16 = 9;
/// From this version on, topics are identified by id.
pub(super) const TOPIC_IDS_SINCE: i16 = 10;
/// The value of the request's retention time field that selects the broker's default offset
/// retention. In request versions without that field, the decoder fills in this value.
const DEFAULT_RETENTION: i64 = -1;

/// Commits the valid offsets and returns a result per partition.
pub async fn offset_commit(
    cx: &Context,
    request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    let group = request.group_id;
    let access = cx.group(Operation::Read, &group);
    let image = cx.metadata.image();
    let retention_ms = Some(request.retention_time_ms).filter(|ms| *ms != DEFAULT_RETENTION);
    let mut commits = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let known = match version >= TOPIC_IDS_SINCE {
            true => image.topic_by_id(TopicId(topic.topic_id)),
            false => image.topic(&topic.name),
        };
        let name = known.map_or(&topic.name, |topic| &topic.name);
        let allowed = match (&access, known) {
            (Err(error), _) => Err(*error),
            (_, None) if version >= TOPIC_IDS_SINCE => Err(ErrorCode::UnknownTopicId),
            _ => cx.authorize(Operation::Read, Resource::topic(name)),
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let is_there = known.is_some_and(|topic| {
                let index = partition.partition_index;
                topic.partition(index).is_some()
            });
            let note = partition.committed_metadata.as_deref();
            let checked = allowed.and_then(|_| check(cx, is_there, note.unwrap_or_default()));
            partitions.push(OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: super::code(&checked),
            });
            if checked.is_ok() {
                commits.push(Commit {
                    topic: name.clone(),
                    partition: partition.partition_index,
                    offset: Offset(partition.committed_offset),
                    leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    metadata: partition.committed_metadata.unwrap_or_default(),
                    retention_ms,
                });
            }
        }
        topics.push(OffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions,
        });
    }
    let who = Committer {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id_or_member_epoch,
        connection: cx.connection,
        classic_only: version < MEMBER_EPOCHS_SINCE,
    };
    let committed = match access {
        Err(error) => Err(error),
        Ok(access) => access
            .request(Some(COMMIT_TIMEOUT), |shard, token, now, fx| {
                shard.commit(&group, &who, commits, token, now, fx);
            })
            .await
            .map(drop),
    };
    if let Err(error) = committed {
        let all = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in all.filter(|partition| reaches_group(partition.error_code)) {
            partition.error_code = error.code();
        }
    }
    OffsetCommitResponse {
        topics,
        ..OffsetCommitResponse::default()
    }
}

/// Returns whether an error for the whole group, such as an unknown member, takes precedence over
/// `code`, the result of [`check`] for one partition. The group's error takes precedence over
/// success, and also over OFFSET_METADATA_TOO_LARGE, because Kafka validates the member before the
/// offset's metadata.
pub(super) fn reaches_group(code: i16) -> bool {
    code == 0 || code == ErrorCode::OffsetMetadataTooLarge.code()
}

/// Checks one offset that is to be committed. Its partition must exist (`is_there`), and its
/// metadata string (`note`) must not exceed the configured size limit.
pub(super) fn check(cx: &Context, is_there: bool, note: &str) -> Result<(), ErrorCode> {
    if !is_there {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    // Despite the setting's name, Kafka counts UTF-16 code units.
    match note.encode_utf16().count() > cx.config.offset_metadata_max_bytes {
        true => Err(ErrorCode::OffsetMetadataTooLarge),
        false => Ok(()),
    }
}
