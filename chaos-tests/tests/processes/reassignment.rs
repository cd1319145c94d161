//! Replicas move between real processes: a move with failures, a cancelled move, and a topic made
//! anew while a replica sleeps. All in one cluster, which takes long enough to start.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use kuorum_chaos_tests::cluster::LocalCluster;
use kuorum_chaos_tests::reassignment::Moves;
use serde_json::json;

use crate::roll::kuorum;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_lose_and_duplicate_nothing_whoever_dies_on_the_way() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let binaries = LocalCluster::built_binaries().expect("this test is a program");
    let cluster = LocalCluster::at(folder.path().join("cluster"), 20_092, binaries).for_test();
    cluster.up("").expect("the cluster comes up");
    let moves = Moves {
        before: 5_000,
        rate: 1_000,
        settle: Duration::from_secs(90),
    };
    let verdicts = moves.run(&cluster, |line| println!("{line}")).await;
    let verdicts = verdicts.expect("the stories run to their end");
    for (when, verdict) in verdicts {
        println!("{when}:\n{verdict}");
        assert!(
            verdict.holds() && verdict.acknowledged > 0,
            "{when}: {verdict:?}"
        );
    }
    let checked = a_plan_may_name_only_its_brokers_directories(&cluster).await;
    checked.expect("the plans are tried");
}

async fn a_plan_may_name_only_its_brokers_directories(cluster: &LocalCluster) -> Result<()> {
    let admin = cluster.admin_client()?;
    admin.create_topic("placed", 1, &[]).await?;
    let file = cluster.directory().join("plan.json");
    let path = file.to_string_lossy();
    let run = |directory: &Path, options: &[&str]| {
        let item = json!({"topic": "placed", "partition": 0, "replicas": [1, 2, 3],
            "log_dirs": [directory, "any", "any"]});
        std::fs::write(
            &file,
            json!({"version": 1, "partitions": [item]}).to_string(),
        )?;
        let words = ["reassignments", "run", "--dry-run", "--file", &path];
        kuorum(cluster, &[&words, options].concat())
    };
    let own = cluster.directory().join("broker-1/data");
    assert_eq!(run(&own, &[])?.0, 0);
    let other = cluster.directory().join("broker-2/data");
    let (code, text) = run(&other, &[])?;
    assert!(code == 1 && text.contains("log_dirs of placed-0 names"));
    assert_eq!(run(&other, &["--ignore-log-dirs"])?.0, 0);
    Ok(())
}
