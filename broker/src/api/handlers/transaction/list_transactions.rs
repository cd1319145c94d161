//! ListTransactions (API 66): the transactional ids that this broker coordinates. Clients ask every
//! broker.

use std::time::Duration;

use kuorum_coordinator::transaction::{Filter, State};
use kuorum_protocol::ProducerId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};

use crate::api::context::Context;

/// Transient states of Kafka's coordinator that Kuorum never enters.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Lists the transactional ids that match the request's filters.
pub async fn list_transactions(
    cx: &Context,
    request: ListTransactionsRequest,
    _version: i16,
) -> ListTransactionsResponse {
    let (mut states, mut unknown) = (Vec::new(), Vec::new());
    let is_for_some = !request.state_filters.is_empty();
    for name in request.state_filters {
        match State::ALL.into_iter().find(|state| state.name() == name) {
            Some(state) => states.push(state),
            None if UNUSED_STATES.contains(&&*name) => {}
            None => unknown.push(name),
        }
    }
    let pattern = request
        .transactional_id_pattern
        .filter(|one| !one.is_empty());
    let filter = pattern.map(|one| Filter::pattern(&one)).transpose();
    if filter.is_err() {
        unknown.clear();
    }
    let filter = filter.map(|pattern| Filter {
        states,
        producers: request
            .producer_id_filters
            .into_iter()
            .map(ProducerId)
            .collect(),
        open_for: u64::try_from(request.duration_filter)
            .ok()
            .map(Duration::from_millis),
        pattern,
    });
    let listed = filter.and_then(|filter| match is_for_some && filter.states.is_empty() {
        true => Ok(Vec::new()),
        false => list(cx, &filter),
    });
    ListTransactionsResponse {
        error_code: listed.as_ref().err().map_or(0, |error| error.code()),
        unknown_state_filters: unknown,
        transaction_states: listed.unwrap_or_default(),
        ..ListTransactionsResponse::default()
    }
}

fn list(cx: &Context, filter: &Filter) -> Result<Vec<TransactionState>, ErrorCode> {
    let now = cx.clock.now().wall;
    let mut found = Vec::new();
    cx.for_each_transaction(|id, known| {
        if filter.matches(id, known, now) {
            found.push(TransactionState {
                transactional_id: id.to_owned(),
                producer_id: known.producer.id.0,
                transaction_state: known.state.name().to_owned(),
            });
        }
    })?;
    Ok(found)
}
