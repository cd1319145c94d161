//! `make demo`: 100,000 bank transfers with acks=all, and the leader of a partition killed
//! half-way.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use indicatif::{ProgressBar, ProgressStyle};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process};
use kuorum_chaos_tests::workload::{self, Stream};
use kuorum_checks::history::History;

const TRANSFERS: u64 = 100_000;
/// Transfers a second: slow enough to watch, and to be in full flow when the leader dies.
const RATE: u64 = 10_000;
const PARTITIONS: i32 = 6;

/// Writes 100,000 bank transfers with acks=all, kills the leader of a partition half-way, and
/// counts what was lost.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let place = &arguments.place;
    let cluster = place.cluster(".cluster", 9_092)?;

    println!("Starting the local cluster …");
    let start = Instant::now();
    cluster.up(&place.set)?;
    let bootstrap = cluster.bootstrap()?;
    println!(
        "  up and healthy after {:.1} s: {bootstrap}",
        start.elapsed().as_secs_f64()
    );

    let admin = cluster.admin_client()?;
    let began = now_ms()?;
    let topic = format!("bank-transfers-{}", began / 1_000);
    admin
        .create_topic(&topic, PARTITIONS, &[("min.insync.replicas", "2")])
        .await?;
    println!(
        "  topic {topic}: {PARTITIONS} partitions, 3 replicas each, acks=all on at least 2 disks\n"
    );

    println!("Writing {TRANSFERS} bank transfers, each acknowledged only when it is safe …");
    let history = History::default();
    let stream = Stream::transfers(&topic, 0..TRANSFERS, Some(RATE));
    let bar = bar()?;
    let writer = workload::write(cluster.clients()?, stream, &history);
    let progress = writer.progress.clone();
    let victim = loop {
        bar.set_position(progress.acknowledged());
        if progress.acknowledged() >= TRANSFERS / 2 || writer.is_finished() {
            break admin
                .partition(&topic, 0)
                .await?
                .leader
                .context("partition 0 has no leader")?;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let before = admin.partition(&topic, 0).await?;
    let ready = cluster.ready_to_kill(Process::Broker(victim))?;
    let killed_at = now_ms()?;
    ready.kill()?;
    let killed = Instant::now();
    say(
        &bar,
        &format!(
            "  kill -9 of broker {victim}, the leader of partition 0 (epoch {})",
            before.leader_epoch
        ),
    );
    admin
        .wait_until(
            Duration::from_secs(30),
            "another broker leads partition 0",
            async || {
                Ok(admin
                    .partition(&topic, 0)
                    .await?
                    .leader
                    .is_some_and(|leader| leader != victim))
            },
        )
        .await?;
    let after = admin.partition(&topic, 0).await?;
    say(
        &bar,
        &format!(
            "  broker {} leads partition 0 since {} ms after the kill (epoch {})",
            after.leader.unwrap_or(-1),
            killed.elapsed().as_millis(),
            after.leader_epoch,
        ),
    );
    annotate(&admin, "kill", victim, killed_at).await;
    let mut restarted = false;
    while !writer.is_finished() {
        bar.set_position(progress.acknowledged());
        if !restarted && progress.acknowledged() >= TRANSFERS * 3 / 4 {
            annotate(&admin, "start", victim, now_ms()?).await;
            cluster.start(Process::Broker(victim))?;
            say(&bar, &format!("  broker {victim} is started again"));
            restarted = true;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    writer.end().await?;
    bar.finish_and_clear();
    if !restarted {
        annotate(&admin, "start", victim, now_ms()?).await;
        cluster.start(Process::Broker(victim))?;
        println!("  broker {victim} is started again");
    }
    admin
        .wait_until_whole(&topic, Duration::from_secs(60))
        .await?;
    println!("  broker {victim} has caught up: all replicas are in sync\n");
    let ended = now_ms()?;

    println!("Reading everything back …");
    let verdict =
        workload::verify(cluster.clients()?, &topic, PARTITIONS, history.entries()).await?;
    println!("{verdict}\n");

    let binaries = LocalCluster::built_binaries()?;
    let folder = binaries.display();
    println!("The cluster is still running. Try next:");
    if !bootstrap.contains(":9092,") {
        // What `kuorum` takes for granted is the usual ports.
        let admin = cluster.admin()?.join(",");
        println!("  export KUORUM_BOOTSTRAP={bootstrap} KUORUM_ADMIN={admin}");
    }
    let here = cluster.make_variables()?;
    println!("  make status{here}");
    println!("  {folder}/kuorum topics describe {topic}");
    println!("  {folder}/kuorum consume -t {topic} -c 3");
    println!("  make kill-node ID=2{here}     # a broker and a controller at once");
    println!("  make down{here}               # stop it; `make up` brings it back with its data");
    let controllers = cluster.admin()?;
    let page = controllers
        .first()
        .context("the cluster has no controller")?;
    println!(
        "\nSee this failover, step by step:\n  {page}/#/history?from={began}&to={ended}&topic={topic}"
    );
    Ok(
        if verdict.holds() && verdict.acknowledged as u64 == TRANSFERS {
            ExitCode::SUCCESS
        } else {
            println!("\nFAILED: not every transfer was acknowledged and read back correctly.");
            ExitCode::FAILURE
        },
    )
}

/// Marks what was done to a broker in the event history. The demo goes on if that is refused, as it
/// is by a cluster from before annotations.
async fn annotate(admin: &Admin, verb: &str, broker: i32, at_ms: u64) {
    let note = serde_json::json!({ "text": format!("{verb} broker {broker}"), "broker": broker, "at_ms": at_ms });
    if let Err(error) = admin.post("/api/v1/events/annotations", &note).await {
        eprintln!("  the history will not mark the {verb}: {error}");
    }
}

fn now_ms() -> Result<u64> {
    Ok(std::time::SystemTime::UNIX_EPOCH
        .elapsed()?
        .as_millis()
        .try_into()?)
}

/// A line above the bar, or alone where there is no terminal to draw one on.
fn say(bar: &ProgressBar, line: &str) {
    if bar.is_hidden() {
        println!("{line}");
    } else {
        bar.println(line);
    }
}

fn bar() -> Result<ProgressBar> {
    let style = ProgressStyle::with_template("  {bar:40} {pos}/{len} acknowledged, {per_sec}")?;
    Ok(ProgressBar::new(TRANSFERS).with_style(style))
}
