//! Tracks how the subscribed topics have changed since the member first saw them.
//!
//! A partition created after that point holds no records older than the subscription, so it is read
//! from the beginning even with `auto.offset.reset=latest`.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_protocol::TopicId;

use crate::cluster::View;
use crate::consumer::TopicPartition;

/// When an assigned partition was created, relative to the subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The partition existed when the member first saw its topic.
    Original,
    /// The partition was added after the member first saw its topic, or belongs to a recreated
    /// topic whose recreation was already reported to the application.
    Added,
    /// The topic was deleted and recreated. The value is the offset up to which this member had
    /// read the partition of the deleted topic.
    Recreated(i64),
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The id and the partition count with which each subscribed topic was first seen.
    first: BTreeMap<String, Option<(TopicId, usize)>>,
    /// For each partition that this member used to own, the topic id and the offset at which it
    /// stopped reading.
    last: BTreeMap<TopicPartition, (TopicId, i64)>,
}

impl History {
    pub(super) fn subscribe(&mut self, topics: &BTreeSet<String>) {
        self.first.retain(|topic, _| topics.contains(topic));
        self.last.retain(|at, _| topics.contains(&*at.topic));
        for topic in topics {
            self.first.entry(topic.clone()).or_default();
        }
    }

    pub(super) fn observe(&mut self, view: &View) {
        for (name, first) in self.first.iter_mut().filter(|(_, first)| first.is_none()) {
            let topic = view.topics.get(name).filter(|it| !it.partitions.is_empty());
            *first = topic.map(|topic| (topic.id, topic.partitions.len()));
        }
    }

    /// Records the position at which the member stopped reading a partition.
    pub(super) fn leave(&mut self, partition: &TopicPartition, id: TopicId, offset: i64) {
        self.last.insert(partition.clone(), (id, offset));
    }

    /// Classifies an assigned partition. `id` is the topic id in the current assignment.
    pub(super) fn origin(&self, partition: &TopicPartition, id: TopicId) -> Origin {
        let Some(&Some((first_id, count))) = self.first.get(&*partition.topic) else {
            return Origin::Original;
        };
        if first_id == id || first_id.is_zero() || id.is_zero() {
            return match usize::try_from(partition.partition).is_ok_and(|index| index >= count) {
                true => Origin::Added,
                false => Origin::Original,
            };
        }
        match self.last.get(partition) {
            Some((last_id, _)) if *last_id == id => Origin::Added,
            last => Origin::Recreated(last.map_or(0, |(_, offset)| *offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use uuid::Uuid;

    use super::*;
    use crate::cluster::{PartitionView, TopicView};

    #[test]
    fn a_partition_is_judged_by_the_topic_as_it_was_first_seen() {
        let id = |number| TopicId(Uuid::from_u128(number));
        let at = |partition| TopicPartition::new("t", partition);
        let mut history = History::default();
        history.subscribe(&["t".to_owned()].into());
        for (number, count) in [(0, 0), (1, 2), (2, 5)] {
            let topic = TopicView {
                name: "t".to_owned(),
                id: id(number),
                partitions: vec![PartitionView::default(); count],
                error: None,
            };
            let mut view = View::default();
            view.topics.insert("t".to_owned(), Arc::new(topic));
            history.observe(&view);
        }
        history.leave(&at(0), id(1), 3);
        history.leave(&at(3), id(2), 9);
        for (partition, number, origin) in [
            (0, 1, Origin::Original),
            (1, 0, Origin::Original),
            (2, 1, Origin::Added),
            (0, 2, Origin::Recreated(3)),
            (1, 2, Origin::Recreated(0)),
            (3, 2, Origin::Added),
            (3, 3, Origin::Recreated(9)),
        ] {
            let found = history.origin(&at(partition), id(number));
            assert_eq!(found, origin, "partition {partition} of topic {number}");
        }
    }
}
