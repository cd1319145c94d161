//! Topic lookups for the group coordinator, backed by the metadata image.

use std::ops::Range;
use std::sync::Arc;

use kuorum_coordinator::group::consumer::topics::Topics;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::restore::TopicRestore;
use kuorum_protocol::{Offset, PartitionIndex, Timestamp, TopicId};

/// The topics of one image.
#[derive(Debug)]
pub(super) struct KnownTopics(pub Arc<MetadataImage>);

impl KnownTopics {
    fn restore(&self, topic: &str) -> Option<&TopicRestore> {
        self.0.topic_restore(self.0.topic(topic)?.id)
    }
}

impl Topics for KnownTopics {
    fn find(&self, name: &str) -> Option<(TopicId, PartitionIndex)> {
        let topic = self.0.topic(name)?;
        let partitions = PartitionIndex::try_from(topic.partitions.len()).ok()?;
        Some((topic.id, partitions))
    }

    fn name(&self, id: TopicId) -> Option<&str> {
        self.0.topic_by_id(id).map(|topic| topic.name.as_str())
    }

    fn each(&self, tell: &mut dyn FnMut(&str)) {
        self.0.topics().for_each(|topic| tell(&topic.name));
    }

    fn mirror_term(&self, group: &str, topic: &str) -> Option<Timestamp> {
        self.0.mirror_term(group, topic)
    }

    fn replaced_from(&self, topic: &str, partition: PartitionIndex) -> Option<(Offset, Timestamp)> {
        let by_mirror = self.0.replaced_from(self.0.topic(topic)?.id, partition);
        let emptied = self.restore(topic).and_then(TopicRestore::emptied_at);
        let replaced = by_mirror
            .into_iter()
            .chain(emptied.map(|at| (Offset::ZERO, at)));
        replaced.max_by_key(|(_, at)| *at)
    }

    fn is_closed(&self, topic: &str) -> bool {
        self.0
            .topic(topic)
            .is_some_and(|it| self.0.is_closed(it.id))
    }

    fn awaits_offsets(&self, topic: &str) -> bool {
        self.restore(topic)
            .is_some_and(TopicRestore::awaits_offsets)
    }

    fn was_name_reused(&self, topic: &str) -> bool {
        self.restore(topic).is_some_and(|it| it.name_reused)
    }

    fn restored_at(&self, topic: &str) -> Option<Timestamp> {
        self.restore(topic).map(|it| it.restored_at)
    }

    fn is_copied(&self, group: &str, topic: &str) -> bool {
        self.0.copies_offsets(group, topic)
    }

    fn retention_span(&self, group: &str, topic: &str) -> Option<Range<Timestamp>> {
        self.0.offset_retention_span(group, topic)
    }
}
