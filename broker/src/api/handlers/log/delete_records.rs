//! DeleteRecords (API 21): advances log start offsets.
//!
//! Invariant: the leader advances its start offset durably, and responds once every live replica
//! has followed (KIP-107), so that a new leader cannot restore deleted records. Request threads
//! never block on the disk.

use std::time::Duration;

use kuorum_metadata::image::{MetadataImage, is_internal_topic};
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult,
};

use super::leaders;
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::api::pending_writes::await_own_writes;

/// The offset that requests deletion up to the high watermark.
const TO_THE_HIGH_WATERMARK: i64 = -1;

/// Upper bound on the request's timeout.
const MAX_WAIT: Duration = Duration::from_secs(600);

/// Returns each partition's new log start offset, or REQUEST_TIMED_OUT if the leader advanced but
/// not all live replicas followed in time.
pub async fn delete_records(
    cx: &Context,
    request: DeleteRecordsRequest,
    _version: i16,
) -> DeleteRecordsResponse {
    await_own_writes(cx).await;
    let image = cx.metadata.image();
    let mut here = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut found = Vec::with_capacity(topic.partitions.len());
        let known =
            leaders::topic(cx, Operation::Delete, &image, &topic.name).map_err(ErrorCode::from);
        for asked in &topic.partitions {
            let hosted = known.and_then(|topic| {
                topic
                    .partition(asked.partition_index)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                may_shrink(&image, &topic.name)?;
                leaders::replica(cx, topic, asked.partition_index).map_err(ErrorCode::from)
            });
            let place = hosted.map(|hosted| here.push((hosted, before(asked))));
            found.push((asked.partition_index, place));
        }
        topics.push((topic.name, found));
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = cx
        .clock
        .instant(cx.clock.now().monotonic + timeout.min(MAX_WAIT));
    let starts = cx.delete_records(here, deadline).await;
    let mut starts = starts.into_iter();
    let mut start_of = |found: Result<(), ErrorCode>| {
        found?;
        starts.next().expect("one result per requested partition")
    };
    let topics = topics
        .into_iter()
        .map(|(name, found)| DeleteRecordsTopicResult {
            name,
            partitions: found
                .into_iter()
                .map(|(index, found)| to_response(index, start_of(found)))
                .collect(),
        })
        .collect();
    DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    }
}

fn before(asked: &DeleteRecordsPartition) -> Option<Offset> {
    (asked.offset != TO_THE_HIGH_WATERMARK).then_some(Offset(asked.offset))
}

/// Checks that clients may delete records of this kind of topic.
fn may_shrink(image: &MetadataImage, topic: &str) -> Result<(), ErrorCode> {
    if is_internal_topic(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let policy = image.effective_topic_config(topic).cleanup_policy;
    if policy.compact && !policy.delete {
        // Refuse, because in a compacted topic this could delete the latest value of a key.
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(())
}

fn to_response(index: i32, start: Result<Offset, ErrorCode>) -> DeleteRecordsPartitionResult {
    match start {
        Ok(start) => DeleteRecordsPartitionResult {
            partition_index: index,
            low_watermark: start.0,
            error_code: ErrorCode::None.code(),
        },
        Err(error) => DeleteRecordsPartitionResult {
            partition_index: index,
            low_watermark: -1,
            error_code: error.code(),
        },
    }
}
