//! The `simple` assignor of share groups.
//!
//! Invariants:
//! - Every partition is assigned to at least one member.
//! - Every member gets at least one partition, if its topics have any.
//! - A partition has several members in only two cases. Either there are more members than
//!   partitions, and the members are spread evenly. Or the partition's own members have stopped
//!   fetching, and another member is added.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::{PartitionIndex, TopicId};

use crate::records::consumer::Partitions;

/// The assignor's name in Kafka.
pub const NAME: &str = "simple";

/// A member's topics, and the partitions that it keeps as far as the balance allows.
#[derive(Debug)]
pub(crate) struct Subscriber<'a> {
    /// Whether the member has stopped fetching. Such a member keeps its partitions. Without them it
    /// would have nothing to fetch, and the brokers could not see that it has recovered.
    pub is_stalled: bool,
    pub topics: BTreeSet<TopicId>,
    pub previous: &'a Partitions,
}

/// Returns the assignment of each member, in the order of `members`.
pub(crate) fn assign(partitions: &Partitions, members: &[Subscriber<'_>]) -> Vec<Partitions> {
    // Topics with the same subscribers are balanced together.
    let mut pools: BTreeMap<Vec<usize>, Vec<(TopicId, PartitionIndex)>> = BTreeMap::new();
    for (topic, indexes) in partitions {
        let subscribers = (0..members.len()).filter(|at| members[*at].topics.contains(topic));
        let pool = pools.entry(subscribers.collect()).or_default();
        pool.extend(indexes.iter().map(|index| (*topic, *index)));
    }
    let mut assignments = vec![Partitions::new(); members.len()];
    for (subscribers, pool) in pools.iter().filter(|it| !it.0.is_empty()) {
        let had = |member: usize, partition: usize| {
            let (topic, index) = &pool[partition];
            let previous = members[subscribers[member]].previous.get(topic);
            previous.is_some_and(|it| it.contains(index))
        };
        let mut readers = balance(subscribers.len(), pool.len(), had);
        let active =
            (0..subscribers.len()).filter(|member| !members[subscribers[*member]].is_stalled);
        add_substitutes(&mut readers, &Vec::from_iter(active));
        for ((topic, index), readers) in pool.iter().zip(readers) {
            for member in readers {
                let assignment = &mut assignments[subscribers[member]];
                assignment.entry(*topic).or_default().insert(*index);
            }
        }
    }
    assignments
}

/// `readers` lists the members assigned to each partition. Adds one of the `active` (still
/// fetching) members, round-robin, to each partition that has no active member.
fn add_substitutes(readers: &mut [BTreeSet<usize>], active: &[usize]) {
    let unread = readers
        .iter_mut()
        .filter(|readers| !active.iter().any(|member| readers.contains(member)));
    for (readers, member) in unread.zip(active.iter().cycle()) {
        readers.insert(*member);
    }
}

/// Returns the members of each partition. Both are numbered from 0, and there is at least one of
/// each.
fn balance(
    members: usize,
    partitions: usize,
    had: impl Fn(usize, usize) -> bool,
) -> Vec<BTreeSet<usize>> {
    let sharing = members.div_ceil(partitions);
    let total = sharing * partitions;
    let (quota, mut extra) = (total / members, total % members);
    let mut readers = vec![BTreeSet::new(); partitions];
    let mut loads = vec![0_usize; members];
    for (partition, readers) in readers.iter_mut().enumerate() {
        for (member, load) in loads.iter_mut().enumerate() {
            let has_room = *load < quota || (*load == quota && extra > 0);
            if has_room && readers.len() < sharing && had(member, partition) {
                extra -= usize::from(*load == quota);
                *load += 1;
                readers.insert(member);
            }
        }
    }
    for readers in readers.iter_mut().filter(|it| it.len() < sharing) {
        let mut others = Vec::from_iter((0..members).filter(|it| !readers.contains(it)));
        others.sort_by_key(|member| loads[*member]);
        others.truncate(sharing - readers.len());
        for member in others {
            loads[member] += 1;
            readers.insert(member);
        }
    }
    readers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partitions_of_stalled_members_get_an_active_one_too() {
        for (active, expected) in [
            (&[0, 1, 2][..], "[{0}, {1}, {2}, {0}]"),
            (&[1, 2], "[{0, 1}, {1}, {2}, {0, 2}]"),
            (&[2], "[{0, 2}, {1, 2}, {2}, {0, 2}]"),
            (&[], "[{0}, {1}, {2}, {0}]"),
        ] {
            let mut readers = balance(3, 4, |_, _| false);
            add_substitutes(&mut readers, active);
            assert_eq!(format!("{readers:?}"), expected);
        }
    }

    #[test]
    fn assignments_stay_even_and_stable_as_a_group_grows_and_shrinks() {
        for partitions in 1..=12 {
            let mut before = vec![BTreeSet::<usize>::new(); partitions];
            for members in (1..=30).chain((1..30).rev()) {
                let case = format!("{members} members, {partitions} partitions");
                let after = balance(members, partitions, |member, at| {
                    before[at].contains(&member)
                });
                let sharing = members.div_ceil(partitions);
                assert!(after.iter().all(|it| it.len() == sharing), "{case}");
                let quota = sharing * partitions / members;
                for member in 0..members {
                    let load = after.iter().filter(|it| it.contains(&member)).count();
                    assert!((quota..=quota + 1).contains(&load), "{case}: {after:?}");
                }
                let again = balance(members, partitions, |member, at| {
                    after[at].contains(&member)
                });
                assert_eq!(again, after, "{case}");
                before = after;
            }
        }
    }
}
