//! Reports topics whose producers send timestamps in a unit other than milliseconds.

use std::collections::BTreeMap;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_protocol::{PartitionIndex, Timestamp, TopicId};

use super::Context;
use super::finding::{Finding, Item};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    let found = cx.admin.broker_client.wrong_unit_timestamps(cx.image);
    vec![finding(cx.image, found)]
}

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
