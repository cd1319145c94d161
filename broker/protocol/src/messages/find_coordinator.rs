//! FindCoordinator (10): finds the coordinator of a group, transactional id or share-partition.

use std::fmt;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use uuid::Uuid;

use crate::message::message;

message! {
    /// A FindCoordinator request.
    FindCoordinatorRequest (FindCoordinator) {
        /// The group or transactional id.
        key: String [..=3],
        /// The key type: 0 group, 1 transaction, 2 share partition.
        key_type: i8 [1..],
        /// The group ids or transactional ids whose coordinators to find. From version 4 one
        /// request can name several (KIP-699).
        coordinator_keys: Vec<String> [4..],
    }

    /// A FindCoordinator response.
    FindCoordinatorResponse (FindCoordinator) {
        /// How long the client is throttled, in milliseconds.
        throttle_time_ms: i32 [1..],
        /// The error code, or 0.
        error_code: i16 [..=3],
        /// The error message.
        error_message: Option<String> [1..=3],
        /// The coordinator's id.
        node_id: i32 [..=3],
        /// The broker's host.
        host: String [..=3],
        /// The broker's port.
        port: i32 [..=3],
        /// The coordinator of each key.
        coordinators: Vec<Coordinator> [4..],
    }

    /// The coordinator of one key.
    Coordinator {
        /// The key.
        key: String [4..],
        /// The coordinator's id.
        node_id: i32 [4..],
        /// The broker's host.
        host: String [4..],
        /// The broker's port.
        port: i32 [4..],
        /// The error code, or 0.
        error_code: i16 [4..],
        /// The error message.
        error_message: Option<String> [4..],
    }
}

/// Kafka's encoding of a topic id, decoded as leniently as Java does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    NO_PAD
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The coordinator key of a share-partition, written `group:topic id:partition`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The group id, which may contain colons.
    pub group_id: String,
    /// The topic id.
    pub topic_id: Uuid,
    /// The partition index.
    pub partition: i32,
}

impl ShareKey {
    /// Parses a key. Like Kafka, it ignores trailing colons and refuses a blank group id.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, partition) = text.trim_end_matches(':').rsplit_once(':')?;
        let (group_id, topic_id) = rest.rsplit_once(':')?;
        if group_id.bytes().all(|byte| byte <= b' ') {
            return None;
        }
        Some(Self {
            group_id: group_id.to_owned(),
            topic_id: Uuid::from_slice(&BASE64.decode(topic_id).ok()?).ok()?,
            partition: partition.parse().ok()?,
        })
    }
}

impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic_id = BASE64.encode(self.topic_id.as_bytes());
        write!(f, "{}:{topic_id}:{}", self.group_id, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_keys_are_parsed_as_kafka_does() {
        let with_id = |text: &str| text.replace("ID", "AAAAAAAAAAAAAAAAAAAAAQ");
        for (text, expected) in [
            ("g:ID:7", Some("g:ID:7")),
            ("a:b::ID:0", Some("a:b::ID:0")),
            ("g:ID==:+7:", Some("g:ID:7")),
            ("g:ID:-1", Some("g:ID:-1")),
            (" :ID:0", None),
            ("ID:0", None),
            ("g:AAAA:0", None),
            ("g:ID:2147483648", None),
            ("", None),
        ] {
            let parsed = ShareKey::parse(&with_id(text)).map(|key| key.to_string());
            assert_eq!(parsed, expected.map(with_id), "{text}");
        }
    }
}
