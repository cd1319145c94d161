//! Deletes the oldest records of partitions, as DeleteRecords does, or previews that.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::inspection::{TruncateRequest, Truncated};
use kuorum_partition::{Isolation, OffsetQuery, ReadError, Reader};
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use tokio::time::Instant;

use crate::api::services::BrokerServices;
use crate::replicas::archive::reader::CONCURRENT_READS;
use crate::replicas::hosted::Hosted;

/// How long to wait for the followers to delete the records too.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long searches by time wait for the archive.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(2500);

/// Returns one result for each requested partition.
pub(super) async fn partitions(
    services: &BrokerServices,
    request: &TruncateRequest,
) -> Vec<Truncated> {
    let (mut results, mut deletions) = (Vec::new(), Vec::new());
    let searches_end = Instant::now() + SEARCH_TIMEOUT;
    let plans = stream::iter(request.partitions.clone()).map(|partition| async move {
        let hosted = services
            .replicas
            .get(request.topic_id, partition)
            .filter(|hosted| !hosted.hangs());
        let starts = match &hosted {
            Some(hosted) => plan(services, hosted, request, searches_end).await,
            None => Err(failed(ErrorCode::NotLeaderOrFollower)),
        };
        (partition, hosted, starts)
    });
    let mut plans = plans.buffered(CONCURRENT_READS);
    while let Some((partition, hosted, starts)) = plans.next().await {
        if let (Some(hosted), Ok((_, new_start)), false) = (hosted, &starts, request.dry_run) {
            deletions.push((hosted, Some(*new_start)));
        }
        results.push(Truncated { partition, starts });
    }
    let deadline = services
        .clock
        .instant(services.clock.now().monotonic + FOLLOWER_TIMEOUT);
    let deleted = services.replicas.delete_records(deletions, deadline).await;
    let planned = results.iter_mut().filter(|result| result.starts.is_ok());
    for (result, deleted) in planned.zip(deleted) {
        if let Err(code) = deleted {
            result.starts = Err(failed(code));
        }
    }
    results
}

/// Returns a partition's log start offset before and after the truncation.
async fn plan(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    request: &TruncateRequest,
    deadline: Instant,
) -> Result<(Offset, Offset), RpcError> {
    let query = request
        .before_timestamp
        .map_or(OffsetQuery::Latest, OffsetQuery::At);
    if !hosted.with(|partition, _| partition.has_own_retention()) {
        let message = ReadError::Mirrored.to_string();
        return Err(RpcError::new(ErrorCode::PolicyViolation, message));
    }
    // Read before the search, so that records which arrive during it are not deleted.
    let (start, end) =
        hosted.with(|partition, _| (partition.log_start(), partition.high_watermark()));
    let reader = Reader::Consumer {
        isolation: Isolation::ReadUncommitted,
    };
    let found = services
        .remote
        .list_offset(hosted, query, None, reader, deadline);
    let found = found.await.map_err(|error| match error {
        ReadError::Archive(_) | ReadError::ArchiveTimedOut => {
            RpcError::new(ErrorCode::LeaderNotAvailable, error.to_string())
        }
        _ => failed(ErrorCode::from(&error)),
    })?;
    let before = request
        .before_offset
        .or(found.map(|found| found.offset.min(end)))
        .unwrap_or(end);
    if before > end {
        let message = format!("offset {before} is beyond the partition's end at {end}");
        return Err(RpcError::new(ErrorCode::OffsetOutOfRange, message));
    }
    Ok((start, before.max(start)))
}

fn failed(code: ErrorCode) -> RpcError {
    if code == ErrorCode::RequestTimedOut {
        return RpcError::new(
            code,
            "the leader has deleted the records, but not every follower has yet",
        );
    }
    let message = format!(
        "the leader has changed or cannot use its log ({}); try again",
        code.name()
    );
    RpcError::new(ErrorCode::LeaderNotAvailable, message)
}
