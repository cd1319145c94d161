//! `POST /topics/{t}/truncate`: deletes a topic's oldest records, under the rules of Kafka's
//! DeleteRecords.

use axum::extract::State;
use kuorum_admin_api::{PartitionTruncated, TopicTruncated, TruncateTopic, moment};
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::rpc::inspection::TruncateRequest;
use kuorum_metadata::{MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, Timestamp};

use super::topics::{chosen_partitions, unknown};
use crate::admin::Admin;
use crate::admin::http::context::Json;
use crate::admin::http::extract::{Body, Path};
use crate::admin::http::problem::{ApiError, ProblemCode};

/// The name by which `KUORUM_LOG` selects this module.
const LOGGER: &str = "kuorum_controller::admin::truncation";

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
    let cluster_id = &admin.quorum.identity().cluster_id;
    let results = admin
        .broker_client
        .truncate(&image, cluster_id, &request)
        .await;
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

fn check(
    image: &MetadataImage,
    topic: &TopicImage,
    body: &TruncateTopic,
) -> Result<TruncateRequest, ApiError> {
    let partitions =
        chosen_partitions(topic, body.partition).map_err(|error| error.in_field("/partition"))?;
    let (offset, time) = (body.before_offset, body.before_timestamp);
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
