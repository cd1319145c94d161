//! What controllers ask this broker about consumer groups, and what other brokers ask about the
//! partitions that it leads.
//! Law: answers are bounded. What changes a group is asked for by a caller that names this cluster.

use std::sync::Weak;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use serde::Deserialize;
use serde_json::json;

use super::change::Reset;
use super::leaders::{self, Question};
use super::report::Report;
use crate::context::Rooms;
use crate::http::{Visit, going_down, is_of, reply, stranger, unhex};

/// Groups in one answer.
const GROUPS: usize = 1_001;
/// The largest list of questions.
const QUESTIONS_BYTES: usize = 8 * 1024 * 1024;

/// The routes.
pub fn routes() -> Router<Weak<Rooms>> {
    Router::new()
        .route("/internal/v1/groups", get(list))
        .route("/internal/v1/groups/describe", post(describe))
        .route("/internal/v1/groups/reset", post(reset))
        .route("/internal/v1/groups/delete", post(delete))
        .route(leaders::PATH, post(places))
        .layer(DefaultBodyLimit::max(QUESTIONS_BYTES))
}

async fn places(State(rooms): Visit, Json(questions): Json<Vec<Question>>) -> Response {
    let Some(rooms) = rooms.upgrade() else {
        return going_down();
    };
    let questions: Vec<&Question> = questions.iter().collect();
    Json(rooms.group_watch.leaders.answer(&questions).await).into_response()
}

#[derive(Debug, Deserialize)]
struct ListQuery {
    /// The name before the first wanted, in hex: names may hold anything.
    #[serde(default)]
    after: String,
    limit: Option<usize>,
    /// Only those that are stuck.
    #[serde(default)]
    stuck: bool,
}

/// The groups that this broker coordinates, by name.
async fn list(State(rooms): Visit, Query(query): Query<ListQuery>) -> Response {
    let Some(rooms) = rooms.upgrade() else {
        return going_down();
    };
    let Some(survey) = rooms.group_watch.survey().await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "looking took too long\n").into_response();
    };
    let Some(after) = unhex(&query.after) else {
        return (StatusCode::BAD_REQUEST, "after is not in hex\n").into_response();
    };
    let limit = query.limit.unwrap_or(GROUPS).min(GROUPS);
    let wanted = survey
        .groups
        .iter()
        .filter(|(name, group)| **name > after && (!query.stuck || group.stuck.is_some()));
    let groups: Vec<&Report> = wanted.map(|(_, group)| group).take(limit).collect();
    Json(json!({
        "items": groups,
        "partitions": survey.partitions,
        "unreachable_brokers": survey.silent,
    }))
    .into_response()
}

#[derive(Debug, Deserialize)]
struct Named {
    group: String,
}

async fn describe(State(rooms): Visit, Json(named): Json<Named>) -> Response {
    let Some(rooms) = rooms.upgrade() else {
        return going_down();
    };
    reply(rooms.group_watch.describe(&named.group).await)
}

async fn reset(State(rooms): Visit, headers: HeaderMap, Json(asked): Json<Reset>) -> Response {
    let Some(rooms) = rooms.upgrade() else {
        return going_down();
    };
    match is_of(&rooms, &headers) {
        true => reply(rooms.group_watch.reset(&asked).await),
        false => stranger(),
    }
}

async fn delete(State(rooms): Visit, headers: HeaderMap, Json(named): Json<Named>) -> Response {
    let Some(rooms) = rooms.upgrade() else {
        return going_down();
    };
    match is_of(&rooms, &headers) {
        true => reply(rooms.group_watch.delete(&named.group).await),
        false => stranger(),
    }
}
