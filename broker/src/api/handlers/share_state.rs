//! APIs 83 to 87, with which brokers read and change the stored state of share-partitions.

use futures_util::{StreamExt, stream};
use kuorum_coordinator::share::state::{ShareKey, StateRequest};
use kuorum_protocol::ErrorCode;

use super::denied::Denied;
use crate::api::context::ClusterAccess;
use crate::coordinators::shares::state_messages::{Outcome, StateMessage};

/// How many of a request's partitions are handled at once.
const CONCURRENT_PARTITIONS: usize = 64;

/// Passes each partition's request to this broker's share coordinator.
pub async fn share_state<Q: StateMessage>(
    cx: &ClusterAccess<'_>,
    request: Q,
    _: i16,
) -> Q::Response {
    let requests = request.unpack();
    if requests.iter().all(|(key, _)| key.group.is_empty()) {
        return Default::default();
    }
    let outcomes = stream::iter(requests).map(|(key, request)| handle(cx, key, request));
    let outcomes: Vec<_> = outcomes.buffered(CONCURRENT_PARTITIONS).collect().await;
    request.pack_response(outcomes.into_iter())
}

async fn handle(cx: &ClusterAccess<'_>, key: ShareKey, request: Option<StateRequest>) -> Outcome {
    let request = request.ok_or(ErrorCode::InvalidRequest)?;
    cx.services().share_state.shards.handle(&key, request).await
}

impl<Q: StateMessage> Denied for Q {
    fn denied(self, error: ErrorCode) -> Self::Response {
        self.pack_response(std::iter::repeat(Err(error)))
    }
}
