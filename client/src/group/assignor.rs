//! The client-side partition assignors, which run on the group leader.
//!
//! Invariant: the assignment depends only on the members and partition counts, not on which member
//! leads. Under the cooperative protocol, a partition is not reassigned until its owner has revoked
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::subscription::Subscription;
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// A group member as listed in the leader's JoinGroup response.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: String,
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<String>,
    pub(super) subscription: Subscription,
}

/// The partition count of each topic. A missing topic has zero partitions.
pub(super) type Counts = BTreeMap<String, i32>;

/// Computes the assignment. The result is in the same order as `members`.
pub(super) fn assign(
    strategy: AssignmentStrategy,
    members: &[Member],
    counts: &Counts,
) -> Vec<BTreeSet<TopicPartition>> {
    match strategy {
        AssignmentStrategy::Range => range(members, counts),
        AssignmentStrategy::CooperativeSticky => cooperative_sticky(members, counts),
    }
}

/// Returns the indexes of the members subscribed to each existing topic.
fn subscribers<'a>(members: &[Member], counts: &'a Counts) -> BTreeMap<&'a str, Vec<usize>> {
    let there = counts.iter().filter(|(_, count)| **count > 0);
    there
        .map(|(topic, _)| {
            let subscribed = |member: &usize| members[*member].subscription.topics.contains(topic);
            let who: Vec<usize> = (0..members.len()).filter(subscribed).collect();
            (topic.as_str(), who)
        })
        .filter(|(_, who)| !who.is_empty())
        .collect()
}

/// Gives each subscriber a contiguous range of each topic, and the first ones one extra partition
/// if the count does not divide evenly. Static members sort first, by instance id, so that a
/// restart does not change the assignment.
fn range(members: &[Member], counts: &Counts) -> Vec<BTreeSet<TopicPartition>> {
    let mut shares = vec![BTreeSet::new(); members.len()];
    for (topic, mut who) in subscribers(members, counts) {
        who.sort_by_key(|member| {
            let Member { id, instance, .. } = &members[*member];
            (instance.is_none(), instance, id)
        });
        let count = counts[topic];
        let readers = i32::try_from(who.len()).unwrap_or(i32::MAX);
        let (each, more) = (count / readers, count % readers);
        let topic: Arc<str> = topic.into();
        let mut next = 0;
        for (place, member) in (0..).zip(who) {
            let end = next + each + i32::from(place < more);
            shares[member]
                .extend((next..end).map(|at| TopicPartition::new(Arc::clone(&topic), at)));
            next = end;
        }
    }
    shares
}

/// Balances the assignment as far as the subscriptions allow, while keeping partitions with their
/// current owners where possible.
fn cooperative_sticky(members: &[Member], counts: &Counts) -> Vec<BTreeSet<TopicPartition>> {
    let subscribers = subscribers(members, counts);
    let holders = holders(members);
    let mut shares = Shares {
        of: vec![BTreeSet::new(); members.len()],
    };
    let mut free = Vec::new();
    for (topic, who) in &subscribers {
        let name: Arc<str> = (*topic).into();
        for partition in 0..counts[*topic] {
            let at = TopicPartition::new(Arc::clone(&name), partition);
            match holders.get(&at) {
                Some(Holder::One { member, .. }) if who.contains(member) => {
                    shares.of[*member].insert(at);
                }
                _ => free.push((who, at)),
            }
        }
    }
    // Start with the partitions whose topics have the fewest subscribers, because the fewest
    // members can take them.
    free.sort_by_key(|(who, _)| who.len());
    for (who, at) in free {
        if let Some(least) = shares.least(who) {
            shares.of[least].insert(at);
        }
    }
    shares.even_out(&subscribers);
    // Leave out partitions that are moving to this member but that another member still owns. That
    // member revokes them first, and the next rebalance then assigns them.
    for (member, share) in shares.of.iter_mut().enumerate() {
        share.retain(|at| match holders.get(at) {
            None => true,
            Some(Holder::One { member: holder, .. }) => *holder == member,
            Some(Holder::Several { .. }) => false,
        });
    }
    shares.of
}

/// Which member claims to own a partition. If several do, the claim from the newest generation
/// wins. If two members claim it in the newest generation, neither counts as the owner.
#[derive(Clone, Copy, Debug)]
enum Holder {
    One { member: usize, generation: i32 },
    Several { generation: i32 },
}

fn holders(members: &[Member]) -> BTreeMap<TopicPartition, Holder> {
    let mut holders: BTreeMap<TopicPartition, Holder> = BTreeMap::new();
    for (member, Member { subscription, .. }) in members.iter().enumerate() {
        let generation = subscription.generation;
        let one = Holder::One { member, generation };
        for at in &subscription.held {
            let holder = holders.entry(at.clone()).or_insert(one);
            let (Holder::One {
                generation: known, ..
            }
            | Holder::Several { generation: known }) = *holder;
            let is_same = matches!(holder, Holder::One { member: known, .. } if *known == member);
            if known < generation {
                *holder = one;
            } else if known == generation && !is_same {
                *holder = Holder::Several { generation };
            }
        }
    }
    holders
}

struct Shares {
    of: Vec<BTreeSet<TopicPartition>>,
}

impl Shares {
    /// Returns the member with the fewest partitions among the candidates in `who`.
    fn least(&self, who: &[usize]) -> Option<usize> {
        who.iter()
            .copied()
            .min_by_key(|member| (self.of[*member].len(), *member))
    }

    /// Moves partitions one at a time to less loaded members until no move improves the balance.
    /// This terminates because each move lowers the sum of the squared loads.
    fn even_out(&mut self, subscribers: &BTreeMap<&str, Vec<usize>>) {
        loop {
            let mut moved = false;
            let mut by_load: Vec<usize> = (0..self.of.len()).collect();
            by_load.sort_by_key(|member| std::cmp::Reverse(self.of[*member].len()));
            for member in by_load {
                // Move the highest partitions first, so that partition 0 stays with its owner.
                for at in self.of[member].clone().into_iter().rev() {
                    let who = subscribers.get(&*at.topic).map_or(&[][..], Vec::as_slice);
                    let Some(least) = self.least(who) else {
                        continue;
                    };
                    if self.of[member].len() > self.of[least].len() + 1 {
                        self.of[member].remove(&at);
                        self.of[least].insert(at);
                        moved = true;
                    }
                }
            }
            if !moved {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests;
