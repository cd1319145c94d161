//! Extracts the groups' offsets on one topic from a copy of a partition of `__consumer_offsets` or
//! `__share_group_state`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use bytes::Bytes;
use kuorum_protocol::record::{BatchView, DecompressLimit, EndMarker, RecordsReader};
use kuorum_protocol::{Now, Offset, ProducerId, TopicId};

use crate::group::offsets::Offsets;
use crate::machine::Machine;
use crate::records::{CommittedOffset, Entry};
use crate::share::records::decode_key;
use crate::share::shard::Shard;
use crate::share::state::ShareKey;

/// The offsets found so far. Unlike a coordinator, it holds nothing about other topics.
#[derive(Debug)]
pub struct TopicOffsets {
    topic: String,
    topic_id: TopicId,
    next: Offset,
    groups: BTreeMap<String, Offsets>,
    /// For each producer, the groups in which its open transaction has offsets.
    staging: BTreeMap<ProducerId, BTreeSet<String>>,
    shares: Option<Shard<()>>,
}

impl TopicOffsets {
    pub fn new(topic: &str, topic_id: TopicId, start: Offset) -> Self {
        Self {
            topic: topic.to_owned(),
            topic_id,
            next: start,
            groups: BTreeMap::new(),
            staging: BTreeMap::new(),
            shares: None,
        }
    }

    /// Reads `__share_group_state` instead of `__consumer_offsets`.
    #[must_use]
    pub fn of_share_groups(self) -> Self {
        Self {
            shares: Some(Shard::new(0)),
            ..self
        }
    }

    /// Removes the first batch from `records` and applies it, unless it was applied before.
    ///
    /// # Errors
    /// If the batch or a record cannot be decoded.
    pub fn replay_next(&mut self, records: &mut Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        let size = BatchView::parse(records)?.size();
        let bytes = records.split_to(size);
        let batch = BatchView::parse(&bytes)?;
        if batch.next_offset() <= self.next {
            return Ok(());
        }
        self.next = batch.next_offset();
        let producer = batch.producer_id();
        if let Some(marker) = EndMarker::of(&batch) {
            for group in self.staging.remove(&producer).unwrap_or_default() {
                let offsets = self.groups.entry(group).or_default();
                offsets.end(producer, marker.committed);
            }
        }
        if batch.is_control() {
            return Ok(());
        }
        for record in RecordsReader::new(&bytes, DecompressLimit::CONSUMED)? {
            let record = record?;
            let Some(key) = &record.key else {
                continue;
            };
            if let Some(shares) = &mut self.shares {
                if decode_key(key)?.is_some_and(|(it, _)| it.topic_id == self.topic_id) {
                    shares.replay(key, record.value.as_ref(), Now::default())?;
                }
            } else if let Some(entry) = Entry::decode(key, record.value.as_ref())? {
                self.apply(entry, batch.is_transactional().then_some(producer));
            }
        }
        Ok(())
    }

    fn apply(&mut self, entry: Entry, producer: Option<ProducerId>) {
        if let Entry::Offset {
            group,
            topic,
            partition,
            value,
        } = entry
            && topic == self.topic
        {
            let offsets = self.groups.entry(group.clone()).or_default();
            match (value, producer) {
                (Some(value), Some(producer)) => {
                    offsets.stage(producer, topic, partition, value);
                    self.staging.entry(producer).or_default().insert(group);
                }
                (value, _) => offsets.replay(topic, partition, value),
            }
        }
    }

    /// Returns the start offset of each share-partition.
    pub fn start_offsets(&self) -> impl Iterator<Item = (&ShareKey, Offset)> {
        let states = self.shares.iter().flat_map(|it| it.states());
        states.map(|(key, state)| (key, state.start_offset))
    }

    /// Returns the groups that have offsets in an open transaction.
    pub fn undecided(&self) -> impl Iterator<Item = &String> {
        self.staging.values().flatten()
    }

    /// Returns each group's committed offsets by partition. Open transactions count as aborted.
    pub fn committed(&self) -> impl Iterator<Item = (&str, Vec<(i32, &CommittedOffset)>)> {
        self.groups.iter().filter_map(|(group, offsets)| {
            let offsets = offsets.iter().filter(|(.., it)| it.is_of(self.topic_id));
            let offsets = Vec::from_iter(offsets.map(|(_, partition, it)| (partition, it)));
            (!offsets.is_empty()).then_some((group.as_str(), offsets))
        })
    }
}
