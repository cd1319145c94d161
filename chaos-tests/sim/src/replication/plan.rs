//! What a seed decides before the first event: the cluster's shape, its settings and the fault
//! rates.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::random::Random;
use kuorum_metadata::mirror::SwitchKind;
use kuorum_protocol::BrokerId;
use kuorum_replication::Durability;

/// The parameters of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub brokers: usize,
    /// The topics have their own settings, but identical replica assignments.
    pub topics: Vec<Topic>,
    pub replication_factor: usize,
    pub durability: Durability,
    pub segment_bytes: u64,
    /// `log.journal.bytes`, if the brokers have journals.
    pub journal_bytes: Option<u64>,
    /// Whether followers use streamed replication. If not, they use only ordinary fetches, as they
    /// do when the leader runs an older release.
    pub streams: bool,
    pub replica_lag_time_max: Duration,
    pub session_timeout: Duration,
    /// `leader.election.replica.wait.ms`.
    pub replica_wait: Duration,
    /// The number of producers per partition. Every other producer is idempotent, starting with the
    /// first. The third producer uses `acks=1`, and is not idempotent in runs with the balancer.
    pub producers: usize,
    /// The percentage of acknowledgements after which a producer takes a long pause.
    pub rests: usize,
    /// The producers' `delivery.timeout.ms`.
    pub delivery_timeout: Duration,
    /// The length of the fault phase.
    pub rough: Duration,
    pub faults: Faults,
    pub network: Network,
    /// `balancer.mode` and `balancer.replace.after.ms`, if the balancer runs.
    pub balancer: Option<(&'static str, u64)>,
    /// Set if the topic is a mirror.
    pub mirror: Option<MirrorPlan>,
    /// Set if the brokers are in racks.
    pub sites: Option<Sites>,
}

/// The racks of a run.
#[derive(Clone, Copy, Debug)]
pub struct Sites {
    /// One letter for each broker, which is the name of its rack.
    pub racks: &'static str,
    /// `min.insync.racks`.
    pub min_racks: usize,
}

impl Sites {
    /// Whether `min.insync.racks` cannot be met if any rack is missing.
    pub(super) fn needs_all_racks(self) -> bool {
        BTreeSet::from_iter(self.racks.chars()).len() == self.min_racks
    }
}

/// What a mirror's source does, and how the mirror ends.
#[derive(Clone, Copy, Debug)]
pub struct MirrorPlan {
    pub own_retention: bool,
    /// Whether the operator resumes and recopies partitions, and fails back.
    pub rejoins: bool,
    /// `delete.retention.ms`, if the topic is compacted.
    pub delete_retention: Option<Duration>,
    pub deletions: bool,
    pub unclean_elections: bool,
    pub recreation: bool,
    /// Whether the controller detects a recreated source topic. Otherwise the leaders must.
    pub controller_sees_recreation: bool,
    pub outages: bool,
    pub switch: SwitchKind,
    /// The time from the start of the faults to the switch. If they end sooner, it follows healing.
    pub switch_after: Duration,
}

/// One topic of a run.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: usize,
    pub min_isr: usize,
    /// `unclean.leader.election.enable` when it is created.
    pub unclean: bool,
}

/// The topic that never allows unclean elections.
pub(super) const TRANSFERS: &str = "bank-transfers";
/// The second topic of some mirrors, with one partition. It is promoted while the first follows.
pub(super) const RECEIPTS: &str = "receipts";
/// The topic that may allow unclean elections.
pub(super) const TELEMETRY: &str = "telemetry-logs";

/// The relative frequency of each kind of fault. A weight of 0 disables it.
#[derive(Clone, Copy, Debug)]
pub struct Faults {
    /// The average time between faults.
    pub every: Duration,
    pub kill: usize,
    pub power_cut: usize,
    pub power_cut_everywhere: usize,
    pub pause: usize,
    pub cut_link: usize,
    pub disk: usize,
    pub wipe: usize,
    pub controller: usize,
    pub preferred_election: usize,
    pub delete_records: usize,
    pub slow_feed: usize,
    /// SIGTERM.
    pub shut_down: usize,
    /// A wall clock jumps; the monotonic one does not.
    pub clock: usize,
    /// `unclean.leader.election.enable` of `telemetry-logs` changes.
    pub policy: usize,
    /// A broker is drained or undrained.
    pub drain: usize,
    /// An operator requests an unclean election for `telemetry-logs`.
    pub unclean_election: usize,
    /// A reassignment is started or cancelled.
    pub reassign: usize,
    /// A broker's decommission begins or is cancelled.
    pub decommission: usize,
    /// A closed segment gets a flipped bit, is cut short or is deleted.
    pub damage: usize,
    /// A site is separated from the others, destroyed or given up.
    pub site: usize,
}

/// The network's behaviour. Only `distance` also applies outside the fault phase.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    /// Lost messages per thousand.
    pub lost: usize,
    /// Duplicated messages per thousand.
    pub twice: usize,
    /// Delayed messages per thousand.
    pub late: usize,
    /// The maximum delay.
    pub latest: Duration,
    /// An extra one-way delay for every message between two brokers.
    pub distance: Duration,
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 0x6b75_6f72_756d);
        let brokers = pick(random, &[3, 3, 3, 4, 5]);
        let replication_factor = pick(random, &[3, 3, 3, 2]).min(brokers);
        let min_isr = match replication_factor {
            2 => pick(random, &[1, 2]),
            _ => pick(random, &[2, 2, 2, 1]),
        };
        let mut topics = vec![Topic {
            name: TRANSFERS,
            partitions: pick(random, &[1, 1, 2, 3]),
            min_isr,
            unclean: false,
        }];
        let telemetry = random.below(5) < 2;
        if telemetry {
            topics.push(Topic {
                name: TELEMETRY,
                partitions: pick(random, &[1, 2]),
                min_isr: pick(random, &[1, 1, 2]),
                unclean: pick(random, &[true, true, false]),
            });
        }
        let durability = pick(
            random,
            &[
                Durability::Flushed,
                Durability::Flushed,
                Durability::PageCache,
            ],
        );
        let flushed = durability == Durability::Flushed;
        // With `min.insync.replicas=1`, a power cut may lose records that were only in the leader's
        // page cache.
        let survives_a_cut = flushed || min_isr > 1;
        let calm_network = pick(random, &[true, false, false]);
        // Swarm testing: each run omits many kinds of fault, so the rest are explored more deeply.
        let mut maybe = |weight: usize| if random.below(2) == 0 { weight } else { 0 };
        let faults = Faults {
            every: Duration::from_millis(900),
            kill: maybe(4),
            power_cut: if survives_a_cut { maybe(4) } else { 0 },
            power_cut_everywhere: if flushed { maybe(1) } else { 0 },
            pause: maybe(4),
            cut_link: maybe(4),
            disk: if flushed { maybe(1) } else { 0 },
            wipe: if topics.iter().all(|topic| topic.min_isr > 1) {
                maybe(2)
            } else {
                0
            },
            controller: maybe(1),
            preferred_election: maybe(3),
            delete_records: maybe(2),
            slow_feed: maybe(3),
            shut_down: maybe(3),
            clock: maybe(1),
            drain: maybe(2),
            policy: if telemetry { maybe(2) } else { 0 },
            unclean_election: if telemetry { maybe(2) } else { 0 },
            reassign: 0,
            decommission: 0,
            damage: 0,
            site: 0,
        };
        let faults = Faults {
            every: pick(
                random,
                &[
                    faults.every,
                    Duration::from_millis(400),
                    Duration::from_secs(2),
                ],
            ),
            ..faults
        };
        let distance = Duration::from_millis(match seed % 11 {
            0 => 30,
            1 | 2 => 10,
            _ => 0,
        });
        let network = if calm_network {
            Network {
                lost: 0,
                twice: 0,
                late: 2,
                latest: Duration::from_millis(100),
                distance,
            }
        } else {
            Network {
                lost: pick(random, &[0, 5, 20, 60]),
                twice: pick(random, &[0, 10, 50]),
                late: pick(random, &[5, 30, 100]),
                latest: Duration::from_millis(pick(random, &[50, 400, 2_500])),
                distance,
            }
        };
        let mut plan = Self {
            seed,
            brokers,
            topics,
            replication_factor,
            durability,
            segment_bytes: pick(random, &[1 << 11, 1 << 13, 1 << 20]),
            journal_bytes: match seed % 5 {
                2 => Some(32 << 10),
                3 => Some(512 << 10),
                _ => None,
            },
            streams: seed % 7 < 5,
            replica_lag_time_max: Duration::from_millis(pick(random, &[600, 1_500, 3_000])),
            session_timeout: Duration::from_millis(pick(random, &[900, 1_800])),
            replica_wait: Duration::from_millis(500),
            producers: pick(random, &[1, 2, 3]),
            rests: pick(random, &[0, 0, 5, 20]),
            delivery_timeout: Duration::from_secs(12),
            rough: Duration::from_secs(pick(random, &[8, 15, 25])),
            faults,
            network,
            balancer: None,
            mirror: None,
            sites: None,
        };
        if random.below(2) == 0 {
            plan.faults.reassign = 4;
            // A reassignment needs a spare broker.
            plan.brokers = plan.brokers.max(plan.replication_factor + 1);
        }
        plan
    }

    /// The plan of a seed with spare brokers, and a balancer whose delay is shorter than many
    /// outages.
    #[must_use]
    pub fn with_balancer(seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 0x6261_6c61_6e63);
        let mut plan = Self::from_seed(seed);
        plan.brokers = pick(random, &[4, 4, 5, 7]);
        plan.topics[0].partitions = 3;
        plan.faults.kill = 4;
        plan.faults.drain = pick(random, &[0, 2]);
        plan.faults.decommission = pick(random, &[0, 2]);
        plan.balancer = Some((
            pick(random, &["heal", "balance"]),
            pick(random, &[300, 800]),
        ));
        plan
    }

    /// The plan of a seed with two or three sites. Only the destruction of a site loses disks.
    #[must_use]
    pub fn with_sites(seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 0x73_6974_6573);
        let mut plan = Self::from_seed(seed);
        let (racks, min_racks, replication_factor, min_isr) = pick(
            random,
            &[
                ("aabb", 2, 4, 2),
                ("aabb", 2, 4, 2),
                ("aaabbb", 2, 4, 2),
                ("aabb", 2, 3, 2),
                ("aabb", 2, 2, 1),
                ("aaab", 2, 2, 1),
                ("abc", 2, 3, 2),
                ("aabbcc", 2, 3, 2),
                ("aabbcc", 3, 3, 2),
            ],
        );
        plan.sites = Some(Sites { racks, min_racks });
        (plan.brokers, plan.replication_factor) = (racks.len(), replication_factor);
        plan.topics = vec![Topic {
            name: TRANSFERS,
            partitions: pick(random, &[1, 2, 3]),
            min_isr,
            unclean: false,
        }];
        plan.durability = Durability::Flushed;
        plan.network.distance = Duration::from_millis(pick(random, &[0, 10]));
        plan.balancer = pick(random, &[None, Some(("heal", 300)), Some(("balance", 800))]);
        plan.faults = Faults {
            site: pick(random, &[4, 12]),
            disk: 0,
            wipe: 0,
            policy: 0,
            unclean_election: 0,
            ..plan.faults
        };
        plan
    }

    /// Returns a broker's rack, if the run has racks.
    pub(super) fn rack_of(&self, broker: BrokerId) -> Option<String> {
        let letter = self.sites?.racks.chars().nth(broker.0 as usize - 1)?;
        Some(letter.to_string())
    }

    /// The plan of a seed with damaged segments, and without the faults that may take away the last
    /// sound copy of a record.
    #[must_use]
    pub fn with_damage(seed: u64) -> Self {
        let mut plan = Self::from_seed(seed);
        plan.topics = vec![Topic {
            name: TRANSFERS,
            partitions: 1,
            min_isr: 2,
            unclean: false,
        }];
        (plan.brokers, plan.replication_factor) = (3, 3);
        plan.durability = Durability::Flushed;
        plan.segment_bytes = 1 << 10;
        plan.rough = Duration::from_secs(10);
        plan.faults = Faults {
            every: Duration::from_millis(200),
            damage: 40,
            wipe: 0,
            reassign: 0,
            policy: 0,
            unclean_election: 0,
            ..plan.faults
        };
        if seed.is_multiple_of(3) {
            // Turn off the faults that cut the power, so that bits can also be flipped above the
            // checkpoint. After a power cut, recovery would mistake such damage for a torn write.
            (plan.faults.power_cut, plan.faults.power_cut_everywhere) = (0, 0);
            plan.faults.disk = 0;
        }
        plan
    }

    /// The plan of a seed with one or two mirrored topics, and short but frequent faults.
    #[must_use]
    pub fn with_mirror(seed: u64) -> Self {
        let random = &mut Random::new(seed ^ 0x6d69_7272_6f72);
        let mut plan = Self::from_seed(seed);
        plan.topics = vec![Topic {
            name: TRANSFERS,
            partitions: pick(random, &[1, 2]),
            min_isr: 2,
            unclean: false,
        }];
        plan.brokers = if plan.faults.reassign > 0 { 4 } else { 3 };
        plan.replication_factor = 3;
        plan.durability = Durability::Flushed;
        plan.producers = 1;
        // A local producer must keep the id that it shares with one of the source's.
        plan.delivery_timeout = Duration::from_secs(120);
        plan.rough = Duration::from_secs(4);
        plan.faults = Faults {
            every: Duration::from_millis(pick(random, &[300, 600, 1_500])),
            kill: 4,
            preferred_election: 3,
            disk: 0,
            delete_records: 0,
            // A mirror measures its lag by the wall clock.
            clock: 0,
            policy: 0,
            unclean_election: 0,
            ..plan.faults
        };
        plan.mirror = Some(MirrorPlan {
            own_retention: random.below(4) == 0,
            rejoins: plan.seed.is_multiple_of(2),
            delete_retention: pick(random, &[None, Some(300), Some(3_600_000)])
                .map(Duration::from_millis),
            deletions: random.below(3) == 0,
            unclean_elections: random.below(3) == 0,
            recreation: random.below(6) == 0,
            controller_sees_recreation: random.below(2) == 0,
            outages: random.below(2) == 0,
            switch: pick(random, &[SwitchKind::Promotion, SwitchKind::Failover]),
            switch_after: Duration::from_millis(1_000 + random.below(5_000) as u64),
        });
        if seed.is_multiple_of(3) && plan.mirror.is_some_and(|it| !it.recreation) {
            plan.topics[0].partitions = 1;
            plan.topics.push(Topic {
                name: RECEIPTS,
                ..plan.topics[0]
            });
        }
        plan
    }

    /// The plan for a scripted run: three brokers, with no random faults or background writes.
    #[must_use]
    pub fn calm(seed: u64, topics: &[Topic]) -> Self {
        Self {
            seed,
            brokers: 3,
            topics: topics.to_vec(),
            replication_factor: 3,
            durability: Durability::Flushed,
            segment_bytes: 1 << 13,
            journal_bytes: None,
            streams: seed % 7 < 5,
            replica_lag_time_max: Duration::from_secs(30),
            session_timeout: Duration::from_secs(9),
            replica_wait: Duration::from_millis(500),
            producers: 1,
            rests: 0,
            delivery_timeout: Duration::from_secs(120),
            rough: Duration::ZERO,
            faults: Faults {
                every: Duration::from_secs(1),
                kill: 0,
                power_cut: 0,
                power_cut_everywhere: 0,
                pause: 0,
                cut_link: 0,
                disk: 0,
                wipe: 0,
                controller: 0,
                preferred_election: 0,
                delete_records: 0,
                slow_feed: 0,
                shut_down: 0,
                clock: 0,
                drain: 0,
                policy: 0,
                unclean_election: 0,
                reassign: 0,
                decommission: 0,
                damage: 0,
                site: 0,
            },
            network: Network {
                lost: 0,
                twice: 0,
                late: 0,
                latest: Duration::from_millis(1),
                distance: Duration::ZERO,
            },
            balancer: None,
            mirror: None,
            sites: None,
        }
    }

    /// The topic of every partition, in the order the partitions are numbered in.
    pub(super) fn topic_of_partitions(&self) -> impl Iterator<Item = (Topic, i32)> {
        self.topics
            .iter()
            .flat_map(|topic| (0..topic.partitions as i32).map(move |index| (*topic, index)))
    }

    /// The topic of one partition.
    pub(super) fn topic_of(&self, partition: usize) -> Topic {
        self.topic_of_partitions()
            .nth(partition)
            .map(|(topic, _)| topic)
            .expect("partitions are numbered through the plan's topics")
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} brokers, {:?}, rf {}, {:?}, lag {:?}, session {:?}, {:?} of {:?}, {:?}",
            self.brokers,
            self.topics,
            self.replication_factor,
            self.durability,
            self.replica_lag_time_max,
            self.session_timeout,
            self.rough,
            self.faults,
            self.network
        )?;
        if self.streams {
            write!(f, ", streamed")?;
        }
        if let Some(bytes) = self.journal_bytes {
            write!(f, ", journals of {bytes} bytes")?;
        }
        if let Some(mirror) = self.mirror {
            write!(f, ", {mirror:?}")?;
        }
        if let Some(sites) = self.sites {
            write!(f, ", {sites:?}")?;
        }
        match self.balancer {
            Some((mode, delay)) => write!(f, ", balancer in mode {mode} after {delay} ms"),
            None => Ok(()),
        }
    }
}

/// One of `choices`.
pub(super) fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len())]
}
