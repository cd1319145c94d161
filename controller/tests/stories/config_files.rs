//! Controllers whose config files differ.

use std::time::Duration;

use kuorum_admin_api::Health;

use crate::support::{Cluster, PATIENCE};

const KEY: &str = "min.insync.replicas";

/// Waits until health lists exactly these disagreements and `minimum` is in force.
async fn expect(cluster: &Cluster, minimum: usize, disagreements: &[&str]) {
    let mut found = (0, Vec::new());
    let waiting = async {
        while found.0 != minimum || found.1 != disagreements {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let active = &cluster.running[&cluster.active().await];
            let url = format!("http://{}/api/v1/cluster/health", active.admin_address());
            let response = cluster.client.get(url).send().await.unwrap();
            let mut notes = response.json::<Health>().await.unwrap().notes;
            notes.retain(|it| it.code == "CONFIG_FILES_DISAGREE");
            let sample: Vec<String> = notes.into_iter().flat_map(|it| it.sample).collect();
            found = (active.quorum().image().min_insync_replicas(""), sample);
        }
    };
    let result = tokio::time::timeout(PATIENCE, waiting).await;
    assert!(result.is_ok(), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_default_changes_once_every_file_has_changed() {
    let mut cluster = Cluster::start_with(3, &[(KEY, "2")]).await;
    expect(&cluster, 2, &[]).await;
    for id in 1..=3 {
        cluster.stop_one(id).await;
        cluster.configs.get_mut(&id).unwrap().given.remove(KEY);
        cluster.start_one(id).await;
        if id == 2 {
            let named = "min.insync.replicas=2 is in force (not set on controller 1, \
                         controller 2; min.insync.replicas=2 on controller 3)";
            expect(&cluster, 2, &[named]).await;
        }
    }
    expect(&cluster, 1, &[]).await;
}
