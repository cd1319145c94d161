//! Controllers that are added, removed, replaced and moved through the admin API.

use kuorum_controller::identity;
use kuorum_metadata::config_def::Voter;
use reqwest::Method;
use serde_json::{Value, json};

use crate::support::{CLUSTER, Cluster};

/// An address at which nobody listens.
const NOWHERE: &str = "127.0.0.1:1";

fn address(cluster: &Cluster, id: u64) -> String {
    cluster.configs[&id].controller_listener.to_string()
}

/// Formats and starts a controller that belongs to no quorum.
async fn start_newcomer(cluster: &mut Cluster, id: u64, cluster_id: &str) {
    let config = cluster.configure(id, NOWHERE);
    identity::format(&config.metadata_log_dir, cluster_id, id).unwrap();
    cluster.start_one(id).await;
}

async fn send(cluster: &Cluster, to: u64, route: &str, body: &Value) -> (u16, Value) {
    let (method, path) = route.split_once(' ').unwrap();
    let url = cluster.admin_url(to, &format!("/api/v1{path}"));
    let mut request = cluster
        .client
        .request(method.parse::<Method>().unwrap(), url);
    if !body.is_null() {
        request = request.json(body);
    }
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

/// Sends a request that must succeed to the active controller.
async fn ok(cluster: &Cluster, route: &str, body: Value) -> Value {
    let (status, answer) = send(cluster, cluster.active().await, route, &body).await;
    assert_eq!(status, 200, "{route}: {answer}");
    answer
}

async fn add(cluster: &mut Cluster, id: u64) -> Value {
    start_newcomer(cluster, id, CLUSTER).await;
    let body = json!({ "id": id, "address": address(cluster, id) });
    ok(cluster, "POST /quorum/voters", body).await
}

async fn caught_up(cluster: &Cluster) {
    let active = &cluster.running[&cluster.active().await];
    cluster
        .caught_up(active.quorum().published().applied_end() - 1)
        .await;
}

fn codes(health: &Value) -> Vec<&str> {
    let reasons = health["reasons"].as_array().unwrap().iter();
    reasons.map(|it| it["code"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_grows_to_five_and_a_voter_that_slept_follows_a_leader_it_never_knew() {
    let mut cluster = Cluster::format(0, &[]);
    let config = cluster.configure(1, NOWHERE);
    identity::format_standalone(&config.metadata_log_dir, CLUSTER, 1).unwrap();
    cluster.start_one(1).await;
    cluster.join(1).await;
    add(&mut cluster, 2).await;
    assert_eq!(add(&mut cluster, 3).await["tolerated_failures"], 1);
    cluster.stop_one(3).await;
    add(&mut cluster, 4).await;
    assert_eq!(add(&mut cluster, 5).await["voters"], json!([1, 2, 3, 4, 5]));
    for id in [2, 1] {
        ok(
            &cluster,
            &format!("DELETE /quorum/voters/{id}"),
            Value::Null,
        )
        .await;
        cluster.stop_one(id).await;
    }
    cluster.create_topic("later", 1, 1).await;
    cluster.start_one(3).await;
    caught_up(&cluster).await;
    // The assertion below reads the quorum status, which comes from openraft's metrics. Those
    // metrics can lag behind the metadata image, but openraft always updates them before it handles
    // the next log entry. So commit one more entry to bring the status up to date.
    cluster.create_topic("latest", 1, 1).await;
    caught_up(&cluster).await;
    let woken = cluster.running[&3].quorum();
    assert!(woken.status().voters.keys().eq(&[3, 4, 5]));
    assert!(woken.image().topic("later").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_change_is_refused_by_name_and_changes_nothing() {
    let mut cluster = Cluster::start(1).await;
    cluster.active().await;
    start_newcomer(&mut cluster, 2, CLUSTER).await;
    start_newcomer(&mut cluster, 3, "another").await;
    // Controller 4 founds a quorum of its own under the same cluster id.
    let config = cluster.configure(4, NOWHERE);
    identity::format_standalone(&config.metadata_log_dir, CLUSTER, 4).unwrap();
    cluster.start_one(4).await;
    cluster.running[&4]
        .active()
        .watch()
        .wait_for(Option::is_some)
        .await
        .unwrap();
    let at = |id| address(&cluster, id);
    let add = |id: u64, address: &str| {
        (
            "POST /quorum/voters",
            json!({ "id": id, "address": address }),
        )
    };
    let set_address = |address: &str| ("PATCH /quorum/voters/1", json!({ "address": address }));
    let rows = [
        (add(1, &at(1)), "DUPLICATE_VOTER", "a voter already"),
        (
            add(2, NOWHERE),
            "UNSUITABLE_CONTROLLER",
            "no controller answers",
        ),
        (add(5, &at(2)), "UNSUITABLE_CONTROLLER", "has node.id 2"),
        (add(3, &at(3)), "INCONSISTENT_CLUSTER_ID", "cluster another"),
        (
            add(4, &at(4)),
            "UNSUITABLE_CONTROLLER",
            "holds a metadata log",
        ),
        (add(2, "0.0.0.0:1"), "INVALID_REQUEST", "host:port"),
        (add(2, "a/b c:1"), "INVALID_REQUEST", "host:port"),
        (
            set_address(NOWHERE),
            "UNSUITABLE_CONTROLLER",
            "no controller answers",
        ),
        (
            set_address(&at(2)),
            "UNSUITABLE_CONTROLLER",
            "has node.id 2",
        ),
        (
            ("POST /quorum/voters/1/remove", json!({})),
            "VOTER_NEEDED",
            "the only voter",
        ),
        (
            ("POST /quorum/voters/1/replace", json!({})),
            "DUPLICATE_VOTER",
            "nothing to replace",
        ),
        (
            ("DELETE /quorum/voters/2", Value::Null),
            "VOTER_NOT_FOUND",
            "not a voter",
        ),
    ];
    let before = cluster.running[&1].quorum().voter_set();
    for ((route, body), code, words) in rows {
        let (_, problem) = send(&cluster, 1, route, &body).await;
        assert_eq!(problem["code"], code, "{route} {body}: {problem}");
        assert!(
            problem["detail"].as_str().unwrap().contains(words),
            "{problem}"
        );
    }
    let trial = json!({ "id": 2, "address": at(2), "dry_run": true });
    assert_eq!(
        ok(&cluster, "POST /quorum/voters", trial).await["voters"],
        json!([1, 2])
    );
    assert_eq!(cluster.running[&1].quorum().voter_set(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_standalone_controller_founds_no_second_quorum() {
    let mut cluster = Cluster::start(3).await;
    cluster.active().await;
    cluster.stop_one(1).await;
    let server = address(&cluster, cluster.active().await);
    let data = cluster.configure(1, &server).metadata_log_dir.clone();
    std::fs::remove_dir_all(&data).unwrap();
    identity::format_standalone(&data, CLUSTER, 1).unwrap();
    cluster.start_one(1).await;
    let body = json!({ "address": address(&cluster, 1) });
    ok(&cluster, "POST /quorum/voters/1/replace", body).await;
    caught_up(&cluster).await;
    let health = ok(&cluster, "GET /cluster/health", Value::Null).await;
    assert!(
        !codes(&health)
            .iter()
            .any(|it| it.contains("VOTER") || it.contains("CONTROLLER")),
        "{health}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_whose_addresses_all_changed_elects_and_records_them() {
    let mut cluster = Cluster::start(3).await;
    caught_up(&cluster).await;
    for id in 1..=3 {
        cluster.stop_one(id).await;
        cluster.configure(id, NOWHERE);
    }
    let voters = cluster.configs.iter().map(|(id, config)| Voter {
        id: *id,
        address: config.controller_listener.clone(),
    });
    let voters: Vec<_> = voters.collect();
    for id in 1..=3 {
        cluster.configs.get_mut(&id).unwrap().voters = voters.clone();
        cluster.start_one(id).await;
    }
    let health = ok(&cluster, "GET /cluster/health", Value::Null).await;
    assert!(codes(&health).contains(&"VOTERS_MOVED"), "{health}");
    for id in 1..=3 {
        let body = json!({ "address": address(&cluster, id) });
        ok(&cluster, &format!("PATCH /quorum/voters/{id}"), body).await;
    }
    let health = ok(&cluster, "GET /cluster/health", Value::Null).await;
    assert!(!codes(&health).contains(&"VOTERS_MOVED"), "{health}");
    let quorum = ok(&cluster, "GET /quorum", Value::Null).await;
    assert_eq!(quorum["voters"][2]["address"], address(&cluster, 3));
}
