//! Kafka's encoding of the subscriptions and assignments that classic group members exchange
//! through the coordinator.
//!
//! Newer versions only append fields, so they are decoded as far as the known fields go.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_protocol::{Decoder, Encoder, WireError};

use crate::consumer::TopicPartition;

/// The subscription version written. Version 1 added owned partitions, 2 the generation, 3 the
/// rack.
const SUBSCRIPTION: i16 = 3;
/// The assignment version written. All versions have the same fields.
const ASSIGNMENT: i16 = 0;

/// The generation of a consumer that is not a member.
pub(super) const NO_GENERATION: i32 = -1;

/// The metadata that a member sends in JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) topics: BTreeSet<String>,
    /// The partitions that the member currently owns.
    pub(super) held: BTreeSet<TopicPartition>,
    /// The generation in which `held` was assigned, or −1.
    pub(super) generation: i32,
}

impl Subscription {
    /// Encodes the subscription, with `notes` as the strategy's user data.
    pub(super) fn encode(&self, notes: &[u8]) -> Result<Bytes, WireError> {
        let mut out = Encoder::new();
        out.put_i16(SUBSCRIPTION);
        out.put_count(Some(self.topics.len()))?;
        for topic in &self.topics {
            out.put_string(Some(topic))?;
        }
        out.put_bytes(Some(notes))?;
        put_partitions(&mut out, &self.held)?;
        out.put_i32(self.generation);
        out.put_string(None)?;
        Ok(out.finish())
    }

    /// Decodes a subscription of any version. In versions 0 and 1, the generation is in the user
    /// data, if anywhere.
    pub(super) fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let mut input = Decoder::new(bytes.clone());
        let version = version(&mut input)?;
        let count = input.get_count(2, size_of::<String>())?.unwrap_or(0);
        let topics = (0..count)
            .map(|_| input.get_string()?.ok_or(WireError::UnexpectedNull))
            .collect::<Result<_, _>>()?;
        let notes = input.get_bytes()?;
        let held = match version {
            0 => BTreeSet::new(),
            _ => get_partitions(&mut input)?,
        };
        let generation = match version {
            0 | 1 => generation_in(notes),
            _ => Some(input.get_i32()?)
                .filter(|said| *said >= 0)
                .or(generation_in(notes)),
        };
        Ok(Self {
            topics,
            held,
            generation: generation.unwrap_or(NO_GENERATION),
        })
    }
}

/// Reads the generation from the start of the `cooperative-sticky` user data.
fn generation_in(notes: Option<Bytes>) -> Option<i32> {
    Decoder::new(notes?).get_i32().ok()
}

/// Encodes one member's assignment.
pub(super) fn encode_assignment(partitions: &BTreeSet<TopicPartition>) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(ASSIGNMENT);
    put_partitions(&mut out, partitions)?;
    out.put_bytes(Some(&[]))?;
    Ok(out.finish())
}

/// Decodes this member's assignment. Empty bytes, which a member receives if the group leader did
/// not know about it, decode to no partitions.
pub(super) fn decode_assignment(bytes: &Bytes) -> Result<BTreeSet<TopicPartition>, WireError> {
    if bytes.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut input = Decoder::new(bytes.clone());
    version(&mut input)?;
    get_partitions(&mut input)
}

fn version(input: &mut Decoder) -> Result<i16, WireError> {
    match input.get_i16()? {
        version @ 0.. => Ok(version),
        version => Err(WireError::NegativeLength(version.into())),
    }
}

fn put_partitions(
    out: &mut Encoder,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<(), WireError> {
    let all: Vec<&TopicPartition> = partitions.iter().collect();
    let by_topic: Vec<_> = all.chunk_by(|one, two| one.topic == two.topic).collect();
    out.put_count(Some(by_topic.len()))?;
    for of_topic in by_topic {
        out.put_string(Some(&of_topic[0].topic))?;
        out.put_count(Some(of_topic.len()))?;
        for at in of_topic {
            out.put_i32(at.partition);
        }
    }
    Ok(())
}

fn get_partitions(input: &mut Decoder) -> Result<BTreeSet<TopicPartition>, WireError> {
    let mut partitions = BTreeSet::new();
    for _ in 0..input.get_count(6, size_of::<String>())?.unwrap_or(0) {
        let topic: Arc<str> = input.get_string()?.ok_or(WireError::UnexpectedNull)?.into();
        for _ in 0..input
            .get_count(4, size_of::<TopicPartition>())?
            .unwrap_or(0)
        {
            partitions.insert(TopicPartition::new(Arc::clone(&topic), input.get_i32()?));
        }
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(partitions: &[(&str, i32)]) -> BTreeSet<TopicPartition> {
        let partitions = partitions.iter();
        partitions
            .map(|(topic, partition)| TopicPartition::new(*topic, *partition))
            .collect()
    }

    /// The bytes are written out here as Kafka's `ConsumerProtocolSubscription.json` has them.
    #[test]
    fn subscriptions_are_kafkas() {
        let mine = Subscription {
            topics: ["a".to_owned(), "b".to_owned()].into(),
            held: held(&[("a", 0), ("a", 2), ("b", 1)]),
            generation: 7,
        };
        let bytes = mine.encode(&7_i32.to_be_bytes()).expect("short names");
        let expected = [
            &[0, 3][..],
            &[0, 0, 0, 2, 0, 1, b'a', 0, 1, b'b'],
            &[0, 0, 0, 4, 0, 0, 0, 7],
            &[0, 0, 0, 2, 0, 1, b'a', 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 2],
            &[0, 1, b'b', 0, 0, 0, 1, 0, 0, 0, 1],
            &[0, 0, 0, 7],
            &[255, 255],
        ]
        .concat();
        assert_eq!(bytes, expected);
        assert_eq!(Subscription::decode(&bytes), Ok(mine));
    }

    #[test]
    fn subscriptions_of_other_versions_are_read() {
        let topics = [0, 0, 0, 1, 0, 1, b'a'];
        let none = [255, 255, 255, 255];
        let empty = [0; 4];
        let one = [0, 0, 0, 1, 0, 1, b'a', 0, 0, 0, 1, 0, 0, 0, 5];
        let nine = [0, 0, 0, 4, 0, 0, 0, 9];
        // (case name, parts of the encoded subscription, expected owned partitions, expected
        // generation)
        type Row<'a> = (&'a str, Vec<&'a [u8]>, &'a [(&'a str, i32)], i32);
        let rows: [Row<'_>; 6] = [
            (
                "kafka-python's range",
                vec![&[0, 0], &topics, &empty],
                &[],
                -1,
            ),
            ("null notes", vec![&[0, 0], &topics, &none], &[], -1),
            (
                "the generation in the notes",
                vec![&[0, 1], &topics, &nine, &one],
                &[("a", 5)],
                9,
            ),
            (
                "both",
                vec![&[0, 2], &topics, &nine, &one, &[0, 0, 0, 8]],
                &[("a", 5)],
                8,
            ),
            (
                "librdkafka's cooperative one",
                vec![&[0, 3], &topics, &empty, &one, &none, &[0, 1, b'r']],
                &[("a", 5)],
                -1,
            ),
            (
                "one of tomorrow",
                vec![
                    &[0, 9],
                    &topics,
                    &empty,
                    &one,
                    &[0, 0, 0, 8],
                    &[0, 0],
                    b"more",
                ],
                &[("a", 5)],
                8,
            ),
        ];
        for (name, parts, partitions, generation) in rows {
            let read = Subscription::decode(&parts.concat().into()).expect(name);
            assert_eq!(read.topics, ["a".to_owned()].into(), "{name}");
            assert_eq!(read.held, held(partitions), "{name}");
            assert_eq!(read.generation, generation, "{name}");
        }
    }

    #[test]
    fn assignments_round_trip_and_garbage_is_rejected() {
        for partitions in [held(&[]), held(&[("a", 1), ("a", 2), ("b", 0)])] {
            let bytes = encode_assignment(&partitions).expect("short names");
            assert_eq!(decode_assignment(&bytes), Ok(partitions));
        }
        assert_eq!(decode_assignment(&Bytes::new()), Ok(held(&[])));
        for bytes in [
            &b"\0"[..],
            b"\xff\xff\0\0\0\0",
            b"\0\0\x7f\xff\xff\xff",
            b"\0\0\0\0\0\x01\xff\xff",
        ] {
            let bytes = Bytes::copy_from_slice(bytes);
            assert!(decode_assignment(&bytes).is_err(), "{bytes:?}");
            assert!(Subscription::decode(&bytes).is_err(), "{bytes:?}");
        }
    }
}
