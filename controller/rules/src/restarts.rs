//! Rules for restarting brokers: whether one may stop, and when it gets its leaderships back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::MinIsr;
use kuorum_metadata::image::{MetadataImage, PartitionImage};
use kuorum_metadata::log_state::LogState;
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic, PartitionIndex};

use super::election::Eligibility;
use super::impairments::{Impairment, Impairments};
use super::{Decision, Heartbeats, leaders};

/// How often all partitions are scanned while a broker that has returned to service is waiting to
/// get its preferred leaderships back.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// A summary of a set of partitions: how many there are, and the names of the first few.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions {
    pub count: usize,
    pub sample: Vec<String>,
}

impl Partitions {
    fn add(&mut self, topic: &str, index: PartitionIndex, sample: usize) {
        self.count += 1;
        if self.sample.len() < sample {
            self.sample.push(format!("{topic}-{index}"));
        }
    }
}

/// The partitions whose ISR would be below its [minimum](MinIsr) if some brokers stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AtRisk {
    /// The partitions that would fall below the minimum because some of their other replicas are
    /// out of sync. Waiting for those replicas removes the risk.
    pub too_few_in_sync: Partitions,
    /// The partitions whose other replicas are too few for `min.insync.replicas`.
    pub too_few_replicas: Partitions,
    /// The partitions whose other replicas are enough, but in too few racks for `min.insync.racks`.
    pub too_few_racks: Partitions,
}

/// One partition, as a stop check sees it.
struct Checked<'a> {
    topic: &'a str,
    index: PartitionIndex,
    partition: &'a PartitionImage,
    min_isr: MinIsr,
    /// The ISR members that are active and in contact with the controller.
    up: Vec<BrokerId>,
    impaired: Vec<BrokerId>,
}

impl Checked<'_> {
    /// Returns the list of [`AtRisk`] that this partition belongs in if the brokers `stopping` stop,
    /// or `None` if it keeps its minimum ISR.
    fn risk(&self, stopping: &[BrokerId]) -> Option<fn(&mut AtRisk) -> &mut Partitions> {
        let replicas = &self.partition.replicas;
        let mut own = replicas.iter().filter(|id| stopping.contains(id));
        let are_impaired = own.all(|id| self.impaired.contains(id));
        let stays = |id: &&BrokerId| !stopping.contains(id);
        let can_stand_in = |id: &&BrokerId| are_impaired || !self.impaired.contains(id);
        if (self.min_isr).is_met_by(self.up.iter().filter(stays).filter(can_stand_in)) {
            return None;
        }
        let others = replicas.iter().filter(stays);
        Some(if self.min_isr.is_met_by(others.clone()) {
            |risk| &mut risk.too_few_in_sync
        } else if others.count() < self.min_isr.replicas {
            |risk| &mut risk.too_few_replicas
        } else {
            |risk| &mut risk.too_few_racks
        })
    }
}

/// Returns all partitions. Internal topics come last, so that they do not fill a sample.
fn checked_partitions<'a>(
    image: &'a MetadataImage,
    impairments: &'a Impairments,
    is_silent: &'a impl Fn(BrokerId) -> bool,
) -> impl Iterator<Item = Checked<'a>> {
    let (internal, others): (Vec<_>, Vec<_>) =
        image.topics().partition(|it| it.name.starts_with("__"));
    others.into_iter().chain(internal).flat_map(move |topic| {
        topic.partitions.iter().map(move |(index, partition)| {
            let is_up = |id: &BrokerId| image.is_active(*id) && !is_silent(*id);
            let is_impaired = |id: &BrokerId| {
                let impairment = impairments.of(image, (topic.id, *index), partition, *id);
                !matches!(impairment, None | Some(Impairment::LinkDown))
            };
            Checked {
                topic: &topic.name,
                index: *index,
                partition,
                min_isr: MinIsr::of(image, &topic.name, partition),
                up: partition.isr.iter().copied().filter(is_up).collect(),
                impaired: (partition.replicas.iter().copied().filter(is_impaired)).collect(),
            }
        })
    })
}

fn is_in_service(image: &MetadataImage, id: BrokerId) -> bool {
    image.broker(id).is_some_and(|broker| !broker.fenced)
}

/// For each broker that cannot stop safely, returns the partitions that would fall below their
/// minimum ISR, naming at most `sample` of them. Brokers for which `is_silent` returns true do not
/// count as in sync. Nor can an impaired replica stand in for a sound one. It can for another
/// impaired one, so that brokers whose disks are all full can be restarted in turn.
///
/// This includes a broker that is still catching up on such a partition, because stopping it would
/// keep the partition below the minimum for longer. A fenced broker is safe to stop, because it is
/// already out of service.
pub fn at_risk(
    image: &MetadataImage,
    impairments: &Impairments,
    is_silent: impl Fn(BrokerId) -> bool,
    sample: usize,
) -> BTreeMap<BrokerId, AtRisk> {
    let mut found: BTreeMap<BrokerId, AtRisk> = BTreeMap::new();
    for checked in checked_partitions(image, impairments, &is_silent) {
        let replicas = checked.partition.replicas.iter().copied();
        for id in replicas.filter(|id| is_in_service(image, *id)) {
            if let Some(list) = checked.risk(&[id]) {
                list(found.entry(id).or_default()).add(checked.topic, checked.index, sample);
            }
        }
    }
    found
}

/// Like [`at_risk`], for `brokers` that stop together, such as those of one rack.
pub fn at_risk_together(
    image: &MetadataImage,
    impairments: &Impairments,
    is_silent: impl Fn(BrokerId) -> bool,
    brokers: &[BrokerId],
    sample: usize,
) -> AtRisk {
    let mut found = AtRisk::default();
    for checked in checked_partitions(image, impairments, &is_silent) {
        let mut replicas = checked.partition.replicas.iter();
        if replicas.any(|id| brokers.contains(id) && is_in_service(image, *id))
            && let Some(list) = checked.risk(brokers)
        {
            list(&mut found).add(checked.topic, checked.index, sample);
        }
    }
    found
}

/// Returns the brokers that have a replica that is out of its partition's ISR and is expected to
/// rejoin it. A replica is ignored if a reassignment is adding it, if its log directory is offline,
/// or if its partition has no leader to replicate from.
pub fn catching_up(image: &MetadataImage) -> BTreeSet<BrokerId> {
    let mut found = BTreeSet::new();
    for (_, _, partition) in image.partitions() {
        let is_behind = |id: &&BrokerId| {
            partition.leader.is_some()
                && !partition.isr.contains(id)
                && !partition.adding_replicas.contains(id)
                && image.log_state(partition, **id) != LogState::Unreadable
        };
        found.extend(partition.replicas.iter().filter(is_behind));
    }
    found
}

/// Moves leadership back to a preferred leader that was restarted, unfenced, undrained or cured of
/// an impairment, once it has been in sync for a while. This happens only once each time the broker
/// returns, so it does not undo an operator's later changes.
///
/// A newly active controller starts without this state, so it treats every broker as having just
/// returned.
#[derive(Clone, Debug)]
pub struct LeaderReturn {
    delay: Duration,
    /// The key includes whether the broker has an impairment, so that a cure counts as a return.
    brokers: BTreeMap<(BrokerId, BrokerEpoch, bool), Stage>,
    next_scan: Monotonic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    CatchingUp,
    InSyncSince(Monotonic),
    /// The broker has what it could get back, but it is also the preferred leader of a partition
    /// that has no leader yet, as after a power cut.
    AwaitingElections,
    Done,
}

impl LeaderReturn {
    /// Creates the initial state. `delay` is how long a broker must have been in sync before
    /// leadership is moved back to it.
    pub fn new(delay: Duration) -> Self {
        Self {
            delay,
            brokers: BTreeMap::new(),
            next_scan: Monotonic::default(),
        }
    }

    /// Moves leadership back to preferred leaders that have returned to service, in at most `limit`
    /// partitions per second. Returns the metadata records for this, and the number of partitions
    /// whose leader changes. Call this on every periodic controller tick, or it may miss a broker
    /// that was out of service only briefly.
    pub fn step(
        &mut self,
        image: &MetadataImage,
        soft: &mut Heartbeats,
        now: Monotonic,
        limit: usize,
    ) -> Decision<usize> {
        let active = image
            .brokers()
            .filter(|broker| soft.eligibility(image, broker.id) == Eligibility::Active);
        let stage = |key| (key, *self.brokers.get(&key).unwrap_or(&Stage::CatchingUp));
        let keys = active.map(|it| (it.id, it.epoch, soft.impairments().affects(it.id)));
        self.brokers = keys.map(stage).collect();
        if now < self.next_scan || self.brokers.values().all(|stage| *stage == Stage::Done) {
            return Decision::unchanged(0);
        }
        self.next_scan = now + SCAN_INTERVAL;
        let behind = catching_up(image);
        let leaderless = image.partitions().filter(|(_, _, it)| it.leader.is_none());
        let awaiting: BTreeSet<BrokerId> = leaderless
            .filter_map(|(_, _, it)| it.replicas.first().copied())
            .collect();
        let mut due = BTreeSet::new();
        for ((id, ..), stage) in &mut self.brokers {
            match *stage {
                Stage::Done => {}
                _ if behind.contains(id) => *stage = Stage::CatchingUp,
                Stage::AwaitingElections if awaiting.contains(id) => {}
                Stage::CatchingUp | Stage::AwaitingElections => *stage = Stage::InSyncSince(now),
                Stage::InSyncSince(since) => {
                    due.extend((now.since(since) >= self.delay).then_some(*id));
                }
            }
        }
        let decision = leaders::rebalance_to(image, soft, |id| due.contains(&id), limit);
        if decision.response < limit {
            let served = self.brokers.iter_mut();
            for ((id, ..), stage) in served.filter(|((id, ..), _)| due.contains(id)) {
                *stage = match awaiting.contains(id) {
                    true => Stage::AwaitingElections,
                    false => Stage::Done,
                };
            }
        }
        decision
    }
}
