//! The cases of `make faults` that need real processes: a log that cannot be written, the files that
//! a simulated broker does not have, and bad renewals. Cases share a cluster, so the first failure
//! ends the run.

mod renewals;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, PipeReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use kuorum_admin_api::SalvagePage;
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process};
use kuorum_chaos_tests::workload::{Stream, verify, write};
use kuorum_checks::faults::{Damage, Damaged, matches, print_verdict};
use kuorum_checks::history::History;
use kuorum_transport::Clock;
use rustix::io::ioctl_fionbio;

const SETTLE: Duration = Duration::from_secs(90);
const TOPIC: &str = "payments";
/// One for each broker to lead.
const PARTITIONS: i32 = 3;
const RECORDS: u64 = 100;

type Files = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The cases to run. `*` matches any text.
    #[arg(default_value = "*")]
    pattern: String,
    /// Chooses the damaged bytes.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    place: ClusterOptions,
}

/// What a node's stderr is connected to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Log {
    FullDisk,
    ClosedPipe,
    UnreadPipe,
}

struct Lab<'a> {
    arguments: &'a Arguments,
    cluster: LocalCluster,
    admin: Admin,
    history: History,
    next_id: u64,
    held: usize,
}

#[tokio::main]
pub async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let mut held = 0;
    if !arguments.pattern.starts_with(renewals::PREFIX) {
        let mut lab = Lab::start(arguments, false, "").await?;
        lab.blocked_logs().await?;
        lab.damaged_files().await?;
        held += lab.held;
    }
    held += Box::pin(renewals::run(arguments)).await?;
    ensure!(held > 0, "no case matches {}", arguments.pattern);
    println!("{held} cases with real processes hold");
    Ok(ExitCode::SUCCESS)
}

impl<'a> Lab<'a> {
    async fn start(arguments: &'a Arguments, is_secure: bool, settings: &str) -> Result<Self> {
        let cluster = arguments.place.cluster(".cluster-faults", 29_092)?;
        let cluster = cluster.secure(is_secure).for_test();
        cluster.clean()?;
        cluster.up(format!("{settings} {}", arguments.place.set).trim())?;
        let admin = cluster.admin_client()?;
        admin
            .create_topic(TOPIC, PARTITIONS, &[("min.insync.replicas", "2")])
            .await?;
        let mut lab = Self {
            arguments,
            cluster,
            admin,
            history: History::default(),
            next_id: 0,
            held: 0,
        };
        lab.check_service().await?;
        Ok(lab)
    }

    async fn case(
        &mut self,
        name: &str,
        story: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        if matches(&self.arguments.pattern, name) {
            let verdict = Box::pin(story(self)).await.map(|()| "all records are read");
            print_verdict(name, self.arguments.seed, &verdict);
            ensure!(verdict.is_ok(), "the remaining cases were not run");
            self.held += 1;
        }
        Ok(())
    }

    async fn produce(&mut self, topic: &str, history: &History) -> Result<()> {
        let stream = Stream::transfers(topic, self.next_id..self.next_id + RECORDS, None);
        self.next_id += RECORDS;
        let writing = write(self.cluster.clients()?, stream, history);
        let progress = writing.progress.clone();
        writing.end().await?;
        ensure!(
            progress.acknowledged() == RECORDS,
            "writes-continue: a write to {topic} failed"
        );
        Ok(())
    }

    async fn wait_until_healthy(&self) -> Result<()> {
        self.admin
            .wait_until(SETTLE, "the cluster is healthy", async || {
                let health = self.admin.health().await?;
                ensure!(health.healthy, "recovers: {:?}", health.reasons);
                Ok(true)
            })
            .await
    }

    /// Writes with every broker leading, and reads back all that was ever acknowledged.
    async fn check_service(&mut self) -> Result<()> {
        self.wait_until_healthy().await?;
        self.admin
            .wait_until(SETTLE, "every broker leads", async || {
                self.admin.elect_preferred().await?;
                let partitions = self.admin.partitions(TOPIC).await?;
                Ok((1..=3).all(|id| partitions.iter().any(|it| it.leader == Some(id))))
            })
            .await?;
        self.produce(TOPIC, &self.history.clone()).await?;
        let summary = verify(
            self.cluster.clients()?,
            TOPIC,
            PARTITIONS,
            self.history.entries(),
        )
        .await?;
        ensure!(summary.holds(), "{summary}");
        Ok(())
    }

    /// Makes controller `id` active. Elections are random, so the only other candidate is first given
    /// a shorter log, with which it cannot win.
    async fn elect(&mut self, id: i32) -> Result<()> {
        let active = self.admin.active_controller().await?;
        if active == id {
            return Ok(());
        }
        let standby = (1..=3).find(|other| ![id, active].contains(other));
        let standby = Process::Controller(standby.context("no third controller")?);
        self.cluster.stop(standby)?;
        let topic = format!("election-{}", self.held);
        self.admin.create_topic(&topic, 1, &[]).await?;
        self.cluster.stop(Process::Controller(active))?;
        self.cluster.start(standby)?;
        self.admin
            .wait_until(SETTLE, "the faulty controller is active", async || {
                Ok(self.admin.active_controller().await? == id)
            })
            .await?;
        self.cluster.start(Process::Controller(active))?;
        self.wait_until_healthy().await
    }

    async fn blocked_logs(&mut self) -> Result<()> {
        for (kind, log) in [
            ("full-disk", Log::FullDisk),
            ("closed-pipe", Log::ClosedPipe),
            ("unread-pipe", Log::UnreadPipe),
        ] {
            for (role, node) in [
                ("broker", Process::Broker(1)),
                ("controller", Process::Controller(1)),
            ] {
                let name = format!("process/log/{kind}/{role}");
                self.case(&name, async |lab| lab.blocked_log(node, log).await)
                    .await?;
            }
        }
        Ok(())
    }

    async fn blocked_log(&mut self, node: Process, log: Log) -> Result<()> {
        self.cluster.stop(node)?;
        let (stderr, _reader) = log.open().context("not-applied")?;
        let mut child = self.cluster.spawn(node, stderr)?;
        self.wait_until_healthy().await?;
        if let Process::Controller(id) = node {
            self.elect(id).await?;
        }
        // A new topic makes both roles log.
        let topic = format!("new-{}", self.held);
        self.admin.create_topic(&topic, PARTITIONS, &[]).await?;
        self.produce(&topic, &History::default()).await?;
        self.check_service().await?;
        let name = node.to_string().replace(' ', "-");
        self.admin
            .wait_until(SETTLE, "health names the node", async || {
                let notes = self.admin.health().await?.notes.into_iter();
                let mut items = notes
                    .filter(|it| it.code == "LOG_BLOCKED")
                    .flat_map(|it| it.sample);
                Ok(items.any(|it| it.contains(&name)))
            })
            .await?;
        ensure!(child.try_wait()?.is_none(), "{node} has exited");
        child.kill().await?;
        self.cluster.start(node)?;
        self.wait_until_healthy().await
    }

    /// Causes an unclean election in another topic. Returns the broker that salvages its records.
    async fn salvage(&mut self) -> Result<i32> {
        let topic = "telemetry";
        let configs = [
            ("unclean.leader.election.enable", "true"),
            ("min.insync.replicas", "1"),
        ];
        self.admin.create_topic(topic, 1, &configs).await?;
        self.admin.wait_until_whole(topic, SETTLE).await?;
        let old = self
            .admin
            .partition(topic, 0)
            .await?
            .leader
            .context("no leader")?;
        let others = || (1..=3).filter(|id| *id != old).map(Process::Broker);
        others().try_for_each(|it| self.cluster.stop(it))?;
        self.produce(topic, &History::default()).await?;
        self.cluster.kill(Process::Broker(old))?;
        others().try_for_each(|it| self.cluster.start(it))?;
        self.produce(topic, &History::default()).await?;
        self.cluster.start(Process::Broker(old))?;
        self.check_salvage().await?;
        Ok(old)
    }

    async fn check_salvage(&self) -> Result<()> {
        self.admin
            .wait_until(SETTLE, "the salvaged records are listed", async || {
                let page: SalvagePage = self.admin.get("/api/v1/salvage").await?;
                Ok(page.items.iter().map(|it| it.records).eq([RECORDS]))
            })
            .await
    }

    async fn damaged_files(&mut self) -> Result<()> {
        let id = self.salvage().await?;
        let (broker, data) = (Process::Broker(id), self.cluster.broker_data(id));
        let salvage = data.join("salvage");
        let older = read_files(&salvage)?;
        // sled writes its snapshot file when it is opened again.
        self.cluster.stop(broker)?;
        self.cluster.start(broker)?;
        self.check_salvage().await?;
        self.cluster.stop(broker)?;
        let mut files = read_files(&salvage)?;
        files.insert(data.join(".lock"), fs::read(data.join(".lock"))?);
        let random = Clock::seeded(self.arguments.seed);
        for (path, bytes) in &files {
            for damage in Damage::ALL {
                let Some(damaged) =
                    damage.apply(bytes, older.get(path).into_iter(), random.random() as usize)
                else {
                    continue;
                };
                for (state, while_running) in [("running", true), ("stopped", false)] {
                    let name = format!("process/file/{}/{}/{state}", kind(path), damage.name());
                    self.case(&name, async |lab| {
                        fs::remove_dir_all(&salvage)?;
                        write_files(&files)?;
                        lab.damaged_file(broker, path, &damaged, while_running)
                            .await
                    })
                    .await?;
                }
            }
        }
        Ok(())
    }

    /// Begins and ends with the broker stopped.
    async fn damaged_file(
        &mut self,
        broker: Process,
        path: &Path,
        damaged: &Damaged,
        while_running: bool,
    ) -> Result<()> {
        if while_running {
            self.cluster.start(broker)?;
            self.check_salvage().await?;
        }
        // A start may have replaced the file with one that has another number.
        let siblings = fs::read_dir(path.with_file_name(""))?
            .flatten()
            .map(|it| it.path());
        let path = siblings
            .filter(|it| kind(it) == kind(path))
            .max()
            .context("not-applied: no such file")?;
        match damaged {
            Damaged::Contents(bytes) => fs::write(&path, bytes)?,
            Damaged::Missing => fs::remove_file(&path)?,
            Damaged::Unreadable => unreachable!("only a simulated disk fails reads"),
        }
        if while_running {
            self.check_service().await?;
            self.cluster.kill(broker)?;
        }
        self.cluster.start(broker)?;
        self.check_service().await?;
        // The catalogue is a cache. The salvaged records themselves have no second copy.
        if path.iter().any(|it| it == ".catalogue") {
            self.check_salvage().await?;
        }
        self.cluster.stop(broker)
    }
}

impl Log {
    /// Returns a stream that has just refused a write, and the reader that must stay open.
    fn open(self) -> Result<(Stdio, Option<PipeReader>)> {
        if self == Self::FullDisk {
            let mut file = File::options().write(true).open("/dev/full")?;
            fill(&mut file)?;
            return Ok((file.into(), None));
        }
        let (reader, mut writer) = io::pipe()?;
        let reader = (self == Self::UnreadPipe).then_some(reader);
        ioctl_fionbio(&writer, true)?;
        fill(&mut writer)?;
        ioctl_fionbio(&writer, false)?;
        Ok((writer.into(), reader))
    }
}

fn fill(stream: &mut impl Write) -> Result<()> {
    match stream.write_all(&vec![b'\n'; 4 << 20]) {
        Ok(()) => bail!("the log still takes writes"),
        Err(_) => Ok(()),
    }
}

/// Returns a file's name without its offset or sequence number.
fn kind(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let words = name
        .split('.')
        .filter(|it| !it.starts_with(|first: char| first.is_ascii_digit()));
    words.collect::<Vec<_>>().join(".")
}

fn read_files(dir: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(read_files(&path)?);
        } else {
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

fn write_files(files: &Files) -> io::Result<()> {
    files.iter().try_for_each(|(path, bytes)| {
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(path, bytes)
    })
}
