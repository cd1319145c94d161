//! The records of `__transaction_state`, in Kafka's formats so that Kafka's tools can read them.
//!
//! Decoding accepts every version that Kafka has written, and skips fields that newer versions add.

use bytes::Bytes;
use kuorum_protocol::wire::{Decoder, Encoder, Tagged, WireError};
use kuorum_protocol::{PartitionIndex, ProducerEpoch, ProducerId, Timestamp};

use super::{NO_EPOCH, Partitions, Producer, State, Transaction};

/// The schema version of record keys. Kafka defines no other.
const KEY: i16 = 0;
/// The schema version in which this release writes record values.
const VALUE: i16 = 1;
/// The first schema version in which record values use compact lengths and tagged fields.
const FLEXIBLE_VALUE: i16 = 1;

const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const CLIENT_VERSION: u32 = 2;
/// The tag of the field that stores the producer's previous epoch. Kafka does not persist that
/// epoch, so the tag is specific to Kuorum. The high number avoids clashes with tags that Kafka may
/// add.
const LAST_EPOCH: u32 = 19_317;

/// Encodes a transactional id's state as a key and value. `None` gives a tombstone.
///
/// # Errors
/// If a string is too long for its length field.
pub fn encode(
    id: &str,
    transaction: Option<&Transaction>,
) -> Result<(Bytes, Option<Bytes>), WireError> {
    let mut key = Encoder::new();
    key.put_i16(KEY);
    key.put_string(Some(id))?;
    Ok((key.finish(), transaction.map(encode_value).transpose()?))
}

/// Decodes a record. Returns `None` for a record type that this release does not know.
///
/// # Errors
/// If the bytes are none of Kafka's formats.
pub fn decode(
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<Option<(String, Option<Transaction>)>, WireError> {
    let mut key = Decoder::new(key.clone());
    if key.get_i16()? != KEY {
        return Ok(None);
    }
    let id = key.get_string()?.ok_or(WireError::UnexpectedNull)?;
    let Some(value) = value else {
        return Ok(Some((id, None)));
    };
    let known = decode_value(value)?;
    Ok(known.map(|transaction| (id, Some(transaction))))
}

fn encode_value(of: &Transaction) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(VALUE);
    out.set_flexible(VALUE >= FLEXIBLE_VALUE);
    out.put_i64(of.producer.id.0);
    out.put_i16(of.producer.epoch.0);
    out.put_i32(of.timeout_ms);
    out.put_i8(of.state as i8);
    let is_empty = of.state == State::Empty;
    out.put_count((!is_empty).then_some(of.partitions.len()))?;
    for (topic, partitions) in of.partitions.iter().filter(|_| !is_empty) {
        out.put_string(Some(topic))?;
        out.put_count(Some(partitions.len()))?;
        for partition in partitions {
            out.put_i32(*partition);
        }
        Tagged::new().write(&mut out);
    }
    out.put_i64(of.updated_at.0);
    out.put_i64(of.started_at.0);
    let mut tagged = Tagged::new();
    let mut put_id = |tag, id: ProducerId| match id == ProducerId::NONE {
        true => Ok(()),
        false => tagged.add(tag, |out| {
            out.put_i64(id.0);
            Ok(())
        }),
    };
    put_id(PREVIOUS_ID, of.previous_id)?;
    put_id(NEXT_ID, of.next_id)?;
    let mut put_number = |tag, number: i16, absent: i16| match number == absent {
        true => Ok(()),
        false => tagged.add(tag, |out| {
            out.put_i16(number);
            Ok(())
        }),
    };
    put_number(CLIENT_VERSION, of.version, 0)?;
    put_number(LAST_EPOCH, of.last_epoch.0, NO_EPOCH.0)?;
    tagged.write(&mut out);
    Ok(out.finish())
}

fn decode_value(value: &Bytes) -> Result<Option<Transaction>, WireError> {
    let mut input = Decoder::new(value.clone());
    let version = input.get_i16()?;
    input.set_flexible(version >= FLEXIBLE_VALUE);
    let producer = Producer {
        id: ProducerId(input.get_i64()?),
        epoch: ProducerEpoch(input.get_i16()?),
    };
    let timeout_ms = input.get_i32()?;
    let state = input.get_i8()?;
    let Some(state) = State::ALL.into_iter().find(|known| *known as i8 == state) else {
        return Ok(None);
    };
    let mut transaction = Transaction {
        producer,
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: NO_EPOCH,
        timeout_ms,
        state,
        partitions: decode_partitions(&mut input)?,
        updated_at: Timestamp(input.get_i64()?),
        started_at: Timestamp(input.get_i64()?),
        version: 0,
    };
    if input.flexible() {
        input.get_tagged(|tag, input| {
            match tag {
                PREVIOUS_ID => transaction.previous_id = ProducerId(input.get_i64()?),
                NEXT_ID => transaction.next_id = ProducerId(input.get_i64()?),
                CLIENT_VERSION => transaction.version = input.get_i16()?,
                LAST_EPOCH => transaction.last_epoch = ProducerEpoch(input.get_i16()?),
                _ => return Ok(false),
            }
            Ok(true)
        })?;
    }
    Ok(Some(transaction))
}

fn decode_partitions(input: &mut Decoder) -> Result<Partitions, WireError> {
    // 2 bytes is a topic's minimum size: an empty name and partition list.
    let topics = input.get_count(2, size_of::<(String, Vec<PartitionIndex>)>())?;
    let mut all = Partitions::new();
    for _ in 0..topics.unwrap_or(0) {
        let topic = input.get_string()?.ok_or(WireError::UnexpectedNull)?;
        let count = input
            .get_count(size_of::<PartitionIndex>(), size_of::<PartitionIndex>())?
            .ok_or(WireError::UnexpectedNull)?;
        let partitions = (0..count).map(|_| input.get_i32());
        all.insert(topic, partitions.collect::<Result<_, _>>()?);
        if input.flexible() {
            input.get_tagged(|_, _| Ok(false))?;
        }
    }
    Ok(all)
}
