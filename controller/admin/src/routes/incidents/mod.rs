//! `GET /failovers` and `GET /unclean-elections`: summaries of the event history.

mod failovers;
mod pause;
mod unclean;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use kuorum_admin_api::{Failover, IncidentQuery, Page, PageQuery, UncleanElection, moment};
use kuorum_metadata::acl::{Operation, Resource, ResourceType};
use kuorum_metadata::{MetadataImage, MinIsr};
use kuorum_protocol::{PartitionIndex, TopicId};
use kuorum_rules::events::Event;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::Query;
use crate::http::pagination::page;
use crate::http::problem::ApiError;

/// Lists failovers with their measured timelines, newest first, without contacting brokers. Only
/// topics that the caller may describe are included.
#[utoipa::path(get, operation_id = "listFailovers", tag = "events", path = "/api/v1/failovers", params(IncidentQuery),
    responses((status = 200, body = Page<Failover>)))]
pub(crate) async fn list_failovers(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<IncidentQuery>,
) -> Result<Json<Page<Failover>>, ApiError> {
    let events = events(&admin, &access, &query)?;
    let image = admin.quorum.image();
    let present = failovers::Present {
        now: admin.clock.wall().0,
        is_blocked: &|topic_id, index| is_blocked(&image, topic_id, index),
    };
    let found = failovers::find(&events, &admin.activity.lock(), &present);
    newest_first("failovers", &access, query, found, |it| {
        (it.id, it.detected_ms)
    })
}

/// Whether a partition exists and cannot take a write with `acks=all`.
fn is_blocked(image: &MetadataImage, topic_id: TopicId, index: PartitionIndex) -> bool {
    let found = image
        .topic_by_id(topic_id)
        .zip(image.partition(topic_id, index));
    found.is_some_and(|(topic, partition)| {
        let min_isr = MinIsr::of(image, &topic.name, partition);
        partition.leader.is_none() || !min_isr.is_met_by(&partition.isr)
    })
}

/// Lists unclean elections and the records lost in them, newest first, without contacting brokers.
#[utoipa::path(get, operation_id = "listUncleanElections", tag = "events", path = "/api/v1/unclean-elections",
    params(IncidentQuery), responses((status = 200, body = Page<UncleanElection>)))]
pub(crate) async fn list_unclean(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<IncidentQuery>,
) -> Result<Json<Page<UncleanElection>>, ApiError> {
    let found = unclean::find(&events(&admin, &access, &query)?);
    newest_first("unclean-elections", &access, query, found, |it| {
        (it.id, it.at_ms)
    })
}

/// Returns the events from `since` on. An event about a topic is included only if the topic matches
/// the query and the caller may describe it.
fn events(
    admin: &Admin,
    access: &Access,
    query: &IncidentQuery,
) -> Result<Vec<Arc<Event>>, ApiError> {
    if let Some(topic) = &query.topic {
        access.require(Operation::Describe, Resource::topic(topic))?;
    }
    let since = query.since.map_or(i64::MIN, moment::milliseconds);
    let mut events: Vec<Arc<Event>> = admin.quorum.published().with_history(|history| {
        history
            .without_routine()
            .skip_while(|event| event.at.0 < since)
            .cloned()
            .collect()
    });
    let is_wanted = |name: &String| query.topic.as_ref().is_none_or(|wanted| wanted == name);
    events.retain(|event| {
        event
            .topic
            .as_ref()
            .is_none_or(|name| is_wanted(name) && access.may_describe_topic(name))
    });
    Ok(events)
}

/// Returns the requested page of failovers or unclean elections, newest first. `found` must be
/// sorted oldest first. `id_and_time` returns the event id and the time of one of its elements.
fn newest_first<T>(
    name: &str,
    access: &Access,
    query: IncidentQuery,
    found: Vec<T>,
    id_and_time: impl Fn(&T) -> (i64, i64),
) -> Result<Json<Page<T>>, ApiError> {
    let list = format!(
        "{name} {:?} {:?} {:?}",
        query.since, query.until, query.topic
    );
    let until = query.until.map_or(i64::MAX, moment::milliseconds);
    let asked = PageQuery {
        page_size: query.page_size,
        page_token: query.page_token,
    };
    let items = found
        .into_iter()
        .rev()
        .filter(|item| id_and_time(item).1 < until);
    let page = page(&asked, &list, items, |item| {
        format!("{:020}", i64::MAX - id_and_time(item).0)
    })?;
    Ok(Json(Page {
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
        ..page
    }))
}

#[cfg(test)]
mod tests;
