//! The admin API for transactions, against mock brokers.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Json, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use kuorum_admin_api::{
    HangingTransactions, Health, Page, PartitionProducer, Problem, TransactionDetail,
    TransactionPage,
};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply, RpcError};
use kuorum_protocol::error_code::ErrorCode;
use parking_lot::Mutex;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::send;
use crate::support::{CLUSTER, Cluster};

/// Producer ids. `LOST` and `LOST_TOO` have hanging transactions, and `BUSY` has a healthy open
/// one.
const LOST: i64 = 4_000;
const BUSY: i64 = 4_001;
const LOST_TOO: i64 = 4_002;

/// The open transactions in `payments-0`, with their start offsets and producers.
type Open = Arc<Mutex<Vec<(i64, i64)>>>;

#[derive(Deserialize)]
struct ListQuery {
    open_for_ms: Option<u64>,
}

fn transaction(id: &str) -> Value {
    let is_open = id == "busy";
    json!({
        "id": id, "state": if is_open { "Ongoing" } else { "CompleteCommit" }, "producer_id": BUSY, "producer_epoch": 3,
        "timeout_ms": 60_000, "started_at_ms": is_open.then_some(5), "open_ms": is_open.then_some(9), "partitions": 1, "updated_at_ms": 7,
    })
}

async fn list(Query(query): Query<ListQuery>) -> Json<Value> {
    let ids = ["busy", "idle"].into_iter();
    let wanted = ids.filter(|id| query.open_for_ms.is_none() || *id == "busy");
    let items: Vec<Value> = wanted.map(transaction).collect();
    Json(json!({ "items": items, "partitions": [0] }))
}

async fn describe(Json(asked): Json<Value>) -> Json<Reply<Value>> {
    let mut detail = transaction(asked["id"].as_str().unwrap());
    detail["topics"] = json!([{ "topic": "payments", "partitions": [0] }]);
    Json(Reply::Ok(detail))
}

async fn abort(headers: HeaderMap, Json(asked): Json<Value>) -> Json<Reply<()>> {
    assert_eq!(headers[HEADER_CLUSTER_ID], CLUSTER);
    Json(match asked["id"].as_str() {
        Some("busy") => Reply::Ok(()),
        _ => Reply::Err(RpcError::new(ErrorCode::InvalidTxnState, "none is open")),
    })
}

async fn holders(Json(asked): Json<Vec<Value>>) -> Json<Value> {
    let holders = asked.iter().map(|question| {
        let is_busy = question["producer_id"] == BUSY;
        is_busy.then(|| json!({ "id": "busy", "state": "Ongoing", "timeout_ms": 60_000, "open_ms": 9, "holds": true }))
    });
    Json(json!({ "items": holders.collect::<Vec<_>>(), "partitions": [0] }))
}

async fn partitions(State(open): State<Open>) -> Json<Value> {
    let open = open.lock().clone().into_iter();
    let silent = open.map(|(start, producer)| {
        json!({ "producer_id": producer, "producer_epoch": 1, "start_offset": start, "idle_ms": 180_000 })
    });
    let silent: Vec<_> = silent.collect();
    Json(
        json!([{ "topic": "payments", "partition": 0, "leader_epoch": 0, "latest_timestamp": 1_800_000_000, "silent_transactions": silent }]),
    )
}

#[derive(Deserialize)]
struct ProducersQuery {
    after: Option<i64>,
    limit: Option<usize>,
    start_offset: Option<i64>,
}

async fn producers(
    State(open): State<Open>,
    Query(query): Query<ProducersQuery>,
) -> Json<Reply<Value>> {
    let open = open.lock().clone();
    let wanted = open.into_iter().filter(|(start, producer)| {
        query.after.is_none_or(|after| *producer > after)
            && query.start_offset.is_none_or(|wanted| wanted == *start)
    });
    let items = wanted.take(query.limit.unwrap_or(9)).map(|(start, producer)| {
        json!({
            "producer_id": producer, "producer_epoch": 1, "last_sequence": 3, "last_timestamp_ms": 5, "idle_ms": 180_000,
            "coordinator_epoch": null, "transaction_start_offset": start,
        })
    });
    Json(Reply::Ok(items.collect()))
}

async fn end(State(open): State<Open>, Json(asked): Json<Value>) -> Json<Reply<()>> {
    open.lock()
        .retain(|(start, _)| asked["start_offset"] != *start);
    Json(Reply::Ok(()))
}

/// Starts a mock leader of `payments-0` and transaction coordinator, and returns its address.
async fn listen(open: Open) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new()
        .route("/internal/v1/transactions", get(list))
        .route("/internal/v1/transactions/describe", post(describe))
        .route("/internal/v1/transactions/abort", post(abort))
        .route("/internal/v1/transactions/holders", post(holders))
        .route("/internal/v1/partitions", get(partitions))
        .route("/internal/v1/producers", get(producers))
        .route("/internal/v1/producers/abort", post(end))
        .with_state(open);
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn read<T: for<'a> Deserialize<'a>>(cluster: &Cluster, path: &str) -> T {
    let response = crate::admin::get(cluster, 1, &format!("/api/v1{path}")).await;
    assert_eq!(response.status().as_u16(), 200, "{path}");
    response.json().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_transaction_is_found_and_ended_and_no_other_is_torn() {
    let cluster = Cluster::start(1).await;
    cluster.active().await;
    let open: Open = Arc::new(Mutex::new(vec![(17, LOST), (42, BUSY), (50, LOST_TOO)]));
    let address = listen(Arc::clone(&open)).await;
    cluster.join_at(1, &address).await;
    cluster.create_topic("payments", 1, 1).await;
    cluster.create_topic("__transaction_state", 1, 1).await;

    for (query, found) in [
        ("", vec!["busy", "idle"]),
        ("?open_for_ms=0", vec!["busy"]),
        ("?state=completecommit", vec!["idle"]),
        ("?id=b*", vec!["busy"]),
    ] {
        let page: TransactionPage = read(&cluster, &format!("/transactions{query}")).await;
        let ids: Vec<_> = page.items.iter().map(|item| item.id.as_str()).collect();
        assert_eq!((ids, page.missing_partitions), (found, vec![]), "{query}");
    }
    let detail: TransactionDetail = read(&cluster, "/transactions/busy").await;
    assert_eq!(
        (detail.transaction.coordinator, &*detail.topics[0].topic),
        (Some(1), "payments")
    );
    let place = "/topics/payments/partitions/0";
    let page = "/producers?page_size=1";
    let first: Page<PartitionProducer> = read(&cluster, &format!("{place}{page}")).await;
    let next = first.next_page_token.expect("there is another");
    let second = format!("{place}{page}&page_token={next}");
    let second: Page<PartitionProducer> = read(&cluster, &second).await;
    let ids = [&first.items[0], &second.items[0]].map(|item| item.producer_id);
    assert_eq!(ids, [LOST, BUSY]);

    let hanging: HangingTransactions = read(&cluster, "/hanging-transactions").await;
    let commands = [17, 50].map(|start| {
        format!("kuorum transactions abort --topic payments --partition 0 --start-offset {start}")
    });
    let found: Vec<_> = hanging.items.iter().map(|item| &*item.cure).collect();
    assert_eq!(found, commands, "all at once, one behind the other");
    let health: Health = read(&cluster, "/cluster/health").await;
    let mut reasons = health.reasons.iter();
    let reason = reasons.find(|reason| reason.code == "HANGING_TRANSACTIONS");
    let cure = &reason.expect("it is one").cure;
    assert!(commands.iter().all(|command| cure.contains(command)));
    let mut notes = health.notes.iter();
    let note = notes.find(|note| note.code == "TIMESTAMPS_IN_WRONG_UNIT");
    assert_eq!(note.expect("it is one").sample, ["payments (seconds)"]);

    let here = format!("{place}/transactions");
    for (path, status, code) in [
        (format!("{here}/17/abort"), 204, ""),
        (format!("{here}/17/abort"), 404, "RESOURCE_NOT_FOUND"),
        (format!("{here}/50/abort"), 204, ""),
        // The transaction at offset 42 is still tracked by its coordinator, so aborting it in this
        // partition alone is refused.
        (format!("{here}/42/abort"), 409, "INVALID_TXN_STATE"),
        ("/transactions/busy/abort".to_owned(), 204, ""),
        (
            "/transactions/idle/abort".to_owned(),
            409,
            "INVALID_TXN_STATE",
        ),
    ] {
        let response = send(&cluster, 1, Method::POST, &format!("/api/v1{path}"), None).await;
        assert_eq!(response.status().as_u16(), status, "{path}");
        if status != 204 {
            let problem: Problem = response.json().await.unwrap();
            assert_eq!(problem.code, code, "{path}: {problem:?}");
        }
    }
    assert_eq!(*open.lock(), [(42, BUSY)]);
    let hanging: HangingTransactions = read(&cluster, "/hanging-transactions").await;
    assert_eq!(hanging.items, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_does_not_report_its_partitions_is_named() {
    let cluster = Cluster::start(1).await;
    cluster.active().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new()
        .route(
            "/internal/v1/health",
            get(async || Json(json!({ "group_notes": [] }))),
        )
        .route(
            "/internal/v1/partitions",
            get(async || axum::http::StatusCode::SERVICE_UNAVAILABLE),
        );
    tokio::spawn(async move { axum::serve(listener, router).await });
    cluster.join_at(1, &address).await;

    let hanging: HangingTransactions = read(&cluster, "/hanging-transactions").await;
    assert_eq!(hanging.unreachable_brokers, [1]);
    let health: Health = read(&cluster, "/cluster/health").await;
    let mut reasons = health.reasons.iter();
    let reason = reasons.find(|reason| reason.code == "BROKERS_NOT_INSPECTED");
    let sample = &reason.expect("it is one").sample;
    assert_eq!(*sample, ["broker-1 (missing: partitions and transactions)"]);
}
