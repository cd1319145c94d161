//! The admin API for consumer groups, against mock brokers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::{Json, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use kuorum_admin_api::{GroupDetail, GroupPage, OffsetsReset, Problem};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, Reply, RpcError};
use kuorum_protocol::error_code::ErrorCode;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::send;
use crate::support::{CLUSTER, Cluster};

/// A mock broker that coordinates some groups. Only the group named `busy` has a member.
struct Coordinator {
    groups: &'static [&'static str],
    partitions: &'static [i32],
    /// The number of list requests received.
    lists: AtomicUsize,
    /// The number of requests for the group named `moved`.
    moved: AtomicUsize,
}

impl Coordinator {
    /// Returns the error, if any, for a request. Requests for the group `gone` always fail, and two
    /// of every three requests for the group `moved` fail.
    fn refusal(&self, request: &Value) -> Option<RpcError> {
        let code = match request["group"].as_str()? {
            "gone" => ErrorCode::NotCoordinator,
            "moved" => match self.moved.fetch_add(1, Ordering::Relaxed) % 3 {
                0 => ErrorCode::NotCoordinator,
                1 => ErrorCode::CoordinatorLoadInProgress,
                _ => return None,
            },
            _ => return None,
        };
        Some(RpcError::new(code, "its coordinator is changing"))
    }
}

#[derive(Deserialize)]
struct ListQuery {
    after: String,
    limit: usize,
}

fn group(name: &str) -> Value {
    json!({
        "name": name, "state": if name == "busy" { "Stable" } else { "Empty" }, "protocol_type": "consumer",
        "members": usize::from(name == "busy"), "generation": 1, "rebalances": 1, "lag": 7, "lag_ms": 9,
        "unknown_partitions": 0, "last_commit_ms": 5, "stuck": null,
    })
}

async fn list(
    State(coordinator): State<Arc<Coordinator>>,
    Query(query): Query<ListQuery>,
) -> Json<Value> {
    coordinator.lists.fetch_add(1, Ordering::Relaxed);
    let hex = |name: &str| {
        name.bytes()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let later = coordinator
        .groups
        .iter()
        .filter(|name| hex(name) > query.after);
    let items: Vec<Value> = later.take(query.limit).map(|name| group(name)).collect();
    Json(json!({ "items": items, "partitions": coordinator.partitions, "unreachable_brokers": [] }))
}

async fn describe(
    State(coordinator): State<Arc<Coordinator>>,
    Json(asked): Json<Value>,
) -> Json<Reply<Value>> {
    if let Some(refusal) = coordinator.refusal(&asked) {
        return Json(Reply::Err(refusal));
    }
    let mut detail = group(asked["group"].as_str().unwrap());
    let more = json!({ "protocol": "range", "member_details": [], "partitions": [], "unreachable_brokers": [] });
    detail
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    Json(Reply::Ok(detail))
}

async fn change(
    State(coordinator): State<Arc<Coordinator>>,
    headers: HeaderMap,
    Json(asked): Json<Value>,
) -> Json<Reply<Value>> {
    assert_eq!(headers[HEADER_CLUSTER_ID], CLUSTER);
    if let Some(refusal) = coordinator.refusal(&asked) {
        return Json(Reply::Err(refusal));
    }
    Json(match asked["group"].as_str() {
        Some("busy") => Reply::Err(RpcError::new(ErrorCode::NonEmptyGroup, "reader is in it")),
        _ if asked["to"].is_null() => Reply::Ok(Value::Null),
        _ => Reply::Ok(json!([{
            "topic": "payments", "partition": 0, "committed_offset": 7, "new_offset": asked["value"], "lag": 1, "remark": null,
        }])),
    })
}

/// Starts the mock broker and returns its address.
async fn listen(coordinator: Arc<Coordinator>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new()
        .route("/internal/v1/groups", get(list))
        .route("/internal/v1/groups/describe", post(describe))
        .route("/internal/v1/groups/reset", post(change))
        .route("/internal/v1/groups/delete", post(change))
        .with_state(coordinator);
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

async fn page(cluster: &Cluster, query: &str) -> GroupPage {
    let response = crate::admin::get(cluster, 1, &format!("/api/v1/groups{query}")).await;
    assert_eq!(response.status().as_u16(), 200, "{query}");
    response.json().await.unwrap()
}

fn names(page: &GroupPage) -> Vec<&str> {
    page.items.iter().map(|group| group.name.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_one_list_and_a_group_in_use_is_not_changed() {
    let cluster = Cluster::start(1).await;
    cluster.active().await;
    assert_eq!(names(&page(&cluster, "").await), Vec::<&str>::new());
    let coordinators = [(&["a", "busy", "d"][..], &[0, 2][..]), (&["c", "e"], &[1])].map(
        |(groups, partitions)| {
            Arc::new(Coordinator {
                groups,
                partitions,
                lists: AtomicUsize::new(0),
                moved: AtomicUsize::new(0),
            })
        },
    );
    for (id, coordinator) in (1..).zip(&coordinators) {
        let address = listen(Arc::clone(coordinator)).await;
        cluster.join_at(id, &address).await;
    }
    cluster.create_topic("__consumer_offsets", 4, 1).await;

    let first = page(&cluster, "?page_size=3").await;
    assert_eq!(names(&first), ["a", "busy", "c"]);
    assert_eq!(
        (first.items[0].coordinator, first.items[2].coordinator),
        (Some(1), Some(2))
    );
    assert_eq!(first.missing_partitions, [3], "nobody tells of its groups");
    let token = first.next_page_token.expect("there is more");
    let second = page(&cluster, &format!("?page_size=3&page_token={token}")).await;
    assert_eq!(
        (names(&second), &second.next_page_token),
        (vec!["d", "e"], &None)
    );
    for coordinator in &coordinators {
        assert_eq!(
            coordinator.lists.load(Ordering::Relaxed),
            2,
            "once for a page"
        );
    }
    for (query, found) in [
        ("?state=stable", vec!["busy"]),
        ("?name=b*&state=Empty", vec![]),
        ("?name=*&page_size=1", vec!["a"]),
    ] {
        assert_eq!(names(&page(&cluster, query).await), found, "{query}");
    }

    let detail = crate::admin::get(&cluster, 1, "/api/v1/groups/busy").await;
    let detail: GroupDetail = detail.json().await.unwrap();
    assert_eq!(
        (detail.protocol.as_str(), detail.group.members),
        ("range", 1)
    );
    let ask = async |method, path: &str, body| {
        let path = format!("/api/v1/groups{path}");
        send(&cluster, 1, method, &path, body).await
    };
    let to =
        |to: &str, value: Option<i64>| Some(json!({ "to": to, "value": value, "dry_run": true }));
    let response = ask(Method::PUT, "/a/offsets", to("offset", Some(5))).await;
    let reset: OffsetsReset = response.json().await.unwrap();
    assert_eq!((reset.dry_run, reset.items[0].new_offset), (true, Some(5)));
    // The mock echoes the requested timestamp, which shows that seconds were converted to
    // milliseconds.
    let response = ask(
        Method::PUT,
        "/a/offsets",
        to("timestamp", Some(1_767_225_600)),
    )
    .await;
    let reset: OffsetsReset = response.json().await.unwrap();
    assert_eq!(reset.items[0].new_offset, Some(1_767_225_600_000));
    for (method, path, body, status, code) in [
        (
            Method::PUT,
            "/busy/offsets",
            to("earliest", None),
            409,
            "NON_EMPTY_GROUP",
        ),
        (Method::DELETE, "/busy", None, 409, "NON_EMPTY_GROUP"),
        (Method::GET, "/gone", None, 503, "NOT_COORDINATOR"),
        (
            Method::PUT,
            "/a/offsets",
            to("shift", None),
            400,
            "INVALID_REQUEST",
        ),
        (
            Method::PUT,
            "/a/offsets",
            to("sideways", None),
            400,
            "INVALID_BODY",
        ),
        (Method::GET, "?state=asleep", None, 400, "INVALID_QUERY"),
        (Method::GET, "?page_size=0", None, 400, "INVALID_QUERY"),
    ] {
        let response = ask(method, path, body).await;
        let found = response.status().as_u16();
        let problem: Problem = response.json().await.unwrap();
        assert_eq!(
            (found, problem.code.as_str()),
            (status, code),
            "{path}: {problem:?}"
        );
    }
    let deleted = ask(Method::DELETE, "/a", None).await;
    assert_eq!(deleted.status().as_u16(), 204);
    for (method, path, body, status) in [
        (Method::GET, "/moved", None, 200),
        (Method::PUT, "/moved/offsets", to("offset", Some(5)), 200),
        (Method::DELETE, "/moved", None, 204),
    ] {
        let response = ask(method.clone(), path, body).await;
        assert_eq!(response.status().as_u16(), status, "{method} {path}");
    }
}
