//! Writes a transaction marker to a partition that this broker leads.
//!
//! Invariant: a marker is treated like a produce with `acks=all`. It needs enough in-sync replicas,
//! and is acknowledged only once it is replicated. From transaction version 2 on, a coordinator's
//! retry is written only once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, ready};
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_partition::ProduceError;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::TransactionEnd;
use kuorum_replication::acks::Acks;
use kuorum_transport::Clock;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::replicas::hosted::Hosted;

/// How long to wait for replication. The coordinator retries after a timeout.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The pending result of one marker in one partition.
pub type PendingMarker = BoxFuture<'static, Result<(), ErrorCode>>;

/// Writes a transaction marker to one partition. The returned future completes when the marker is
/// replicated.
pub fn write_marker(
    hosted: &Arc<Hosted>,
    end: &TransactionEnd,
    groups: &Arc<Coordinators<Groups>>,
    clock: &Clock,
) -> PendingMarker {
    if &*hosted.topic == CONSUMER_OFFSETS {
        // A marker for `__consumer_offsets` is written through the group coordinator, which must
        // see it to apply or discard the offsets that the transaction committed.
        let (groups, index, end) = (Arc::clone(groups), hosted.index, *end);
        return async move { groups.end_transaction(index, &end).await }.boxed();
    }
    let now = clock.now();
    let deadline = now.monotonic + REPLICATION_TIMEOUT;
    let (sender, parked) = oneshot::channel();
    let appended = hosted.with(|partition, fx| {
        partition.admit(Acks::All)?;
        let appended = partition.end_transaction(end, now, fx)?;
        partition.park(appended.until, deadline, sender, fx);
        Ok::<_, ProduceError>(())
    });
    if let Err(error) = appended {
        return ready(Err(ErrorCode::from(&error))).boxed();
    }
    let deadline = clock.instant(deadline);
    async move {
        match timeout_at(deadline, parked).await {
            Ok(Ok(outcome)) => outcome.map_err(|error| ErrorCode::from(&error)),
            Ok(Err(_)) | Err(_) => Err(ErrorCode::from(&ProduceError::TimedOut)),
        }
    }
    .boxed()
}
