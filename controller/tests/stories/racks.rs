//! The admin API for racks: listing, stop checks, giving up a rack, and spreading replicas.

use kuorum_metadata::rpc::RegisterRequest;
use serde_json::{Value, json};

use crate::support::{Cluster, PATIENCE, registration};

/// Starts a controller, and brokers 1 and 2 in the rack `a`, and 3 and 4 in the rack `b/2 x`.
async fn two_sites() -> Cluster {
    let cluster = Cluster::start_with(1, &[("broker.session.timeout.ms", "600000")]).await;
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b/2 x"), (4, "b/2 x")] {
        let request = RegisterRequest {
            rack: Some(rack.to_owned()),
            ..registration(id)
        };
        cluster.join_with(request).await;
    }
    cluster
}

/// Sends a POST request, or a GET request if `body` is `null`. Returns the status and the response.
async fn call(cluster: &Cluster, path: &str, body: Value) -> (u16, Value) {
    let url = cluster.admin_url(1, &format!("/api/v1{path}"));
    let request = match body {
        Value::Null => cluster.client.get(url),
        body => cluster.client.post(url).json(&body),
    };
    let response = request.timeout(PATIENCE).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

async fn ok(cluster: &Cluster, path: &str, body: Value) -> Value {
    let (status, body) = call(cluster, path, body).await;
    assert!((200..300).contains(&status), "{path}: {body}");
    body
}

#[tokio::test]
async fn one_of_two_sites_cannot_stop_unless_it_is_given_up() {
    const B: &str = "/racks/b%2F2%20x";
    let cluster = two_sites().await;
    let topic = json!({
        "name": "payments", "partitions": 2, "replication_factor": 4,
        "configs": { "min.insync.replicas": "2", "min.insync.racks": "2" },
    });
    ok(&cluster, "/topics", topic).await;
    let check = format!("{B}/stop-check?role=broker");
    let check = ok(&cluster, &check, Value::Null).await;
    assert_eq!(check["obstacles"][0]["code"], "TOO_FEW_RACKS", "{check}");
    assert_eq!(check["brokers"], json!([3, 4]));
    let unknown = call(&cluster, "/racks/c/stop-check", Value::Null).await;
    assert_eq!(unknown.0, 404);
    let problem = unknown.1.to_string();
    assert!(problem.contains("the racks are a, b/2 x"), "{problem}");

    let give_up = format!("{B}/give-up");
    let before = ok(&cluster, "/events", Value::Null).await;
    let mut preview = ok(&cluster, &give_up, json!({ "dry_run": true })).await;
    assert_eq!(ok(&cluster, "/events", Value::Null).await, before);
    assert_eq!(preview["running_brokers"], json!([3, 4]));
    assert_eq!(preview["waived_partitions"], 2);
    preview["dry_run"] = false.into();
    assert_eq!(ok(&cluster, &give_up, json!({})).await, preview);

    let racks = ok(&cluster, "/racks", Value::Null).await;
    let b = &racks["items"][1];
    assert_eq!(b["active_brokers"], json!([]), "{racks}");
    assert_eq!(b["waived_partitions"], 2, "{racks}");
    let partition = ok(&cluster, "/topics/payments/partitions/0", Value::Null).await;
    assert_eq!(partition["waived_rack"], "b/2 x");
    let events = ok(&cluster, "/events?type=rack_waived", Value::Null).await;
    assert!(events["items"][1]["actor"].is_object(), "{events}");
    assert_eq!(call(&cluster, "/racks/a/give-up", json!({})).await.0, 400);
}

#[tokio::test]
async fn replicas_are_spread_over_the_racks_in_limited_rounds() {
    let cluster = two_sites().await;
    cluster.create_topic("payments", 3, 1).await;
    let request = json!({ "topics": ["payments"], "replicas_per_rack": 2, "max_partitions": 2 });
    // A repeated request finds the same two reassignments running, and starts no others.
    for under_way in [false, true] {
        let report = ok(&cluster, "/reassignments", request.clone()).await;
        let items = report["items"].as_array().unwrap();
        assert_eq!(items.len(), 2, "{report}");
        assert_eq!(items[0]["replicas"].as_array().unwrap().len(), 4);
        assert_eq!(items[0]["under_way"], under_way);
    }
    for (field, value) in [
        ("max_partitions", 0),
        ("replicas_per_rack", 3),
        ("replication_factor", 4),
    ] {
        let mut request = request.clone();
        request[field] = value.into();
        let (status, problem) = call(&cluster, "/reassignments", request).await;
        assert_eq!(status, 400, "{problem}");
    }
}
