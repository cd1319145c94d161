//! `GET /internal/v1/mirrors`: how far the mirrored partitions that this broker leads have come.

use std::sync::Weak;

use axum::extract::State;
use axum::response::{IntoResponse, Json, Response};
use axum::{Router, routing::get};
use kuorum_metadata::rpc::mirror::{MirrorReport, PATH_MIRRORS};

use super::common::{HttpServices, WeakServices, shutting_down};

pub fn routes() -> Router<Weak<HttpServices>> {
    Router::new().route(PATH_MIRRORS, get(mirrors))
}

async fn mirrors(State(services): WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    Json(reports(&services)).into_response()
}

pub(super) fn reports(services: &HttpServices) -> Vec<MirrorReport> {
    let (image, now) = (services.metadata.image(), services.clock.now());
    let mut replicas = services.replicas.all();
    replicas.retain(|hosted| image.mirror_topic(hosted.topic_id).is_some() && !hosted.hangs());
    let reports = replicas
        .iter()
        .filter_map(|hosted| hosted.with(|partition, _| partition.mirror_report(now)));
    reports.collect()
}
