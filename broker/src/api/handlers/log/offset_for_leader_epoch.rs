//! OffsetForLeaderEpoch (API 23; KIP-101, KIP-320): returns an epoch's end offset, to find where
//! two logs diverge.
//!
//! An unknown epoch gives an undefined offset, not an error. The request's replica id is ignored.

use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use kuorum_protocol::{LeaderEpoch, Offset};

use super::leaders;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Looks up the epoch's end offset in each requested partition.
pub async fn offset_for_leader_epoch(
    cx: &Context,
    request: OffsetForLeaderEpochRequest,
    _version: i16,
) -> OffsetForLeaderEpochResponse {
    let image = cx.metadata.image();
    let topics = request
        .topics
        .into_iter()
        .map(|topic| OffsetForLeaderTopicResult {
            partitions: topic
                .partitions
                .iter()
                .map(|asked| to_response(asked.partition, one(cx, &image, &topic.topic, asked)))
                .collect(),
            topic: topic.topic,
        })
        .collect();
    OffsetForLeaderEpochResponse {
        topics,
        ..OffsetForLeaderEpochResponse::default()
    }
}

fn one(
    cx: &Context,
    image: &MetadataImage,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let resource = Resource::topic(topic);
    let allowed = cx.authorize_unless(Operation::ClusterAction, Operation::Describe, resource)?;
    let topic = leaders::find(image, allowed.with(topic))?;
    let hosted = leaders::replica(cx, topic, asked.partition)?;
    let current =
        (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
    hosted
        .with(|partition, _| {
            partition.end_offset_for_epoch(current, LeaderEpoch(asked.leader_epoch))
        })
        .map_err(|error| (&error).into())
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
