//! The audit log's lines for administrative changes.

use serde_json::{Value, json};

use super::Api;

/// Stops the controllers, which flushes their audit logs, and returns the final lines of changes.
async fn lines(mut api: Api) -> Vec<Value> {
    let mut text = String::new();
    for (id, config) in api.cluster.configs.clone() {
        api.cluster.stop_one(id).await;
        let file = &config.security.audit.as_ref().unwrap().file;
        text += &std::fs::read_to_string(file).unwrap_or_default();
    }
    assert!(!text.contains("hunter2"), "{text}");
    text.lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .filter(|it| it["event"] == "change" && it["outcome"] != "pending")
        .collect()
}

#[tokio::test]
async fn every_changing_route_leaves_a_line() {
    const UNCHANGING: [&str; 4] = ["/session", "/verify", "/acls/check", "/mirror-checks"];
    let api = Api::start(1, "enforce").await;
    let document = api.ok("admin", "GET /openapi.json", Value::Null).await;
    let mut expected = Vec::new();
    for (path, operations) in document["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            if method == "get" || UNCHANGING.iter().any(|it| path.ends_with(it)) {
                continue;
            }
            let method = method.to_uppercase();
            let parts = path["/api/v1".len()..].split('/');
            let parts = parts.map(|it| if it.starts_with('{') { "7" } else { it });
            let route = format!("{method} {}", Vec::from_iter(parts).join("/"));
            api.call("alice", &route, json!({ "dry_run": true, "name": "x" }))
                .await;
            // A route without dry runs must not take the caller's word for it.
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            let schema = schema["$ref"]
                .as_str()
                .and_then(|it| document.pointer(&it[1..]));
            let dry_run = schema.is_some_and(|it| it["properties"]["dry_run"].is_object());
            expected.push((
                format!("{method} {path}"),
                dry_run || path.ends_with("/recovery"),
            ));
        }
    }
    let mut found = Vec::new();
    for line in lines(api).await {
        let route = line["request"].as_str().unwrap();
        assert!(
            line["principal"] == "User:alice" && line["outcome"] == "denied",
            "{line}"
        );
        assert_eq!(line["resource_name"] == "7", route.contains('{'), "{line}");
        found.push((route.to_owned(), line["dry_run"] == true));
    }
    assert_eq!(found, expected);
}

#[tokio::test]
async fn producing_needs_write_and_read_on_the_source_and_leaves_no_contents() {
    let api = Api::start(1, "enforce").await;
    let route = "POST /topics/orders/records";
    let secret = json!({ "text": "hunter2" });
    let headers = json!([{ "name": "hunter2", "value": secret }]);
    let record = json!({ "key": secret, "value": secret, "headers": headers, "dry_run": true });
    api.allow_alice("read", "topic", "orders").await;
    assert_eq!(api.call("alice", route, record.clone()).await.0, 403);
    api.allow_alice("write", "topic", "orders").await;
    api.ok("alice", route, record).await;
    for topic in ["payroll", "absent"] {
        let resend = json!({ "source": { "topic": topic, "partition": 0, "offset": 7 } });
        assert_eq!(api.call("alice", route, resend).await.0, 403);
    }
    let mut found = lines(api).await;
    found.retain(|line| line["principal"] == "User:alice");
    let has = |outcome: &str, detail: &str, value: &str| {
        found
            .iter()
            .any(|line| line["outcome"] == outcome && line["details"][detail] == value)
    };
    assert!(has("succeeded", "partition", "0"), "{found:?}");
    assert!(has("denied", "source.topic", "payroll"), "{found:?}");
}

#[tokio::test]
async fn a_dry_run_is_refused_where_there_is_none() {
    let api = Api::start(1, "enforce").await;
    for (dry_run, expected) in [(true, 400), (false, 404)] {
        let body = json!({ "dry_run": dry_run });
        let (status, body) = api.call("admin", "POST /brokers/7/drain", body).await;
        assert_eq!(status, expected, "{body}");
    }
}

#[tokio::test]
async fn forwarded_changes_name_the_caller_each_object_and_no_secret() {
    let api = Api::start(3, "enforce").await;
    let acls = ["a", "b"].map(|name| {
        json!({
            "principal": "User:bob", "operation": "read",
            "resource_type": "topic", "resource_name": name,
        })
    });
    let secret = json!({ "ssl.key.password": "hunter2" });
    let source = json!({ "addresses": [], "properties": secret });
    let orders = json!([{ "topic": "orders", "partition": 0 }]);
    for (route, body) in [
        ("PUT /users/bob", json!({ "password": "hunter2-hunter2" })),
        ("POST /topics", json!({ "name": "orders" })),
        ("POST /acls", json!({ "acls": acls })),
        (
            "POST /acls/delete",
            json!({ "filters": [{ "principal": "User:bob" }] }),
        ),
        ("PATCH /cluster/configs", json!({ "set": secret })),
        ("POST /mirrors", json!({ "name": "old", "source": source })),
        (
            "POST /elections",
            json!({ "type": "preferred", "partitions": orders }),
        ),
    ] {
        api.call("admin", route, body).await;
    }
    let found = lines(api).await.into_iter().map(|line| {
        assert_eq!(line["principal"], "User:admin");
        let fields = ["resource_type", "resource_name", "outcome"];
        fields.map(|it| line[it].as_str().unwrap()).join(" ")
    });
    let expected = [
        "USER bob succeeded",
        "TOPIC orders failed",
        "ACL a succeeded",
        "ACL b succeeded",
        "ACL a succeeded",
        "ACL b succeeded",
        "CLUSTER kafka-cluster failed",
        "MIRROR old failed",
        "TOPIC orders failed",
    ];
    assert_eq!(Vec::from_iter(found), expected);
}
