//! Server-side assignors (KIP-848).
//!
//! Invariant: each partition of a subscribed topic is assigned to exactly one subscriber.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{PartitionIndex, TopicId};

use crate::records::consumer::Partitions;

/// A partition assignment strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances partition counts, keeping existing assignments where possible.
    Uniform,
    /// Gives each member a contiguous range of each topic's partitions, so that partitions with the
    /// same number in different topics go to the same member.
    Range,
}

/// A member as input to an assignor.
#[derive(Clone, Debug, Default)]
pub struct Subscriber<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub topics: BTreeSet<TopicId>,
    /// The member's previous target assignment.
    pub before: Option<&'a Partitions>,
}

impl Assignor {
    /// All assignors. The first is the default.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns Kafka's name for the assignor.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Looks up an assignor by name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Assigns the partitions of `topics`, which maps ids to partition counts. The result is in the
    /// order of `members`.
    #[must_use]
    pub fn assign(
        self,
        members: &[Subscriber<'_>],
        topics: &BTreeMap<TopicId, PartitionIndex>,
    ) -> Vec<Partitions> {
        match self {
            Self::Uniform => uniform(members, topics),
            Self::Range => range(members, topics),
        }
    }
}

fn range(
    members: &[Subscriber<'_>],
    topics: &BTreeMap<TopicId, PartitionIndex>,
) -> Vec<Partitions> {
    // Sort static members first, by instance id. A static member that restarts under a new member
    // id then keeps its place in the order, and so its partitions.
    let mut order: Vec<_> = (0..members.len()).collect();
    order.sort_by_key(|index| {
        let member = &members[*index];
        let name = member.instance_id.unwrap_or(member.member_id);
        (member.instance_id.is_none(), name)
    });
    let mut assigned = vec![Partitions::new(); members.len()];
    for (topic, count) in topics {
        let reads = |index: &&usize| members[**index].topics.contains(topic);
        let readers: Vec<_> = order.iter().filter(reads).collect();
        let Ok(among) = PartitionIndex::try_from(readers.len()) else {
            continue;
        };
        let mut next = 0;
        for (index, reader) in (0..among).zip(readers) {
            let share = count / among + PartitionIndex::from(index < count % among);
            if share > 0 {
                assigned[*reader].insert(*topic, (next..next + share).collect());
            }
            next += share;
        }
    }
    assigned
}

fn uniform(
    members: &[Subscriber<'_>],
    topics: &BTreeMap<TopicId, PartitionIndex>,
) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); members.len()];
    let mut free = BTreeMap::new();
    for (topic, count) in topics {
        let mut left: BTreeSet<_> = (0..*count).collect();
        for (member, assigned) in members.iter().zip(&mut assigned) {
            let before = member.before.and_then(|before| before.get(topic));
            let Some(before) = before.filter(|_| member.topics.contains(topic)) else {
                continue;
            };
            let kept: BTreeSet<_> = before.intersection(&left).copied().collect();
            left.retain(|partition| !kept.contains(partition));
            if !kept.is_empty() {
                assigned.insert(*topic, kept);
            }
        }
        free.insert(*topic, left);
    }
    let mut loads: Vec<usize> = assigned.iter().map(count).collect();
    for (topic, partitions) in free {
        let mut readers = readers(members, topic, &loads);
        for partition in partitions {
            let Some((load, reader)) = readers.pop_first() else {
                break;
            };
            let own = assigned[reader].entry(topic).or_default();
            own.insert(partition);
            loads[reader] = load + 1;
            readers.insert((load + 1, reader));
        }
    }
    // Move partitions between members until no topic can be balanced further. The loop terminates
    // because each move reduces the imbalance.
    while topics
        .keys()
        .any(|topic| balance(*topic, members, &mut loads, &mut assigned))
    {}
    assigned
}

/// Counts the partitions across all topics.
fn count(partitions: &Partitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

/// Returns the members that subscribe to a topic, each as (number of partitions assigned to it,
/// index of the member). The member with the fewest partitions comes first.
fn readers(
    members: &[Subscriber<'_>],
    topic: TopicId,
    loads: &[usize],
) -> BTreeSet<(usize, usize)> {
    let indexed = members.iter().enumerate();
    let readers = indexed.filter(|(_, member)| member.topics.contains(&topic));
    readers.map(|(index, _)| (loads[index], index)).collect()
}

/// Moves a topic's partitions from the most to the least loaded subscribers. Returns whether any
/// moved.
fn balance(
    topic: TopicId,
    members: &[Subscriber<'_>],
    loads: &mut [usize],
    assigned: &mut [Partitions],
) -> bool {
    let mut readers = readers(members, topic, loads);
    let mut moved = false;
    while let Some((least, to)) = readers.first().copied() {
        let above = readers.iter().rev();
        let rich = above
            .take_while(|(load, _)| *load > least + 1)
            .find(|(_, index)| assigned[*index].contains_key(&topic));
        let Some((most, from)) = rich.copied() else {
            break;
        };
        let Some(own) = assigned[from].get_mut(&topic) else {
            break;
        };
        let partition = own.pop_last();
        if own.is_empty() {
            assigned[from].remove(&topic);
        }
        assigned[to].entry(topic).or_default().extend(partition);
        for (index, before, after) in [(from, most, most - 1), (to, least, least + 1)] {
            readers.remove(&(before, index));
            readers.insert((after, index));
            loads[index] = after;
        }
        moved = true;
    }
    moved
}
