//! TxnOffsetCommit (API 28): adds offsets to a transaction. They take effect when it commits.

use std::collections::BTreeSet;

use kuorum_coordinator::transaction::{Partitions, Producer};
use kuorum_coordinator::{Commit, Committer};
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use kuorum_protocol::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

use super::find_coordinator::create_if_missing;
use super::offset_commit::{check, reaches_group};
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Context, GroupAccess, TransactionAccess};
use crate::api::handlers::transaction::is_verified;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;
use crate::coordinators::transactions::verifier::VerifyMode;

/// From this version on, clients do not send AddOffsetsToTxn first. The group coordinator adds the
/// offsets to the transaction on their behalf (KIP-890).
const IMPLICIT_ADD_SINCE: i16 = 5;
/// From this version on clients know TRANSACTION_ABORTABLE.
const ABORTABLE_ERROR_SINCE: i16 = 4;
/// From this version on, clients retry on COORDINATOR_LOAD_IN_PROGRESS.
const RETRIES_LOADING_SINCE: i16 = 2;
/// From this version on, topics are identified by id, and clients know GROUP_ID_NOT_FOUND and
/// STALE_MEMBER_EPOCH (KIP-1319).
const TOPIC_IDS_SINCE: i16 = 6;

/// Commits the valid offsets and returns a result per partition.
pub async fn txn_offset_commit(
    cx: &Context,
    mut request: TxnOffsetCommitRequest,
    version: i16,
) -> TxnOffsetCommitResponse {
    let (id, group) = (request.transactional_id.clone(), request.group_id.clone());
    let access = cx
        .transaction(Operation::Write, &id)
        .and_then(|transaction| Ok((transaction, cx.group(Operation::Read, &group)?)));
    let image = cx.metadata.image();
    let mut commits = Vec::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in std::mem::take(&mut request.topics) {
        let known = match version >= TOPIC_IDS_SINCE {
            true => image.topic_by_id(TopicId(topic.topic_id)),
            false => image.topic(&topic.name),
        };
        let name = known.map_or(&topic.name, |topic| &topic.name);
        let allowed = match (&access, known) {
            (Err(error), _) => Err(*error),
            (_, None) if version >= TOPIC_IDS_SINCE => Err(ErrorCode::UnknownTopicId),
            _ => cx.authorize(Operation::Read, Resource::topic(name)),
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.partition_index;
            let is_there = known.is_some_and(|topic| topic.partition(index).is_some());
            let note = partition.committed_metadata.unwrap_or_default();
            let checked = allowed.and_then(|_| check(cx, is_there, &note));
            partitions.push(TxnOffsetCommitResponsePartition {
                partition_index: index,
                error_code: super::code(&checked),
            });
            if checked.is_ok() {
                commits.push(Commit {
                    topic: name.clone(),
                    partition: index,
                    offset: Offset(partition.committed_offset),
                    leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    metadata: note,
                    retention_ms: None,
                });
            }
        }
        topics.push(TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions,
        });
    }
    let mut all = topics.iter().flat_map(|topic| &topic.partitions);
    if all.any(|partition| reaches_group(partition.error_code))
        && let Ok(access) = &access
        && let Err(error) = commit(cx, access, request, commits, version).await
    {
        let error = error_for_version(version, error).code();
        let all = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for partition in all.filter(|partition| reaches_group(partition.error_code)) {
            partition.error_code = error;
        }
    }
    TxnOffsetCommitResponse {
        topics,
        ..TxnOffsetCommitResponse::default()
    }
}

async fn commit(
    cx: &Context,
    (transaction, group): &(TransactionAccess<'_>, GroupAccess<'_>),
    request: TxnOffsetCommitRequest,
    commits: Vec<Commit>,
    version: i16,
) -> Result<(), ErrorCode> {
    if group.id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let producer = Producer {
        id: ProducerId(request.producer_id),
        epoch: ProducerEpoch(request.producer_epoch),
    };
    let place = offsets_partition(cx, group).await?;
    let mode = match version >= IMPLICIT_ADD_SINCE {
        true => VerifyMode::Add,
        false => VerifyMode::Verify,
    };
    let who = Committer {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
        connection: cx.connection,
        classic_only: false,
    };
    let is_open = async {
        if mode == VerifyMode::Verify && !is_verified(cx) {
            return Ok(());
        }
        let verdicts = transaction.verify(producer, place, mode).await;
        verdicts.into_values().collect()
    };
    group
        .commit_in_transaction(&who, producer, commits, is_open)
        .await
}

/// Returns the partition of `__consumer_offsets` to which a transaction writes this group's
/// offsets. Creates that topic if it is missing, because a producer may commit offsets before any
/// client has caused its creation by looking up a group coordinator.
pub(crate) async fn offsets_partition(
    cx: &Context,
    group: &GroupAccess<'_>,
) -> Result<Partitions, ErrorCode> {
    create_if_missing(cx, group.id.with(CONSUMER_OFFSETS)).await;
    let index = Coordinators::<Groups>::partition_of(&cx.metadata.image(), *group.id);
    let index = index.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    Ok([(CONSUMER_OFFSETS.to_owned(), BTreeSet::from([index]))].into())
}

/// Maps an error to one that clients of this version handle correctly.
fn error_for_version(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::GroupIdNotFound | ErrorCode::StaleMemberEpoch if version < TOPIC_IDS_SINCE => {
            ErrorCode::IllegalGeneration
        }
        ErrorCode::TransactionAbortable if version < ABORTABLE_ERROR_SINCE => {
            ErrorCode::InvalidTxnState
        }
        // Older clients fail after CONCURRENT_TRANSACTIONS, and franz-go aborts. After
        // COORDINATOR_LOAD_IN_PROGRESS, all clients retry without looking up the coordinator again.
        ErrorCode::ConcurrentTransactions => {
            error_for_version(version, ErrorCode::CoordinatorLoadInProgress)
        }
        ErrorCode::CoordinatorLoadInProgress if version < RETRIES_LOADING_SINCE => {
            ErrorCode::CoordinatorNotAvailable
        }
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_every_version_retry_while_the_previous_transaction_ends() {
        for (version, expected) in [
            (1, ErrorCode::CoordinatorNotAvailable),
            (3, ErrorCode::CoordinatorLoadInProgress),
            (5, ErrorCode::CoordinatorLoadInProgress),
        ] {
            let found = error_for_version(version, ErrorCode::ConcurrentTransactions);
            assert_eq!(found, expected, "{version}");
        }
    }
}
