//! The names of objects. Each has its creation time and a random number, so none is used twice.

use kuorum_protocol::{BrokerId, PartitionIndex, Timestamp, TopicId};

/// What an object holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Chunk(TopicId, PartitionIndex),
    Manifest(TopicId, PartitionIndex),
    Tail(BrokerId),
}

impl Name {
    pub(crate) fn key(self, prefix: &str, at: Timestamp, random: u64) -> String {
        let stamp = format!("{}-{random:016x}", format_time(at));
        match self {
            Self::Chunk(topic, index) => format!("{prefix}/logs/{topic}/{index}/{stamp}.chunk"),
            Self::Manifest(topic, index) => {
                format!("{prefix}/logs/{topic}/{index}/{stamp}.manifest")
            }
            Self::Tail(broker) => format!("{prefix}/tails/{broker}/{stamp}.tail"),
        }
    }
}

/// When an object's upload began, by its writer's clock. `None` if Kuorum did not choose the name.
pub fn created_at(key: &str) -> Option<Timestamp> {
    let (stamp, extension) = key.rsplit('/').next()?.rsplit_once('.')?;
    let is_known = matches!(extension, "chunk" | "manifest" | "tail" | "point");
    parse_time(stamp.split_once('-')?.0).filter(|_| is_known)
}

/// Whether `key` is `directory` or lies below it.
pub(crate) fn is_within(key: &str, directory: &str) -> bool {
    key.strip_prefix(directory)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// ISO 8601 without colons, which some file systems do not allow.
pub(crate) fn format_time(at: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(at.0.max(0)).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y%m%dT%H%M%S%.3fZ").to_string()
}

pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    let at = Timestamp(text.parse::<jiff::Timestamp>().ok()?.as_millisecond());
    (format_time(at) == text).then_some(at)
}
