//! The routes through which the active controller checks this broker's archive store, and learns
//! what fails here.

use std::sync::Weak;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use kuorum_metadata::rpc::archive_check::{
    ArchiveReport, Confirmation, PATH_ARCHIVE_CONFIRMED, PATH_ARCHIVE_PROBE, PATH_ARCHIVE_REPORT,
    Probe,
};

use super::common::{HttpServices, WeakServices, has_cluster_id, shutting_down, wrong_cluster};

/// The most problems in one report, which keeps it below the controllers' size limit.
const MAX_PROBLEMS: usize = 1_000;

pub(super) fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_ARCHIVE_PROBE, post(probe))
        .route(PATH_ARCHIVE_CONFIRMED, post(confirm))
        .route(PATH_ARCHIVE_REPORT, get(report))
}

async fn probe(services: WeakServices, Json(probe): Json<Probe>) -> Response {
    let Some(store) = services.upgrade().map(|it| it.archive.store()) else {
        return shutting_down();
    };
    Json(store.read_probe(&probe).await).into_response()
}

async fn confirm(
    services: WeakServices,
    headers: HeaderMap,
    Json(confirmation): Json<Confirmation>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let epoch = services.membership.phase().epoch;
    let is_confirmed = epoch.is_some_and(|it| confirmation.brokers.contains(&it));
    services.archive.set_confirmed(is_confirmed);
    StatusCode::NO_CONTENT.into_response()
}

async fn report(services: WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    Json(current_report(&services)).into_response()
}

pub(super) fn current_report(services: &HttpServices) -> ArchiveReport {
    let problems = services.archive.problems();
    let listed = problems.iter().take(MAX_PROBLEMS).map(|it| {
        let text = format!("{}: {}", it.activity, it.cause);
        (it.topic_id, it.partition, text)
    });
    ArchiveReport {
        url: services.config.archive.url.clone(),
        problems: listed.collect(),
        omitted: problems.len().saturating_sub(MAX_PROBLEMS),
        refills: services.archive.refills(),
    }
}
