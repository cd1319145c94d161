//! When the record that completes a transaction is written, and what a failover before that does.

use std::time::Duration;

use kuorum_protocol::error_code::ErrorCode;

use super::{
    Effects, Producer, Request, Response, State, World, add, end, init, partitions, producer,
};
use crate::transaction::records::decode;
use crate::transaction::shard::COMPLETION_DELAY;

use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};

const ADDED: Option<Result<Response, ErrorCode>> = Some(Ok(Response::Added));
const REFUSED: ErrorCode = ErrorCode::CoordinatorNotAvailable;
const TICK: Duration = Duration::from_millis(100);

fn begin(me: Producer) -> Request {
    add(me, partitions(&[("a", &[0])]))
}

/// Producer 99 has committed a transaction in epoch 0, whose marker is not written yet. Also
/// returns its id and epoch for the next transaction. Later writes are held back.
fn prepared(version: i16) -> (World, Producer) {
    let mut world = World::new();
    world.request(init(None));
    world.request(begin(producer(99, 0)));
    world.request(end(producer(99, 0), true, version));
    assert_eq!(world.markers().len(), 1);
    world.held = Some(Vec::new());
    let next = world.known().producer;
    (world, next)
}

/// As [`prepared`], after the marker is written.
fn completed(version: i16) -> (World, Producer) {
    let (mut world, next) = prepared(version);
    world.mark(next, "a", 0);
    assert_eq!(world.known().state, CompleteCommit);
    (world, next)
}

/// Returns the states in each write that is held back.
fn writes(world: &World) -> Vec<Vec<State>> {
    let writes = world.held.iter().flatten().map(|write| {
        let records = write.records.iter();
        let decoded = records.map(|(key, value)| decode(key, value.as_ref()).unwrap().unwrap());
        decoded.map(|(_, known)| known.unwrap().state).collect()
    });
    writes.collect()
}

#[test]
fn the_next_state_takes_the_completion_along() {
    let next = producer(99, 1);
    for (request, state) in [
        (begin(next), Ongoing),
        (init(None), Empty),
        (init(Some(next)), Empty),
        (end(next, false, 2), PrepareAbort),
    ] {
        for is_before_marker in [true, false] {
            let (mut world, _) = prepared(2);
            let early = is_before_marker.then(|| world.ask_later(request.clone()));
            world.mark(next, "a", 0);
            let asked = early.unwrap_or_else(|| world.ask_later(request.clone()));
            world.pass(COMPLETION_DELAY);
            assert_eq!(writes(&world), [[CompleteCommit, state]], "{request:?}");
            assert_eq!(world.response(asked), None, "{request:?}");
            world.settle(Ok(()));
            assert!(matches!(world.response(asked), Some(Ok(_))), "{request:?}");
            // An abort without partitions has a completion of its own.
            world.pass(COMPLETION_DELAY);
            let later = (state == PrepareAbort).then(|| vec![CompleteAbort]);
            assert_eq!(writes(&world), Vec::from_iter(later), "{request:?}");
        }
    }
}

#[test]
fn a_completion_that_nothing_follows_is_written_later_and_retried() {
    let (mut world, _) = completed(2);
    world.pass(COMPLETION_DELAY - TICK);
    assert!(writes(&world).is_empty());
    for result in [Err(REFUSED), Ok(())] {
        world.pass(TICK);
        world.pass(TICK);
        assert_eq!(writes(&world), [[CompleteCommit]]);
        world.settle(result);
    }
    world.pass(COMPLETION_DELAY);
    assert!(writes(&world).is_empty());
    let known = world.known().clone();
    world.fail_over();
    assert_eq!(world.known(), &known);
    assert_eq!(world.markers(), []);
}

#[test]
fn the_overdue_completions_of_a_shard_share_one_write() {
    let mut world = World::new();
    for id in ["one", "two"] {
        for request in [init(None), end(producer(99, 0), false, 2)] {
            let mut fx = Effects::default();
            world.shard.request(id, request, 0, world.now, &mut fx);
            world.take(fx);
        }
    }
    world.held = Some(Vec::new());
    world.pass(COMPLETION_DELAY);
    assert_eq!(writes(&world), [[CompleteAbort, CompleteAbort]]);
}

#[test]
fn a_refused_write_leaves_the_completion_to_the_next() {
    let (mut world, next) = completed(2);
    for (result, state) in [(Err(REFUSED), CompleteCommit), (Ok(()), Ongoing)] {
        let asked = world.ask_later(begin(next));
        assert_eq!(writes(&world), [[CompleteCommit, Ongoing]]);
        world.settle(result);
        let response = result.map(|()| Response::Added);
        assert_eq!(world.response(asked), Some(response));
        assert_eq!(world.known().state, state);
    }
}

#[test]
fn a_retried_end_gets_the_same_response_from_every_coordinator() {
    for version in [1, 2] {
        let (mut world, next) = completed(version);
        let retry = end(producer(99, 0), true, version);
        let committed = Some(Ok(Response::Producer(next)));
        assert_eq!(world.request(retry.clone()), committed, "{version}");
        world.fail_over();
        let asked = world.ask_later(retry);
        world.mark(next, "a", 0);
        assert_eq!(world.response(asked), committed, "{version}");
    }
}

/// In version 1, a marker that is resent would end the next transaction if that were open.
#[test]
fn markers_are_resent_only_while_the_next_transaction_cannot_write() {
    for version in [1, 2] {
        for is_committed in [true, false] {
            let (mut world, next) = completed(version);
            let verify = |world: &World| world.shard.verify(super::ID, next, "a", 0);
            world.ask_later(begin(next));
            assert_eq!(verify(&world), Err(ErrorCode::TransactionAbortable));
            if is_committed {
                world.settle(Ok(()));
            }
            world.held = None;
            world.fail_over();
            assert_eq!(world.markers().is_empty(), is_committed, "{version}");
            let asked = world.ask_later(begin(next));
            if !is_committed {
                assert_eq!(world.known().state, PrepareCommit);
                assert_eq!(verify(&world), Err(ErrorCode::ConcurrentTransactions));
                assert_eq!(world.response(asked), None);
                world.mark(next, "a", 0);
            }
            assert_eq!((world.response(asked), verify(&world)), (ADDED, Ok(())));
        }
    }
}
