//! DeleteTopics (API 20): forwarded to the controller. The response waits until the topics are gone
//! from this broker's metadata.

use std::collections::hash_map::{Entry, HashMap};

use kuorum_metadata::control::command::{
    Command, CommandReply, DeleteTopicResult, DeleteTopics, Outcome, TopicSelector,
};
use kuorum_protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kuorum_protocol::{ErrorCode, TopicId};

use super::config_changes::refusal;
use crate::api::context::Context;
use crate::api::handlers::forward;

/// Forwards the request and waits for the local image.
pub async fn delete_topics(
    cx: &Context,
    mut request: DeleteTopicsRequest,
    version: i16,
) -> DeleteTopicsResponse {
    let mut invalid = Vec::new();
    request.topics.retain(|topic| {
        let is_valid = topic.name.is_some() == topic.topic_id.is_nil();
        if !is_valid {
            invalid.push(DeletableTopicResult {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                error_code: ErrorCode::InvalidRequest.code(),
                error_message: Some("give either the name or the id of a topic".to_owned()),
            });
        }
        is_valid
    });
    let topics = selected(&request, version);
    let delete = Command::DeleteTopics(DeleteTopics {
        topics: topics.clone(),
    });
    let results =
        match forward::command(cx, &delete, forward::clamp_timeout(request.timeout_ms)).await {
            Ok(CommandReply::DeleteTopics(results)) => results,
            Ok(_) => failures(&topics, &forward::unexpected_reply()),
            Err(error) => failures(&topics, &forward::failed(&error)),
        };
    let gone: Vec<TopicId> = results
        .iter()
        .filter(|result| result.outcome.is_ok())
        .map(|result| result.topic_id)
        .collect();
    forward::wait_until_shown(cx, |image| {
        gone.iter().all(|id| image.topic_by_id(*id).is_none())
    })
    .await;
    DeleteTopicsResponse {
        responses: without_repeats(results)
            .into_iter()
            .map(|result| build_response(result, version))
            .chain(invalid)
            .collect(),
        ..Default::default()
    }
}

/// A topic that is named twice gets one result, INVALID_REQUEST, whether it exists or not.
fn without_repeats(results: Vec<DeleteTopicResult>) -> Vec<DeleteTopicResult> {
    let mut positions = HashMap::new();
    let mut unique: Vec<DeleteTopicResult> = Vec::new();
    for result in results {
        match positions.entry((result.name.clone(), result.topic_id)) {
            Entry::Vacant(entry) => {
                entry.insert(unique.len());
                unique.push(result);
            }
            Entry::Occupied(entry) => {
                unique[*entry.get()].outcome = refusal("the request names this topic twice");
            }
        }
    }
    unique
}

fn selected(request: &DeleteTopicsRequest, version: i16) -> Vec<TopicSelector> {
    if version < 6 {
        return request
            .topic_names
            .iter()
            .cloned()
            .map(TopicSelector::Name)
            .collect();
    }
    request
        .topics
        .iter()
        .map(|topic| match &topic.name {
            Some(name) => TopicSelector::Name(name.clone()),
            None => TopicSelector::Id(TopicId(topic.topic_id)),
        })
        .collect()
}

fn failures(topics: &[TopicSelector], outcome: &Outcome) -> Vec<DeleteTopicResult> {
    topics
        .iter()
        .map(|topic| {
            let (name, topic_id) = match topic {
                TopicSelector::Name(name) => (Some(name.clone()), TopicId::ZERO),
                TopicSelector::Id(id) => (None, *id),
            };
            DeleteTopicResult {
                name,
                topic_id,
                outcome: outcome.clone(),
            }
        })
        .collect()
}

fn build_response(result: DeleteTopicResult, version: i16) -> DeletableTopicResult {
    DeletableTopicResult {
        name: if version < 6 {
            Some(result.name.unwrap_or_default())
        } else {
            result.name
        },
        topic_id: result.topic_id.0,
        error_code: result.outcome.error,
        error_message: result.outcome.message,
    }
}
