//! EndTxn (API 26): commits or aborts a transaction. The response is sent once the decision is
//! replicated in `__transaction_state`. The transaction markers are written afterwards.

use kuorum_coordinator::transaction::{End, Producer, RAISES_EPOCHS, Request};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use kuorum_protocol::{ProducerEpoch, ProducerId};

use super::error_for_version;
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::coordinators::transactions::producer_of;

/// From this version on clients know PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;
/// From this version on, each commit or abort bumps the producer epoch.
const EPOCH_BUMP_SINCE: i16 = 5;

/// Ends a transaction.
pub async fn end_txn(cx: &Context, request: EndTxnRequest, version: i16) -> EndTxnResponse {
    match end(cx, &request, version).await {
        Ok(producer) => EndTxnResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..EndTxnResponse::default()
        },
        Err(error) => EndTxnResponse {
            error_code: error_for_version(version >= PRODUCER_FENCED_SINCE, error).code(),
            ..EndTxnResponse::default()
        },
    }
}

async fn end(cx: &Context, request: &EndTxnRequest, version: i16) -> Result<Producer, ErrorCode> {
    let id = &request.transactional_id;
    let transaction = cx.transaction(Operation::Write, id)?;
    let end = Request::End(End {
        producer: Producer {
            id: ProducerId(request.producer_id),
            epoch: ProducerEpoch(request.producer_epoch),
        },
        is_commit: request.committed,
        version: match version >= EPOCH_BUMP_SINCE {
            true => RAISES_EPOCHS,
            false => 0,
        },
        fresh: None,
    });
    producer_of(transaction.request(end).await?)
}
