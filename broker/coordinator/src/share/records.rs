//! The records of `__share_group_state`, in Kafka's formats so that Kafka's tools can read them.
//!
//! A snapshot holds a whole state, and each update after it a change. Unlike in Kafka, an update's
//! key ends in its index since the snapshot. Compaction therefore keeps every update that is still
//! needed, and no other cleanup is necessary.

use bytes::Bytes;
use kuorum_protocol::message::Field;
use kuorum_protocol::messages::read_share_group_state::{EpochStart, StateBatch};
use kuorum_protocol::wire::{Decoder, Encoder, Tagged, WireError};
use kuorum_protocol::{LeaderEpoch, Offset, Timestamp, TopicId};
use uuid::Uuid;

use super::state::{
    Cause, DeliveryState, Holder, LocalChange, ShareKey, StateRange, StateVersion, StoredState,
    are_valid,
};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VALUE_VERSION: i16 = 0;

const DELIVERY_COMPLETE_COUNT: u32 = 0;
// These tags are specific to Kuorum. The high numbers avoid those that Kafka may add.
const VERSION_AND_DATA_EPOCH: u32 = 19_317;
const LOCAL_CHANGE: u32 = 19_318;
const EPOCH_STARTS: u32 = 19_319;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Snapshot,
    /// The number of updates between the snapshot and this one.
    Update(u16),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    /// Ties an update to its snapshot.
    pub snapshot_epoch: i32,
    pub local_change: Option<LocalChange>,
    /// An update has only the changed ranges, and does not store the state epoch.
    pub state: StoredState,
}

pub(super) fn encode_key(key: &ShareKey, kind: Kind) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(if kind == Kind::Snapshot {
        SNAPSHOT
    } else {
        UPDATE
    });
    out.put_string(Some(&*key.group))?;
    out.put_uuid(key.topic_id.0);
    out.put_i32(key.partition);
    if let Kind::Update(index) = kind {
        out.put_u16(index);
    }
    Ok(out.finish())
}

/// Returns `None` for a record type that this release does not know.
pub(crate) fn decode_key(bytes: &Bytes) -> Result<Option<(ShareKey, Kind)>, WireError> {
    let mut input = Decoder::new(bytes.clone());
    let code = input.get_i16()?;
    if ![SNAPSHOT, UPDATE].contains(&code) {
        return Ok(None);
    }
    let group = input.get_string()?.ok_or(WireError::UnexpectedNull)?;
    let key = ShareKey::new(&group, TopicId(input.get_uuid()?), input.get_i32()?);
    let kind = match code {
        SNAPSHOT => Kind::Snapshot,
        _ => Kind::Update(input.get_u16()?),
    };
    Ok(Some((key, kind)))
}

impl Value {
    pub fn encode(&self, kind: Kind, now: Timestamp) -> Result<Bytes, WireError> {
        let (state, mut out, mut tagged) = (&self.state, Encoder::new(), Tagged::new());
        out.put_i16(VALUE_VERSION);
        out.set_flexible(true);
        out.put_i32(self.snapshot_epoch);
        if kind == Kind::Snapshot {
            out.put_i32(state.state_epoch);
        }
        out.put_i32(state.leader_epoch.0);
        out.put_i64(state.start_offset.0);
        if kind == Kind::Snapshot {
            // The times at which the snapshot was created and written.
            out.put_i64(now.0);
            out.put_i64(now.0);
            let count = state.summary().delivery_complete_count;
            tagged.add(DELIVERY_COMPLETE_COUNT, |out| count.put(VALUE_VERSION, out))?;
        }
        to_batches(&state.ranges).put(VALUE_VERSION, &mut out)?;
        tagged.add(VERSION_AND_DATA_EPOCH, |out| {
            out.put_i64(state.version.0);
            out.put_i32(state.data_epoch.0);
            Ok(())
        })?;
        if let Some(LocalChange { term, at }) = self.local_change {
            tagged.add(LOCAL_CHANGE, |out| {
                out.put_i64(term.0);
                out.put_i64(at.0);
                Ok(())
            })?;
        }
        tagged.add(EPOCH_STARTS, |out| {
            pack_epochs(&state.epoch_starts).put(VALUE_VERSION, out)
        })?;
        tagged.write(&mut out);
        Ok(out.finish())
    }

    pub fn decode(kind: Kind, bytes: &Bytes) -> Result<Self, WireError> {
        let mut input = Decoder::new(bytes.clone());
        let (mut state, mut local_change) = (StoredState::new(Offset::UNKNOWN), None);
        input.get_i16()?;
        input.set_flexible(true);
        let snapshot_epoch = input.get_i32()?;
        if kind == Kind::Snapshot {
            state.state_epoch = input.get_i32()?;
        }
        state.leader_epoch = LeaderEpoch(input.get_i32()?);
        state.start_offset = Offset(input.get_i64()?);
        if kind == Kind::Snapshot {
            input.take(2 * size_of::<Timestamp>())?;
        }
        // The records of ranges that make no sense are delivered again, which loses nothing.
        state.ranges = from_batches(Field::get(VALUE_VERSION, &mut input)?).unwrap_or_default();
        input.get_tagged(|tag, input| {
            match tag {
                VERSION_AND_DATA_EPOCH => {
                    state.version = StateVersion(input.get_i64()?);
                    state.data_epoch = LeaderEpoch(input.get_i32()?);
                }
                LOCAL_CHANGE => {
                    let (term, at) = (Timestamp(input.get_i64()?), Timestamp(input.get_i64()?));
                    local_change = Some(LocalChange { term, at });
                }
                EPOCH_STARTS => {
                    state.epoch_starts = unpack_epochs(Field::get(VALUE_VERSION, input)?)
                }
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok(Self {
            snapshot_epoch,
            local_change,
            state,
        })
    }
}

/// Converts an epoch history to the form that it has in records and in requests.
pub fn pack_epochs(starts: &[(LeaderEpoch, Offset)]) -> Vec<EpochStart> {
    starts
        .iter()
        .map(|(epoch, start)| EpochStart {
            leader_epoch: epoch.0,
            start_offset: start.0,
        })
        .collect()
}

/// The reverse of [`pack_epochs`].
pub fn unpack_epochs(starts: Vec<EpochStart>) -> Vec<(LeaderEpoch, Offset)> {
    starts
        .into_iter()
        .map(|it| (LeaderEpoch(it.leader_epoch), Offset(it.start_offset.max(0))))
        .collect()
}

/// Converts ranges to the form that they have in records and in requests.
pub fn to_batches(ranges: &[StateRange]) -> Vec<StateBatch> {
    let batches = ranges.iter().map(|range| StateBatch {
        first_offset: range.first.0,
        last_offset: range.last.0,
        delivery_state: range.state as i8,
        delivery_count: range.delivery_count,
        holder: range.holder.as_ref().map(|it| it.member.to_string()),
        key_hash: Uuid::from_u128(range.holder.as_ref().map_or(0, |it| it.key_hash)),
        cause: range.cause.map_or(0, |it| it as i8),
    });
    batches.collect()
}

/// The reverse of [`to_batches`]. Returns `None` if a state is unknown, or the ranges are not
/// ascending and disjoint.
pub fn from_batches(batches: Vec<StateBatch>) -> Option<Vec<StateRange>> {
    use DeliveryState::{Acknowledged, Acquired, Archived, Archiving, Available, Blocked};
    let states = [
        Available,
        Acquired,
        Acknowledged,
        Archiving,
        Archived,
        Blocked,
    ];
    let causes = [Cause::Rejected, Cause::DeliveryLimit];
    let ranges = batches.into_iter().map(|batch| {
        let key_hash = batch.key_hash.as_u128();
        Some(StateRange {
            first: Offset(batch.first_offset),
            last: Offset(batch.last_offset),
            state: states
                .into_iter()
                .find(|it| *it as i8 == batch.delivery_state)?,
            delivery_count: batch.delivery_count,
            cause: causes.into_iter().find(|it| *it as i8 == batch.cause),
            holder: batch.holder.map(|member| Holder {
                member: member.into(),
                key_hash,
            }),
        })
    });
    ranges
        .collect::<Option<Vec<_>>>()
        .filter(|it| are_valid(it))
}
