//! WriteTxnMarkers (API 27): writes commit and abort markers for a transaction coordinator.

use futures_util::future::{FutureExt, join_all, ready};
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kuorum_protocol::record::TransactionEnd;
use kuorum_protocol::{PartitionIndex, ProducerEpoch, ProducerId};

use super::leaders;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::reply::Reply;
use crate::coordinators::transactions::marker_writer::PendingMarker;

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
    let markers = request.markers.into_iter();
    let endings: Vec<_> = markers
        .map(|marker| each_partition(cx, allowed, &image, marker).boxed())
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
                Ok(allowed) => end_one(cx, image, (allowed.with(topic.name.as_str()), index), &end),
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
) -> PendingMarker {
    let hosted = leaders::find(image, topic).and_then(|topic| leaders::replica(cx, topic, index));
    match hosted {
        Ok(hosted) => cx.write_marker(topic.with(&hosted), end),
        Err(elsewhere) => ready(Err(elsewhere.into())).boxed(),
    }
}
