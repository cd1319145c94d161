//! The balancer's model of the cluster, in which all running and planned replica moves are treated
//! as finished.
//!
//! Brokers and partitions are identified by their indexes in [`Model::nodes`] and [`Model::parts`].
//! Whatever the reason for a move, this module enforces the limits on disk space, replicas per
//! broker and concurrent moves.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use kuorum_metadata::image::{BrokerImage, MetadataImage, PartitionImage};
use kuorum_metadata::usage::{DiskUsage, Usage};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::blocker::{Blocker, Obstacle};
use super::settings::Settings;
use super::standings::{Pressure, Standing, Standings};
use super::{
    BalancerGoal, HEALING_LIMIT, MAX_MOVES, MAX_MOVES_PER_BROKER, Move, Plan, RELIEVED,
    TARGET_LIMIT,
};
use crate::racks::RackSettings;

type PartitionKey = (TopicId, PartitionIndex);

pub(super) struct Model<'a> {
    image: &'a MetadataImage,
    pub settings: Settings,
    pub standings: &'a Standings,
    /// The brokers, by id.
    pub nodes: Vec<Node<'a>>,
    /// The partitions, topic by topic.
    pub parts: Vec<Part<'a>>,
    pub topics: Vec<Topic>,
    pub moves: Vec<Move>,
    pub queued: usize,
    /// The number of replica moves by the balancer, across the cluster, that need to copy records
    /// to a new replica. Used to limit how many run at once.
    pub copying: usize,
    blockers: BTreeMap<(Option<BrokerId>, Obstacle), Vec<PartitionKey>>,
}

pub(super) struct Node<'a> {
    pub broker: &'a BrokerImage,
    pub standing: Standing,
    pub is_up: bool,
    /// How much longer the broker must stay offline before its replicas are replaced.
    pub broker_wait: Duration,
    pub directory_wait: Duration,
    pub pressure: Pressure,
    /// Identifies the broker's rack, by the index of the first broker in that rack.
    rack: Option<usize>,
    pub has_reported: bool,
    is_degraded: bool,
    disk: Option<DiskUsage>,
    /// The bytes that new replicas still have to copy to this broker. They are not in its reported
    /// disk usage yet.
    arriving_bytes: u64,
    /// The reported size of the replicas that are moving, or have moved, off this broker.
    leaving_bytes: u64,
    /// The number of replicas on this broker, including those that are being moved off it.
    hosted: usize,
    pub replicas: usize,
    pub preferred: usize,
    /// The number of the balancer's moves that copy records to or from this broker.
    copying: usize,
}

pub(super) struct Part<'a> {
    pub topic_id: TopicId,
    /// The topic's position in [`Model::topics`].
    pub topic: usize,
    pub index: PartitionIndex,
    pub image: &'a PartitionImage,
    /// The target replicas, preferred leader first.
    pub replicas: Vec<usize>,
    pub size: Option<u64>,
    /// If the balancer is currently moving a replica of this partition, the reason for that move.
    pub running: Option<BalancerGoal>,
    /// Whether the current plan already reassigns this partition.
    pub is_planned: bool,
}

pub(super) struct Topic {
    pub parts: Range<usize>,
    pub racks: RackSettings,
    /// The number of the topic's replicas on each broker. It is computed lazily, because most plans
    /// need it for only a few topics.
    counts: OnceCell<Vec<u32>>,
}

impl Node<'_> {
    /// Whether the broker can take one more replica of this size.
    pub(super) fn has_room(&self, size: u64, goal: BalancerGoal) -> bool {
        let percent = match (goal, self.pressure) {
            (BalancerGoal::Decommission | BalancerGoal::Heal, _) => HEALING_LIMIT,
            // Do not move replicas to a broker that has a failed log directory. That directory
            // might hold an old log of the same partition. Once it is repaired, the broker would
            // find two logs of one partition and refuse to start.
            _ if self.is_degraded => return false,
            (_, Pressure::Normal) => TARGET_LIMIT,
            (_, Pressure::Relieved) => RELIEVED,
            (_, Pressure::Overfull) => return false,
        };
        let limit = self.broker.replica_limit;
        let arriving = self.arriving_bytes.saturating_add(size);
        self.has_reported
            && limit.is_none_or(|limit| self.hosted < limit as usize)
            && self
                .disk
                .is_none_or(|disk| !disk.plus(arriving).exceeds(percent))
    }

    /// Whether the disk will still be more than `percent` full after the replicas that are moving
    /// away are deleted.
    pub(super) fn stays_above(&self, percent: u64) -> bool {
        self.disk
            .is_some_and(|disk| disk.minus(self.leaving_bytes).exceeds(percent))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.copying >= MAX_MOVES_PER_BROKER
    }
}

impl<'a> Model<'a> {
    pub(super) fn new(
        image: &'a MetadataImage,
        standings: &'a Standings,
        usage: &Usage,
        settings: Settings,
    ) -> Self {
        let delay = settings.replace_after;
        let node = |broker: &'a BrokerImage| Node {
            broker,
            standing: standings.standing(broker, delay),
            is_up: standings.is_up(broker.id),
            broker_wait: standings.broker_wait(broker.id, delay),
            directory_wait: standings.directory_wait(broker.id, delay),
            pressure: standings.pressure(broker.id),
            rack: image
                .brokers()
                .position(|other| other.rack.is_some() && other.rack == broker.rack),
            has_reported: usage.brokers.contains_key(&broker.id),
            is_degraded: usage.degraded.contains(&broker.id),
            disk: usage.brokers.get(&broker.id).copied().flatten(),
            arriving_bytes: 0,
            leaving_bytes: 0,
            hosted: image.load(broker.id).replicas,
            replicas: 0,
            preferred: 0,
            copying: 0,
        };
        let mut model = Self {
            image,
            settings,
            standings,
            nodes: image.brokers().map(|broker| node(broker)).collect(),
            parts: Vec::new(),
            topics: Vec::new(),
            moves: Vec::new(),
            queued: 0,
            copying: 0,
            blockers: BTreeMap::new(),
        };
        for topic in image.topics() {
            let first = model.parts.len();
            for (index, partition) in &topic.partitions {
                let running = image.balancer_goal(topic.id, *index);
                model.add(topic.id, *index, partition, running, usage);
            }
            model.topics.push(Topic {
                parts: first..model.parts.len(),
                racks: RackSettings::of(image, &topic.name),
                counts: OnceCell::new(),
            });
        }
        model
    }

    fn add(
        &mut self,
        topic_id: TopicId,
        index: PartitionIndex,
        image: &'a PartitionImage,
        running: Option<BalancerGoal>,
        usage: &Usage,
    ) {
        let target = image.target_replicas();
        let replicas: Option<Vec<usize>> = target.iter().map(|id| self.position(*id)).collect();
        let Some(replicas) = replicas else {
            return;
        };
        let sizes = usage.of(topic_id, index);
        for (rank, node) in replicas.iter().enumerate() {
            let node = &mut self.nodes[*node];
            node.replicas += 1;
            node.preferred += usize::from(rank == 0);
            // The broker's disk usage dates from its last report. Add the bytes that this replica
            // still had to copy at that time. Those bytes are missing from the reported usage even
            // if the move has started or finished since.
            let missing = sizes.missing(&[node.broker.id]).unwrap_or(0);
            node.arriving_bytes = node.arriving_bytes.saturating_add(missing);
        }
        for left in sizes.0.iter().filter(|it| !target.contains(&it.broker)) {
            if let Some(node) = self.position(left.broker) {
                let node = &mut self.nodes[node];
                node.leaving_bytes = node.leaving_bytes.saturating_add(left.bytes);
            }
        }
        self.parts.push(Part {
            topic_id,
            topic: self.topics.len(),
            index,
            image,
            replicas,
            size: sizes.size(),
            running,
            is_planned: false,
        });
        let copiers = self.running_copiers(self.parts.len() - 1);
        self.exchange_copiers(&[], &copiers);
    }

    fn position(&self, id: BrokerId) -> Option<usize> {
        self.nodes
            .binary_search_by_key(&id, |node| node.broker.id)
            .ok()
    }

    /// The number of replicas of the partition's topic on a broker.
    pub(super) fn topic_count(&self, topic: usize, node: usize) -> usize {
        let topic = &self.topics[topic];
        let parts = &self.parts[topic.parts.clone()];
        if let [only] = parts {
            return usize::from(only.replicas.contains(&node));
        }
        let counts = topic.counts.get_or_init(|| {
            let mut counts = vec![0; self.nodes.len()];
            for replica in parts.iter().flat_map(|part| &part.replicas) {
                counts[*replica] += 1;
            }
            counts
        });
        counts[node] as usize
    }

    /// Counts the brokers in `replicas` that are in the same rack as the broker `node`, leaving out
    /// the broker `except`. Returns 0 if `node` has no rack.
    pub(super) fn rack_mates(&self, node: usize, replicas: &[usize], except: usize) -> usize {
        let Some(rack) = self.nodes[node].rack else {
            return 0;
        };
        let is_mate = |other: &&usize| **other != except && self.nodes[**other].rack == Some(rack);
        replicas.iter().filter(is_mate).count()
    }

    /// Returns the position of a broker's rack in the `leader.preferred.racks` of a partition's topic.
    pub(super) fn rack_rank(&self, part: &Part<'_>, node: usize) -> usize {
        (self.topics[part.topic].racks).rank(self.nodes[node].broker.rack.as_deref())
    }

    /// Whether a partition may move to the brokers `target`, as far as `min.insync.racks` goes.
    #[cfg_attr(feature = "mutations", without(BalancerIgnoresMinRacks => true))]
    pub(super) fn keeps_min_racks(&self, part: &Part<'_>, target: &[usize]) -> bool {
        let racks = &self.topics[part.topic].racks;
        racks.min <= 1 || !racks.is_broken_by(self.image, &part.image.replicas, &self.ids(target))
    }

    /// Whether a partition whose other replicas are on the brokers `kept` needs one more rack for
    /// `min.insync.racks`, and the broker `node` would provide it.
    pub(super) fn adds_needed_rack(&self, part: &Part<'_>, kept: &[usize], node: usize) -> bool {
        let min = self.topics[part.topic].racks.min;
        let count = |nodes: &[usize]| crate::racks::count(self.image, &self.ids(nodes));
        min > 1 && count(kept) < min && count(&[kept, &[node]].concat()) > count(kept)
    }

    fn ids(&self, nodes: &[usize]) -> Vec<BrokerId> {
        (nodes.iter().map(|node| self.nodes[*node].broker.id)).collect()
    }

    /// Returns the brokers that must send or receive records if the partition is reassigned to the
    /// brokers `target`: the leader, and each new replica that is not in sync yet. Empty if there
    /// is nothing to copy.
    fn copiers(&self, part: usize, target: &[usize]) -> Vec<usize> {
        let image = self.parts[part].image;
        let copies = |node: &usize| {
            let id = self.nodes[*node].broker.id;
            let is_new = image.adding_replicas.contains(&id) || !image.replicas.contains(&id);
            is_new && !image.isr.contains(&id)
        };
        let mut copiers: Vec<usize> = target.iter().copied().filter(copies).collect();
        if !copiers.is_empty() {
            copiers.extend(image.leader.and_then(|leader| self.position(leader)));
        }
        copiers
    }

    fn running_copiers(&self, part: usize) -> Vec<usize> {
        match self.parts[part].running {
            Some(_) => self.copiers(part, &self.parts[part].replicas),
            None => Vec::new(),
        }
    }

    fn exchange_copiers(&mut self, before: &[usize], after: &[usize]) {
        self.copying += usize::from(!after.is_empty());
        self.copying -= usize::from(!before.is_empty());
        for node in after {
            self.nodes[*node].copying += 1;
        }
        for node in before {
            self.nodes[*node].copying -= 1;
        }
    }

    /// Whether no further move that copies records can start, because the limit on concurrent
    /// replica moves has been reached or too many brokers are offline.
    pub(super) fn is_saturated(&self) -> bool {
        self.standings.mass_outage().is_some() || self.copying.max(self.moves.len()) >= MAX_MOVES
    }

    /// Whether a move of the partition to the replicas `target` can start now: it must stay within
    /// the limits on concurrent moves, and no move starts while too many brokers are offline. If it
    /// replaces a running move, it takes over that move's share of the limits.
    pub(super) fn can_start(&self, part: usize, target: &[usize]) -> bool {
        if self.standings.mass_outage().is_some() || self.moves.len() >= MAX_MOVES {
            return false;
        }
        let (before, after) = (self.running_copiers(part), self.copiers(part, target));
        let is_free = |node: &usize| before.contains(node) || !self.nodes[*node].is_busy();
        let fits = after.is_empty() || !before.is_empty() || self.copying < MAX_MOVES;
        fits && after.iter().all(is_free)
    }

    /// Reassigns the partition to the replicas `target` in the model. The move is added to the plan
    /// if it can start now. Otherwise it is only counted as queued, but its disk space on the
    /// target brokers is still reserved.
    pub(super) fn propose(&mut self, part: usize, target: Vec<usize>, goal: BalancerGoal) {
        if self.can_start(part, &target) {
            let (before, after) = (self.running_copiers(part), self.copiers(part, &target));
            self.exchange_copiers(&before, &after);
            self.moves.push(Move {
                topic_id: self.parts[part].topic_id,
                partition: self.parts[part].index,
                goal,
                replicas: self.ids(&target),
            });
        } else {
            self.queued += 1;
        }
        let part = &mut self.parts[part];
        let size = part.size.unwrap_or(0);
        let mut counts = self.topics[part.topic].counts.get_mut();
        self.nodes[part.replicas[0]].preferred -= 1;
        self.nodes[target[0]].preferred += 1;
        for position in part.replicas.iter().filter(|node| !target.contains(node)) {
            let node = &mut self.nodes[*position];
            node.replicas -= 1;
            node.leaving_bytes = node.leaving_bytes.saturating_add(size);
            if let Some(counts) = &mut counts {
                counts[*position] -= 1;
            }
        }
        for position in target.iter().filter(|node| !part.replicas.contains(node)) {
            let node = &mut self.nodes[*position];
            node.replicas += 1;
            if !part.image.replicas.contains(&node.broker.id) {
                node.hosted += 1;
                node.arriving_bytes = node.arriving_bytes.saturating_add(size);
            }
            if let Some(counts) = &mut counts {
                counts[*position] += 1;
            }
        }
        part.replicas = target;
        part.is_planned = true;
    }

    /// Notes that an obstacle blocks the moves of a broker, or of one of its partitions.
    pub(super) fn block(&mut self, broker: BrokerId, obstacle: Obstacle, part: Option<usize>) {
        let partitions = self.blockers.entry((Some(broker), obstacle)).or_default();
        partitions.extend(part.map(|part| (self.parts[part].topic_id, self.parts[part].index)));
    }

    pub(super) fn into_plan(mut self) -> Plan {
        if let Some((out, total)) = self.standings.mass_outage()
            && (self.queued > 0 || !self.blockers.is_empty())
        {
            // While too many brokers are offline, the countdowns to replacing an offline broker's
            // replicas are paused. Remove the `Waiting` blockers, because the remaining times that
            // they report would be wrong.
            self.blockers
                .retain(|(_, obstacle), _| !matches!(obstacle, Obstacle::Waiting(_)));
            self.blockers.insert(
                (None, Obstacle::TooManyBrokersOut { out, total }),
                Vec::new(),
            );
        }
        let blockers = self.blockers.into_iter();
        let is_gone = |node: &&Node<'_>| {
            node.standing == Standing::Decommissioning
                && node.hosted == 0
                && node.broker_wait.is_zero()
        };
        Plan {
            moves: self.moves,
            queued: self.queued,
            blockers: blockers
                .map(|((broker, obstacle), partitions)| Blocker {
                    obstacle,
                    broker,
                    partitions,
                })
                .collect(),
            unregister: self
                .nodes
                .iter()
                .filter(is_gone)
                .map(|node| node.broker.id)
                .collect(),
        }
    }
}
