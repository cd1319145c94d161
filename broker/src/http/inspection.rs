//! Internal HTTP routes behind the admin API's rates, records, settings and clients.
//!
//! Invariant: responses are bounded, no secret leaves the broker, and a request that reads or
//! deletes records must carry this cluster's id. The controller has checked the caller's ACLs.

mod batches;
mod examiner;
mod matcher;
mod pacer;
mod retention;
mod scan;
mod schemas;
mod stored;
mod substring;
mod truncate;
mod view;
mod worker;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use kuorum_admin_api::ClientQuery;
use kuorum_metadata::rpc::activity::{ActivityCursor, BROKER_INTERVAL_MS, PATH_ACTIVITY};
use kuorum_metadata::rpc::inspection::{
    PATH_CLIENTS, PATH_RECORD, PATH_RETENTION, PATH_SCAN, PATH_SETTINGS, PATH_TRUNCATE, ReadRecord,
    RecordScan, RetentionLimits, TruncateRequest,
};
use kuorum_metadata::rpc::mirror_sync::{PATH_READ_BATCHES, ReadBatches};
use kuorum_schema::RegistryOptions;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::http::common::{
    HttpServices, WeakServices, has_cluster_id, reply, shutting_down, wrong_cluster,
};
use scan::Scanner;

/// How long a request for this broker's recent traffic and leader changes waits for new entries.
const ACTIVITY_WAIT: Duration = Duration::from_secs(1);
/// How many requests scan records at a time.
const SCANS: usize = 2;

/// Returns the routes. Requests that wait end when `shutdown` is cancelled.
pub fn routes(
    registry: Option<&RegistryOptions>,
    shutdown: CancellationToken,
) -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_ACTIVITY, get(activity))
        .route(PATH_SCAN, post(scan_records))
        .route(PATH_RECORD, post(whole_record))
        .route(PATH_READ_BATCHES, post(read_batches))
        .route(PATH_TRUNCATE, post(truncate_records))
        .route(PATH_RETENTION, post(preview_retention))
        .route(PATH_SETTINGS, get(settings))
        .route(PATH_CLIENTS, get(clients))
        .layer(Extension(shutdown))
        .layer(Extension(Arc::new(Scanner::new(registry))))
        .layer(Extension(Arc::new(Semaphore::new(SCANS))))
}

async fn activity(
    State(services): WeakServices,
    Extension(shutdown): Extension<CancellationToken>,
    Query(cursor): Query<ActivityCursor>,
) -> Response {
    // Do not hold a strong reference to the services while waiting, because it would keep the logs
    // from closing at shutdown.
    let Some((metrics, clock)) = services
        .upgrade()
        .map(|it| (Arc::clone(&it.metrics), it.clock.clone()))
    else {
        return shutting_down();
    };
    let ready = async {
        loop {
            let changed = metrics.activity.changed.notified();
            let (report, has_traffic) = metrics.activity.read(&clock, cursor);
            if !report.entries.is_empty() {
                return report;
            }
            if has_traffic {
                let rest = BROKER_INTERVAL_MS - clock.wall().0.rem_euclid(BROKER_INTERVAL_MS);
                clock
                    .sleep(Duration::from_millis(rest.unsigned_abs()))
                    .await;
            } else {
                changed.await;
            }
        }
    };
    tokio::select! {
        biased;
        report = ready => return Json(report).into_response(),
        () = clock.sleep(ACTIVITY_WAIT) => {}
        () = shutdown.cancelled() => {}
    }
    Json(metrics.activity.read(&clock, cursor).0).into_response()
}

async fn scan_records(
    State(services): WeakServices,
    Extension(permits): Extension<Arc<Semaphore>>,
    Extension(scanner): Extension<Arc<Scanner>>,
    headers: HeaderMap,
    Json(request): Json<RecordScan>,
) -> Response {
    let (Ok(_permit), Some(services)) = (permits.acquire().await, services.upgrade()) else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    Json(scanner.partitions(&services, &request).await).into_response()
}

async fn whole_record(
    State(services): WeakServices,
    Extension(permits): Extension<Arc<Semaphore>>,
    Extension(scanner): Extension<Arc<Scanner>>,
    headers: HeaderMap,
    Json(request): Json<ReadRecord>,
) -> Response {
    let (Ok(_permit), Some(services)) = (permits.acquire().await, services.upgrade()) else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let record = scanner.whole(&services, request).await;
    let response = scanner.worker.run(move || reply(record)).await;
    response.unwrap_or_else(|| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

async fn read_batches(
    State(services): WeakServices,
    Extension(permits): Extension<Arc<Semaphore>>,
    headers: HeaderMap,
    Json(request): Json<ReadBatches>,
) -> Response {
    let (Ok(_permit), Some(services)) = (permits.acquire().await, services.upgrade()) else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    match batches::read(&services, request).await {
        Some(batches) => batches.into_response(),
        None => (StatusCode::CONFLICT, "the offset cannot be read here\n").into_response(),
    }
}

async fn truncate_records(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(request): Json<TruncateRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    Json(truncate::partitions(&services, &request).await).into_response()
}

async fn preview_retention(
    State(services): WeakServices,
    Json(topics): Json<Vec<RetentionLimits>>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    Json(retention::count(&services, &topics).await).into_response()
}

async fn settings(State(services): WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let file = &services.config.given;
    // Return only documented config keys, because other keys, such as per-listener settings, may
    // hold secrets.
    let described = services
        .metadata
        .image()
        .describe_broker(services.membership.id, file);
    let given = described.iter().filter_map(|described| {
        let (key, value) = (described.key, file.get(described.key.name)?);
        Some((
            key.name,
            if key.is_sensitive() {
                ""
            } else {
                value.as_str()
            },
        ))
    });
    Json(given.collect::<BTreeMap<_, _>>()).into_response()
}

async fn clients(State(services): WeakServices, Query(query): Query<ClientQuery>) -> Response {
    match services.upgrade() {
        Some(services) => Json(services.metrics.open_connections.report(
            &query,
            services.clock.wall(),
            &services.metadata.image(),
        ))
        .into_response(),
        None => shutting_down(),
    }
}
