//! Tests of fetch sessions.

use kuorum_metadata::config_def::{BrokerConfig, parse_properties};

use super::*;

fn key(partition: i32) -> PartitionKey {
    (TopicKey::Id(TopicId(uuid::Uuid::from_u128(7))), partition)
}

fn wanted(partition: i32, fetch_offset: i64) -> Wanted {
    Wanted {
        key: key(partition),
        current_leader_epoch: 3,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        high_watermark: i64::MAX,
        max_bytes: 1 << 20,
        is_full: false,
        cursor: None,
    }
}

fn ask(id: i32, epoch: i32) -> SessionRequest {
    SessionRequest {
        id,
        epoch,
        by_id: true,
        privileged: false,
        read_committed: false,
        nearby_hash: 0,
    }
}

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn finding(high_watermark: i64, has_records: bool) -> FetchSummary {
    FetchSummary {
        sent: SentOffsets {
            high_watermark,
            log_start_offset: 0,
            last_stable_offset: high_watermark,
        },
        must_include: has_records,
        has_records,
        is_idle: !has_records,
    }
}

fn offsets(plan: &FetchPlan) -> Vec<(i32, i64)> {
    let due = plan.partitions().take_due().into_iter();
    due.map(|it| (it.wanted.key.1, it.wanted.fetch_offset))
        .collect()
}

/// Finishes a fetch with the result that `find` gives each due partition. Returns the partitions
/// that were read, and those that the response includes.
fn served(
    sessions: &FetchSessions,
    mut plan: FetchPlan,
    find: impl Fn(i32) -> FetchSummary,
) -> (Vec<i32>, Vec<i32>) {
    let (mut read, mut included) = (Vec::new(), Vec::new());
    for pending in plan.partitions().take_due() {
        let partition = pending.wanted.key.1;
        read.push(partition);
        if plan.settle(pending.position, find(partition)) {
            included.push(partition);
        }
    }
    sessions.finish(plan);
    (read, included)
}

fn empty(_partition: i32) -> FetchSummary {
    finding(0, false)
}

/// Opens a session for partitions `0..count`, whose first response is empty.
fn opened(sessions: &FetchSessions, count: i32) -> i32 {
    let named = (0..count).map(|partition| wanted(partition, 0)).collect();
    let plan = sessions
        .begin(ask(0, 0), named, &[], at(0), 41)
        .expect("a session");
    let id = plan.session_id();
    let (_, included) = served(sessions, plan, empty);
    assert_eq!(included, Vec::from_iter(0..count), "a full response");
    id
}

/// Begins a request that names no partition.
fn resumed(sessions: &FetchSessions, ask: SessionRequest, seconds: u64) -> FetchPlan {
    let plan = sessions.begin(ask, vec![], &[], at(seconds), 0);
    plan.expect("resumed")
}

#[test]
fn a_session_reads_and_returns_only_changes() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 10_000);
    assert_ne!(id, 0);

    let plan = sessions
        .begin(ask(id, 1), vec![wanted(1, 5)], &[], at(1), 0)
        .expect("resumed");
    plan.partitions().parked.wake(3);
    plan.partitions().parked.wake(2);
    let found = |partition| match partition {
        1 => finding(9, true),
        2 => finding(4, false),
        _ => finding(0, false),
    };
    assert_eq!(served(&sessions, plan, found), (vec![1, 2, 3], vec![1, 2]));

    // Partition 1 returned records, so it is read again, and after the others.
    let plan = resumed(&sessions, ask(id, 2), 2);
    plan.partitions().parked.wake(2);
    let found = |partition| finding(if partition == 1 { 9 } else { 4 }, false);
    assert_eq!(served(&sessions, plan, found), (vec![2, 1], vec![]));
    assert_eq!(offsets(&resumed(&sessions, ask(id, 3), 3)), []);
}

#[test]
fn when_a_session_reads_every_partition() {
    type Row = (&'static str, fn(&mut SessionRequest), u64, [usize; 2]);
    // (a change to the requests, their time) ⇒ how many partitions two such requests read
    let rows: [Row; 5] = [
        ("nothing", |_| {}, 4, [0, 0]),
        ("time", |_| {}, 5, [3, 0]),
        ("the rack", |it| it.nearby_hash = 1, 1, [3, 0]),
        ("isolation", |it| it.read_committed = true, 1, [3, 0]),
        ("a follower", |it| it.privileged = true, 1, [3, 3]),
    ];
    for (name, change, seconds, expected) in rows {
        let sessions = FetchSessions::new(10);
        let id = opened(&sessions, 3);
        let read = [1, 2].map(|epoch| {
            let mut request = ask(id, epoch);
            change(&mut request);
            let plan = resumed(&sessions, request, seconds);
            served(&sessions, plan, empty).0.len()
        });
        assert_eq!(read, expected, "{name}");
    }
}

#[test]
fn discarded_results_are_read_again() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 3);
    assert_eq!(sessions.discard(resumed(&sessions, ask(id, 1), 1), [2]), id);
    assert_eq!(offsets(&resumed(&sessions, ask(id, 2), 1)), [(2, 0)]);
}

#[test]
fn a_session_whose_last_request_has_not_finished_cannot_be_resumed() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 1);
    drop(resumed(&sessions, ask(id, 1), 1));
    let result = sessions.begin(ask(id, 2), vec![], &[], at(1), 0);
    assert_eq!(result.err(), Some(ErrorCode::InvalidFetchSessionEpoch));
}

#[test]
fn a_session_that_outgrows_its_limit_is_closed() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 1);
    let named = (1..=MAX_PARTITIONS as i32).map(|partition| wanted(partition, 0));
    let result = sessions.begin(ask(id, 1), named.collect(), &[], at(1), 0);
    assert_eq!(result.err(), Some(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(sessions.counts().0, 0);
}

/// KAFKA-9338: when a request lists a partition again, its new parameters apply to all later
/// requests.
#[test]
fn a_partitions_parameters_and_leader_epoch_can_change() {
    let in_epoch = |epoch, offset, last_fetched_epoch| Wanted {
        current_leader_epoch: epoch,
        last_fetched_epoch,
        ..wanted(1, offset)
    };
    // (partitions listed in this request) ⇒ the fetch parameters of partition 1
    let rows = [
        (vec![], in_epoch(3, 0, -1)),
        (vec![in_epoch(4, 0, -1)], in_epoch(4, 0, -1)),
        (vec![], in_epoch(4, 0, -1)),
        (vec![in_epoch(7, 5, 4)], in_epoch(7, 5, 4)),
        (vec![wanted(0, 1)], in_epoch(7, 5, 4)),
        (vec![in_epoch(-1, 5, -1)], in_epoch(-1, 5, -1)),
    ];
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 3);
    for ((named, expected), epoch) in rows.into_iter().zip(1..) {
        let plan = sessions
            .begin(ask(id, epoch), named, &[], at(1), 0)
            .expect("resumed");
        plan.partitions().mark_all_due();
        let due = plan.partitions().take_due();
        sessions.finish(plan);
        let epochs: Vec<(i32, i32)> = due
            .iter()
            .map(|it| (it.wanted.key.1, it.wanted.current_leader_epoch))
            .collect();
        let now = expected.current_leader_epoch;
        assert_eq!(epochs, [(0, 3), (1, now), (2, 3)], "request {epoch}");
        assert_eq!(due[1].wanted, expected, "request {epoch}");
    }
}

#[test]
fn forgotten_partitions_leave_and_an_empty_session_ends() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 2);
    let plan = sessions
        .begin(ask(id, 1), vec![wanted(2, 0)], &[key(0)], at(1), 0)
        .expect("resumed");
    plan.partitions().mark_all_due();
    assert_eq!(served(&sessions, plan, empty), (vec![1, 2], vec![2]));
    // A partition that returns is sent again, although its offsets have not changed.
    let plan = sessions
        .begin(ask(id, 2), vec![wanted(0, 0)], &[], at(1), 0)
        .expect("resumed");
    assert_eq!(served(&sessions, plan, empty), (vec![0], vec![0]));
    let plan = sessions
        .begin(ask(id, 3), vec![], &[key(0), key(1), key(2)], at(2), 0)
        .expect("resumed");
    assert_eq!((plan.session_id(), offsets(&plan)), (0, vec![]));
    assert_eq!(sessions.counts(), (0, 0));
}

#[test]
fn errors() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 1);
    let by_name = SessionRequest {
        by_id: false,
        ..ask(id, 1)
    };
    let rows = [
        (ask(id + 1, 1), ErrorCode::FetchSessionIdNotFound),
        (ask(id, 2), ErrorCode::InvalidFetchSessionEpoch),
        (ask(id, i32::MAX), ErrorCode::InvalidFetchSessionEpoch),
        (by_name, ErrorCode::FetchSessionTopicIdError),
    ];
    for (ask, expected) in rows {
        let result = sessions.begin(ask, vec![], &[], at(1), 0);
        assert_eq!(result.err(), Some(expected), "{ask:?}");
    }
    assert!(
        sessions.begin(ask(id, 1), vec![], &[], at(1), 0).is_ok(),
        "an error leaves the session as it was"
    );
}

#[test]
fn the_epoch_wraps_to_one() {
    let sessions = FetchSessions::new(10);
    let id = opened(&sessions, 1);
    sessions
        .state
        .write()
        .sessions
        .get_mut(&id)
        .expect("open")
        .get_mut()
        .next_epoch = i32::MAX;
    for epoch in [i32::MAX, 1, 2] {
        sessions.finish(resumed(&sessions, ask(id, epoch), 1));
    }
}

#[test]
fn sessionless_and_closing_requests_keep_no_session() {
    let sessions = FetchSessions::new(10);
    let plan = sessions
        .begin(ask(0, -1), vec![wanted(0, 0)], &[], at(0), 1)
        .expect("sessionless");
    assert_eq!(plan.session_id(), 0);
    assert_eq!(served(&sessions, plan, empty), (vec![0], vec![0]));

    let id = opened(&sessions, 1);
    sessions
        .begin(ask(id, -1), vec![wanted(0, 0)], &[], at(0), 1)
        .expect("ended");
    assert_eq!(sessions.counts().0, 0);

    let id = opened(&sessions, 1);
    let again = sessions
        .begin(ask(id, 0), vec![wanted(0, 0)], &[], at(0), 99)
        .expect("a new one");
    assert_ne!(again.session_id(), id);
    assert_eq!(sessions.counts().0, 1, "the new one takes the place");
}

#[test]
fn session_eviction_rules() {
    let follower = |epoch| SessionRequest {
        privileged: true,
        ..ask(0, epoch)
    };
    // (owner of the only slot, new client, time) ⇒ whether it gets a session
    let rows = [
        (ask(0, 0), ask(0, 0), 60, false),
        (ask(0, 0), ask(0, 0), 121, true),
        (ask(0, 0), follower(0), 1, true),
        (follower(0), follower(0), 60, false),
        (follower(0), ask(0, 0), 121, true),
    ];
    for (holder, comer, seconds, gets) in rows {
        let sessions = FetchSessions::new(1);
        let open = |ask, now| {
            sessions
                .begin(ask, vec![wanted(0, 0)], &[], at(now), now)
                .expect("answered")
                .session_id()
        };
        assert_ne!(open(holder, 0), 0);
        assert_eq!(
            open(comer, seconds) != 0,
            gets,
            "{holder:?} {comer:?} {seconds}"
        );
        assert_eq!(sessions.counts(), (1, u64::from(gets)));
    }
}

#[test]
fn a_session_evicted_during_a_parked_fetch_stays_evicted() {
    let sessions = FetchSessions::new(1);
    let id = opened(&sessions, 2);
    let plan = resumed(&sessions, ask(id, 1), 1);
    sessions.state.write().close(id);
    assert_eq!(sessions.finish(plan), id);
    let result = sessions.begin(ask(id, 2), vec![], &[], at(1), 0);
    assert_eq!(result.err(), Some(ErrorCode::FetchSessionIdNotFound));
}

/// Asks for a session of `count` partitions at that time, and returns its id, or 0 for a refusal.
fn try_open(sessions: &FetchSessions, count: i32, seconds: u64, random: u64) -> i32 {
    let named = (0..count).map(|partition| wanted(partition, 0)).collect();
    let plan = sessions.begin(ask(0, 0), named, &[], at(seconds), random);
    sessions.finish(plan.expect("answered"))
}

#[test]
fn the_default_cache_holds_20_000_consumers() {
    let text = "node.id=1\ncontroller.quorum.voters=1@127.0.0.1:1\nlog.dirs=/unused\n\
                http.listener=127.0.0.1:0\nlisteners=CLIENT://127.0.0.1:0,INTERNAL://127.0.0.1:0\n\
                advertised.listeners=CLIENT://127.0.0.1:9092,INTERNAL://127.0.0.1:9102\n";
    let config = BrokerConfig::load(&parse_properties(text).expect("properties"));
    let sessions = FetchSessions::new(config.expect("valid").fetch_session_slots);
    for random in 0..20_000 {
        assert_ne!(try_open(&sessions, 1, 0, random), 0);
    }
    assert!(sessions.state.read().has_room(0, 99 * 20_000));
}

#[test]
fn abandoned_sessions_do_not_fill_a_large_cache() {
    // (sessions opened at time 0, whether a follower opens one more, when) ⇒ (sessions, evictions)
    let rows = [
        (999, false, 121, (1000, 0)),
        (1000, false, 120, (1001, 0)),
        (1000, true, 120, (1001, 0)),
        (1000, false, 121, (1000, 1)),
        (3000, true, 121, (3000, 1)),
    ];
    for (count, privileged, seconds, expected) in rows {
        let sessions = FetchSessions::new(25_000);
        for random in 0..count {
            try_open(&sessions, 1, 0, random);
        }
        let request = SessionRequest {
            privileged,
            ..ask(0, 0)
        };
        let plan = sessions.begin(request, vec![wanted(0, 0)], &[], at(seconds), count);
        assert_ne!(sessions.finish(plan.expect("answered")), 0);
        assert_eq!(
            sessions.counts(),
            expected,
            "{count} {privileged} {seconds}"
        );
    }
}

/// The refusal would block if it locked the cache for writing, or examined a younger session.
#[test]
fn a_refusal_examines_only_the_oldest_session() {
    let sessions = FetchSessions::new(100);
    let ids = Vec::from_iter((0..100).map(|seconds| try_open(&sessions, 1, seconds, seconds)));
    let cache = sessions.state.read();
    let _younger = Vec::from_iter(ids[1..].iter().map(|id| cache.sessions[id].lock()));
    assert_eq!(try_open(&sessions, 1, 100, 0), 0);
}

#[test]
fn a_session_in_use_does_not_shield_an_unused_one() {
    let sessions = FetchSessions::new(2);
    let [used, unused] = [0, 1].map(|seconds| try_open(&sessions, 1, seconds, seconds));
    for epoch in 1..=121 {
        sessions.finish(resumed(&sessions, ask(used, epoch), epoch as u64));
        assert_eq!(try_open(&sessions, 1, epoch as u64, 7), 0);
    }
    assert_ne!(try_open(&sessions, 1, 122, 7), 0);
    let cache = sessions.state.read();
    assert!(cache.sessions.contains_key(&used) && !cache.sessions.contains_key(&unused));
    assert_eq!(cache.order.lock().len(), 2);
}

#[test]
fn all_sessions_together_hold_a_limited_number_of_partitions() {
    let sessions = FetchSessions::new(10);
    sessions.state.write().max_partitions = 10;
    let add = |id, epoch, partition, seconds| {
        let named = vec![wanted(partition, 0)];
        let plan = sessions.begin(ask(id, epoch), named, &[], at(seconds), 0);
        plan.map(|plan| sessions.finish(plan))
    };
    let [first, second, _] = [1, 2, 3].map(|random| try_open(&sessions, 3, 0, random));
    assert_eq!(try_open(&sessions, 2, 1, 4), 0);
    assert_eq!(add(first, 1, 3, 1), Ok(first));
    assert_eq!(add(first, 2, 3, 1), Ok(first), "the same partition again");
    assert_eq!(sessions.cached_partitions(), 10);
    assert_eq!(add(second, 1, 3, 1), Err(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(sessions.cached_partitions(), 7);
    // Both remaining sessions are unused by now, and give way.
    assert_ne!(try_open(&sessions, 9, 200, 4), 0);
    assert_eq!(
        (sessions.counts(), sessions.cached_partitions()),
        ((1, 2), 9)
    );
}
