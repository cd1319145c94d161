//! Table tests of every request in every state.

use kuorum_protocol::error_code::ErrorCode::{
    self, InvalidProducerIdMapping, InvalidRequest, InvalidTransactionTimeout, InvalidTxnState,
    ProducerFenced, TransactionAbortable,
};
use kuorum_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::{
    ID, Init, Producer, Request, Response, Settings, State, Transaction, World, add, end, init,
    partitions, producer,
};
use crate::transaction::{LAST_EPOCH, NO_EPOCH, Shard};

use State::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};

/// Returns a transactional id in `state`, held by producer 7 with current epoch 5 and previous
/// epoch 4.
fn in_state(state: State) -> Transaction {
    let has_partitions = state == Ongoing || state.is_prepared();
    Transaction {
        producer: producer(7, 5),
        previous_id: ProducerId(7),
        next_id: ProducerId::NONE,
        last_epoch: ProducerEpoch(4),
        timeout_ms: 60_000,
        state,
        partitions: match has_partitions {
            true => partitions(&[("t", &[0])]),
            false => partitions(&[]),
        },
        started_at: Timestamp(1_000_000_000),
        updated_at: Timestamp(1_000_000_000),
        version: 2,
    }
}

/// Returns the immediate response, if any, and the resulting state.
type Outcome = (Option<Result<Response, ErrorCode>>, State);

fn outcome(known: &Transaction, request: Request) -> Outcome {
    let mut world = World::with(known);
    let response = world.request(request);
    (response, world.known().state)
}

fn goes_on(id: i64, epoch: i16) -> Option<Result<Response, ErrorCode>> {
    Some(Ok(Response::Producer(producer(id, epoch))))
}

#[test]
fn a_producer_that_takes_over_an_id_gets_the_next_epoch_and_fences_the_one_before() {
    let refused = Some(Err(ProducerFenced));
    let (me, old) = (Some(producer(7, 5)), Some(producer(7, 4)));
    for (state, expected, outcome_is) in [
        (Empty, None, (goes_on(7, 6), Empty)),
        (CompleteCommit, None, (goes_on(7, 6), Empty)),
        (CompleteAbort, me, (goes_on(7, 6), Empty)),
        // A producer that missed the response retries with its previous epoch, and gets the current
        // one without another bump.
        (Empty, old, (goes_on(7, 5), Empty)),
        (Empty, Some(producer(7, 3)), (refused, Empty)),
        (Empty, Some(producer(6, 5)), (refused, Empty)),
        // An open transaction is aborted first. The request gets no response until the abort
        // markers are written.
        (Ongoing, None, (None, PrepareAbort)),
        (Ongoing, me, (None, PrepareAbort)),
        (Ongoing, old, (refused, Ongoing)),
        (PrepareCommit, None, (None, PrepareCommit)),
        (PrepareAbort, None, (None, PrepareAbort)),
    ] {
        let found = outcome(&in_state(state), init(expected));
        assert_eq!(found, outcome_is, "{state:?} {expected:?}");
    }
}

#[test]
fn partitions_are_added_for_the_producer_that_has_the_id() {
    let (t0, t1) = (partitions(&[("t", &[0])]), partitions(&[("t", &[0, 1])]));
    let me = producer(7, 5);
    let added = Some(Ok(Response::Added));
    for (state, who, what, outcome_is) in [
        (Empty, me, &t0, (added, Ongoing)),
        (CompleteCommit, me, &t0, (added, Ongoing)),
        (CompleteAbort, me, &t0, (added, Ongoing)),
        (Ongoing, me, &t0, (added, Ongoing)),
        (Ongoing, me, &t1, (added, Ongoing)),
        (PrepareCommit, me, &t0, (None, PrepareCommit)),
        (PrepareAbort, me, &t0, (None, PrepareAbort)),
        (
            Ongoing,
            producer(7, 4),
            &t0,
            (Some(Err(ProducerFenced)), Ongoing),
        ),
        (
            Ongoing,
            producer(7, 6),
            &t0,
            (Some(Err(ProducerFenced)), Ongoing),
        ),
        (
            Ongoing,
            producer(8, 5),
            &t0,
            (Some(Err(InvalidProducerIdMapping)), Ongoing),
        ),
    ] {
        let found = outcome(&in_state(state), add(who, what.clone()));
        assert_eq!(found, outcome_is, "{state:?} {who:?}");
    }
    let mut world = World::with(&in_state(Ongoing));
    let written = world.log.len();
    world.request(add(me, t0));
    assert_eq!(world.log.len(), written, "it was part of it before");
}

#[test]
fn an_end_is_answered_by_the_state_and_by_the_epoch() {
    const COMMIT: bool = true;
    const ABORT: bool = false;
    let (current, before) = (5, 4);
    let invalid = Some(Err(InvalidTxnState));
    let retry = Some(Err(ErrorCode::ConcurrentTransactions));
    let fenced = Some(Err(ProducerFenced));
    for (version, state, epoch, verdict, outcome_is) in [
        (1, Ongoing, current, COMMIT, (goes_on(7, 5), PrepareCommit)),
        (1, Ongoing, current, ABORT, (goes_on(7, 5), PrepareAbort)),
        (1, Ongoing, before, COMMIT, (fenced, Ongoing)),
        (1, PrepareCommit, current, COMMIT, (None, PrepareCommit)),
        (1, PrepareCommit, current, ABORT, (invalid, PrepareCommit)),
        (1, PrepareAbort, current, COMMIT, (invalid, PrepareAbort)),
        (
            1,
            CompleteCommit,
            current,
            COMMIT,
            (goes_on(7, 5), CompleteCommit),
        ),
        (1, CompleteCommit, current, ABORT, (invalid, CompleteCommit)),
        (
            1,
            CompleteAbort,
            current,
            ABORT,
            (goes_on(7, 5), CompleteAbort),
        ),
        (1, CompleteAbort, before, ABORT, (fenced, CompleteAbort)),
        (1, Empty, current, ABORT, (invalid, Empty)),
        // Each EndTxn bumps the epoch, so a retry is recognised by the previous epoch.
        (2, Ongoing, current, COMMIT, (goes_on(7, 6), PrepareCommit)),
        (2, Ongoing, current, ABORT, (goes_on(7, 6), PrepareAbort)),
        (2, Ongoing, before, COMMIT, (fenced, Ongoing)),
        (2, PrepareCommit, before, COMMIT, (None, PrepareCommit)),
        (2, PrepareCommit, before, ABORT, (invalid, PrepareCommit)),
        (2, PrepareCommit, current, COMMIT, (None, PrepareCommit)),
        (2, PrepareCommit, current, ABORT, (None, PrepareCommit)),
        (
            2,
            CompleteCommit,
            before,
            COMMIT,
            (goes_on(7, 5), CompleteCommit),
        ),
        (2, CompleteCommit, before, ABORT, (invalid, CompleteCommit)),
        (2, CompleteCommit, current, COMMIT, (retry, CompleteCommit)),
        (
            2,
            CompleteCommit,
            current,
            ABORT,
            (goes_on(7, 6), CompleteAbort),
        ),
        (
            2,
            CompleteAbort,
            before,
            ABORT,
            (goes_on(7, 5), CompleteAbort),
        ),
        (2, CompleteAbort, before, COMMIT, (invalid, CompleteAbort)),
        (
            2,
            CompleteAbort,
            current,
            ABORT,
            (goes_on(7, 6), CompleteAbort),
        ),
        (2, CompleteAbort, 3, ABORT, (fenced, CompleteAbort)),
        (2, Empty, current, ABORT, (goes_on(7, 6), CompleteAbort)),
        (2, Empty, current, COMMIT, (invalid, Empty)),
        (2, Empty, before, ABORT, (fenced, Empty)),
    ] {
        let found = outcome(&in_state(state), end(producer(7, epoch), verdict, version));
        assert_eq!(found, outcome_is, "{version} {state:?} {epoch} {verdict}");
    }
    for version in [1, 2] {
        let other = end(producer(8, 5), COMMIT, version);
        let refused = (Some(Err(InvalidProducerIdMapping)), Ongoing);
        assert_eq!(outcome(&in_state(Ongoing), other), refused);
    }
}

#[test]
fn who_was_fenced_cannot_commit_what_was_aborted() {
    let fenced = Transaction {
        last_epoch: NO_EPOCH,
        ..in_state(CompleteAbort)
    };
    let found = outcome(&fenced, end(producer(7, 4), true, 2));
    assert_eq!(found, (Some(Err(ProducerFenced)), CompleteAbort));
}

#[test]
fn when_its_epochs_are_used_up_a_producer_gets_another_id_and_may_ask_twice() {
    let last = Producer {
        id: ProducerId(7),
        epoch: LAST_EPOCH,
    };
    let used_up = |state| Transaction {
        producer: last,
        ..in_state(state)
    };
    for (state, request) in [
        (Empty, init(None)),
        (Empty, init(Some(last))),
        (CompleteCommit, init(Some(last))),
        (Ongoing, end(last, true, 2)),
        (Ongoing, end(last, false, 2)),
    ] {
        let mut without = request.clone();
        match &mut without {
            Request::Init(init) => init.fresh = None,
            Request::End(end) => end.fresh = None,
            Request::Add(_) | Request::Abort => {}
        }
        let mut world = World::with(&used_up(state));
        assert_eq!(
            world.request(without),
            Some(Ok(Response::NeedsId)),
            "{state:?}"
        );
        assert_eq!(world.request(request.clone()), goes_on(99, 0), "{state:?}");
        let marked = world.known().producer;
        world.mark(marked, "t", 0);
        assert_eq!(world.known().producer, producer(99, 0));
        if request != init(None) {
            world.fail_over();
            // A completion that was not recorded yet is repeated, and leads to the same new id.
            world.mark(marked, "t", 0);
            assert_eq!(
                world.request(request),
                goes_on(99, 0),
                "its answer was lost"
            );
        }
    }
    // Epoch 32767 is reserved for fencing, and is never given to a producer.
    let mut world = World::with(&used_up(Ongoing));
    let waits = world.ask_later(init(Some(last)));
    let fenced = world.known().producer;
    assert_eq!(fenced.epoch.0, i16::MAX);
    world.mark(fenced, "t", 0);
    assert_eq!(world.response(waits), goes_on(99, 0));
}

#[test]
fn a_producer_that_uses_its_next_id_at_once_waits_for_the_markers() {
    let (last, next) = (producer(7, LAST_EPOCH.0), producer(99, 0));
    for (request, expected) in [
        (
            add(next, partitions(&[("t", &[1])])),
            Some(Ok(Response::Added)),
        ),
        (end(next, false, 2), goes_on(99, 1)),
        (init(Some(next)), goes_on(99, 1)),
    ] {
        let mut world = World::with(&Transaction {
            producer: last,
            ..in_state(Ongoing)
        });
        assert_eq!(world.request(end(last, true, 2)), goes_on(99, 0));
        let asked = world.ask_later(request.clone());
        assert_eq!(world.response(asked), None, "{request:?}");
        world.mark(producer(7, i16::MAX), "t", 0);
        assert_eq!(world.response(asked), expected, "{request:?}");
    }
}

#[test]
fn what_is_not_known_or_makes_no_sense_is_refused() {
    let mut world = World::new();
    let me = producer(7, 0);
    for (request, error) in [
        (add(me, partitions(&[])), InvalidProducerIdMapping),
        (end(me, true, 2), InvalidProducerIdMapping),
    ] {
        assert_eq!(world.request(request), Some(Err(error)));
    }
    let late = Err(InvalidTransactionTimeout);
    for (id, timeout_ms, expected) in [
        (ID, -1, late),
        (ID, 0, late),
        (ID, 900_000, Ok(())),
        (ID, 900_001, late),
        ("", 900_000, Err(InvalidRequest)),
    ] {
        let request = Request::Init(Init {
            timeout_ms,
            expected: None,
            fresh: None,
        });
        let checked = request.check(id, &Settings::default());
        assert_eq!(checked, expected, "{id:?} {timeout_ms}");
    }
}

#[test]
fn a_partition_is_verified_only_while_its_transaction_goes_on() {
    let verify = |shard: &Shard<u32>, who, partition| shard.verify(ID, who, "t", partition);
    let me = producer(7, 5);
    for (state, who, partition, expected) in [
        (Ongoing, me, 0, Ok(())),
        (Ongoing, me, 1, Err(TransactionAbortable)),
        (CompleteAbort, me, 0, Err(TransactionAbortable)),
        (PrepareCommit, me, 0, Err(ErrorCode::ConcurrentTransactions)),
        (Ongoing, producer(7, 4), 0, Err(ProducerFenced)),
        (Ongoing, producer(8, 5), 0, Err(InvalidProducerIdMapping)),
    ] {
        let world = World::with(&in_state(state));
        assert_eq!(verify(&world.shard, who, partition), expected, "{state:?}");
    }
    assert_eq!(
        verify(&World::new().shard, me, 0),
        Err(InvalidProducerIdMapping)
    );
}
