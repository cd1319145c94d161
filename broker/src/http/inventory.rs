//! The routes that the controllers use while they recover a cluster that has lost its quorum. They
//! list this broker's logs and restore stray logs, which the broker has kept but no longer uses.

use std::sync::Weak;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use kuorum_metadata::rpc::inventory::{PATH_INVENTORY, StrayReport};

use super::common::{HttpServices, WeakServices, has_cluster_id, shutting_down, wrong_cluster};

pub(super) fn routes() -> Router<Weak<HttpServices>> {
    Router::new().route(PATH_INVENTORY, get(list).post(restore))
}

async fn list(services: WeakServices, headers: HeaderMap) -> Response {
    restore(services, headers, Json(Vec::new())).await
}

async fn restore(
    services: WeakServices,
    headers: HeaderMap,
    Json(strays): Json<Vec<StrayReport>>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    // Respond only while a cluster recovery is pending, this broker is registered, and it has not
    // yet applied cluster metadata to its replicas (`is_settled`). Before registration, some logs
    // may not be open yet. Once metadata is applied, the replicas are leaders or followers and
    // their logs may change.
    let has_roles = services.replicas.log_dirs().is_settled();
    let is_pending = services.metadata.image().recovery().is_some();
    if services.membership.epoch().is_none() || has_roles || !is_pending {
        let refusal = "this broker does not wait for a recovery\n";
        return (StatusCode::CONFLICT, refusal).into_response();
    }
    let listed = tokio::task::spawn_blocking(move || services.replicas.inventory(&strays)).await;
    match listed.unwrap_or_else(|error| Err(std::io::Error::other(error))) {
        Ok(inventory) => Json(inventory).into_response(),
        Err(cause) => {
            tracing::error!(%cause, "the logs cannot be listed or restored for the recovery");
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{cause}\n")).into_response()
        }
    }
}
