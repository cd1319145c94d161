use std::hash::{DefaultHasher, Hash, Hasher};

use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};

use super::*;
use crate::shard::mirror::{Relation, SourceOffset, keeps_start};
use crate::share::state::{Cause, DeliveryState, Holder, StateRange};

type Outcome = Result<StateResponse, ErrorCode>;

const DONE: Outcome = Ok(StateResponse::Done);
const FENCED: Outcome = Err(ErrorCode::FencedStateEpoch);
const FIRST: Initialize = Initialize {
    state_epoch: 3,
    start_offset: Offset::ZERO,
    data_epoch: LeaderEpoch::UNKNOWN,
    if_absent: true,
};
const RESET: Initialize = Initialize {
    if_absent: false,
    ..FIRST
};

fn key() -> ShareKey {
    ShareKey::new("g", TopicId::ZERO, 0)
}

/// A shard with one state, and its log, which is compacted after every record.
struct Store {
    shard: Shard<()>,
    fx: Effects<()>,
    log: Vec<(Bytes, Bytes)>,
    now: Now,
}

impl Store {
    fn new() -> Self {
        let mut store = Self {
            shard: Shard::new(5),
            fx: Effects::default(),
            log: Vec::new(),
            now: Now::default(),
        };
        assert_eq!(store.call(StateRequest::Initialize(FIRST)), DONE);
        store
    }

    fn send(&mut self, request: StateRequest) {
        self.now.wall.0 += 1;
        self.shard
            .request(&key(), request, (), self.now, &mut self.fx);
    }

    fn commit(&mut self) -> Vec<Outcome> {
        while let Some(write) = self.fx.writes.pop() {
            for (key, value) in write.records {
                self.log.retain(|(older, _)| *older != key);
                self.log.extend(value.map(|value| (key, value)));
            }
            self.shard
                .written(write.number, Ok(()), self.now, &mut self.fx);
        }
        self.fx.responses.drain(..).map(|(_, it)| it).collect()
    }

    fn call(&mut self, request: StateRequest) -> Outcome {
        self.send(request);
        self.commit().pop().unwrap()
    }

    fn state(&self) -> StoredState {
        self.shard.value(&key()).unwrap().state.clone()
    }

    /// Returns an update that is valid now, by the leader of epoch 1.
    fn update(&self, start: i64, ranges: Vec<StateRange>) -> StateUpdate {
        StateUpdate {
            state_epoch: self.state().state_epoch,
            leader_epoch: LeaderEpoch(1),
            version: self.state().version,
            data_epoch: LeaderEpoch(1),
            epoch_starts: vec![(LeaderEpoch(1), Offset(3))],
            start_offset: Offset(start),
            ranges,
            replace: false,
        }
    }

    fn fail_over(&mut self) {
        self.shard = Shard::new(5);
        for (key, value) in &self.log {
            self.shard.replay(key, Some(value), self.now).unwrap();
        }
    }
}

fn range(first: i64, last: i64, kind: i64) -> StateRange {
    let of = |state| StateRange::new(Offset(first), Offset(last), state, 1);
    let holder = Some(Holder {
        member: "m".into(),
        key_hash: u128::MAX - 7,
    });
    match kind {
        0 => of(DeliveryState::Acknowledged),
        1 => of(DeliveryState::Available),
        2 => StateRange {
            holder,
            ..of(DeliveryState::Acquired)
        },
        _ => StateRange {
            cause: Some(Cause::Rejected),
            ..of(DeliveryState::Blocked)
        },
    }
}

fn random(seed: u64) -> impl FnMut(i64) -> i64 {
    let mut hasher = DefaultHasher::new();
    move |below| {
        seed.hash(&mut hasher);
        (hasher.finish() % below as u64) as i64
    }
}

#[test]
fn a_late_write_counts_only_if_nothing_has_replaced_its_writer() {
    use StateRequest::{Delete, Initialize, Load, Summary};
    let rows = [
        (
            vec![Summary, Load(LeaderEpoch::UNKNOWN), Initialize(FIRST)],
            DONE,
        ),
        (vec![Load(LeaderEpoch(0))], DONE),
        (vec![Load(LeaderEpoch(1))], FENCED),
        (
            vec![Load(LeaderEpoch(2))],
            Err(ErrorCode::FencedLeaderEpoch),
        ),
        (vec![Initialize(RESET)], FENCED),
        (vec![Delete], Err(ErrorCode::InvalidRequest)),
        (
            vec![Delete, Initialize(FIRST), Load(LeaderEpoch(1))],
            FENCED,
        ),
    ];
    for (between, expected) in rows {
        let mut store = Store::new();
        store.call(Load(LeaderEpoch(1))).unwrap();
        let late = StateRequest::Write(store.update(9, Vec::new()));
        between.iter().for_each(|it| store.send(it.clone()));
        store.commit();
        store.fail_over();
        assert_eq!(store.call(late), expected, "{between:?}");
        let has_moved = store.shard.states().any(|(_, it)| it.start_offset.0 == 9);
        assert_eq!(has_moved, expected.is_ok(), "{between:?}");
    }
}

#[test]
fn a_late_reset_or_deletion_counts_only_if_the_state_is_unchanged() {
    use StateRequest::{Delete, DeleteVersion, Initialize, Load, Reset, Summary, Write};
    let version = Store::new().state().version;
    for late in [Reset(RESET, version), DeleteVersion(version)] {
        for (between, expected) in [
            (vec![Summary, Load(LeaderEpoch::UNKNOWN)], DONE),
            (vec![Load(LeaderEpoch(0))], FENCED),
            (vec![Write(Store::new().update(9, Vec::new()))], FENCED),
            (vec![Reset(RESET, version)], FENCED),
            (vec![Delete, Initialize(FIRST)], FENCED),
        ] {
            let mut store = Store::new();
            between.iter().for_each(|it| store.send(it.clone()));
            store.commit();
            store.fail_over();
            let before = store.log.clone();
            assert_eq!(store.call(late.clone()), expected, "{late:?} {between:?}");
            assert_eq!(store.log != before, expected.is_ok());
        }
    }
}

#[test]
fn a_repeated_write_is_confirmed_only_after_the_commit() {
    let mut store = Store::new();
    let write = StateRequest::Write(store.update(9, Vec::new()));
    store.send(write.clone());
    store.send(write.clone());
    assert!(store.fx.responses.is_empty());
    assert_eq!(store.commit(), [DONE, DONE]);
    store.fail_over();
    assert_eq!(store.call(write.clone()), DONE);
    assert_eq!(
        store.call(StateRequest::Write(store.update(12, Vec::new()))),
        DONE
    );
    assert_eq!(store.call(write), FENCED);
}

#[test]
fn a_refused_append_changes_nothing_and_resigning_fails_all_who_wait() {
    let mut store = Store::new();
    let before = store.state();
    for _ in 0..3 {
        store.send(StateRequest::Write(store.update(9, Vec::new())));
    }
    let (refused, moved) = (
        ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotCoordinator,
    );
    let number = store.fx.writes.pop().unwrap().number;
    store
        .shard
        .written(number, Err(refused), store.now, &mut store.fx);
    assert_eq!(store.state(), before);
    store.shard.resign(&mut store.fx);
    assert_eq!(
        store.fx.responses,
        [refused, moved, moved].map(|it| ((), Err(it)))
    );
}

#[test]
fn loading_keeps_the_data_epoch_and_only_a_replacement_lowers_the_start() {
    let mut store = Store::new();
    for (start, replace, expected) in [(9, false, 9), (4, false, 9), (4, true, 4)] {
        let update = StateUpdate {
            replace,
            ..store.update(start, Vec::new())
        };
        assert_eq!(store.call(StateRequest::Write(update)), DONE);
        assert_eq!(store.state().start_offset.0, expected);
    }
    store.call(StateRequest::Load(LeaderEpoch(7))).unwrap();
    store.fail_over();
    assert_eq!(
        (store.state().leader_epoch.0, store.state().data_epoch.0),
        (7, 1)
    );
    assert_eq!(store.state().epoch_starts, [(LeaderEpoch(1), Offset(3))]);
}

#[test]
fn stale_resets_and_copies_and_impossible_ranges_are_refused() {
    let mut store = Store::new();
    let before = store.state();
    let stale = Initialize {
        state_epoch: 2,
        ..RESET
    };
    assert_eq!(store.call(StateRequest::Initialize(stale)), FENCED);
    assert_eq!(
        store.call(StateRequest::Copy(RESET, StateVersion::ABSENT)),
        FENCED
    );
    for ranges in [
        vec![range(-1, 0, 0)],
        vec![range(3, 2, 0)],
        vec![range(0, i64::MAX, 0)],
        vec![range(0, 5, 0), range(5, 6, 0)],
    ] {
        let write = StateRequest::Write(store.update(0, ranges));
        assert_eq!(store.call(write), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(store.state(), before);
}

#[test]
fn the_compacted_log_holds_what_was_last_written_for_each_offset() {
    for seed in 0..10 {
        let (mut store, mut below) = (Store::new(), random(seed));
        let (mut model, mut start) = (BTreeMap::new(), 0);
        for _ in 0..100 {
            let (mut ranges, mut last) = (Vec::new(), below(400));
            for _ in 0..below(6) {
                let (first, kind) = (last + 1 + below(3), below(4));
                last = first + below(8);
                ranges.push(range(first, last, kind));
                model.extend((first..=last).map(|it| (it, kind)));
            }
            start += below(3);
            assert_eq!(
                store.call(StateRequest::Write(store.update(start, ranges))),
                DONE
            );
            if below(3) == 0 {
                store.fail_over();
            }
            let offsets = Vec::from_iter(model.range(start..));
            let runs = offsets.chunk_by(|a, b| a.0 + 1 == *b.0 && a.1 == b.1);
            let expected = runs.map(|it| range(*it[0].0, *it[it.len() - 1].0, *it[0].1));
            assert_eq!(
                store.state().ranges,
                Vec::from_iter(expected),
                "seed {seed}"
            );
        }
        assert_eq!(
            store.log.len(),
            6,
            "seed {seed}: a snapshot and five updates"
        );
        store.fail_over();
        store.shard.forget_deleted(store.now, &mut store.fx);
        store.commit();
        assert!(
            store.log.is_empty() && store.shard.is_empty(),
            "seed {seed}"
        );
    }
}

#[test]
fn damaged_records_are_refused_or_give_valid_ranges() {
    let mut store = Store::new();
    let ranges = (0..4).map(|it| range(it * 3, it * 3 + 1, it)).collect();
    assert_eq!(
        store.call(StateRequest::Write(store.update(0, ranges))),
        DONE
    );
    for seed in 0..2000 {
        let mut below = random(seed);
        let mut record = [store.log[0].0.to_vec(), store.log[0].1.to_vec()];
        let part = &mut record[usize::from(below(4) > 0)];
        let at = below(part.len() as i64) as usize;
        part[at] = below(256) as u8;
        let [key, value] = record.map(Bytes::from);
        let mut shard = Shard::<()>::new(5);
        let result = shard.replay(&key, Some(&value), store.now);
        assert!(result.is_ok() || shard.is_empty(), "seed {seed}");
        assert!(
            shard.states().all(|(_, it)| are_valid(&it.ranges)),
            "seed {seed}"
        );
    }
}

/// A cluster whose groups follow a mirror in term 0.
#[derive(Debug)]
struct Mirrored;

impl Topics for Mirrored {
    fn find(&self, _: &str) -> Option<(TopicId, PartitionIndex)> {
        None
    }

    fn name(&self, _: TopicId) -> Option<&str> {
        Some("t")
    }

    fn each(&self, _: &mut dyn FnMut(&str)) {}

    fn mirror_term(&self, _: &str, _: &str) -> Option<Timestamp> {
        Some(Timestamp(0))
    }
}

#[test]
fn a_mirror_replaces_its_own_copies_and_rehearsals_but_not_work_done_here() {
    // After a copy of 5: the start that a leader writes, the source's start, when that changed,
    // and the group's term.
    for row @ (written, start, changed_at, term, expected) in [
        (5, 5, None, 0, Some(Relation::Same)),
        (5, 2, None, 0, None),
        (8, 5, None, 0, Some(Relation::Moved)),
        (8, 6, Some(99), 0, Some(Relation::Diverged)),
        (8, 9, Some(99), 0, None),
        (8, 8, None, 50, None),
    ] {
        let mut store = Store::new();
        store.shard.learn(Arc::new(Mirrored));
        let copy = Initialize {
            start_offset: Offset(5),
            ..RESET
        };
        assert_eq!(
            store.call(StateRequest::Copy(copy, store.state().version)),
            DONE
        );
        assert_eq!(
            store.call(StateRequest::Write(store.update(written, Vec::new()))),
            DONE
        );
        store.call(StateRequest::Load(LeaderEpoch(2))).unwrap();
        store.fail_over();
        let Ok(StateResponse::Summary(ours)) = store.call(StateRequest::Summary) else {
            panic!("no summary");
        };
        let theirs = SourceOffset {
            topic: "t".to_owned(),
            partition: 0,
            offset: Offset(start),
            metadata: String::new(),
            changed_at: changed_at.map(Timestamp),
        };
        assert_eq!(
            keeps_start(&ours, &theirs, Timestamp(term)),
            expected,
            "{row:?}"
        );
    }
}
