//! WriteTxnMarkers (API 27): writes commit and abort markers for a transaction coordinator.
//!
//! Invariant: a marker is treated like a produce with `acks=all`. It needs enough in-sync replicas,
//! and is acknowledged only once it is replicated. A retried marker is written only once.

use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join_all, ready};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{Monotonic, PartitionIndex, ProducerEpoch, ProducerId};
use kuorum_replication::acks::Acks;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use super::leaders;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::reply::Reply;
use kuorum_partition::ProduceError;

/// How long to wait for replication. The coordinator retries after a timeout.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The pending result of one marker in one partition.
type PendingMarker = BoxFuture<'static, Result<(), ErrorCode>>;

/// Appends every marker, then waits for the replicas.
pub async fn write_txn_markers(
    cx: &Context,
    request: WriteTxnMarkersRequest,
    _version: i16,
) -> Reply<WriteTxnMarkersResponse> {
    // The Alter permission on the cluster is accepted too, so that an operator can abort a hanging
    // transaction.
    let allowed = cx.authorize_unless(
        Operation::Alter,
        Operation::ClusterAction,
        Resource::CLUSTER,
    );
    let image = cx.metadata.image();
    let deadline = cx.clock.now().monotonic + REPLICATION_TIMEOUT;
    let markers = request.markers.into_iter();
    let endings: Vec<_> = markers
        .map(|marker| each_partition(cx, allowed, &image, marker, deadline).boxed())
        .collect();
    Reply::Later(Box::pin(async move {
        WriteTxnMarkersResponse {
            markers: join_all(endings).await,
        }
    }))
}

fn each_partition(
    cx: &Context,
    allowed: Result<Allowed, ErrorCode>,
    image: &MetadataImage,
    marker: WritableTxnMarker,
    deadline: Monotonic,
) -> impl Future<Output = WritableTxnMarkerResult> + Send + use<> {
    let end = TransactionEnd {
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: ProducerEpoch(marker.producer_epoch),
        committed: marker.transaction_result,
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version,
    };
    let topics = marker.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().map(|index| {
            let ending = match allowed {
                Ok(allowed) => end_one(
                    cx,
                    image,
                    (allowed.with(topic.name.as_str()), index),
                    &end,
                    deadline,
                ),
                Err(error) => ready(Err(error)).boxed(),
            };
            ending.map(move |ended| WritableTxnMarkerPartitionResult {
                partition_index: index,
                error_code: ended.err().unwrap_or(ErrorCode::None).code(),
            })
        });
        (topic.name.clone(), join_all(partitions))
    });
    let topics: Vec<_> = topics.collect();
    async move {
        let topics = topics.into_iter().map(|(name, partitions)| async move {
            WritableTxnMarkerTopicResult {
                name,
                partitions: partitions.await,
            }
        });
        WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: join_all(topics).await,
        }
    }
}

/// Writes a transaction marker to one partition. The returned future completes when the marker is
/// replicated.
fn end_one(
    cx: &Context,
    image: &MetadataImage,
    (topic, index): (Allowed<&str>, PartitionIndex),
    end: &TransactionEnd,
    deadline: Monotonic,
) -> PendingMarker {
    let hosted = leaders::find(image, topic).and_then(|topic| leaders::replica(cx, topic, index));
    let hosted = match hosted {
        Ok(hosted) => hosted,
        Err(elsewhere) => return ready(Err(elsewhere.into())).boxed(),
    };
    if *topic == CONSUMER_OFFSETS {
        // A marker for `__consumer_offsets` is written through the group coordinator, which must
        // see it to apply or discard the offsets that the transaction committed.
        let (cx, index, end) = (cx.clone(), topic.with(index), *end);
        return async move { cx.end_offsets_transaction(index, &end).await }.boxed();
    }
    let now = cx.clock.now();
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
    let deadline = cx.clock.instant(deadline);
    async move {
        match timeout_at(deadline, parked).await {
            Ok(Ok(outcome)) => outcome.map_err(|error| ErrorCode::from(&error)),
            Ok(Err(_)) | Err(_) => Err(ErrorCode::from(&ProduceError::TimedOut)),
        }
    }
    .boxed()
}
