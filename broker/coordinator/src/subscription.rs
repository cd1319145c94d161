//! The embedded consumer protocol: subscriptions and assignments. In a classic group the
//! coordinator only relays these bytes. In a KIP-848 group it decodes and encodes them for the
//! classic members.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kuorum_protocol::PartitionIndex;
use kuorum_protocol::wire::{Decoder, Encoder, WireError};

/// The protocol type of consumers.
pub const CONSUMER: &str = "consumer";

/// The newest known version of the format in which classic consumers encode their subscriptions and
/// assignments.
const NEWEST: i16 = 3;

/// Partitions by topic name.
pub type NamedPartitions = BTreeMap<String, Vec<i32>>;

/// The subscription that a classic consumer sends with JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub version: i16,
    pub topics: BTreeSet<String>,
    /// The partitions that the consumer keeps during the rebalance. Empty for an eager consumer.
    pub owned: NamedPartitions,
    pub rack_id: Option<String>,
}

impl Subscription {
    /// Reads a consumer's metadata; `None` if it is malformed.
    pub fn parse(metadata: &Bytes) -> Option<Self> {
        let mut input = Decoder::new(metadata.clone());
        let (version, topics) = get_topics(&mut input)?;
        input.get_bytes().ok()?; // Skip the assignor's user data.
        let mut this = Self {
            version,
            topics,
            ..Self::default()
        };
        // Check that bytes remain, because kafka-go announces version 1 but sends only the fields
        // of version 0.
        if version >= 1 && input.remaining() > 0 {
            this.owned = get_partitions(&mut input)?;
        }
        if version >= 3 {
            input.get_i32().ok()?; // Skip the generation.
            this.rack_id = input.get_string().ok()?.filter(|rack| !rack.is_empty());
        }
        Some(this)
    }
}

/// The topics in a consumer's metadata; `None` if it cannot be read.
pub fn topics(metadata: &Bytes) -> Option<BTreeSet<String>> {
    get_topics(&mut Decoder::new(metadata.clone())).map(|(_, topics)| topics)
}

/// Reads the version and the topic list at the start of a subscription.
fn get_topics(input: &mut Decoder) -> Option<(i16, BTreeSet<String>)> {
    let version = input.get_i16().ok().filter(|version| *version >= 0)?;
    let count = input.get_count(2, size_of::<String>()).ok()??;
    let topics = (0..count).map(|_| input.get_string().ok().flatten());
    Some((version, topics.collect::<Option<_>>()?))
}

/// Decodes a consumer's assigned partitions by topic, or returns `None` if the bytes are malformed.
/// Empty bytes, which a consumer has during a rebalance, decode as no partitions.
pub fn assigned(assignment: &Bytes) -> Option<NamedPartitions> {
    parse_assignment(assignment).map(|(partitions, _)| partitions)
}

/// Decodes an assignment. Returns its partitions and whether it carries user data from the
/// assignor.
pub(crate) fn parse_assignment(assignment: &Bytes) -> Option<(NamedPartitions, bool)> {
    if assignment.is_empty() {
        return Some((NamedPartitions::new(), false));
    }
    let mut input = Decoder::new(assignment.clone());
    input.get_i16().ok()?;
    let partitions = get_partitions(&mut input)?;
    let user_data = input.get_bytes().ok().flatten();
    Some((partitions, user_data.is_some_and(|data| !data.is_empty())))
}

fn get_partitions(input: &mut Decoder) -> Option<NamedPartitions> {
    let mut topics = NamedPartitions::new();
    let count = input.get_count(6, size_of::<(String, Vec<i32>)>()).ok()??;
    for _ in 0..count {
        let topic = input.get_string().ok()??;
        let count = input.get_count(4, size_of::<i32>()).ok()??;
        let partitions: Option<Vec<i32>> = (0..count).map(|_| input.get_i32().ok()).collect();
        topics.entry(topic).or_default().extend(partitions?);
    }
    topics
        .values_mut()
        .for_each(|partitions| partitions.sort_unstable());
    Some(topics)
}

/// Encodes a version 0 subscription to these topics.
///
/// # Errors
/// If a name is too long.
pub fn of_topics<'a>(
    topics: impl ExactSizeIterator<Item = &'a String>,
) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(0);
    out.put_count(Some(topics.len()))?;
    for topic in topics {
        out.put_string(Some(topic))?;
    }
    out.put_bytes(None)?;
    Ok(out.finish())
}

/// Encodes an assignment for a classic consumer whose subscription has the given version. All
/// versions have the same fields.
///
/// # Errors
///
/// If a name is too long.
pub fn assignment<'a>(
    version: i16,
    topics: &[(&'a str, &'a BTreeSet<PartitionIndex>)],
) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(version.min(NEWEST));
    out.put_count(Some(topics.len()))?;
    for (topic, partitions) in topics {
        out.put_string(Some(topic))?;
        out.put_count(Some(partitions.len()))?;
        for partition in *partitions {
            out.put_i32(*partition);
        }
    }
    out.put_bytes(None)?;
    Ok(out.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_has_the_fields_of_its_version() {
        let topics: &[u8] = b"\0\0\0\x01\0\x01t\xff\xff\xff\xff";
        let owned: &[u8] = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02";
        let rack: &[u8] = b"\0\0\0\x07\0\x02eu";
        // Each row has the version and the encoded fields, then the expected number of owned topics
        // and the expected rack.
        let rows = [
            (0, vec![topics], Some((0, None))),
            (1, vec![topics], Some((0, None))),
            (1, vec![topics, owned], Some((1, None))),
            (3, vec![topics, owned, rack], Some((1, Some("eu")))),
            (4, vec![topics, owned, rack, rack], Some((1, Some("eu")))),
            (3, vec![topics, owned], None),
            (1, vec![topics, &owned[..9]], None),
            (0, vec![&topics[..7]], None),
            (-1, vec![topics], None),
        ];
        for (version, fields, expected) in rows {
            let bytes = [&i16::to_be_bytes(version)[..], &fields.concat()].concat();
            let parsed = Subscription::parse(&bytes.into());
            let found = parsed.as_ref();
            let found = found.map(|found| (found.owned.len(), found.rack_id.as_deref()));
            assert_eq!(found, expected, "{version} {fields:?}");
        }
    }

    #[test]
    fn an_assignment_names_partitions_by_topic() {
        // The bytes are version 1, topic "ab" with partitions 1 and 0, topic "c" with partition 2,
        // and no user data.
        let whole: &[u8] =
            b"\0\x01\0\0\0\x02\0\x02ab\0\0\0\x02\0\0\0\x01\0\0\0\0\0\x01c\0\0\0\x01\0\0\0\x02\xff\xff\xff\xff";
        let rows: [(&[u8], Option<&str>); 5] = [
            (whole, Some(r#"{"ab": [0, 1], "c": [2]}"#)),
            (b"", Some("{}")),
            (b"\0\x01\0\0\0\0\xff\xff\xff\xff", Some("{}")),
            (&whole[..20], None),
            (b"\0\0\x7f\xff\xff\xff", None),
        ];
        for (bytes, expected) in rows {
            let found = assigned(&Bytes::copy_from_slice(bytes));
            let found = found.map(|topics| format!("{topics:?}"));
            assert_eq!(found.as_deref(), expected, "{bytes:?}");
        }
    }
}
