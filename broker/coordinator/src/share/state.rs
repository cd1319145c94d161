//! The stored state of a share-partition, and the requests that read and change it.

use std::fmt;
use std::sync::Arc;

use kuorum_protocol::messages::find_coordinator;
use kuorum_protocol::{LeaderEpoch, Offset, PartitionIndex, Timestamp, TopicId};

use super::settings::ShareSettings;

/// A share-partition: one share group's view of one partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

/// What has happened to a record. The numbers are Kafka's, except that of `Blocked`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryState {
    Available = 0,
    /// Stored only by ordered groups.
    Acquired = 1,
    Acknowledged = 2,
    /// The dead letter is yet to be committed.
    Archiving = 3,
    Archived = 4,
    /// The record has failed, and holds up its key until an operator retries or skips it.
    Blocked = 100,
}

/// Why a record is blocked or gets a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected = 1,
    DeliveryLimit = 2,
}

/// The member that has acquired a record of an ordered group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub member: Arc<str>,
    /// Keeps the key locked even if the record is removed from the log.
    pub key_hash: u128,
}

/// Consecutive offsets in the same state. Both ends are included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRange {
    pub first: Offset,
    pub last: Offset,
    pub state: DeliveryState,
    pub delivery_count: i16,
    pub holder: Option<Holder>,
    pub cause: Option<Cause>,
}

/// Identifies a stored state. Every change and every load raises it, so a write that names an older
/// version comes from a share-partition that has been replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateVersion(pub i64);

/// What is stored about a share-partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    /// The group's epoch when it initialized or reset the state.
    pub state_epoch: i32,
    /// The highest leader epoch that has loaded the state. Lower ones are fenced.
    pub leader_epoch: LeaderEpoch,
    pub version: StateVersion,
    /// The leader epoch whose log the offsets refer to, if known. Loading does not change it.
    pub data_epoch: LeaderEpoch,
    /// Where the data epoch and the last few before it start, for a log that lacks them.
    pub epoch_starts: Vec<(LeaderEpoch, Offset)>,
    /// Everything below is finished. `UNKNOWN` until a leader applies `share.auto.offset.reset`.
    pub start_offset: Offset,
    /// Ascending, disjoint and not below the start. Offsets in no range are available.
    pub ranges: Vec<StateRange>,
}

/// A leader's change to the stored state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateUpdate {
    /// As loaded.
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    /// The version to change: first the loaded one, then [`StateVersion::next`] after each write.
    pub version: StateVersion,
    pub data_epoch: LeaderEpoch,
    pub epoch_starts: Vec<(LeaderEpoch, Offset)>,
    /// Ignored if it is below the stored one, unless `replace` is set.
    pub start_offset: Offset,
    /// Ascending and disjoint. Each overwrites what is stored for its offsets.
    pub ranges: Vec<StateRange>,
    /// Drops the stored start and ranges first, as is needed after the log was truncated.
    pub replace: bool,
}

/// Creates or resets a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Initialize {
    /// Fenced if it is below the stored one. −1 keeps the stored one.
    pub state_epoch: i32,
    pub start_offset: Offset,
    pub data_epoch: LeaderEpoch,
    /// Leaves an existing state as it is, so that a repeated request cannot undo progress.
    pub if_absent: bool,
}

/// A state without its ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub state_epoch: i32,
    pub leader_epoch: LeaderEpoch,
    pub version: StateVersion,
    pub start_offset: Offset,
    /// How many offsets from the start on are finished, or −1 if the start is unknown.
    pub delivery_complete_count: i32,
    pub local_change: Option<LocalChange>,
}

/// The last time that this cluster's clients changed the state of a mirror's partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalChange {
    /// When the group had last begun to follow the source.
    pub term: Timestamp,
    pub at: Timestamp,
}

/// A request to the share coordinator about one share-partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateRequest {
    Initialize(Initialize),
    /// Sets a position that comes from a mirror's source or the archive, if the state still has
    /// this version.
    Copy(Initialize, StateVersion),
    /// Sets an operator's position, if the state still has this version.
    Reset(Initialize, StateVersion),
    /// Reads the state for the leader of this epoch, and fences all who have loaded it before.
    /// With `UNKNOWN`, it only reads.
    Load(LeaderEpoch),
    Write(StateUpdate),
    Delete,
    /// Deletes the state, if it still has this version.
    DeleteVersion(StateVersion),
    Summary,
}

/// The response to a successful [`StateRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateResponse {
    /// The change is committed.
    Done,
    Loaded(StoredState),
    Summary(Summary),
}

impl ShareKey {
    pub fn new(group: &str, topic_id: TopicId, partition: PartitionIndex) -> Self {
        Self {
            group: group.into(),
            topic_id,
            partition,
        }
    }
}

/// The key of FindCoordinator, whose hash selects the partition of `__share_group_state`.
impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = find_coordinator::ShareKey {
            group_id: self.group.to_string(),
            topic_id: self.topic_id.0,
            partition: self.partition,
        };
        write!(f, "{key}")
    }
}

impl DeliveryState {
    pub fn is_finished(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

impl StateRange {
    /// Whether these records have reached the delivery limit but are still being redelivered. This
    /// happens when workers keep releasing them.
    pub fn is_retrying(&self, settings: &ShareSettings) -> bool {
        settings.blocks()
            && match self.state {
                DeliveryState::Available => self.delivery_count >= settings.delivery_limit,
                DeliveryState::Acquired => self.delivery_count > settings.delivery_limit,
                _ => false,
            }
    }

    pub fn new(first: Offset, last: Offset, state: DeliveryState, delivery_count: i16) -> Self {
        Self {
            first,
            last,
            state,
            delivery_count,
            holder: None,
            cause: None,
        }
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.last.plus(1) == next.first
            && (self.state, self.delivery_count) == (next.state, next.delivery_count)
            && (&self.holder, self.cause) == (&next.holder, next.cause)
    }
}

/// Whether the ranges are ascending and disjoint, and hold only possible offsets.
pub(super) fn are_valid(ranges: &[StateRange]) -> bool {
    let end = ranges.iter().try_fold(0, |next, it| {
        let is_in_order = next <= it.first.0 && it.first <= it.last;
        it.last.0.checked_add(1).filter(|_| is_in_order)
    });
    end.is_some()
}

impl StateVersion {
    /// The version in a request that has only Kafka's fields. It is not checked.
    pub const ANY: Self = Self(-1);
    /// The version of a state that does not exist.
    pub const ABSENT: Self = Self(0);

    /// Returns the version after a write.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl StoredState {
    /// Returns whether any record has yet to be written to the dead-letter topic. This includes
    /// blocked records, which are written there when retention is about to delete them.
    pub fn owes_letters(&self, settings: &ShareSettings) -> bool {
        self.ranges.iter().any(|range| {
            let blocks = range.state == DeliveryState::Blocked || range.is_retrying(settings);
            range.state == DeliveryState::Archiving
                || (blocks && settings.dead_letter_topic.is_some())
        })
    }

    /// Creates a state that no leader has loaded.
    pub fn new(start_offset: Offset) -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: LeaderEpoch(0),
            version: StateVersion::ABSENT,
            data_epoch: LeaderEpoch::UNKNOWN,
            epoch_starts: Vec::new(),
            start_offset,
            ranges: Vec::new(),
        }
    }

    /// Applies an update, without checking whether it is fenced.
    pub fn apply(&mut self, update: &StateUpdate) {
        if update.replace {
            self.ranges.clear();
        }
        self.merge(self.change_for(update.clone()));
    }

    /// Returns the state after `update`, but with only the ranges that it writes.
    pub(super) fn change_for(&self, update: StateUpdate) -> Self {
        Self {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch.max(update.leader_epoch),
            version: self.version.next(),
            data_epoch: update.data_epoch,
            epoch_starts: update.epoch_starts,
            start_offset: match update.replace {
                true => update.start_offset,
                false => update.start_offset.max(self.start_offset),
            },
            ranges: update.ranges,
        }
    }

    /// Takes every field from `change`, and lays its ranges over the present ones.
    pub(super) fn merge(&mut self, change: Self) {
        let mut ranges = std::mem::take(&mut self.ranges);
        if let (Some(low), Some(high)) = (change.ranges.first(), change.ranges.last()) {
            let from = ranges.partition_point(|it| it.last.plus(1) < low.first);
            let until = ranges.partition_point(|it| it.first <= high.last.plus(1));
            let merged = overlay(&ranges[from..until], &change.ranges);
            ranges.splice(from..until, merged);
        }
        let finished = ranges.partition_point(|it| it.last < change.start_offset);
        ranges.drain(..finished);
        if let Some(first) = ranges.first_mut() {
            first.first = first.first.max(change.start_offset);
        }
        ranges.shrink_to(ranges.len() * 4);
        *self = Self { ranges, ..change };
    }

    pub fn summary(&self) -> Summary {
        let finished = self.ranges.iter().filter(|it| it.state.is_finished());
        let count: i64 = finished.map(|it| it.last.0 - it.first.0 + 1).sum();
        Summary {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            version: self.version,
            start_offset: self.start_offset,
            delivery_complete_count: match self.start_offset {
                Offset::UNKNOWN => -1,
                _ => i32::try_from(count).unwrap_or(i32::MAX),
            },
            local_change: None,
        }
    }
}

/// Returns `new` and the parts of `old` that it does not cover, with equal neighbours joined.
fn overlay(old: &[StateRange], new: &[StateRange]) -> Vec<StateRange> {
    let mut merged: Vec<StateRange> = Vec::with_capacity(old.len() + new.len());
    let mut push = |range: StateRange| match merged.last_mut() {
        Some(previous) if previous.is_continued_by(&range) => previous.last = range.last,
        _ => merged.push(range),
    };
    let mut old = old.iter().cloned().peekable();
    for range in new {
        while let Some(under) = old.peek_mut().filter(|it| it.first <= range.last) {
            if under.first < range.first {
                let last = under.last.min(range.first.plus(-1));
                push(StateRange {
                    last,
                    ..under.clone()
                });
            }
            if under.last > range.last {
                under.first = range.last.plus(1);
            } else {
                old.next();
            }
        }
        push(range.clone());
    }
    old.for_each(push);
    merged
}
