//! Internal HTTP routes through which the controllers inspect and abort transactions: those that
//! this broker coordinates, and the producers of the partitions that it leads.
//!
//! Invariant: responses are bounded, and a request that aborts a transaction must carry this
//! cluster's id.

pub(crate) mod producers;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Weak;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use kuorum_admin_api as api;
use kuorum_coordinator::transaction::{Request, Transaction};
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::{
    CoordinatorPage, ListQuery, PATH_ABORT_TRANSACTION, PATH_DESCRIBE_TRANSACTION,
    PATH_LOOKUP_PRODUCERS, PATH_TRANSACTIONS, ProducerLookup, ProducerTransaction,
    TransactionRequest,
};
use kuorum_protocol::Timestamp;
use kuorum_protocol::error_code::ErrorCode;

use crate::http::common::{
    HttpServices, WeakServices, has_cluster_id, reply, shutting_down, wrong_cluster,
};

/// Maximum number of transactional ids per response.
const MAX_ITEMS: usize = 1_001;
/// Maximum size of a request body. The largest bodies are the lists of producers whose
/// transactional ids are looked up.
const MAX_BODY_BYTES: usize = 8 * 1024 * 1024;

/// Returns the transaction routes.
pub fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_TRANSACTIONS, get(list))
        .route(PATH_DESCRIBE_TRANSACTION, post(describe))
        .route(PATH_ABORT_TRANSACTION, post(abort))
        .route(PATH_LOOKUP_PRODUCERS, post(lookup_producers))
        .merge(producers::routes())
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

fn summary(id: &str, known: &Transaction, now: Timestamp) -> api::Transaction {
    let started = known.state.is_open().then_some(known.started_at);
    api::Transaction {
        id: id.to_owned(),
        state: known.state.name().to_owned(),
        coordinator: None,
        producer_id: known.producer.id.0,
        producer_epoch: known.producer.epoch.0,
        timeout_ms: known.timeout_ms.into(),
        started_at_ms: started.map(|started| started.0),
        open_ms: started.map(|started| now.millis_since(started).max(0)),
        partitions: known.partitions.values().map(BTreeSet::len).sum(),
        updated_at_ms: known.updated_at.0,
    }
}

/// Lists the transactional ids that this broker coordinates, sorted by id.
async fn list(State(services): WeakServices, Query(query): Query<ListQuery>) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let now = services.clock.now().wall;
    let mut items = Vec::new();
    let partitions = services.transactions.for_each_loaded(|shard| {
        let later = shard.iter().filter(|(id, _)| **id > *query.after);
        let listed = later.map(|(id, known)| summary(id, known, now));
        let wanted = listed.filter(|it| it.open_ms >= query.open_for_ms);
        items.extend(wanted.take(MAX_ITEMS));
    });
    items.sort_by(|a, b| a.id.cmp(&b.id));
    items.truncate(query.limit.unwrap_or(MAX_ITEMS).min(MAX_ITEMS));
    Json(CoordinatorPage {
        items,
        partitions,
        unreachable_brokers: Vec::new(),
    })
    .into_response()
}

async fn describe(
    State(services): WeakServices,
    Json(TransactionRequest { id }): Json<TransactionRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let found = services
        .transactions
        .act(&id, |shard, now, _| {
            let known = shard.get(&id).ok_or(ErrorCode::TransactionalIdNotFound)?;
            let topics = known
                .partitions
                .iter()
                .map(|(topic, partitions)| api::TransactionTopic {
                    topic: topic.clone(),
                    partitions: partitions.iter().copied().collect(),
                });
            Ok(api::TransactionDetail {
                transaction: summary(&id, known, now.wall),
                topics: topics.collect(),
                filtered: false,
            })
        })
        .flatten();
    reply(found.map_err(|error| refused(&id, error)))
}

/// Aborts a transactional id's open transaction and fences its producer.
async fn abort(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(TransactionRequest { id }): Json<TransactionRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let aborted = services
        .transactions
        .take(&id, Request::Abort, &services.producer_ids)
        .await;
    reply(aborted.map(drop).map_err(|error| refused(&id, error)))
}

fn refused(id: &str, error: ErrorCode) -> RpcError {
    let sentence = match error {
        ErrorCode::TransactionalIdNotFound => format!("there is no transactional id {id:?}"),
        ErrorCode::InvalidTxnState => format!(
            "nothing was changed: {id:?} has no open transaction, or its outcome is decided and its markers \
             are being written"
        ),
        ErrorCode::ConcurrentTransactions => {
            format!("{id:?} is ending a transaction: retry")
        }
        ErrorCode::CoordinatorLoadInProgress => {
            format!("{id:?} is temporarily unavailable: its coordinator is loading")
        }
        ErrorCode::NotCoordinator => {
            format!("{id:?} is temporarily unavailable: its coordinator is changing")
        }
        _ => format!(
            "the coordinator of {id:?} could not confirm the change ({}): it may have been applied, so check \
             before retrying",
            error.name()
        ),
    };
    RpcError::new(error, sentence)
}

/// Looks up the transactional id of each producer. Results are in request order.
async fn lookup_producers(
    State(services): WeakServices,
    Json(lookups): Json<Vec<ProducerLookup>>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let now = services.clock.now().wall;
    let mut items: Vec<Option<ProducerTransaction>> = vec![None; lookups.len()];
    let partitions = services.transactions.for_each_loaded(|shard| {
        for (id, known) in shard.iter() {
            for (lookup, item) in lookups.iter().zip(&mut items) {
                if lookup.producer_id == known.producer.id {
                    let listed = summary(id, known, now);
                    let is_part = known.has(&lookup.topic, lookup.partition);
                    *item = Some(ProducerTransaction {
                        includes_partition: known.state.is_open() && is_part,
                        id: listed.id,
                        state: listed.state,
                        timeout_ms: listed.timeout_ms,
                        open_ms: listed.open_ms,
                    });
                }
            }
        }
    });
    Json(CoordinatorPage {
        items,
        partitions,
        unreachable_brokers: Vec::new(),
    })
    .into_response()
}
