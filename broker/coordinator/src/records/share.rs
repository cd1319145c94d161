//! The log records of share groups' membership. Each sets one piece of a group's state.
//!
//! Kafka also stores the target assignment. Here it is computed from the current assignments.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kuorum_protocol::wire::{Decoder, Encoder, Tagged, WireError};
use kuorum_protocol::{PartitionIndex, TopicId};

use super::consumer::{
    GroupEpoch, Partitions, get_numbers, get_partitions, get_strings, put_partitions, put_strings,
};
use super::string;

const MEMBER_KEY: i16 = 10;
const GROUP_KEY: i16 = 11;
const CURRENT_KEY: i16 = 14;
const TOPICS_KEY: i16 = 15;
/// The schema version of all values.
const VALUE: i16 = 0;

/// One record of a share group. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareRecord {
    Epoch(Option<GroupEpoch>),
    Member(String, Option<MemberValue>),
    Current(String, Option<Current>),
    Topics(Option<StateTopics>),
}

/// A member's metadata and subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberValue {
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
}

/// A member's epoch and assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    pub epoch: i32,
    /// Still accepted, because the member may have missed the response with the new epoch.
    pub previous_epoch: i32,
    pub assigned: Partitions,
}

/// The topics in which a group may have stored state.
pub type StateTopics = BTreeMap<TopicId, StateTopic>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateTopic {
    pub name: String,
    /// The partitions that are known to have state.
    pub initialized: BTreeSet<PartitionIndex>,
}

impl ShareRecord {
    pub(super) fn encode(&self, group: &str) -> Result<(Bytes, Option<Bytes>), WireError> {
        let (kind, member) = match self {
            Self::Epoch(_) => (GROUP_KEY, None),
            Self::Member(id, _) => (MEMBER_KEY, Some(id)),
            Self::Current(id, _) => (CURRENT_KEY, Some(id)),
            Self::Topics(_) => (TOPICS_KEY, None),
        };
        let mut key = Encoder::new();
        key.put_i16(kind);
        key.put_string(Some(group))?;
        if let Some(member) = member {
            key.put_string(Some(member))?;
        }
        let mut out = Encoder::new();
        out.put_i16(VALUE);
        out.set_flexible(true);
        match self {
            Self::Epoch(Some(value)) => {
                out.put_i32(value.epoch);
                out.put_i64(value.topics);
            }
            Self::Member(_, Some(member)) => {
                out.put_string(member.rack_id.as_deref())?;
                out.put_string(Some(&member.client_id))?;
                out.put_string(Some(&member.client_host))?;
                put_strings(member.topics.iter(), member.topics.len(), &mut out)?;
            }
            Self::Current(_, Some(current)) => {
                out.put_i32(current.epoch);
                out.put_i32(current.previous_epoch);
                out.put_i8(0); // The member's state, which is always stable.
                put_partitions(Some(&current.assigned), None, &mut out)?;
            }
            Self::Topics(Some(topics)) => put_topics(topics, &mut out)?,
            _ => return Ok((key.finish(), None)),
        }
        Tagged::new().write(&mut out);
        Ok((key.finish(), Some(out.finish())))
    }

    /// Decodes a record of the given key type. Returns `None` if it is of another kind of group.
    pub(super) fn decode(
        kind: i16,
        key: &mut Decoder,
        value: Option<&Bytes>,
    ) -> Result<Option<(String, Self)>, WireError> {
        if !matches!(kind, GROUP_KEY | MEMBER_KEY | CURRENT_KEY | TOPICS_KEY) {
            return Ok(None);
        }
        let group = string(key)?;
        let mut value = value.cloned().map(Decoder::new);
        if let Some(input) = &mut value {
            input.get_i16()?;
            input.set_flexible(true);
        }
        let value = value.as_mut();
        let record = match kind {
            GROUP_KEY => Self::Epoch(value.map(get_epoch).transpose()?),
            MEMBER_KEY => Self::Member(string(key)?, value.map(get_member).transpose()?),
            CURRENT_KEY => Self::Current(string(key)?, value.map(get_current).transpose()?),
            _ => Self::Topics(value.map(get_topics).transpose()?),
        };
        Ok(Some((group, record)))
    }
}

fn get_epoch(input: &mut Decoder) -> Result<GroupEpoch, WireError> {
    Ok(GroupEpoch {
        epoch: input.get_i32()?,
        topics: input.get_i64()?,
    })
}

fn get_member(input: &mut Decoder) -> Result<MemberValue, WireError> {
    Ok(MemberValue {
        rack_id: input.get_string()?,
        client_id: string(input)?,
        client_host: string(input)?,
        topics: get_strings(input)?,
    })
}

fn get_current(input: &mut Decoder) -> Result<Current, WireError> {
    let (epoch, previous_epoch) = (input.get_i32()?, input.get_i32()?);
    input.get_i8()?;
    Ok(Current {
        epoch,
        previous_epoch,
        assigned: get_partitions(input, |_, _| ())?,
    })
}

/// Writes Kafka's three lists: initializing, initialized and deleting topics. A topic whose state
/// is being deleted counts as initializing, because either may have state in any partition.
fn put_topics(topics: &StateTopics, out: &mut Encoder) -> Result<(), WireError> {
    let lists: (Vec<_>, Vec<_>) = topics.iter().partition(|it| it.1.initialized.is_empty());
    for list in [lists.0, lists.1, Vec::new()] {
        out.put_count(Some(list.len()))?;
        for (id, topic) in list {
            out.put_uuid(id.0);
            out.put_string(Some(&topic.name))?;
            out.put_count(Some(topic.initialized.len()))?;
            for partition in &topic.initialized {
                out.put_i32(*partition);
            }
            Tagged::new().write(out);
        }
    }
    Ok(())
}

fn get_topics(input: &mut Decoder) -> Result<StateTopics, WireError> {
    let mut topics = StateTopics::new();
    for is_initialized in [false, true] {
        // 19 bytes is a topic's minimum size: its id, two lengths and empty tagged fields.
        for _ in 0..input.get_count(19, size_of::<StateTopic>())?.unwrap_or(0) {
            let topic = topics.entry(TopicId(input.get_uuid()?)).or_default();
            topic.name = string(input)?;
            let partitions = get_numbers(input)?;
            if is_initialized {
                topic.initialized.extend(partitions);
            }
            input.get_tagged(|_, _| Ok(false))?;
        }
    }
    Ok(topics)
}
