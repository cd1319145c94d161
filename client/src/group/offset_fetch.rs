//! OffsetFetch requests and responses, in both the single-group and the batched form.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse,
};
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};

use super::commits::Position;
use super::holdings::Starts;
use crate::consumer::TopicPartition;
use crate::coordinator::worst;

pub(super) fn request(group: &str, requested: &BTreeSet<TopicPartition>) -> OffsetFetchRequest {
    let all: Vec<&TopicPartition> = requested.iter().collect();
    let by_topic = all.chunk_by(|one, two| one.topic == two.topic);
    let by_topic: Vec<(String, Vec<i32>)> = by_topic
        .map(|of_topic| {
            let partitions = of_topic.iter().map(|at| at.partition);
            (of_topic[0].topic.to_string(), partitions.collect())
        })
        .collect();
    // Fill in both forms: `one` for single-group versions and `several` for batched versions.
    let one = by_topic
        .iter()
        .cloned()
        .map(|(name, partition_indexes)| OffsetFetchRequestTopic {
            name,
            partition_indexes,
        });
    let several =
        by_topic
            .iter()
            .cloned()
            .map(|(name, partition_indexes)| OffsetFetchRequestTopics {
                name,
                partition_indexes,
                ..OffsetFetchRequestTopics::default()
            });
    OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: Some(one.collect()),
        groups: vec![OffsetFetchRequestGroup {
            group_id: group.to_owned(),
            topics: Some(several.collect()),
            ..OffsetFetchRequestGroup::default()
        }],
        // Ask the coordinator for stable offsets. Otherwise the member could start at an old offset
        // while a transaction is committing a newer one.
        require_stable: true,
    }
}

/// Returns the committed position of each requested partition.
pub(super) fn starts(
    response: &OffsetFetchResponse,
    requested: &BTreeSet<TopicPartition>,
) -> Result<Starts, ErrorCode> {
    let (code, found) = committed_in(response);
    let codes = found.values().map(|(_, code)| *code).chain([code]);
    // Ignore `UNKNOWN_TOPIC_OR_PARTITION`, so that a topic that was just deleted does not fail the
    // lookup for the other topics.
    let codes = codes.filter(|code| *code != ErrorCode::UnknownTopicOrPartition);
    let starts = requested.iter().map(|at| {
        let found = found.get(&(&*at.topic, at.partition));
        (at.clone(), found.and_then(|(position, _)| *position))
    });
    match worst(codes.map(ErrorCode::code)) {
        ErrorCode::None => Ok(starts.collect()),
        code => Err(code),
    }
}

/// The committed position and error code by topic and partition.
type Found<'a> = BTreeMap<(&'a str, i32), (Option<Position>, ErrorCode)>;

/// Reads a response in either the single-group or the batched form.
fn committed_in(response: &OffsetFetchResponse) -> (ErrorCode, Found<'_>) {
    let mut found = Found::new();
    let mut take = |(topic, topic_id), partition, offset, epoch, code: i16| {
        let epoch = LeaderEpoch(epoch);
        let position = (offset >= 0).then_some(Position {
            offset,
            epoch,
            topic_id,
        });
        found.insert((topic, partition), (position, ErrorCode::from(code)));
    };
    let code = match response.groups.first() {
        Some(group) => {
            for topic in &group.topics {
                for at in &topic.partitions {
                    let (offset, epoch) = (at.committed_offset, at.committed_leader_epoch);
                    take(
                        (&*topic.name, TopicId(topic.topic_id)),
                        at.partition_index,
                        offset,
                        epoch,
                        at.error_code,
                    );
                }
            }
            group.error_code
        }
        None => {
            for topic in &response.topics {
                for at in &topic.partitions {
                    let (offset, epoch) = (at.committed_offset, at.committed_leader_epoch);
                    take(
                        (&*topic.name, TopicId::ZERO),
                        at.partition_index,
                        offset,
                        epoch,
                        at.error_code,
                    );
                }
            }
            response.error_code
        }
    };
    (code.into(), found)
}
