//! The replication world: brokers' partitions and the controllers' decisions under faults.
//!
//! A run has four phases. The cluster starts, suffers faults under load, heals and must converge,
//! and is then probed and compared record by record.

mod balancer;
mod broker;
mod clients;
mod controller;
mod damage;
mod faults;
mod mirror;
mod network;
mod overload;
mod plan;
mod probes;
mod records;
pub mod scripted;
mod sites;
mod view;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::random::Random;
use kuorum_metadata::record::{MetadataRecord, RecordBatch};
use kuorum_metadata::rpc::{AlterPartition, AlterPartitionRequest};
use kuorum_metadata::{LogState, MetadataImage, PartitionImage};
use kuorum_partition::Truncation;
use kuorum_protocol::{BrokerId, LeaderEpoch, Now, Offset, PartitionIndex, TopicId};
use kuorum_replication::{Durability, Mutation, Ticket};
use kuorum_storage::SimDir;
use kuorum_storage::journal::Commit;

use self::broker::Node;
use self::clients::Clients;
use self::controller::Controller;
use self::mirror::{Mirror, MirrorEvent};
use self::network::{Envelope, Message, Network, Peer};
use self::plan::TELEMETRY;
pub use self::plan::{MirrorPlan, Plan, Sites, Topic};
use self::view::state_of;
use super::queue::Queue;
use super::runner::{self, Options, Outcome};
use crate::checkers::{
    Checkers, Event, Ledger, NOT_SEEN, PartitionNumber, ReplicaState, converged,
};
use kuorum_checks::seeds::Digest;

/// How long the cluster may take to start, or to converge after healing.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(40);
/// How many of the last events a trace keeps.
const TRACE_LENGTH: usize = 400;

kuorum_checks::tally! {
    events: "events",
    messages: "messages",
    acked: "acknowledged",
    read: "read",
    elections: "elections",
    isr_changes: "ISR changes",
    truncations: "truncations",
    frames: "journal frames",
    streamed: "streamed frames",
    faults: "faults",
    restarts: "restarts",
    leaves: "controlled shutdowns",
    unclean_elections: "unclean elections",
    given_up: "visible records lost to them",
    told: "consumers told of truncation",
    deposed: "batches of deposed controllers",
    moves: "reassignments completed",
    taken_back: "reassignments cancelled",
    balanced: "moves of the balancer",
    sites_destroyed: "sites destroyed",
    waivers: "racks waived",
    repairs: "ranges repaired",
    set_aside: "truncations salvaged",
    mirrored: "batches mirrored",
    gaps: "gaps",
    reread: "fetches to compare with the source",
    offsets: "group offsets copied",
    topics_promoted: "topics promoted alone",
    groups_promoted: "groups promoted",
    stopped: "partitions stopped",
    promoted: "promoted",
    failed_over: "failed over",
    aborted: "transactions aborted by failovers",
}

/// Runs one seed to its end or to its first violation.
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome<Tally> {
    run_plan(&Plan::from_seed(seed), options)
}

/// Like [`run`], on more brokers and with the balancer.
#[must_use]
pub fn run_with_balancer(seed: u64, options: Options) -> Outcome<Tally> {
    run_plan(&Plan::with_balancer(seed), options)
}

/// Like [`run`], in several sites and with `min.insync.racks`.
#[must_use]
pub fn run_with_sites(seed: u64, options: Options) -> Outcome<Tally> {
    run_plan(&Plan::with_sites(seed), options)
}

/// Like [`run`], with segment files that are damaged and repaired.
#[must_use]
pub fn run_with_damage(seed: u64, options: Options) -> Outcome<Tally> {
    run_plan(&Plan::with_damage(seed), options)
}

/// Like [`run`], with a topic that mirrors another cluster until it is promoted or failed over.
#[must_use]
pub fn run_with_mirror(seed: u64, options: Options) -> Outcome<Tally> {
    run_plan(&Plan::with_mirror(seed), options)
}

fn run_plan(plan: &Plan, options: Options) -> Outcome<Tally> {
    // Other rules are disabled without the journal, so that a change to it does not alter which
    // seeds detect them.
    let may_journal = matches!(options.without, None | Some(Mutation::JournalNotReplayed));
    let plan = Plan {
        journal_bytes: plan.journal_bytes.filter(|_| may_journal),
        ..plan.clone()
    };
    let trace = Trace::default();
    let play = || World::new(plan.clone(), options, Trace::clone(&trace)).play();
    let outcome = runner::run(plan.seed, options, play);
    Outcome {
        plan: plan.to_string(),
        trace: trace.take().into(),
        ..outcome
    }
}

/// A scheduled event.
#[derive(Debug)]
enum WorldEvent {
    Deliver(Envelope),
    /// A broker checks whether its followers need to fetch.
    FetchPoll {
        broker: BrokerId,
        run: u64,
    },
    FetchTimeout {
        broker: BrokerId,
        run: u64,
        partition: PartitionNumber,
        request: u64,
        ticket: Ticket,
    },
    FlushDone {
        broker: BrokerId,
        run: u64,
        partition: PartitionNumber,
    },
    CommitDue {
        broker: BrokerId,
        run: u64,
    },
    CommitDone {
        broker: BrokerId,
        run: u64,
        commit: Commit<SimDir>,
    },
    AlterTimeout {
        broker: BrokerId,
        run: u64,
        partition: PartitionNumber,
        number: u64,
    },
    Tick {
        broker: BrokerId,
        run: u64,
    },
    Register {
        broker: BrokerId,
        run: u64,
    },
    Heartbeat {
        broker: BrokerId,
        run: u64,
    },
    Feed {
        broker: BrokerId,
        run: u64,
    },
    Checkpoint {
        broker: BrokerId,
        run: u64,
    },
    DiskDied {
        broker: BrokerId,
        run: u64,
    },
    Restart {
        broker: BrokerId,
        run: u64,
    },
    ConnectionLost {
        broker: BrokerId,
        run: u64,
    },
    ControllerTick,
    ControllerBack,
    /// A deposed controller learns that it is no longer active.
    FormerLearns,
    Produce {
        client: usize,
    },
    ProduceTimeout {
        client: usize,
        attempt: u64,
    },
    Consume {
        client: usize,
    },
    Fault,
    Mend {
        from: Peer,
        to: Peer,
    },
    /// A fault hits a reassignment in progress.
    HurtMove {
        partition: PartitionNumber,
    },
    /// An operator gives up the rack of this broker.
    GiveUp {
        member: BrokerId,
    },
    Mirror(Box<MirrorEvent>),
}

/// The state of one run.
#[derive(Debug)]
struct World {
    plan: Plan,
    queue: Queue<WorldEvent>,
    random: Random,
    network: Network,
    controller: Controller,
    nodes: BTreeMap<BrokerId, Node>,
    clients: Clients,
    mirror: Option<Mirror>,
    /// The partitions of all topics, by number; empty until they are created.
    partitions: Vec<(TopicId, PartitionIndex)>,
    ledgers: Vec<Ledger>,
    /// The offset below which DeleteRecords removed each partition's records.
    deleted: Vec<Offset>,
    checkers: Checkers,
    tally: Tally,
    /// Whether faults still happen.
    rough: bool,
    /// Whether an operator requested the current decision.
    by_hand: bool,
    /// Every truncation so far.
    cut_off: Vec<(PartitionNumber, BrokerId, Truncation)>,
    digest: Digest,
    options: Options,
    trace: Trace,
}

/// The last events, kept outside of the world so that they outlive a panic in it.
type Trace = Rc<RefCell<VecDeque<String>>>;

impl World {
    /// The world of a plan, before the first event.
    fn new(plan: Plan, options: Options, trace: Trace) -> Self {
        let queue = Queue::new();
        let controller = Controller::new(&plan, queue.now());
        let mut random = Random::new(plan.seed);
        let nodes = (1..=plan.brokers as i32)
            .map(|id| (BrokerId(id), Node::new(BrokerId(id), &mut random)))
            .collect();
        Self {
            queue,
            network: Network::new(plan.network),
            controller,
            nodes,
            clients: Clients::new(&plan),
            mirror: None,
            partitions: Vec::new(),
            ledgers: Vec::new(),
            deleted: Vec::new(),
            checkers: Checkers::default(),
            tally: Tally::default(),
            rough: false,
            by_hand: false,
            cut_off: Vec::new(),
            digest: Digest::new(0),
            options,
            trace,
            random,
            plan,
        }
    }

    /// Runs all phases, and stops at the first violation.
    fn play(mut self) -> Outcome<Tally> {
        let acts: &[fn(&mut Self)] = match self.plan.mirror {
            None if self.plan.sites.is_some() => &[
                Self::announce_sites,
                Self::come_up,
                Self::be_hurt,
                Self::heal,
                Self::probe_separation,
                Self::await_consumers,
                Self::look_at_rest,
            ],
            None => &[Self::come_up, Self::be_hurt, Self::heal, Self::be_probed],
            Some(_) => &[
                Self::come_up,
                Self::be_hurt,
                Self::heal_source,
                Self::heal,
                Self::finish_mirror,
                Self::look_at_rest,
            ],
        };
        for act in acts {
            if self.checkers.found().is_none() {
                act(&mut self);
            }
        }
        self.tally.deposed = self.controller.skipped;
        Outcome {
            tally: self.tally,
            digest: self.digest.value(),
            violation: self.checkers.found().cloned(),
            ..Outcome::default()
        }
    }

    /// Phase one: brokers register, topics are created and replication begins.
    fn come_up(&mut self) {
        let brokers: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for broker in brokers {
            self.start_process(broker);
        }
        self.plan_in(Duration::from_millis(10), WorldEvent::ControllerTick);
        let up = self.run_until(CONVERGENCE_TIMEOUT, |world| {
            let image = world.controller.image();
            world.nodes.keys().all(|id| image.is_active(*id))
        });
        if !up {
            return self.not_healed("the brokers did not come up".to_owned());
        }
        let now = self.now();
        let created = match self.plan.mirror {
            Some(mirror) => self.create_mirror(mirror),
            None => self
                .controller
                .create_topics(&self.plan, &mut self.random, now),
        };
        if !created {
            return self.not_healed("a topic was refused".to_owned());
        }
        let image = self.controller.image();
        self.partitions = self
            .plan
            .topic_of_partitions()
            .filter_map(|(topic, index)| Some((image.topic(topic.name)?.id, index)))
            .collect();
        self.ledgers = self.partitions.iter().map(|_| Ledger::default()).collect();
        self.deleted = self.partitions.iter().map(|_| Offset::ZERO).collect();
        if self.mirror.is_none() {
            self.start_clients();
        }
        self.await_convergence("the topic did not come up");
    }

    /// Phase two: load and faults.
    fn be_hurt(&mut self) {
        self.rough = true;
        match self.mirror {
            Some(_) => self.start_mirror(),
            None => self.resume_producers(),
        }
        self.network.set_rough(true);
        self.plan_fault();
        self.run_for(self.plan.rough);
    }

    /// Phase three: all faults are healed, and the cluster must converge.
    fn heal(&mut self) {
        self.rough = false;
        self.network.set_rough(false);
        self.network.mend_all();
        let now = self.now();
        self.controller.former_learns();
        if !self.controller.is_active() {
            self.controller.take_office(now);
            self.look();
        }
        let forgets = self.plan.faults.wipe > 0
            || self.plan.durability == Durability::PageCache && self.plan.faults.power_cut > 0;
        if forgets || self.random.below(2) == 0 {
            // A partition that lost its last in-sync replica needs an unclean election.
            self.set_policy(TELEMETRY, true);
        }
        let brokers: Vec<BrokerId> = self.nodes.keys().copied().collect();
        for broker in brokers {
            self.set_draining(broker, false);
            self.mend_node(broker);
        }
        self.run_for(Duration::from_secs(2));
        self.await_convergence("the cluster did not heal");
    }

    /// Stops the producers, and waits until their requests complete and the replicas converge.
    fn await_convergence(&mut self, otherwise: &str) {
        self.clients.stop_producing();
        let mut last = String::new();
        let mut next_look = Duration::ZERO;
        let together = self.run_until(CONVERGENCE_TIMEOUT, |world| {
            if world.queue.elapsed() < next_look {
                return false;
            }
            next_look = world.queue.elapsed() + Duration::from_millis(50);
            if let Some(waiting) = world.clients.waiting() {
                last = format!("a producer still waits: {waiting}");
                return false;
            }
            if world.controller.has_pending_elections() {
                last = "a preferred election still waits".to_owned();
                return false;
            }
            if let Some(broker) = world.damaged_broker() {
                last = format!("broker {broker} has a damaged log");
                return false;
            }
            match converged(&world.state(false)) {
                Ok(()) => true,
                Err(what) => {
                    last = what;
                    false
                }
            }
        });
        if !together && self.checkers.found().is_none() {
            self.not_healed(format!("{otherwise}: {last}"));
        }
    }

    fn not_healed(&mut self, what: String) {
        self.checkers.event(&Event::NotHealed { what });
    }

    /// Processes events for `span`.
    fn run_for(&mut self, span: Duration) {
        self.run_until(span, |_| false);
    }

    /// Processes events until `done`, a violation or the end of `span`. Returns whether `done`
    /// held.
    fn run_until(&mut self, span: Duration, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let until = self.queue.elapsed() + span;
        loop {
            if self.checkers.found().is_some() {
                return false;
            }
            if done(self) {
                return true;
            }
            let Some(happening) = self.queue.next(until) else {
                return false;
            };
            self.tally.events += 1;
            self.digest_event(&happening);
            self.happen(happening);
            if self.tally.events.is_multiple_of(97) {
                self.look();
            }
        }
    }

    fn happen(&mut self, happening: WorldEvent) {
        if let Some((broker, run)) = process_of(&happening) {
            let node = &self.nodes[&broker];
            if node.run() != run || !node.is_up() {
                return; // that process is gone
            }
            if let Some(pause) = node.pause_left(self.queue.elapsed()) {
                self.queue.plan(pause, happening);
                return;
            }
        }
        match happening {
            WorldEvent::Deliver(envelope) => self.deliver(envelope),
            WorldEvent::FetchPoll { broker, run } => {
                let again = self.between(15_000, 35_000);
                self.plan_in(again, WorldEvent::FetchPoll { broker, run });
                for partition in self.nodes[&broker].hosted() {
                    self.fetch_now(broker, partition);
                    self.copy_now(broker, partition);
                }
            }
            WorldEvent::FetchTimeout {
                broker,
                partition,
                request,
                ticket,
                ..
            } => self.fetch_timed_out(broker, partition, request, &ticket),
            WorldEvent::FlushDone {
                broker, partition, ..
            } => self.flush_done(broker, partition),
            WorldEvent::CommitDue { broker, run } => self.commit_due(broker, run),
            WorldEvent::CommitDone {
                broker,
                run,
                commit,
            } => self.commit_done(broker, run, commit),
            WorldEvent::AlterTimeout {
                broker,
                partition,
                number,
                ..
            } => self.alter_timed_out(broker, partition, number),
            WorldEvent::Tick { broker, run } => {
                self.plan_in(Duration::from_millis(20), WorldEvent::Tick { broker, run });
                for partition in self.nodes[&broker].hosted() {
                    self.with_partition(broker, partition, |it, now, fx| it.tick(now, fx));
                }
                self.watch_holds(broker);
                self.repair(broker);
                self.maintain_journal(broker);
            }
            WorldEvent::Register { broker, run } => self.register(broker, run),
            WorldEvent::Heartbeat { broker, run } => self.heartbeat(broker, run),
            WorldEvent::Feed { broker, run } => self.feed(broker, run),
            WorldEvent::Checkpoint { broker, run } => {
                self.plan_in(
                    Duration::from_millis(500),
                    WorldEvent::Checkpoint { broker, run },
                );
                self.checkpoint(broker);
            }
            WorldEvent::DiskDied { broker, .. } => self.disk_died(broker),
            WorldEvent::Restart { broker, run } => {
                let node = &self.nodes[&broker];
                if node.run() == run && !node.is_up() {
                    self.start_process(broker);
                }
            }
            WorldEvent::ConnectionLost { broker, run } => {
                let now = self.now();
                self.controller.connection_lost(broker, run, now);
            }
            WorldEvent::ControllerTick => {
                self.plan_in(Duration::from_millis(20), WorldEvent::ControllerTick);
                let now = self.now();
                self.decided(|controller, _| controller.former_ticks(now));
                self.look_for_missing(now);
                self.decided(|controller, _| controller.tick(now));
                self.decided(|controller, random| controller.decide_elections(random, now));
                self.run_balancer();
            }
            WorldEvent::FormerLearns => self.controller.former_learns(),
            WorldEvent::ControllerBack => {
                let now = self.now();
                if !self.controller.is_active() {
                    self.note(|| "another controller takes office".to_owned());
                    self.decided(|controller, _| controller.take_office(now));
                }
            }
            WorldEvent::Produce { client } => self.produce(client),
            WorldEvent::ProduceTimeout { client, attempt } => {
                self.produce_timed_out(client, attempt)
            }
            WorldEvent::Consume { client } => self.consume(client),
            WorldEvent::Fault => self.fault(),
            WorldEvent::Mend { from, to } => self.network.mend(from, to),
            WorldEvent::HurtMove { partition } => self.hurt_move(partition),
            WorldEvent::GiveUp { member } if self.rough => self.give_up_site(member),
            WorldEvent::GiveUp { .. } => {}
            WorldEvent::Mirror(event) => self.mirror_event(*event),
        }
    }

    /// Runs `decide` on the controller, and reports the resulting changes to the checkers.
    fn decided<R>(&mut self, decide: impl FnOnce(&mut Controller, &mut Random) -> R) -> R {
        let before = self.controller.image().clone();
        let end = self.controller.end();
        self.controller.expire_successors(self.queue.now());
        let result = decide(&mut self.controller, &mut self.random);
        for broker in self.controller.take_prompts() {
            self.send(
                Peer::Controller,
                Peer::Broker(broker),
                None,
                Message::Prompt,
            );
        }
        if self.controller.end() == end {
            return result;
        }
        for (number, (topic, index)) in self.partitions.clone().into_iter().enumerate() {
            let image = self.controller.image();
            let (Some(old), Some(new)) = (
                before.partition(topic, index).cloned(),
                image.partition(topic, index).cloned(),
            ) else {
                continue;
            };
            // A mirror's recopy counts once its leader has truncated, which a crash can prevent.
            if old.last_unclean_epoch != new.last_unclean_epoch && self.mirror.is_none() {
                self.elected_uncleanly(number, &before, &new);
            }
            if old.leader_epoch != new.leader_epoch {
                self.tally.elections += 1;
                let cause = self.controller.causes(end, topic, index);
                self.note(|| {
                    format!(
                        "decided: partition {number} led by {:?} in epoch {}, ISR {:?} ({cause})",
                        new.leader, new.leader_epoch, new.isr
                    )
                });
                self.watch_replacement(number, &before, (&old, &new), &cause);
            }
            if old.isr != new.isr {
                self.tally.isr_changes += 1;
                for member in &new.isr {
                    self.node(*member).caught_up(number);
                }
                let cause = self.controller.causes(end, topic, index);
                self.note(|| {
                    format!(
                        "decided: partition {number} ISR {:?} -> {:?} ({cause})",
                        old.isr, new.isr
                    )
                });
                // A replica elected from the ELR joins the ISR without AlterPartition. If two
                // sessions expire in one tick, the second broker may be elected just before it is
                // fenced.
                let image = self.controller.image();
                let not_admissible = new
                    .isr
                    .iter()
                    .copied()
                    .filter(|member| !old.isr.contains(member))
                    .filter(|member| !image.is_active(*member) && !before.is_active(*member))
                    .collect();
                self.checkers.event(&Event::IsrChanged {
                    partition: number,
                    from: old.isr.clone(),
                    to: new.isr.clone(),
                    not_admissible,
                    cause,
                });
            }
        }
        self.watch_balancer(before.clone(), end);
        self.watch_moves(before, end);
        self.look();
        result
    }

    /// Tells the checkers of every change of a partition's replicas in the entries from `from` on.
    fn watch_moves(&mut self, mut image: MetadataImage, from: i64) {
        let entries: Vec<(i64, RecordBatch)> = self
            .controller
            .entries(from)
            .map(|(offset, batch)| (offset, batch.clone()))
            .collect();
        let moves = |record: &MetadataRecord| match record {
            MetadataRecord::PartitionChange(change) => change.replicas.is_some(),
            _ => false,
        };
        if !entries
            .iter()
            .any(|(_, batch)| batch.records.iter().any(moves))
        {
            return;
        }
        for (offset, batch) in entries {
            let before = image.clone();
            let _ = image.apply_batch(offset, &batch);
            for number in 0..self.partitions.len() {
                let (topic, index) = self.partitions[number];
                let (Some(old), Some(new)) = (
                    before.partition(topic, index),
                    image.partition(topic, index),
                ) else {
                    continue;
                };
                if old.replicas == new.replicas && old.is_reassigning() == new.is_reassigning() {
                    continue;
                }
                let name = self.plan.topic_of(number).name;
                let cancelled = self
                    .controller
                    .causes(offset, topic, index)
                    .contains("cancelled");
                let event = Event::ReplicasChanged {
                    partition: number,
                    before: Arc::clone(old),
                    after: Arc::clone(new),
                    cancelled,
                    may_lose: image.unclean_election_allowed(name),
                };
                self.note(|| {
                    format!(
                        "decided: partition {number} on {:?} of {:?}, in epoch {}",
                        new.target_replicas(),
                        new.replicas,
                        new.leader_epoch
                    )
                });
                if old.is_reassigning() && !new.is_reassigning() {
                    match cancelled {
                        true => self.tally.taken_back += 1,
                        false => self.tally.moves += 1,
                    }
                }
                self.checkers.event(&event);
            }
        }
    }

    /// Reports an unclean election to the checkers.
    fn elected_uncleanly(
        &mut self,
        number: PartitionNumber,
        before: &MetadataImage,
        new: &PartitionImage,
    ) {
        let (Some(leader), Some(leader_epoch)) = (new.leader, new.last_unclean_epoch) else {
            return;
        };
        let name = self.plan.topic_of(number).name;
        let allowed = self.by_hand
            || before.unclean_election_allowed(name)
            || self.controller.image().unclean_election_allowed(name);
        let keeps = self.held_by(number, leader);
        let end = self.ledgers[number].end();
        // If nothing was committed yet, electing an empty replica loses nothing.
        let passed_over = match self.by_hand || end == Offset(0) {
            true => Vec::new(),
            false => self.passed_over(number, leader, before),
        };
        self.give_up(number, (leader, leader_epoch), keeps, allowed, passed_over);
    }

    /// Tells the checkers that the committed records from `keeps` on are no longer in the log.
    fn give_up(
        &mut self,
        number: PartitionNumber,
        (leader, leader_epoch): (BrokerId, LeaderEpoch),
        keeps: Offset,
        allowed: bool,
        passed_over: Vec<BrokerId>,
    ) {
        let end = self.ledgers[number].end();
        self.note(|| {
            format!("decided: partition {number} is led uncleanly by {leader} in epoch {leader_epoch}, which keeps {keeps} of {end}")
        });
        self.tally.unclean_elections += 1;
        self.tally.given_up += (end.0 - keeps.0) as u64;
        let kept = keeps.max(self.deleted[number]);
        let gives_up = (kept.0..end.0)
            .filter_map(|offset| Some((Offset(offset), self.ledgers[number].get(Offset(offset))?)))
            .filter(|(_, record)| record.value != NOT_SEEN)
            .collect();
        self.ledgers[number].abandon(leader_epoch, keeps);
        self.deleted[number] = self.deleted[number].min(keeps);
        self.checkers.event(&Event::UncleanElection {
            partition: number,
            leader,
            leader_epoch,
            keeps,
            gives_up,
            allowed,
            passed_over,
        });
    }

    /// If `leader` restarted empty and still is, returns the candidates that have records.
    fn passed_over(
        &mut self,
        number: PartitionNumber,
        leader: BrokerId,
        before: &MetadataImage,
    ) -> Vec<BrokerId> {
        let began_empty = self.nodes[&leader].began_empty(number);
        let (topic, index) = self.partitions[number];
        let Some(before) = before.partition(topic, index).filter(|_| began_empty) else {
            return Vec::new();
        };
        let state = self.state(false);
        let has_some = |replica: &&ReplicaState| replica.log_start < replica.log_end;
        let with_records: Vec<BrokerId> = state.partitions[number]
            .replicas
            .iter()
            .filter(|replica| !replica.lost)
            .filter(has_some)
            .map(|replica| replica.broker)
            .collect();
        if with_records.contains(&leader) {
            return Vec::new();
        }
        let was_in_sync = |broker: &BrokerId| before.log_state(*broker) != LogState::Empty;
        with_records.into_iter().filter(was_in_sync).collect()
    }

    /// Passes a snapshot to the checkers.
    fn look(&mut self) {
        if self.partitions.is_empty() {
            return;
        }
        let state = state_of(
            &self.plan,
            &self.controller,
            &mut self.nodes,
            &self.partitions,
            &self.ledgers,
            &self.deleted,
            false,
        );
        self.checkers.state(&state);
    }

    /// Sends a message.
    fn send(&mut self, from: Peer, to: Peer, to_run: Option<u64>, message: Message) {
        if self.network.is_too_large((from, to), &message)
            || !self.network.has_room(to, &message, self.queue.elapsed())
        {
            return;
        }
        let is_streamed = matches!(message, Message::Report { .. } | Message::Frame { .. });
        let envelope = Envelope {
            from,
            to,
            to_run,
            message,
        };
        for delay in self
            .network
            .arrivals((from, to), is_streamed, &mut self.random)
        {
            self.tally.messages += 1;
            self.queue
                .plan(delay, WorldEvent::Deliver(envelope.clone()));
        }
    }

    fn deliver(&mut self, envelope: Envelope) {
        match envelope.to {
            Peer::Broker(broker) => {
                let node = &self.nodes[&broker];
                if !node.is_up() || envelope.to_run.is_some_and(|run| run != node.run()) {
                    return;
                }
                if let Some(pause) = node.pause_left(self.queue.elapsed()) {
                    self.queue.plan(pause, WorldEvent::Deliver(envelope));
                    return;
                }
                self.broker_hears(broker, envelope.from, envelope.message);
            }
            Peer::Controller => self.controller_hears(envelope.from, envelope.message),
            Peer::Client(client) => self.client_hears(client, envelope.message),
            Peer::Source => unreachable!("requests to the source are mirror events"),
        }
    }

    /// Probes the missing brokers. A reachable host refuses the connection if the process is dead,
    /// but not if it is paused.
    fn look_for_missing(&mut self, now: Now) {
        for (broker, epoch) in self.controller.missing() {
            let (here, there) = (Peer::Controller, Peer::Broker(broker));
            let cut = self.network.is_cut(here, there) || self.network.is_cut(there, here);
            if !cut && !self.nodes[&broker].is_up() {
                self.controller.refused(broker, epoch, now);
            }
        }
    }

    fn controller_hears(&mut self, from: Peer, message: Message) {
        let Peer::Broker(broker) = from else {
            return;
        };
        let now = self.now();
        let answer = match message {
            Message::Register { run, request } => {
                let node = &self.nodes[&broker];
                if node.run() != run || !node.is_up() {
                    return; // its connection died with it
                }
                let broker_epoch = self.decided(|controller, _| controller.register(&request, now));
                if broker_epoch.is_some() {
                    self.node(broker).registered();
                }
                Some((run, Message::RegisterAnswer { broker_epoch }))
            }
            Message::Heartbeat {
                run,
                number,
                request,
            } => {
                let node = &self.nodes[&broker];
                if node.run() != run || !node.is_up() {
                    return;
                }
                let reply = self.decided(|controller, _| controller.heartbeat(run, &request, now));
                let may_shut_down = match &reply {
                    Ok(reply) => reply.may_shut_down,
                    Err(code) => {
                        self.note(|| {
                            format!("broker {broker}: its heartbeat is refused, {code:?}")
                        });
                        false
                    }
                };
                if may_shut_down {
                    self.leave_given(broker);
                }
                let reply = reply.ok();
                Some((run, Message::HeartbeatAnswer { number, reply }))
            }
            Message::Places { run, request } => {
                if self.nodes[&broker].run() == run {
                    self.decided(|controller, _| controller.assign_directories(&request));
                }
                None
            }
            Message::Alter {
                partition,
                run,
                broker_epoch,
                proposal,
            } => {
                let (topic_id, index) = self.partitions[partition];
                let request = AlterPartitionRequest {
                    broker_id: broker,
                    broker_epoch,
                    partitions: vec![AlterPartition {
                        topic_id,
                        partition: index,
                        leader_epoch: proposal.leader_epoch,
                        partition_epoch: proposal.partition_epoch,
                        new_isr: proposal.new_isr.clone(),
                        leader_recovery_state: proposal.leader_recovery_state,
                        high_watermark: proposal.stalled_at,
                    }],
                };
                if self.controller.has_former() && self.random.below(2) == 0 {
                    self.decided(|controller, _| controller.former_alters(&request, now));
                    return; // he never answers
                }
                let reply = self.decided(|controller, _| controller.alter(&request, now));
                let number = proposal.number;
                Some((
                    run,
                    Message::AlterAnswer {
                        partition,
                        number,
                        reply,
                    },
                ))
            }
            _ => None,
        };
        if let Some((run, answer)) = answer {
            self.send(Peer::Controller, Peer::Broker(broker), Some(run), answer);
        }
    }

    /// Reports an approved controlled shutdown to the checkers.
    fn leave_given(&mut self, broker: BrokerId) {
        let image = self.controller.image();
        let numbered: Vec<(PartitionNumber, PartitionImage)> = self
            .partitions
            .iter()
            .enumerate()
            .filter_map(|(number, (topic, index))| {
                let partition = image.partition(*topic, *index)?;
                Some((number, PartitionImage::clone(partition)))
            })
            .collect();
        let those = |chosen: &dyn Fn(&PartitionImage) -> bool| {
            let chosen = numbered.iter().filter(|(_, partition)| chosen(partition));
            chosen.map(|(number, _)| *number).collect()
        };
        let leads = those(&|partition| partition.leader == Some(broker));
        let in_sync = those(&|partition| {
            partition.leader.is_some_and(|leader| leader != broker)
                && partition.isr.contains(&broker)
        });
        self.tally.leaves += 1;
        self.checkers.event(&Event::LeaveGiven {
            broker,
            leads,
            in_sync,
        });
    }

    fn now(&self) -> Now {
        self.queue.now()
    }

    fn plan_in(&mut self, delay: Duration, happening: WorldEvent) {
        self.queue.plan(delay, happening);
    }

    fn node(&mut self, broker: BrokerId) -> &mut Node {
        self.nodes
            .get_mut(&broker)
            .expect("every broker that is named is one of the plan's")
    }

    /// Returns a random duration between `from` and `to` microseconds.
    fn between(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_micros(from + self.random.below((to - from) as usize) as u64)
    }

    /// Adds a line to the trace, if tracing is on.
    fn note(&mut self, what: impl FnOnce() -> String) {
        if !self.options.trace {
            return;
        }
        let mut trace = self.trace.borrow_mut();
        if trace.len() == TRACE_LENGTH {
            trace.pop_front();
        }
        let at = self.queue.elapsed();
        trace.push_back(format!("{:>10.6} {}", at.as_secs_f64(), what()));
    }

    /// Mixes values into the run's digest.
    fn digest(&mut self, parts: &[u64]) {
        for part in parts {
            self.digest.mix(*part);
        }
    }

    /// Mixes an event's time and target, and the random generator's state, into the digest.
    fn digest_event(&mut self, happening: &WorldEvent) {
        let whom = match (happening, process_of(happening)) {
            (WorldEvent::Deliver(envelope), _) => {
                peer_number(envelope.from) << 32 | peer_number(envelope.to)
            }
            (_, Some((broker, run))) => (broker.0 as u64) << 32 | run,
            _ => 0,
        };
        let at = self.queue.elapsed().as_nanos() as u64;
        self.digest(&[at, whom, self.random.state()]);
    }

    /// Returns the leader epochs and the end offset of the committed records.
    fn visible(&self, partition: PartitionNumber) -> (Vec<(LeaderEpoch, Offset)>, Offset) {
        let ledger = &self.ledgers[partition];
        (ledger.epochs().to_vec(), ledger.end())
    }

    fn state(&mut self, with_records: bool) -> crate::checkers::State<'_> {
        state_of(
            &self.plan,
            &self.controller,
            &mut self.nodes,
            &self.partitions,
            &self.ledgers,
            &self.deleted,
            with_records,
        )
    }

    /// Passes the final snapshot, with all records, to the checkers.
    fn look_at_rest(&mut self) {
        let state = state_of(
            &self.plan,
            &self.controller,
            &mut self.nodes,
            &self.partitions,
            &self.ledgers,
            &self.deleted,
            true,
        );
        self.checkers.rest(&state);
    }
}

fn peer_number(peer: Peer) -> u64 {
    match peer {
        Peer::Controller => 0,
        Peer::Broker(broker) => 1 + broker.0 as u64,
        Peer::Client(client) => 1_000 + client as u64,
        Peer::Source => 999,
    }
}

/// Returns the broker process that an event belongs to, if any.
fn process_of(happening: &WorldEvent) -> Option<(BrokerId, u64)> {
    match happening {
        WorldEvent::FetchPoll { broker, run }
        | WorldEvent::FetchTimeout { broker, run, .. }
        | WorldEvent::FlushDone { broker, run, .. }
        | WorldEvent::CommitDue { broker, run }
        | WorldEvent::CommitDone { broker, run, .. }
        | WorldEvent::AlterTimeout { broker, run, .. }
        | WorldEvent::Tick { broker, run }
        | WorldEvent::Register { broker, run }
        | WorldEvent::Heartbeat { broker, run }
        | WorldEvent::Feed { broker, run }
        | WorldEvent::Checkpoint { broker, run }
        | WorldEvent::DiskDied { broker, run } => Some((*broker, *run)),
        WorldEvent::Mirror(event) => event.process(),
        _ => None,
    }
}
