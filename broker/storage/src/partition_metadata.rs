//! Kafka's `partition.metadata` file, which holds the id of a log's topic.

use std::io;

use kuorum_protocol::TopicId;

use crate::checkpoint::PARTITION_METADATA;
use crate::disk::dir::Dir;
use crate::meta_properties::{id_from_text, id_to_text};

pub(crate) fn partition_metadata(id: TopicId) -> String {
    format!("version: 0\ntopic_id: {}\n", id_to_text(id.0))
}

/// Reads the topic id from a partition's `partition.metadata`.
pub(crate) fn topic_id_of<D: Dir>(dir: &D) -> io::Result<Option<TopicId>> {
    let Some(bytes) = dir.read_file(PARTITION_METADATA)? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&bytes);
    let value = |key: &str| {
        text.lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(name, _)| name.trim() == key)
            .map(|(_, value)| value.trim().to_owned())
    };
    let known = value("version").is_some_and(|version| version == "0");
    Ok(value("topic_id")
        .filter(|_| known)
        .and_then(|id| id_from_text(&id))
        .map(TopicId))
}
