//! Offsets that are committed in transactions.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Offset, ProducerId};

use super::world::{GROUP, Logged, World, member, who};
use crate::records::Entry;
use crate::{Committer, Effects, Join, Machine, Response, Settings};

/// What can happen to the offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Commit,
    Delete,
    Stage(i64),
    End(i64, bool),
}

const EVENTS: [Event; 8] = [
    Event::Commit,
    Event::Delete,
    Event::Stage(1),
    Event::Stage(2),
    Event::End(1, true),
    Event::End(1, false),
    Event::End(2, true),
    Event::End(2, false),
];
const STEPS: u32 = 5;

fn happen(world: &mut World, event: Event, offset: i64) {
    match event {
        Event::Commit => drop(world.commit(&who("", -1), offset)),
        Event::Stage(producer) => drop(world.stage(producer, &who("", -1), offset)),
        Event::End(producer, committed) => world.end(producer, committed),
        Event::Delete => {
            let mut fx = Effects::default();
            let which = [("t".to_owned(), 0)];
            let _ = world.shard.delete_offsets(GROUP, &which, 0, &mut fx);
            world.take(fx);
        }
    }
}

/// Returns the log position of each record that was not aborted, with `true` if it is committed and
/// `false` if its transaction is still open.
fn candidates(log: &[Logged]) -> Vec<(usize, bool)> {
    let ended = |producer: &ProducerId, from: usize| {
        log[from..].iter().find_map(|logged| match logged {
            Logged::End(ended, committed) if ended == producer => Some(*committed),
            _ => None,
        })
    };
    let found = log.iter().enumerate().filter_map(|(place, logged)| {
        let counts = match logged {
            Logged::End(..) => return None,
            Logged::Record(None, ..) => true,
            Logged::Record(Some(producer), ..) => match ended(producer, place) {
                Some(false) => return None,
                committed => committed.is_some(),
            },
        };
        Some((place, counts))
    });
    found.collect()
}

/// Derives the expected state from the log: the last committed record, and whether a later one is
/// pending.
fn said_by(log: &[Logged]) -> (Option<i64>, bool) {
    let candidates = candidates(log);
    let last = candidates.iter().rposition(|(_, counts)| *counts);
    let is_unstable = last.map_or(!candidates.is_empty(), |last| last + 1 < candidates.len());
    let value = last.and_then(|last| match &log[candidates[last].0] {
        Logged::Record(_, key, value) => match Entry::decode(key, value.as_ref()).unwrap()? {
            Entry::Offset { value, .. } => Some(value?.offset.0),
            _ => None,
        },
        Logged::End(..) => None,
    });
    (value, is_unstable)
}

/// Returns the log after compaction, which keeps only the last committed record.
fn compact(log: &mut Vec<Logged>) {
    let candidates = candidates(log);
    let last = candidates.iter().rfind(|(_, counts)| *counts);
    let last = last.map(|(place, _)| *place);
    let open = candidates.iter().filter(|(_, counts)| !counts);
    let kept: BTreeSet<usize> = open.map(|(place, _)| *place).chain(last).collect();
    let mut place = 0..;
    log.retain(|logged| {
        let place = place.next().expect("it has no end");
        matches!(logged, Logged::End(..)) || kept.contains(&place)
    });
}

#[test]
fn in_every_order_the_last_commit_that_counts_is_the_one_whoever_reads_the_log() {
    for number in 0..EVENTS.len().pow(STEPS) {
        let mut world = World::new();
        let mut events = Vec::new();
        let mut rest = number;
        for offset in 1..=i64::from(STEPS) {
            let event = EVENTS[rest % EVENTS.len()];
            rest /= EVENTS.len();
            events.push(event);
            happen(&mut world, event, offset);
        }
        let seen = |world: &World| (world.committed(), world.shard.is_unstable(GROUP, "t", 0));
        let expected = said_by(&world.log);
        assert_eq!(seen(&world), expected, "{events:?}");
        world.fail_over();
        assert_eq!(seen(&world), expected, "{events:?}, replayed");
        compact(&mut world.log);
        world.fail_over();
        assert_eq!(seen(&world), expected, "{events:?}, compacted");
        let is_known = expected.0.is_some() || expected.1;
        assert_eq!(!world.shard.groups.is_empty(), is_known, "{events:?}");
    }
}

#[test]
fn a_member_that_its_group_has_given_up_commits_in_no_transaction() {
    let mut world = World::new();
    let (generation, ids) = world.stable(2);
    let of = |id: &str, generation| who(id, generation);
    let named = |instance: &str| Committer {
        instance_id: Some(instance.to_owned()),
        ..who(&ids[0], generation)
    };
    let rows = [
        (of(&ids[0], generation), None),
        (
            of(&ids[0], generation - 1),
            Some(ErrorCode::IllegalGeneration),
        ),
        (of(&ids[0], -1), Some(ErrorCode::IllegalGeneration)),
        (of("gone", generation), Some(ErrorCode::UnknownMemberId)),
        (named("unknown"), Some(ErrorCode::UnknownMemberId)),
        // An older producer, which sends no group metadata.
        (of("", -1), None),
    ];
    for (who, refused) in rows {
        let asked = world.stage(1, &who, 5);
        let expected = refused.map_or(Ok(Response::Done), Err);
        assert_eq!(world.outcome(asked), Some(expected), "{who:?}");
    }
    // While a rebalance waits for members to rejoin, they still own their partitions, so a
    // transactional commit from the old generation must succeed.
    world.join(member("late"));
    let during = world.stage(1, &of(&ids[0], generation), 6);
    assert_eq!(world.outcome(during), Some(Ok(Response::Done)));
    for id in &ids {
        world.join(Join {
            member_id: id.clone(),
            ..member("")
        });
    }
    let after = world.stage(1, &of(&ids[0], generation), 7);
    assert_eq!(world.error(after), ErrorCode::IllegalGeneration);
    world.end(1, true);
    assert_eq!(world.committed(), Some(6));
}

#[test]
fn what_an_open_transaction_may_change_does_not_expire() {
    let mut world = World::with(Settings {
        expiry_interval: Duration::ZERO,
        ..Settings::default()
    });
    world.commit(&who("", -1), 1);
    world.stage(1, &who("", -1), 2);
    let expire = |world: &mut World| {
        world.now = world.now + Duration::from_secs(8 * 24 * 3600);
        let mut fx = Effects::default();
        world.shard.tick(world.now, &mut fx);
        world.take(fx);
    };
    expire(&mut world);
    assert_eq!(world.committed(), Some(1));
    world.end(1, false);
    assert_eq!(world.committed(), Some(1));
    expire(&mut world);
    assert_eq!(world.committed(), None);
    assert!(world.shard.groups.is_empty());
}

/// A topic is deleted and recreated, and an open transaction commits an offset for the new topic.
/// Cleaning up the old topic's offsets must not remove that one.
#[test]
fn a_deleted_topic_takes_no_offset_of_its_successor_along() {
    let mut world = World::new();
    world.topic("t", 1, 1);
    world.learn();
    world.commit(&who("", -1), 5);
    world.topic("t", 2, 1);
    world.learn();
    world.stage(1, &who("", -1), 1);
    let mut fx = Effects::default();
    let deleted = BTreeSet::from(["t".to_owned()]);
    world.shard.forget_deleted(&deleted, &mut fx);
    world.take(fx);
    assert_eq!(world.committed(), None, "that was of the old one");
    world.end(1, true);
    let offset = world
        .shard
        .offset(GROUP, "t", 0)
        .map(|offset| offset.offset);
    assert_eq!(offset, Some(Offset(1)));
}
