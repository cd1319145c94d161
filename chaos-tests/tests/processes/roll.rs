//! `kuorum cluster roll` and `kuorum brokers check-stop` on real processes.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use kuorum_chaos_tests::cluster::{LocalCluster, Process};
use kuorum_chaos_tests::workload::{self, Stream};
use kuorum_checks::history::{Event, History, Outcome};

const SETTLE: Duration = Duration::from_secs(90);
const TOPIC: &str = "payments";
const PARTITIONS: i32 = 6;
const RESTART: &str =
    r#""$SCRIPT" stop $NODE_ROLE $NODE_ID && "$SCRIPT" start $NODE_ROLE $NODE_ID"#;

/// Runs `kuorum`, and returns its exit code and everything that it wrote.
pub(crate) fn kuorum(cluster: &LocalCluster, words: &[&str]) -> Result<(i32, String)> {
    let binaries = LocalCluster::built_binaries()?;
    let mut command = Command::new(binaries.join("kuorum"));
    command
        .args(["--admin", &cluster.admin()?.join(",")])
        .args(words)
        .env(
            "SCRIPT",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/cluster.sh"),
        )
        .env("KUORUM_BOOTSTRAP", cluster.bootstrap()?)
        .env("CLUSTER_DIR", cluster.directory())
        .env("BIN_DIR", binaries);
    let output = tokio::task::block_in_place(|| command.output())?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    eprintln!("kuorum {}\n{text}", words.join(" "));
    Ok((output.status.code().unwrap_or(-1), text))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_roll_under_load_fails_no_write_and_an_impossible_one_says_why() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let binaries = LocalCluster::built_binaries()?;
    let cluster = LocalCluster::at(folder.path().join("cluster"), 13_592, binaries).for_test();
    cluster.up("leader.return.delay.ms=0")?;
    let (admin, bootstrap) = (cluster.admin_client()?, cluster.bootstrap()?);
    admin.create_topic(TOPIC, PARTITIONS, &[]).await?;
    let pids = || {
        let all = (1..=3).flat_map(|id| [Process::Broker(id), Process::Controller(id)]);
        all.map(|it| cluster.pid(it)).collect::<Result<Vec<_>>>()
    };
    let roll = |exec, wait| {
        kuorum(
            &cluster,
            &["cluster", "roll", "--exec", exec, "--wait", wait],
        )
    };

    let history = History::default();
    let stream = Stream::transfers(TOPIC, 0..u64::MAX, Some(200));
    let writing = workload::write(&bootstrap, stream, &history);
    writing.flow(&admin, 100, SETTLE).await?;
    let before = pids()?;
    assert_eq!(roll(RESTART, "90")?.0, 0);
    assert!(pids()?.iter().all(|pid| !before.contains(pid)));
    let leaders_returned = async || {
        let partitions = admin.partitions(TOPIC).await?;
        Ok(partitions
            .iter()
            .all(|it| it.leader == it.replicas.first().copied()))
    };
    admin
        .wait_until(SETTLE, "leaders return", leaders_returned)
        .await?;
    writing.flow(&admin, 100, SETTLE).await?;
    writing.stop().await?;
    let writes = history.entries();
    for write in &writes {
        let is_acknowledged = matches!(
            write.event,
            Event::Wrote {
                outcome: Outcome::Acked,
                ..
            }
        );
        assert!(is_acknowledged, "{write:?}");
    }
    let verdict = workload::verify(&bootstrap, TOPIC, PARTITIONS, writes).await?;
    assert!(verdict.holds(), "{verdict:?}");

    // A command that fails, or that restarts nothing, ends the roll.
    let (code, text) = roll("exit 7", "5")?;
    assert!(code == 4 && text.contains("exit status: 7"));
    let (code, text) = roll("true", "1")?;
    assert!(code == 2 && text.contains("has not restarted"));

    admin
        .create_topic("strict", 1, &[("min.insync.replicas", "3")])
        .await?;
    let before = pids()?;
    let (code, text) = roll(RESTART, "90")?;
    assert!(code == 2 && text.contains("TOO_FEW_REPLICAS") && text.contains("strict-0"));
    assert!(text.contains("kuorum topics replicate"), "{text}");
    assert_eq!(pids()?, before);
    admin.delete_topic("strict").await?;

    let check = |words: &[&str]| kuorum(&cluster, &[&["brokers", "check-stop"], words].concat());
    cluster.stop(Process::Controller(3))?;
    let (code, text) = check(&["1"])?;
    assert!(code == 2 && text.contains("controller-3") && !text.contains(TOPIC));
    assert_eq!(check(&["1", "--role", "broker"])?.0, 0);
    cluster.stop(Process::Broker(3))?;
    let (code, text) = check(&["1", "--role", "broker"])?;
    assert!(code == 2 && text.contains("TOO_FEW_IN_SYNC") && text.contains("payments-5"));
    assert_eq!(check(&["3"])?.0, 0);
    assert!(check(&["9"])?.1.contains("no broker or controller 9"));
    Ok(())
}
