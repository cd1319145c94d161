//! What very many partitions, and very many changes, cost the controllers. The controllers are
//! real and the brokers are simulated. Fails if a limit is missed.

mod broker;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use kuorum_admin_api::Quorum;
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process, resident_bytes};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::command::{
    Command, CommandReply, CreateTopics, DeleteTopics, NewTopic, TopicSelector,
};
use kuorum_metadata::rpc::PATH_COMMAND;
use kuorum_protocol::BrokerId;

use crate::measure::{Table, median};
use broker::{Broker, Controllers};

const TIMEOUT: Duration = Duration::from_secs(120);
const PARTITIONS_PER_TOPIC: usize = 100;
const PARTITIONS_PER_CYCLE: usize = 20;
/// The event history and the list of deleted topics reach their bounds after half of these cycles.
/// With fewer, growth is expected and is not judged.
const FULL_CYCLES: usize = 20_000;
/// The metadata log is deleted in segments of 16 MiB, so its peak varies by about that much.
const DISK_TOLERANCE_MB: f64 = 20.0;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The number of partitions, each with three replicas. 0 skips that part.
    #[arg(long, default_value_t = 100_000)]
    partitions: usize,
    /// How often a topic is created and deleted. 0 skips that part.
    #[arg(long, default_value_t = FULL_CYCLES)]
    cycles: usize,
    #[command(flatten)]
    place: ClusterOptions,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let mut table = Table::default();
    if arguments.partitions > 0 {
        let setup = Setup::start(&arguments.place).await?;
        many_partitions(setup, arguments.partitions, &mut table).await?;
    }
    if arguments.cycles > 0 {
        let setup = Setup::start(&arguments.place).await?;
        many_cycles(&setup, arguments.cycles, &mut table).await?;
    }
    Ok(table.verdict("bench-metadata"))
}

/// A local cluster whose brokers are stopped and replaced by three simulated ones.
struct Setup {
    brokers: Vec<Broker>,
    controllers: Controllers,
    admin: Admin,
    cluster: LocalCluster,
}

impl Setup {
    async fn start(place: &ClusterOptions) -> Result<Self> {
        let cluster = place
            .cluster(".cluster-metadata", 30_592)?
            .secure(false)
            .for_test();
        cluster.clean()?;
        cluster.up(&place.set)?;
        let admin = cluster.admin_client()?;
        let controllers = Controllers::new(admin.get("/api/v1/quorum").await?);
        let mut brokers = Vec::new();
        for id in 1..=3 {
            cluster.stop(Process::Broker(id))?;
            brokers.push(Broker::start(BrokerId(10 + id), controllers.clone()).await?);
        }
        Ok(Self {
            brokers,
            controllers,
            admin,
            cluster,
        })
    }

    async fn create(&self, name: String, partitions: usize) -> Result<()> {
        let command = Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name,
                num_partitions: partitions as i32,
                replication_factor: 3,
                assignments: Vec::new(),
                configs: Vec::new(),
            }],
            validate_only: false,
        });
        let reply: CommandReply = self.controllers.call(PATH_COMMAND, &command).await?;
        let is_done = matches!(&reply, CommandReply::CreateTopics(all) if all[0].outcome.is_ok());
        ensure!(is_done, "{reply:?}");
        Ok(())
    }

    async fn delete(&self, name: String) -> Result<()> {
        let topics = vec![TopicSelector::Name(name)];
        let command = Command::DeleteTopics(DeleteTopics::new(topics));
        let reply: CommandReply = self.controllers.call(PATH_COMMAND, &command).await?;
        let is_done = matches!(&reply, CommandReply::DeleteTopics(all) if all[0].outcome.is_ok());
        ensure!(is_done, "{reply:?}");
        Ok(())
    }

    async fn all_brokers_see(&self, condition: impl Fn(&MetadataImage) -> bool) -> Result<()> {
        for broker in &self.brokers {
            broker.wait_until(&condition).await?;
        }
        Ok(())
    }

    /// The largest value of a memory field among the controllers, in MB.
    fn memory(&self, field: &str) -> Result<f64> {
        largest(|controller| resident_bytes(self.cluster.pid(controller)?, field))
    }

    /// The size of the largest metadata directory, in MB.
    fn disk(&self) -> Result<f64> {
        largest(|controller| Ok(size(&self.cluster.homes(controller)[0].join("data"))))
    }
}

fn largest(bytes: impl Fn(Process) -> Result<u64>) -> Result<f64> {
    let mut all = (1..=3).map(|id| bytes(Process::Controller(id)));
    all.try_fold(0.0, |most: f64, bytes| Ok(most.max(bytes? as f64 / 1e6)))
}

/// The bytes in and below `path`. A file that is deleted meanwhile counts as empty.
fn size(path: &Path) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

async fn many_partitions(mut setup: Setup, partitions: usize, table: &mut Table) -> Result<()> {
    let first: Quorum = setup.admin.get("/api/v1/quorum").await?;
    let began = Instant::now();
    let topics = partitions.div_ceil(PARTITIONS_PER_TOPIC);
    for number in 0..topics {
        let count = PARTITIONS_PER_TOPIC.min(partitions - number * PARTITIONS_PER_TOPIC);
        setup.create(format!("orders.{number}"), count).await?;
    }
    setup
        .all_brokers_see(|image| image.topic_count() == topics)
        .await?;
    let created = began.elapsed().as_secs_f64();
    try_join_all(setup.brokers.iter().map(Broker::assign_directories)).await?;
    let what =
        format!("{partitions} partitions created ({created:.1} s), their directories recorded");
    table.at_most(&what, began.elapsed().as_secs_f64(), 60.0, "s");

    let quorum: Quorum = setup.admin.get("/api/v1/quorum").await?;
    setup
        .all_brokers_see(|image| image.offset() + 1 >= quorum.high_watermark)
        .await?;
    // Let a snapshot that is due be written first.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let dead = setup.brokers.pop().context("there are three")?.id;
    let began = Instant::now();
    let is_led = |image: &MetadataImage| {
        let mut partitions = image.partitions();
        partitions.all(|(_, _, it)| it.leader.is_some_and(|leader| leader != dead))
    };
    setup.all_brokers_see(is_led).await?;
    let what = "… a broker dies, until the others know all new leaders";
    table.at_most(what, began.elapsed().as_secs_f64(), 10.0, "s");

    // Restart at once, so that the failover is not in a snapshot yet and must be replayed.
    let quorum: Quorum = setup.admin.get("/api/v1/quorum").await?;
    let standby = quorum.voters.iter().find(|it| Some(it.id) != quorum.leader);
    let standby = standby.context("there are three")?;
    let (process, peak) = (
        Process::Controller(standby.id as i32),
        setup.memory("VmHWM")?,
    );
    setup.cluster.kill(process)?;
    let began = Instant::now();
    setup.cluster.start(process)?;
    let has_caught_up = async || {
        Ok(setup.controllers.applied_end(&standby.address).await? >= quorum.high_watermark)
    };
    setup
        .admin
        .wait_until(TIMEOUT, "it has caught up", has_caught_up)
        .await?;
    let what = "… a killed controller, from its start until it has caught up";
    table.at_most(what, began.elapsed().as_secs_f64(), 7.0, "s");

    tokio::time::sleep(Duration::from_secs(4)).await;
    let peak = peak.max(setup.memory("VmHWM")?);
    table.at_most("… peak memory of a controller", peak, 720.0, "MB");
    let last: Quorum = setup.admin.get("/api/v1/quorum").await?;
    let elections = last.controller_epoch - first.controller_epoch;
    let what = "… changes of the active controller meanwhile";
    table.row(what, &elections.to_string(), "none", elections == 0);
    // Simulated brokers never rejoin an ISR, so any that was fenced is still missing from them.
    let image = setup.brokers[0].wait_until(|_| true).await?;
    let shrunk = image
        .partitions()
        .filter(|(_, _, it)| it.isr.len() < 2)
        .count();
    table.row(
        "… partitions that lost a live broker",
        &shrunk.to_string(),
        "none",
        shrunk == 0,
    );
    Ok(())
}

/// Checks that repeatedly creating and deleting a topic does not grow disk or memory use.
///
/// Usage rises and falls with each metadata snapshot, so single samples cannot be compared. The
/// check instead compares the last quarter of the run with the third quarter. It uses the peak for
/// disk use. It uses the median for memory, because memory peaks vary by 20 % or so.
async fn many_cycles(setup: &Setup, cycles: usize, table: &mut Table) -> Result<()> {
    let mut disk = [0.0_f64; 4];
    let mut memory: [Vec<f64>; 4] = Default::default();
    for cycle in 0..cycles {
        setup
            .create("short-lived".to_owned(), PARTITIONS_PER_CYCLE)
            .await?;
        setup.delete("short-lived".to_owned()).await?;
        if cycle % 20 == 0 {
            let quarter = cycle * 4 / cycles;
            disk[quarter] = disk[quarter].max(setup.disk()?);
            memory[quarter].push(setup.memory("RssAnon")?);
        }
    }
    let memory = memory.map(|samples| median(&samples));
    println!("a topic created and deleted {cycles} times; each quarter, in MB:");
    for (what, quarters, tolerance) in [
        ("… peak disk of a controller", disk, DISK_TOLERANCE_MB),
        ("… median memory of a controller", memory, memory[2] / 10.0),
    ] {
        let found = quarters.map(|size| format!("{size:.0}")).join(" ");
        let limit = quarters[2] + tolerance;
        match cycles >= FULL_CYCLES {
            true => table.row(
                what,
                &found,
                &format!("the last at most {limit:.0}"),
                quarters[3] <= limit,
            ),
            false => table.row(what, &found, "too few cycles to judge", true),
        }
    }
    Ok(())
}
