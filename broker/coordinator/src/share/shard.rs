//! The share coordinator's state machine for one partition of `__share_group_state`.
//!
//! Invariant: a share-partition has at most one record in flight, and its other requests wait for
//! that. Every decision and every response therefore rests on committed state.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::{ErrorCode, LeaderEpoch, Now, Offset, WireError};

use super::records::{Kind, Value, decode_key, encode_key};
use super::state::{
    Initialize, LocalChange, ShareKey, StateRequest, StateResponse, StateUpdate, StateVersion,
    StoredState, Summary, are_valid,
};
use crate::group::consumer::topics::Topics;
use crate::machine::{self, Machine, Write};

/// How many requests may wait for one share-partition's record.
const MAX_WAITING: usize = 64;
/// A record's size without its ranges, counted in ranges.
const RECORD_OVERHEAD: usize = 8;

pub type Effects<T> = machine::Effects<T, StateResponse, Infallible>;

/// The states in one partition of `__share_group_state`. `T` identifies a request.
#[derive(Debug)]
pub struct Shard<T> {
    updates_per_snapshot: u16,
    topics: Arc<dyn Topics>,
    entries: BTreeMap<ShareKey, Entry>,
    in_flight: BTreeMap<u64, InFlight<T>>,
    /// Has a queue for each share-partition with a record in flight.
    waiting: BTreeMap<ShareKey, VecDeque<(StateRequest, Option<T>)>>,
    next_write: u64,
}

/// What the log holds about one share-partition.
#[derive(Debug, Default)]
struct Entry {
    /// `None` while only updates of a compacted snapshot have been replayed.
    value: Option<Value>,
    /// The number of updates since the snapshot, and their size in ranges.
    updates: u16,
    updates_size: usize,
    /// How many update keys need a tombstone when the state is deleted.
    update_keys: u16,
}

#[derive(Debug)]
struct InFlight<T> {
    key: ShareKey,
    /// `None` for a deletion.
    record: Option<(Kind, Value)>,
    is_load: bool,
    token: Option<T>,
}

enum Decision {
    Respond(StateResponse),
    /// Holds only the ranges that change.
    Change(StoredState),
    Replace(StoredState),
    Delete,
}

impl<T> Shard<T> {
    /// Creates an empty shard that writes a snapshot after at most this many updates.
    pub fn new(updates_per_snapshot: u32) -> Self {
        Self {
            updates_per_snapshot: u16::try_from(updates_per_snapshot).unwrap_or(u16::MAX),
            topics: Arc::new(()),
            entries: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            waiting: BTreeMap::new(),
            next_write: 0,
        }
    }

    /// Sets the cluster's current topics.
    pub fn learn(&mut self, topics: Arc<dyn Topics>) {
        self.topics = topics;
    }

    /// Returns the committed states.
    pub fn states(&self) -> impl Iterator<Item = (&ShareKey, &StoredState)> {
        let entries = self.entries.iter();
        entries.filter_map(|(key, it)| Some((key, &it.value.as_ref()?.state)))
    }

    /// Handles a request. It is answered once its record, if it needs one, is committed.
    pub fn request(
        &mut self,
        key: &ShareKey,
        request: StateRequest,
        token: T,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        self.handle(key, request, Some(token), now, fx);
    }

    /// Deletes the states of topics that no longer exist.
    pub fn forget_deleted(&mut self, now: Now, fx: &mut Effects<T>) {
        let keys = self.entries.keys().chain(self.waiting.keys());
        let deleted = keys.filter(|it| self.topics.name(it.topic_id).is_none());
        for key in Vec::from_iter(deleted.cloned()) {
            self.handle(&key, StateRequest::Delete, None, now, fx);
        }
    }

    fn value(&self, key: &ShareKey) -> Option<&Value> {
        self.entries.get(key)?.value.as_ref()
    }

    fn handle(
        &mut self,
        key: &ShareKey,
        request: StateRequest,
        token: Option<T>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let only_reads = matches!(
            request,
            StateRequest::Summary | StateRequest::Load(LeaderEpoch::UNKNOWN)
        );
        if let Some(queue) = self.waiting.get_mut(key).filter(|_| !only_reads) {
            return match queue.len() < MAX_WAITING {
                true => queue.push_back((request, token)),
                false => respond(token, Err(ErrorCode::CoordinatorNotAvailable), fx),
            };
        }
        let is_load = matches!(request, StateRequest::Load(_));
        let local_change = self.local_change(key, &request, now);
        let record = match decide(self.value(key), request, now) {
            Err(error) => return respond(token, Err(error), fx),
            Ok(Decision::Respond(response)) => return respond(token, Ok(response), fx),
            Ok(Decision::Change(change)) => Some(self.record(key, change, false, local_change)),
            Ok(Decision::Replace(state)) => Some(self.record(key, state, true, local_change)),
            Ok(Decision::Delete) => None,
        };
        let Ok(records) = self.encode(key, record.as_ref(), now) else {
            return respond(token, Err(ErrorCode::InvalidRequest), fx);
        };
        let (number, key) = (self.next_write, key.clone());
        self.next_write += 1;
        self.waiting.insert(key.clone(), VecDeque::new());
        self.in_flight.insert(
            number,
            InFlight {
                key,
                record,
                is_load,
                token,
            },
        );
        fx.writes.push(Write {
            number,
            records,
            producer: None,
        });
    }

    /// Returns what to store with the request's record, so that a mirror can tell its own copies
    /// from the work of this cluster's clients.
    fn local_change(
        &self,
        key: &ShareKey,
        request: &StateRequest,
        now: Now,
    ) -> Option<LocalChange> {
        let stored = self.value(key);
        let is_change = match request {
            StateRequest::Copy(..) => return None,
            StateRequest::Initialize(it) => !it.if_absent,
            StateRequest::Reset(..) => true,
            StateRequest::Write(it) => {
                !it.ranges.is_empty() || it.start_offset > stored?.state.start_offset
            }
            _ => false,
        };
        if !is_change {
            return stored?.local_change;
        }
        let term = self
            .topics
            .mirror_term(&key.group, self.topics.name(key.topic_id)?)?;
        Some(LocalChange { term, at: now.wall })
    }

    /// Chooses a snapshot once the updates have grown as large as one. That at most doubles the
    /// bytes written, and a small state needs no updates at all.
    fn record(
        &self,
        key: &ShareKey,
        change: StoredState,
        replaces: bool,
        local_change: Option<LocalChange>,
    ) -> (Kind, Value) {
        let stored = self.value(key);
        let epoch = stored.map_or(-1, |it| it.snapshot_epoch);
        let value = |snapshot_epoch, state| Value {
            snapshot_epoch,
            local_change,
            state,
        };
        let mut state = StoredState::new(Offset::UNKNOWN);
        if let Some((entry, stored)) = self.entries.get(key).zip(stored).filter(|_| !replaces) {
            let size = entry.updates_size + RECORD_OVERHEAD + change.ranges.len();
            if entry.updates < self.updates_per_snapshot && size < stored.state.ranges.len() {
                return (Kind::Update(entry.updates), value(epoch, change));
            }
            state.ranges.clone_from(&stored.state.ranges);
        }
        state.merge(change);
        (Kind::Snapshot, value(epoch.wrapping_add(1), state))
    }

    fn encode(
        &self,
        key: &ShareKey,
        record: Option<&(Kind, Value)>,
        now: Now,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, WireError> {
        if let Some((kind, value)) = record {
            let value = value.encode(*kind, now.wall)?;
            return Ok(vec![(encode_key(key, *kind)?, Some(value))]);
        }
        let updates = 0..self.entries.get(key).map_or(0, |it| it.update_keys);
        let kinds = updates.map(Kind::Update).chain([Kind::Snapshot]);
        kinds
            .map(|kind| Ok((encode_key(key, kind)?, None)))
            .collect()
    }

    fn apply(&mut self, key: &ShareKey, record: Option<(Kind, Value)>) {
        let Some((kind, mut value)) = record else {
            self.entries.remove(key);
            return;
        };
        let entry = self.entries.entry(key.clone()).or_default();
        let Kind::Update(index) = kind else {
            (entry.value, entry.updates, entry.updates_size) = (Some(value), 0, 0);
            return;
        };
        entry.update_keys = entry.update_keys.max(index.saturating_add(1));
        if let Some(stored) = &mut entry.value
            && stored.snapshot_epoch == value.snapshot_epoch
        {
            entry.updates = index.saturating_add(1);
            entry.updates_size += RECORD_OVERHEAD + value.state.ranges.len();
            value.state.state_epoch = stored.state.state_epoch;
            stored.local_change = value.local_change;
            stored.state.merge(value.state);
        }
    }
}

fn respond<T>(token: Option<T>, result: Result<StateResponse, ErrorCode>, fx: &mut Effects<T>) {
    fx.responses.extend(token.map(|token| (token, result)));
}

fn decide(stored: Option<&Value>, request: StateRequest, now: Now) -> Result<Decision, ErrorCode> {
    let absent = StoredState::new(Offset::UNKNOWN);
    let state = stored.map_or(&absent, |it| &it.state);
    let done = Ok(Decision::Respond(StateResponse::Done));
    match request {
        StateRequest::Summary => Ok(Decision::Respond(StateResponse::Summary(Summary {
            local_change: stored.and_then(|it| it.local_change),
            ..state.summary()
        }))),
        StateRequest::Initialize(it) if it.if_absent && stored.is_some() => done,
        StateRequest::Delete | StateRequest::DeleteVersion(_) if stored.is_none() => done,
        StateRequest::Copy(_, version)
        | StateRequest::Reset(_, version)
        | StateRequest::DeleteVersion(version)
            if version != state.version =>
        {
            Err(ErrorCode::FencedStateEpoch)
        }
        StateRequest::Initialize(it) | StateRequest::Copy(it, _) | StateRequest::Reset(it, _) => {
            reset(state, it, now)
        }
        StateRequest::Delete | StateRequest::DeleteVersion(_) => Ok(Decision::Delete),
        StateRequest::Load(_) | StateRequest::Write(_) if stored.is_none() => {
            Err(ErrorCode::InvalidRequest)
        }
        StateRequest::Load(LeaderEpoch::UNKNOWN) => {
            Ok(Decision::Respond(StateResponse::Loaded(state.clone())))
        }
        StateRequest::Load(epoch) if is_deposed(state, epoch) => Err(ErrorCode::FencedLeaderEpoch),
        StateRequest::Load(leader_epoch) => Ok(Decision::Change(StoredState {
            leader_epoch,
            version: fencing_version(state, now),
            epoch_starts: state.epoch_starts.clone(),
            ranges: Vec::new(),
            ..*state
        })),
        StateRequest::Write(update) => write(state, update, now),
    }
}

fn reset(state: &StoredState, request: Initialize, now: Now) -> Result<Decision, ErrorCode> {
    if precedes_reset(state, request.state_epoch) {
        return Err(ErrorCode::FencedStateEpoch);
    }
    Ok(Decision::Replace(StoredState {
        state_epoch: state.state_epoch.max(request.state_epoch),
        leader_epoch: state.leader_epoch,
        version: version_after_reset(state, now),
        data_epoch: request.data_epoch,
        epoch_starts: Vec::new(),
        start_offset: request.start_offset.max(Offset::UNKNOWN),
        ranges: Vec::new(),
    }))
}

fn write(state: &StoredState, update: StateUpdate, now: Now) -> Result<Decision, ErrorCode> {
    let (version, replaces) = (update.version, update.replace);
    if !are_valid(&update.ranges) {
        return Err(ErrorCode::InvalidRequest);
    }
    if is_deposed(state, update.leader_epoch) {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    // Only a write raises the version by one, so this one is committed and was sent again.
    if version > StateVersion::ABSENT && version.next() == state.version {
        return Ok(Decision::Respond(StateResponse::Done));
    }
    if precedes_reset(state, update.state_epoch) || is_late(state, version) {
        return Err(ErrorCode::FencedStateEpoch);
    }
    let mut change = state.change_for(update);
    if version == StateVersion::ANY {
        change.version = fencing_version(state, now);
    }
    Ok(match replaces {
        true => Decision::Replace(change),
        false => Decision::Change(change),
    })
}

#[cfg_attr(feature = "mutations", without(ShareLeadersUnfenced => false))]
fn is_deposed(state: &StoredState, epoch: LeaderEpoch) -> bool {
    epoch != LeaderEpoch::UNKNOWN && epoch < state.leader_epoch
}

#[cfg_attr(feature = "mutations", without(ShareLateWritesCount => false))]
fn is_late(state: &StoredState, version: StateVersion) -> bool {
    version != StateVersion::ANY && version != state.version
}

#[cfg_attr(feature = "mutations", without(ShareStateEpochIgnored => false))]
fn precedes_reset(state: &StoredState, state_epoch: i32) -> bool {
    state_epoch != -1 && state_epoch < state.state_epoch
}

#[cfg_attr(feature = "mutations", without(ShareStateEpochIgnored => state.version))]
fn version_after_reset(state: &StoredState, now: Now) -> StateVersion {
    fencing_version(state, now)
}

/// Returns a version that no earlier writer can have or reach. The time keeps a state that was
/// deleted and created again from repeating its versions.
fn fencing_version(state: &StoredState, now: Now) -> StateVersion {
    const VERSIONS_PER_MS: i64 = 1 << 16;
    let by_time = StateVersion(now.wall.0.saturating_mul(VERSIONS_PER_MS));
    state.version.next().next().max(by_time)
}

impl<T> Machine for Shard<T> {
    type Token = T;
    type Response = StateResponse;
    type Event = Infallible;

    fn replay(&mut self, key: &Bytes, value: Option<&Bytes>, _: Now) -> Result<(), WireError> {
        match (decode_key(key)?, value) {
            (Some((key, kind)), Some(value)) => {
                self.apply(&key, Some((kind, Value::decode(kind, value)?)));
            }
            (Some((key, Kind::Snapshot)), None) => self.apply(&key, None),
            _ => {}
        }
        Ok(())
    }

    fn loaded(&mut self, _: Now, _: &mut Effects<T>) {}

    fn written(
        &mut self,
        number: u64,
        result: Result<(), ErrorCode>,
        now: Now,
        fx: &mut Effects<T>,
    ) {
        let Some(InFlight {
            key,
            record,
            is_load,
            token,
        }) = self.in_flight.remove(&number)
        else {
            return;
        };
        let result = result.map(|()| {
            self.apply(&key, record);
            match self.value(&key).filter(|_| is_load) {
                Some(value) => StateResponse::Loaded(value.state.clone()),
                None => StateResponse::Done,
            }
        });
        respond(token, result, fx);
        for (request, token) in self.waiting.remove(&key).unwrap_or_default() {
            self.handle(&key, request, token, now, fx);
        }
    }

    fn tick(&mut self, _: Now, _: &mut Effects<T>) {}

    fn resign(self, fx: &mut Effects<T>) {
        let waiting = self.waiting.into_values().flatten().map(|(_, token)| token);
        for token in self
            .in_flight
            .into_values()
            .map(|it| it.token)
            .chain(waiting)
        {
            respond(token, Err(ErrorCode::NotCoordinator), fx);
        }
    }

    fn len(&self) -> usize {
        self.entries.len()
    }
}

#[cfg(test)]
mod tests;
