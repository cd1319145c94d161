//! `kuorum topics verify`, and the runbook's procedure for getting deleted records back.

use std::os::unix::fs::FileExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_chaos_tests::brokers::Brokers;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::transactional_producer::TransactionalProducer;

use crate::roll::kuorum;

const SETTLE: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_damage_and_deleted_records_are_restored() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let binaries = LocalCluster::built_binaries()?;
    let cluster = LocalCluster::at(folder.path().join("cluster"), 22_592, binaries).for_test();
    cluster.up("log.retention.check.interval.ms=200 broker.session.timeout.ms=9000 log.scrub.io.max.bytes.per.second=0")?;
    let admin = cluster.admin_client()?;
    let run = |words: &str| kuorum(&cluster, &words.split(' ').collect::<Vec<_>>());
    let configs = [
        ("segment.bytes", "200"),
        ("file.delete.delay.ms", "86400000"),
    ];
    admin.create_topic("ledger", 1, &configs).await?;
    let brokers = Arc::new(Brokers::new(cluster.clients()?));
    let mut producer = TransactionalProducer::begin(brokers, Some("t"), "ledger", 1).await?;
    for (value, commits) in [("amount=1", true), ("amount=2", false), ("amount=3", true)] {
        producer.write(0, &[value.into()]).await?;
        producer.end(commits).await?;
    }
    let agree = async || {
        Ok(run("topics verify ledger")?
            .1
            .contains("agree up to offset 6"))
    };
    admin
        .wait_until(SETTLE, "the replicas agree", agree)
        .await?;
    let segment = cluster
        .broker_data(2)
        .join("ledger-0/00000000000000000000.log");
    std::fs::File::options()
        .write(true)
        .open(segment)?
        .write_all_at(b"9", 74)?;
    let (code, text) = run("topics verify ledger")?;
    assert!(code == 2 && text.contains("broker 2 is damaged at offset 0"));
    admin
        .wait_until(SETTLE, "the replica is repaired", agree)
        .await?;

    let bootstrap = cluster.bootstrap()?;
    let find = |directory: &str, suffix: &str| {
        let entries = cluster.broker_data(1).join(directory).read_dir().ok()?;
        entries
            .flatten()
            .map(|it| it.path())
            .find(|it| it.to_string_lossy().ends_with(suffix))
    };
    let restore = async |suffix: &str, topic: &str| -> Result<()> {
        cluster.stop(Process::Broker(1))?;
        cluster.start(Process::Broker(1))?;
        admin
            .wait_until(SETTLE, "the broker is back", async || {
                Ok(admin.health().await?.healthy)
            })
            .await?;
        let (kept, copy) = (
            find("", suffix).context("nothing is kept")?,
            folder.path().join(topic),
        );
        assert!(
            Command::new("cp")
                .arg("-rlH")
                .args([&kept, &copy])
                .status()?
                .success()
        );
        admin
            .create_topic(topic, 1, &[("retention.ms", "-1")])
            .await?;
        let from = copy.display();
        assert_eq!(
            run(&format!(
                "topics restore {topic} -p 0 --from {from} -b {bootstrap}"
            ))?
            .0,
            0
        );
        let (_, text) = run(&format!("consume {topic} -e -b {bootstrap}"))?;
        let values: Vec<_> = text.lines().filter(|it| it.starts_with("amount")).collect();
        assert_eq!(values, ["amount=1", "amount=3"]);
        Ok(())
    };
    let slip =
        "configs --entity-type topics --entity-name ledger --alter --add-config retention.ms=30";
    assert_eq!(run(slip)?.0, 0);
    let is_expired = async || Ok(find("ledger-0", "004.log").is_none());
    admin
        .wait_until(SETTLE, "retention deletes the records", is_expired)
        .await?;
    restore("ledger-0", "after-retention").await?;

    admin.delete_topic("ledger").await?;
    let is_deleted = async || Ok(find("", "-delete").is_some());
    admin
        .wait_until(SETTLE, "the topic is deleted", is_deleted)
        .await?;
    restore("-delete", "after-deletion").await?;

    // The replicas agree again once they have all given a range up, but they are not intact.
    let verify = || run("topics verify after-deletion");
    let is_intact = async || Ok(verify()?.0 == 0);
    admin
        .wait_until(SETTLE, "the replicas agree", is_intact)
        .await?;
    for broker in 1..=3 {
        let log = cluster.broker_data(broker).join("after-deletion-0");
        std::fs::File::options()
            .write(true)
            .open(log.join("00000000000000000000.log"))?
            .write_all_at(b"9", 74)?;
    }
    let is_lost = async || {
        let (code, text) = verify()?;
        assert_ne!(code, 0, "{text}");
        Ok(text.contains("has lost records at offset 0") && !text.contains("is damaged"))
    };
    admin
        .wait_until(SETTLE, "the loss is reported", is_lost)
        .await?;
    Ok(())
}
