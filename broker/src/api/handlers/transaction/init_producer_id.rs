//! InitProducerId (API 22): assigns a producer id and epoch. A producer without a transactional id
//! gets a new producer id. If the request has a transactional id, the previous producer with that
//! transactional id is fenced.

use kuorum_coordinator::transaction::{Init, Producer, Request};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use kuorum_protocol::{ProducerEpoch, ProducerId};
use tracing::warn;

use super::error_for_version;
use crate::api::authorizer::Operation;
use crate::api::context::Context;
use crate::coordinators::transactions::producer_of;

/// From this version on clients know PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 4;

/// Returns a new producer id, or the next epoch of an existing one.
pub async fn init_producer_id(
    cx: &Context,
    request: InitProducerIdRequest,
    version: i16,
) -> InitProducerIdResponse {
    let producer = match &request.transactional_id {
        None => new(cx).await,
        Some(id) => take_over(cx, id, &request).await,
    };
    match producer {
        Ok(producer) => InitProducerIdResponse {
            producer_id: producer.id.0,
            producer_epoch: producer.epoch.0,
            ..InitProducerIdResponse::default()
        },
        Err(error) => InitProducerIdResponse {
            error_code: error_for_version(version >= PRODUCER_FENCED_SINCE, error).code(),
            producer_id: ProducerId::NONE.0,
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        },
    }
}

async fn new(cx: &Context) -> Result<Producer, ErrorCode> {
    let id = cx.producer_ids()?.next().await.map_err(|error| {
        warn!(cause = %error, "a producer id could not be allocated");
        // Report the failure as COORDINATOR_LOAD_IN_PROGRESS, because clients retry InitProducerId
        // after that error but treat most others as fatal.
        ErrorCode::CoordinatorLoadInProgress
    })?;
    let epoch = ProducerEpoch(0);
    Ok(Producer { id, epoch })
}

async fn take_over(
    cx: &Context,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    let transaction = cx.transaction(Operation::Write, id)?;
    let expected = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(Producer {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        }),
    };
    let init = Request::Init(Init {
        timeout_ms: request.transaction_timeout_ms,
        expected,
        fresh: None,
    });
    producer_of(transaction.request(init).await?)
}
