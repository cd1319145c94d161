//! Replica placement for new partitions.
//!
//! Invariant: placement is deterministic given the image and the seed. Replicas of a partition
//! never share a broker, and share a rack only if there are more replicas than racks. Brokers that
//! are fenced or shutting down never lead, and are a last resort unless the topic has
//! `min.insync.racks`. Decommissioned ones are left out. No broker exceeds its reported replica limit, except for coordinator topics, which consumer
//! groups cannot work without.

use kuorum_metadata::Refusal;
use kuorum_metadata::image::{BrokerImage, MetadataImage, is_internal_topic};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

use super::Random;
use super::racks::RackSettings;

/// Maximum number of brokers listed in an error message.
const MAX_LISTED_BROKERS: usize = 5;

/// Places new partitions and tracks the resulting load of each broker.
#[derive(Clone, Debug)]
pub struct Placer {
    brokers: Vec<Candidate>,
    room: LimitPolicy,
    racks: RackSettings,
}

/// How placement treats the brokers' replica limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitPolicy {
    /// Limits are ignored.
    Unlimited,
    /// Full brokers are skipped.
    Limited,
    /// Brokers that have reached their replica limit are skipped, and those furthest below their
    /// limit are chosen first. The replicas may end up unevenly spread, but a placement is always
    /// found if one exists.
    Scarce,
}

#[derive(Clone, Debug)]
struct Candidate {
    id: BrokerId,
    rack: Option<String>,
    /// Whether the broker counts for its rack in `min.insync.racks`.
    has_confirmed_rack: bool,
    active: bool,
    /// The number of partitions for which the broker is the preferred leader.
    leads: usize,
    /// The number of replicas on the broker.
    holds: usize,
    /// The number of replicas that the broker had before this placer added any.
    held: usize,
    limit: Option<u32>,
}

impl Candidate {
    fn has_capacity(&self) -> bool {
        has_capacity(self.holds, self.limit)
    }

    /// How many more replicas the broker can host.
    fn room(&self) -> usize {
        let limit = self.limit.map_or(usize::MAX, |limit| limit as usize);
        limit.saturating_sub(self.holds)
    }
}

fn has_capacity(holds: usize, limit: Option<u32>) -> bool {
    limit.is_none_or(|limit| holds < limit as usize)
}

impl Placer {
    /// Creates a placer from the current broker load. Ties are broken in an order drawn from
    /// `random`.
    pub fn new(image: &MetadataImage, random: &mut Random) -> Self {
        let mut brokers: Vec<Candidate> = image
            .brokers()
            .filter(|broker| !broker.decommissioning)
            .map(|broker| {
                let load = image.load(broker.id);
                Candidate {
                    id: broker.id,
                    rack: broker.rack.clone(),
                    has_confirmed_rack: broker.confirmed_rack().is_some(),
                    active: broker.is_active(),
                    leads: load.preferred,
                    holds: load.replicas,
                    held: load.replicas,
                    limit: broker.replica_limit,
                }
            })
            .collect();
        for last in (1..brokers.len()).rev() {
            brokers.swap(last, random.below(last + 1));
        }
        Self {
            brokers,
            room: LimitPolicy::Limited,
            racks: RackSettings::default(),
        }
    }

    /// Creates a placer that uses only `brokers`, as if they were active and had no replicas.
    pub(super) fn empty(image: &MetadataImage, brokers: &[BrokerId], random: &mut Random) -> Self {
        let mut placer = Self::new(image, random);
        placer.brokers.retain(|it| brokers.contains(&it.id));
        for broker in &mut placer.brokers {
            (broker.active, broker.leads, broker.holds, broker.held) = (true, 0, 0, 0);
        }
        placer
    }

    /// Returns a scratch copy of the placer for placing one topic's replicas. If the topic is
    /// rejected halfway, the copy is dropped, so that the replicas placed so far do not count
    /// towards the brokers' load.
    #[must_use]
    pub fn trial(&self, topic: &str, racks: RackSettings) -> Self {
        let room = match is_internal_topic(topic) {
            true => LimitPolicy::Unlimited,
            false => LimitPolicy::Limited,
        };
        Self {
            brokers: self.brokers.clone(),
            room,
            racks,
        }
    }

    /// Places all `partitions`, or none on error.
    pub fn place_all(
        &mut self,
        partitions: usize,
        replication_factor: usize,
    ) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        let place = |room| {
            let mut trial = Self {
                room,
                ..self.clone()
            };
            let placed: Result<Vec<_>, Refusal> = (0..partitions)
                .map(|_| trial.place(replication_factor))
                .collect();
            placed.map(|placed| (placed, trial))
        };
        let (placed, after) = match place(self.room) {
            // Balanced placement hit the brokers' replica limits. The partitions may still fit, so
            // retry, choosing the brokers with the most free capacity first.
            Err(refusal) if refusal.code == ErrorCode::PolicyViolation => {
                place(LimitPolicy::Scarce)?
            }
            done => done?,
        };
        *self = after;
        Ok(placed)
    }

    /// Places one partition: the leader on the broker with the fewest leaderships, the followers on
    /// the least loaded brokers in other racks. `leader.preferred.racks` outranks the number of
    /// leaderships, and orders the followers.
    fn place(&mut self, replication_factor: usize) -> Result<Vec<BrokerId>, Refusal> {
        let registered = self.brokers.len();
        if replication_factor > registered {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "{replication_factor} replicas need as many brokers, and only {registered} are registered"
                ),
            ));
        }
        let mut alive = self.brokers.iter().filter(|broker| broker.active);
        if alive.next().is_none() {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicationFactor,
                "no broker is alive to lead a new partition",
            ));
        }
        let has_capacity = |place: &usize| {
            self.room == LimitPolicy::Unlimited || self.brokers[*place].has_capacity()
        };
        let scarcity = |place: usize| match self.room {
            LimitPolicy::Scarce => usize::MAX - self.brokers[place].room(),
            LimitPolicy::Unlimited | LimitPolicy::Limited => 0,
        };
        let leader = (0..registered)
            .filter(|place| self.brokers[*place].active && has_capacity(place))
            .min_by_key(|place| {
                let broker = &self.brokers[*place];
                let racks = (self.rack_penalty(*place, &[]), self.rack_rank(*place));
                (racks, scarcity(*place), broker.leads, broker.holds)
            });
        let Some(leader) = leader else {
            return Err(self.capacity_error());
        };
        // The first follower takes over if the leader fails. Choose a different one for each
        // partition that this broker leads, so that a failover spreads its load over several
        // brokers.
        let turn = self.brokers[leader].leads;
        let mut chosen = vec![leader];
        while chosen.len() < replication_factor {
            let next = (0..registered)
                .filter(|place| !chosen.contains(place) && has_capacity(place))
                .min_by_key(|place| {
                    let preference = self.preference(*place, leader, turn, &chosen);
                    (
                        self.rack_penalty(*place, &chosen),
                        scarcity(*place),
                        preference,
                    )
                });
            let Some(next) = next else {
                return Err(self.capacity_error());
            };
            chosen.push(next);
        }
        chosen[1..].sort_by_key(|place| self.rack_rank(*place));
        self.brokers[leader].leads += 1;
        for place in &chosen {
            self.brokers[*place].holds += 1;
        }
        Ok(chosen
            .into_iter()
            .map(|place| self.brokers[place].id)
            .collect())
    }

    /// Adds a manually assigned partition to the brokers' load counts. Fails if that would exceed a
    /// broker's replica limit.
    pub fn take(&mut self, replicas: &[BrokerId]) -> Result<(), Refusal> {
        for broker in &mut self.brokers {
            if !replicas.contains(&broker.id) {
                continue;
            }
            if self.room != LimitPolicy::Unlimited && !broker.has_capacity() {
                let broker = (broker.id, broker.held, broker.limit);
                return Err(capacity_error(std::iter::once(broker)));
            }
            broker.holds += 1;
            broker.leads += usize::from(replicas.first() == Some(&broker.id));
        }
        Ok(())
    }

    fn capacity_error(&self) -> Refusal {
        let mut full: Vec<&Candidate> = self.brokers.iter().collect();
        full.retain(|broker| !broker.has_capacity());
        full.sort_by_key(|broker| broker.id);
        capacity_error(
            full.into_iter()
                .map(|broker| (broker.id, broker.held, broker.limit)),
        )
    }

    fn rack_rank(&self, place: usize) -> usize {
        self.racks.rank(self.brokers[place].rack.as_deref())
    }

    /// With `min.insync.racks`, spreading over the racks comes before all other aims, even if that
    /// takes a fenced broker. The lowest result wins.
    fn rack_penalty(&self, place: usize, chosen: &[usize]) -> usize {
        match self.brokers[place].has_confirmed_rack {
            _ if self.racks.min <= 1 => 0,
            true => self.rack_mates(place, chosen),
            false => usize::MAX,
        }
    }

    /// Counts the `chosen` brokers that are in the same rack as the broker at `place`.
    fn rack_mates(&self, place: usize, chosen: &[usize]) -> usize {
        let rack = &self.brokers[place].rack;
        let is_mate = |other: &&usize| rack.is_some() && self.brokers[**other].rack == *rack;
        chosen.iter().filter(is_mate).count()
    }

    /// Ranks a broker as a candidate for a follower replica of a new partition. The lowest result
    /// wins. Active brokers come first, then those in a rack that the partition does not use yet,
    /// then the least loaded. Ties are broken round-robin.
    fn preference(
        &self,
        place: usize,
        leader: usize,
        turn: usize,
        chosen: &[usize],
    ) -> (bool, usize, usize, usize) {
        let broker = &self.brokers[place];
        let same_rack = self.rack_mates(place, chosen);
        let others = self.brokers.len() - 1;
        let distance = (place + self.brokers.len() - leader - 1) % self.brokers.len();
        let by_turns = (distance + others - turn % others) % others;
        (!broker.active, same_rack, broker.holds, by_turns)
    }
}

/// Checks that each of these brokers has capacity for one more replica.
pub(super) fn check_capacity(image: &MetadataImage, added: &[BrokerId]) -> Result<(), Refusal> {
    let told = |broker: &BrokerImage| {
        let holds = image.load(broker.id).replicas;
        (broker.id, holds, broker.replica_limit)
    };
    let brokers = added.iter().filter_map(|id| image.broker(*id));
    let mut full = brokers
        .map(|broker| told(broker))
        .filter(|(_, holds, limit)| !has_capacity(*holds, *limit))
        .peekable();
    match full.peek() {
        None => Ok(()),
        Some(_) => Err(capacity_error(full)),
    }
}

/// Builds the error that lists the full brokers, given as (id, replica count, limit).
fn capacity_error(brokers: impl Iterator<Item = (BrokerId, usize, Option<u32>)>) -> Refusal {
    let mut told: Vec<String> = brokers
        .map(|(id, holds, limit)| {
            let limit = limit.map_or_else(String::new, |limit| format!(" of at most {limit}"));
            format!("broker {id} holds {holds}{limit}")
        })
        .collect();
    let others = told.len().saturating_sub(MAX_LISTED_BROKERS);
    told.truncate(MAX_LISTED_BROKERS);
    if others > 0 {
        told.push(format!("and {others} more"));
    }
    Refusal::new(
        ErrorCode::PolicyViolation,
        format!(
            "the brokers have no room for so many replicas: {}. A broker holds at most half as many replicas as it may have files \
             open: raise that limit (ulimit -Hn) and restart it, or add brokers",
            told.join(", ")
        ),
    )
}
