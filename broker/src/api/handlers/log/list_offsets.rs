//! ListOffsets (API 2): looks up the earliest or latest offset, or an offset by timestamp.
//!
//! Invariant: for consumers the latest offset is the end of what they may read; for replicas it is
//! the log end offset.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_metadata::image::TopicImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::list_offsets::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, ListOffsetsPartition,
    ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, MAX_TIMESTAMP,
};
use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, Timestamp};
use tokio::time::Instant;

use super::leaders::{self, NotServed};
use crate::api::authorizer::Operation;
use crate::api::context::{Allowed, Context};
use crate::api::pending_writes::await_own_writes;
use crate::replicas::archive::reader::CONCURRENT_READS;
use kuorum_partition::{FoundOffset, Isolation, OffsetQuery, ReadError, Reader};

/// OFFSET_NOT_AVAILABLE is known to clients from this version on.
const NOT_AVAILABLE_ERROR_SINCE: i16 = 5;

const TIMEOUT: &str = "remote.list.offsets.request.timeout.ms";

/// Looks up the offset of each requested partition.
pub async fn list_offsets(
    cx: &Context,
    request: ListOffsetsRequest,
    version: i16,
) -> ListOffsetsResponse {
    await_own_writes(cx).await;
    let image = cx.metadata.image();
    let twice = named_twice(&request);
    let reader = match request.replica_id {
        // Treat the sender as a replica only if it is a broker or controller of this cluster. A
        // replica id alone is not enough, because some clients send one too, such as kafka-python
        // 3.0.0 to 3.0.11.
        0.. if cx.is_node => Reader::Replica {
            broker: BrokerId(request.replica_id),
            broker_epoch: BrokerEpoch::UNKNOWN,
        },
        _ => Reader::Consumer {
            isolation: match request.isolation_level {
                1 => Isolation::ReadCommitted,
                _ => Isolation::ReadUncommitted,
            },
        },
    };
    let file = cx.config.remote_list_offsets_request_timeout_ms;
    let timeout = match request.timeout_ms {
        1.. => request.timeout_ms.unsigned_abs().into(),
        _ => image.live_number(cx.membership.id, TIMEOUT, file),
    };
    let deadline = Instant::now() + Duration::from_millis(timeout);
    let (mut topics, mut lookups) = (Vec::new(), Vec::new());
    for (at, topic) in request.topics.iter().enumerate() {
        let known = leaders::topic(cx, Operation::Describe, &image, &topic.name);
        let mut answered = HashSet::new();
        for asked in &topic.partitions {
            if answered.insert(asked.partition_index) {
                let is_repeated = twice.contains(&(topic.name.clone(), asked.partition_index));
                lookups.push((at, known, asked, is_repeated));
            }
        }
        topics.push(ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: Vec::new(),
        });
    }
    let look_up = |number: usize| {
        let (at, known, asked, is_repeated) = lookups[number];
        async move {
            let found = match known {
                Err(NotServed::Denied) => Err(ErrorCode::TopicAuthorizationFailed),
                _ if is_repeated => Err(ErrorCode::InvalidRequest),
                _ => one(cx, known, asked, reader, version, deadline).await,
            };
            (at, to_response(asked.partition_index, found))
        }
    };
    let mut answers = stream::iter(0..lookups.len())
        .map(look_up)
        .buffered(CONCURRENT_READS);
    while let Some((at, answer)) = answers.next().await {
        topics[at].partitions.push(answer);
    }
    ListOffsetsResponse {
        topics,
        ..ListOffsetsResponse::default()
    }
}

fn named_twice(request: &ListOffsetsRequest) -> HashSet<(String, i32)> {
    let mut times: HashMap<(&str, i32), u32> = HashMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            *times
                .entry((&topic.name, partition.partition_index))
                .or_default() += 1;
        }
    }
    times
        .into_iter()
        .filter(|(_, count)| *count > 1)
        .map(|((name, index), _)| (name.to_owned(), index))
        .collect()
}

/// Converts a request's timestamp to a query.
fn query(timestamp: i64, version: i16) -> Result<OffsetQuery, ErrorCode> {
    let (since, query) = match timestamp {
        LATEST => (1, OffsetQuery::Latest),
        EARLIEST => (1, OffsetQuery::Earliest),
        MAX_TIMESTAMP => (7, OffsetQuery::MaxTimestamp),
        EARLIEST_LOCAL => (8, OffsetQuery::EarliestLocal),
        LATEST_TIERED => (9, OffsetQuery::LatestTiered),
        EARLIEST_PENDING_UPLOAD => (11, OffsetQuery::EarliestPendingUpload),
        0.. => (1, OffsetQuery::At(Timestamp(timestamp))),
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    if version < since {
        return Err(ErrorCode::UnsupportedVersion);
    }
    Ok(query)
}

async fn one(
    cx: &Context,
    topic: Result<Allowed<&TopicImage>, NotServed>,
    asked: &ListOffsetsPartition,
    reader: Reader,
    version: i16,
    deadline: Instant,
) -> Result<Option<FoundOffset>, ErrorCode> {
    let query = query(asked.timestamp, version)?;
    let hosted = leaders::replica(cx, topic?, asked.partition_index)?;
    let epoch =
        (asked.current_leader_epoch >= 0).then_some(LeaderEpoch(asked.current_leader_epoch));
    let found = cx
        .remote
        .list_offset(&hosted, query, epoch, reader, deadline);
    found.await.map_err(|error| match error {
        ReadError::OffsetNotAvailable if version < NOT_AVAILABLE_ERROR_SINCE => {
            ErrorCode::LeaderNotAvailable
        }
        error => (&error).into(),
    })
}

fn to_response(
    index: i32,
    found: Result<Option<FoundOffset>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let nothing = ListOffsetsPartitionResponse {
        partition_index: index,
        ..ListOffsetsPartitionResponse::default()
    };
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp.0,
            offset: found.offset.0,
            leader_epoch: found.leader_epoch.0,
            ..nothing
        },
        Ok(None) => nothing,
        Err(error) => ListOffsetsPartitionResponse {
            error_code: error.code(),
            ..nothing
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_timestamps_select_the_query() {
        let at = |ms| Ok(OffsetQuery::At(Timestamp(ms)));
        let unsupported = Err(ErrorCode::UnsupportedVersion);
        let rows = [
            (-1, 1, Ok(OffsetQuery::Latest)),
            (-2, 1, Ok(OffsetQuery::Earliest)),
            (-3, 6, unsupported),
            (-3, 7, Ok(OffsetQuery::MaxTimestamp)),
            (-4, 7, unsupported),
            (-4, 8, Ok(OffsetQuery::EarliestLocal)),
            (-5, 8, unsupported),
            (-5, 9, Ok(OffsetQuery::LatestTiered)),
            (-6, 10, unsupported),
            (-6, 11, Ok(OffsetQuery::EarliestPendingUpload)),
            (i64::MIN, 10, unsupported),
            (0, 1, at(0)),
            (1_767_225_600_000, 10, at(1_767_225_600_000)),
        ];
        for (timestamp, version, expected) in rows {
            assert_eq!(
                query(timestamp, version),
                expected,
                "{timestamp} v{version}"
            );
        }
    }
}
