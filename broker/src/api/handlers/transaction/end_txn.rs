//! EndTxn (API 26): commits or aborts a transaction. The response is sent once the decision is
//! replicated in `__transaction_state`. The transaction markers are written afterwards.

use kuorum_coordinator::transaction::{End, Producer, RAISES_EPOCHS, Request};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use kuorum_protocol::{ProducerEpoch, ProducerId};

use super::error_for_version;
use crate::api::authorizer::Operation;
use crate::api::client_library::ClientLibrary;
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
    match transaction.request(end).await {
        Err(ErrorCode::InvalidTxnState) if !request.committed => Err(nothing_to_abort(version)),
        Err(ErrorCode::InvalidTxnState) => Err(nothing_to_commit(cx.library, version)),
        response => producer_of(response?),
    }
}

/// Returns the error for a commit that finds no open transaction, usually because the transaction
/// has timed out.
///
/// Both PRODUCER_FENCED and INVALID_TXN_STATE are fatal to a Java producer, but Kafka Streams
/// replaces the producer only after PRODUCER_FENCED, and otherwise shuts down (KAFKA-20785). The
/// Rust client continues only after INVALID_TXN_STATE.
fn nothing_to_commit(library: ClientLibrary, version: i16) -> ErrorCode {
    match (library, version) {
        (ClientLibrary::Java, EPOCH_BUMP_SINCE..) => ErrorCode::ProducerFenced,
        _ => ErrorCode::InvalidTxnState,
    }
}

/// Returns the error for an abort that finds no open transaction.
///
/// librdkafka, which sends versions 0 and 1, also aborts a transaction whose first
/// AddPartitionsToTxn is still in flight, and may then be refused. INVALID_TXN_STATE is fatal to
/// librdkafka, but after UNKNOWN_PRODUCER_ID it gets a new epoch and continues. Reporting success
/// would be wrong for a client that aborts because it missed the response to its commit.
fn nothing_to_abort(version: i16) -> ErrorCode {
    match version {
        0..=1 => ErrorCode::UnknownProducerId,
        _ => ErrorCode::InvalidTxnState,
    }
}
