//! OffsetForLeaderEpoch (API 23; KIP-101, KIP-320): returns an epoch's end offset, to find where
//! two logs diverge.
//!
//! An unknown epoch gives an undefined offset, not an error. Followers are answered from the local
//! log, so that replication never waits for the archive.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use kuorum_protocol::{LeaderEpoch, Offset};
use tokio::time::Instant;

use super::leaders;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::replicas::archive::reader::CONCURRENT_READS;
use crate::replicas::hosted::Hosted;

/// How long a request waits for manifests. Their downloads continue for the client's next attempt.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks up the epoch's end offset in each requested partition.
pub async fn offset_for_leader_epoch(
    cx: &Context,
    request: OffsetForLeaderEpochRequest,
    _version: i16,
) -> OffsetForLeaderEpochResponse {
    let image = cx.metadata.image();
    let is_follower = request.replica_id >= 0 && cx.is_node;
    let deadline = (!is_follower).then(|| Instant::now() + ARCHIVE_TIMEOUT);
    let mut topics = Vec::new();
    for topic in &request.topics {
        let answers = stream::iter(0..topic.partitions.len()).map(|at| {
            let asked = &topic.partitions[at];
            let hosted = replica(cx, &image, &topic.topic, asked.partition);
            async move { to_response(asked.partition, one(cx, hosted, asked, deadline).await) }
        });
        topics.push(OffsetForLeaderTopicResult {
            partitions: answers.buffered(CONCURRENT_READS).collect().await,
            topic: topic.topic.clone(),
        });
    }
    OffsetForLeaderEpochResponse {
        topics,
        ..OffsetForLeaderEpochResponse::default()
    }
}

fn replica(
    cx: &Context,
    image: &MetadataImage,
    topic: &str,
    partition: i32,
) -> Result<Arc<Hosted>, ErrorCode> {
    let resource = Resource::topic(topic);
    let allowed = cx.authorize_unless(Operation::ClusterAction, Operation::Describe, resource)?;
    let topic = leaders::find(image, allowed.with(topic))?;
    Ok(leaders::replica(cx, topic, partition)?)
}

/// Without a `deadline`, the archive is not read.
async fn one(
    cx: &Context,
    hosted: Result<Arc<Hosted>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
    deadline: Option<Instant>,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let (hosted, epoch) = (hosted?, LeaderEpoch(asked.leader_epoch));
    let current =
        (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
    let (mut end, part) = hosted.with(|partition, _| {
        (
            partition.end_offset_for_epoch(current, epoch),
            partition.remote_part(),
        )
    });
    if let (true, Some(part), Some(deadline)) = (end.is_ok(), part, deadline)
        && part.hides_end_of(epoch)
    {
        let lookup = Box::pin(cx.remote.epoch_end(&part, epoch));
        end = cx.remote.until(&hosted, deadline, lookup).await.map(Some);
    }
    end.map_err(|error| (&error).into())
}

fn to_response(
    partition: i32,
    end: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>,
) -> EpochEndOffset {
    let unknown = EpochEndOffset {
        partition,
        ..EpochEndOffset::default()
    };
    match end {
        Ok(Some((epoch, offset))) => EpochEndOffset {
            leader_epoch: epoch.0,
            end_offset: offset.0,
            ..unknown
        },
        Ok(None) => unknown,
        Err(error) => EpochEndOffset {
            error_code: error.code(),
            ..unknown
        },
    }
}
