//! Handling of topics that are recreated or gain partitions while they are being consumed.
//!
//! Invariant: a position belongs to one topic id and is never used with another.

use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, TopicId};

use super::{Consumer, PositionReset, StartAt, TopicPartition};
use crate::config::OffsetReset;

impl Consumer {
    /// Assigns every unassigned partition of a topic, now and in the future, starting at its
    /// beginning. New partitions are discovered within `metadata.max.age.ms`. Calling
    /// [`assign`](Self::assign) cancels this.
    pub fn follow_topic(&mut self, topic: &str) {
        self.cluster.want(topic);
        self.followed.insert(topic.into());
        self.checked_view = None;
        self.check_topics();
    }

    /// Returns the id of the topic that a partition's position belongs to, or zero if it is
    /// unknown.
    pub(crate) fn topic_id(&self, partition: &TopicPartition) -> TopicId {
        let assigned = self.assigned.get(partition);
        assigned.map_or(TopicId::ZERO, |assigned| assigned.topic_id)
    }

    /// Returns the id of the topic that an offset supplied by the application belongs to. This is
    /// normally the current topic's id. But if the topic was recreated and the consumer has not
    /// reached `offset` in the new topic, the application must have read that offset in the deleted
    /// topic. The deleted topic's id is then returned.
    pub(crate) fn topic_id_of(&self, partition: &TopicPartition, offset: i64) -> TopicId {
        let assigned = self.assigned.get(partition);
        let behind = assigned.filter(|assigned| assigned.position() < Some(offset));
        let former = behind.and_then(|assigned| assigned.former_topic_id);
        former.unwrap_or_else(|| self.topic_id(partition))
    }

    /// Stops the consumer from automatically switching to the new topic when a topic is deleted and
    /// recreated. In a group whose coordinator assigns partitions by topic id, the new topic's
    /// partition with the same number may belong to another member.
    pub(crate) fn keep_topic_ids(&mut self) {
        self.keeps_topic_ids = true;
    }

    pub(crate) fn reset_policy(&self) -> OffsetReset {
        self.config.own.auto_offset_reset
    }

    /// Notes that a topic was recreated, for [`take_resets`](Self::take_resets) to report.
    pub(crate) fn report_recreated(&mut self, partition: TopicPartition, offset: i64) {
        tracing::warn!(%partition, offset, "the topic was created again; reading it from its start");
        let reset = PositionReset {
            offset,
            cut_at: None,
            recreated: true,
        };
        self.resets.insert(partition, reset);
    }

    /// Checks new metadata for assigned topics that were recreated or gained partitions. This runs
    /// before a poll collects its records, so that a poll never returns records of a deleted topic
    /// while also reporting that the topic was recreated.
    pub(super) fn check_topics(&mut self) {
        let view = self.cluster.view();
        if self.checked_view == Some(view.version) {
            return;
        }
        let mut recreated = Vec::new();
        for (partition, assigned) in &mut self.assigned {
            if assigned.is_replaced(view.topic_id(&partition.topic)) {
                recreated.push((partition.clone(), assigned.topic_id, assigned.paused));
            }
        }
        if self.keeps_topic_ids || self.reset_policy() == OffsetReset::None {
            recreated.clear();
        }
        let count = |name: &str| {
            let topic = view.topics.get(name);
            let count = topic.map_or(0, |topic| topic.partitions.len());
            i32::try_from(count).unwrap_or(i32::MAX)
        };
        for (partition, former_id, paused) in recreated {
            let offset = self.assigned[&partition].position().unwrap_or(0);
            let id = view.topic_id(&partition.topic);
            let (start, epoch) = (StartAt::Beginning, LeaderEpoch::UNKNOWN);
            self.add_after(partition.clone(), start, epoch, id);
            if let Some(assigned) = self.assigned.get_mut(&partition) {
                (assigned.former_topic_id, assigned.paused) = (Some(former_id), paused);
            }
            let is_gone = partition.partition >= count(&partition.topic);
            if is_gone && self.followed.contains(&partition.topic) {
                self.remove(&partition);
            }
            self.report_recreated(partition, offset);
        }
        for topic in self.followed.clone() {
            for index in 0..count(&topic) {
                let partition = TopicPartition::new(Arc::clone(&topic), index);
                if !self.assigned.contains_key(&partition) {
                    tracing::info!(%partition, "reading an added partition");
                    self.add(partition, StartAt::Beginning);
                }
            }
        }
        self.checked_view = Some(view.version);
    }
}
