//! AddPartitionsToTxn (API 24): adds partitions to a transaction before the producer writes to
//! them. From version 4, a request can hold several transactions. Each of them can set
//! `verify_only`, to check that its partitions were added instead of adding them. Partition leaders
//! send these versions on behalf of producers (KIP-890), and some clients use them too.
//!
//! Invariant: a client needs the same permissions in every version, and its request has the same
//! effect.

use kuorum_coordinator::transaction::{Add, Partitions, Producer, Request};
use kuorum_metadata::image::is_internal_topic;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use kuorum_protocol::{PartitionIndex, ProducerEpoch, ProducerId};

use super::error_for_version;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;
use crate::coordinators::transactions::verifier::{Verdicts, VerifyMode, each, same_for_all};

/// From this version on clients know PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;
/// From this version on, a request has a list of transactions.
const BATCHES_SINCE: i16 = 4;

/// Adds partitions to a transaction, or verifies that they were added.
pub async fn add_partitions_to_txn(
    cx: &Context,
    request: AddPartitionsToTxnRequest,
    version: i16,
) -> AddPartitionsToTxnResponse {
    if version < BATCHES_SINCE {
        let only = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        let verdicts = decide(cx, &only, false).await;
        let mut topics = results(verdicts, version >= PRODUCER_FENCED_SINCE);
        let requested = only.topics.into_iter();
        let empty = requested.filter(|topic| topic.partitions.is_empty());
        topics.extend(empty.map(|topic| AddPartitionsToTxnTopicResult {
            name: topic.name,
            results_by_partition: Vec::new(),
        }));
        return AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below: topics,
            ..AddPartitionsToTxnResponse::default()
        };
    }
    let mut response = AddPartitionsToTxnResponse::default();
    // Handle the transactions one at a time, so that a request cannot start an unbounded number of
    // writes. Leaders and stock clients send only one transaction per request.
    for asked in request.transactions {
        let verdicts = decide(cx, &asked, cx.is_node).await;
        response
            .results_by_transaction
            .push(AddPartitionsToTxnResult {
                transactional_id: asked.transactional_id,
                topic_results: results(verdicts, true),
            });
    }
    response
}

/// Handles one transaction of a request. `is_leader` is true if a partition leader, not a client,
/// sent the request.
async fn decide(cx: &Context, asked: &AddPartitionsToTxnTransaction, is_leader: bool) -> Verdicts {
    let partitions = partitions_of(&asked.topics);
    let transaction = match cx.transaction(Operation::Write, &asked.transactional_id) {
        Ok(transaction) => transaction,
        Err(error) => return same_for_all(&partitions, Err(error)),
    };
    if let Some(refused) = refused(cx, &partitions, is_leader) {
        return refused;
    }
    let producer = Producer {
        id: ProducerId(asked.producer_id),
        epoch: ProducerEpoch(asked.producer_epoch),
    };
    let mode = match (asked.verify_only, is_leader) {
        (true, false) if asked.transactional_id.is_empty() => {
            return same_for_all(&partitions, Err(ErrorCode::InvalidRequest));
        }
        (true, _) => VerifyMode::Verify,
        (false, true) => VerifyMode::Add,
        // A leader adds partitions only for producers whose epoch rises with each transaction. A
        // client that adds them itself uses the older protocol, whatever its request's version.
        (false, false) => {
            let add = Request::Add(Add {
                producer,
                partitions: partitions.clone(),
                version: 0,
            });
            let added = transaction.request(add).await;
            return same_for_all(&partitions, added.map(drop));
        }
    };
    transaction.verify_here(producer, partitions, mode).await
}

fn partitions_of(topics: &[AddPartitionsToTxnTopic]) -> Partitions {
    let mut all = Partitions::new();
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let known = all.entry(topic.name.clone()).or_default();
        known.extend(&topic.partitions);
    }
    all
}

/// Returns an error for each partition if the request must be refused. If any partition cannot be
/// added, the whole request is refused.
fn refused(cx: &Context, partitions: &Partitions, is_leader: bool) -> Option<Verdicts> {
    let image = cx.metadata.image();
    let check = |topic: &str, index: PartitionIndex| {
        // Clients may not add internal topics here. They add a group's `__consumer_offsets`
        // partition with AddOffsetsToTxn, which needs Read permission on the group.
        if is_internal_topic(topic) && !is_leader {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        cx.authorize(Operation::Write, Resource::topic(topic))
            .and_then(|_| {
                let known = image
                    .topic(topic)
                    .filter(|it| it.partition(index).is_some());
                let id = known.ok_or(ErrorCode::UnknownTopicOrPartition)?.id;
                match image.mirror_topic(id).is_some_and(|it| it.is_following()) {
                    true => Err(ErrorCode::PolicyViolation),
                    false => Ok(()),
                }
            })
    };
    let mut verdicts = each(partitions, check);
    if verdicts.values().all(Result::is_ok) {
        return None;
    }
    let error = error_for_the_others(&verdicts);
    for verdict in verdicts.values_mut().filter(|verdict| verdict.is_ok()) {
        *verdict = Err(error);
    }
    Some(verdicts)
}

/// Returns the error for the valid partitions of a refused request. An unknown partition may be so
/// new that this broker has not heard of it. Clients retry the unknown partition, but librdkafka
/// and sarama abort the transaction if another partition has OPERATION_NOT_ATTEMPTED.
#[cfg_attr(feature = "mutations", without(
    UnknownPartitionAborts => ErrorCode::OperationNotAttempted
))]
fn error_for_the_others(verdicts: &Verdicts) -> ErrorCode {
    let mut errors = verdicts.values().filter_map(|verdict| verdict.err());
    match errors.all(|error| error == ErrorCode::UnknownTopicOrPartition) {
        true => ErrorCode::UnknownTopicOrPartition,
        false => ErrorCode::OperationNotAttempted,
    }
}

fn results(verdicts: Verdicts, knows_fenced: bool) -> Vec<AddPartitionsToTxnTopicResult> {
    let mut topics: Vec<AddPartitionsToTxnTopicResult> = Vec::new();
    for ((name, index), verdict) in verdicts {
        let result = AddPartitionsToTxnPartitionResult {
            partition_index: index,
            partition_error_code: verdict
                .err()
                .map_or(0, |error| error_for_version(knows_fenced, error).code()),
        };
        match topics.last_mut().filter(|topic| topic.name == name) {
            Some(topic) => topic.results_by_partition.push(result),
            None => topics.push(AddPartitionsToTxnTopicResult {
                name,
                results_by_partition: vec![result],
            }),
        }
    }
    topics
}
