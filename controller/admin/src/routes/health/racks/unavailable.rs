//! Reports the partitions that wait for a rack, and decides whether to suggest giving one up.
//!
//! Invariant: the remedy names a rack only if giving it up lets partitions accept writes again, and
//! no other rack is an equally good choice.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::configs::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use kuorum_metadata::{MetadataImage, MinIsr, MinRacks, PartitionImage};
use kuorum_protocol::BrokerId;

use super::super::finding::{Finding, Item};
use super::{is_running, last_argument, needing_racks};

/// The internal topics, each with what stops while it refuses writes.
const SERVICES: [(&str, &str); 3] = [
    (CONSUMER_OFFSETS, "offset commits"),
    (TRANSACTION_STATE, "transactions"),
    (SHARE_GROUP_STATE, "share groups"),
];

/// What waits for one rack.
#[derive(Debug, Default)]
struct Awaited {
    partitions: usize,
    /// How many of the partitions would have enough racks if this rack were given up.
    released: usize,
    /// The rack's brokers that have replicas of the partitions.
    brokers: BTreeSet<BrokerId>,
}

/// Why a rack has no in-sync replica of the partitions that wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// None of its brokers is running.
    Gone,
    /// The brokers with the replicas are down, but others in the rack are running.
    PartlyDown,
    /// A broker with such a replica is running, so it is cut off or catching up.
    OutOfSync,
}

/// The partitions that have a leader, and enough racks among their replicas but not in their ISR.
#[derive(Debug, Default)]
struct Waiting<'a> {
    items: Vec<Item>,
    topics: BTreeSet<&'a str>,
    racks: BTreeMap<String, Awaited>,
    /// How many of the partitions also have fewer in-sync replicas than `min.insync.replicas`.
    short_of_replicas: usize,
    /// The racks that lead a waiting partition.
    waiting_leaders: BTreeSet<&'a str>,
    /// The racks that lead any partition which needs several racks.
    leaders: BTreeSet<&'a str>,
}

pub(super) fn finding(image: &MetadataImage, unheard: &[BrokerId]) -> Option<Finding> {
    let waiting = Waiting::find(image);
    if waiting.items.is_empty() {
        return None;
    }
    let (meaning, remedy) = (waiting.meaning(image), waiting.remedy(image, unheard));
    let finding = Finding::new(HealthCode::RackUnavailable, waiting.items);
    Some(finding.meaning(meaning).remedy(remedy))
}

impl<'a> Waiting<'a> {
    fn find(image: &'a MetadataImage) -> Self {
        let mut waiting = Self::default();
        for topic in image.topics() {
            for (index, partition, racks) in needing_racks(image, topic) {
                let Some(leader) = partition.leader else {
                    continue;
                };
                waiting.leaders.extend(image.confirmed_rack(leader));
                if racks.is_met_by(&partition.isr) || !racks.is_spanned_by(&partition.replicas) {
                    continue;
                }
                waiting.waiting_leaders.extend(image.confirmed_rack(leader));
                waiting.topics.insert(&topic.name);
                let replicas = MinIsr::of(image, &topic.name, partition).replicas;
                let has_enough = MinIsr::of_replicas(replicas).is_met_by(&partition.isr);
                waiting.short_of_replicas += usize::from(!has_enough);
                waiting.add(Item::partition(&topic.name, index), partition, &racks);
            }
        }
        waiting
    }

    fn add(&mut self, mut item: Item, partition: &PartitionImage, racks: &MinRacks) {
        let mut missing = Vec::new();
        for (rack, replicas) in &racks.replicas {
            let is_in_sync = replicas.iter().any(|id| partition.isr.contains(id));
            if is_in_sync || racks.waived.as_ref() == Some(rack) {
                continue;
            }
            let waiving = MinRacks {
                waived: Some(rack.clone()),
                ..racks.clone()
            };
            let is_released = racks.depends_on(rack) && waiving.is_met_by(&partition.isr);
            let awaited = self.racks.entry(rack.clone()).or_default();
            awaited.partitions += 1;
            awaited.released += usize::from(is_released);
            awaited.brokers.extend(replicas);
            item = item.on(replicas.iter().copied());
            missing.push(rack.as_str());
        }
        let detail = format!("(not in sync in rack {})", missing.join(", "));
        self.items.push(item.detail(detail));
    }

    fn state(&self, image: &MetadataImage, rack: &str) -> State {
        let mut brokers = self.racks[rack].brokers.iter();
        if brokers.any(|id| image.is_active(*id)) {
            State::OutOfSync
        } else if is_running(image, rack) {
            State::PartlyDown
        } else {
            State::Gone
        }
    }

    fn meaning(&self, image: &MetadataImage) -> String {
        let racks = self.racks.iter().map(|(rack, awaited)| {
            let state = match self.state(image, rack) {
                State::Gone => "is gone (all its brokers are fenced or stopping)",
                State::PartlyDown => {
                    "is partly down (its brokers with these replicas are not running)"
                }
                State::OutOfSync => "is running, but cut off or still catching up",
            };
            let count = awaited.partitions;
            format!("rack {rack} {state}, and {count} partition(s) wait for it")
        });
        let mut text = Vec::from_iter(racks).join("; ");
        text += ". They refuse acks=all and nothing new becomes readable, because their in-sync \
                 replicas are in fewer racks than min.insync.racks";
        let stopped = SERVICES.iter().filter(|it| self.topics.contains(it.0));
        let stopped = Vec::from_iter(stopped.map(|it| it.1)).join(", ");
        if !stopped.is_empty() {
            text = format!("{text}. This also stops {stopped}");
        }
        let is_mutual = |rack: &&String| {
            self.waiting_leaders.contains(rack.as_str())
                && self.state(image, rack) == State::OutOfSync
        };
        if self.racks.keys().filter(is_mutual).count() > 1 {
            text += ". The leaders in these racks wait for each other, so the racks have probably \
                     lost their link";
        }
        text
    }

    fn remedy(&self, image: &MetadataImage, unheard: &[BrokerId]) -> String {
        let repairs = self.racks.iter().map(|(rack, awaited)| {
            let brokers = Vec::from_iter(awaited.brokers.iter().map(ToString::to_string));
            let brokers = format!("rack {rack} (broker {})", brokers.join(", "));
            match self.state(image, rack) {
                State::Gone | State::PartlyDown => format!("start or reconnect {brokers}"),
                State::OutOfSync => format!("let {brokers} catch up, or restore its network"),
            }
        });
        let repairs = Vec::from_iter(repairs).join("; ");
        let repairs = format!("{repairs}. Writes then resume, and nothing is lost");
        match self.alternative(image, unheard) {
            Some(alternative) => format!("{repairs}. {alternative}"),
            None => repairs,
        }
    }

    /// Says how to go on without a rack, if that would help.
    fn alternative(&self, image: &MetadataImage, unheard: &[BrokerId]) -> Option<String> {
        if let Some((rack, _)) = image.given_up_rack()
            && !self.racks.contains_key(rack)
        {
            return Some(format!(
                "Rack {rack} is given up, so no other rack can be given up until it is in sync again"
            ));
        }
        let helpful = self.helpful_racks(image, unheard);
        let (gone, running): (Vec<&str>, Vec<&str>) =
            (helpful.iter()).partition(|rack| self.state(image, rack) == State::Gone);
        let short = match self.short_of_replicas {
            0 => String::new(),
            count => format!(
                " ({count} partition(s) also need more in-sync replicas for min.insync.replicas)"
            ),
        };
        let price = "with new records in fewer racks";
        let rack = match (&gone[..], &running[..]) {
            ([], []) => return None,
            ([rack], _) => rack,
            // A running rack that has leaders may be about to wait for the other racks in turn,
            // because the leaders of two sites do not notice a cut link at the same moment.
            ([], [rack]) if !self.leaders.contains(rack) => rack,
            _ => {
                return Some(format!(
                    "To go on sooner, {price}{short}, you must choose the one rack to do without. \
                     Keep the rack that your applications reach, and compare the choices with \
                     `kuorum racks give-up RACK --dry-run`"
                ));
            }
        };
        let argument = last_argument(rack);
        Some(format!(
            "To go on without rack {rack}, {price}{short}, run `kuorum racks give-up {argument}`"
        ))
    }

    /// Returns the racks that the controller would agree to give up, and for which that releases a
    /// partition. A rack that is partly down is omitted, because its running brokers would be fenced.
    fn helpful_racks(&self, image: &MetadataImage, unheard: &[BrokerId]) -> Vec<&str> {
        let given_up = image.given_up_rack().map(|(rack, _)| rack);
        let has_other_broker = |rack: &str| {
            let mut others = image
                .brokers()
                .filter(|it| it.rack.as_deref() != Some(rack));
            others.any(|broker| broker.is_active() && !unheard.contains(&broker.id))
        };
        let releasing = self.racks.iter().filter(|(_, it)| it.released > 0);
        releasing
            .map(|(rack, _)| rack.as_str())
            .filter(|rack| given_up.is_none_or(|given_up| given_up == *rack))
            .filter(|rack| self.state(image, rack) != State::PartlyDown && has_other_broker(rack))
            .collect()
    }
}
