//! The cluster that a scenario runs on. Every run ends the same way: the cluster heals, is read
//! from the beginning and is stopped, and its disks are compared.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kuorum_admin_api::{BrokerState, CreateTopic, Partition};

use super::faults::Faults;
use super::network::{DelayedLinks, FIRST_SITE, Network, SECOND_SITE};
use super::watch::{self, Watching};
use crate::admin::Admin;
use crate::brokers::Brokers;
use crate::cluster::{LocalCluster, Process};
use crate::credentials::{Bootstrap, Credentials};
use crate::workload::{self, Following, Stream, Waiting, Writing};
use kuorum_checks::checkers::{self, FINAL, Loss, Run, Verdict};
use kuorum_checks::history::{Entry, Event, History, Outcome};
use kuorum_checks::summary::longest_pause;

/// How long anything may take that is not itself measured.
pub const SETTLE: Duration = Duration::from_secs(90);

/// How long a program that a scenario runs may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(240);

/// Runs a program to its end, or kills it after [`COMMAND_TIMEOUT`]. The scenario's own timeout
/// cannot interrupt this call, because it blocks.
pub(super) fn output_of(command: Command) -> Result<Output> {
    let name = format!("{command:?}");
    let mut command = tokio::process::Command::from(command);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(COMMAND_TIMEOUT, output);
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(output))
        .with_context(|| format!("{name} did not end within {COMMAND_TIMEOUT:?}"))?
        .with_context(|| format!("cannot run {name}"))
}

/// Where and how a scenario runs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Each run is kept in a folder below this one.
    pub folder: PathBuf,
    pub port_base: u16,
    pub binaries: PathBuf,
    pub seed: u64,
    /// The story's sizes and times are divided by this.
    pub scale: u64,
    /// Whether each node is a host of its own.
    pub hosts: bool,
    /// Whether the cluster starts with TLS, logins and ACLs.
    pub secure: bool,
    /// How long the soak test keeps starting new rounds. Other scenarios set this to zero.
    pub soak_time: Duration,
}

/// A cluster under test.
#[derive(Debug)]
pub struct Lab {
    pub faults: Faults,
    pub admin: Admin,
    pub history: History,
    pub seed: u64,
    pub scale: u64,
    bootstrap: Mutex<Bootstrap>,
    /// When the history began, in milliseconds since 1970.
    wall: f64,
    processes: Mutex<Vec<Process>>,
    topics: Mutex<Vec<(String, i32)>>,
    /// Those of them that transactions write.
    accounts: Mutex<Vec<String>>,
    allowed: Mutex<Vec<Loss>>,
    repeating: Mutex<Vec<Arc<str>>>,
    watching: Mutex<Vec<Watching>>,
    following: Mutex<Vec<Following>>,
    options: Options,
    second_site: OnceLock<Box<Lab>>,
}

/// How a run ended.
#[derive(Debug)]
pub struct Ended {
    pub entries: Vec<Entry>,
    pub verdicts: Vec<Verdict>,
    /// The longest time between two acknowledgements while a stream was under way.
    pub longest_pause: Duration,
    pub acknowledged: usize,
    pub unknown: usize,
    pub failed: usize,
}

impl Lab {
    /// Brings up a new cluster. `set` is what its processes are configured with beside the
    /// defaults.
    ///
    /// # Errors
    /// When it does not come up.
    pub async fn begin(scenario: &str, set: &str, options: &Options) -> Result<Self> {
        let network = match options.hosts {
            true => Some(Network::build()?),
            false => None,
        };
        let hosts = network.as_ref().map(|network| network.hosts(FIRST_SITE));
        Self::start(scenario, set, options, network, hosts.unwrap_or_default())
    }

    /// Brings up a second cluster on hosts of its own, with a history of its own. It lives as long
    /// as this one.
    ///
    /// # Errors
    /// When nodes are not hosts, or it does not come up.
    pub fn add_second_site(&self, set: &str) -> Result<&Self> {
        let network = self.faults.hosts()?;
        network.add(SECOND_SITE)?;
        let hosts = network.hosts(SECOND_SITE);
        let site = Self::start("second-site", set, &self.options, None, hosts)?;
        Ok(self.second_site.get_or_init(|| Box::new(site)))
    }

    fn start(
        scenario: &str,
        set: &str,
        options: &Options,
        network: Option<Network>,
        hosts: String,
    ) -> Result<Self> {
        let directory = options.folder.join(scenario);
        let cluster = LocalCluster::at(&directory, options.port_base, &options.binaries)
            .on_hosts(hosts)
            .secure(options.secure)
            .for_test();
        if directory.join("port_base").exists() {
            cluster.clean()?;
        } else if directory.exists() {
            std::fs::remove_dir_all(&directory)?;
        }
        for process in every_process() {
            for home in cluster.homes(process) {
                std::fs::create_dir_all(home.join("chaos"))?;
            }
        }
        let allow = match options.hosts {
            // Hosts of the bridge can be reached by nobody but this machine.
            true if !options.secure => "admin.allow.unauthenticated=true",
            _ => "",
        };
        let archive = std::path::absolute(directory.join("bucket"))?;
        if set.contains("{archive}") {
            std::fs::create_dir_all(&archive)?;
        }
        let set = set.replace("{archive}", &format!("file://{}", archive.display()));
        // A small journal wraps many times within a scenario.
        let set = format!("log.journal.bytes=4194304 {set}");
        // Scenarios look up a leader and then act on it, so leadership must not move by itself.
        let set = format!("log.format=json leader.return.delay.ms=3600000 {allow} {set}");
        tokio::task::block_in_place(|| cluster.up(&set))?;
        Self::on(cluster, network, scenario, options)
    }

    /// Creates a lab for a cluster that the caller has already started. Pass `network` if each node
    /// has its own host.
    ///
    /// # Errors
    /// If the cluster's addresses or credentials cannot be read.
    pub fn on(
        cluster: LocalCluster,
        network: Option<Network>,
        scenario: &str,
        options: &Options,
    ) -> Result<Self> {
        let history = History::default();
        let wall = watch::wall_clock();
        history.note(Event::Began {
            scenario: scenario.to_owned(),
            seed: options.seed,
            scale: options.scale,
            hosts: options.hosts,
        });
        Ok(Self {
            admin: cluster.admin_client()?,
            bootstrap: Mutex::new(cluster.clients()?),
            faults: Faults::new(cluster, network, history.clone()),
            history,
            wall,
            seed: options.seed,
            scale: options.scale,
            processes: Mutex::new(every_process().into()),
            topics: Mutex::default(),
            accounts: Mutex::default(),
            allowed: Mutex::default(),
            repeating: Mutex::default(),
            watching: Mutex::default(),
            following: Mutex::default(),
            options: options.clone(),
            second_site: OnceLock::new(),
        })
    }

    /// Adds a fourth broker, and waits until it is active. From then on, [`Self::whole`] waits for
    /// this broker too.
    ///
    /// # Errors
    /// If the broker does not start.
    pub async fn add_broker(&self) -> Result<()> {
        self.add_broker_in(4, None).await
    }

    /// Like [`Self::add_broker`], for broker 4 or 5. A `rack` replaces the one in the scenario's
    /// settings.
    ///
    /// # Errors
    /// If the broker does not start.
    pub async fn add_broker_in(&self, id: i32, rack: Option<&str>) -> Result<()> {
        let (cluster, broker) = (&self.faults.cluster, Process::Broker(id));
        tokio::task::block_in_place(|| {
            // Disk faults need a `chaos` directory in the broker's home at startup. The cluster
            // script refuses to add a broker whose home already exists, so add the broker first,
            // and then restart it with the directory.
            cluster.add_broker(broker.id())?;
            cluster.stop(broker)?;
            std::fs::create_dir(cluster.homes(broker)[0].join("chaos"))?;
            if let Some(rack) = rack {
                cluster.set_rack(id, rack)?;
            }
            cluster.start(broker)
        })?;
        lock(&self.processes).push(broker);
        self.whole().await
    }

    /// Stops and unregisters a broker that has no replicas. New clients no longer get its address.
    ///
    /// # Errors
    /// If the broker does not stop, or the controllers refuse.
    pub async fn remove_broker(&self, id: i32) -> Result<()> {
        let address = self.client_address(id).await?;
        tokio::task::block_in_place(|| self.faults.cluster.stop(Process::Broker(id)))?;
        self.kuorum(&["brokers", "unregister", &id.to_string(), "--yes"])?;
        lock(&self.processes).retain(|process| *process != Process::Broker(id));
        let mut bootstrap = lock(&self.bootstrap);
        let others = bootstrap.servers.split(',').filter(|it| *it != address);
        bootstrap.servers = Vec::from_iter(others).join(",");
        Ok(())
    }

    /// Changes cluster-wide defaults. `settings` are `key=value`, separated by commas.
    ///
    /// # Errors
    /// If the cluster refuses.
    pub fn set_defaults(&self, settings: &str) -> Result<()> {
        let command = "configs --entity-type brokers --entity-default --alter --add-config";
        let arguments: Vec<&str> = command.split(' ').chain([settings]).collect();
        self.kuorum(&arguments).map(drop)
    }

    /// Delays packets between the nodes, so that a round trip takes `round_trip`. See
    /// [`Network::delay`].
    ///
    /// # Errors
    /// If the nodes do not each have their own host, or their packets cannot be delayed.
    pub fn delay_links(&self, round_trip: Duration) -> Result<DelayedLinks> {
        let links = self
            .faults
            .hosts()?
            .delay(round_trip, &self.options.folder)?;
        self.step(format!("A round trip between nodes takes {round_trip:?}"));
        Ok(links)
    }

    /// The cluster under test.
    #[must_use]
    pub fn cluster(&self) -> &LocalCluster {
        &self.faults.cluster
    }

    /// Ends the run, but leaves the cluster running with its data.
    pub fn leave_running(mut self) {
        self.faults.cluster.keep_on_drop();
    }

    /// The cluster's controllers and brokers.
    #[must_use]
    pub fn processes(&self) -> Vec<Process> {
        lock(&self.processes).clone()
    }

    /// See [`Options::soak_time`].
    #[must_use]
    pub fn soak_time(&self) -> Duration {
        self.options.soak_time
    }

    /// Where clients connect.
    #[must_use]
    pub fn bootstrap(&self) -> Bootstrap {
        lock(&self.bootstrap).clone()
    }

    /// Uses these credentials for admin calls and new clients, and stops the readers that
    /// [`Self::follow`] started with the previous ones.
    ///
    /// # Errors
    /// If a reader had failed.
    pub async fn log_in(&self, credentials: Credentials) -> Result<()> {
        self.admin.log_in(credentials.clone())?;
        lock(&self.bootstrap).credentials = credentials;
        self.stop_following().await
    }

    /// Runs `kuorum` against the cluster, and returns what it prints.
    ///
    /// # Errors
    /// If it fails.
    pub fn kuorum(&self, arguments: &[&str]) -> Result<String> {
        self.kuorum_exits(0, arguments)
    }

    /// The same, for a command that must end with this exit code.
    ///
    /// # Errors
    /// If it ends with another.
    pub fn kuorum_exits(&self, code: i32, arguments: &[&str]) -> Result<String> {
        let bootstrap = self.bootstrap();
        let mut command = Command::new(LocalCluster::built_binaries()?.join("kuorum"));
        command
            .args(arguments)
            .env("KUORUM_ADMIN", self.admin.controllers().join(","))
            .env("KUORUM_BOOTSTRAP", &bootstrap.servers)
            .env_remove("KUORUM_COMMAND_CONFIG");
        if let Some(file) = bootstrap.credentials.file() {
            command.env("KUORUM_COMMAND_CONFIG", file);
        }
        let output = output_of(command)?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(code),
            "kuorum {}: {}: {error}",
            arguments.join(" "),
            output.status
        );
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// Tells the next step of the story.
    pub fn step(&self, text: impl Into<String>) {
        self.history.note(Event::Step { text: text.into() });
    }

    /// Makes a topic with min.insync.replicas=2 unless told otherwise, and watches it: its
    /// partitions, a reader and a client that asks for its end.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        self.quiet_topic(name, partitions, replicas, configs)
            .await?;
        let watching = watch::partitions(self.admin.clone(), name, self.history.clone());
        lock(&self.watching).push(watching);
        self.follow(name, partitions)
    }

    /// Starts a reader of a topic, and a client that keeps requesting its end offsets.
    ///
    /// # Errors
    /// If a client cannot be created.
    pub fn follow(&self, name: &str, partitions: i32) -> Result<()> {
        let history = || self.history.clone();
        let reader = workload::follow(self.bootstrap(), "live", name, partitions, history())?;
        let asker = workload::ask_latest(self.bootstrap(), name, partitions, history())?;
        lock(&self.following).extend([reader, asker]);
        Ok(())
    }

    /// Makes a topic for accounts, between which transactions move money, and has them audited.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn accounts(&self, name: &str, partitions: i32) -> Result<()> {
        let in_sync = [("min.insync.replicas", "2")];
        self.quiet_topic(name, partitions, 3, &in_sync).await?;
        self.mark_transactional(name);
        let auditor = workload::audit(self.bootstrap(), name, partitions, self.history.clone())?;
        lock(&self.following).push(auditor);
        Ok(())
    }

    /// Registers an existing topic, so that its replicas are compared at the end of the run. The
    /// caller must read the topic's records itself. The topic may grow to `partitions` partitions.
    pub fn compare_replicas(&self, name: &str, partitions: i32) {
        lock(&self.topics).push((name.to_owned(), partitions));
        self.mark_transactional(name);
    }

    /// Leaves a topic out of the final read of [`Self::finish`], which would also return the records
    /// of aborted transactions.
    pub fn mark_transactional(&self, name: &str) {
        lock(&self.accounts).push(name.to_owned());
    }

    /// Makes a topic that nobody watches.
    ///
    /// # Errors
    /// When it is refused.
    pub async fn quiet_topic(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let topic = CreateTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(replicas),
            configs: configs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
            dry_run: false,
        };
        self.admin.create(&topic).await?;
        lock(&self.topics).push((name.to_owned(), partitions));
        Ok(())
    }

    /// Creates a topic with one partition on brokers 1, 2 and 3, and waits until broker 1 leads it.
    /// No reader or watcher is started for the topic.
    ///
    /// # Errors
    /// If the topic is refused, or broker 1 does not become its leader.
    pub async fn topic_led_by_broker_1(&self, name: &str, configs: &[(&str, &str)]) -> Result<()> {
        self.topic_on(name, &[1, 2, 3], configs).await
    }

    /// The same on the brokers `replicas`, of which the first leads.
    ///
    /// # Errors
    /// If the topic is refused, or the first replica does not become its leader.
    pub async fn topic_on(
        &self,
        name: &str,
        replicas: &[i32],
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let brokers = Brokers::new(self.bootstrap());
        brokers.create_on(name, replicas, configs).await?;
        lock(&self.topics).push((name.to_owned(), 1));
        self.partition_until(name, "the first replica leads a full ISR", |partition| {
            partition.leader.as_ref() == replicas.first() && partition.isr.len() == replicas.len()
        })
        .await
        .map(drop)
    }

    /// The offset at which the transfer `id` was last acknowledged in `topic`.
    ///
    /// # Errors
    /// If it was not acknowledged.
    pub fn offset_of(&self, topic: &str, id: u64) -> Result<u64> {
        let entries = self.history.entries();
        let found = entries.iter().rev().find_map(|entry| match &entry.event {
            Event::Wrote {
                topic: written_topic,
                id: written_id,
                outcome: Outcome::Acked,
                offset,
                ..
            } if **written_topic == *topic && *written_id == id => *offset,
            _ => None,
        });
        let offset = found.with_context(|| format!("{id} was not acknowledged in {topic}"))?;
        Ok(offset.try_into()?)
    }

    /// Begins to write.
    #[must_use]
    pub fn write(&self, stream: Stream) -> Writing {
        workload::write(self.bootstrap(), stream, &self.history)
    }

    /// Whether a broker's disk says that partition 0 of a topic is committed up to here.
    ///
    /// # Errors
    /// When the checkpoint cannot be read.
    pub fn has_checkpointed(&self, broker: i32, topic: &str, offset: i64) -> Result<bool> {
        let home = self.faults.homes(Process::Broker(broker)).remove(0);
        let file = home.join("data").join("replication-offset-checkpoint");
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            text => text.with_context(|| file.display().to_string())?,
        };
        let line = format!("{topic} 0 {offset}");
        Ok(text.lines().any(|one| one == line))
    }

    /// A client that will wait at this broker for the answer to its one request.
    ///
    /// # Errors
    /// When it cannot connect.
    pub async fn wait_at(&self, broker: i32, stream: Stream) -> Result<Waiting> {
        let address = self.client_address(broker).await?;
        let credentials = self.bootstrap().credentials;
        Waiting::at(&address, &credentials, stream, self.history.clone()).await
    }

    async fn client_address(&self, broker: i32) -> Result<String> {
        let brokers = self.admin.brokers().await?;
        let mut listeners = brokers
            .iter()
            .filter(|one| one.id == broker)
            .flat_map(|one| &one.listeners);
        let client = listeners
            .find(|listener| listener.name == "CLIENT")
            .with_context(|| format!("where clients find broker {broker}"))?;
        Ok(format!("{}:{}", client.host, client.port))
    }

    /// From here on records of this partition may be lost, acknowledged or not: an unclean election
    /// is coming.
    pub fn may_lose(&self, topic: &str, partition: i32, from: i64, until: i64) {
        lock(&self.allowed).push(Loss {
            topic: topic.into(),
            partition,
            offsets: from..until,
        });
    }

    /// This stream's producer is not idempotent: it may write a record twice.
    pub fn may_repeat(&self, stream: &str) {
        lock(&self.repeating).push(stream.into());
    }

    /// Waits until `more` further records are acknowledged.
    ///
    /// # Errors
    /// When they are not in time.
    pub async fn flow(&self, writing: &Writing, more: u64) -> Result<()> {
        let enough = writing.progress.acknowledged() + more;
        self.until("writes are acknowledged", async || {
            Ok(writing.progress.acknowledged() >= enough)
        })
        .await
    }

    /// Waits for a condition.
    ///
    /// # Errors
    /// When it does not hold in time.
    pub async fn until(
        &self,
        what: &str,
        condition: impl AsyncFnMut() -> Result<bool>,
    ) -> Result<()> {
        self.admin.wait_until(SETTLE, what, condition).await
    }

    /// Waits until a partition is like this.
    ///
    /// # Errors
    /// When it is not in time; the error says how it is.
    pub async fn partition_until(
        &self,
        topic: &str,
        what: &str,
        condition: impl Fn(&Partition) -> bool,
    ) -> Result<Partition> {
        let mut last = None;
        let waited = self
            .until(what, async || {
                let found = self.admin.partition(topic, 0).await?;
                let holds = condition(&found);
                last = Some(found);
                Ok(holds)
            })
            .await;
        waited.with_context(|| format!("{topic}-0 is {last:?}"))?;
        last.context("a partition was seen")
    }

    /// Who leads partition 0.
    ///
    /// # Errors
    /// When nobody does.
    pub async fn leader(&self, topic: &str) -> Result<i32> {
        self.partition_until(topic, "somebody leads", |one| one.leader.is_some())
            .await?
            .leader
            .context("it has a leader")
    }

    /// Waits until another broker than `not` leads partition 0.
    ///
    /// # Errors
    /// When that does not come about.
    pub async fn another_leader(&self, topic: &str, not: i32) -> Result<i32> {
        let found = self
            .partition_until(topic, "another broker leads", |one| {
                one.leader.is_some_and(|leader| leader != not)
            })
            .await?;
        found.leader.context("it has a leader")
    }

    /// Waits until every broker is active and every replica of every topic in sync.
    ///
    /// # Errors
    /// When that does not come about.
    pub async fn whole(&self) -> Result<()> {
        let topics = lock(&self.topics).clone();
        let is_broker = |process: &Process| matches!(process, Process::Broker(_));
        let expected = self.processes().into_iter().filter(is_broker).count();
        self.until("everything is in sync again", async || {
            let brokers = self.admin.brokers().await?;
            let active = brokers
                .iter()
                .filter(|broker| broker.state == BrokerState::Active)
                .count();
            let mut synced = active == expected;
            for (topic, _) in &topics {
                let partitions = self.admin.partitions(topic).await?;
                synced &= partitions
                    .iter()
                    .all(|one| one.leader.is_some() && one.isr.len() == one.replicas.len());
            }
            Ok(synced)
        })
        .await
    }

    /// Ends the run: the cluster becomes whole, everything is read, stopped and compared.
    ///
    /// # Errors
    /// When the cluster does not become whole, or cannot be read.
    pub async fn finish(&self) -> Result<()> {
        self.whole().await?;
        self.stop_following().await?;
        let topics = lock(&self.topics).clone();
        let accounts = lock(&self.accounts).clone();
        for (topic, partitions) in topics.iter().filter(|(topic, _)| !accounts.contains(topic)) {
            workload::read_all(self.bootstrap(), FINAL, topic, *partitions, &self.history).await?;
        }
        self.note_digests().await?;
        let watching: Vec<Watching> = lock(&self.watching).drain(..).collect();
        for one in watching {
            one.stop().await?;
        }
        tokio::task::block_in_place(|| self.faults.cluster.down())?;
        for (topic, partitions) in &topics {
            watch::read_replicas(&self.faults.cluster, topic, *partitions, &self.history)?;
        }
        Ok(())
    }

    async fn stop_following(&self) -> Result<()> {
        let following: Vec<Following> = lock(&self.following).drain(..).collect();
        for one in following {
            one.stop().await?;
        }
        Ok(())
    }

    /// Ends what looks and reads on the side, of a story that ended early.
    pub async fn halt(&self) {
        let following: Vec<Following> = lock(&self.following).drain(..).collect();
        for one in following {
            // What it would complain of, the story has already.
            drop(one.stop().await);
        }
        let watching: Vec<Watching> = lock(&self.watching).drain(..).collect();
        for one in watching {
            drop(one.stop().await);
        }
    }

    /// The metadata is at rest once two looks agree; what still differs then differs.
    async fn note_digests(&self) -> Result<()> {
        let start = Instant::now();
        loop {
            let found = watch::digests(&self.admin).await?;
            let same = found.windows(2).all(|pair| match (&pair[0], &pair[1]) {
                (Event::Digest { digest: one, .. }, Event::Digest { digest: other, .. }) => {
                    one == other
                }
                _ => true,
            });
            if same || start.elapsed() > Duration::from_secs(10) {
                for event in found {
                    self.history.note(event);
                }
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The verdict, whether the run came to its end or not.
    #[must_use]
    pub fn judge(&self) -> Ended {
        // A log that cannot be read any more tells nothing.
        drop(watch::read_logs(
            &self.faults.cluster,
            &self.history,
            self.wall,
        ));
        let entries = self.history.entries();
        let allowed = lock(&self.allowed).clone();
        let repeating = lock(&self.repeating).clone();
        let mut verdicts = checkers::check(&Run {
            entries: &entries,
            allowed: &allowed,
            repeating: &repeating,
        });
        // Only the chaos build reports metadata digests. On any other build this check would pass
        // without comparing anything, so drop its verdict.
        if !self.faults.is_chaos_build() {
            verdicts.retain(|verdict| verdict.name != "metadata-digests");
        }
        let count = |wanted| {
            let outcomes = entries.iter().filter_map(|entry| match entry.event {
                Event::Wrote { outcome, .. } => Some(outcome),
                _ => None,
            });
            outcomes.filter(|outcome| *outcome == wanted).count()
        };
        Ended {
            longest_pause: longest_pause(&entries),
            acknowledged: count(Outcome::Acked),
            unknown: count(Outcome::Unknown),
            failed: count(Outcome::Failed),
            verdicts,
            entries,
        }
    }

    /// Keeps the logs of all processes beside a report.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn keep_logs(&self, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(folder)?;
        for process in self.processes() {
            for home in self.faults.cluster.homes(process) {
                let name = home.file_name().context("a home has a name")?;
                let target = folder.join(format!("{}.log", name.to_string_lossy()));
                std::fs::copy(home.join("log"), target)?;
            }
        }
        // Stock clients log beside the nodes' directories.
        for entry in std::fs::read_dir(self.faults.cluster.directory())? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|it| it == "log") {
                std::fs::copy(entry.path(), folder.join(entry.file_name()))?;
            }
        }
        match self.second_site.get() {
            Some(site) => site.keep_logs(&folder.join("second-site")),
            None => Ok(()),
        }
    }

    /// When the history began, in milliseconds since 1970.
    #[must_use]
    pub fn wall(&self) -> f64 {
        self.wall
    }

    /// The longest pause so far between the acknowledgements of one stream.
    #[must_use]
    pub fn longest_pause(&self) -> Duration {
        longest_pause(&self.history.entries())
    }

    /// No write may have ended in an error so far.
    ///
    /// # Errors
    /// When one did.
    pub fn ensure_no_failed_write(&self) -> Result<()> {
        self.ensure_no_failed_write_but("")
    }

    /// The same, but for the stream of this name.
    ///
    /// # Errors
    /// When one did.
    pub fn ensure_no_failed_write_but(&self, hasty: &str) -> Result<()> {
        let mut found = String::new();
        for entry in self.history.entries() {
            if let Event::Wrote {
                stream,
                id,
                error: Some(error),
                ..
            } = entry.event
                && &*stream != hasty
            {
                writeln!(found, "{id}: {error}").expect("writing to memory does not fail");
            }
        }
        let shown: Vec<&str> = found.lines().take(5).collect();
        let count = found.lines().count();
        ensure!(count == 0, "{count} writes failed:\n{}", shown.join("\n"));
        Ok(())
    }
}

/// All six.
#[must_use]
pub fn every_process() -> [Process; 6] {
    [
        Process::Controller(1),
        Process::Controller(2),
        Process::Controller(3),
        Process::Broker(1),
        Process::Broker(2),
        Process::Broker(3),
    ]
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
