//! Deletes the oldest records of partitions, as DeleteRecords does, or previews that.

use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::inspection::{TruncateRequest, Truncated};
use kuorum_partition::{Isolation, OffsetQuery, ReadError, Reader};
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;

use crate::api::services::BrokerServices;
use crate::replicas::hosted::Hosted;

/// How long to wait for the followers to delete the records too.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns one result for each requested partition.
pub(super) async fn partitions(
    services: &BrokerServices,
    request: &TruncateRequest,
) -> Vec<Truncated> {
    let (mut results, mut deletions) = (Vec::new(), Vec::new());
    for &partition in &request.partitions {
        let hosted = services
            .replicas
            .get(request.topic_id, partition)
            .filter(|hosted| !hosted.hangs());
        let starts = match &hosted {
            Some(hosted) => plan(hosted, request).await,
            None => Err(failed(ErrorCode::NotLeaderOrFollower)),
        };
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
    hosted: &Arc<Hosted>,
    request: &TruncateRequest,
) -> Result<(Offset, Offset), RpcError> {
    let query = request
        .before_timestamp
        .map_or(OffsetQuery::Latest, OffsetQuery::At);
    if !hosted.with(|partition, _| partition.has_own_retention()) {
        let message = ReadError::Mirrored.to_string();
        return Err(RpcError::new(ErrorCode::PolicyViolation, message));
    }
    let replica = Arc::clone(hosted);
    let look_up = move || {
        replica.with(|partition, effects| {
            let isolation = Isolation::ReadUncommitted;
            let found = partition.list_offset(query, None, Reader::Consumer { isolation }, effects);
            (
                found,
                partition.log().start_offset(),
                partition.high_watermark(),
            )
        })
    };
    let (found, start, end) = hosted.disk_threads().run(look_up).await;
    let found = found.map_err(|error| failed(ErrorCode::from(&error)))?;
    let before = request
        .before_offset
        .or(found.map(|found| found.offset))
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
