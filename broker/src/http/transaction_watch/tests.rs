//! Tests of the transaction routes, against a broker that coordinates one transaction.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Response;
use kuorum_coordinator::transaction::{self, Add, Init, Request};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::{BatchBuilder, BatchView, Codec};
use kuorum_protocol::{Offset, ProducerEpoch, ProducerId, Sequence};
use kuorum_transport::http::client::{Body, read_body};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::coordinators::transactions::producer_of;
use crate::testing::{CLUSTER, TestBroker, Topic, topic_id};

const ID: &str = "shop";

async fn take(broker: &TestBroker, ask: Request) -> transaction::Response {
    let services = &broker.services;
    let taken = async {
        loop {
            let answer = services
                .transactions
                .take(ID, ask.clone(), &services.producer_ids)
                .await;
            if answer != Err(ErrorCode::CoordinatorLoadInProgress) {
                return answer.unwrap();
            }
            tokio::task::yield_now().await;
        }
    };
    let taken = tokio::time::timeout(Duration::from_secs(30), taken).await;
    taken.expect("the transactions are loaded in time")
}

/// Opens a transaction for the transactional id `shop`, and writes to `orders-0` in it.
async fn open_transaction(broker: &TestBroker) -> i64 {
    let init = Request::Init(Init {
        timeout_ms: 60_000,
        expected: None,
        fresh: Some(ProducerId(7)),
    });
    let producer = producer_of(take(broker, init).await).unwrap();
    let add = Request::Add(Add {
        producer,
        partitions: [("orders".to_owned(), [0].into())].into(),
        version: 2,
    });
    assert_eq!(take(broker, add).await, transaction::Response::Added);
    producer.id.0
}

async fn parse<T: DeserializeOwned>(response: Response<Body>) -> T {
    let body = read_body(response.into_body(), usize::MAX).await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

#[tokio::test]
async fn a_transaction_is_seen_and_aborted_by_controllers_of_this_cluster() {
    let state = Topic {
        name: "__transaction_state",
        ..Topic::default()
    };
    let broker = TestBroker::with(&[Topic::default(), state]).await;
    let stop = CancellationToken::new();
    tokio::spawn(Arc::clone(&broker.services.transactions).run(stop.clone()));
    let _stop = stop.clone().drop_guard();
    let producer = open_transaction(&broker).await;
    let address = broker.listen_http().await.to_string();
    let base = "/internal/v1/transactions";
    let client = crate::cluster::http_client(None);

    for (query, found) in [
        ("", true),
        ("?open_for_ms=0", true),
        ("?open_for_ms=60000", false),
        ("?after=73686f", true),
        ("?after=73686f70", false),
        ("?limit=0", false),
    ] {
        let answer = client
            .get(&address, &format!("{base}{query}"))
            .send()
            .await
            .unwrap();
        let answer: Value = parse(answer).await;
        let ids = answer["items"].as_array().unwrap().iter();
        let ids: Vec<_> = ids.map(|item| item["id"].as_str()).collect();
        assert_eq!(ids, vec![Some(ID); usize::from(found)], "{query}");
        assert_eq!(answer["partitions"], json!([0]));
    }

    let ask = async |path: &str, cluster: &str, question: Value| {
        let request = client
            .post(&address, &format!("{base}{path}"))
            .json(&question);
        let answer = request.header(HEADER_CLUSTER_ID, cluster).send();
        answer.await.unwrap()
    };
    let questions = [(producer, 0), (producer, 1), (producer + 1, 0)].map(
        |(producer, partition)| json!({ "producer_id": producer, "topic": "orders", "partition": partition }),
    );
    let holders: Value = parse(ask("/holders", "", json!(questions)).await).await;
    let holds = holders["items"].as_array().unwrap().iter();
    let holds: Vec<_> = holds.map(|holder| holder["holds"].as_bool()).collect();
    assert_eq!(holds, [Some(true), Some(false), None]);

    let detail = ask("/describe", "", json!({ "id": ID })).await;
    let Reply::Ok(detail) = parse::<Reply<Value>>(detail).await else {
        panic!("it is there");
    };
    assert_eq!(detail["state"], "Ongoing");
    assert_eq!(
        detail["topics"],
        json!([{ "topic": "orders", "partitions": [0] }])
    );
    let abort = async |id: &str| {
        let answer = ask("/abort", CLUSTER, json!({ "id": id })).await;
        match parse::<Reply<()>>(answer).await {
            Reply::Ok(()) => 0,
            Reply::Err(refusal) => refusal.code,
        }
    };
    let wrong_cluster = ask("/abort", "another", json!({ "id": ID })).await;
    assert_eq!(wrong_cluster.status().as_u16(), 403);
    assert_eq!(
        abort("other").await,
        ErrorCode::TransactionalIdNotFound.code()
    );
    assert_eq!(abort(ID).await, 0);
    assert_eq!(abort(ID).await, ErrorCode::InvalidTxnState.code());
}

#[tokio::test]
async fn a_hanging_transaction_is_ended_in_its_partition() {
    let broker = TestBroker::with(&[Topic::default()]).await;
    let orders = broker.services.replicas.get(topic_id("orders"), 0).unwrap();
    let now = broker.services.clock.now();
    let batch = BatchBuilder::new(Codec::None)
        .producer(ProducerId(7), ProducerEpoch(3), Sequence(0))
        .transactional()
        .push(now.wall, None, Some(b"v"), &[])
        .build();
    let written = orders.with(|partition, fx| {
        let view = BatchView::parse(&batch).unwrap();
        let question = partition.to_verify(&view, false, now);
        partition
            .append_verified(&mut batch.to_vec(), question, now, fx)
            .map(drop)
    });
    written.unwrap();
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let address = broker.listen_http().await.to_string();
    let base = "/internal/v1/producers";
    let client = crate::cluster::http_client(None);
    let end = async |start_offset: i64| {
        let hanging =
            json!({ "topic_id": topic_id("orders"), "partition": 0, "start_offset": start_offset });
        let request = client
            .post(&address, &format!("{base}/abort"))
            .json(&hanging);
        let answer = request.header(HEADER_CLUSTER_ID, CLUSTER).send().await;
        match parse::<Reply<()>>(answer.unwrap()).await {
            Reply::Ok(()) => 0,
            Reply::Err(refusal) => refusal.code,
        }
    };
    let none = ErrorCode::InvalidTxnState.code();
    for (start_offset, error) in [(1, none), (0, 0), (0, none)] {
        assert_eq!(end(start_offset).await, error, "{start_offset}");
    }
    let stable = orders.with(|partition, _| partition.last_stable_offset());
    assert_eq!(stable, Offset(2), "consumers go on behind the marker");
}
