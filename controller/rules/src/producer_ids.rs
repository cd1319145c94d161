//! Allocation of producer id blocks.
//!
//! Invariant: no id is allocated twice, even across failures. The start of the next block is
//! recorded before any id of the current block is used.

use kuorum_metadata::Refusal;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::record::MetadataRecord;
use kuorum_metadata::rpc::{
    AllocateProducerIdsReply, AllocateProducerIdsRequest, PRODUCER_ID_BLOCK_SIZE,
};
use kuorum_protocol::ProducerId;
use kuorum_protocol::error_code::ErrorCode;

use super::{Decision, recovery, registrations};

/// Hands a broker the next block.
pub fn allocate(
    image: &MetadataImage,
    request: &AllocateProducerIdsRequest,
) -> Result<Decision<AllocateProducerIdsReply>, Refusal> {
    registrations::known_incarnation(image, request.broker_id, request.broker_epoch)?;
    // During a cluster recovery, the restored producer id counter may be below ids that are already
    // in use. Allocate none until the recovery has raised it.
    recovery::check_not_pending(image)?;
    let first = image.producer_ids().map_or(ProducerId(0), |ids| ids.next);
    let Some(next) = first.0.checked_add(i64::from(PRODUCER_ID_BLOCK_SIZE)) else {
        return Err(Refusal::new(
            ErrorCode::UnknownServerError,
            "there are no producer ids left",
        ));
    };
    Ok(Decision {
        records: vec![MetadataRecord::ProducerIds {
            broker_id: request.broker_id,
            broker_epoch: request.broker_epoch,
            next_producer_id: ProducerId(next),
        }],
        response: AllocateProducerIdsReply {
            first,
            count: PRODUCER_ID_BLOCK_SIZE,
        },
    })
}
