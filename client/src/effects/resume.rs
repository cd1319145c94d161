//! Assigns a topic's partitions to a consumer, starting at the offsets that a deduplication store
//! has saved.
//!
//! Invariant: if the topic was deleted and recreated, the old topic's offsets are removed from the
//! store before the new topic's id is saved. An interruption therefore cannot leave old offsets
//! stored under the new id.

use std::time::Duration;

use kuorum_protocol::LeaderEpoch;

use super::{DedupError, DedupStore};
use crate::config::OffsetReset;
use crate::consumer::{Consumer, StartAt, TopicPartition};
use crate::error::{ClientError, ConsumeError};

pub(super) async fn resume(
    store: &(impl DedupStore + ?Sized),
    consumer: &mut Consumer,
    topic: &str,
    timeout: Duration,
) -> Result<(), DedupError> {
    let failed = |error: ClientError| DedupError::Consume(error.into());
    let cluster = consumer.cluster();
    let current = cluster.current_topic(topic, cluster.deadline(timeout));
    let current = current.await.map_err(failed)?;
    let id = current.id;
    let mut positions = store.positions().await?;
    positions.retain(|partition, _| &*partition.topic == topic);

    let saved = store.topic_id(topic).await?;
    if !id.is_zero() && saved != Some(id) {
        // If a different topic id was saved, the topic was recreated and the stored positions are
        // outdated. If no id was saved, as with stores written by older releases, assume that the
        // positions are valid.
        let outdated = saved.map(|_| std::mem::take(&mut positions));
        for (partition, offset) in outdated.unwrap_or_default() {
            if consumer.reset_policy() == OffsetReset::None {
                return Err(DedupError::Consume(ConsumeError::TopicRecreated {
                    topic: topic.to_owned(),
                    partition: partition.partition,
                    offset,
                }));
            }
            store.forget_position(&partition).await?;
            consumer.report_recreated(partition, offset);
        }
        store.save_topic_id(topic, id).await?;
    }
    for (index, _) in (0..).zip(&current.partitions) {
        let partition = TopicPartition::new(topic, index);
        let position = positions.get(&partition).copied();
        let start = position.map_or(StartAt::Beginning, StartAt::Offset);
        consumer.add_after(partition, start, LeaderEpoch::UNKNOWN, id);
    }
    consumer.follow_topic(topic);
    Ok(())
}
