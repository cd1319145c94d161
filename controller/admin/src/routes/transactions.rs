//! `GET /transactions`, `/transactions/{id}`, `/hanging-transactions`,
//! `/topics/{t}/partitions/{p}/producers`, and the abort endpoints.
//!
//! Invariant: a transaction is aborted by its coordinator, in all partitions. It is aborted in a
//! single partition only if no coordinator tracks it there.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use kuorum_admin_api::{
    HangingTransactions, MAX_PAGE_SIZE, NameQuery, Page, PageQuery, PartitionProducer, Transaction,
    TransactionDetail, TransactionPage, TransactionQuery,
};
use kuorum_metadata::acl::{Operation, Resource, ResourceType};
use kuorum_metadata::rpc::internal::{ListQuery, ProducersQuery};
use kuorum_metadata::{MetadataImage, TopicImage};
use kuorum_protocol::PartitionIndex;
use kuorum_protocol::error_code::ErrorCode;

use super::coordinated;
use super::topics::unknown;
use crate::Admin;
use crate::auth::access::Access;
use crate::http::context::Json;
use crate::http::extract::{NoParameters, Path, Query};
use crate::http::pagination::{after, filtered, invalid_token, token};
use crate::http::problem::{ApiError, ProblemCode};

/// The name by which `KUORUM_LOG` selects this module.
const LOGGER: &str = "kuorum_controller::admin::transactions";

/// Kafka's transaction state names.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Lists transactional ids with their latest transactions. Each coordinator is queried once.
#[utoipa::path(get, operation_id = "listTransactions", tag = "transactions", path = "/api/v1/transactions", params(TransactionQuery),
    responses((status = 200, body = TransactionPage)))]
pub(crate) async fn list(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Query(query): Query<TransactionQuery>,
) -> Result<Json<TransactionPage>, ApiError> {
    let state = query.state.as_deref();
    let state = state
        .map(|requested| coordinated::state(requested, &STATES))
        .transpose()?;
    let ids = NameQuery {
        name: query.id.clone(),
        ..NameQuery::default()
    };
    let is_filtered = access.filters(Operation::Describe, ResourceType::TransactionalId);
    let wanted =
        (query.id.is_some() || state.is_some() || is_filtered).then_some(|item: &Transaction| {
            access.allows(Operation::Describe, Resource::transactional_id(&item.id))
                && ids.matches(&item.id)
                && state.is_none_or(|state| state == item.state)
        });
    // `open_for_ms` is parsed as unsigned, but the API is documented to accept only numbers that
    // fit in an `i64`.
    if query
        .open_for_ms
        .is_some_and(|ms| i64::try_from(ms).is_err())
    {
        let detail = "open_for_ms is too large";
        return Err(ApiError::new(ProblemCode::InvalidQuery, detail));
    }
    let filter = (&query.id, state, query.open_for_ms);
    let list = filtered(
        "transactions",
        (filter != (&None, None, None)).then_some(filter),
    );
    let of_brokers = ListQuery {
        open_for_ms: query.open_for_ms.map(u64::cast_signed),
        ..ListQuery::default()
    };
    let listed = coordinated::list(&admin, &query.page(), &list, of_brokers, wanted).await?;
    Ok(Json(TransactionPage {
        items: listed.page.items,
        next_page_token: listed.page.next_page_token,
        unreachable_brokers: listed.unreachable_brokers,
        missing_partitions: listed.missing_partitions,
        filtered: is_filtered,
    }))
}

/// Describes a transactional id, with the partitions that its transaction has written to.
#[utoipa::path(get, operation_id = "getTransaction", tag = "transactions", path = "/api/v1/transactions/{id}", params(("id" = String, Path)),
    responses((status = 200, body = TransactionDetail)))]
pub(crate) async fn get(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    Path(id): Path<String>,
    _: Query<NoParameters>,
) -> Result<Json<TransactionDetail>, ApiError> {
    let request = async |image: Arc<_>| admin.broker_client.transaction(&image, &id).await;
    let mut detail = coordinated::call(&admin, request).await?;
    detail
        .topics
        .retain(|it| access.may_describe_topic(&it.topic));
    detail.filtered = access.filters(Operation::Describe, ResourceType::Topic);
    Ok(Json(detail))
}

/// Aborts the open transaction of a transactional id and fences its producer, whose next request
/// fails.
#[utoipa::path(post, operation_id = "abortTransaction", tag = "transactions", path = "/api/v1/transactions/{id}/abort",
    params(("id" = String, Path)), responses(
    (status = 204, description = "The abort is decided, and its markers will be written to every partition"),
    (status = 409, description = "No transaction is open, or its outcome is already decided")))]
pub(crate) async fn abort(
    State(admin): State<Admin>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError> {
    let (client, cluster_id) = (&admin.broker_client, &admin.quorum.identity().cluster_id);
    let request = async |image: Arc<_>| client.abort_transaction(&image, cluster_id, &id).await;
    coordinated::call(&admin, request).await?;
    tracing::info!(
        target: LOGGER,
        transactional_id = id,
        "a transaction was aborted on request"
    );
    Ok(StatusCode::NO_CONTENT)
}

/// Lists hanging transactions: those open in a partition that no coordinator will complete. They
/// block `read_committed` consumers.
#[utoipa::path(get, operation_id = "listHangingTransactions", tag = "transactions", path = "/api/v1/hanging-transactions",
    responses((status = 200, body = HangingTransactions)))]
pub(crate) async fn hanging(
    State(admin): State<Admin>,
    Extension(access): Extension<Access>,
    _: Query<NoParameters>,
) -> Json<HangingTransactions> {
    let image = admin.quorum.image();
    let exceptions = admin.broker_client.exceptions(&image).await;
    let mut found = admin.broker_client.hanging(&image, &exceptions).await;
    found
        .items
        .retain(|it| access.allows(Operation::Read, Resource::topic(&it.topic)));
    Json(HangingTransactions {
        items: found.items,
        unreachable_brokers: found.unreachable.iter().map(|broker| broker.0).collect(),
        missing_partitions: found.missing.into_iter().collect(),
        filtered: access.filters(Operation::Read, ResourceType::Topic),
    })
}

/// Aborts a hanging transaction in this partition only. Fails if a coordinator still tracks it.
#[utoipa::path(post, operation_id = "abortHangingTransaction", tag = "transactions",
    path = "/api/v1/topics/{topic}/partitions/{partition}/transactions/{start_offset}/abort",
    params(("topic" = String, Path), ("partition" = i32, Path), ("start_offset" = i64, Path)), responses(
    (status = 204, description = "The transaction was aborted in this partition"),
    (status = 409, description = "A coordinator still tracks the transaction: `detail` names its transactional id")))]
pub(crate) async fn abort_hanging(
    State(admin): State<Admin>,
    Path((name, index, start_offset)): Path<(String, PartitionIndex, i64)>,
) -> Result<StatusCode, ApiError> {
    let image = admin.quorum.image();
    let topic = topic_with(&image, &name, index)?;
    let cluster_id = &admin.quorum.identity().cluster_id;
    admin
        .broker_client
        .abort_hanging(&image, cluster_id, topic, index, start_offset)
        .await?;
    tracing::info!(
        target: LOGGER,
        topic = name,
        partition = index,
        start_offset,
        "a hanging transaction was aborted on request"
    );
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the idempotent and transactional producers known to a partition's leader, sorted by
/// producer id.
#[utoipa::path(get, operation_id = "listProducers", tag = "transactions", path = "/api/v1/topics/{topic}/partitions/{partition}/producers",
    params(("topic" = String, Path), ("partition" = i32, Path), PageQuery), responses((status = 200, body = Page<PartitionProducer>)))]
pub(crate) async fn producers(
    State(admin): State<Admin>,
    Path((name, index)): Path<(String, PartitionIndex)>,
    Query(query): Query<PageQuery>,
) -> Result<Json<Page<PartitionProducer>>, ApiError> {
    let list = format!("topics/{name}/partitions/{index}/producers");
    let after = after(&query, &list)?.map_or(Ok(-1), |id| id.parse());
    let size = query.page_size.unwrap_or(MAX_PAGE_SIZE);
    let image = admin.quorum.image();
    let topic = topic_with(&image, &name, index)?;
    let query = ProducersQuery {
        topic_id: topic.id,
        partition: index,
        after: Some(after.map_err(|_| invalid_token())?),
        limit: Some(size + 1),
        start_offset: None,
    };
    let mut items = admin.broker_client.producers(&image, &query).await?;
    let is_more = items.len() > size;
    items.truncate(size);
    let last = items.last().filter(|_| is_more);
    let next_page_token = last.map(|last| token(&list, &last.producer_id.to_string()));
    Ok(Json(Page {
        items,
        next_page_token,
        filtered: false,
    }))
}

/// Returns the topic `name`, or an error if it does not exist or has no partition `index`.
fn topic_with<'a>(
    image: &'a MetadataImage,
    name: &str,
    index: PartitionIndex,
) -> Result<&'a TopicImage, ApiError> {
    let topic = image.topic(name).ok_or_else(|| unknown(image, name))?;
    match topic.partition(index) {
        Some(_) => Ok(topic),
        None => Err(ApiError::kafka(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {name:?} has no partition {index}"),
        )),
    }
}
