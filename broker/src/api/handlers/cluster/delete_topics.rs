//! DeleteTopics (API 20): forwarded to the controller. The response waits until the topics are gone
//! from this broker's metadata.

use std::collections::HashSet;
use std::collections::hash_map::{Entry, HashMap};

use kuorum_metadata::MetadataImage;
use kuorum_metadata::command::{
    Command, CommandReply, DeleteTopicResult, DeleteTopics, Outcome, TopicSelector,
};
use kuorum_protocol::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kuorum_protocol::{ErrorCode, TopicId};

use super::config_changes::refusal;
use crate::api::authorizer::{Operation, Resource};
use crate::api::context::{Allowed, Context};
use crate::api::handlers::forward;

/// Forwards the request to the controller, and waits until the topics are gone from this broker's
/// metadata.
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
    let image = cx.metadata.image();
    let (mut allowed, mut results) = (Vec::new(), Vec::new());
    for topic in selected(&request, version) {
        match authorize(cx, &image, &topic) {
            Ok(proof) => allowed.push(proof.with(topic)),
            Err(result) => results.push(result),
        }
    }
    if let Some(topics) = Allowed::all(allowed) {
        let delete = Command::DeleteTopics(DeleteTopics {
            topics: topics.to_vec(),
            require_point: request.require_point,
        });
        let timeout = forward::clamp_timeout(request.timeout_ms);
        let all = |outcome: Outcome| -> Vec<_> {
            topics
                .iter()
                .map(|topic| failure(topic, outcome.clone()))
                .collect()
        };
        results.extend(
            match forward::command(cx, topics.with(&delete), timeout).await {
                Ok(CommandReply::DeleteTopics(results)) => results,
                Ok(_) => all(forward::unexpected_reply()),
                Err(error) => all(forward::failed(&error)),
            },
        );
    }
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
        responses: without_repeats(results, &selected(&request, version))
            .into_iter()
            .map(|result| build_response(result, version))
            .chain(invalid)
            .collect(),
        ..Default::default()
    }
}

/// A topic that is named twice gets one result, INVALID_REQUEST, whether it exists or not. As in
/// Kafka, that result has the name or the id only if the request has it.
fn without_repeats(
    results: Vec<DeleteTopicResult>,
    topics: &[TopicSelector],
) -> Vec<DeleteTopicResult> {
    let requested: HashSet<_> = topics.iter().map(name_and_id).collect();
    let mut positions = HashMap::new();
    let mut unique: Vec<DeleteTopicResult> = Vec::new();
    for result in results {
        match positions.entry((result.name.clone(), result.topic_id)) {
            Entry::Vacant(entry) => {
                entry.insert(unique.len());
                unique.push(result);
            }
            Entry::Occupied(entry) => {
                let first = &mut unique[*entry.get()];
                first.outcome = refusal("the request names this topic twice");
                if !requested.contains(&(result.name, TopicId::ZERO)) {
                    first.name = None;
                }
                if !requested.contains(&(None, result.topic_id)) {
                    first.topic_id = TopicId::ZERO;
                }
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

/// Checks that the caller has the Delete permission on the cluster or on the topic. If the caller
/// may not describe the topic, the error does not reveal whether a topic of that name exists, or
/// which name belongs to a topic id.
fn authorize(
    cx: &Context,
    image: &MetadataImage,
    topic: &TopicSelector,
) -> Result<Allowed, DeleteTopicResult> {
    if let Some(allowed) = cx.cluster_grant(Operation::Delete) {
        return Ok(allowed);
    }
    let not_found = |error: ErrorCode| {
        failure(
            topic,
            Outcome {
                error: error.code(),
                message: Some("the topic does not exist".to_owned()),
            },
        )
    };
    let name = match topic {
        TopicSelector::Name(name) => name,
        TopicSelector::Id(id) => match image.topic_by_id(*id) {
            Some(known) => &known.name,
            None => return Err(not_found(ErrorCode::UnknownTopicId)),
        },
    };
    let resource = Resource::topic(name);
    let checked = cx
        .authorize(Operation::Delete, resource)
        .and_then(|allowed| match topic {
            TopicSelector::Name(_) => cx.authorize(Operation::Describe, resource),
            TopicSelector::Id(_) => Ok(allowed),
        });
    checked.map_err(|error| {
        let denied = failure(topic, forward::denied(error));
        match (cx.may(Operation::Describe, resource), image.topic(name)) {
            (false, _) => denied,
            (true, None) => not_found(ErrorCode::UnknownTopicOrPartition),
            (true, Some(_)) => DeleteTopicResult {
                name: Some(name.clone()),
                ..denied
            },
        }
    })
}

fn name_and_id(topic: &TopicSelector) -> (Option<String>, TopicId) {
    match topic {
        TopicSelector::Name(name) => (Some(name.clone()), TopicId::ZERO),
        TopicSelector::Id(id) => (None, *id),
    }
}

fn failure(topic: &TopicSelector, outcome: Outcome) -> DeleteTopicResult {
    let (name, topic_id) = name_and_id(topic);
    DeleteTopicResult {
        name,
        topic_id,
        outcome,
    }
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
