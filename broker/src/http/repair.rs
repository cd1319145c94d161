//! The routes through which brokers repair their logs from this one's, and controllers learn of its
//! damage.

use std::sync::{Arc, Weak};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use kuorum_metadata::rpc::damage::{DamageReport, PATH_DAMAGE, PATH_REPAIR};

use super::common::{HttpServices, WeakServices, has_cluster_id, shutting_down, wrong_cluster};
use crate::replicas::repair::{self, RepairRequest};

pub(super) fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_DAMAGE, get(damage))
        .route(PATH_REPAIR, post(answer))
}

async fn damage(services: WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    Json(reports(&services)).into_response()
}

pub(super) fn reports(services: &HttpServices) -> Vec<DamageReport> {
    let all = services.replicas.all();
    all.iter().filter_map(|it| repair::report(it)).collect()
}

async fn answer(
    services: WeakServices,
    headers: HeaderMap,
    Json(asked): Json<RepairRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let hosted = services.replicas.get(asked.topic_id, asked.partition);
    let Some(hosted) = hosted.filter(|hosted| !hosted.hangs()) else {
        return (StatusCode::NOT_FOUND, "no such replica is online\n").into_response();
    };
    let threads = Arc::clone(hosted.disk_threads());
    let respond = move || match repair::answer(hosted, &asked.request) {
        Ok(answer) => Json(answer).into_response(),
        Err(cause) => (StatusCode::CONFLICT, format!("{cause}\n")).into_response(),
    };
    threads.run(respond).await
}
