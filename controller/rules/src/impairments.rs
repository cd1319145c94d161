//! Tracks the *impaired* replicas: those whose broker is running, but which are damaged,
//! unreachable, or on a full or hung disk. An impaired replica gives up its leadership, and is
//! elected only as a last resort.
//!
//! Invariant: nothing here is persisted. Every heartbeat repeats the broker's whole condition, so a
//! newly active controller learns the conditions again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::image::{MetadataImage, PartitionImage};
use kuorum_metadata::rpc::HeartbeatRequest;
use kuorum_metadata::rpc::condition::{Condition, DiskCondition};
use kuorum_protocol::{BrokerId, DirectoryId, Monotonic, PartitionIndex, TopicId};

use super::hangs::Hangs;
use super::links::Links;
use super::stalls::Stalls;

/// A disk counts as slow if its syncs take at least this long, and also take `SLOW_FACTOR` times as
/// long as the other brokers' syncs. The comparison tells a faulty disk from heavy load, which
/// slows the disks of all brokers alike.
pub const SLOW_SYNC_MS: u64 = 100;
const SLOW_FACTOR: u64 = 5;
/// The threshold when no other broker has synced recently.
const SLOW_SYNC_ALONE_MS: u64 = 1_000;

/// How long the report of a fenced broker counts. It may say why the broker asked to be fenced.
const FENCED_REPORT_AGE: Duration = Duration::from_secs(2);

/// A broker counts as slow to apply the metadata if it has not applied a committed change after
/// this long.
const METADATA_LAG: Duration = Duration::from_secs(5);

/// Why a replica should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Its broker is cut off from the others, or none of the other replicas can reach it.
    Unreachable,
    /// The replica's disk is hung, and the disk of another ISR member syncs in time.
    Hung,
    Damaged,
    Full,
    /// It would coordinate transactions, which takes a working link to and from every broker.
    LinkDown,
}

impl Impairment {
    /// Returns the cause shown in events and logs.
    pub fn cause(self) -> &'static str {
        match self {
            Self::Unreachable => "leader unreachable",
            Self::Hung => "leader's disk hung",
            Self::Damaged => "leader's log damaged",
            Self::Full => "leader's disk full",
            Self::LinkDown => "coordinator's link down",
        }
    }
}

/// The active controller's view of the running brokers' conditions.
#[derive(Clone, Debug, Default)]
pub struct Impairments {
    conditions: BTreeMap<BrokerId, Condition>,
    heard_at: BTreeMap<BrokerId, Monotonic>,
    links: Links,
    pub(super) hangs: Hangs,
    pub(super) stalls: Stalls,
    /// For each broker that is behind on the metadata log: an offset that the broker has not
    /// applied yet, and the time at which the controller first noticed this.
    unapplied: BTreeMap<BrokerId, (i64, Monotonic)>,
    lagging: BTreeSet<BrokerId>,
    /// The brokers that may have an impaired replica.
    affected: BTreeSet<BrokerId>,
    version: u64,
}

impl Impairments {
    /// Records the condition in a heartbeat from a broker's current incarnation.
    pub(super) fn heard(&mut self, image: &MetadataImage, beat: &HeartbeatRequest, now: Monotonic) {
        let (sender, condition) = (beat.broker_id, &beat.condition);
        let before = self.conditions.insert(sender, condition.clone());
        let is_same = before.is_some_and(|before| {
            before.damaged == condition.damaged && full(&before).eq(full(condition))
        });
        self.heard_at.insert(sender, now);
        self.heard_at.retain(|id, at| {
            now.since(*at) < FENCED_REPORT_AGE || image.broker(*id).is_some_and(|it| !it.fenced)
        });
        self.conditions
            .retain(|id, _| self.heard_at.contains_key(id));
        self.stalls.expire(now);
        self.measure_metadata_lag(image, beat, now);
        let is_current = |id| self.heard_at.contains_key(&id);
        let hangs_changed = (self.hangs).heard(image, sender, &condition.syncs, is_current);
        let is_active = |id| image.is_active(id);
        let is_saturated = |id| (self.conditions.values()).any(|it| it.saturated.contains(&id));
        let links_changed =
            (self.links).heard(sender, &condition.unreachable, is_active, is_saturated, now);
        if links_changed || hangs_changed || !is_same {
            self.version += 1;
            let unsound = (self.conditions.iter())
                .filter(|(_, it)| !it.damaged.is_empty() || full(it).next().is_some());
            let ends = self.links.down().iter().flat_map(|(from, to)| [*from, *to]);
            self.affected = unsound.map(|(id, _)| *id).chain(ends).collect();
            self.affected.extend(self.hangs.yielding());
        }
    }

    fn measure_metadata_lag(
        &mut self,
        image: &MetadataImage,
        beat: &HeartbeatRequest,
        now: Monotonic,
    ) {
        let broker = beat.broker_id;
        let earlier = self.unapplied.remove(&broker);
        let unapplied = (earlier.into_iter())
            .chain([(image.offset(), now)])
            .find(|(offset, _)| beat.metadata_offset < *offset);
        self.unapplied
            .extend(unapplied.map(|unapplied| (broker, unapplied)));
        let has_changed = match unapplied {
            Some((_, since)) if now.since(since) >= METADATA_LAG => self.lagging.insert(broker),
            _ => self.lagging.remove(&broker),
        };
        self.version += u64::from(has_changed);
    }

    /// Whether the broker is slow to apply the metadata, as when one of its disks hangs.
    pub fn lags_metadata(&self, broker: BrokerId) -> bool {
        self.lagging.contains(&broker)
    }

    /// Returns the leaders that have recently given up leadership because they could not commit
    /// records.
    pub fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    /// Returns a number that changes whenever a report may change the result of an election.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns why a replica should not lead, or `None` if it is sound.
    #[cfg_attr(feature = "mutations", without(ImpairedKeepsLeading => None))]
    pub fn of(
        &self,
        image: &MetadataImage,
        (topic_id, index): (TopicId, PartitionIndex),
        partition: &PartitionImage,
        replica: BrokerId,
    ) -> Option<Impairment> {
        if !self.affects(replica) {
            return None;
        }
        let condition = self.conditions.get(&replica)?;
        let is_damaged = (condition.damaged.get(&topic_id)).is_some_and(|it| it.contains(&index));
        let is_full = full(condition).any(|it| partition.directory(replica) == Some(it));
        let coordinates = || (image.topic(TRANSACTION_STATE)).is_some_and(|it| it.id == topic_id);
        let is_end = |(from, to)| replica == from || replica == to;
        if self.is_unreachable(image, partition, replica) {
            Some(Impairment::Unreachable)
        } else if self.hangs.yields(image, partition, replica) {
            Some(Impairment::Hung)
        } else if is_damaged {
            Some(Impairment::Damaged)
        } else if is_full {
            Some(Impairment::Full)
        } else if coordinates() && self.links.unexplained().any(is_end) {
            Some(Impairment::LinkDown)
        } else {
            None
        }
    }

    fn is_unreachable(
        &self,
        image: &MetadataImage,
        partition: &PartitionImage,
        replica: BrokerId,
    ) -> bool {
        let (down, cut_off) = (self.links.down(), self.links.cut_off());
        let mut others = (partition.replicas.iter())
            .filter(|id| **id != replica && image.is_active(**id) && !cut_off.contains(id))
            .peekable();
        cut_off.contains(&replica)
            || others.peek().is_some() && others.all(|id| down.contains(&(*id, replica)))
    }

    /// Returns whether there is a known reason, other than a faulty `leader`, why `follower`
    /// receives none of the partition's records. Two reasons count:
    /// - Other partitions saturate the network link between the two brokers.
    /// - The follower's own disk is hung.
    pub(super) fn explains_stall(
        &self,
        partition: &PartitionImage,
        leader: BrokerId,
        follower: BrokerId,
    ) -> bool {
        let directory = partition.directory(follower);
        self.is_saturated(leader, follower)
            || directory.is_some_and(|directory| self.hangs.is_hung(follower, directory))
    }

    #[cfg_attr(feature = "mutations", without(SaturationDeposes => false))]
    fn is_saturated(&self, leader: BrokerId, follower: BrokerId) -> bool {
        let condition = self.conditions.get(&follower);
        condition.is_some_and(|condition| condition.saturated.contains(&leader))
    }

    /// Whether any of the broker's replicas may be impaired.
    pub(super) fn affects(&self, broker: BrokerId) -> bool {
        self.affected.contains(&broker)
    }

    /// Whether the broker has reported its condition to this controller.
    pub(super) fn knows(&self, broker: BrokerId) -> bool {
        self.conditions.contains_key(&broker)
    }

    /// Returns the state of the links between brokers.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Returns the replicas that await repair.
    pub fn damaged(&self) -> impl Iterator<Item = (BrokerId, TopicId, PartitionIndex)> + '_ {
        self.conditions.iter().flat_map(|(id, condition)| {
            let topics = condition.damaged.iter();
            topics.flat_map(move |(topic, all)| all.iter().map(move |index| (*id, *topic, *index)))
        })
    }

    /// Returns the brokers that have run out of file descriptors.
    pub fn without_descriptors(&self) -> impl Iterator<Item = BrokerId> + '_ {
        let conditions = self.conditions.iter();
        conditions.filter_map(|(id, it)| it.lacks_descriptors.then_some(*id))
    }

    /// Returns the disk of each log directory.
    pub fn disks(&self) -> impl Iterator<Item = (BrokerId, &DiskCondition)> {
        let conditions = self.conditions.iter();
        conditions.flat_map(|(id, it)| it.disks.values().map(move |disk| (*id, disk)))
    }

    /// Returns the disks that are hung but online, or whose syncs are much slower than those of the
    /// other brokers.
    pub fn slow_disks(&self) -> impl Iterator<Item = (BrokerId, &DiskCondition)> {
        let disks = self.conditions.iter().flat_map(|(broker, condition)| {
            let disks = condition.disks.iter();
            disks.map(move |(directory, disk)| (*broker, *directory, disk))
        });
        disks.filter_map(|(broker, directory, disk)| {
            let others = self.disks().filter(|(other, _)| *other != broker);
            let others = others.filter_map(|(_, it)| it.sync_ms);
            let is_slow = self.hangs.is_endured(broker, directory)
                || disk.sync_ms.is_some_and(|ms| is_slow_disk(ms, others));
            is_slow.then_some((broker, disk))
        })
    }
}

/// Whether syncs of `ms` are much slower than those of the other nodes in the same role.
pub fn is_slow_disk(ms: u64, others: impl Iterator<Item = u64>) -> bool {
    if ms < SLOW_SYNC_MS {
        return false;
    }
    let mut others: Vec<u64> = others.collect();
    others.sort_unstable();
    let median = others.get(others.len().saturating_sub(1) / 2);
    ms >= median.map_or(SLOW_SYNC_ALONE_MS, |it| it.saturating_mul(SLOW_FACTOR))
}

fn full(condition: &Condition) -> impl Iterator<Item = DirectoryId> + '_ {
    let disks = condition.disks.iter();
    disks.filter(|(_, disk)| disk.is_full).map(|(id, _)| *id)
}
