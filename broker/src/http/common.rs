//! The state and the helpers that all HTTP routes share.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply, RpcError};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::group_watch::GroupWatch;
use super::in_sync::{InSync, Reachable};
use super::plaintext::PlaintextNodes;
use crate::api::services::BrokerServices;

/// The components that the routes use.
#[derive(Debug)]
pub(crate) struct HttpServices {
    pub broker: Arc<BrokerServices>,
    pub group_watch: Arc<GroupWatch>,
    /// Held while a thread lists stray logs (logs that the broker no longer uses), so that a hung
    /// disk blocks at most one thread.
    pub stray_listing: Arc<Semaphore>,
    pub in_sync: InSync,
    pub reachable: Reachable,
    pub plaintext_nodes: Option<Arc<PlaintextNodes>>,
}

impl Deref for HttpServices {
    type Target = BrokerServices;

    fn deref(&self) -> &BrokerServices {
        &self.broker
    }
}

/// The broker's components, as HTTP handlers receive them. The reference is weak, so that a slow
/// HTTP client cannot keep the components alive and prevent the logs from closing at shutdown.
pub(crate) type WeakServices = State<Weak<HttpServices>>;

/// Returns the 503 response sent during shutdown.
pub(crate) fn shutting_down() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "shutting down\n").into_response()
}

/// Encodes a result or an error as a JSON response.
pub(crate) fn reply<T: Serialize>(result: Result<T, RpcError>) -> Response {
    Json(match result {
        Ok(answer) => Reply::Ok(answer),
        Err(refusal) => Reply::Err(refusal),
    })
    .into_response()
}

/// Whether the request carries this cluster's id.
pub(crate) fn has_cluster_id(services: &BrokerServices, headers: &HeaderMap) -> bool {
    let cluster = headers.get(HEADER_CLUSTER_ID);
    cluster.and_then(|id| id.to_str().ok()) == Some(services.config.cluster_id.as_str())
}

/// Returns the 403 response for a write request without this cluster's id.
pub(crate) fn wrong_cluster() -> Response {
    (StatusCode::FORBIDDEN, "missing or wrong cluster id\n").into_response()
}
