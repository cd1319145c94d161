//! The balancer, on a cluster whose moves finish when the test says so.
//!
//! [`Cluster::round`] checks the invariants on every plan, so each test checks them too.

mod racks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::command::{
    Command, CommandReply, FeatureUpdate, NewTopic, Reassign, ReassignPartition, UpdateFeatures,
};
use kuorum_metadata::record::{ConfigResource, LeaderRecoveryState};
use kuorum_metadata::rpc::{AlterPartition, AlterPartitionRequest, RegisterRequest};
use kuorum_metadata::throttle::{self, FOLLOWER_RATE, LEADER_RATE};
use kuorum_metadata::usage::{DiskUsage, Usage, UsageReport};
use kuorum_metadata::{MetadataImage, MetadataRecord, PartitionImage, Refusal};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::balance::{
    self, BalancerGoal, MAX_MOVES, MAX_MOVES_PER_BROKER, Mode, Obstacle, Plan, Settings, Standings,
};
use kuorum_rules::{Random, isr};

use crate::world::{World, home, ids, list};

const MINUTE: u64 = 60_000;
const DELAY: u64 = 15 * MINUTE;
/// The size of every disk.
const DISK: u64 = 10_000;

struct Cluster {
    world: World,
    standings: Standings,
    usage: Usage,
    /// The size of each topic's partitions, if it is not 1.
    sizes: BTreeMap<String, u64>,
    /// The bytes on each broker's disk that are not replicas.
    other_files: BTreeMap<i32, u64>,
    /// Every move that was started, as `topic-index: target`.
    started: Vec<String>,
}

impl Cluster {
    fn new(brokers: i32) -> Self {
        let mut cluster = Self {
            world: World::with_brokers(brokers),
            standings: Standings::default(),
            usage: Usage::default(),
            sizes: BTreeMap::new(),
            other_files: BTreeMap::new(),
            started: Vec::new(),
        };
        cluster.pass(0);
        cluster
    }

    /// A cluster with one broker for each letter, in the rack of that name.
    fn in_racks(racks: &str) -> Self {
        let mut cluster = Self::new(0);
        for (id, rack) in (1..).zip(racks.chars()) {
            cluster.join(id, |request| request.rack = Some(rack.to_string()));
        }
        cluster
    }

    fn join(&mut self, id: i32, change: impl FnOnce(&mut RegisterRequest)) {
        let mut request = self.world.request(id);
        change(&mut request);
        self.world.register(&request).unwrap();
        self.world.beat(id);
        self.pass(0);
    }

    fn set(&mut self, name: &str, value: &str) {
        assert!(
            self.world
                .set(ConfigResource::ClusterDefault, name, Some(value))
                .is_ok()
        );
    }

    /// Creates a topic with `count` partitions on each of the space-separated assignments.
    fn topic(&mut self, name: &str, assignments: &str, count: usize, size: u64) {
        let assignments = assignments.split(' ').flat_map(|it| vec![ids(it); count]);
        let (error, _) = self.world.create(&NewTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(assignments).collect(),
            configs: Vec::new(),
        });
        assert_eq!(error, ErrorCode::None);
        self.sizes.insert(name.to_owned(), size);
    }

    /// Creates a topic that the controller places.
    fn placed_topic(&mut self, name: &str, num_partitions: i32, replication_factor: i16) {
        let (error, _) = self.world.create(&NewTopic {
            name: name.to_owned(),
            num_partitions,
            replication_factor,
            assignments: Vec::new(),
            configs: Vec::new(),
        });
        assert_eq!(error, ErrorCode::None);
    }

    fn pass(&mut self, millis: u64) {
        for millis in [0, millis] {
            self.world.pass(millis);
            let World {
                image, soft, now, ..
            } = &self.world;
            self.standings.observe(image, soft, now.monotonic);
        }
    }

    fn lose(&mut self, broker: i32) {
        self.world.fence(broker);
        self.pass(DELAY);
    }

    fn drain(&mut self, broker: i32) {
        self.world.command(&Command::DrainBroker {
            broker_id: BrokerId(broker),
            draining: true,
        });
    }

    fn reassign(&mut self, topic: &str, replicas: &str) -> ErrorCode {
        let reply = self.world.command(&Command::Reassign(Reassign {
            partitions: vec![ReassignPartition {
                topic: topic.to_owned(),
                partition: 0,
                replicas: (replicas != "cancel").then(|| ids(replicas)),
            }],
            ..Reassign::default()
        }));
        let CommandReply::Reassign(results) = reply else {
            panic!("the reply to another command");
        };
        results[0].outcome.code()
    }

    fn decommission(&mut self, broker: i32) -> Result<(), Refusal> {
        self.measure();
        let decision = balance::decommission(
            &self.world.image,
            &self.standings,
            &self.usage,
            BrokerId(broker),
        )?;
        self.world.commit(decision);
        Ok(())
    }

    fn size(&self, topic: &str) -> u64 {
        self.sizes.get(topic).copied().unwrap_or(1)
    }

    /// The bytes on a broker's disk, counting the replicas that `counts` selects.
    fn used(&self, broker: BrokerId, counts: impl Fn(&PartitionImage) -> bool) -> u64 {
        let partitions = self
            .world
            .image
            .partitions()
            .filter(|(_, _, it)| counts(it));
        let replicas: u64 = partitions.map(|(topic, _, _)| self.size(&topic.name)).sum();
        replicas + self.other_files.get(&broker.0).copied().unwrap_or(0)
    }

    fn percent_full(&self, broker: i32) -> u64 {
        let id = BrokerId(broker);
        (self.used(id, |it| it.target_replicas().contains(&id)) * 100).div_ceil(DISK)
    }

    /// The unfenced brokers report. Replicas that are not in sync have copied nothing.
    fn measure(&mut self) {
        self.pass(0);
        let (image, mut usage) = (&self.world.image, Usage::default());
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            let mut report = UsageReport::default();
            for (topic, index, partition) in image.partitions() {
                if partition.isr.contains(&broker.id) {
                    report
                        .replicas
                        .entry(topic.id)
                        .or_default()
                        .push((index, self.size(&topic.name)));
                }
            }
            let empty = DiskUsage {
                used_bytes: 0,
                available_bytes: DISK,
            };
            report.disk = Some(empty.plus(self.used(broker.id, |it| it.isr.contains(&broker.id))));
            usage.add(image, broker.id, report);
        }
        self.standings
            .measure(image, &usage, self.world.now.monotonic);
        self.usage = usage;
    }

    fn plan(&self) -> Plan {
        let image = &self.world.image;
        balance::plan(image, &self.standings, &self.usage, Settings::of(image))
    }

    /// Plans with fresh sizes and starts the moves.
    fn round(&mut self) -> Plan {
        self.measure();
        self.stale_round()
    }

    fn stale_round(&mut self) -> Plan {
        self.pass(0);
        let (before, plan) = (self.world.image.clone(), self.plan());
        let decision = balance::start(&before, &self.world.soft, &before, &plan, self.world.now);
        assert!(
            !decision
                .records
                .iter()
                .any(|it| matches!(it, MetadataRecord::Config { .. }))
        );
        assert_eq!(self.world.commit(decision), plan.moves.len());
        for one in &plan.moves {
            let topic = before.topic_by_id(one.topic_id).unwrap();
            let old = topic.partition(one.partition).unwrap();
            self.started.push(format!(
                "{}-{}: {}",
                topic.name,
                one.partition,
                list(&one.replicas)
            ));
            assert_eq!(one.replicas.len(), old.replication_factor());
            assert!(old.leader.is_some());
            let is_healing = matches!(one.goal, BalancerGoal::Heal | BalancerGoal::Decommission);
            for added in one.replicas.iter().filter(|id| !old.replicas.contains(id)) {
                let broker = before.broker(*added).unwrap();
                assert!(broker.is_active() && !broker.draining && !broker.decommissioning);
                assert!(
                    self.percent_full(added.0) <= if is_healing { 90 } else { 75 },
                    "{one:?}"
                );
            }
            if matches!(one.goal, BalancerGoal::Rack | BalancerGoal::Replicas) {
                assert!(
                    self.racks(&one.replicas) >= self.racks(&old.replicas),
                    "{one:?}"
                );
            }
        }
        self.check_limits();
        plan
    }

    fn check_limits(&self) {
        let image = &self.world.image;
        let (mut total, mut busy) = (0, BTreeMap::<BrokerId, usize>::new());
        for (topic_id, index, _) in image.balancer_moves() {
            let partition = image.partition(topic_id, index).unwrap();
            let mut copiers = partition.adding_replicas.clone();
            copiers.retain(|id| !partition.isr.contains(id));
            if !copiers.is_empty() {
                total += 1;
                for broker in copiers.into_iter().chain(partition.leader) {
                    *busy.entry(broker).or_default() += 1;
                }
            }
        }
        assert!(total <= MAX_MOVES, "{total}");
        assert!(
            busy.values().all(|moves| *moves <= MAX_MOVES_PER_BROKER),
            "{busy:?}"
        );
    }

    fn racks(&self, replicas: &[BrokerId]) -> usize {
        let racks = replicas
            .iter()
            .map(|id| &self.world.image.broker(*id).unwrap().rack);
        racks.collect::<BTreeSet<_>>().len()
    }

    /// Every replica that can do so joins its ISR, which completes the moves.
    fn catch_up(&mut self) {
        let image = self.world.image.clone();
        for (topic, index, partition) in image.partitions() {
            let can_join = |id: &&BrokerId| {
                image.is_active(**id)
                    && image.log_state(partition, **id) != kuorum_metadata::LogState::Unreadable
            };
            let members = partition.replicas.iter().filter(can_join);
            let new_isr: Vec<_> = members.map(|id| (*id, self.world.epoch(id.0))).collect();
            let Some(leader) = partition
                .leader
                .filter(|_| new_isr.len() > partition.isr.len())
            else {
                continue;
            };
            let request = AlterPartitionRequest {
                broker_id: leader,
                broker_epoch: self.world.epoch(leader.0),
                partitions: vec![AlterPartition {
                    topic_id: topic.id,
                    partition: index,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    new_isr,
                    leader_recovery_state: LeaderRecoveryState::Recovered,
                    high_watermark: None,
                }],
            };
            let decision = isr::alter_partition(
                &self.world.image,
                &mut self.world.soft,
                &request,
                self.world.now,
            )
            .unwrap();
            let error = ErrorCode::from(self.world.commit(decision).partitions[0].error);
            assert!(
                matches!(error, ErrorCode::None | ErrorCode::NewLeaderElected),
                "{error:?}"
            );
        }
    }

    /// Plans and finishes moves until a plan has none, and returns that plan.
    fn settle(&mut self) -> Plan {
        for _ in 0..200 {
            self.catch_up();
            let plan = self.round();
            if plan.moves.is_empty() {
                return plan;
            }
        }
        panic!("planning does not end: {:?}", self.started);
    }

    fn target(&self, topic: &str) -> String {
        list(&self.world.partition(topic, 0).target_replicas())
    }

    fn counts(&self) -> Vec<usize> {
        let image = &self.world.image;
        image
            .brokers()
            .map(|broker| image.load(broker.id).replicas)
            .collect()
    }
}

fn blockers(plan: &Plan) -> String {
    let blockers = plan.blockers.iter().map(|blocker| match blocker.broker {
        Some(broker) => format!("{} {broker}", blocker.obstacle.code()),
        None => blocker.obstacle.code().to_owned(),
    });
    blockers.collect::<Vec<_>>().join(", ")
}

fn spread(counts: &[usize]) -> usize {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

/// There are seven brokers, and the topic `a` is on 1, 2 and 3. Each row changes the cluster, and
/// gives the target that `a` then gets and the blockers.
#[test]
fn rows() {
    type Row = (&'static str, fn(&mut Cluster), &'static str, &'static str);
    let rows: &[Row] = &[
        ("nothing is wrong", |_| {}, "1,2,3", ""),
        ("a broker is lost", |it| it.lose(2), "1,4,3", ""),
        (
            "it may still return",
            |it| {
                it.world.fence(2);
                it.pass(DELAY - 1);
            },
            "1,2,3",
            "WAITING 2",
        ),
        (
            "it returned in between",
            |it| {
                for _ in 0..2 {
                    it.world.beat(2);
                    it.pass(0);
                    it.world.fence(2);
                    it.pass(DELAY - 1);
                }
            },
            "1,2,3",
            "WAITING 2",
        ),
        (
            "a new active controller waits anew",
            |it| {
                it.lose(2);
                it.world.new_controller(2, &BTreeMap::new());
                it.standings = Standings::default();
                [1, 3, 4, 5, 6, 7]
                    .into_iter()
                    .for_each(|id| _ = it.world.beat(id));
                it.pass(DELAY - 1);
            },
            "1,2,3",
            "WAITING 2",
        ),
        (
            "the balancer is off",
            |it| {
                it.set("balancer.mode", "off");
                it.lose(2);
            },
            "1,2,3",
            "",
        ),
        (
            "a decommission runs although it is off",
            |it| {
                it.set("balancer.mode", "off");
                it.decommission(2).unwrap();
            },
            "1,4,3",
            "",
        ),
        (
            "one move replaces all dead replicas",
            |it| {
                it.lose(2);
                it.lose(3);
            },
            "1,4,5",
            "",
        ),
        (
            "a draining broker is no source",
            |it| {
                it.drain(2);
                it.lose(2);
            },
            "1,2,3",
            "DRAINING 2",
        ),
        (
            "a draining broker is no target",
            |it| {
                it.drain(4);
                it.lose(2);
            },
            "1,5,3",
            "",
        ),
        (
            "all targets are draining",
            |it| {
                (4..=7).for_each(|id| it.drain(id));
                it.lose(2);
            },
            "1,2,3",
            "NO_BROKER 2",
        ),
        (
            "a target that stays below 75 % comes first",
            |it| {
                it.other_files.insert(4, 7_450);
                it.lose(2);
            },
            "1,5,3",
            "",
        ),
        (
            "healing fills a disk up to 90 %",
            |it| {
                it.other_files
                    .extend([(4, 8_901), (5, 8_901), (6, 8_900), (7, 8_901)]);
                it.lose(2);
            },
            "1,6,3",
            "",
        ),
        (
            "and no further",
            |it| {
                it.other_files.extend((4..=7).map(|id| (id, 8_901)));
                it.lose(2);
            },
            "1,2,3",
            "NO_ROOM 2",
        ),
        (
            "an operator's move is left alone",
            |it| {
                assert_eq!(it.reassign("a", "1,2,7"), ErrorCode::None);
                it.lose(2);
            },
            "1,2,7",
            "OPERATOR_MOVE 2",
        ),
        (
            "an operator takes over a move",
            |it| {
                it.lose(2);
                it.round();
                assert_eq!(it.reassign("a", "1,7,3"), ErrorCode::None);
                it.lose(7);
            },
            "1,7,3",
            "OPERATOR_MOVE 7",
        ),
        (
            "a leaderless partition stays",
            |it| {
                it.topic("single", "7", 1, 1);
                it.lose(7);
            },
            "1,2,3",
            "NO_LEADER 7",
        ),
        (
            "three of seven are out",
            |it| {
                it.topic("b", "1,6,7", 1, 1);
                it.lose(2);
                [6, 7].into_iter().for_each(|id| it.world.fence(id));
            },
            "1,2,3",
            "TOO_MANY_BROKERS_OUT",
        ),
        (
            "empty brokers that are out do not count",
            |it| [2, 6, 7].into_iter().for_each(|id| it.lose(id)),
            "1,4,3",
            "",
        ),
        (
            "the wait stands still while too many are out",
            |it| {
                it.topic("b", "1,6,7", 1, 1);
                [2, 6, 7].into_iter().for_each(|id| it.world.fence(id));
                it.pass(2 * DELAY);
                [6, 7].into_iter().for_each(|id| _ = it.world.beat(id));
                it.pass(DELAY - 1);
            },
            "1,2,3",
            "WAITING 2",
        ),
    ];
    for (name, change, target, blocked) in rows {
        let mut cluster = Cluster::new(7);
        cluster.topic("a", "1,2,3", 1, 100);
        change(&mut cluster);
        let plan = cluster.round();
        assert_eq!(
            (cluster.target("a").as_str(), blockers(&plan).as_str()),
            (*target, *blocked),
            "{name}"
        );
    }
}

#[test]
fn a_third_of_the_brokers_is_too_many_unless_one_is_decommissioned() {
    let mut cluster = Cluster::new(3);
    cluster.topic("a", "1,2", 1, 1);
    cluster.lose(2);
    assert_eq!(blockers(&cluster.settle()), "TOO_MANY_BROKERS_OUT");
    cluster.decommission(2).unwrap();
    cluster.settle();
    assert_eq!(cluster.counts(), [1, 0, 1]);
}

#[test]
fn the_replicas_of_a_lost_directory_are_replaced() {
    let mut cluster = Cluster::new(3);
    cluster.join(4, |request| request.directories = vec![home(4), home(40)]);
    cluster.topic("a", "1,4", 1, 1);
    let topic_id = cluster.world.image.topic("a").unwrap().id;
    let epoch = cluster.world.partition("a", 0).partition_epoch.next();
    let mut placed = kuorum_metadata::record::PartitionChange::of(topic_id, 0, epoch, "");
    placed.directories = Some(vec![home(1), home(40)]);
    cluster.world.put(MetadataRecord::PartitionChange(placed));
    cluster.pass(DELAY);
    let mut heartbeat = cluster.world.heartbeat(4);
    heartbeat.offline_directories = vec![home(40)];
    cluster.world.send(&heartbeat).unwrap();
    cluster.pass(DELAY - 1);
    assert_eq!(blockers(&cluster.settle()), "WAITING 4");
    cluster.pass(1);
    cluster.settle();
    assert_eq!(cluster.counts(), [1, 1, 0, 0]);

    cluster.set("balancer.mode", "balance");
    cluster.topic("b", "1 2 3", 4, 1);
    cluster.measure();
    assert!(!cluster.plan().moves.is_empty());
    cluster.usage.degraded.insert(BrokerId(4));
    assert_eq!(
        cluster.plan().moves,
        [],
        "a broker with an offline directory gets no share"
    );
}

#[test]
fn partitions_with_the_fewest_in_sync_heal_first() {
    let mut cluster = Cluster::new(4);
    cluster.topic("a", "1,2,4", 10, 1);
    cluster.topic("b", "1,4", 4, 1);
    cluster.lose(4);
    assert_eq!(cluster.round().queued, 10);
    assert!(
        cluster.started.iter().all(|it| it.starts_with("b-")),
        "{:?}",
        cluster.started
    );
}

#[test]
fn a_move_whose_target_dies_is_planned_again() {
    let mut cluster = Cluster::new(7);
    cluster.topic("a", "1,2,3", 1, 1);
    cluster.lose(3);
    cluster.round();
    cluster.world.fence(4);
    assert_eq!(blockers(&cluster.round()), "REPLICA_OUT 3, WAITING 4");
    cluster.pass(DELAY);
    cluster.round();
    cluster.settle();
    assert_eq!(cluster.started, ["a-0: 1,2,4", "a-0: 1,2,5"]);
    assert_eq!(cluster.world.partition("a", 0).replicas, ids("1,2,5"));
    assert_eq!(cluster.world.image.balancer_moves().count(), 0);
}

#[test]
fn a_move_whose_target_dies_goes_back_to_a_source_that_has_returned() {
    let mut cluster = Cluster::new(7);
    cluster.topic("a", "1,2,7", 1, 1);
    cluster.lose(7);
    cluster.round();
    cluster.world.beat(7);
    cluster.lose(3);
    cluster.settle();
    assert_eq!(cluster.started, ["a-0: 1,2,3", "a-0: 1,2,7"]);
}

#[test]
fn a_dead_brokers_replicas_spread_over_all_the_others() {
    let mut cluster = Cluster::new(20);
    cluster.placed_topic("a", 400, 3);
    cluster.lose(20);
    assert_eq!(cluster.round().moves.len(), MAX_MOVES);
    cluster.settle();
    let counts = cluster.counts();
    assert!(counts[19] == 0 && spread(&counts[..19]) <= 2, "{counts:?}");
    assert_eq!(cluster.started.len(), 60);
}

#[test]
fn a_replacement_is_in_a_rack_that_the_partition_lacks() {
    let mut cluster = Cluster::in_racks("abcabc");
    cluster.topic("a", "1,2,3", 12, 1);
    cluster.lose(3);
    cluster.settle();
    assert_eq!(cluster.counts(), [12, 12, 0, 0, 0, 12]);
}

#[test]
fn the_others_heal_while_one_broker_is_in_maintenance() {
    let mut cluster = Cluster::new(7);
    cluster.topic("a", "1,2,3 1,2,4", 10, 1);
    cluster.drain(3);
    cluster.world.fence(3);
    cluster.lose(2);
    let plan = cluster.settle();
    // Moves that wait for broker 3 have made their new replicas, and keep no others from starting.
    for (_, index, partition) in cluster.world.image.partitions() {
        assert_eq!(partition.isr.len(), if index < 10 { 2 } else { 3 });
    }
    assert_eq!(blockers(&plan), "REPLICA_OUT 2, DRAINING 3");
    cluster.world.beat(3);
    cluster.settle();
    assert_eq!(cluster.counts()[1..3], [0, 10]);
}

#[test]
fn stale_sizes_overfill_nobody() {
    let mut cluster = Cluster::new(4);
    cluster.topic("a", "1,2,3", 12, 500);
    cluster.other_files.insert(4, 5_900);
    cluster.lose(3);
    cluster.measure();
    while !cluster.stale_round().moves.is_empty() {
        cluster.catch_up();
    }
    assert_eq!(
        (cluster.counts(), cluster.percent_full(4)),
        (vec![12, 12, 6, 6], 89)
    );
    assert_eq!(blockers(&cluster.plan()), "NO_ROOM 3");
}

#[test]
fn a_target_keeps_its_replica_limit_and_must_report_its_sizes() {
    let mut cluster = Cluster::new(3);
    cluster.join(4, |request| request.replica_limit = Some(2));
    cluster.topic("a", "1,2,3", 3, 1);
    cluster.lose(3);
    cluster.measure();
    cluster.usage.brokers.remove(&BrokerId(4));
    assert_eq!(blockers(&cluster.stale_round()), "SIZES_UNKNOWN 3");
    assert_eq!(blockers(&cluster.settle()), "NO_ROOM 3");
    assert_eq!(cluster.counts(), [3, 3, 1, 2]);
}

#[test]
fn a_blocker_says_when_writes_outrun_the_throttle() {
    let mut cluster = Cluster::new(4);
    cluster.topic("a", "1,2,3", 1, 1_000);
    cluster.lose(3);
    cluster.round();
    // The new replica copies nothing here, so the partition's size is what it has left to copy.
    for (size, expected) in [
        (1_000, ""),
        (900, ""),
        (800, ""),
        (850, ""),
        (900, "MOVE_STALLED 3"),
        (700, ""),
    ] {
        cluster.pass(MINUTE / 2);
        cluster.sizes.insert("a".to_owned(), size);
        assert_eq!(blockers(&cluster.round()), expected, "at {size}");
    }
    assert!(
        Obstacle::Stalled
            .to_string()
            .contains("raise balancer.throttled.rate")
    );
}

#[test]
fn an_operators_throttle_wins_and_stays() {
    let mut cluster = Cluster::new(4);
    let rates = |cluster: &Cluster| {
        [LEADER_RATE, FOLLOWER_RATE]
            .map(|name| throttle::rate(&cluster.world.image, BrokerId(1), name))
    };
    cluster.topic("a", "1,2,3", 1, 1);
    cluster.set(LEADER_RATE, "7");
    cluster.lose(3);
    assert_eq!(rates(&cluster), [7, i64::MAX]);
    cluster.round();
    assert_eq!(rates(&cluster), [7, 50 << 20]);
    cluster.settle();
    cluster.world.tick();
    assert_eq!(rates(&cluster), [7, i64::MAX]);
}

#[test]
fn a_new_broker_gets_its_share_with_no_needless_move() {
    let mut cluster = Cluster::new(3);
    cluster.placed_topic("a", 24, 3);
    cluster.placed_topic("b", 12, 2);
    for topic in 0..12 {
        cluster.placed_topic(&format!("single-{topic}"), 1, 1);
    }
    cluster.join(4, |_| {});
    cluster.settle();
    assert_eq!(
        cluster.counts(),
        [36, 36, 36, 0],
        "healing alone moves nothing"
    );
    cluster.set("balancer.mode", "balance");
    cluster.settle();
    assert_eq!(cluster.counts(), [27; 4]);
    let image = &cluster.world.image;
    let on_new = |topic| {
        let partitions = image.topic(topic).unwrap().partitions.values();
        partitions
            .filter(|it| it.replicas.contains(&BrokerId(4)))
            .count()
    };
    assert_eq!((on_new("a"), on_new("b")), (18, 6));
    let preferred: Vec<usize> = image
        .brokers()
        .map(|it| image.load(it.id).preferred)
        .collect();
    assert!(spread(&preferred) <= 1, "{preferred:?}");
    let events = cluster
        .world
        .log
        .iter()
        .flat_map(|(_, batch)| &batch.records);
    let copies = events.filter(|it| {
        matches!(it, MetadataRecord::PartitionChange(it) if it.balancer_goal == Some(BalancerGoal::Replicas))
    });
    assert_eq!(copies.count(), 27);

    cluster.started.clear();
    for broker in 1..=4 {
        cluster.world.fence(broker);
        cluster.pass(MINUTE);
        cluster.round();
        cluster.world.beat(broker);
        cluster.round();
        cluster.settle();
    }
    assert_eq!(cluster.started, [""; 0], "a rolling restart moves nothing");
}

#[test]
fn a_disk_over_80_percent_is_brought_down_to_70() {
    for (other_files, expected) in [(7_000, 80), (7_001, 70)] {
        let mut cluster = Cluster::new(3);
        cluster.set("balancer.mode", "balance");
        cluster.topic("a", "1 2 3", 20, 50);
        cluster.other_files.insert(1, other_files - 100);
        cluster.topic("b", "1 2 3", 2, 50);
        cluster.settle();
        assert_eq!(cluster.percent_full(1), expected);
    }
}

#[test]
fn a_full_disk_with_nowhere_to_go_is_a_blocker() {
    let mut cluster = Cluster::new(2);
    cluster.set("balancer.mode", "balance");
    cluster.topic("a", "1 2", 1, 500);
    cluster.other_files.extend([(1, 8_000), (2, 6_600)]);
    assert_eq!(blockers(&cluster.settle()), "DISK_FULL 1");
    assert_eq!(cluster.started, [""; 0]);
}

#[test]
fn nothing_moves_back_and_forth_when_racks_and_disks_disagree() {
    let mut cluster = Cluster::in_racks("abb");
    cluster.set("balancer.mode", "balance");
    cluster.topic("a", "1,2 1,3", 10, 200);
    cluster.other_files.insert(1, 4_100);
    cluster.settle();
    let mut moved_off = BTreeSet::new();
    for started in &cluster.started {
        let (partition, target) = started.split_once(' ').unwrap();
        if target.contains('1') {
            assert!(!moved_off.contains(partition), "{:?}", cluster.started);
        } else {
            moved_off.insert(partition);
        }
    }
    assert_eq!((moved_off.len(), cluster.percent_full(1)), (6, 69));
    // Once there is room again, the partitions return to two racks.
    cluster.other_files.clear();
    cluster.settle();
    let mut partitions = cluster.world.image.partitions();
    assert!(partitions.all(|(_, _, it)| cluster.racks(&it.replicas) == 2));
}

#[test]
fn planning_ends_in_random_clusters() {
    for seed in 0..40 {
        let random = &mut Random::new(seed);
        let brokers = 4 + random.below(5) as i32;
        let racks: String = (0..brokers)
            .map(|_| ['a', 'b', 'c'][random.below(3)])
            .collect();
        let mut cluster = Cluster::in_racks(&racks);
        cluster.set("balancer.mode", "balance");
        for topic in 0..1 + random.below(4) {
            let factor = 1 + random.below(3) as i32;
            let assignment = |_| {
                let first = random.below(3) as i32;
                list(
                    &(0..factor)
                        .map(|it| BrokerId(1 + (first + it) % brokers))
                        .collect::<Vec<_>>(),
                )
            };
            let assignments: Vec<String> = (0..6).map(assignment).collect();
            let (count, size) = (1 + random.below(3), random.below(150) as u64);
            cluster.topic(&format!("t{topic}"), &assignments.join(" "), count, size);
        }
        for broker in 1..=brokers {
            cluster
                .other_files
                .insert(broker, 1_000 * random.below(8) as u64);
        }
        cluster.round();
        cluster.catch_up();
        match random.below(3) {
            0 => cluster.lose(1),
            1 => drop(cluster.decommission(2)),
            _ => cluster.drain(3),
        }
        assert_eq!(cluster.settle().queued, 0, "seed {seed}");
    }
}

#[test]
fn a_decommissioned_broker_is_emptied_and_gets_nothing_new() {
    let mut cluster = Cluster::new(4);
    cluster.placed_topic("a", 8, 3);
    cluster.drain(4);
    cluster.decommission(4).unwrap();
    cluster.round();
    let image = &cluster.world.image;
    assert!(image.balancer_moves().count() > 0);
    assert_eq!(
        &MetadataImage::from_records(image.offset(), &image.to_records()),
        image
    );
    cluster.settle();
    cluster.world.fence(4);
    cluster.world.pass(MINUTE);
    cluster.join(4, |_| {});
    cluster.placed_topic("b", 6, 1);
    assert_eq!(
        cluster.reassign("b", "4"),
        ErrorCode::InvalidReplicaAssignment
    );
    cluster.pass(DELAY);
    cluster.settle();
    assert_eq!(
        cluster.counts(),
        [10, 10, 10, 0],
        "it stays registered while it runs"
    );
    cluster.lose(4);
    cluster.settle();
    assert_eq!(cluster.counts(), [10, 10, 10]);
}

#[test]
fn a_cancelled_decommission_starts_no_more_moves() {
    let mut cluster = Cluster::new(3);
    cluster.topic("a", "1,2", 10, 1);
    cluster.decommission(2).unwrap();
    cluster.round();
    let cancel = balance::cancel_decommission(&cluster.world.image, BrokerId(2)).unwrap();
    cluster.world.commit(cancel);
    cluster.settle();
    assert_eq!(cluster.counts(), [10, 6, 4]);
}

#[test]
fn a_decommission_with_nowhere_to_go_is_refused() {
    type Row = (fn(&mut Cluster), i32, &'static str);
    let rows: [Row; 6] = [
        (|_| {}, 9, "broker 9 is not registered"),
        (
            |it| it.topic("a", "1,2,3", 7, 1),
            3,
            "a-0, a-1, a-2, a-3, a-4, and 2 more have nowhere to go, because every serving broker",
        ),
        (
            |it| {
                it.topic("a", "1,3", 6, 1_000);
                it.other_files.insert(2, 4_000);
            },
            3,
            "a-5 have nowhere to go, because every broker that could take a replica",
        ),
        (
            |it| {
                it.topic("a", "1,2", 1, 1);
                it.decommission(3).unwrap();
            },
            2,
            "a-0 have nowhere to go",
        ),
        (
            |it| [1, 2].into_iter().for_each(|id| it.drain(id)),
            3,
            "no other broker is serving",
        ),
        (
            |it| {
                it.world.put(MetadataRecord::FeatureLevel {
                    name: "kuorum.version".to_owned(),
                    level: 2,
                })
            },
            3,
            "needs kuorum.version 3",
        ),
    ];
    for (change, broker, expected) in rows {
        let mut cluster = Cluster::new(3);
        change(&mut cluster);
        let refusal = cluster.decommission(broker).unwrap_err();
        assert!(refusal.message.contains(expected), "{}", refusal.message);
    }
}

#[test]
fn a_plan_is_dropped_where_the_image_has_changed() {
    let mut cluster = Cluster::new(5);
    cluster.topic("a", "1,2,3", 2, 1);
    cluster.lose(3);
    cluster.measure();
    let (planned, plan) = (cluster.world.image.clone(), cluster.plan());
    let started = |cluster: &Cluster| {
        let World {
            image, soft, now, ..
        } = &cluster.world;
        balance::start(image, soft, &planned, &plan, *now).response
    };
    assert_eq!(started(&cluster), 2);
    cluster.reassign("a", "1,2,5");
    assert_eq!(started(&cluster), 1);
    cluster.world.beat(3);
    assert_eq!(started(&cluster), 0);
}

#[test]
fn new_clusters_heal_and_upgraded_ones_do_not() {
    assert_eq!(
        Settings::of(&World::new().image),
        Settings {
            mode: Mode::Heal,
            replace_after: Duration::from_millis(DELAY)
        }
    );
    for (chosen, expected) in [(None, Mode::Off), (Some("balance"), Mode::Balance)] {
        let mut world = World::new();
        let feature = "kuorum.version".to_owned();
        world.put(MetadataRecord::FeatureLevel {
            name: feature.clone(),
            level: 2,
        });
        world.set(ConfigResource::ClusterDefault, "balancer.mode", chosen);
        assert_eq!(Settings::of(&world.image).mode, Mode::Off);
        world.command(&Command::UpdateFeatures(UpdateFeatures {
            updates: vec![FeatureUpdate {
                feature,
                level: 3,
                downgrade: false,
            }],
            validate_only: false,
        }));
        assert_eq!(world.image.feature("kuorum.version"), 3);
        assert_eq!(Settings::of(&world.image).mode, expected);
    }
}
