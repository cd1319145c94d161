//! Who is to read which partitions. The coordinator decides it and no member.
//! Law: each partition of a topic that somebody subscribes to goes to exactly one subscriber.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{PartitionIndex, TopicId};

use crate::records::consumer::Partitions;

/// A way to share partitions out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Everybody has as many as the others, and keeps what it has if that is possible.
    Uniform,
    /// Neighbouring partitions stay together, and the same ones of all topics.
    Range,
}

/// A member, for an assignor.
#[derive(Clone, Debug, Default)]
pub struct Subscriber<'a> {
    pub member_id: &'a str,
    pub instance_id: Option<&'a str>,
    pub topics: BTreeSet<TopicId>,
    /// What it was to have before.
    pub before: Option<&'a Partitions>,
}

impl Assignor {
    /// All there are; the first is the one for members that wish for none.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Kafka's name of it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The one of that name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Shares out the partitions of `topics`, which has how many each has. The answer is in the
    /// order of the members.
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
    // Static members come first and in the order of their names, so that a new member id moves
    // nothing.
    let mut order: Vec<_> = (0..members.len()).collect();
    order.sort_by_key(|place| {
        let member = &members[*place];
        let name = member.instance_id.unwrap_or(member.member_id);
        (member.instance_id.is_none(), name)
    });
    let mut assigned = vec![Partitions::new(); members.len()];
    for (topic, count) in topics {
        let reads = |place: &&usize| members[**place].topics.contains(topic);
        let readers: Vec<_> = order.iter().filter(reads).collect();
        let Ok(among) = PartitionIndex::try_from(readers.len()) else {
            continue;
        };
        let mut next = 0;
        for (place, reader) in (0..among).zip(readers) {
            let share = count / among + PartitionIndex::from(place < count % among);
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
    // Each move makes two loads more alike, so that this comes to an end.
    while topics
        .keys()
        .any(|topic| level(*topic, members, &mut loads, &mut assigned))
    {}
    assigned
}

/// How many partitions these are.
fn count(partitions: &Partitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

/// Who reads a topic, by how much they have.
fn readers(
    members: &[Subscriber<'_>],
    topic: TopicId,
    loads: &[usize],
) -> BTreeSet<(usize, usize)> {
    let places = members.iter().enumerate();
    let readers = places.filter(|(_, member)| member.topics.contains(&topic));
    readers.map(|(place, _)| (loads[place], place)).collect()
}

/// Moves partitions of a topic from who has much to who has little. Returns whether there were any.
fn level(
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
            .find(|(_, place)| assigned[*place].contains_key(&topic));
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
        for (place, before, after) in [(from, most, most - 1), (to, least, least + 1)] {
            readers.remove(&(before, place));
            readers.insert((after, place));
            loads[place] = after;
        }
        moved = true;
    }
    moved
}
