//! `GET|POST /reassignments`, `DELETE /reassignments/{topic}/{partition}`.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use kuorum_admin_api::{
    Page, PartitionAssignment, PlaceQuery, PlannedReassignment, Reassignment, ReassignmentPage,
    ReassignmentProgress, ReassignmentReport, ReassignmentRequest,
};
use kuorum_controller_core::broker_client::Survey;
use kuorum_metadata::acl::{Operation, Resource, ResourceType};
use kuorum_metadata::command::{Reassign, ReassignPartition};
use kuorum_metadata::record::ConfigResource;
use kuorum_metadata::{MetadataImage, PartitionImage, TopicImage, throttle};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use kuorum_rules::reassignment;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, Path, Query};
use crate::http::pagination::{filtered, number_key, page, partition_filter};
use crate::http::problem::ApiError;

/// Lists ongoing reassignments by topic and partition, one page at a time, with progress reported
/// by the leaders.
#[utoipa::path(get, operation_id = "listReassignments", tag = "reassignments", path = "/api/v1/reassignments", params(PlaceQuery), responses(
    (status = 200, body = ReassignmentPage)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<PlaceQuery>,
) -> Result<Json<ReassignmentPage>, ApiError> {
    let image = admin.quorum.image();
    let list = filtered("reassignments", partition_filter(&query)?);
    if let Some(topic) = &query.topic {
        access.require(Operation::Describe, Resource::topic(topic))?;
    }
    let to_command = &query;
    let topics = image
        .topics()
        .filter(|topic| access.may_describe_topic(&topic.name));
    let moving = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions
            .filter(move |(index, partition)| {
                partition.is_reassigning() && to_command.matches(&topic.name, **index)
            })
            .map(move |(index, _)| (topic, *index))
    });
    // The pagination key is the topic, a NUL and the partition. NUL sorts before every character of
    // a topic name, so keys sort by topic first.
    let Page {
        items,
        next_page_token,
        ..
    } = page(&query.page(), &list, moving, |(topic, index)| {
        format!("{}\0{}", topic.name, number_key(*index))
    })?;
    let mut wanted: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
    for (topic, index) in &items {
        wanted.entry(topic.id).or_default().push(*index);
    }
    let surveys = wanted.iter().map(async |(id, indexes)| {
        let survey = admin.broker_client.survey(&image, *id, indexes).await;
        (*id, survey)
    });
    let surveys: BTreeMap<TopicId, Survey> = futures_util::future::join_all(surveys)
        .await
        .into_iter()
        .collect();
    let mut unreachable_brokers: Vec<i32> = surveys
        .values()
        .flat_map(|survey| survey.unreachable.iter().map(|broker| broker.0))
        .collect();
    unreachable_brokers.sort_unstable();
    unreachable_brokers.dedup();
    Ok(Json(ReassignmentPage {
        items: items
            .into_iter()
            .filter_map(|(topic, index)| {
                let survey = surveys.get(&topic.id);
                Some(view(topic, index, topic.partition(index)?, survey))
            })
            .collect(),
        next_page_token,
        throttle: throttle_in_force(&image),
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
        unreachable_brokers,
    }))
}

/// Starts reassignments, or previews them with `dry_run`. If any partition is invalid, the whole
/// request is rejected.
#[utoipa::path(post, operation_id = "runReassignments", tag = "reassignments", path = "/api/v1/reassignments", request_body = ReassignmentRequest, responses(
    (status = 202, body = ReassignmentReport), (status = 200, body = ReassignmentReport, description = "The result of a dry run"),
    (status = 404)))]
pub(crate) async fn run(
    State(admin): State<Admin>,
    Body(request): Body<ReassignmentRequest>,
) -> Result<Response, ApiError> {
    let image = admin.quorum.image();
    let (wanted, named) = wanted(&image, &request)?;
    let command = Reassign {
        partitions: wanted.iter().map(to_command).collect(),
        allow_replication_factor_change: request.allow_replication_factor_change
            || request.replication_factor.is_some()
            || request.replicas_per_rack.is_some(),
        all_or_nothing: true,
        throttle: request.throttle,
        validate_only: request.dry_run,
    };
    let results = admin.decide(command).await?;
    let mut failed = results
        .iter()
        .enumerate()
        .filter(|(_, result)| !result.outcome.is_ok())
        .peekable();
    if let Some((_, first)) = failed.peek() {
        let mut refused = ApiError::outcome(&first.outcome);
        for (location, result) in failed {
            let message = result.outcome.message.clone();
            let message = message.unwrap_or_else(|| result.outcome.code().name().to_owned());
            refused = match message.split_once(": ") {
                Some(("throttle", detail)) => {
                    // An invalid `throttle` in the request gives the same error for every
                    // partition, so report it only once.
                    return Err(refused.field("/throttle", detail));
                }
                Some(("replicas", detail)) if named => {
                    refused.field(format!("/partitions/{location}/replicas"), detail)
                }
                _ if named => refused.field(format!("/partitions/{location}"), message),
                _ => refused,
            };
        }
        return Err(refused);
    }
    let report = ReassignmentReport {
        items: wanted
            .iter()
            .map(|wanted| planned(&image, wanted))
            .collect(),
        throttle: request.throttle,
        dry_run: request.dry_run,
    };
    let status = match request.dry_run {
        true => StatusCode::OK,
        false => StatusCode::ACCEPTED,
    };
    Ok((status, Json(report)).into_response())
}

/// Cancels an ongoing reassignment.
#[utoipa::path(delete, operation_id = "cancelReassignment", tag = "reassignments", path = "/api/v1/reassignments/{topic}/{partition}",
    params(("topic" = String, Path), ("partition" = i32, Path)), responses(
    (status = 204, description = "Cancelled")))]
pub(crate) async fn cancel(
    State(admin): State<Admin>,
    Path((topic, partition)): Path<(String, PartitionIndex)>,
) -> Result<StatusCode, ApiError> {
    let command = Reassign {
        partitions: vec![ReassignPartition {
            topic,
            partition,
            replicas: None,
        }],
        ..Reassign::default()
    };
    let result = admin.decide_one(command).await?;
    match result.outcome.is_ok() {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::outcome(&result.outcome)),
    }
}

/// Returns the target assignment of each partition, and whether the request listed the partitions
/// explicitly.
fn wanted(
    image: &MetadataImage,
    request: &ReassignmentRequest,
) -> Result<(Vec<PartitionAssignment>, bool), ApiError> {
    let refuse = |field: &str, detail: &str| {
        Err(ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field(field))
    };
    if request.replication_factor.is_some()
        && (request.partitions.is_some() || request.brokers.is_some())
    {
        return refuse(
            "/replication_factor",
            "cannot be combined with partitions or brokers",
        );
    }
    if request.replicas_per_rack.is_some()
        && (request.partitions.is_some()
            || request.brokers.is_some()
            || request.replication_factor.is_some())
    {
        return refuse(
            "/replicas_per_rack",
            "cannot be combined with partitions, brokers or replication_factor",
        );
    }
    match (request.max_partitions, &request.partitions) {
        (Some(0), _) => return refuse("/max_partitions", "must be at least 1"),
        (Some(_), Some(_)) => {
            return refuse("/max_partitions", "cannot be combined with partitions");
        }
        _ => {}
    }
    match (&request.partitions, &request.topics, &request.brokers) {
        (Some(partitions), None, None) if !partitions.is_empty() => Ok((partitions.clone(), true)),
        (Some(_), None, None) => refuse("/partitions", "names no partition"),
        (Some(_), _, _) => refuse(
            "/partitions",
            "name either partitions with their replicas, or topics and brokers to plan for",
        ),
        (None, Some(topics), brokers) => {
            if topics.is_empty() {
                return refuse("/topics", "names no topic");
            }
            let planned = match (
                brokers,
                request.replication_factor,
                request.replicas_per_rack,
            ) {
                (Some(brokers), ..) => {
                    let brokers: Vec<BrokerId> = brokers.iter().copied().map(BrokerId).collect();
                    reassignment::plan(image, topics, &brokers)
                }
                (None, Some(factor), _) => reassignment::plan_more_replicas(image, topics, factor),
                (None, None, Some(count)) => reassignment::plan_per_rack(image, topics, count),
                (None, None, None) => {
                    return refuse("/brokers", "the brokers to plan for are missing");
                }
            };
            let planned = planned.map_err(|refusal| {
                let refused = ApiError::kafka(refusal.code, &refusal.message);
                match refusal.message.split_once(": ") {
                    Some((field, detail)) => refused.field(format!("/{field}"), detail),
                    None => refused,
                }
            })?;
            // Keep the partitions whose replicas would change. Also keep the partitions that are
            // already being reassigned to the planned replicas, because the request may change
            // their throttle.
            let moves = |one: &reassignment::Planned| {
                one.now != one.replicas || is_moving(image, &one.topic, one.partition)
            };
            let most = request.max_partitions.unwrap_or(usize::MAX);
            let changed = planned.into_iter().filter(moves).take(most);
            let partitions = changed.map(|one| PartitionAssignment {
                topic: one.topic,
                partition: one.partition,
                replicas: numbers(&one.replicas),
            });
            Ok((partitions.collect(), false))
        }
        (None, None, Some(_)) => refuse("/topics", "the topics to plan for are missing"),
        (None, None, None) => refuse(
            "/partitions",
            "name partitions with their replicas, or topics and brokers to plan for",
        ),
    }
}

fn to_command(wanted: &PartitionAssignment) -> ReassignPartition {
    ReassignPartition {
        topic: wanted.topic.clone(),
        partition: wanted.partition,
        replicas: Some(wanted.replicas.iter().copied().map(BrokerId).collect()),
    }
}

fn is_moving(image: &MetadataImage, topic: &str, index: PartitionIndex) -> bool {
    let topic = image.topic(topic);
    let partition = topic.and_then(|topic| topic.partition(index));
    partition.is_some_and(|partition| partition.is_reassigning())
}

fn planned(image: &MetadataImage, wanted: &PartitionAssignment) -> PlannedReassignment {
    let topic = image.topic(&wanted.topic);
    let partition = topic.and_then(|topic| topic.partition(wanted.partition));
    if let Some(partition) = partition
        && partition.is_reassigning()
        && numbers(&partition.target_replicas()) == wanted.replicas
    {
        return PlannedReassignment {
            topic: wanted.topic.clone(),
            partition: wanted.partition,
            before: numbers(&partition.original_replicas),
            replicas: wanted.replicas.clone(),
            adding: numbers(&partition.adding_replicas),
            removing: numbers(&partition.removing_replicas),
            under_way: true,
        };
    }
    let before = partition.map_or_else(Vec::new, |partition| numbers(&partition.replicas));
    let without = |all: &[i32], those: &[i32]| -> Vec<i32> {
        let all = all.iter().copied();
        all.filter(|id| !those.contains(id)).collect()
    };
    PlannedReassignment {
        topic: wanted.topic.clone(),
        partition: wanted.partition,
        adding: without(&wanted.replicas, &before),
        removing: without(&before, &wanted.replicas),
        replicas: wanted.replicas.clone(),
        before,
        under_way: false,
    }
}

fn throttle_in_force(image: &MetadataImage) -> Option<i64> {
    let shared = image.configs_of(&ConfigResource::ClusterDefault)?;
    shared.get(throttle::LEADER_RATE)?.trim().parse().ok()
}

fn view(
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
    survey: Option<&Survey>,
) -> Reassignment {
    let found = survey.and_then(|survey| survey.reports.get(&index));
    // Use only a report that the leader has just sent. A report that has an age comes from the
    // cache and was sent by a former leader, so it does not show current progress.
    let report = found.and_then(|(report, age)| age.is_none().then_some(report));
    let end = report.and_then(|report| report.log_end_offset);
    let progress = partition.adding_replicas.iter().map(|broker| {
        let seen = report.and_then(|report| {
            let mut replicas = report.replicas.iter();
            replicas.find(|seen| seen.broker == broker.0)
        });
        let log_end_offset = seen.and_then(|seen| seen.leo);
        ReassignmentProgress {
            broker: broker.0,
            in_sync: partition.in_sync().contains(broker),
            log_end_offset,
            lag: end
                .zip(log_end_offset)
                .map(|(end, leo)| end.saturating_sub(leo).max(0)),
            bytes_remaining: seen.and_then(|seen| seen.bytes_behind),
        }
    });
    Reassignment {
        topic: topic.name.clone(),
        partition: index,
        leader: partition.leader.map(|leader| leader.0),
        replicas: numbers(&partition.replicas),
        target: numbers(&partition.target_replicas()),
        original: numbers(&partition.original_replicas),
        adding: numbers(&partition.adding_replicas),
        removing: numbers(&partition.removing_replicas),
        isr: numbers(&partition.isr),
        size_bytes: report.and_then(|report| report.size_bytes),
        progress: progress.collect(),
    }
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}
