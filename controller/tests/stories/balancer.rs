//! The admin API of the balancer and of decommissions.

use kuorum_admin_api::{
    Balancer, BalancerMode, Broker, Decommission, DecommissionState, Health, Problem,
};
use reqwest::Method;

use crate::admin::{get, send};
use crate::support::Cluster;

const PATH: &str = "/api/v1/brokers/1/decommission";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_decommission_is_refused_begun_shown_and_cancelled() {
    let cluster = Cluster::start_with(1, &[("balancer.mode", "off")]).await;
    cluster.active().await;
    cluster.join(1).await;
    cluster.join(2).await;
    cluster.create_topic("payments", 2, 2).await;
    let progress = async || -> Decommission { get(&cluster, 1, PATH).await.json().await.unwrap() };

    let refused = send(&cluster, 1, Method::POST, PATH, None).await;
    assert_eq!(refused.status().as_u16(), 400);
    let problem: Problem = refused.json().await.unwrap();
    assert!(
        problem
            .detail
            .contains("payments-0, payments-1 have nowhere to go"),
        "{problem:?}"
    );
    assert_eq!(progress().await.state, DecommissionState::None);
    for method in [Method::GET, Method::POST, Method::DELETE] {
        let unknown = send(&cluster, 1, method, "/api/v1/brokers/9/decommission", None).await;
        assert_eq!(unknown.status().as_u16(), 404);
    }

    cluster.join(3).await;
    let begun = send(&cluster, 1, Method::POST, PATH, None).await;
    assert_eq!(begun.status().as_u16(), 202);
    let begun: Decommission = begun.json().await.unwrap();
    assert_eq!(
        (begun.state, begun.replicas),
        (DecommissionState::Moving, 2)
    );
    // These brokers are registered but do not run, so they report no sizes.
    let blocker = &begun.blockers[0];
    assert_eq!(
        (blocker.code.as_str(), blocker.partitions),
        ("SIZES_UNKNOWN", 2)
    );
    let broker: Broker = get(&cluster, 1, "/api/v1/brokers/1")
        .await
        .json()
        .await
        .unwrap();
    assert!(broker.decommissioning);
    let preview = get(&cluster, 1, "/api/v1/balancer?mode=balance").await;
    let preview: Balancer = preview.json().await.unwrap();
    assert_eq!(
        (preview.mode, &preview.blockers),
        (BalancerMode::Off, &begun.blockers)
    );
    assert_eq!(preview.brokers[0].state, "decommissioning");
    let health: Health = get(&cluster, 1, "/api/v1/cluster/health")
        .await
        .json()
        .await
        .unwrap();
    for code in ["BALANCER_OFF", "BALANCER_BLOCKED"] {
        assert!(
            health.notes.iter().any(|note| note.code == code),
            "{health:?}"
        );
    }

    let cancelled = send(&cluster, 1, Method::DELETE, PATH, None).await;
    assert_eq!(cancelled.status().as_u16(), 204);
    assert_eq!(progress().await.state, DecommissionState::None);
}
