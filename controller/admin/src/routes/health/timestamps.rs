//! Reports topics whose producers send timestamps in a unit other than milliseconds.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};

use super::finding::{Finding, Item};

pub(super) fn finding(
    image: &MetadataImage,
    found: Vec<(TopicId, PartitionIndex, Timestamp)>,
) -> Finding {
    let topics: BTreeMap<String, &str> = found
        .into_iter()
        .filter_map(|(id, _, time)| Some((image.topic_by_id(id)?.name.clone(), time.wrong_unit()?)))
        .collect();
    Finding::new(
        HealthCode::TimestampsInWrongUnit,
        topics
            .iter()
            .map(|(topic, unit)| Item::topic(topic).detail(format!("({unit})"))),
    )
}
