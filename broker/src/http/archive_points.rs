//! The routes with which the active controller takes restore points.
//!
//! Invariant: a broker takes part in one attempt at a time, and runs each of its steps once and in
//! order. Whatever an attempt delays continues on its own if the controller falls silent.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::post;
use axum::{Extension, Router};
use futures_util::future::{BoxFuture, FutureExt};
use kuorum_metadata::rpc::archive_points::{
    AttemptId, CloseRequest, CloseStage, MAX_BODY_BYTES, PATH_CLOSE, PATH_POINT, PointRequest,
    Step, StepReply, UploadedPartition,
};
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::common::{HttpServices, WeakServices, has_cluster_id, shutting_down, wrong_cluster};
use crate::api::services::BrokerServices;
use crate::replicas::archive::cut::Cut;
use crate::replicas::disk_threads::run_blocking;

/// How long a step waits for the metadata, for commits before the pause, or for the upload.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an attempt is kept without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long topics refuse new transactions. The controller deletes them within half of this time.
const CLOSED_FOR: Duration = Duration::from_secs(20);

enum Phase {
    Begun(Cut),
    Paused(Cut),
    Resumed(Cut),
    /// The upload runs while the controller polls it, so it ends with the controller's interest.
    Uploading(BoxFuture<'static, Result<Vec<UploadedPartition>, String>>),
}

/// The attempt in which this broker takes part.
#[derive(Default)]
pub(super) struct Attempts {
    current: Mutex<Option<(AttemptId, Phase)>>,
    requested: Notify,
}

impl fmt::Debug for Attempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempts").finish_non_exhaustive()
    }
}

impl Attempts {
    /// Drops abandoned attempts until `shutdown` is cancelled, and then the current one.
    pub async fn expire(&self, shutdown: CancellationToken) {
        while !shutdown.is_cancelled() {
            let abandoned = async {
                self.requested.notified().await;
                while timeout(IDLE_TIMEOUT, self.requested.notified())
                    .await
                    .is_ok()
                {}
            };
            shutdown.run_until_cancelled(abandoned).await;
            *self.current.lock().await = None;
        }
    }

    /// Runs one step. A step that fails or is cancelled ends its attempt.
    async fn step(
        &self,
        services: &BrokerServices,
        request: PointRequest,
    ) -> Result<StepReply, String> {
        let PointRequest { attempt, step } = request;
        let mut current = self.current.lock().await;
        if current.as_ref().is_some_and(|(id, _)| *id > attempt)
            || attempt.controller_epoch < services.metadata.image().controller_epoch()
        {
            return Err("a later attempt or controller has taken over".to_owned());
        }
        self.requested.notify_one();
        let phase = current.take().filter(|(id, _)| *id == attempt);
        let (next, reply) = advance(services, phase.map(|(_, phase)| phase), step).await?;
        *current = next.map(|phase| (attempt, phase));
        Ok(reply)
    }
}

async fn advance(
    services: &BrokerServices,
    phase: Option<Phase>,
    step: Step,
) -> Result<(Option<Phase>, StepReply), String> {
    let transactions = &services.transactions;
    let after = |duration: Duration| services.clock.now().monotonic + duration;
    Ok(match (phase, step) {
        (
            None,
            Step::Begin {
                metadata_offset,
                excluded,
            },
        ) => {
            await_metadata(services, metadata_offset).await?;
            // A commit that is stuck must fail the attempt before all others are paused for it.
            transactions
                .await_commits(&excluded, after(STEP_TIMEOUT))
                .await?;
            let cut = Cut::begin(Arc::clone(&services.archive), excluded).await;
            (Some(Phase::Begun(cut)), StepReply::Done)
        }
        (Some(Phase::Begun(cut)), Step::Pause { limit }) => {
            let until = after(limit);
            transactions.pause_commits(until);
            transactions.await_commits(&cut.excluded, until).await?;
            (Some(Phase::Paused(cut)), StepReply::Done)
        }
        (Some(Phase::Paused(mut cut)), step @ (Step::CutOffsets | Step::CutRecords)) => {
            cut.record_ends(step == Step::CutOffsets);
            (Some(Phase::Paused(cut)), StepReply::Done)
        }
        (Some(Phase::Paused(cut)), Step::Resume) => {
            let paused = transactions.resume_commits();
            (Some(Phase::Resumed(cut)), StepReply::Resumed(paused))
        }
        (Some(Phase::Resumed(cut)), Step::CheckUnused { topics }) => {
            let unused = transactions.without_topics(&topics);
            (Some(Phase::Resumed(cut)), StepReply::Unused(unused))
        }
        (
            Some(Phase::Resumed(cut)),
            Step::Upload {
                metadata_offset,
                partitions,
            },
        ) => {
            await_metadata(services, metadata_offset).await?;
            let upload = cut.upload(partitions).boxed();
            (Some(Phase::Uploading(upload)), StepReply::Uploading)
        }
        (Some(Phase::Uploading(mut upload)), Step::Poll) => {
            match timeout(STEP_TIMEOUT, &mut upload).await {
                Ok(uploaded) => (None, StepReply::Uploaded(uploaded?)),
                Err(_) => (Some(Phase::Uploading(upload)), StepReply::Uploading),
            }
        }
        (_, Step::Cancel) => {
            transactions.resume_commits();
            (None, StepReply::Done)
        }
        _ => return Err("it has restarted or become a leader during the attempt".to_owned()),
    })
}

async fn await_metadata(services: &BrokerServices, offset: i64) -> Result<(), String> {
    let metadata = &services.metadata;
    match metadata
        .wait_until(|_| metadata.offset() >= offset, STEP_TIMEOUT)
        .await
    {
        true => Ok(()),
        false => Err("its metadata is behind".to_owned()),
    }
}

pub(super) fn routes(
    attempts: Arc<Attempts>,
    shutdown: CancellationToken,
) -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_POINT, post(point))
        .route(PATH_CLOSE, post(close))
        .route_layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .route_layer(Extension((attempts, shutdown)))
}

async fn point(
    services: WeakServices,
    Extension((attempts, shutdown)): Extension<(Arc<Attempts>, CancellationToken)>,
    headers: HeaderMap,
    Json(request): Json<PointRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let reply = shutdown.run_until_cancelled(attempts.step(&services, request));
    reply
        .await
        .map_or_else(shutting_down, |reply| Json(reply).into_response())
}

async fn close(
    services: WeakServices,
    headers: HeaderMap,
    Json(request): Json<CloseRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    if !has_cluster_id(&services, &headers) {
        return wrong_cluster();
    }
    let is_complete = run_blocking(|| close_topics(&services, &request));
    Json(Ok::<_, String>(is_complete)).into_response()
}

fn close_topics(services: &BrokerServices, request: &CloseRequest) -> bool {
    let (image, now) = (services.metadata.image(), services.clock.now());
    let until = match request.stage {
        CloseStage::Drain | CloseStage::Close => now.monotonic + CLOSED_FOR,
        CloseStage::Reopen => now.monotonic,
    };
    let topics = request
        .topics
        .iter()
        .filter_map(|id| image.topic_by_id(*id));
    let topics: Vec<_> = topics.collect();
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    let mut is_complete = services
        .transactions
        .close_topics(&names, request.stage, until);
    is_complete &= topics.len() == request.topics.len();
    if request.stage != CloseStage::Close {
        return is_complete;
    }
    let groups = &services.coordinators;
    groups.for_each_loaded(|shard| is_complete &= !shard.has_undecided_offsets(&names));
    for topic in topics {
        is_complete &= image.is_closed(topic.id);
        for (index, assigned) in &topic.partitions {
            let hosted = services.replicas.get(topic.id, *index);
            let hosted = hosted.filter(|it| !it.hangs());
            let is_final = hosted.is_some_and(|it| it.with(|partition, _| partition.is_final()));
            is_complete &= is_final || assigned.leader != Some(services.membership.id);
        }
    }
    is_complete
}
