//! Reports log damage that leaders have detected while reading.

use kuorum_metadata::MetadataImage;
use kuorum_protocol::{PartitionIndex, TopicId};

use super::Context;
use super::finding::{Finding, Item};

pub(super) async fn check(cx: &Context<'_>) -> Vec<Finding> {
    vec![finding(cx.image, cx.admin.broker_client.damaged(cx.image))]
}

pub(super) fn finding(
    image: &MetadataImage,
    damaged: Vec<(TopicId, PartitionIndex, i64)>,
) -> Finding {
    let locations = damaged.into_iter().filter_map(|(id, index, offset)| {
        let topic = image.topic_by_id(id)?;
        let leader = topic.partition(index)?.leader?;
        let location = format!("at offset {offset} on broker {leader}");
        Some(Item::partition(&topic.name, index).detail(location))
    });
    Finding::problem(
        "DAMAGED_LOGS",
        locations,
        "the leader's log is corrupt: reads at that offset fail with CORRUPT_MESSAGE",
        "if another replica is in sync, stop that broker, move the partition's directory away and \
         start it again: it fetches the whole partition again",
    )
}
