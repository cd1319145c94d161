//! Internal HTTP routes: consumer group operations for the controllers, and partition offset
//! queries for other brokers.
//!
//! Invariant: responses are bounded, and a request that changes a group must carry this cluster's
//! id.

use std::borrow::Cow;
use std::sync::Weak;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use kuorum_admin_api::Group;
use kuorum_metadata::rpc::internal::{
    CoordinatorPage, GroupRequest, ListQuery, PATH_DELETE_GROUP, PATH_DESCRIBE_GROUP, PATH_GROUPS,
    PATH_GROUPS_OF_TOPIC, PATH_OFFSETS, PATH_RESET_GROUP, PATH_SHARE_PROBLEMS, PATH_UNBLOCK_KEYS,
    UnblockRequest,
};
use kuorum_metadata::rpc::mirror_sync::{CopyOffsets, PATH_COPY_OFFSETS};

use super::change::Reset;
use super::leaders::OffsetsQuery;
use super::shares::live::{LiveQuery, PATH_LIVE};
use super::shares::stalled::PATH_FETCHING;
use crate::http::common::{
    HttpServices, WeakServices, has_cluster_id, reply, shutting_down, wrong_cluster,
};

/// Maximum number of groups per response.
const GROUPS: usize = 1_001;
/// Maximum size of a request body. The largest bodies are other brokers' lists of partition offset
/// queries.
const MAX_BODY_BYTES: usize = 8 * 1024 * 1024;

/// Returns the consumer group routes.
pub fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_GROUPS, get(list))
        .route(PATH_GROUPS_OF_TOPIC, get(list))
        .route(PATH_DESCRIBE_GROUP, post(describe))
        .route(PATH_RESET_GROUP, post(reset))
        .route(PATH_COPY_OFFSETS, post(copy_offsets))
        .route(PATH_DELETE_GROUP, post(delete))
        .route(PATH_OFFSETS, post(places))
        .route(PATH_LIVE, post(share_partitions))
        .route(PATH_FETCHING, post(fetching_members))
        .route(PATH_SHARE_PROBLEMS, get(share_problems))
        .route(PATH_UNBLOCK_KEYS, post(unblock))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

async fn places(State(services): WeakServices, Json(queries): Json<Vec<OffsetsQuery>>) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let queries: Vec<&OffsetsQuery> = queries.iter().collect();
    Json(services.group_watch.leaders.answer(&queries).await).into_response()
}

/// Lists the groups that this broker coordinates, sorted by name.
async fn list(State(services): WeakServices, Query(query): Query<ListQuery>) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let Some(survey) = services.group_watch.survey().await else {
        return survey_timed_out();
    };
    let limit = query.limit.unwrap_or(GROUPS).min(GROUPS);
    let wanted = survey
        .groups
        .values()
        .filter_map(|report| match &query.topic {
            Some(topic) => report.in_topic(topic).map(Cow::Owned),
            None => Some(Cow::Borrowed(&report.summary)),
        })
        .filter(|group| group.name > query.after && (!query.stuck || group.stuck.is_some()));
    let groups: Vec<Cow<'_, Group>> = wanted.take(limit).collect();
    Json(CoordinatorPage {
        items: groups,
        partitions: survey.partitions.clone(),
        unreachable_brokers: survey.silent.iter().copied().collect(),
    })
    .into_response()
}

fn survey_timed_out() -> Response {
    let reason = "collecting the groups' lag timed out\n";
    (StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
}

async fn share_problems(State(services): WeakServices) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let Some(survey) = services.group_watch.survey().await else {
        return survey_timed_out();
    };
    Json(survey.share_problems()).into_response()
}

async fn share_partitions(
    State(services): WeakServices,
    Json(queries): Json<Vec<LiveQuery>>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let queries: Vec<&LiveQuery> = queries.iter().collect();
    Json(services.group_watch.answer_live(&queries).await).into_response()
}

async fn fetching_members(
    State(services): WeakServices,
    Json(groups): Json<Vec<String>>,
) -> Response {
    match services.upgrade() {
        Some(services) => Json(services.group_watch.fetching_members(&groups)).into_response(),
        None => shutting_down(),
    }
}

async fn unblock(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(request): Json<UnblockRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    match has_cluster_id(&services, &headers) {
        true => reply(services.group_watch.unblock(&request).await),
        false => wrong_cluster(),
    }
}

async fn describe(State(services): WeakServices, Json(request): Json<GroupRequest>) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    reply(services.group_watch.describe(&request.group).await)
}

async fn reset(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(asked): Json<Reset>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    match has_cluster_id(&services, &headers) {
        true => reply(services.group_watch.reset(&asked).await),
        false => wrong_cluster(),
    }
}

async fn copy_offsets(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(request): Json<CopyOffsets>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    match has_cluster_id(&services, &headers) {
        true => Json(services.group_watch.copy_offsets(request).await).into_response(),
        false => wrong_cluster(),
    }
}

async fn delete(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(request): Json<GroupRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    match has_cluster_id(&services, &headers) {
        true => reply(services.group_watch.delete(&request.group).await),
        false => wrong_cluster(),
    }
}
