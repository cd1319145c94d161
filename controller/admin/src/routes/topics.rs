//! `GET|POST /topics`, `GET|DELETE /topics/{t}`, `POST /topics/{t}/partitions`.

use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use kuorum_admin_api::durability::{FLUSHED, PAGE_CACHE, survives_in_racks};
use kuorum_admin_api::{
    AddPartitions, AddPartitionsReport, CreateTopic, DeleteTopicQuery, NameQuery, Page, Topic,
};
use kuorum_metadata::acl::{Operation, ResourceType};
use kuorum_metadata::command::{
    CreatePartitions, CreateTopics, DeleteTopics, NewPartitions, NewTopic, TopicSelector,
};
use kuorum_metadata::config_def::{Durability, nearest};
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::{MetadataImage, MinIsr, TopicImage};
use kuorum_protocol::error_code::ErrorCode;

use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{Body, NoParameters, Path, Query, pointer_part};
use crate::http::pagination::{filtered, page};
use crate::http::problem::{ApiError, ProblemCode};

/// Lists topics by name, without contacting brokers.
#[utoipa::path(get, operation_id = "listTopics", tag = "topics", path = "/api/v1/topics", params(NameQuery), responses(
    (status = 200, body = Page<Topic>)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<NameQuery>,
) -> Result<Json<Page<Topic>>, ApiError> {
    let image = admin.quorum.image();
    let topics = image
        .topics()
        .filter(|topic| query.matches(&topic.name) && access.may_describe_topic(&topic.name));
    let list = filtered("topics", query.name.as_ref());
    let page = page(&query.page(), &list, topics, |topic| topic.name.clone())?;
    Ok(Json(Page {
        items: page.items.iter().map(|topic| view(&image, topic)).collect(),
        next_page_token: page.next_page_token,
        filtered: access.filters(Operation::Describe, ResourceType::Topic),
    }))
}

/// Describes a topic.
#[utoipa::path(get, operation_id = "getTopic", tag = "topics", path = "/api/v1/topics/{topic}", params(("topic" = String, Path)), responses(
    (status = 200, body = Topic)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    _: Query<NoParameters>,
) -> Result<Json<Topic>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let mut found = view(&image, topic);
    let durability = match image.durability(&name) {
        Durability::Flushed => FLUSHED,
        Durability::PageCache => PAGE_CACHE,
    };
    let minimums = (topic.partitions.values()).map(|partition| {
        let MinIsr { replicas, racks } = MinIsr::of(&image, &name, partition);
        let waived = usize::from(racks.waived.is_some());
        (racks.required.saturating_sub(waived), replicas)
    });
    let (min_racks, min_isr) = minimums.min().unwrap_or_default();
    let unclean = image.unclean_election_allowed(&name);
    found.survives = survives_in_racks(durability, min_isr, min_racks, unclean);
    Ok(Json(found))
}

/// Creates a topic.
#[utoipa::path(post, operation_id = "createTopic", tag = "topics", path = "/api/v1/topics", request_body = CreateTopic, responses(
    (status = 201, body = Topic, description = "Created", headers(("location" = String, description = "The path of the new resource"))),
    (status = 200, body = Topic, description = "The result of a dry run"),
    (status = 404, description = "The topic was deleted right after its creation"), (status = 409)))]
pub(crate) async fn create(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Body(request): Body<CreateTopic>,
) -> Result<Response, ApiError> {
    access.require_on_cluster_or_topic(Operation::Create, &request.name)?;
    // Reject −1 too, although the Kafka protocol uses it to ask for the default partition count. In
    // this API, the caller gets the default by omitting the field.
    if request.partitions.is_some_and(|count| count < 1) {
        return Err(ApiError::kafka(
            ErrorCode::InvalidPartitions,
            "a topic needs at least one partition",
        )
        .in_field("/partitions"));
    }
    if request.replication_factor.is_some_and(|count| count < 1) {
        return Err(ApiError::kafka(
            ErrorCode::InvalidReplicationFactor,
            "a partition needs at least one replica",
        )
        .in_field("/replication_factor"));
    }
    let keys: Vec<String> = request.configs.keys().cloned().collect();
    let command = CreateTopics {
        topics: vec![NewTopic {
            name: request.name.clone(),
            num_partitions: request.partitions.unwrap_or(-1),
            replication_factor: request.replication_factor.unwrap_or(-1),
            assignments: Vec::new(),
            configs: request
                .configs
                .into_iter()
                .map(|(key, value)| (key, Some(value)))
                .collect(),
        }],
        validate_only: request.dry_run,
    };
    let result = admin.decide_one(command).await?;
    if !result.outcome.is_ok() {
        let refused = ApiError::outcome(&result.outcome);
        let detail = result.outcome.message.unwrap_or_default();
        let pointer = match refused.kafka_code() {
            Some(ErrorCode::InvalidTopicException | ErrorCode::TopicAlreadyExists) => {
                Some("/name".to_owned())
            }
            Some(ErrorCode::InvalidPartitions | ErrorCode::PolicyViolation) => {
                Some("/partitions".to_owned())
            }
            Some(ErrorCode::InvalidReplicationFactor) => Some("/replication_factor".to_owned()),
            Some(ErrorCode::InvalidConfig) => Some(config_pointer("/configs", &keys, &detail)),
            _ => None,
        };
        return Err(match pointer {
            Some(pointer) => refused.in_field(pointer),
            None => refused,
        });
    }
    if request.dry_run {
        let partitions = usize::try_from(result.num_partitions).unwrap_or(0);
        let topic = Topic {
            name: result.name,
            topic_id: result.topic_id.to_string(),
            partitions,
            replication_factor: usize::try_from(result.replication_factor).unwrap_or(0),
            most_replicas: None,
            fewest_replicas: None,
            internal: is_internal_topic(&request.name),
            mirror: None,
            leaderless: 0,
            under_replicated: 0,
            under_min_isr: 0,
            reassigning: 0,
            survives: None,
        };
        return Ok(Json(topic).into_response());
    }
    let image = admin.quorum.image();
    let topic = image
        .topic(&request.name)
        .ok_or_else(|| unknown(&image, &request.name))?;
    let location = format!("/api/v1/topics/{}", topic.name);
    Ok((
        StatusCode::CREATED,
        [(header::LOCATION, location)],
        Json(view(&image, topic)),
    )
        .into_response())
}

/// Deletes a topic and everything in it.
#[utoipa::path(delete, operation_id = "deleteTopic", tag = "topics", path = "/api/v1/topics/{topic}", 
    params(("topic" = String, Path), DeleteTopicQuery), responses((status = 204, description = "Deleted")))]
pub(crate) async fn delete(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    Query(query): Query<DeleteTopicQuery>,
) -> Result<StatusCode, ApiError> {
    let command = DeleteTopics {
        topics: vec![TopicSelector::Name(name.clone())],
        require_point: query.require_point,
    };
    let results = admin.decide(command).await?;
    match results.iter().find(|result| !result.outcome.is_ok()) {
        None => Ok(StatusCode::NO_CONTENT),
        Some(result) => Err(ApiError::outcome(&result.outcome)),
    }
}

/// Adds partitions to a topic. This changes which partition a key maps to, so the topic's name must
/// be repeated in `confirm`.
#[utoipa::path(post, operation_id = "addPartitions", tag = "topics", path = "/api/v1/topics/{topic}/partitions", params(("topic" = String, Path)),
    request_body = AddPartitions, responses((status = 200, body = AddPartitionsReport)))]
pub(crate) async fn add_partitions(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    Body(request): Body<AddPartitions>,
) -> Result<Json<AddPartitionsReport>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let before = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let command = |validate_only| CreatePartitions {
        topics: vec![NewPartitions {
            name: name.clone(),
            count: request.count,
            assignments: None,
        }],
        validate_only,
    };
    let run = async |validate_only| -> Result<(), ApiError> {
        let result = admin.decide_one(command(validate_only)).await?;
        if result.outcome.is_ok() {
            return Ok(());
        }
        let refused = ApiError::outcome(&result.outcome);
        Err(match refused.kafka_code() {
            Some(ErrorCode::InvalidPartitions | ErrorCode::PolicyViolation) => {
                refused.in_field("/count")
            }
            _ => refused,
        })
    };
    // Do a dry run first, so that the caller is not asked to confirm a change that would fail
    // anyway.
    run(true).await?;
    let report = AddPartitionsReport {
        topic: name.clone(),
        partitions_before: before,
        partitions_after: request.count,
        keys_moved: AddPartitionsReport::keys_moved(before, request.count),
        dry_run: request.dry_run,
    };
    if request.dry_run {
        return Ok(Json(report));
    }
    if request.confirm.as_deref() != Some(name.as_str()) {
        return Err(ApiError::new(
            ProblemCode::ConfirmationRequired,
            format!(
                "{:.0} % of all keys will go to another partition than before and lose their order \
                 with earlier records: repeat the topic's name in confirm",
                report.keys_moved * 100.0
            ),
        )
        .field("/confirm", format!("must be {name:?}")));
    }
    run(false).await?;
    Ok(Json(report))
}

/// Returns a JSON Pointer to the config key that the error message mentions, or to the whole map if
/// unclear.
pub(crate) fn config_pointer(map: &str, keys: &[String], message: &str) -> String {
    let named = keys
        .iter()
        .filter(|key| message.contains(key.as_str()))
        .max_by_key(|key| key.len());
    match named.or(keys.first().filter(|_| keys.len() == 1)) {
        Some(key) => map.to_owned() + &pointer_part(key),
        None => map.to_owned(),
    }
}

/// Maximum number of topics to search for a "did you mean" suggestion.
const MAX_SUGGESTION_CANDIDATES: usize = 1_000;

/// Returns the unknown-topic error, with a suggestion if the caller may describe a similar name.
pub(crate) fn unknown(image: &MetadataImage, name: &str) -> ApiError {
    let access = Access::current();
    let topics = image.topics().take(MAX_SUGGESTION_CANDIDATES);
    let topics = topics.filter(|topic| {
        access
            .as_ref()
            .is_some_and(|it| it.may_describe_topic(&topic.name))
    });
    let meant = match nearest(name, topics.map(|topic| topic.name.as_str())) {
        Some(known) => format!("; did you mean {known}?"),
        None => String::new(),
    };
    ApiError::kafka(
        ErrorCode::UnknownTopicOrPartition,
        format!("there is no topic {name:?}{meant}"),
    )
}

/// Returns the one chosen partition of a topic, or else all of them.
pub(crate) fn chosen_partitions(
    topic: &TopicImage,
    chosen: Option<i32>,
) -> Result<Vec<i32>, ApiError> {
    match chosen {
        None => Ok(topic.partitions.keys().copied().collect()),
        Some(index) if topic.partition(index).is_some() => Ok(vec![index]),
        Some(index) => {
            let detail = format!("topic {:?} has no partition {index}", topic.name);
            Err(ApiError::kafka(ErrorCode::UnknownTopicOrPartition, detail))
        }
    }
}

fn view(image: &MetadataImage, topic: &TopicImage) -> Topic {
    let count = |wanted: &dyn Fn(&kuorum_metadata::PartitionImage) -> bool| {
        topic
            .partitions
            .values()
            .filter(|partition| wanted(partition))
            .count()
    };
    let factors = || {
        let partitions = topic.partitions.values();
        partitions.map(|partition| partition.replication_factor())
    };
    let (fewest, most) = (factors().min(), factors().max());
    let differ = fewest != most;
    Topic {
        name: topic.name.clone(),
        topic_id: topic.id.to_string(),
        survives: None,
        partitions: topic.partitions.len(),
        replication_factor: topic
            .partition(0)
            .map_or(0, |partition| partition.replication_factor()),
        most_replicas: most.filter(|_| differ),
        fewest_replicas: fewest.filter(|_| differ),
        internal: is_internal_topic(&topic.name),
        mirror: (image.mirror_topic(topic.id))
            .filter(|mirrored| !mirrored.is_open())
            .map(|mirrored| mirrored.mirror.clone()),
        leaderless: count(&|partition| partition.leader.is_none()),
        under_replicated: count(&|partition| {
            partition.in_sync().len() < partition.replication_factor()
        }),
        under_min_isr: count(&|partition| {
            !MinIsr::of(image, &topic.name, partition).is_met_by(partition.in_sync())
        }),
        reassigning: count(&|partition| partition.is_reassigning()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_keys_that_move() {
        for (before, after) in [
            (1, 2),
            (2, 4),
            (3, 4),
            (4, 6),
            (3, 9),
            (12, 13),
            (5, 5),
            (5, 3),
        ] {
            let moved = (0..before * after)
                .filter(|hash| hash % before != hash % after)
                .count();
            let share = if after > before {
                moved as f64 / f64::from(before * after)
            } else {
                0.0
            };
            assert!(
                (AddPartitionsReport::keys_moved(before, after) - share).abs() < 1e-9,
                "{before} to {after}"
            );
        }
    }
}
