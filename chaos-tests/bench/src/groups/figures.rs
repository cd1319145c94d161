//! The individual measurements of consumer groups.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::measure::{Table, percentile};
use anyhow::{Context, Result, bail};
use kuorum_chaos_tests::admin::Admin;
use kuorum_chaos_tests::brokers::{self, Brokers};
use kuorum_chaos_tests::chaos::watch::{self, LogLine};
use kuorum_chaos_tests::cluster::{ClusterOptions, LocalCluster, Process};
use kuorum_chaos_tests::member_wire;
use kuorum_checks::history::Membership;
use kuorum_checks::member::Subscription;
use kuorum_coordinator::{Committer, Outcome, partition_of};
use kuorum_protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use kuorum_protocol::record::Codec;
use kuorum_protocol::record::writer::BatchBuilder;
use kuorum_protocol::{ErrorCode, Timestamp};
use kuorum_transport::Connection;
use serde_json::json;
use tokio::task::{JoinSet, block_in_place};

use super::crowd::{Crowd, GroupProtocol};

/// Kafka's defaults: how long an empty group waits for more members, and how often members of
/// KIP-848 are heard of.
const FIRST_DELAY: Duration = Duration::from_secs(3);
const HEARTBEAT: Duration = Duration::from_secs(5);
const SETTINGS: &str = "log.format=json group.initial.rebalance.delay.ms=3000";

const OFFSETS: &str = "__consumer_offsets";
/// What the groups read.
pub const TOPIC: &str = "bench-groups";
pub const MEMBERS: usize = 100;
const SETTLE: Duration = Duration::from_secs(60);

const PRODUCE: i16 = 9;
const COMMITTING: usize = 500;
const COMMITS_FOR: Duration = Duration::from_secs(10);
const ROUNDS: usize = 3_000;
const COORDINATED: usize = 1_000;
const RESTARTED_UNDER: usize = 50;
const LOADED: usize = 1_000_000;
/// So many partitions a consumer commits at once.
const AT_ONCE: usize = 10;

/// A group that reads the first partitions of [`TOPIC`], with the Java client's times.
pub fn group(name: &str, partitions: usize) -> Subscription {
    Subscription {
        group: name.into(),
        topic: TOPIC.into(),
        partitions: partitions as i32,
        session_timeout: Duration::from_secs(45),
        rebalance_timeout: Duration::from_secs(60),
        heartbeat_interval: Duration::from_secs(3),
        commit_interval: Duration::from_millis(100),
    }
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// The cluster of this run.
pub struct Bench {
    pub cluster: LocalCluster,
    admin: Admin,
    pub brokers: Arc<Brokers>,
}

impl Bench {
    pub async fn begin(place: &ClusterOptions) -> Result<Self> {
        let cluster = place.cluster(".cluster-groups", 27_092)?.for_test();
        cluster.clean()?;
        cluster.up(format!("{SETTINGS} {}", place.set).trim())?;
        let brokers = Arc::new(Brokers::new(&cluster.bootstrap()?));
        brokers.create(TOPIC, MEMBERS as i32).await?;
        let admin = Admin::new(cluster.admin()?)?;
        // Its topic is made when the first group asks.
        brokers.coordinator("the first").await?;
        admin.wait_until_whole(OFFSETS, SETTLE).await?;
        Ok(Self {
            cluster,
            admin,
            brokers,
        })
    }

    /// The first port of the cluster, and a folder beside its own.
    pub fn place(&self) -> Result<(u16, PathBuf)> {
        let bootstrap = self.cluster.bootstrap()?;
        let first = bootstrap.split(',').next();
        let port = first.and_then(|one| one.split(':').nth(1));
        let port = port.context("a broker has a port")?.parse()?;
        Ok((port, self.cluster.directory().with_extension("peer")))
    }

    /// A hundred members join one group at once.
    pub async fn join(&self, table: &mut Table) -> Result<()> {
        for (speaks, name, delay, why) in [
            (
                GroupProtocol::Classic,
                "classic",
                // Members that come during the first delay make it begin once more.
                2 * FIRST_DELAY,
                "twice group.initial.rebalance.delay.ms",
            ),
            (
                GroupProtocol::Consumer,
                "KIP-848",
                // At one heartbeat a member is told to give partitions back, at the next another
                // one gets them.
                2 * HEARTBEAT,
                "two heartbeats",
            ),
        ] {
            let began = Instant::now();
            let groups = [group(&format!("join-{name}"), MEMBERS)];
            let mut crowd = Crowd::join(&self.brokers, speaks, groups, MEMBERS);
            let took = crowd.settled().await? - began;
            crowd.leave().await?;
            table.row(
                &format!("100 members join one group at once, {name}"),
                &seconds(took),
                &format!("at most 3 s beyond the {} s of {why}", delay.as_secs()),
                took <= delay + Duration::from_secs(3),
            );
        }
        Ok(())
    }

    /// Commits a second, and how long one takes beside a produce.
    pub async fn commits(&self, table: &mut Table) -> Result<()> {
        let names = (0..COMMITTING).map(|number| format!("commits-{number}"));
        let done = Arc::new(AtomicU64::new(0));
        let mut tasks = committers(&self.brokers, names, 1, usize::MAX, &done);
        tokio::time::sleep(COMMITS_FOR / 5).await;
        let (before, began) = (done.load(Ordering::Relaxed), Instant::now());
        tokio::time::sleep(COMMITS_FOR).await;
        let commits = done.load(Ordering::Relaxed) - before;
        let rate = commits as f64 / began.elapsed().as_secs_f64();
        tasks.abort_all();
        while let Some(ended) = tasks.join_next().await {
            if let Ok(problem) = ended {
                problem?;
            }
        }
        table.row(
            &format!("offset commits, three replicas, flushed, {COMMITTING} consumers"),
            &format!("{rate:.0} /s"),
            "at least 5,000 /s",
            rate >= 5_000.0,
        );
        let (produce, commit) = self.latencies().await?;
        let ratio = commit / produce;
        table.row(
            "one offset commit, p99",
            &format!("{commit:.2} ms"),
            &format!("{ratio:.1} × a produce's with acks=all, {produce:.2} ms; at most 3 ×"),
            ratio <= 3.0,
        );
        Ok(())
    }

    /// The 99th percentiles of a produce and of a commit, in milliseconds, both in turn and with
    /// the same broker.
    async fn latencies(&self) -> Result<(f64, f64)> {
        const LOG: &str = "bench-produce";
        let flushed = [("acks.durability", "flushed"), ("min.insync.replicas", "2")];
        self.admin.create_topic(LOG, 1, &flushed).await?;
        let leader = self.brokers.led(LOG, 1).await?.remove(0);
        let mut found = None;
        for number in 0..100 {
            let name = format!("latency-{number}");
            if self.brokers.coordinator(&name).await?.1 == leader {
                found = Some(name);
                break;
            }
        }
        let name = found.context("the leader coordinates no group")?;
        let link = Connection::connect(&leader, Some("latency"), brokers::soon()).await?;
        let (mut produces, mut commits) = (Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            let request = produce_of(LOG);
            let began = Instant::now();
            let answer = link.call(PRODUCE, &request, brokers::soon()).await?;
            produces.push(began.elapsed());
            let mut partitions = answer
                .responses
                .iter()
                .flat_map(|one| &one.partition_responses);
            if let Some(refused) = partitions.find(|one| one.error_code != 0) {
                bail!("a record was refused: {refused:?}");
            }
            let offsets = [(0, round as i64)];
            let request = member_wire::commit_of(&name, TOPIC, &nobody(), &offsets);
            let began = Instant::now();
            taken(&member_wire::commit(&link, &request, brokers::TIMEOUT).await?)?;
            commits.push(began.elapsed());
        }
        let p99 = |times: &[Duration]| percentile(times, 99).as_secs_f64() * 1e3;
        Ok((p99(&produces), p99(&commits)))
    }

    /// Groups of which a broker coordinates each, and which partitions of the internal topic they
    /// may belong to.
    async fn names(&self, kind: &str, count: usize, broker: i32) -> Result<Vec<String>> {
        let partitions = self.admin.partitions(OFFSETS).await?;
        let total = i32::try_from(partitions.len())?;
        let led: HashSet<i32> = partitions
            .iter()
            .filter(|partition| partition.leader == Some(broker))
            .map(|partition| partition.partition)
            .collect();
        if led.is_empty() {
            bail!("broker {broker} coordinates nothing");
        }
        let names = (0..).map(|number| format!("{kind}-{number}"));
        let names = names.filter(|name| led.contains(&partition_of(name, total)));
        Ok(names.take(count).collect())
    }

    /// The broker that coordinates a thousand groups is killed.
    pub async fn failover(&self, table: &mut Table) -> Result<()> {
        const VICTIM: i32 = 1;
        let names = self.names("failover", COORDINATED, VICTIM).await?;
        let groups = names.iter().map(|name| group(name, 1));
        let mut crowd = Crowd::join(&self.brokers, GroupProtocol::Classic, groups, 1);
        crowd.settled().await?;
        let killed = Instant::now();
        block_in_place(|| self.cluster.kill(Process::Broker(VICTIM)))?;
        // Each group has something to commit from now on, and asks until it is taken.
        crowd.written(1);
        let mut first = None;
        let mut committed = HashSet::new();
        let all = loop {
            let seen = crowd.next().await.with_context(|| {
                format!("{} of {COORDINATED} groups have committed", committed.len())
            })?;
            if matches!(seen.what, Membership::Committed { .. }) {
                first.get_or_insert(seen.at - killed);
                committed.insert(seen.group);
            }
            if committed.len() == COORDINATED {
                break seen.at - killed;
            }
        };
        let first = first.context("somebody was the first")?;
        table.row(
            "SIGKILL of the coordinator of 1,000 groups to the next commit",
            &seconds(first),
            "at most 2 s",
            first <= Duration::from_secs(2),
        );
        table.row(
            "… until all of them have committed",
            &seconds(all),
            "",
            true,
        );
        block_in_place(|| self.cluster.start(Process::Broker(VICTIM)))?;
        crowd.leave().await?;
        self.whole().await
    }

    async fn whole(&self) -> Result<()> {
        self.admin.wait_until_whole(OFFSETS, SETTLE).await?;
        self.admin.elect_preferred().await
    }

    /// All brokers are restarted, one after the other, under groups that read.
    pub async fn restart(&self, table: &mut Table) -> Result<()> {
        const EACH: usize = 3;
        let names = (0..RESTARTED_UNDER).map(|number| format!("restart-{number}"));
        let groups = names.clone().map(|name| group(&name, 6));
        let mut crowd = Crowd::join(&self.brokers, GroupProtocol::Classic, groups, EACH);
        crowd.settled().await?;
        crowd.so_far();
        let since = watch::wall_clock();
        let mut log_end = 0;
        for id in 1..=3 {
            for step in [LocalCluster::stop, LocalCluster::start] {
                log_end += 1;
                crowd.written(log_end);
                block_in_place(|| step(&self.cluster, Process::Broker(id)))?;
            }
            self.admin.wait_until_whole(OFFSETS, SETTLE).await?;
        }
        // Once more all commit, so that whoever was to join again has done so.
        crowd.written(log_end + 1);
        let mut generations: HashMap<Arc<str>, HashSet<i32>> = HashMap::new();
        let mut committed = HashSet::new();
        while committed.len() < RESTARTED_UNDER * 6 {
            let seen = crowd.next().await?;
            match seen.what {
                Membership::Owns { generation, .. } => {
                    generations
                        .entry(seen.group)
                        .or_default()
                        .insert(generation);
                }
                Membership::Committed {
                    partition, offset, ..
                } if offset > log_end => {
                    committed.insert((seen.group, partition));
                }
                _ => {}
            }
        }
        let moves = self.moves(since)?;
        let total = i32::try_from(self.admin.partitions(OFFSETS).await?.len())?;
        let (mut rebalanced, mut moved, mut is_held) = (0, 0, true);
        for name in names {
            let rebalances = generations.get(&*name).map_or(0, HashSet::len);
            let moves = moves.get(&partition_of(&name, total)).map_or(0, Vec::len);
            rebalanced += rebalances;
            moved += moves;
            is_held &= rebalances <= 2 * moves;
        }
        table.row(
            &format!("all brokers restarted under {RESTARTED_UNDER} groups: rebalances"),
            &rebalanced.to_string(),
            &format!("at most 2 for each of the {moved} times that a group's coordinator moved"),
            is_held,
        );
        crowd.leave().await?;
        // Wait until the cluster has recovered from the restarts. Otherwise coordinators would move
        // back to their preferred brokers during the next measurement.
        self.whole().await
    }

    /// Who began to coordinate, by partition of the internal topic, as the brokers' logs have it.
    fn moves(&self, since: f64) -> Result<BTreeMap<i32, Vec<LogLine>>> {
        let mut moves: BTreeMap<i32, Vec<LogLine>> = BTreeMap::new();
        for id in 1..=3 {
            for home in self.cluster.homes(Process::Broker(id)) {
                for line in watch::log_lines(&home)? {
                    let is_move = line.message == "coordinates consumer groups";
                    if let Some(partition) = line.number("partition")
                        && is_move
                        && line.at >= since
                    {
                        moves.entry(partition as i32).or_default().push(line);
                    }
                }
            }
        }
        Ok(moves)
    }

    /// A new coordinator reads a million commits of one partition.
    pub async fn load(&self, table: &mut Table) -> Result<()> {
        const VICTIM: i32 = 2;
        // What is not in the last segment would be compacted meanwhile.
        let settings = json!({ "set": { "segment.bytes": (1 << 30).to_string() } });
        let path = format!("/topics/{OFFSETS}/configs");
        self.admin.patch(&path, &settings).await?;
        let total = i32::try_from(self.admin.partitions(OFFSETS).await?.len())?;
        let mut names = self
            .names("load", COMMITTING * total as usize, VICTIM)
            .await?;
        let partition = partition_of(&names[0], total);
        names.retain(|name| partition_of(name, total) == partition);
        names.truncate(COMMITTING);
        let done = Arc::new(AtomicU64::new(0));
        let each = LOADED / AT_ONCE / names.len() + 1;
        let mut tasks = committers(&self.brokers, names, AT_ONCE, each, &done);
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        let since = watch::wall_clock();
        block_in_place(|| self.cluster.kill(Process::Broker(VICTIM)))?;
        let mut took = None;
        let loaded = self
            .admin
            .wait_until(SETTLE, "the groups are loaded", async || {
                let moves = self.moves(since)?;
                let line = moves.get(&partition).and_then(|lines| lines.last());
                took = line.and_then(|line| duration(line.text("took")?));
                Ok(took.is_some())
            });
        loaded.await?;
        let took = took.context("the log says how long it took")?;
        let commits = done.load(Ordering::Relaxed) * AT_ONCE as u64;
        table.row(
            &format!("a new coordinator reads {commits} commits"),
            &seconds(took),
            "at most 3 s",
            took <= Duration::from_secs(3),
        );
        block_in_place(|| self.cluster.start(Process::Broker(VICTIM)))?;
        self.whole().await
    }
}

/// Somebody who is in no group.
fn nobody() -> Committer {
    Committer {
        generation: -1,
        ..Committer::default()
    }
}

fn taken(outcome: &Outcome) -> Result<()> {
    match outcome {
        Ok(_) => Ok(()),
        Err(error) => bail!("a commit was refused: {}", error.name()),
    }
}

/// One consumer for each group commits so many partitions at once, again as soon as that is taken,
/// and so often. `done` counts.
fn committers(
    brokers: &Arc<Brokers>,
    groups: impl IntoIterator<Item = String>,
    partitions: usize,
    often: usize,
    done: &Arc<AtomicU64>,
) -> JoinSet<Result<()>> {
    let mut tasks = JoinSet::new();
    for name in groups {
        let (brokers, done) = (Arc::clone(brokers), Arc::clone(done));
        tasks.spawn(async move {
            let (_, link) = brokers.reach(&name, &name).await?;
            for offset in 0..often {
                let offsets: Vec<_> = (0..partitions as i32)
                    .map(|partition| (partition, offset as i64))
                    .collect();
                let request = member_wire::commit_of(&name, TOPIC, &nobody(), &offsets);
                loop {
                    match member_wire::commit(&link, &request, brokers::TIMEOUT).await? {
                        // The shard may be loading still.
                        Err(ErrorCode::CoordinatorLoadInProgress) => {}
                        outcome => break taken(&outcome)?,
                    }
                }
                done.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
    }
    tasks
}

/// One record of a hundred bytes.
fn produce_of(topic: &str) -> ProduceRequest {
    let now = Timestamp(watch::wall_clock() as i64);
    let batch = BatchBuilder::new(Codec::None).push(now, None, Some(&[b'x'; 100]), &[]);
    ProduceRequest {
        acks: -1,
        timeout_ms: 10_000,
        topic_data: vec![TopicProduceData {
            name: topic.to_owned(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch.build()),
            }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    }
}

/// `1.5s`, `20.1ms` or `300µs`, as logs have a duration.
fn duration(text: &str) -> Option<Duration> {
    let units = [("ms", 1e-3), ("µs", 1e-6), ("ns", 1e-9), ("s", 1.0)];
    let (number, unit) = units
        .iter()
        .find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
    Some(Duration::from_secs_f64(number.parse::<f64>().ok()? * unit))
}
