//! Handlers for the transaction APIs, one per file. They delegate to the coordinator shard (the
//! state machine of one `__transaction_state` partition) that owns the transactional id.

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub mod describe_transactions;
pub mod end_txn;
pub mod init_producer_id;
pub mod list_transactions;
#[cfg(test)]
mod tests;

use kuorum_protocol::error_code::ErrorCode;

use crate::api::context::Context;

/// Replaces PRODUCER_FENCED with INVALID_PRODUCER_EPOCH for clients that predate it.
fn error_for_version(knows_fenced: bool, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}

/// Returns `transaction.partition.verification.enable`: whether leaders verify with the coordinator
/// that a client has added a partition to its transaction.
pub(super) fn is_verified(cx: &Context) -> bool {
    let name = "transaction.partition.verification.enable";
    let file = cx.config.transaction_partition_verification_enable;
    let image = cx.metadata.image();
    image.live_number(cx.membership.id, name, file)
}
