//! Lists a partition's producers, and finds and aborts the transactions that block `read_committed`
//! consumers.

use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::{Json, Response};
use axum::routing::{get, post};
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::rpc::internal::{
    AbortHangingRequest, PATH_ABORT_HANGING, PATH_PRODUCERS, ProducersQuery, SilentTransaction,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use kuorum_protocol::{Offset, ProducerEpoch, ProducerId, Timestamp};
use kuorum_storage::ProducerStates;
use serde::Serialize;

use crate::api::context::Context;
use crate::api::handlers::log::write_txn_markers::write_txn_markers;
use crate::api::reply::Reply;
use crate::api::services::BrokerServices;
use crate::http::common::{
    HttpServices, WeakServices, has_cluster_id, reply, shutting_down, wrong_cluster,
};

/// Maximum number of producers per response.
const MAX_ITEMS: usize = 1_001;
/// A producer counts as silent once it has not written for this long.
const SILENT_MS: i64 = 60_000;

pub(super) fn routes() -> Router<Weak<HttpServices>> {
    Router::new()
        .route(PATH_PRODUCERS, get(producers))
        .route(PATH_ABORT_HANGING, post(abort))
}

/// Returns the open transactions whose producer has not written for `SILENT_MS`, ordered by start
/// offset. Such transactions hold back `read_committed` consumers.
pub(crate) fn silent_transactions(
    producers: &ProducerStates,
    now: Timestamp,
) -> Vec<SilentTransaction> {
    let open = producers.open_transactions();
    let open = open.map(|(start, producer_id, producer)| SilentTransaction {
        producer_id: producer_id.0,
        producer_epoch: producer.epoch.0,
        start_offset: start.0,
        idle_ms: now.millis_since(producer.last_append),
    });
    open.filter(|open| open.idle_ms >= SILENT_MS).collect()
}

/// A producer's state. The fields match the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Producer {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    last_sequence: Option<i32>,
    last_timestamp_ms: Timestamp,
    idle_ms: i64,
    coordinator_epoch: Option<i32>,
    transaction_start_offset: Option<i64>,
}

fn listed(known: &ProducerStates, query: &ProducersQuery, now: Timestamp) -> Vec<Producer> {
    let wanted = known.iter().filter(|(id, producer)| {
        let open = producer.open_transaction.map(|start| start.0);
        query.after.is_none_or(|after| id.0 > after)
            && (query.start_offset.is_none() || query.start_offset == open)
    });
    let producers = wanted.map(|(producer_id, producer)| Producer {
        producer_id,
        producer_epoch: producer.epoch,
        last_sequence: producer.last_sequence().map(|sequence| sequence.0),
        last_timestamp_ms: producer.last_timestamp,
        idle_ms: now.millis_since(producer.last_append).max(0),
        coordinator_epoch: Some(producer.coordinator_epoch).filter(|epoch| *epoch >= 0),
        transaction_start_offset: producer.open_transaction.map(|start| start.0),
    });
    producers
        .take(query.limit.unwrap_or(MAX_ITEMS).min(MAX_ITEMS))
        .collect()
}

/// Lists a partition's producers, sorted by id.
async fn producers(State(services): WeakServices, Query(query): Query<ProducersQuery>) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    let now = services.clock.now().wall;
    let hosted = services.replicas.get(query.topic_id, query.partition);
    let producers = hosted.and_then(|hosted| {
        services.replicas.with(&hosted, |partition, _| {
            Some(listed(partition.producers().ok()?, &query, now))
        })
    });
    reply(producers.ok_or_else(not_the_leader))
}

/// Aborts a hanging transaction, identified by its start offset, by writing an abort marker to this
/// partition only. The controllers have already checked whether a transaction coordinator still
/// tracks the transaction.
async fn abort(
    State(services): WeakServices,
    headers: HeaderMap,
    Json(hanging): Json<AbortHangingRequest>,
) -> Response {
    let Some(services) = services.upgrade() else {
        return shutting_down();
    };
    match has_cluster_id(&services, &headers) {
        true => reply(end(Arc::clone(&services.broker), hanging).await),
        false => wrong_cluster(),
    }
}

async fn end(services: Arc<BrokerServices>, hanging: AbortHangingRequest) -> Result<(), RpcError> {
    let hosted = services.replicas.get(hanging.topic_id, hanging.partition);
    let hosted = hosted.ok_or_else(not_the_leader)?;
    let found = services.replicas.with(&hosted, |partition, _| {
        let mut producers = partition.log().producers().iter();
        let start = Some(Offset(hanging.start_offset));
        let found = producers.find(|(_, producer)| producer.open_transaction == start);
        found.map(|(id, producer)| (id, producer.epoch, producer.coordinator_epoch))
    });
    let Some((producer_id, producer_epoch, coordinator_epoch)) = found else {
        let sentence = "the transaction has ended meanwhile";
        return Err(RpcError::new(ErrorCode::InvalidTxnState, sentence));
    };
    let request = WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: producer_id.0,
            producer_epoch: producer_epoch.0,
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: hosted.topic.to_string(),
                partition_indexes: vec![hanging.partition],
            }],
            coordinator_epoch: coordinator_epoch.max(0),
            // Write the marker with transaction version 0, which lets it carry the producer's
            // current epoch. Version 2 would require a bumped epoch. Only a transaction coordinator
            // can bump the epoch, and this abort does not involve a coordinator.
            transaction_version: 0,
        }],
    };
    let asks = Context::local(services);
    let answer = match write_txn_markers(&asks, request, 1).await {
        Reply::Now(answer) => answer,
        Reply::Later(answer) => answer.await,
        Reply::WithRanges(..) | Reply::Frames(_) | Reply::Silent | Reply::Close(_) => {
            WriteTxnMarkersResponse::default()
        }
    };
    let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
    let mut ended = topics.flat_map(|topic| &topic.partitions);
    let error = ended.next().map(|ended| ErrorCode::from(ended.error_code));
    match error.unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        ErrorCode::NotLeaderOrFollower => Err(not_the_leader()),
        ErrorCode::PolicyViolation => Err(RpcError::new(
            ErrorCode::PolicyViolation,
            "the topic is a mirror, so only its source or a failover can end the transaction",
        )),
        error => Err(RpcError::new(
            ErrorCode::RequestTimedOut,
            format!(
                "the leader could not confirm the change ({}): it may have been applied, so check before retrying",
                error.name()
            ),
        )),
    }
}

fn not_the_leader() -> RpcError {
    let sentence = "this broker does not lead the partition any more";
    RpcError::new(ErrorCode::LeaderNotAvailable, sentence)
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::record::{BatchBuilder, BatchMut, Codec};
    use kuorum_protocol::{Sequence, TopicId};

    use super::*;

    #[test]
    fn silent_transactions_are_named_and_producers_come_in_pages() {
        let mut known = ProducerStates::new();
        for (offset, id, transactional) in [(0, 9, false), (1, 8, true), (2, 7, true)] {
            let (epoch, first) = (ProducerEpoch(3), Sequence(0));
            let mut builder = BatchBuilder::new(Codec::None).producer(ProducerId(id), epoch, first);
            if transactional {
                builder = builder.transactional();
            }
            builder.append(Timestamp(5), None, None, &[]);
            let mut bytes = builder.build().to_vec();
            let mut batch = BatchMut::parse(&mut bytes).unwrap();
            batch.set_base_offset(Offset(offset));
            known.apply(&batch.view(), Timestamp(1_000 + offset));
        }
        let now = Timestamp(61_002);
        for (now, silent) in [
            (Timestamp(61_000), vec![]),
            (Timestamp(61_001), vec![(8, 1, 60_000)]),
            (now, vec![(8, 1, 60_001), (7, 2, 60_000)]),
        ] {
            let found = silent_transactions(&known, now).into_iter();
            let found = found.map(|open| (open.producer_id, open.start_offset, open.idle_ms));
            assert_eq!(found.collect::<Vec<_>>(), silent);
        }
        for (after, limit, start_offset, ids) in [
            (None, None, None, vec![7, 8, 9]),
            (Some(7), Some(1), None, vec![8]),
            (None, None, Some(2), vec![7]),
            (None, None, Some(0), vec![]),
        ] {
            let query = ProducersQuery {
                topic_id: TopicId::default(),
                partition: 0,
                after,
                limit,
                start_offset,
            };
            let found = listed(&known, &query, now).into_iter();
            let found: Vec<_> = found.map(|producer| producer.producer_id.0).collect();
            assert_eq!(found, ids, "{query:?}");
        }
    }

    #[test]
    fn every_silent_transaction_of_a_partition_is_named() {
        let mut known = ProducerStates::new();
        for id in 0..1_001 {
            let mut bytes = BatchBuilder::new(Codec::None)
                .producer(ProducerId(id), ProducerEpoch(0), Sequence(0))
                .transactional()
                .push(Timestamp(5), None, None, &[])
                .build()
                .to_vec();
            let mut batch = BatchMut::parse(&mut bytes).unwrap();
            batch.set_base_offset(Offset(id));
            known.apply(&batch.view(), Timestamp(0));
        }
        assert_eq!(
            silent_transactions(&known, Timestamp(SILENT_MS)).len(),
            1_001
        );
    }
}
