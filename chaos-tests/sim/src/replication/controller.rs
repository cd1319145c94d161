//! Simulates the controllers as a single log of the metadata batches that `kuorum_rules` produces.
//! Brokers see the log with a delay.
//!
//! Raft is assumed to be correct. The active controller may disappear and return in a new epoch,
//! having lost its in-memory state. A deposed controller keeps producing batches for a while, and
//! those batches must be ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{
    AlterConfigs, AlterConfigsResource, Command, CommandReply, ConfigOp, ConfigOpKind,
    CreateTopics, ElectLeaders, ElectionType, NewTopic, Reassign, ReassignPartition,
};
use kuorum_metadata::image::{Applied, MetadataImage};
use kuorum_metadata::record::{ConfigResource, MetadataRecord, RecordBatch};
use kuorum_metadata::rpc::{
    AlterPartitionRequest, AssignDirectoriesRequest, HeartbeatReply, HeartbeatRequest,
    RegisterRequest,
};
use kuorum_metadata::usage::{Usage, UsageReport};
use kuorum_protocol::{
    BrokerEpoch, BrokerId, ErrorCode, Monotonic, Now, PartitionIndex, QuorumId, Timestamp, TopicId,
};
use kuorum_replication::{Durability, IsrReply};
use kuorum_rules::balance::{self, Settings, Standings};
use kuorum_rules::config_files::ConfigFiles;
use kuorum_rules::handovers::{self, ELECTION_WAIT, PendingCommand};
use kuorum_rules::heartbeats::{SessionId, Timings};
use kuorum_rules::{
    Decision, Heartbeats, activation, brokers, decide, give_up, isr, leaders, tick,
};

use super::plan::Plan;
use crate::random::Random;

const UNCLEAN: &str = "unclean.leader.election.enable";
const QUORUM: QuorumId = QuorumId(uuid::Uuid::from_u128(1));
const ELECT_PREFERRED: Command = Command::ElectLeaders(ElectLeaders {
    election: ElectionType::Preferred,
    partitions: None,
});
/// Two entries remove a voter, one adds the learner, and two promote it.
const ENTRIES_OF_A_REPLACEMENT: usize = 5;

/// The controller quorum as brokers see it.
#[derive(Debug)]
pub(super) struct Controller {
    log: Vec<RecordBatch>,
    image: MetadataImage,
    soft: Heartbeats,
    timings: Timings,
    /// The cluster-wide settings in every controller's file.
    file: BTreeMap<String, String>,
    standings: Standings,
    /// The active controller's id, or `None` during a failover.
    active: Option<u64>,
    next_id: u64,
    sessions: BTreeMap<BrokerId, (u64, SessionId)>,
    /// The preferred elections that are waiting for the new leaders to catch up, each with its
    /// deadline.
    elections: Vec<(PendingCommand, Monotonic)>,
    /// The previous controller, while it believes that it is still active.
    former: Option<Former>,
    /// The number of batches that were ignored because a deposed controller wrote them.
    pub(super) skipped: u64,
}

/// A controller that does not know that it was deposed.
#[derive(Debug)]
struct Former {
    image: MetadataImage,
    soft: Heartbeats,
}

impl Controller {
    pub(super) fn new(plan: &Plan, now: Now) -> Self {
        let timings = Timings {
            session_timeout: Some(plan.session_timeout),
            disconnect_grace: Duration::from_millis(250),
            replica_wait: plan.replica_wait,
        };
        let settings = plan.balancer.into_iter().flat_map(|(mode, delay)| {
            [
                (balance::MODE, mode.to_owned()),
                (balance::REPLACE_AFTER, delay.to_string()),
            ]
        });
        // A mirror creates its topics with the cluster's defaults.
        let defaults = plan.mirror.into_iter().flat_map(|_| {
            [
                (
                    "default.replication.factor",
                    plan.replication_factor.to_string(),
                ),
                ("min.insync.replicas", plan.topics[0].min_isr.to_string()),
            ]
        });
        let min_racks = (plan.sites).map(|sites| ("min.insync.racks", sites.min_racks.to_string()));
        let mut controller = Self {
            file: settings
                .chain(defaults)
                .chain(min_racks)
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            standings: Standings::default(),
            log: Vec::new(),
            image: MetadataImage::default(),
            soft: Heartbeats::new(timings),
            timings,
            active: None,
            next_id: 1,
            sessions: BTreeMap::new(),
            elections: Vec::new(),
            former: None,
            skipped: 0,
        };
        controller.take_office(now);
        controller
    }

    /// Returns the committed metadata.
    pub(super) fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The offset after the last entry.
    pub(super) fn end(&self) -> i64 {
        self.log.len() as i64
    }

    /// The entries from `from` on.
    pub(super) fn entries(&self, from: i64) -> impl Iterator<Item = (i64, &RecordBatch)> {
        (from..self.end()).map(|offset| (offset, &self.log[offset as usize]))
    }

    /// Whether there is an active controller.
    pub(super) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// Deposes the active controller. Unless it `knows`, it keeps making decisions.
    pub(super) fn leave_office(&mut self, knows: bool) {
        if self.active.take().is_some() && !knows {
            self.former = Some(Former {
                image: self.image.clone(),
                soft: self.soft.clone(),
            });
        }
    }

    /// Whether a deposed controller believes that it is still active.
    pub(super) fn has_former(&self) -> bool {
        self.former.is_some()
    }

    /// Stops the deposed controller.
    pub(super) fn former_learns(&mut self) {
        self.former = None;
    }

    /// Lets the deposed controller handle AlterPartition. Its batch reaches the log but must be
    /// ignored, and the leader gets no response.
    pub(super) fn former_alters(&mut self, request: &AlterPartitionRequest, now: Now) {
        let Some(former) = &mut self.former else {
            return;
        };
        if let Ok(decision) = isr::alter_partition(&former.image, &mut former.soft, request, now) {
            self.former_proposes(decision.records);
        }
    }

    /// Ticks the deposed controller, which gets no heartbeats and so tries to fence the brokers.
    pub(super) fn former_ticks(&mut self, now: Now) {
        let Some(former) = &self.former else {
            return;
        };
        if let Some(decision) = tick::tick(&former.image, &former.soft, now) {
            self.former_proposes(decision.records);
        }
    }

    fn former_proposes(&mut self, records: Vec<MetadataRecord>) {
        let Some(former) = &self.former else {
            return;
        };
        if records.is_empty() || self.active.is_none() {
            return; // only a quorum with a leader takes anything into its log
        }
        let batch = RecordBatch {
            controller_epoch: former.image.controller_epoch(),
            decided_at: Timestamp::NONE,
            records,
        };
        self.append(batch);
        self.former = None;
    }

    /// Activates another controller, which has the metadata log but no heartbeat state.
    pub(super) fn take_office(&mut self, now: Now) {
        let mut id = 1 + self.next_id % 3;
        if self.next_id.is_multiple_of(4) {
            // A newly added controller becomes active. Brokers see a change of voters as a series
            // of empty entries.
            id = self.next_id;
            for _ in 0..ENTRIES_OF_A_REPLACEMENT {
                self.append(RecordBatch {
                    controller_epoch: self.image.controller_epoch(),
                    decided_at: Timestamp::NONE,
                    records: Vec::new(),
                });
            }
        }
        self.next_id += 1;
        self.active = Some(id);
        let mut files = ConfigFiles::new(id, self.file.clone());
        let batch = activation::activate(&self.image, id, &mut files, &BTreeMap::new(), QUORUM);
        self.append(batch);
        self.soft = Heartbeats::new(self.timings);
        self.soft.activate(&self.image, now);
        self.standings = Standings::default();
        self.sessions.clear();
        self.elections.clear();
    }

    /// Registers a process. `None` if it must wait.
    pub(super) fn register(&mut self, request: &RegisterRequest, now: Now) -> Option<BrokerEpoch> {
        self.active?;
        let decision = brokers::register(&self.image, &self.soft, request, now).ok()?;
        self.commit(decision);
        let epoch = self.image.broker(request.broker_id)?.epoch;
        self.soft.registered(request.broker_id, epoch, now);
        Some(epoch)
    }

    pub(super) fn heartbeat(
        &mut self,
        run: u64,
        request: &HeartbeatRequest,
        now: Now,
    ) -> Result<HeartbeatReply, ErrorCode> {
        if self.active.is_none() {
            return Err(ErrorCode::NotController);
        }
        self.soft.heard(request, now);
        let decision = brokers::heartbeat(&self.image, &mut self.soft, request, now)
            .map_err(|refusal| refusal.code)?;
        let has_session = self
            .sessions
            .get(&request.broker_id)
            .is_some_and(|session| session.0 == run);
        if !has_session {
            let session = self
                .soft
                .session_opened(request.broker_id, request.broker_epoch, now);
            self.sessions.insert(request.broker_id, (run, session));
        }
        Ok(self.commit(decision))
    }

    /// Records that a broker is about to close its connection deliberately.
    pub(super) fn goodbye(&mut self, broker: BrokerId, broker_epoch: BrokerEpoch) {
        self.soft.goodbye(broker, broker_epoch);
    }

    /// Records that a broker's connection has closed.
    pub(super) fn connection_lost(&mut self, broker: BrokerId, run: u64, now: Now) {
        if let Some((_, session)) = self.sessions.get(&broker).filter(|known| known.0 == run) {
            self.soft.session_closed(broker, *session, now);
            self.sessions.remove(&broker);
        }
    }

    /// Handles AssignReplicasToDirs.
    pub(super) fn assign_directories(&mut self, request: &AssignDirectoriesRequest) {
        if self.active.is_some()
            && let Ok(decision) = brokers::assign_directories(&self.image, &self.soft, request)
        {
            self.commit(decision);
        }
    }

    /// Handles AlterPartition.
    pub(super) fn alter(&mut self, request: &AlterPartitionRequest, now: Now) -> IsrReply {
        if self.active.is_none() {
            return IsrReply::from_error(ErrorCode::NotController as i16);
        }
        match isr::alter_partition(&self.image, &mut self.soft, request, now) {
            Ok(decision) => {
                let reply = self.commit(decision);
                reply
                    .partitions
                    .first()
                    .map_or(IsrReply::Unanswered, IsrReply::from)
            }
            Err(refusal) => IsrReply::from_error(refusal.code as i16),
        }
    }

    /// Returns the brokers that the active controller should probe.
    pub(super) fn missing(&self) -> Vec<(BrokerId, BrokerEpoch)> {
        match self.active {
            Some(_) => self.soft.missing(&self.image),
            None => Vec::new(),
        }
    }

    /// Records that a probe's connection was refused.
    pub(super) fn refused(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Now) {
        self.soft.refused(broker, epoch, now);
    }

    /// Commits the decisions that are due, such as fencing expired brokers.
    pub(super) fn tick(&mut self, now: Now) {
        if self.active.is_none() {
            return;
        }
        while let Some(decision) = tick::tick(&self.image, &self.soft, now) {
            self.commit(decision);
        }
        handovers::review_all(&self.image, &mut self.soft);
    }

    pub(super) fn expire_successors(&mut self, now: Now) {
        self.soft.holds_mut().expire(now.monotonic);
    }

    /// Returns the brokers that should send a heartbeat at once.
    pub(super) fn take_prompts(&mut self) -> BTreeSet<BrokerId> {
        self.soft.holds_mut().take_prompts()
    }

    /// Plans once and starts the moves.
    pub(super) fn balance(&mut self, now: Now) {
        if self.active.is_none() {
            return;
        }
        self.standings
            .observe(&self.image, &self.soft, now.monotonic);
        let settings = Settings::of(&self.image);
        let mut plan = balance::plan(&self.image, &self.standings, &self.usage(), settings);
        // The simulated brokers do not register again while they run.
        plan.unregister.clear();
        let decision = balance::start(&self.image, &self.soft, &self.image, &plan, now);
        self.commit(decision);
    }

    /// Begins or cancels a decommission. A refusal changes nothing.
    pub(super) fn decommission(&mut self, broker: BrokerId, wanted: bool) {
        let decision = match wanted {
            true => balance::decommission(&self.image, &self.standings, &self.usage(), broker),
            false => balance::cancel_decommission(&self.image, broker),
        };
        if let (Some(_), Ok(decision)) = (self.active, decision) {
            self.commit(decision);
        }
    }

    /// Builds disk usage reports for all brokers, even dead ones. No disk is ever full.
    fn usage(&self) -> Usage {
        let mut usage = Usage::default();
        for broker in self.image.brokers() {
            let mut report = UsageReport::default();
            for (topic, index, partition) in self.image.partitions() {
                if partition.replicas.contains(&broker.id) {
                    report
                        .replicas
                        .entry(topic.id)
                        .or_default()
                        .push((index, 1));
                }
            }
            usage.add(&self.image, broker.id, report);
        }
        usage
    }

    /// Creates the topics with identical replica assignments, and returns whether it succeeded.
    pub(super) fn create_topics(&mut self, plan: &Plan, random: &mut Random, now: Now) -> bool {
        let durability = match plan.durability {
            Durability::Flushed => "flushed",
            Durability::PageCache => "page.cache",
        };
        let mut placement: Vec<Vec<BrokerId>> = Vec::new();
        for topic in &plan.topics {
            while placement.len() < topic.partitions {
                let mut brokers: Vec<BrokerId> = (1..=plan.brokers as i32).map(BrokerId).collect();
                // Scripted runs keep the brokers in order, so that broker 1 leads.
                if !plan.rough.is_zero() {
                    for place in (1..brokers.len()).rev() {
                        brokers.swap(place, random.below(place + 1));
                    }
                }
                // Take one broker from each rack in turn.
                let shuffled = brokers.clone();
                brokers.sort_by_key(|id| {
                    let earlier = shuffled.iter().take_while(|other| *other != id);
                    (earlier.filter(|other| plan.rack_of(**other) == plan.rack_of(*id))).count()
                });
                brokers.truncate(plan.replication_factor);
                placement.push(brokers);
            }
        }
        let topics = plan.topics.iter().map(|topic| NewTopic {
            name: topic.name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..topic.partitions)
                .map(|index| (index as PartitionIndex, placement[index].clone()))
                .collect(),
            configs: [
                ("min.insync.replicas", topic.min_isr.to_string()),
                ("acks.durability", durability.to_owned()),
                ("segment.bytes", plan.segment_bytes.to_string()),
                (UNCLEAN, topic.unclean.to_string()),
            ]
            .map(|(name, value)| (name.to_owned(), Some(value)))
            .to_vec(),
        });
        let command = Command::CreateTopics(CreateTopics {
            topics: topics.collect(),
            validate_only: false,
        });
        match self.command(&command, random, now) {
            CommandReply::CreateTopics(results) => {
                results.iter().all(|result| result.outcome.is_ok())
            }
            _ => false,
        }
    }

    /// Sets a topic's `unclean.leader.election.enable`.
    pub(super) fn set_unclean(
        &mut self,
        topic: &str,
        allowed: bool,
        random: &mut Random,
        now: Now,
    ) {
        if self.active.is_none() {
            return;
        }
        let command = Command::AlterConfigs(AlterConfigs {
            resources: vec![AlterConfigsResource {
                resource: ConfigResource::Topic(topic.to_owned()),
                ops: vec![ConfigOp {
                    name: UNCLEAN.to_owned(),
                    kind: ConfigOpKind::Set,
                    value: Some(allowed.to_string()),
                }],
            }],
            validate_only: false,
        });
        let _ = self.command(&command, random, now);
    }

    /// Drains or undrains a broker.
    pub(super) fn drain(&mut self, broker: BrokerId, draining: bool) {
        if self.active.is_some() {
            let decision = brokers::drain(&self.image, &self.soft, broker, draining);
            let _ = self.commit(decision);
        }
    }

    /// Gives up a rack. Returns the number of partitions that waive it, or `None` if it is refused.
    pub(super) fn give_up(&mut self, rack: &str) -> Option<usize> {
        self.active?;
        let decision = give_up::give_up(&self.image, &self.soft, rack).ok()?;
        Some(self.commit(decision).waived)
    }

    /// Requests an unclean election for each leaderless partition of `topic`.
    pub(super) fn elect_uncleanly(&mut self, topic: &str, random: &mut Random, now: Now) {
        if self.active.is_none() {
            return;
        }
        let partitions = self
            .image
            .partitions()
            .filter(|(of, _, partition)| of.name == topic && partition.leader.is_none())
            .map(|(of, index, _)| (of.name.clone(), index))
            .collect();
        let command = Command::ElectLeaders(ElectLeaders {
            election: ElectionType::Unclean,
            partitions: Some(partitions),
        });
        let _ = self.command(&command, random, now);
    }

    /// Starts a reassignment, or cancels it if `replicas` is `None`. Returns whether it was
    /// accepted.
    pub(super) fn reassign(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        replicas: Option<Vec<BrokerId>>,
        random: &mut Random,
        now: Now,
    ) -> bool {
        if self.active.is_none() {
            return false;
        }
        let command = Command::Reassign(Reassign {
            partitions: vec![ReassignPartition {
                topic: topic.to_owned(),
                partition,
                replicas,
            }],
            ..Reassign::default()
        });
        match self.command(&command, random, now) {
            CommandReply::Reassign(results) => results.iter().all(|result| result.outcome.is_ok()),
            _ => false,
        }
    }

    /// Begins a preferred leader election for all partitions.
    pub(super) fn elect_preferred(&mut self, random: &mut Random, now: Now) {
        if self.active.is_none() {
            return;
        }
        match PendingCommand::begin(&self.image, &mut self.soft, &ELECT_PREFERRED, now) {
            Some(pending) => self
                .elections
                .push((pending, now.monotonic + ELECTION_WAIT)),
            None => _ = self.command(&ELECT_PREFERRED, random, now),
        }
    }

    /// Decides the preferred elections whose wait is over.
    pub(super) fn decide_elections(&mut self, random: &mut Random, now: Now) {
        if self.active.is_none() {
            return;
        }
        for (pending, until) in std::mem::take(&mut self.elections) {
            if now.monotonic < until && !pending.is_ready(&self.image, &self.soft) {
                self.elections.push((pending, until));
                continue;
            }
            let _ = self.command(&ELECT_PREFERRED, random, now);
            pending.finish(&self.image, &mut self.soft);
        }
    }

    /// Moves leadership back to the preferred leaders, as the controller does by itself.
    pub(super) fn return_leaders(&mut self) {
        if self.active.is_some() {
            let decision = leaders::rebalance(&self.image, &mut self.soft, usize::MAX);
            self.commit(decision);
        }
    }

    /// Returns whether the controller is still waiting to move leadership to a preferred leader.
    /// The move may be a requested election or an automatic one.
    pub(super) fn has_pending_elections(&mut self) -> bool {
        self.active.is_some() && (!self.elections.is_empty() || self.soft.holds_mut().has_returns())
    }

    /// Commits what `rule` decides. Returns `None` if no controller is active or the rule refuses.
    pub(super) fn decide_by<R>(
        &mut self,
        rule: impl FnOnce(&MetadataImage, &mut kuorum_rules::Random) -> Result<Decision<R>, Refusal>,
        random: &mut Random,
    ) -> Option<R> {
        self.active?;
        let decision = rule(&self.image, &mut kuorum_rules::Random::new(random.number())).ok()?;
        Some(self.commit(decision))
    }

    fn command(&mut self, command: &Command, random: &mut Random, now: Now) -> CommandReply {
        let mut fresh = kuorum_rules::Random::new(random.number());
        let decision = decide(&self.image, &self.soft, command, now, &mut fresh);
        self.commit(decision)
    }

    fn commit<R>(&mut self, decision: Decision<R>) -> R {
        if !decision.records.is_empty() {
            self.append(RecordBatch {
                controller_epoch: self.image.controller_epoch(),
                decided_at: Timestamp::NONE,
                records: decision.records,
            });
        }
        decision.response
    }

    fn append(&mut self, batch: RecordBatch) {
        let offset = self.end();
        if let Applied::Skipped { .. } = self.image.apply_batch(offset, &batch) {
            self.skipped += 1;
        }
        self.log.push(batch);
    }

    /// Why a partition changed in the entries from `from` on, for reports.
    pub(super) fn causes(&self, from: i64, topic: TopicId, index: PartitionIndex) -> String {
        self.entries(from)
            .flat_map(|(_, batch)| &batch.records)
            .filter_map(|record| match record {
                MetadataRecord::PartitionChange(change)
                    if change.topic_id == topic && change.partition == index =>
                {
                    Some(change.cause.as_str())
                }
                _ => None,
            })
            .collect::<Vec<_>>()
            .join(", ")
    }
}
