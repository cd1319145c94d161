//! `make power-cut`: imitates power cuts on real file systems, with ordinary programs.
//!
//! A single broker keeps its logs on a loop device. The device's image holds only what the kernel
//! has written out, so a copy of it lacks the page cache, like a disk after a power cut. The image
//! lies on XFS, where a reflink copies it atomically: writeback cannot continue during the copy.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{BrokerState, CreateTopic};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::chaos::faults::{has_journal, run as execute, text};
use kuorum_chaos_tests::chaos::sandbox;
use kuorum_chaos_tests::chaos::watch::batches_in;
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process};
use kuorum_chaos_tests::workload::{Stream, Writing, verify, write};
use kuorum_checks::history::{Event, History, Outcome};
use kuorum_checks::summary::Summary;
use kuorum_storage::journal::JOURNAL;
use serde_json::json;
use uuid::Uuid;

const BROKER: Process = Process::Broker(1);
const TOPIC: &str = "payments";
const PARTITIONS: i32 = 100;
const SETTLE: Duration = Duration::from_secs(180);
const ONE_REPLICA: &str = "default.replication.factor=1 min.insync.replicas=1";

// The sandbox has a `/run` of its own, so these files and their mounts end with the test.
const STORE_IMAGE: &str = "/run/store.img";
const STORE: &str = "/run/store";
const IMAGE: &str = "/run/store/disk.img";
const COPY: &str = "/run/store/copy.img";
const BOOT_ID: &str = "/run/boot-id";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The file systems to test.
    #[arg(default_values = ["ext4", "xfs"], value_parser = ["ext4", "xfs"])]
    file_systems: Vec<String>,
    /// Records per second.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    #[command(flatten)]
    place: ClusterOptions,
}

struct Lab {
    cluster: LocalCluster,
    admin: Admin,
    history: History,
    rate: u64,
    next_id: u64,
}

pub fn run(arguments: &Arguments) -> Result<ExitCode> {
    sandbox::enter()?;
    ensure!(sandbox::inside(), "mounting disk images needs root");
    fs::create_dir(STORE)?;
    format(STORE_IMAGE, "xfs")?;
    mount(STORE_IMAGE, STORE)?;
    // The broker recognizes a reboot by this id. Only the sandbox sees the replacement.
    fs::write(BOOT_ID, Uuid::new_v4().to_string())?;
    execute(
        "mount",
        &["--bind", BOOT_ID, "/proc/sys/kernel/random/boot_id"],
    )?;
    let runtime = tokio::runtime::Runtime::new()?;
    for file_system in &arguments.file_systems {
        println!("{file_system}:");
        runtime.block_on(Box::pin(check(arguments, file_system)))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn check(arguments: &Arguments, file_system: &str) -> Result<()> {
    let mut lab = Lab::start(arguments, file_system).await?;
    for wraps in [false, true] {
        lab.cut_under_load(wraps).await?;
    }
    lab.cut_without_replay().await?;
    lab.cluster.kill(BROKER)?;
    execute("umount", &[text(&lab.cluster.broker_data(1))?])?;
    lab.cluster.clean()
}

impl Lab {
    async fn start(arguments: &Arguments, file_system: &str) -> Result<Self> {
        let cluster = arguments.place.cluster(".cluster-power-cut", 29_092)?;
        let cluster = cluster.single_node();
        cluster.clean()?;
        cluster.up(&format!("{ONE_REPLICA} {}", arguments.place.set))?;
        cluster.stop(BROKER)?;
        let data = cluster.broker_data(1);
        let kept = data.with_extension("kept");
        fs::rename(&data, &kept)?;
        fs::create_dir(&data)?;
        format(IMAGE, file_system)?;
        mount(IMAGE, text(&data)?)?;
        execute("cp", &["-a", text(&kept.join("."))?, text(&data)?])?;
        execute("sync", &["--file-system", text(&data)?])?;
        let lab = Self {
            admin: cluster.admin_client()?,
            cluster,
            history: History::default(),
            rate: arguments.rate,
            next_id: 0,
        };
        lab.start_broker().await?;
        let topic = CreateTopic {
            name: TOPIC.to_owned(),
            partitions: Some(PARTITIONS),
            replication_factor: Some(1),
            configs: BTreeMap::new(),
            dry_run: false,
        };
        lab.admin.create(&topic).await?;
        Ok(lab)
    }

    /// Starts a producer, and returns once the journal has taken two seconds of its records.
    async fn load(&self) -> Result<Writing> {
        let stream = Stream::transfers(TOPIC, self.next_id..u64::MAX / 2, Some(self.rate));
        let writing = write(self.cluster.clients()?, stream, &self.history);
        let data = self.cluster.broker_data(1);
        self.admin
            .wait_until(SETTLE, "the journal is started", async || {
                has_journal(&data)
            })
            .await?;
        writing.flow(&self.admin, 2 * self.rate, SETTLE).await?;
        Ok(writing)
    }

    /// The producer outlives the cut, so its retries must be deduplicated too.
    async fn cut_under_load(&mut self, wraps: bool) -> Result<()> {
        let writing = self.load().await?;
        let progress = writing.progress.clone();
        if wraps {
            self.wait_until_wrapped().await?;
        }
        self.cut_power().await?;
        progress.stop();
        let missing = self.missing_from_segments()?;
        self.start_broker().await?;
        writing.end().await?;
        self.next_id += progress.sent();
        let summary = self.read().await?;
        ensure!(summary.holds(), "the power cut changed records:\n{summary}");
        ensure!(progress.acknowledged() == progress.sent(), "a write failed");
        ensure!(
            missing > 0,
            "the copy needed no replay, so it proves nothing"
        );
        let when = if wraps {
            "after the ring wrapped"
        } else {
            "soon after a start"
        };
        println!(
            "  ok  a cut {when}: all {} acknowledged records are read; replay restored {missing}",
            summary.acknowledged
        );
        Ok(())
    }

    /// Shows that the same check fails if there is nothing to replay, and that the broker notices.
    async fn cut_without_replay(&self) -> Result<()> {
        self.load().await?.stop().await?;
        self.cut_power().await?;
        fs::remove_file(self.cluster.broker_data(1).join(JOURNAL))?;
        self.start_broker().await?;
        let partitions = self.admin.partitions(TOPIC).await?;
        ensure!(
            partitions.iter().all(|it| it.leader.is_none()),
            "a replica leads although its journal is lost"
        );
        let accept_loss = json!({ "set": { "unclean.leader.election.enable": "true" } });
        self.admin
            .patch(&format!("/topics/{TOPIC}/configs"), &accept_loss)
            .await?;
        let violations = self.read().await?.violations;
        let lost = violations
            .iter()
            .filter(|it| it.0 == "acked-is-read")
            .count();
        ensure!(lost > 0, "the check holds even without replay");
        println!("  ok  without replay the check fails: {lost} acknowledged records are lost");
        Ok(())
    }

    /// Waits until the same place in the ring has been written twice.
    async fn wait_until_wrapped(&self) -> Result<()> {
        let journal = File::open(self.cluster.broker_data(1).join(JOURNAL))?;
        let at = journal.metadata()?.len() / 4;
        let sample = || {
            let mut bytes = [0; 64];
            journal.read_exact_at(&mut bytes, at).map(|()| bytes)
        };
        for _ in 0..2 {
            let before = sample()?;
            let has_changed = async || Ok(sample()? != before);
            self.admin
                .wait_until(SETTLE, "the ring wraps", has_changed)
                .await?;
        }
        Ok(())
    }

    /// Freezes the broker, copies its disk, kills it, and mounts the copy in the disk's place.
    async fn cut_power(&self) -> Result<()> {
        self.cluster.pause(BROKER)?;
        let pid = self.cluster.pid(BROKER)?;
        self.admin
            .wait_until(SETTLE, "the broker is frozen", async || is_frozen(pid))
            .await?;
        execute("cp", &["--reflink=always", IMAGE, COPY])?;
        self.cluster.kill(BROKER)?;
        let data = self.cluster.broker_data(1);
        execute("umount", &[text(&data)?])?;
        fs::rename(COPY, IMAGE)?;
        fs::write(BOOT_ID, Uuid::new_v4().to_string())?;
        mount(IMAGE, text(&data)?)
    }

    async fn start_broker(&self) -> Result<()> {
        let is_active = async || {
            let brokers = self.admin.brokers().await?;
            anyhow::Ok(brokers.iter().any(|it| it.state == BrokerState::Active))
        };
        self.admin
            .wait_until(SETTLE, "the broker is fenced", async || {
                Ok(!is_active().await?)
            })
            .await?;
        self.cluster.start(BROKER)?;
        self.admin
            .wait_until(SETTLE, "the broker is active", is_active)
            .await
    }

    /// Counts the acknowledged records beyond the end of their partition's segments.
    fn missing_from_segments(&self) -> Result<usize> {
        let mut ends = Vec::new();
        for partition in 0..PARTITIONS {
            let log = self
                .cluster
                .broker_data(1)
                .join(format!("{TOPIC}-{partition}"));
            ends.push(batches_in(&log)?.last().map_or(0, |it| it.end));
        }
        let missing = self
            .history
            .entries()
            .into_iter()
            .filter(|it| match it.event {
                Event::Wrote {
                    outcome: Outcome::Acked,
                    partition,
                    offset,
                    ..
                } => offset >= Some(ends[partition as usize]),
                _ => false,
            });
        Ok(missing.count())
    }

    async fn read(&self) -> Result<Summary> {
        self.admin.wait_until_whole(TOPIC, SETTLE).await?;
        verify(
            self.cluster.clients()?,
            TOPIC,
            PARTITIONS,
            self.history.entries(),
        )
        .await
    }
}

/// Whether every thread has stopped. One that still ran could acknowledge a write after the copy.
fn is_frozen(pid: u32) -> Result<bool> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        if !fs::read_to_string(thread?.path().join("status"))?.contains("State:\tT") {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Creates a sparse image.
fn format(image: &str, file_system: &str) -> Result<()> {
    File::create(image)?.set_len(4 << 30)?;
    execute(&format!("mkfs.{file_system}"), &["-q", image])
}

fn mount(image: &str, at: &str) -> Result<()> {
    execute("mount", &["-o", "loop", image, at]).context("loop devices need root")
}
