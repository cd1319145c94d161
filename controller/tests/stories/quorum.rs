//! The quorum's identity, its voters, feature levels, and retries across a change of controller.

use std::fs;

use kuorum_admin_api::{Features, Health};
use kuorum_controller::identity;
use kuorum_metadata::command::{
    Command, CommandReply, CreatePartitions, CreateTopics, DeleteTopics, NewPartitions, NewTopic,
    TopicSelector,
};
use kuorum_metadata::rpc::{
    HEADER_QUORUM_ID, HeartbeatReply, PATH_COMMAND, PATH_HEARTBEAT, PATH_QUORUM,
};
use serde_json::json;
use uuid::Uuid;

use crate::support::{CLUSTER, Cluster, heartbeat, registration};

/// The sample of a health reason; empty if health does not give that reason.
async fn sample(cluster: &Cluster, code: &str) -> Vec<String> {
    let url = cluster.admin_url(cluster.active().await, "/api/v1/cluster/health");
    let response = cluster.client.get(url).send().await.unwrap();
    let health: Health = response.json().await.unwrap();
    let reason = health.reasons.into_iter().find(|it| it.code == code);
    reason.map(|reason| reason.sample).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restart_health_reports_only_the_brokers_that_stay_silent() {
    let no_fencing = [
        ("broker.session.timeout.ms", "60000"),
        ("broker.disconnect.grace.ms", "30000"),
    ];
    let mut cluster = Cluster::start_with(1, &no_fencing).await;
    // This socket never listens, so it refuses connections as a killed broker's address does.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    let mut heartbeats = Vec::new();
    for id in [1, 2] {
        let mut request = registration(id);
        request.http = address.to_string();
        for listener in &mut request.listeners {
            listener.port = address.port();
        }
        heartbeats.push(heartbeat(id, cluster.join_with(request).await));
    }
    cluster.stop_one(1).await;
    cluster.start_one(1).await;
    for (heartbeat, expected) in heartbeats.iter().zip(["broker-2", ""]) {
        let (silent, _): (_, HeartbeatReply) = tokio::join!(
            sample(&cluster, "UNCONFIRMED_BROKERS"),
            cluster.ask(PATH_HEARTBEAT, heartbeat)
        );
        assert_eq!(silent.concat(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_has_not_replayed_its_log_reports_only_the_quorum() {
    let mut cluster = Cluster::start(3).await;
    let epoch = cluster.join(1).await;
    cluster.caught_up(epoch.0).await;
    for id in 1..=3 {
        cluster.stop_one(id).await;
    }
    cluster.start_one(1).await;

    let url = cluster.admin_url(1, "/api/v1/cluster/health");
    let response = cluster.client.get(url).send().await.unwrap();
    let health: Health = response.json().await.unwrap();
    let mut codes = Vec::from_iter(health.reasons.iter().map(|reason| reason.code.as_str()));
    codes.sort_unstable();
    assert_eq!(codes, ["CONTROLLERS_UNREACHABLE", "NO_ACTIVE_CONTROLLER"]);
    assert!(!health.healthy);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_of_another_quorum_is_refused_and_reported() {
    let cluster = Cluster::start(1).await;
    cluster.active().await;
    let ours = cluster.running[&1].quorum().image().quorum_id().unwrap().0;
    let rows = [
        (Uuid::from_u128(7), 403, true),
        (ours, 200, false),
        (Uuid::nil(), 200, true),
    ];
    for (id, status, reported) in rows {
        let request = cluster.post(1, PATH_QUORUM);
        let request = request.header(HEADER_QUORUM_ID, id.to_string());
        assert_eq!(request.send().await.unwrap().status(), status, "{id}");
        let brokers = sample(&cluster, "BROKERS_OF_ANOTHER_QUORUM").await;
        assert_eq!(brokers == ["broker-1"], reported, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_controller_at_a_voters_address_is_not_that_voter() {
    let mut cluster = Cluster::start(3).await;
    cluster.active().await;
    assert!(sample(&cluster, "VOTERS_REPLACED").await.is_empty());
    for (node, found) in [(4, "controller 4"), (3, "formatted again")] {
        cluster.stop_one(3).await;
        let config = cluster.configs.get_mut(&3).unwrap();
        fs::remove_dir_all(&config.metadata_log_dir).unwrap();
        identity::format(&config.metadata_log_dir, CLUSTER, node).unwrap();
        config.node_id = node;
        config.voters[2].id = node;
        cluster.start_one(3).await;
        let replaced = sample(&cluster, "VOTERS_REPLACED").await.concat();
        assert!(replaced.starts_with("controller-3 at "), "{replaced}");
        assert!(replaced.contains(found), "{replaced}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_highest_levels_and_keeps_them() {
    let cluster = Cluster::start(3).await;
    let url = cluster.admin_url(cluster.active().await, "/api/v1/cluster/features");
    let response = cluster.client.get(&url).send().await.unwrap();
    let Features { features } = response.json().await.unwrap();
    assert!(features.iter().any(|it| it.name == "kuorum.version"));
    assert!(features.iter().all(|it| it.level == it.max_level));
    for (level, status) in [(6, 200), (5, 400), (7, 400)] {
        let body = json!({ "levels": { "kuorum.version": level } });
        let response = cluster.client.patch(&url).json(&body).send().await;
        assert_eq!(response.unwrap().status(), status, "{level}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_command_gets_its_first_reply_from_the_next_controller() {
    let mut cluster = Cluster::start(3).await;
    cluster.join(1).await;
    let name = "t".to_owned();
    let create = Command::CreateTopics(CreateTopics {
        topics: vec![NewTopic {
            name: name.clone(),
            num_partitions: -1,
            replication_factor: 1,
            assignments: Vec::new(),
            configs: Vec::new(),
        }],
        validate_only: false,
    });
    let grow = Command::CreatePartitions(CreatePartitions {
        topics: vec![NewPartitions {
            name: name.clone(),
            count: 9,
            assignments: None,
        }],
        validate_only: false,
    });
    let delete = Command::DeleteTopics(DeleteTopics::new(vec![TopicSelector::Name(name)]));
    let path = |id| format!("{PATH_COMMAND}?request_id={}", Uuid::from_u128(id));
    let mut decided = Vec::new();
    for (id, command) in [(1, create), (2, grow), (3, delete)] {
        let path = path(id);
        let (first, concurrent): (CommandReply, CommandReply) =
            tokio::join!(cluster.ask(&path, &command), cluster.ask(&path, &command));
        assert_eq!(first, concurrent);
        let other: CommandReply = cluster.ask(PATH_COMMAND, &command).await;
        assert_ne!(first, other, "the same command from another client fails");
        decided.push((path, command, first));
    }
    let active = cluster.active().await;
    cluster.stop_one(active).await;
    for (path, command, first) in decided {
        let retried: CommandReply = cluster.ask(&path, &command).await;
        assert_eq!(retried, first);
    }
}
