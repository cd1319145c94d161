//! Internal HTTP routes that report on the scrub, and check a part of a replica on request.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use bytes::Bytes;
use kuorum_metadata::rpc::scrub::{
    Digest, DigestKind, PATH_SCRUB, PATH_VERIFY, ReplicaDigests, ScrubReport, VerifyReplica,
};
use kuorum_protocol::crc::{crc32c, crc32c_concat};
use kuorum_protocol::record::{BatchView, DecompressLimit, Record, RecordsReader};
use kuorum_protocol::{Offset, ProducerId, Timestamp};
use kuorum_transport::Clock;
use tokio::sync::Semaphore;

use super::common::{HttpServices, WeakServices, has_cluster_id, shutting_down, wrong_cluster};
use crate::replicas::hosted::Hosted;
use crate::replicas::repair;

/// How many requests verify at a time.
const VERIFICATIONS: usize = 2;
/// The bytes of one read.
const STEP_BYTES: u64 = 1024 * 1024;
/// A request ends after this many reads, this many digests or this much time.
const MAX_STEPS: usize = 64;
const MAX_DIGESTS: usize = 20_000;
const MAX_TIME: Duration = Duration::from_secs(2);

/// The first offsets of aborted transactions, by producer and marker offset.
type Aborted = BTreeMap<(ProducerId, Offset), Offset>;

pub fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_SCRUB, get(report))
        .route(PATH_VERIFY, post(verify))
        .layer(Extension(Arc::new(Semaphore::new(VERIFICATIONS))))
}

async fn report(State(services): WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let seconds = services.metrics.scrub_last_pass.get();
    // Controllers that use the health route take the files from there, with a count of the rest.
    let mut rebuilt_files = services.replicas.log_dirs().rebuilt_files();
    rebuilt_files.truncate(super::health::limits::MAX_REBUILT_FILES);
    let report = ScrubReport {
        progress: services.metrics.scrub_progress.get(),
        last_pass: (seconds > 0).then_some(Timestamp(seconds * 1000)),
        rebuilt_files,
    };
    Json(report).into_response()
}

async fn verify(
    State(services): WeakServices,
    Extension(permits): Extension<Arc<Semaphore>>,
    headers: HeaderMap,
    Json(request): Json<VerifyReplica>,
) -> Response {
    let (Ok(_permit), Some(services)) = (permits.acquire().await, services.upgrade()) else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let hosted = services.replicas.get(request.topic_id, request.partition);
    if let Some(hosted) = hosted.filter(|hosted| !hosted.hangs()) {
        let (threads, clock) = (Arc::clone(hosted.disk_threads()), services.clock.clone());
        if let Some(found) = threads.run(move || read(&hosted, &request, &clock)).await {
            return Json(found).into_response();
        }
    }
    (StatusCode::CONFLICT, "the replica cannot be read here\n").into_response()
}

/// Checks the next part of a replica, and computes its digests. Blocks.
fn read(hosted: &Arc<Hosted>, request: &VerifyReplica, clock: &Clock) -> Option<ReplicaDigests> {
    let began = clock.now().monotonic;
    let (mut found, aborted) = hosted.with(|partition, _| {
        let (log, stable) = (partition.log(), partition.last_stable_offset());
        let from = request.from.max(log.start_offset());
        let (end, damaged_at) = (log.end_offset(), log.damaged_at());
        let found = ReplicaDigests {
            from,
            until: from,
            stable,
            end,
            damaged_at,
            lost_at: None,
            digests: Vec::new(),
        };
        Some((found, log.aborted_since(from).ok()?))
    })?;
    let aborted = aborted
        .iter()
        .map(|it| ((it.producer_id, it.marker), it.first));
    let aborted: Aborted = aborted.collect();
    for _ in 0..MAX_STEPS {
        let plan = hosted.with(|it, _| it.log().plan_verify(found.until, STEP_BYTES));
        let Some(plan) = plan.filter(|_| found.until < found.end) else {
            break;
        };
        let wanted = found.until..found.stable;
        let verified = plan.run(|batch| {
            digest(batch, request.by_record, &aborted, |digest| {
                if wanted.contains(&digest.offset) && found.digests.len() <= MAX_DIGESTS {
                    found.digests.push(digest);
                }
            });
        });
        // Read the damage under the same lock, before a repair can clear it.
        hosted.with(|partition, _| {
            let log = partition.log();
            found.until = log.finish_verify(verified).ok()?;
            found.damaged_at = found.damaged_at.or(log.damaged_at());
            found.from = found.from.max(log.start_offset());
            Some(())
        })?;
        // A read that a compaction interrupted makes no progress, and is repeated.
        found.digests.retain(|digest| digest.offset < found.until);
        if found.digests.len() > MAX_DIGESTS {
            found.until = found.digests.pop()?.offset;
            break;
        }
        if clock.now().monotonic.since(began) >= MAX_TIME {
            break;
        }
    }
    found.lost_at = repair::lost_at(hosted);
    Some(found)
}

/// Passes the digest of `batch`, or those of its records, to `emit`.
fn digest(batch: &BatchView<'_>, by_record: bool, aborted: &Aborted, mut emit: impl FnMut(Digest)) {
    if batch.record_count() == 0 {
        return;
    }
    let (producer, offset) = (batch.producer_id(), batch.last_offset());
    let next_abort = aborted
        .range((producer, offset)..=(producer, Offset(i64::MAX)))
        .next();
    let is_aborted =
        batch.is_transactional() && next_abort.is_some_and(|(_, first)| *first <= offset);
    let of_all = match batch.is_control() {
        true => Some(DigestKind::Marker),
        false => is_aborted.then_some(DigestKind::Aborted),
    };
    let bytes = by_record.then(|| Bytes::copy_from_slice(batch.as_bytes()));
    let records =
        bytes.and_then(|bytes| RecordsReader::new(&bytes, DecompressLimit::CONSUMED).ok());
    let Some(records) = records else {
        let kind = of_all.unwrap_or(DigestKind::Batch);
        return emit(Digest {
            offset,
            checksum: batch.crc(),
            kind,
        });
    };
    for record in records.map_while(Result::ok) {
        let own = match (&record.key, &record.value) {
            (None, _) => DigestKind::Keyless,
            (Some(key), None) => DigestKind::Tombstone(crc32c(key)),
            (Some(key), Some(_)) => DigestKind::Value(crc32c(key)),
        };
        emit(Digest {
            offset: record.offset,
            checksum: checksum(&record),
            kind: of_all.unwrap_or(own),
        });
    }
}

/// Covers what a consumer sees of a record, which stays the same when its batch is compacted.
fn checksum(record: &Record) -> u32 {
    let headers = record.headers.iter();
    let headers = headers.flat_map(|(name, value)| [Some(name.as_bytes()), value.as_deref()]);
    let fields = [record.key.as_deref(), record.value.as_deref()]
        .into_iter()
        .chain(headers);
    fields.fold(crc32c(&record.timestamp.0.to_be_bytes()), |sum, field| {
        field.map_or(!sum, |bytes| crc32c_concat(&sum.to_be_bytes(), bytes))
    })
}
