//! AddOffsetsToTxn (API 25): adds the group's partition of `__consumer_offsets` to a transaction,
//! so that the transaction can commit offsets.

use kuorum_coordinator::transaction::{Add, Producer, Request};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use kuorum_protocol::{ProducerEpoch, ProducerId};

use super::error_for_version;
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::api::handlers::group::txn_offset_commit::offsets_partition;

/// From this version on clients know PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;

/// Adds the group's partition of `__consumer_offsets`.
pub async fn add_offsets_to_txn(
    cx: &Context,
    request: AddOffsetsToTxnRequest,
    version: i16,
) -> AddOffsetsToTxnResponse {
    let added = add(cx, &request).await;
    let error = added.err().map_or(0, |error| {
        error_for_version(version >= PRODUCER_FENCED_SINCE, error).code()
    });
    AddOffsetsToTxnResponse {
        error_code: error,
        ..AddOffsetsToTxnResponse::default()
    }
}

async fn add(cx: &Context, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let (id, group) = (&request.transactional_id, &request.group_id);
    let transaction = cx.transaction(Operation::Write, id)?;
    let group = cx.group(Operation::Read, group)?;
    let add = Request::Add(Add {
        producer: Producer {
            id: ProducerId(request.producer_id),
            epoch: ProducerEpoch(request.producer_epoch),
        },
        partitions: offsets_partition(cx, &group).await?,
        version: 0,
    });
    let added = transaction.request(add).await;
    added.map(drop)
}
