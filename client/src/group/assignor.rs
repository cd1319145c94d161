//! Who reads what: the leader of a group shares its partitions out.
//! Law: pure, and the same for the same members whoever leads. Under the cooperative protocol
//! nobody gets what another member still holds: it has to be given back first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::subscription::Subscription;
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// A member as its leader sees it.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) id: String,
    /// The name of a static member.
    pub(super) instance: Option<String>,
    pub(super) subscription: Subscription,
}

/// How many partitions each topic has; one that is not there has none.
pub(super) type Counts = BTreeMap<String, i32>;

/// Shares out; the shares stand in the order of the members.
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

/// Those who subscribe to each topic that is there.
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

/// Neighbouring partitions of each topic to each subscriber, the first of them one more if it does
/// not come out even. Static members come first, by their names: a restart changes nothing.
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

/// Everybody keeps what can be kept while the shares become as even as the subscriptions allow.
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
    // Who could take few topics is served before those who have the choice.
    free.sort_by_key(|(who, _)| who.len());
    for (who, at) in free {
        if let Some(least) = shares.least(who) {
            shares.of[least].insert(at);
        }
    }
    shares.even_out(&subscribers);
    // What somebody else holds comes with the next round, when it has been given back.
    for (member, share) in shares.of.iter_mut().enumerate() {
        share.retain(|at| match holders.get(at) {
            None => true,
            Some(Holder::One { member: holder, .. }) => *holder == member,
            Some(Holder::Several { .. }) => false,
        });
    }
    shares.of
}

/// Who says that it holds a partition. The newest generation is believed; if two of one generation
/// say so, neither is.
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
    /// The one of `who` that has least.
    fn least(&self, who: &[usize]) -> Option<usize> {
        who.iter()
            .copied()
            .min_by_key(|member| (self.of[*member].len(), *member))
    }

    /// Moves single partitions from who has more to who has less, until no move makes two shares
    /// more even. Each move makes the sum of the squares smaller, so there is an end.
    fn even_out(&mut self, subscribers: &BTreeMap<&str, Vec<usize>>) {
        loop {
            let mut moved = false;
            let mut by_load: Vec<usize> = (0..self.of.len()).collect();
            by_load.sort_by_key(|member| std::cmp::Reverse(self.of[*member].len()));
            for member in by_load {
                // The last ones go: who reads partition 0 goes on reading it.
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
