//! Finds the partition that a resent record came from.
//!
//! The partition cannot be computed from the key, because the original producer may not have used
//! Java's partitioner. Resending to a different partition would break the order of the key's
//! records, and a consumer that compares offsets could drop the record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_admin_api::TopicRecord;
use kuorum_protocol::PartitionIndex;

/// The headers in which dead letters record their original topic and partition. Each entry has two
/// fields:
/// - A prefix. Appending `topic` or `partition` gives a header's name.
/// - `true` if the partition is encoded as a binary int, or `false` if it is text.
///
/// In order, the entries are for Spring's retry topics, Spring, Kafka Connect, share groups and
/// Kuorum's Rust client.
const HEADERS: [(&str, bool); 5] = [
    ("kafka_original-", true),
    ("kafka_dlt-original-", true),
    ("__connect.errors.", false),
    ("__dlq.errors.", false),
    ("__kuorum.errors.", false),
];

/// Returns the partition of the topic `target` in which `record` was originally written. `source`
/// is the topic that the record was just read from, such as a dead-letter topic.
pub(super) fn partition_in(
    target: &str,
    source: &str,
    record: &TopicRecord,
) -> Option<PartitionIndex> {
    if target == source {
        return Some(record.partition);
    }
    HEADERS.iter().find_map(|(prefix, is_binary)| {
        let header = |suffix| {
            let named = record
                .headers
                .iter()
                .find(|header| header.name.strip_prefix(prefix) == Some(suffix))?;
            STANDARD.decode(named.value.as_ref()?.base64.as_ref()?).ok()
        };
        header("topic").filter(|topic| topic == target.as_bytes())?;
        let partition = header("partition")?;
        match is_binary {
            true => partition.try_into().ok().map(i32::from_be_bytes),
            false => str::from_utf8(&partition).ok()?.parse().ok(),
        }
    })
}

#[cfg(test)]
mod tests {
    use kuorum_admin_api::{RecordData, RecordHeader};

    use super::*;

    #[test]
    fn a_record_returns_only_to_the_topic_that_it_names() {
        for (prefix, partition, target, expected) in [
            ("__dlq.errors.", &b"4"[..], "payments", Some(4)),
            ("kafka_dlt-original-", b"\0\0\0\x04", "payments", Some(4)),
            ("__dlq.errors.", b"4", "other", None),
            ("__dlq.errors.", b"four", "payments", None),
            ("__dlq.errors.", b"4", "dlq.payments", Some(1)),
        ] {
            let headers =
                [("topic", &b"payments"[..]), ("partition", partition)].map(|(name, value)| {
                    RecordHeader {
                        name: format!("{prefix}{name}"),
                        name_base64: None,
                        value: Some(RecordData {
                            base64: Some(STANDARD.encode(value)),
                            ..RecordData::default()
                        }),
                    }
                });
            let record = TopicRecord {
                partition: 1,
                headers: headers.into(),
                ..TopicRecord::default()
            };
            assert_eq!(
                partition_in(target, "dlq.payments", &record),
                expected,
                "{prefix} {target}"
            );
        }
    }
}
