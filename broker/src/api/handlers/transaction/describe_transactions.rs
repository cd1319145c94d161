//! DescribeTransactions (API 65): returns the state of transactional ids that this broker
//! coordinates.

use kuorum_coordinator::transaction::Transaction;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};

use crate::api::authorizer::{Operation, Resource};
use crate::api::context::Context;

/// Describes each id that is asked for.
pub async fn describe_transactions(
    cx: &Context,
    request: DescribeTransactionsRequest,
    _version: i16,
) -> DescribeTransactionsResponse {
    let ids = request.transactional_ids.into_iter();
    let states = ids.map(|id| match find(cx, &id) {
        Ok(known) => describe(id, known),
        Err(error) => TransactionState {
            error_code: error.code(),
            transactional_id: id,
            ..TransactionState::default()
        },
    });
    DescribeTransactionsResponse {
        transaction_states: states.collect(),
        ..DescribeTransactionsResponse::default()
    }
}

fn find(cx: &Context, id: &str) -> Result<Transaction, ErrorCode> {
    let transaction = cx.transaction(Operation::Describe, id)?;
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    let mut known = transaction
        .get()?
        .ok_or(ErrorCode::TransactionalIdNotFound)?;
    known
        .partitions
        .retain(|topic, _| cx.may(Operation::Describe, Resource::topic(topic)));
    Ok(known)
}

fn describe(id: String, known: Transaction) -> TransactionState {
    let topics = known.partitions.into_iter();
    let topics = topics.map(|(topic, partitions)| TopicData {
        topic,
        partitions: partitions.into_iter().collect(),
    });
    TransactionState {
        transactional_id: id,
        transaction_state: known.state.name().to_owned(),
        transaction_timeout_ms: known.timeout_ms,
        transaction_start_time_ms: known.started_at.0,
        producer_id: known.producer.id.0,
        producer_epoch: known.producer.epoch.0,
        topics: topics.collect(),
        ..TransactionState::default()
    }
}
