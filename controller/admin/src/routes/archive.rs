//! `/archive`: its state, its restore points, and verifying and copying its objects.

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{ArchiveJob, ArchiveStatus, Page, PageQuery, RestorePoint, VerifyArchive};
use kuorum_archive::{PointId, PointReason, PointRef, Store};

use super::health;
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, NoParameters, Query};
use crate::http::pagination::page;
use crate::http::problem::{ApiError, ProblemCode};

/// Returns the archive's state and problems. It sends no request to the store.
#[utoipa::path(get, operation_id = "getArchive", tag = "archive", path = "/api/v1/archive",
    responses((status = 200, body = ArchiveStatus)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    _: Query<NoParameters>,
) -> Json<ArchiveStatus> {
    let (archive, image) = (&admin.archive, admin.quorum.image());
    let findings = health::archive::findings(&admin, &image).await;
    let points = archive.point_status();
    Json(ArchiveStatus {
        url: archive.url().map(str::to_owned),
        prefix: archive.is_enabled().then(|| archive.prefix()),
        ready: archive.status().is_ready,
        interval_ms: image.archive_interval().as_millis() as u64,
        retention_ms: image.archive_retention().as_millis() as u64,
        newest_point: points.newest.map(|it| it.to_string()),
        newest_point_age_ms: points.age.map(|it| it.as_millis() as u64),
        size: archive.status().size,
        chunk_bytes: image.remote_logs().map(|(_, _, log)| log.bytes).sum(),
        tiered_partitions: (image.remote_logs())
            .filter(|(topic_id, index, log)| {
                log.has_remote_records() && !image.needs_refill(*topic_id, *index)
            })
            .count() as u64,
        sources: archive.sources(&image),
        refilling_partitions: (image.remote_logs())
            .filter(|(topic_id, index, _)| image.needs_refill(*topic_id, *index))
            .count() as u64,
        verification: archive.verification().map(|job| ArchiveJob {
            problems: Vec::new(),
            ..job
        }),
        last_verified: archive.last_verified(),
        health: health::report_for(&access, findings),
    })
}

/// Lists the restore points, oldest first. Points inherited from the cluster that this cluster was
/// restored from come before this cluster's own points.
#[utoipa::path(get, operation_id = "listRestorePoints", tag = "archive",
    path = "/api/v1/archive/points", params(PageQuery),
    responses((status = 200, body = Page<RestorePoint>), (status = 409)))]
pub(crate) async fn list_points(
    State(admin): State<Admin>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<RestorePoint>>, ApiError> {
    let store = admin.archive.store();
    let points = listed(&admin, &store).await?.into_iter();
    let key = |point: &PointRef| match store.owns(&point.key) {
        true => format!("{:020}{}", point.id.sequence(), point.id),
        // The leading space sorts before every digit, so the restore points inherited from an
        // earlier cluster are listed first.
        false => format!(" {}", point.id),
    };
    let found = page(&query, "restore points", points, key)?;
    Ok(Json(found.map(|point| RestorePoint {
        inherited: !store.owns(&point.key),
        ..view(point.id, point.reason)
    })))
}

/// Writes a restore point with everything that was acknowledged to `acks=all` producers before
/// this request. It stays for all of `archive.retention.ms`.
#[utoipa::path(post, operation_id = "createRestorePoint", tag = "archive",
    path = "/api/v1/archive/points",
    responses((status = 200, body = RestorePoint), (status = 409)))]
pub(crate) async fn create_point(
    State(admin): State<Admin>,
    _: Query<NoParameters>,
) -> Result<Json<RestorePoint>, ApiError> {
    admin.archive.check_enabled().map_err(unavailable)?;
    let point = admin.archive.create_point().await.map_err(unavailable)?;
    Ok(Json(view(point.id, PointReason::Requested)))
}

/// Starts to read every object of a restore point, and to check its checksums and offsets.
#[utoipa::path(post, operation_id = "verifyArchive", tag = "archive",
    path = "/api/v1/archive/verify", request_body = VerifyArchive,
    responses((status = 200, body = ArchiveJob), (status = 404), (status = 409)))]
pub(crate) async fn verify(
    State(admin): State<Admin>,
    Body(request): Body<VerifyArchive>,
) -> Result<Json<ArchiveJob>, ApiError> {
    let store = admin.archive.store().with_retries();
    let mut points = listed(&admin, &store).await?;
    let image = admin.quorum.image();
    points.retain(|point| match request.point.as_deref() {
        Some(wanted) => point.id.to_string() == wanted,
        None if admin.archive.is_enabled() => store.owns(&point.key),
        None => Some(&*point.id.to_string()) == image.restored_point(),
    });
    let Some(point) = points.pop() else {
        let which = request.point.as_deref().unwrap_or("yet");
        let detail = format!("there is no restore point {which}");
        return Err(ApiError::new(ProblemCode::NotFound, detail));
    };
    let id = point.id.to_string();
    let job = admin.archive.start_verification(point, request.topic);
    if let Some(other) = job.point.as_ref().filter(|it| **it != id) {
        let detail = format!("restore point {other} is being verified: name it to wait for that");
        return Err(ApiError::new(ProblemCode::ArchiveBusy, detail));
    }
    Ok(Json(job))
}

/// Returns the progress or result of the latest verification.
#[utoipa::path(get, operation_id = "getArchiveVerification", tag = "archive",
    path = "/api/v1/archive/verify", responses((status = 200, body = ArchiveJob), (status = 404)))]
pub(crate) async fn verification(
    State(admin): State<Admin>,
    _: Query<NoParameters>,
) -> Result<Json<ArchiveJob>, ApiError> {
    admin.archive.verification().map(Json).ok_or_else(no_job)
}

/// Finishes restores: replicas download their older records from the archive. If this cluster has
/// its own archive, the objects that it still reads from an earlier cluster's archive are copied
/// there. The returned job tracks that copying.
#[utoipa::path(post, operation_id = "copyInherited", tag = "archive",
    path = "/api/v1/archive/copy", responses((status = 200, body = ArchiveJob), (status = 409)))]
pub(crate) async fn copy(
    State(admin): State<Admin>,
    _: Query<NoParameters>,
) -> Result<Json<ArchiveJob>, ApiError> {
    if admin.archive.url().is_some() || !admin.quorum.image().supports_refills() {
        admin.archive.checked_store().map_err(unavailable)?;
    }
    admin.active.begin_refills().await?;
    Ok(Json(admin.archive.start_copy()))
}

/// Returns the progress or result of the latest copy.
#[utoipa::path(get, operation_id = "getInheritedCopy", tag = "archive",
    path = "/api/v1/archive/copy", responses((status = 200, body = ArchiveJob), (status = 404)))]
pub(crate) async fn latest_copy(
    State(admin): State<Admin>,
    _: Query<NoParameters>,
) -> Result<Json<ArchiveJob>, ApiError> {
    admin.archive.latest_copy().map(Json).ok_or_else(no_job)
}

async fn listed(admin: &Admin, store: &Store) -> Result<Vec<PointRef>, ApiError> {
    if admin.quorum.image().archive_sources().is_empty() {
        admin.archive.check_enabled().map_err(unavailable)?;
    }
    let points = admin.archive.all_points(store).await;
    points.map_err(|error| unavailable(error.to_string()))
}

fn view(id: PointId, reason: PointReason) -> RestorePoint {
    RestorePoint {
        id: id.to_string(),
        taken_at_ms: id.taken_at().0,
        reason: reason.name().to_owned(),
        inherited: false,
    }
}

fn unavailable(detail: String) -> ApiError {
    ApiError::new(ProblemCode::ArchiveUnavailable, detail)
}

fn no_job() -> ApiError {
    let detail = "the active controller has not started such a job, or has restarted since";
    ApiError::new(ProblemCode::NotFound, detail)
}
