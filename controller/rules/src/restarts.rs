//! Rules for restarting brokers: whether one may stop, and when it gets its leaderships back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::log_state::LogState;
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic};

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

/// The partitions that would be below `min.insync.replicas` without one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AtRisk {
    /// The partitions that would fall below `min.insync.replicas` if the broker stopped now,
    /// because some of their other replicas are out of sync. Waiting for those replicas removes the
    /// risk.
    pub too_few_in_sync: Partitions,
    /// The partitions that need all of their replicas to meet `min.insync.replicas`.
    pub too_few_replicas: Partitions,
}

/// For each broker that cannot stop safely, returns the partitions that would fall below
/// `min.insync.replicas`, naming at most `sample` of them. Brokers for which `is_silent` returns
/// true do not count as in sync. Nor can an impaired replica stand in for a sound one. It can for
/// another impaired one, so that brokers whose disks are all full can be restarted in turn.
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
    let is_up = |id: &&BrokerId| image.is_active(**id) && !is_silent(**id);
    // Internal topics come last, so that they do not fill the sample.
    let (internal, others): (Vec<_>, Vec<_>) =
        image.topics().partition(|it| it.name.starts_with("__"));
    for topic in others.into_iter().chain(internal) {
        let configured = image.min_insync_replicas(&topic.name);
        for (index, partition) in &topic.partitions {
            let needed = configured.min(partition.replication_factor());
            let is_sound = |id: &&BrokerId| {
                let impairment = impairments.of(image, (topic.id, *index), partition, **id);
                matches!(impairment, None | Some(Impairment::LinkDown))
            };
            if partition.isr.iter().filter(is_up).filter(is_sound).count() > needed {
                continue;
            }
            for id in &partition.replicas {
                let others = partition.isr.iter().filter(|other| *other != id);
                let others = others.filter(|other| is_sound(other) || !is_sound(&id));
                let is_fenced = image.broker(*id).is_none_or(|broker| broker.fenced);
                if is_fenced || others.filter(is_up).count() >= needed {
                    continue;
                }
                let risk = found.entry(*id).or_default();
                let partitions = match partition.replicas.len() > needed {
                    true => &mut risk.too_few_in_sync,
                    false => &mut risk.too_few_replicas,
                };
                partitions.count += 1;
                if partitions.sample.len() < sample {
                    partitions.sample.push(format!("{}-{index}", topic.name));
                }
            }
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
