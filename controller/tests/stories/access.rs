//! Logins, permissions, sessions, and the routes for users, ACLs, quotas and the audit log.

mod changes;

use kuorum_metadata::rpc::{
    HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, HeartbeatRequest, PATH_HEARTBEAT,
    VERSION,
};
use reqwest::RequestBuilder;
use serde_json::{Value, json};

use crate::support::{CLUSTER, Cluster, PATIENCE, heartbeat};

const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                    user_admin=\"secret\" user_alice=\"secret\";";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// A cluster with a broker and two topics, and the controller that receives the requests. If there
/// are several, it is not the active one.
struct Api {
    cluster: Cluster,
    to: u64,
}

impl Api {
    async fn start(size: u64, mode: &str) -> Self {
        let settings = [
            ("listener.security.protocol.map", "ADMIN:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
            ("listener.name.admin.plain.sasl.jaas.config", JAAS),
            ("authorizer.class.name", AUTHORIZER),
            ("authorizer.mode", mode),
            ("super.users", "User:admin"),
            ("metrics.authentication", "true"),
            ("broker.session.timeout.ms", "600000"),
        ];
        let cluster = Cluster::start_with(size, &settings).await;
        cluster.join(1).await;
        for topic in ["orders", "payroll"] {
            cluster.create_topic(topic, 1, 1).await;
        }
        let to = cluster.active().await % size + 1;
        let api = Self { cluster, to };
        api.catch_up().await;
        api
    }

    async fn catch_up(&self) {
        let active = &self.cluster.running[&self.cluster.active().await];
        self.cluster
            .caught_up(active.quorum().published().applied_end() - 1)
            .await;
    }

    /// `route` is a method and a path below `/api/v1`. A `null` body is not sent.
    fn request(&self, route: &str, body: &Value) -> RequestBuilder {
        let (method, path) = route.split_once(' ').unwrap();
        let url = self.cluster.admin_url(self.to, &format!("/api/v1{path}"));
        let request = self
            .cluster
            .client
            .request(method.parse().unwrap(), url)
            .timeout(PATIENCE);
        if body.is_null() {
            request
        } else {
            request.json(body)
        }
    }

    async fn call(&self, user: &str, route: &str, body: Value) -> (u16, Value) {
        send(self.request(route, &body).basic_auth(user, Some("secret"))).await
    }

    async fn ok(&self, user: &str, route: &str, body: Value) -> Value {
        let (status, body) = self.call(user, route, body).await;
        assert!((200..300).contains(&status), "{route}: {body}");
        body
    }

    async fn allow_alice(&self, operation: &str, resource_type: &str, name: &str) {
        let acl = json!({
            "principal": "User:alice", "operation": operation, "resource_type": resource_type, "resource_name": name,
        });
        self.ok("admin", "POST /acls", json!({ "acls": [acl] }))
            .await;
    }
}

async fn send(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (
        response.status().as_u16(),
        response.json().await.unwrap_or_default(),
    )
}

fn column<'a>(page: &'a Value, field: &str) -> Vec<&'a str> {
    let items = page["items"].as_array().unwrap().iter();
    items.filter_map(|item| item[field].as_str()).collect()
}

/// A load balancer keeps sending requests to a controller that has lost its disk. That controller
/// must authenticate and forward the requests, instead of answering 503.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_lost_its_disk_checks_logins_and_forwards() {
    let mut api = Api::start(3, "enforce").await;
    api.ok("admin", "PUT /users/bob", json!({ "password": "secret" }))
        .await;
    api.catch_up().await;
    api.cluster.stop_one(api.to).await;
    let data = &api.cluster.configs[&api.to].metadata_log_dir;
    std::fs::remove_dir_all(data).unwrap();
    kuorum_controller::identity::format(data, CLUSTER, api.to).unwrap();
    api.cluster.start_one(api.to).await;

    let topics = api.ok("admin", "GET /topics", Value::Null).await;
    assert_eq!(column(&topics, "name"), ["orders", "payroll"]);
    assert_eq!(api.call("bob", "GET /brokers", Value::Null).await.0, 403);
    assert_eq!(api.call("eve", "GET /brokers", Value::Null).await.0, 401);
    let route = format!("POST /quorum/voters/{}/replace", api.to);
    let replaced = api.ok("admin", &route, json!({})).await;
    assert_eq!(replaced["voters"], json!([1, 2, 3]));
}

#[tokio::test]
async fn every_route_refuses_a_stranger_and_a_user_without_acls() {
    let api = Api::start(3, "enforce").await;
    let events = api.ok("admin", "GET /events", Value::Null).await;
    let (_, document) = send(api.request("GET /openapi.json", &Value::Null)).await;
    let mut allowed = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations.as_object().unwrap().keys() {
            let route = format!("{} {}", method.to_uppercase(), &path["/api/v1".len()..]);
            let body = match route.as_str() {
                "GET " | "GET /openapi.json" => continue,
                "POST /session" => json!({}),
                "POST /topics" => json!({ "name": "orders" }),
                "POST /acls/check" => json!({
                    "principal": "User:bob", "operation": "read", "resource_type": "topic", "resource_name": "a",
                }),
                _ => Value::Null,
            };
            let concrete = route.replace("{topic}", "orders");
            let parts = concrete
                .split('/')
                .map(|it| if it.starts_with('{') { "1" } else { it });
            let concrete = parts.collect::<Vec<_>>().join("/");
            assert_eq!(send(api.request(&concrete, &body)).await.0, 401, "{route}");
            match api.call("alice", &concrete, body).await {
                (403, problem) => assert!(
                    problem["code"]
                        .as_str()
                        .unwrap()
                        .ends_with("_AUTHORIZATION_FAILED")
                ),
                (200, page) if page["filtered"] == true => {
                    assert_eq!(
                        page.get("items").or(page.get("topics")),
                        Some(&json!([])),
                        "{route}"
                    )
                }
                (200 | 204, _) => allowed.push(route),
                other => panic!("{route}: {other:?}"),
            }
        }
    }
    allowed.sort();
    assert_eq!(
        allowed,
        [
            "DELETE /session",
            "GET /cluster/features",
            "GET /session",
            "POST /session"
        ]
    );
    let route = "GET /events";
    assert_eq!(
        column(&api.ok("admin", route, Value::Null).await, "message"),
        column(&events, "message")
    );
    for (path, user, status) in [
        ("/livez", "", 200),
        ("/other", "", 401),
        ("/metrics", "", 401),
        ("/metrics", "alice", 403),
        ("/metrics", "admin", 200),
    ] {
        let request = api.cluster.client.get(api.cluster.admin_url(api.to, path));
        let response = request
            .basic_auth(user, Some("secret"))
            .send()
            .await
            .unwrap();
        let headers = response.headers();
        assert_eq!(response.status(), status, "{path} {user}");
        assert_eq!(headers.contains_key("www-authenticate"), status == 401);
        assert_eq!(headers["x-content-type-options"], "nosniff");
    }
}

#[tokio::test]
async fn the_views_across_topics_name_only_those_that_the_caller_may_describe() {
    let api = Api::start(1, "enforce").await;
    api.allow_alice("describe", "topic", "orders").await;
    api.allow_alice("describe", "cluster", "kafka-cluster")
        .await;
    for topic in ["orders", "payroll"] {
        let note = json!({ "text": format!("<b>{topic}</b> moves"), "topic": topic, "at_ms": 1_800_000_000 });
        let added = api.ok("admin", "POST /events/annotations", note).await;
        assert_eq!(added["at_ms"], 1_800_000_000_000_i64);
    }
    // Fencing the only broker leaves both topics without a leader.
    let active = &api.cluster.running[&api.cluster.active().await];
    let epoch = active.quorum().image().brokers().next().unwrap().epoch;
    let fence = HeartbeatRequest {
        want_fence: true,
        ..heartbeat(1, epoch)
    };
    let _: Value = api.cluster.ask(PATH_HEARTBEAT, &fence).await;
    for route in [
        "GET /cluster/health",
        "GET /partitions?state=offline",
        "GET /failovers",
        "GET /events?type=annotation",
    ] {
        let all = api.ok("admin", route, Value::Null).await.to_string();
        let hers = api.ok("alice", route, Value::Null).await.to_string();
        assert!(all.contains("payroll"), "{route}: {all}");
        assert!(
            hers.contains("orders") && !hers.contains("payroll"),
            "{route}: {hers}"
        );
    }
    for (route, status) in [
        ("GET /rates?topic=orders", 200),
        ("GET /rates?topic=payroll", 403),
        ("GET /failovers?topic=payroll", 403),
        ("GET /topics/orders/records", 403),
        ("GET /topics/orders/records?search=a", 403),
        ("GET /topics/orders/partitions/0/records/0", 403),
    ] {
        assert_eq!(
            api.call("alice", route, Value::Null).await.0,
            status,
            "{route}"
        );
    }
    let matrix = api.ok("alice", "GET /partitions", Value::Null).await;
    assert_eq!(
        (&matrix["counts"]["offline"], &matrix["offline_brokers"]),
        (&json!(1), &json!([1]))
    );
    assert_eq!(matrix["topics"][0]["leaders"], json!([null]));
    let events = api
        .ok("alice", "GET /events?type=annotation", Value::Null)
        .await;
    assert_eq!(events["items"][0]["details"]["text"], "<b>orders</b> moves");
    assert_eq!(events["items"][0]["actor"]["principal"], "User:admin");
}

#[tokio::test]
async fn the_page_needs_no_login_but_its_own_host() {
    let api = Api::start(1, "enforce").await;
    let get = |path: &str| api.cluster.client.get(api.cluster.admin_url(api.to, path));
    for (path, kind) in [
        ("/", "text/html"),
        ("/page/views/topic.js", "text/javascript"),
    ] {
        let response = get(path).send().await.unwrap();
        let header = |name| response.headers()[name].to_str().unwrap();
        assert!(header("content-type").starts_with(kind), "{response:?}");
        assert!(header("content-security-policy").starts_with("default-src 'none'"));
        assert_eq!(header("cache-control"), "no-cache");
    }
    assert_eq!(send(get("/page/absent.js")).await.0, 404);
    assert_eq!(
        send(get("/").header("host", "elsewhere.example")).await.0,
        403
    );
    let (_, index) = send(get("/api/v1")).await;
    assert!(
        index["resources"]
            .as_array()
            .unwrap()
            .contains(&json!("/api/v1/rates")),
        "{index}"
    );
    let refused = get("/api/v1/session")
        .header("sec-fetch-mode", "cors")
        .send()
        .await
        .unwrap();
    assert!(refused.status() == 401 && !refused.headers().contains_key("www-authenticate"));
}

#[tokio::test]
async fn a_read_only_api_refuses_every_change() {
    let cluster = Cluster::start_with(1, &[("admin.read.only", "true")]).await;
    let to = cluster.active().await;
    let api = Api { cluster, to };
    assert_eq!(
        api.ok("", "GET /session", Value::Null).await["read_only"],
        true
    );
    let document = api.ok("", "GET /openapi.json", Value::Null).await;
    let mut allowed = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for method in operations
            .as_object()
            .unwrap()
            .keys()
            .filter(|method| *method != "get")
        {
            let route = format!("{} {}", method.to_uppercase(), &path["/api/v1".len()..]);
            if send(api.request(&route, &Value::Null)).await.1["code"] != "READ_ONLY" {
                allowed.push(route);
            }
        }
    }
    allowed.sort();
    assert_eq!(
        allowed,
        ["DELETE /session", "POST /acls/check", "POST /session"]
    );
}

#[tokio::test]
async fn health_and_stop_checks_name_only_topics_that_the_caller_may_describe() {
    let api = Api::start(1, "enforce").await;
    api.allow_alice("describe", "topic", "orders").await;
    api.allow_alice("describe", "cluster", "kafka-cluster")
        .await;
    for topic in ["orders", "payroll"] {
        let route = format!("PATCH /topics/{topic}/configs");
        let relaxed = json!({ "set": { "acks.durability": "page.cache" } });
        api.ok("admin", &route, relaxed).await;
    }
    for route in ["GET /cluster/health", "GET /stop-checks"] {
        for user in ["admin", "alice"] {
            let body = api.ok(user, route, Value::Null).await.to_string();
            assert!(body.contains("orders"), "{user}: {body}");
            assert_eq!(body.contains("payroll"), user == "admin", "{user}: {body}");
        }
    }
}

#[tokio::test]
async fn acls_hide_topics_and_changes_name_their_actor() {
    let api = Api::start(3, "enforce").await;
    api.allow_alice("all", "topic", "orders").await;
    api.allow_alice("describe", "topic", "payrol").await;
    api.allow_alice("describe", "cluster", "kafka-cluster")
        .await;
    let topics = api.ok("alice", "GET /topics", Value::Null).await;
    assert_eq!(
        (column(&topics, "name"), &topics["filtered"]),
        (vec!["orders"], &json!(true))
    );
    assert!(api.ok("admin", "GET /topics", Value::Null).await["filtered"].is_null());
    for route in [
        "GET /topics/payroll",
        "GET /topics/absent",
        "GET /events?topic=payroll",
    ] {
        // Alice forges the header in which controllers forward a caller's identity. The value is
        // `User:admin` in Base64. It must be ignored.
        let request = api
            .request(route, &Value::Null)
            .header("x-kuorum-principal", "VXNlcjphZG1pbg==");
        let request = request.header("x-kuorum-address", "127.0.0.1");
        assert_eq!(
            send(request.basic_auth("alice", Some("secret"))).await.0,
            403,
            "{route}"
        );
    }
    let (status, problem) = api.call("alice", "GET /topics/payrol", Value::Null).await;
    assert!(
        status == 404 && !problem.to_string().contains("payroll"),
        "{problem}"
    );

    api.catch_up().await;
    let stream = api
        .request("GET /events?after=0", &Value::Null)
        .header("accept", "text/event-stream");
    let mut stream = stream
        .basic_auth("alice", Some("secret"))
        .send()
        .await
        .unwrap();
    api.ok("alice", "DELETE /topics/orders", Value::Null).await;
    let events = api.ok("alice", "GET /events", Value::Null).await;
    assert!(!events.to_string().contains("payroll"), "{events}");
    let events = api
        .ok("alice", "GET /events?type=topic_deleted", Value::Null)
        .await;
    assert_eq!(
        events["items"][0]["actor"],
        json!({ "principal": "User:alice", "address": "127.0.0.1" })
    );
    let mut text = String::new();
    while !text.contains("topic_deleted") {
        text += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
    }
    assert!(!text.contains("payroll"), "{text}");

    let check = json!({ "operation": "Read", "resource_type": "topic", "resource_name": "orders" });
    let decision = api.ok("alice", "POST /acls/check", check).await;
    assert_eq!(
        (&decision["allowed"], &decision["acl"]["operation"]),
        (&json!(true), &json!("ALL"))
    );
    let first = api.ok("admin", "GET /acls?page_size=2", Value::Null).await;
    let next = format!(
        "GET /acls?page_token={}",
        first["next_page_token"].as_str().unwrap()
    );
    assert_eq!(
        column(&api.ok("admin", &next, Value::Null).await, "resource_type"),
        ["CLUSTER"]
    );
    assert_eq!(
        api.call("admin", "POST /acls/delete", json!({ "filters": [{}] }))
            .await
            .0,
        400
    );
    for (dry_run, count) in [(true, 3), (false, 3), (false, 0)] {
        let request = json!({ "filters": [{ "principal": "User:alice" }], "dry_run": dry_run });
        assert_eq!(
            column(&api.ok("admin", "POST /acls/delete", request).await, "host").len(),
            count
        );
    }
    // The stream ends when the permission is revoked.
    stream.text().await.unwrap();

    assert_eq!(api.call("mallory", "GET /topics", Value::Null).await.0, 401);
    let audit = api.ok("admin", "GET /audit", Value::Null).await;
    assert!(
        column(&audit, "resource_name").contains(&"absent"),
        "{audit}"
    );
    assert!(
        column(&audit, "reason").contains(&"unknown user"),
        "{audit}"
    );
    assert!(column(&audit, "principal").contains(&"User:mallory"));
    assert_eq!(audit["unreachable_controllers"], json!([]));
    assert_eq!(audit["unreachable_brokers"], json!([1]));
}

#[tokio::test]
async fn audit_mode_allows_and_records() {
    let api = Api::start(1, "audit").await;
    assert_eq!(
        column(&api.ok("alice", "GET /topics", Value::Null).await, "name").len(),
        2
    );
    api.ok("alice", "DELETE /topics/orders", Value::Null).await;
    let audit = api.ok("admin", "GET /audit", Value::Null).await;
    let columns = ["outcome", "operation", "resource_name"].map(|field| column(&audit, field));
    assert_eq!(columns, [["would_deny"], ["DELETE"], ["orders"]]);
}

#[tokio::test]
async fn a_session_needs_its_csrf_token_and_ends_with_the_password() {
    let api = Api::start(1, "enforce").await;
    let (status, problem) = api
        .call("admin", "PUT /users/bob", json!({ "password": 271_828 }))
        .await;
    assert!(
        status == 400 && !problem["detail"].to_string().contains("271828"),
        "{problem}"
    );
    let user = api
        .ok("admin", "PUT /users/bob", json!({ "password": "secret" }))
        .await;
    assert_eq!(user["credentials"].as_array().unwrap().len(), 2);
    assert_eq!(
        column(&api.ok("admin", "GET /users", Value::Null).await, "name"),
        ["bob"]
    );
    let log_in = async || {
        let login = json!({ "username": "bob", "password": "secret" });
        let response = api.request("POST /session", &login).send().await.unwrap();
        let header = response.headers()["set-cookie"]
            .to_str()
            .unwrap()
            .to_owned();
        let (cookie, attributes) = header.split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; HttpOnly; Secure; SameSite=Strict");
        let session: Value = response.json().await.unwrap();
        (
            format!("other=1; {cookie}"),
            session["csrf_token"].as_str().unwrap().to_owned(),
        )
    };
    let status = async |route: &str, cookie: &str, token: &str| {
        let body = if route.starts_with("POST") {
            json!({})
        } else {
            Value::Null
        };
        let request = api.request(route, &body).header("cookie", cookie);
        send(request.header("x-kuorum-csrf", token)).await.0
    };
    let (cookie, token) = log_in().await;
    assert_eq!(status("GET /session", &cookie, "").await, 200);
    assert_eq!(status("POST /session", &cookie, &token).await, 401);
    assert_eq!(status("DELETE /session", &cookie, "wrong").await, 403);
    assert_eq!(status("DELETE /session", &cookie, &token).await, 204);
    assert_eq!(status("GET /session", &cookie, "").await, 401);
    let (cookie, _) = log_in().await;
    api.ok("admin", "PUT /users/bob", json!({ "password": "secret" }))
        .await;
    assert_eq!(status("GET /session", &cookie, "").await, 401);
    assert_eq!(
        api.ok("bob", "GET /session", Value::Null).await["principal"],
        "User:bob"
    );
    api.ok("admin", "DELETE /users/bob", Value::Null).await;
    assert_eq!(api.call("bob", "GET /session", Value::Null).await.0, 401);
    assert_eq!(
        api.call("admin", "GET /users/bob", Value::Null).await.0,
        404
    );
}

#[tokio::test]
async fn quotas_are_set_listed_and_deleted() {
    let api = Api::start(1, "enforce").await;
    let entity = json!({ "user": "alice", "client-id": null });
    let quota = json!({ "entity": entity, "values": { "producer_byte_rate": 1024.0 } });
    for (mut patch, status, listed) in [
        (
            json!({ "set": { "producer_byte_rate": 1024 }, "dry_run": true }),
            200,
            json!([]),
        ),
        (
            json!({ "set": { "producer_byte_rate": 1024 } }),
            200,
            json!([quota]),
        ),
        (
            json!({ "set": { "producer_byte_rate": -1 } }),
            400,
            json!([quota]),
        ),
        (json!({ "unset": ["producer_rate"] }), 400, json!([quota])),
        (json!({ "unset": ["producer_byte_rate"] }), 200, json!([])),
    ] {
        patch["entity"] = entity.clone();
        assert_eq!(
            api.call("admin", "PATCH /quotas", patch.clone()).await.0,
            status,
            "{patch}"
        );
        assert_eq!(
            api.ok("admin", "GET /quotas", Value::Null).await["items"],
            listed,
            "{patch}"
        );
    }
}

#[tokio::test]
async fn the_relay_of_an_open_cluster_refuses_web_pages() {
    let cluster = Cluster::start(1).await;
    cluster.active().await;
    for (name, value, status) in [
        // A request with no principal or `Origin` header, as an older controller would forward it,
        // is accepted.
        ("accept", "*/*", 200),
        ("host", "evil.example", 403),
        ("origin", "http://localhost", 403),
    ] {
        let request = cluster
            .client
            .get(cluster.rpc_url(1, "/relay/api/v1/topics"));
        let request = request
            .header(HEADER_CLUSTER_ID, CLUSTER)
            .header(HEADER_FROM, "controller-2")
            .header(HEADER_TO, "controller-1")
            .header(HEADER_VERSION, VERSION);
        assert_eq!(send(request.header(name, value)).await.0, status, "{name}");
    }
    let (_, audit) = send(cluster.client.get(cluster.admin_url(1, "/api/v1/audit"))).await;
    assert_eq!(column(&audit, "principal"), ["User:ANONYMOUS"]);
}

#[tokio::test]
async fn only_the_login_route_has_a_small_body_limit() {
    let api = Api::start(1, "enforce").await;
    let large = "a".repeat(20_000);
    let login = api.request("POST /session", &json!({ "token": large }));
    assert_eq!(send(login).await.0, 413);
    let (status, _) = api
        .call("admin", "POST /topics", json!({ "name": large }))
        .await;
    assert_ne!(status, 413);
}
