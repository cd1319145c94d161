//! Scenario tests of transactions with failovers, timeouts and slow markers.

use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;

use super::{
    FenceReason, ID, MINUTE, Markers, Request, Response, State, World, add, end, init, partitions,
    producer,
};
use crate::machine::Machine;
use crate::transaction::LAST_EPOCH;
use crate::transaction::shard::COMPLETION_DELAY;

const ADDED: Option<Result<Response, ErrorCode>> = Some(Ok(Response::Added));

/// Producer 99 in epoch 0 has written to two partitions.
fn ongoing() -> World {
    let mut world = World::new();
    world.request(init(None));
    let both = partitions(&[("a", &[0]), ("b", &[1])]);
    assert_eq!(world.request(add(producer(99, 0), both)), ADDED);
    world
}

#[test]
fn an_outcome_is_answered_when_it_is_committed_and_told_until_every_partition_knows() {
    let mut world = ongoing();
    world.held = Some(Vec::new());
    let ends = world.ask_later(end(producer(99, 0), true, 2));
    assert_eq!((world.response(ends), world.markers()), (None, vec![]));
    world.settle(Ok(()));
    let next = producer(99, 1);
    assert_eq!(world.response(ends), Some(Ok(Response::Producer(next))));
    let told = Markers {
        id: ID.to_owned(),
        producer: next,
        is_commit: true,
        partitions: partitions(&[("a", &[0]), ("b", &[1])]),
        version: 2,
    };
    assert_eq!(world.markers(), std::slice::from_ref(&told));
    world.held = None;
    world.mark(next, "a", 0);
    // The new coordinator cannot know which partitions have written the marker, so it must request
    // all markers again.
    world.fail_over();
    assert_eq!(world.markers(), [told]);
    world.mark(next, "a", 0);
    world.mark(producer(99, 0), "b", 1);
    assert_eq!(world.known().state, State::PrepareCommit);
    world.mark(next, "b", 1);
    assert_eq!(world.known().state, State::CompleteCommit);
    world.pass(COMPLETION_DELAY);
    world.fail_over();
    assert_eq!(world.markers(), []);
    assert_eq!(world.known().state, State::CompleteCommit);
}

#[test]
fn the_next_transaction_waits_up_to_a_second_for_the_markers() {
    for is_soon in [true, false] {
        let mut world = ongoing();
        world.request(end(producer(99, 0), true, 2));
        let next = producer(99, 1);
        let adds = world.ask_later(add(next, partitions(&[("a", &[0])])));
        world.pass(Duration::from_millis(999));
        assert_eq!(world.response(adds), None);
        if !is_soon {
            world.pass(Duration::from_millis(1));
            let error = ErrorCode::ConcurrentTransactions;
            assert_eq!(world.response(adds), Some(Err(error)));
        }
        world.mark(next, "a", 0);
        world.mark(next, "b", 1);
        assert_eq!(world.known().state == State::Ongoing, is_soon);
        assert_eq!(world.response(adds) == ADDED, is_soon);
    }
}

#[test]
fn a_commit_that_overtakes_its_records_may_retry_for_a_second() {
    for has_records in [true, false] {
        let mut world = ongoing();
        world.request(end(producer(99, 0), true, 2));
        let next = producer(99, 1);
        let early = world.ask_later(end(next, true, 2));
        world.mark(next, "a", 0);
        world.mark(next, "b", 1);
        let retry = Some(Err(ErrorCode::ConcurrentTransactions));
        assert_eq!(world.response(early), retry);
        assert_eq!(world.request(end(next, true, 2)), retry);
        world.pass(Duration::from_secs(1));
        let mut expected = Err(ErrorCode::InvalidTxnState);
        if has_records {
            world.request(add(next, partitions(&[("a", &[0])])));
            expected = Ok(Response::Producer(producer(99, 2)));
        }
        assert_eq!(world.request(end(next, true, 2)), Some(expected));
    }
}

#[test]
fn partitions_that_are_added_at_the_same_moment_are_written_together() {
    let mut world = World::new();
    world.request(init(None));
    world.held = Some(Vec::new());
    let me = producer(99, 0);
    let adds = [0, 1, 2].map(|partition| {
        let request = add(me, partitions(&[("a", &[partition])]));
        world.ask_later(request)
    });
    world.settle(Ok(()));
    assert_eq!(adds.map(|one| world.response(one)), [ADDED, None, None]);
    world.settle(Ok(()));
    assert_eq!(adds.map(|one| world.response(one)), [ADDED; 3]);
    assert_eq!(world.known().partitions, partitions(&[("a", &[0, 1, 2])]));
}

#[test]
fn what_was_not_written_has_not_happened() {
    let mut world = ongoing();
    let before = world.known().clone();
    let error = ErrorCode::CoordinatorNotAvailable;
    for request in [
        init(None),
        add(producer(99, 0), partitions(&[("c", &[0])])),
        end(producer(99, 0), true, 2),
    ] {
        world.held = Some(Vec::new());
        let asked = world.ask_later(request);
        let meanwhile = world.ask_later(init(None));
        world.settle(Err(error));
        assert_eq!(world.response(asked), Some(Err(error)));
        world.settle(Err(error));
        assert_eq!(world.response(meanwhile), Some(Err(error)));
        assert_eq!(world.known(), &before, "no epoch is used up");
        assert_eq!(world.markers(), []);
    }
    let mut world = World::new();
    world.held = Some(Vec::new());
    world.request(init(None));
    world.settle(Err(error));
    assert!(world.shard.is_empty());
}

#[test]
fn a_new_producer_waits_until_what_the_old_one_began_is_aborted() {
    let mut world = ongoing();
    let takes_over = world.ask_later(init(None));
    let fenced = producer(99, 1);
    let [markers] = &world.markers()[..] else {
        panic!("the partitions are told");
    };
    assert_eq!((markers.producer, markers.is_commit), (fenced, false));
    let old = world.ask_later(end(producer(99, 0), true, 1));
    assert_eq!(world.response(old), Some(Err(ErrorCode::ProducerFenced)));
    world.mark(fenced, "a", 0);
    assert_eq!(world.response(takes_over), None);
    world.mark(fenced, "b", 1);
    let new = Response::Producer(producer(99, 2));
    assert_eq!(world.response(takes_over), Some(Ok(new)));
}

#[test]
fn a_transaction_that_nobody_ends_is_aborted() {
    let mut world = ongoing();
    world.pass(MINUTE);
    assert_eq!(world.known().state, State::Ongoing);
    world.pass(Duration::from_secs(10));
    let aborted = producer(99, 1);
    assert_eq!(
        world.fenced(),
        [(producer(99, 0), FenceReason::TimedOut(60_000))]
    );
    world.mark(aborted, "a", 0);
    world.mark(aborted, "b", 1);
    assert_eq!(world.known().state, State::CompleteAbort);
    // A transaction whose commit is decided must not time out, however long its markers take.
    let mut world = ongoing();
    world.request(end(producer(99, 0), true, 2));
    world.pass(10 * MINUTE);
    assert_eq!(world.known().state, State::PrepareCommit);
}

/// Lets the open transaction time out, and delivers its markers.
fn time_out(world: &mut World) {
    world.pass(2 * MINUTE);
    complete(world);
    assert_eq!(world.known().state, State::CompleteAbort);
    world.pass(COMPLETION_DELAY);
}

fn complete(world: &mut World) {
    let aborted = world.known().producer;
    world.mark(aborted, "a", 0);
    world.mark(aborted, "b", 1);
}

/// After its transaction times out, a producer can obtain the next epoch and continue, unless
/// another producer has taken over its transactional id. The expected responses are those of
/// Kafka 4.4.
#[test]
fn after_a_timeout_the_producer_gets_the_next_epoch_unless_it_has_a_successor() {
    let (old, next) = (producer(99, 0), producer(99, 1));
    let (fenced, resumed) = (Err(ErrorCode::ProducerFenced), Ok(Response::Producer(next)));
    for (request, expected) in [
        (init(Some(old)), resumed),
        (end(old, false, 2), resumed),
        (end(old, true, 2), Err(ErrorCode::InvalidTxnState)),
        (end(old, false, 1), fenced),
        (end(old, true, 1), fenced),
        (add(old, partitions(&[("a", &[0])])), fenced),
    ] {
        let mut world = ongoing();
        time_out(&mut world);
        for _ in 0..2 {
            assert_eq!(
                world.request(request.clone()),
                Some(expected),
                "{request:?}"
            );
            world.fail_over();
        }
        assert_eq!(world.fenced(), [(old, FenceReason::TimedOut(60_000))]);
        assert_eq!(world.request(init(Some(old))), Some(resumed), "{request:?}");
        assert_eq!(world.request(add(next, partitions(&[("a", &[0])]))), ADDED);

        let mut world = ongoing();
        time_out(&mut world);
        world.request(init(None));
        assert_eq!(world.request(request.clone()), Some(fenced), "{request:?}");
    }
}

#[test]
fn a_producer_fenced_by_a_successor_or_an_operator_cannot_resume() {
    let old = producer(99, 0);
    for fence in [init(None), Request::Abort] {
        let mut world = ongoing();
        world.request(fence.clone());
        // Let the new producer's InitProducerId time out while it waits for the abort markers. The
        // old producer must stay fenced even though the new one never received an epoch.
        world.pass(Duration::from_secs(1));
        complete(&mut world);
        assert_eq!(world.known().state, State::CompleteAbort);
        for request in [init(Some(old)), end(old, false, 2), end(old, true, 2)] {
            let fenced = Some(Err(ErrorCode::ProducerFenced));
            assert_eq!(
                world.request(request.clone()),
                fenced,
                "{fence:?} {request:?}"
            );
        }
    }
}

#[test]
fn a_timeout_in_the_last_epoch_leads_to_a_new_producer_id() {
    let last = producer(7, LAST_EPOCH.0);
    for request in [init(Some(last)), end(last, false, 2)] {
        let mut known = ongoing().known().clone();
        known.producer = last;
        let mut world = World::with(&known);
        time_out(&mut world);
        for _ in 0..2 {
            let resumed = Some(Ok(Response::Producer(producer(99, 0))));
            assert_eq!(world.request(request.clone()), resumed, "{request:?}");
            world.fail_over();
        }
    }
}

#[test]
fn an_operator_aborts_what_is_open_and_nothing_else() {
    let refused = |error| Some(Err(error));
    let mut world = World::new();
    let unknown = refused(ErrorCode::TransactionalIdNotFound);
    assert_eq!(world.request(Request::Abort), unknown);
    let mut world = ongoing();
    let aborted = producer(99, 1);
    assert_eq!(
        world.request(Request::Abort),
        Some(Ok(Response::Producer(aborted)))
    );
    for state in [State::PrepareAbort, State::CompleteAbort] {
        assert_eq!(world.known().state, state);
        let error = refused(ErrorCode::InvalidTxnState);
        assert_eq!(world.request(Request::Abort), error, "{state:?}");
        world.mark(aborted, "a", 0);
        world.mark(aborted, "b", 1);
    }
}

#[test]
fn the_cluster_hears_who_is_cut_off_and_why() {
    let old = producer(99, 0);
    let mut world = ongoing();
    world.request(init(None));
    assert_eq!(world.fenced(), [(old, FenceReason::TakenOver)]);
    world.request(end(old, true, 1));
    assert_eq!(world.fenced()[1..], [(old, FenceReason::StaleRequest)]);
    let mut world = ongoing();
    world.request(Request::Abort);
    assert_eq!(world.fenced(), [(old, FenceReason::Aborted)]);
    // A producer that bumps its own epoch is not fenced.
    let mut world = ongoing();
    world.request(init(Some(old)));
    assert_eq!(world.fenced(), []);
}

#[test]
fn an_id_is_forgotten_a_week_after_its_last_transaction() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let mut world = World::new();
    world.request(init(None));
    world.pass(6 * DAY);
    assert_eq!(world.shard.len(), 1);
    world.pass(DAY);
    assert!(world.shard.is_empty());
    world.fail_over();
    assert!(world.shard.is_empty(), "the log says so too");
}

#[test]
fn who_waits_for_a_coordinator_that_is_none_any_more_looks_for_the_next() {
    let mut world = ongoing();
    world.held = Some(Vec::new());
    let me = producer(99, 0);
    let asks = [end(me, true, 2), end(me, true, 2)].map(|request| world.ask_later(request));
    world.fail_over();
    let error = Some(Err(ErrorCode::NotCoordinator));
    assert_eq!(asks.map(|request| world.response(request)), [error; 2]);
}
