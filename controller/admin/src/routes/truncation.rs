//! `POST /topics/{t}/truncate`: deletes a topic's oldest records, under the rules of Kafka's
//! DeleteRecords.

use std::collections::BTreeMap;

use axum::extract::State;
use futures_util::{StreamExt, stream};
use kuorum_admin_api::{
    PartitionOffset, PartitionTruncated, TopicTruncated, TruncateTopic, moment,
};
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::rpc::inspection::{TruncateRequest, Truncated};
use kuorum_metadata::{MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, Timestamp};

use super::topics::{chosen_partitions, unknown};
use crate::Admin;
use crate::http::context::Json;
use crate::http::extract::{Body, Path};
use crate::http::problem::{ApiError, ProblemCode};

/// The name by which `KUORUM_LOG` selects this module.
const LOGGER: &str = "kuorum_controller::admin::truncation";
/// How many requests with different offsets are sent to the leaders at once.
const CONCURRENT_REQUESTS: usize = 128;

/// Deletes the records before an offset or a time, or all records. Unless it is a dry run, the topic's
/// name must be repeated in `confirm`. If only some partitions fail, their items have an `error`.
#[utoipa::path(post, operation_id = "truncateTopic", tag = "records", path = "/api/v1/topics/{topic}/truncate",
    params(("topic" = String, Path)), request_body = TruncateTopic, responses((status = 200, body = TopicTruncated)))]
pub(crate) async fn truncate(
    State(admin): State<Admin>,
    Path(name): Path<String>,
    Body(body): Body<TruncateTopic>,
) -> Result<Json<TopicTruncated>, ApiError> {
    let image = admin.quorum.image();
    let topic = image.topic(&name).ok_or_else(|| unknown(&image, &name))?;
    let request = check(&image, topic, &body)?;
    if let Some(Err(detail)) = body
        .before_timestamp
        .map(|time| moment::plausible(time, admin.clock.wall().0))
    {
        return Err(
            ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field("/before_timestamp")
        );
    }
    let cluster_id = &admin.quorum.identity().cluster_id;
    let requests = match &body.before_offsets {
        Some(offsets) => by_offset(&request, offsets),
        None => vec![request],
    };
    let (client, image) = (&admin.broker_client, &image);
    let mut results: Vec<Truncated> = stream::iter(requests)
        .map(|request| async move { client.truncate(image, cluster_id, &request).await })
        .buffer_unordered(CONCURRENT_REQUESTS)
        .concat()
        .await;
    results.sort_by_key(|result| result.partition);
    if results.iter().all(|result| result.starts.is_err()) {
        // If any partition timed out, report the timeout. That partition may have been truncated,
        // and any other error would wrongly tell the caller that nothing was deleted.
        let errors = results
            .iter()
            .filter_map(|result| result.starts.as_ref().err());
        if let Some(error) =
            errors.max_by_key(|error| error.code == ErrorCode::RequestTimedOut.code())
        {
            return Err(error.clone().into());
        }
    }
    if !body.dry_run {
        tracing::info!(
            target: LOGGER,
            topic = name,
            body.partition,
            body.before_offset,
            before_offsets = ?body.before_offsets,
            "a topic was truncated on request"
        );
    }
    let items = results.into_iter().map(|result| PartitionTruncated {
        partition: result.partition,
        log_start_offset: result.starts.as_ref().ok().map(|(before, _)| before.0),
        new_log_start_offset: result.starts.as_ref().ok().map(|(_, after)| after.0),
        error: result.starts.err().map(|error| error.message),
    });
    Ok(Json(TopicTruncated {
        topic: name,
        dry_run: body.dry_run,
        items: items.collect(),
    }))
}

/// Returns one request for each offset. An older broker would ignore a list of offsets in a single
/// request, and delete all records.
fn by_offset(request: &TruncateRequest, offsets: &[PartitionOffset]) -> Vec<TruncateRequest> {
    let mut groups: BTreeMap<i64, Vec<i32>> = BTreeMap::new();
    for it in offsets {
        groups.entry(it.offset).or_default().push(it.partition);
    }
    let requests = groups
        .into_iter()
        .map(|(offset, partitions)| TruncateRequest {
            partitions,
            before_offset: Some(Offset(offset)),
            ..*request
        });
    requests.collect()
}

fn check(
    image: &MetadataImage,
    topic: &TopicImage,
    body: &TruncateTopic,
) -> Result<TruncateRequest, ApiError> {
    let partitions =
        chosen_partitions(topic, body.partition).map_err(|error| error.in_field("/partition"))?;
    let (offset, time) = (body.before_offset, body.before_timestamp);
    if let Some(offsets) = &body.before_offsets {
        let is_mixed = body.partition.is_some() || offset.or(time).is_some();
        let mixed = "before_offsets excludes partition, before_offset and before_timestamp";
        if let Some(detail) = PartitionOffset::problem(offsets).or(is_mixed.then_some(mixed)) {
            return Err(
                ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field("/before_offsets")
            );
        }
        for it in offsets {
            chosen_partitions(topic, Some(it.partition))
                .map_err(|error| error.in_field("/before_offsets"))?;
        }
    }
    let rules = [
        (
            offset.is_some() && partitions.len() > 1,
            "/before_offset",
            "before_offset requires partition",
        ),
        (
            offset.is_some() && time.is_some(),
            "/before_offset",
            "give before_offset or before_timestamp, not both",
        ),
        (
            offset.is_some_and(i64::is_negative),
            "/before_offset",
            "before_offset cannot be negative",
        ),
        (
            time.is_some_and(i64::is_negative),
            "/before_timestamp",
            "before_timestamp cannot be negative",
        ),
    ];
    if let Some((_, field, detail)) = rules.into_iter().find(|(is_broken, ..)| *is_broken) {
        return Err(ApiError::kafka(ErrorCode::InvalidRequest, detail).in_field(field));
    }
    if is_internal_topic(&topic.name) {
        return Err(ApiError::kafka(
            ErrorCode::InvalidTopicException,
            "an internal topic cannot be truncated",
        ));
    }
    let policy = image.effective_topic_config(&topic.name).cleanup_policy;
    if policy.compact && !policy.delete {
        let detail = "truncating a compacted topic could delete the latest value of a key; add delete to its \
                      cleanup.policy first";
        return Err(ApiError::kafka(ErrorCode::PolicyViolation, detail));
    }
    if !body.dry_run && body.confirm.as_ref() != Some(&topic.name) {
        let detail = "deleted records cannot be restored: repeat the topic's name in confirm";
        let refused = ApiError::new(ProblemCode::ConfirmationRequired, detail);
        return Err(refused.field("/confirm", format!("must be {:?}", topic.name)));
    }
    Ok(TruncateRequest {
        topic_id: topic.id,
        partitions,
        before_offset: offset.map(Offset),
        before_timestamp: time.map(|time| Timestamp(moment::milliseconds(time))),
        dry_run: body.dry_run,
    })
}
