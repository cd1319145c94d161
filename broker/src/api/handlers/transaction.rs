//! The APIs of transactions, one file each. What they ask for is decided by the shard of the
//! transactional id.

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

/// What a client hears that knows PRODUCER_FENCED, or an earlier one.
fn error_for_version(knows_fenced: bool, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        error => error,
    }
}

/// `transaction.partition.verification.enable`: whether coordinators are asked if a transaction has
/// what its client says that it has added.
pub(super) fn is_verified(cx: &Context) -> bool {
    let name = "transaction.partition.verification.enable";
    let file = cx.config.transaction_partition_verification_enable;
    let image = cx.metadata.image();
    image.live_number(cx.membership.id, name, file)
}
