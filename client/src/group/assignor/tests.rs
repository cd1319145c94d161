use proptest::prelude::*;

use super::super::subscription::NO_GENERATION;
use super::*;

/// Parses a member from the form `id topics [owned partitions]`. For example, `m1 a,b a0,a1@4` is
/// member `m1`, which subscribes to topics `a` and `b` and has owned partitions 0 and 1 of `a`
/// since generation 4. The id `m1/name` makes it a static member with instance id `name`.
fn member(text: &str) -> Member {
    let mut words = text.split(' ');
    let name = words.next().expect("an id");
    let (id, instance) = match name.split_once('/') {
        Some((id, instance)) => (id, Some(instance.to_owned())),
        None => (name, None),
    };
    let topics = words.next().expect("topics").split(',').map(str::to_owned);
    let held = words.next().unwrap_or("@-1");
    let (held, generation) = held.split_once('@').unwrap_or((held, "1"));
    Member {
        id: id.to_owned(),
        instance,
        subscription: Subscription {
            topics: topics.collect(),
            held: held
                .split(',')
                .filter(|at| !at.is_empty())
                .map(partition)
                .collect(),
            generation: generation.parse().expect("a generation"),
        },
    }
}

fn partition(text: &str) -> TopicPartition {
    let (topic, partition) = text.split_at(1);
    TopicPartition::new(topic, partition.parse().expect("a partition"))
}

fn show(shares: &[BTreeSet<TopicPartition>]) -> String {
    let name = |at: &TopicPartition| format!("{}{}", at.topic, at.partition);
    let share = |share: &BTreeSet<_>| share.iter().map(name).collect::<Vec<_>>().join(",");
    shares.iter().map(share).collect::<Vec<_>>().join(" | ")
}

fn check(strategy: AssignmentStrategy, rows: &[(&str, &[&str], &str)]) {
    for (counts, members, expected) in rows {
        let counts = counts.split(' ').map(|topic| {
            let (name, count) = topic.split_at(1);
            (name.to_owned(), count.parse().expect("a count"))
        });
        let members: Vec<Member> = members.iter().map(|text| member(text)).collect();
        let shares = assign(strategy, &members, &counts.collect());
        assert_eq!(show(&shares), *expected, "{members:?}");
    }
}

#[test]
fn range_gives_neighbours() {
    check(
        AssignmentStrategy::Range,
        &[
            ("a3", &["m1 a"], "a0,a1,a2"),
            ("a3 b3", &["m1 a,b", "m2 a,b"], "a0,a1,b0,b1 | a2,b2"),
            ("a3 b3", &["m2 a,b", "m1 a,b"], "a2,b2 | a0,a1,b0,b1"),
            ("a1", &["m1 a", "m2 a"], "a0 | "),
            ("a2 b2", &["m1 a", "m2 a,b"], "a0 | a1,b0,b1"),
            ("a0", &["m1 a,z"], ""),
            // Static members come first, sorted by name rather than id.
            ("a3", &["m1 a", "m9/x a", "m5/y a"], "a2 | a0 | a1"),
        ],
    );
}

#[test]
fn sticky_keeps_partitions_and_waits_for_revoked_ones() {
    check(
        AssignmentStrategy::CooperativeSticky,
        &[
            ("a4", &["m1 a", "m2 a"], "a0,a2 | a1,a3"),
            // A new member gets a partition only after its owner has released it.
            ("a4", &["m1 a a0,a1,a2,a3", "m2 a"], "a0,a1 | "),
            ("a4", &["m1 a a0,a1", "m2 a"], "a0,a1 | a2,a3"),
            // A balanced assignment is left unchanged.
            ("a3", &["m1 a a0,a2", "m2 a a1"], "a0,a2 | a1"),
            // A dead member's partitions go to the least loaded members.
            ("a6", &["m1 a a0,a1", "m2 a a4,a5"], "a0,a1,a2 | a3,a4,a5"),
            // The subscriptions differ.
            ("a2 b2", &["m1 a a0,a1", "m2 a,b"], "a0,a1 | b0,b1"),
            ("a4 b1", &["m1 a", "m2 a,b", "m3 b"], "a0,a2 | a1,a3 | b0"),
            // Partitions of deleted or unsubscribed topics have no owner.
            ("a2", &["m1 a a0,a1,a7,z0"], "a0,a1"),
            ("a2 b1", &["m1 b a0", "m2 a"], "b0 | a1"),
            // The claim from the newer generation wins. Two claims from one generation cancel out.
            ("a2", &["m1 a a0,a1@3", "m2 a a0@5"], "a1 | a0"),
            ("a2", &["m1 a a0@5", "m2 a a0@5"], " | a1"),
        ],
    );
}

/// A member's topics, its owned partitions as (topic, partition), and its generation.
type Drawn = (BTreeSet<u8>, BTreeSet<(u8, i32)>, i32);

fn drawn() -> impl Strategy<Value = Drawn> {
    let topics = prop::collection::btree_set(0..4_u8, 1..4);
    let held = prop::collection::btree_set((0..4_u8, 0..8_i32), 0..6);
    (topics, held, NO_GENERATION..3)
}

proptest! {
    /// Rebalances repeat until nothing is revoked. Then every subscribed partition has one owner,
    /// and the assignment is balanced.
    #[test]
    fn rebalances_converge_to_a_balance(
        drawn in prop::collection::vec(drawn(), 1..6),
        counts in prop::collection::vec(0..8_i32, 4),
    ) {
        let name = |topic: u8| char::from(b'a' + topic).to_string();
        let counts: Counts = (0..).zip(counts).map(|(topic, count)| (name(topic), count)).collect();
        let mut members: Vec<Member> = drawn.into_iter().enumerate().map(|(id, (topics, held, generation))| {
            let held = held.into_iter().filter(|(topic, _)| topics.contains(topic));
            let held = held.map(|(topic, at)| TopicPartition::new(name(topic), at)).collect();
            let topics = topics.into_iter().map(name).collect();
            Member {
                id: format!("m{id}"),
                instance: None,
                subscription: Subscription { topics, held, generation },
            }
        }).collect();
        let mut rounds = 0;
        let shares = loop {
            let shares = assign(AssignmentStrategy::CooperativeSticky, &members, &counts);
            let mut given = BTreeSet::new();
            let mut gives_back = false;
            for (member, share) in members.iter_mut().zip(&shares) {
                for at in share {
                    prop_assert!(given.insert(at.clone()), "{at} was given twice");
                }
                gives_back |= !member.subscription.held.is_subset(share);
            }
            for (index, share) in shares.iter().enumerate() {
                for at in share {
                    let others = members.iter().enumerate().filter(|(other, _)| *other != index);
                    let newest = members[index].subscription.generation;
                    let held = others.filter(|(_, other)| {
                        other.subscription.held.contains(at) && other.subscription.generation >= newest
                    }).count();
                    prop_assert!(held == 0, "{at} was taken from who holds it");
                }
            }
            for (member, share) in members.iter_mut().zip(&shares) {
                member.subscription.held.clone_from(share);
                member.subscription.generation = 10 + rounds;
            }
            if !gives_back {
                break shares;
            }
            rounds += 1;
            prop_assert!(rounds < 4, "no end after {rounds} rounds");
        };
        let wanted = |topic: &String| members.iter().any(|m| m.subscription.topics.contains(topic));
        let all: i32 = counts.iter().filter(|(topic, _)| wanted(topic)).map(|(_, count)| *count).sum();
        prop_assert_eq!(shares.iter().map(BTreeSet::len).sum::<usize>(), all as usize);
        for share in &shares {
            for at in share {
                for (other, theirs) in members.iter().zip(&shares) {
                    let could = other.subscription.topics.contains(&*at.topic);
                    prop_assert!(!could || theirs.len() + 1 >= share.len(), "{at} could move");
                }
            }
        }
    }
}
