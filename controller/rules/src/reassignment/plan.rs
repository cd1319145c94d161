//! Proposes replica assignments for an operator. Nothing here changes the metadata.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::Refusal;
use kuorum_metadata::image::{MetadataImage, TopicImage};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex};

/// The planned assignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The partition's current replicas or, if it is already being reassigned, the replicas that it
    /// will have afterwards.
    pub now: Vec<BrokerId>,
    /// The proposed replicas, preferred leader first.
    pub replicas: Vec<BrokerId>,
}

/// Proposes a replica assignment that places the partitions of `topics` on exactly the given
/// `brokers`. Replicas and leaderships are spread evenly, and a partition's replicas use distinct
/// racks if there are enough. A replica stays where it is if that fits these goals. The plan is
/// deterministic and is not applied.
///
/// # Errors
///
/// If a topic or broker is unknown, a broker is named twice, or a partition has more replicas than
/// there are brokers.
pub fn plan(
    image: &MetadataImage,
    topics: &[String],
    brokers: &[BrokerId],
) -> Result<Vec<Planned>, Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    let mut chosen = BTreeSet::new();
    if let Some(twice) = brokers.iter().find(|id| !chosen.insert(**id)) {
        return refuse(format!("brokers: broker {twice} is named twice"));
    }
    if let Some(unknown) = brokers.iter().find(|id| image.broker(**id).is_none()) {
        return refuse(format!("brokers: broker {unknown} is not registered"));
    }
    let mut partitions = Vec::new();
    let mut named = BTreeSet::new();
    for name in topics {
        let topic = find_topic(image, name)?;
        if !named.insert(name) {
            continue;
        }
        for (index, partition) in &topic.partitions {
            let now = partition.target_replicas();
            if now.len() > brokers.len() {
                return refuse(format!(
                    "brokers: {name}-{index} has {} replicas, and only {} broker(s) are given",
                    now.len(),
                    brokers.len()
                ));
            }
            partitions.push((name, *index, now));
        }
    }
    let wanted: usize = partitions.iter().map(|(_, _, now)| now.len()).sum();
    let mut shares = PlannedLoad::new(image, &chosen, wanted);
    let stay: Vec<Vec<BrokerId>> = partitions
        .iter()
        .map(|(_, _, now)| shares.keep(now))
        .collect();
    let placed: Vec<Vec<BrokerId>> = partitions
        .iter()
        .zip(stay)
        .enumerate()
        .map(|(turn, ((_, _, now), stay))| shares.fill(stay, now.len(), turn))
        .collect();
    let leaders_most = partitions.len().div_ceil(chosen.len().max(1));
    Ok(partitions
        .into_iter()
        .zip(placed)
        .map(|((topic, partition, now), replicas)| Planned {
            topic: topic.clone(),
            partition,
            replicas: shares.lead(replicas, now.first().copied(), leaders_most),
            now,
        })
        .collect())
}

/// Proposes more replicas, on active brokers, for the partitions of `topics` that have fewer than
/// `factor`. No replica is moved or removed.
pub fn plan_more_replicas(
    image: &MetadataImage,
    topics: &[String],
    factor: usize,
) -> Result<Vec<Planned>, Refusal> {
    let usable = image
        .brokers()
        .filter(|it| it.is_active() && !it.decommissioning);
    let brokers: BTreeSet<BrokerId> = usable.map(|broker| broker.id).collect();
    if !(1..=brokers.len()).contains(&factor) {
        let most = brokers.len();
        return Err(Refusal::new(
            ErrorCode::InvalidReplicationFactor,
            format!("replication_factor: must be from 1 to the number of active brokers, {most}"),
        ));
    }
    let mut shares = PlannedLoad::new(image, &brokers, 0);
    let mut planned = Vec::new();
    for name in BTreeSet::from_iter(topics) {
        for (index, partition) in &find_topic(image, name)?.partitions {
            let now = partition.target_replicas();
            let mut replicas = shares.fill(now.clone(), factor, planned.len());
            if replicas != now {
                replicas = shares.lead(replicas, None, 0);
            }
            planned.push(Planned {
                topic: name.clone(),
                partition: *index,
                now,
                replicas,
            });
        }
    }
    Ok(planned)
}

/// Proposes exactly `per_rack` replicas in every rack for the partitions of `topics`. A replica
/// stays where it is if its rack has room for it, and new replicas go to active brokers.
pub fn plan_per_rack(
    image: &MetadataImage,
    topics: &[String],
    per_rack: usize,
) -> Result<Vec<Planned>, Refusal> {
    let racks = usable_brokers_by_rack(image, per_rack)?;
    let brokers = racks.values().flatten();
    let mut added = BTreeMap::from_iter(brokers.map(|id| (*id, 0_usize)));
    let mut planned = Vec::new();
    for name in BTreeSet::from_iter(topics) {
        for (index, partition) in &find_topic(image, name)?.partitions {
            let now = partition.target_replicas();
            let mut chosen = Vec::new();
            for brokers in racks.values() {
                let mut candidates = brokers.clone();
                candidates.sort_by_key(|id| {
                    let position = now.iter().position(|replica| replica == id);
                    let load = image.load(*id).replicas + added[id];
                    (
                        !partition.isr.contains(id),
                        position.unwrap_or(now.len()),
                        load,
                    )
                });
                chosen.extend(candidates.into_iter().take(per_rack));
            }
            let (mut replicas, new): (Vec<_>, Vec<_>) =
                chosen.into_iter().partition(|id| now.contains(id));
            replicas.sort_by_key(|id| now.iter().position(|replica| replica == id));
            for id in &new {
                *added.entry(*id).or_default() += 1;
            }
            replicas.extend(new);
            planned.push(Planned {
                topic: name.clone(),
                partition: *index,
                now,
                replicas,
            });
        }
    }
    Ok(planned)
}

/// Returns the active brokers of each rack. Fails unless there are several racks, and each has at
/// least `per_rack` such brokers.
fn usable_brokers_by_rack(
    image: &MetadataImage,
    per_rack: usize,
) -> Result<BTreeMap<&str, Vec<BrokerId>>, Refusal> {
    let refuse = |why: String| {
        let message = format!("replicas_per_rack: {why}");
        Err(Refusal::new(ErrorCode::InvalidReplicationFactor, message))
    };
    let mut racks: BTreeMap<&str, Vec<BrokerId>> = BTreeMap::new();
    for broker in image.brokers().filter(|broker| !broker.decommissioning) {
        let Some(rack) = broker.confirmed_rack() else {
            return refuse(format!("broker {} has no confirmed broker.rack", broker.id));
        };
        let usable = racks.entry(rack).or_default();
        usable.extend(broker.is_active().then_some(broker.id));
    }
    if per_rack == 0 {
        return refuse("must be at least 1".to_owned());
    }
    if racks.len() < 2 {
        return refuse("the brokers are not in several racks".to_owned());
    }
    match racks.iter().find(|(_, usable)| usable.len() < per_rack) {
        Some((rack, usable)) => refuse(format!(
            "rack {rack} has {} active broker(s), fewer than {per_rack}",
            usable.len()
        )),
        None => Ok(racks),
    }
}

fn find_topic<'a>(image: &'a MetadataImage, name: &str) -> Result<&'a TopicImage, Refusal> {
    let topic = image.topic(name).map(|topic| &**topic);
    topic.ok_or_else(|| {
        let message = format!("topics: there is no topic {name}");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
    })
}

/// The replicas and leaderships assigned to each broker so far in a plan.
struct PlannedLoad {
    racks: BTreeMap<BrokerId, Option<String>>,
    holds: BTreeMap<BrokerId, usize>,
    leads: BTreeMap<BrokerId, usize>,
    /// The maximum number of replicas that the plan leaves in place on one broker: the total number
    /// of replicas divided by the number of brokers, rounded up.
    most: usize,
    rack_count: usize,
}

impl PlannedLoad {
    fn new(image: &MetadataImage, brokers: &BTreeSet<BrokerId>, wanted: usize) -> Self {
        let rack = |id: &BrokerId| image.broker(*id).and_then(|broker| broker.rack.clone());
        let racks: BTreeMap<_, _> = brokers.iter().map(|id| (*id, rack(id))).collect();
        let distinct: BTreeSet<&String> = racks.values().flatten().collect();
        Self {
            rack_count: distinct.len(),
            holds: brokers.iter().map(|id| (*id, 0)).collect(),
            leads: brokers.iter().map(|id| (*id, 0)).collect(),
            most: wanted.div_ceil(brokers.len().max(1)),
            racks,
        }
    }

    /// Counts how many of `replicas` are in the same rack as `broker`.
    fn beside(&self, broker: BrokerId, replicas: &[BrokerId]) -> usize {
        let rack = self.racks.get(&broker).and_then(Option::as_ref);
        let same = |other: &&BrokerId| {
            rack.is_some() && self.racks.get(other).and_then(Option::as_ref) == rack
        };
        replicas.iter().filter(same).count()
    }

    /// Given a partition's current replicas in `now`, returns those that need not move. A replica
    /// can stay if its broker is one of the plan's target brokers, and neither that broker nor its
    /// rack would have more than an even share of replicas.
    fn keep(&mut self, now: &[BrokerId]) -> Vec<BrokerId> {
        let allowed = now.len().div_ceil(self.rack_count.max(1)).max(1);
        let mut stay = Vec::new();
        for replica in now {
            let fits = self.beside(*replica, &stay) < allowed;
            match self.holds.get_mut(replica) {
                Some(held) if *held < self.most && fits => {
                    *held += 1;
                    stay.push(*replica);
                }
                _ => {}
            }
        }
        stay
    }

    /// Adds brokers to `replicas` until it has `factor` entries. Prefers racks that the partition
    /// does not use yet, then the least loaded brokers, and breaks ties round-robin.
    fn fill(&mut self, mut replicas: Vec<BrokerId>, factor: usize, turn: usize) -> Vec<BrokerId> {
        while replicas.len() < factor {
            let count = self.holds.len();
            let next = self
                .holds
                .iter()
                .enumerate()
                .filter(|(_, (id, _))| !replicas.contains(id))
                .min_by_key(|(place, (id, held))| {
                    let by_turns = (place + count - turn % count) % count;
                    (self.beside(**id, &replicas), **held, by_turns)
                })
                .map(|(_, (id, _))| *id)
                .expect("there are at least as many brokers as replicas");
            *self.holds.entry(next).or_default() += 1;
            replicas.push(next);
        }
        replicas
    }

    /// Chooses the preferred leader and moves it to the front of `replicas`. The current one
    /// (`present`) is kept if it leads fewer than `most` partitions so far. Otherwise the replica
    /// with the fewest leaderships is chosen.
    fn lead(
        &mut self,
        mut replicas: Vec<BrokerId>,
        present: Option<BrokerId>,
        most: usize,
    ) -> Vec<BrokerId> {
        let leads = |id: &BrokerId| self.leads.get(id).copied().unwrap_or_default();
        let stays = present.filter(|id| replicas.contains(id) && leads(id) < most);
        let leader = stays.or_else(|| replicas.iter().copied().min_by_key(|id| leads(id)));
        if let Some(leader) = leader {
            *self.leads.entry(leader).or_default() += 1;
            replicas.retain(|replica| *replica != leader);
            replicas.insert(0, leader);
        }
        replicas
    }
}
