//! Pausing commits and closing topics for restore points.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;

use super::{
    Effects, FenceReason, MINUTE, Response, State, World, add, end, init, partitions, producer,
};

const SECOND: Duration = Duration::from_secs(1);
const ADDED: Option<Result<Response, ErrorCode>> = Some(Ok(Response::Added));

/// Producer 99 has a transaction open in `a-0`.
fn open() -> World {
    let mut world = World::new();
    world.request(init(None));
    world.request(add(producer(99, 0), partitions(&[("a", &[0])])));
    world
}

fn paused() -> World {
    let mut world = open();
    world.shard.pause_commits(world.now.monotonic + SECOND);
    world
}

fn resume(world: &mut World) -> bool {
    let mut fx = Effects::default();
    let was_paused = world.shard.resume_commits(world.now, &mut fx);
    world.take(fx);
    was_paused
}

fn topic(name: &str) -> BTreeSet<String> {
    BTreeSet::from([name.to_owned()])
}

#[test]
fn a_commit_waits_for_the_end_of_the_pause_and_then_succeeds() {
    for (version, expires) in [(0, false), (0, true), (2, false), (2, true)] {
        let mut world = paused();
        let commit = world.ask_later(end(producer(99, 0), true, version));
        world.pass(SECOND / 2);
        assert_eq!(
            (world.response(commit), world.known().state),
            (None, State::Ongoing)
        );
        if expires {
            world.pass(SECOND);
            assert_eq!(world.known().state, State::PrepareCommit);
        }
        assert_eq!(resume(&mut world), !expires);
        assert!(matches!(world.response(commit), Some(Ok(_))));
        assert_eq!(world.markers().len(), 1);
    }
}

#[test]
fn other_requests_continue_and_a_delayed_commit_does_not_outlive_its_transaction() {
    let (mut world, me) = (paused(), producer(99, 0));
    assert_eq!(world.request(add(me, partitions(&[("b", &[0])]))), ADDED);
    let commit = world.ask_later(end(me, true, 0));
    assert!(matches!(world.request(end(me, false, 0)), Some(Ok(_))));
    assert_eq!(
        world.response(commit),
        Some(Err(ErrorCode::InvalidTxnState))
    );
    assert!(world.shard.unfinished_commits().is_empty());
}

#[test]
fn a_delayed_commit_does_not_time_out() {
    let mut world = open();
    world.shard.pause_commits(world.now.monotonic + 3 * MINUTE);
    world.ask_later(end(producer(99, 0), true, 2));
    world.pass(2 * MINUTE);
    assert!(resume(&mut world));
    assert_eq!(world.known().state, State::PrepareCommit);
}

#[test]
fn a_commit_is_unfinished_from_its_write_to_its_last_marker() {
    let (mut world, a) = (open(), partitions(&[("a", &[0])]));
    world.held = Some(Vec::new());
    world.ask_later(end(producer(99, 0), true, 2));
    let commits = world.shard.unfinished_commits();
    assert_eq!(world.shard.missing_markers(&commits[0]), Some(&a));
    world.settle(Ok(()));
    world.fail_over();
    assert_eq!(world.shard.unfinished_commits(), commits);
    assert_eq!(world.shard.missing_markers(&commits[0]), Some(&a));
    world.mark(producer(99, 1), "a", 0);
    assert_eq!(world.shard.missing_markers(&commits[0]), None);
}

#[test]
fn a_new_coordinator_does_not_claim_the_pause() {
    let mut world = paused();
    let commit = world.ask_later(end(producer(99, 0), true, 2));
    world.fail_over();
    assert_eq!(world.response(commit), Some(Err(ErrorCode::NotCoordinator)));
    assert!(!resume(&mut world));
}

#[test]
fn a_closed_topic_joins_no_transaction_until_the_closure_expires() {
    let mut world = open();
    let add_b = || add(producer(99, 0), partitions(&[("b", &[0])]));
    assert!(
        world
            .shard
            .close_topics(&topic("b"), world.now.monotonic + SECOND)
    );
    let refused = world.ask_later(add_b());
    world.pass(SECOND / 2);
    assert_eq!(
        world.response(refused),
        Some(Err(ErrorCode::ConcurrentTransactions))
    );
    world.pass(SECOND / 2);
    assert_eq!(world.request(add_b()), ADDED);
}

#[test]
fn a_transaction_in_a_closed_topic_continues_until_it_is_aborted() {
    let (mut world, me) = (open(), producer(99, 0));
    let until = world.now.monotonic + SECOND;
    assert!(!world.shard.close_topics(&topic("a"), until));
    assert_eq!(world.request(add(me, partitions(&[("a", &[1])]))), ADDED);
    for (name, state) in [("b", State::Ongoing), ("a", State::PrepareAbort)] {
        let mut fx = Effects::default();
        world
            .shard
            .abort_in_topics(&topic(name), world.now, &mut fx);
        world.take(fx);
        assert_eq!(world.known().state, state);
    }
    assert_eq!(world.fenced(), [(me, FenceReason::TopicDeleted)]);
    world.mark(producer(99, 1), "a", 0);
    world.mark(producer(99, 1), "a", 1);
    assert!(world.shard.close_topics(&topic("a"), until));
}
