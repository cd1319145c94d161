//! What consumers say when they join, and what they are told: the topics that they subscribe to,
//! the partitions that they get.
//! Law: the brokers only relay it. They look into it for two questions: is this topic still wanted,
//! and who reads what?

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kuorum_protocol::PartitionIndex;
use kuorum_protocol::wire::{Decoder, Encoder, WireError};

/// The protocol type of consumers.
pub const CONSUMER: &str = "consumer";

/// The topics in a consumer's metadata; `None` if it cannot be read.
pub fn topics(metadata: &Bytes) -> Option<BTreeSet<String>> {
    let mut input = Decoder::new(metadata.clone());
    let version = input.get_i16().ok()?;
    if version < 0 {
        return None;
    }
    let count = input.get_count(2, size_of::<String>()).ok()??;
    (0..count)
        .map(|_| input.get_string().ok().flatten())
        .collect()
}

/// The partitions that a consumer was assigned, by topic; `None` if it cannot be read. Between two
/// generations it has none.
pub fn assigned(assignment: &Bytes) -> Option<BTreeMap<String, Vec<i32>>> {
    let mut topics = BTreeMap::<String, Vec<i32>>::new();
    if assignment.is_empty() {
        return Some(topics);
    }
    let mut input = Decoder::new(assignment.clone());
    input.get_i16().ok()?;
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

/// The metadata of a consumer that subscribes to these topics, in the first version of its form.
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

/// An assignment as the members of the classic protocol tell it each other, in the first version of
/// its form.
///
/// # Errors
/// If a name is too long.
pub fn assignment<'a>(
    topics: &[(&'a str, &'a BTreeSet<PartitionIndex>)],
) -> Result<Bytes, WireError> {
    let mut out = Encoder::new();
    out.put_i16(0);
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
    fn an_assignment_names_partitions_by_topic() {
        // Version 1; topic "ab" with partitions 1 and 0; topic "c" with 2; no user data.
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
