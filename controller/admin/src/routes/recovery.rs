//! `GET /cluster/backup` and `POST /cluster/recovery`.

use axum::Extension;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use kuorum_admin_api::{
    RecoveryBroker, RecoveryPartition, RecoveryPlan, RecoveryRequest, RecoveryTopic,
};
use kuorum_metadata::backup::Backup;
use kuorum_metadata::record::RecoverySource;
use kuorum_metadata::{MetadataImage, Refusal};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, TopicId};
use kuorum_rules::recovery::{self, Action, Choices, Plan, Survey, TopicPlan};
use kuorum_rules::restore::refill_bytes;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, NoParameters, Query};
use crate::http::problem::{ApiError, ProblemCode};

/// Downloads a backup of the cluster's metadata, for use with `kuorum-controller recover`. The file
/// contains credentials, but no topic records or consumer group offsets.
#[utoipa::path(get, operation_id = "getBackup", tag = "recovery", path = "/api/v1/cluster/backup",
    responses((status = 200, description = "The backup", content_type = "application/octet-stream")))]
pub(crate) async fn backup(
    State(admin): State<Admin>,
    _: Query<NoParameters>,
) -> Result<Response, ApiError> {
    let image = admin.quorum.image();
    recovery::check_not_pending(&image)?;
    let backup = Backup {
        cluster_id: admin.quorum.identity().cluster_id.clone(),
        taken_at: admin.clock.now().wall,
        image: MetadataImage::clone(&image),
    };
    let bytes = tokio::task::spawn_blocking(move || backup.encode()).await;
    let bytes =
        bytes.map_err(|it| ApiError::kafka(ErrorCode::UnknownServerError, it.to_string()))?;
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

/// Plans the recovery of a cluster by comparing the restored metadata with the brokers' logs. If
/// `confirm` holds the plan's id, carries out the plan, after which the brokers serve clients
/// again.
#[utoipa::path(post, operation_id = "recoverCluster", tag = "recovery", path = "/api/v1/cluster/recovery",
    request_body = RecoveryRequest, responses((status = 200, body = RecoveryPlan), (status = 409)))]
pub(crate) async fn recover(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Body(request): Body<RecoveryRequest>,
) -> Result<Json<RecoveryPlan>, ApiError> {
    let choices = choices(&request)?;
    let (image, brokers) = (admin.quorum.image(), &admin.broker_client);
    let cluster_id = &admin.quorum.identity().cluster_id;
    let mut survey = Survey::default();
    if image.recovery().is_some() {
        survey.inventories = brokers.inventories(&image, cluster_id).await;
        let now = admin.clock.now().monotonic;
        survey.not_restarted = admin.active.foreign_brokers().list(now);
    }
    let plan = recovery::plan(&image, &survey, &choices)?;
    let Some(confirmed) = request.confirm else {
        let replicas = restored_replicas(&plan, &image, request.rehearsal);
        // Add the disk space warnings after the plan's id has been computed. Free space changes all
        // the time, so it must not affect the id.
        let mut view = view(plan, &image, false);
        view.warnings.extend(admin.archive.space_warnings(replicas));
        return Ok(Json(view));
    };
    plan.check()?;
    if confirmed != plan.id() {
        let detail = "this is not the id of the current plan: brokers, logs or settings have \
                      changed. Nothing was done; look at the plan again";
        return Err(ApiError::new(ProblemCode::PlanChanged, detail).in_field("/confirm"));
    }
    let restored = brokers.restore_strays(&image, cluster_id, &plan.restore);
    survey.inventories.extend(restored.await);
    let finished = admin
        .active
        .finish_recovery(&survey, &choices, access.actor());
    Ok(Json(view(finished.await?, &image, true)))
}

/// Returns the broker and size of each restored replica that will download its older records from
/// the archive.
fn restored_replicas(
    plan: &Plan,
    image: &MetadataImage,
    is_rehearsal: bool,
) -> Vec<(BrokerId, u64)> {
    let refills = plan.recovery.source == RecoverySource::Archive && !is_rehearsal;
    let mut replicas = Vec::new();
    for planned in plan.topics.iter().filter(|_| refills) {
        for partition in &planned.partitions {
            let topic = image.topic_by_id(planned.id);
            let bytes = topic.map_or(0, |topic| refill_bytes(image, topic, partition.index));
            replicas.extend(partition.replicas.iter().map(|broker| (*broker, bytes)));
        }
    }
    replicas
}

fn choices(request: &RecoveryRequest) -> Result<Choices, ApiError> {
    let topic_id = |text: &String| {
        let message = format!("`{text}` is not a topic id");
        let invalid = || ApiError::from(Refusal::new(ErrorCode::InvalidRequest, message));
        let parsed = text.parse().map(TopicId);
        parsed.map_err(|_| invalid().in_field("/topic_ids"))
    };
    let topic_ids = request.topic_ids.iter().map(topic_id);
    Ok(Choices {
        allow_missing: request.allow_missing,
        is_rehearsal: request.rehearsal,
        topic_ids: topic_ids.collect::<Result<_, _>>()?,
        without_brokers: request
            .without_brokers
            .iter()
            .copied()
            .map(BrokerId)
            .collect(),
    })
}

fn view(plan: Plan, image: &MetadataImage, finished: bool) -> RecoveryPlan {
    let id = plan.id();
    let source = match plan.recovery.source {
        RecoverySource::Backup => "backup",
        RecoverySource::Controller => "controller",
        RecoverySource::Brokers => "brokers",
        RecoverySource::Archive => "archive",
    };
    let brokers = plan.brokers.into_iter().map(|broker| RecoveryBroker {
        id: broker.id.0,
        logs: broker.logs,
        strays: broker.strays,
        missing: broker.missing.map(str::to_owned),
    });
    let is_restore = plan.recovery.source == RecoverySource::Archive;
    RecoveryPlan {
        id,
        finished,
        source: source.to_owned(),
        point: image
            .restored_point()
            .filter(|_| is_restore)
            .map(str::to_owned),
        as_of: plan.recovery.as_of.map(|time| time.0),
        brokers: brokers.collect(),
        topics: plan.topics.into_iter().map(topic_view).collect(),
        leader_epoch: plan.leader_epoch.0,
        next_producer_id: plan.next_producer_id.0,
        warnings: plan.warnings,
        blockers: plan.blockers,
    }
}

fn topic_view(topic: TopicPlan) -> RecoveryTopic {
    let action = match topic.action {
        Action::Keep => "keep",
        Action::Adopt => "adopt",
        Action::Drop => "drop",
        Action::Delete => "delete",
        Action::Undecided => "undecided",
        Action::Restore => "restore",
        Action::Empty => "empty",
    };
    let partitions = topic.partitions.into_iter().map(|it| RecoveryPartition {
        partition: it.index,
        replicas: it.replicas.iter().map(|broker| broker.0).collect(),
        leader: it.leader.map(|broker| broker.0),
        end_offset: it.end_offset.map(|offset| offset.0),
        differences: it.differences,
    });
    RecoveryTopic {
        name: topic.name,
        topic_id: topic.id.to_string(),
        action: action.to_owned(),
        settings: topic.settings,
        differences: topic.differences,
        partitions: partitions.collect(),
    }
}
