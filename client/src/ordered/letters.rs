//! The dead-letter topic for records that could not be processed.
//!
//! Invariant: a record counts as dead-lettered only once the broker has acknowledged it.
//!
//! A key is called diverted while its later records are also sent to the dead-letter topic, to keep
//! them in order behind a failed record. The set of diverted keys is rebuilt from that topic, so it
//! survives restarts and rebalances.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};

use super::notes::{self, ErrorHeaders};
use super::partition::{Failure, Key, Letter};
use crate::config::{ConsumerConfig, OffsetReset};
use crate::consumer::{Consumer, ConsumerRecord, StartAt, TopicPartition};
use crate::error::{ClientError, ConsumeError};
use crate::producer::{Producer, ProducerRecord};

/// Timeout for metadata and coordinator requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(100);

/// A dead-letter topic for records that could not be processed.
///
/// Each dead letter has headers for its origin and its failure (`__kuorum.errors.topic`,
/// `.topic.id`, `.partition`, `.epoch`, `.offset`, `.timestamp`, `.message`, `.tries`, `.since`).
/// Its own timestamp is the time at which it was dead-lettered. The topic should have as many
/// partitions as the source topic, because records keep their partition number.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(producer: Producer) -> Result<(), ordered::BoxError> {
/// let letters = DeadLetters::new(producer.into(), "addresses.dead").in_order("replay");
/// let builder = OrderedProcessor::builder().on_failure(FailurePolicy::DeadLetter(letters));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct DeadLetters {
    producer: Arc<Producer>,
    topic: Arc<str>,
    replayed_by: Option<Arc<str>>,
}

impl DeadLetters {
    /// Sends dead letters to `topic` with this producer, which must use `acks=all` (the default).
    /// Later records with the same key are processed normally.
    pub fn new(producer: Arc<Producer>, topic: impl Into<Arc<str>>) -> Self {
        Self {
            producer,
            topic: topic.into(),
            replayed_by: None,
        }
    }

    /// After a record has been dead-lettered, sends later records with the same key to the
    /// dead-letter topic too, so that replaying that topic preserves the key's order. `group` is
    /// the consumer group that replays the topic. Once it has committed all dead letters of a key,
    /// that key is processed normally again.
    ///
    /// If a key receives records more often than `group` commits, the replay never catches up, and
    /// the key's records keep going to the dead-letter topic.
    #[must_use]
    pub fn in_order(self, group: impl Into<Arc<str>>) -> Self {
        Self {
            replayed_by: Some(group.into()),
            ..self
        }
    }

    pub(super) fn keeps_order(&self) -> bool {
        self.replayed_by.is_some()
    }

    /// Returns the dead-letter partition for a source partition.
    async fn place_of(&self, source: i32) -> Result<TopicPartition, ClientError> {
        let cluster = self.producer.cluster();
        let deadline = cluster.deadline(REQUEST_TIMEOUT);
        let count = cluster.topic(&self.topic, deadline).await?.partitions.len();
        let count = i32::try_from(count).unwrap_or(i32::MAX).max(1);
        Ok(TopicPartition::new(Arc::clone(&self.topic), source % count))
    }

    /// Sends a dead letter, and returns its offset once it is acknowledged.
    pub(super) async fn send(
        &self,
        record: ConsumerRecord,
        failure: Option<&Failure>,
    ) -> Result<i64, String> {
        let place = self.place_of(record.partition).await;
        let place = place.map_err(|error| error.to_string())?;
        let letter = ProducerRecord {
            topic: self.topic.to_string(),
            partition: Some(place.partition),
            headers: notes::annotated(&record, failure),
            key: record.key,
            value: record.value,
            // Let the dead letter get the current time. With the source record's old timestamp,
            // retention could delete it at once.
            timestamp: None,
        };
        let sent = async { self.producer.send(letter).await?.await };
        let sent = sent.await.map_err(|error| error.to_string())?;
        match sent.offset {
            ..0 => Err("the producer of dead letters needs acks=all".to_owned()),
            offset => Ok(offset),
        }
    }

    /// Returns how far the dead letters of each of these source partitions have been replayed: the
    /// offset that the replaying consumer group has committed in the dead-letter topic.
    pub(super) async fn replayed(
        &self,
        sources: Vec<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, i64)>, ClientError> {
        let committed = self.committed().await?;
        let mut replayed = Vec::new();
        for source in sources {
            let place = self.place_of(source.partition).await?;
            if let Some(offset) = committed.get(&place.partition) {
                replayed.push((source, *offset));
            }
        }
        Ok(replayed)
    }

    /// Fetches the replay group's committed offsets by partition.
    async fn committed(&self) -> Result<BTreeMap<i32, i64>, ClientError> {
        let Some(group) = &self.replayed_by else {
            return Ok(BTreeMap::new());
        };
        let request = OffsetFetchRequest {
            group_id: group.to_string(),
            topics: None,
            groups: vec![OffsetFetchRequestGroup {
                group_id: group.to_string(),
                ..OffsetFetchRequestGroup::default()
            }],
            ..OffsetFetchRequest::default()
        };
        let cluster = self.producer.cluster();
        let deadline = cluster.deadline(REQUEST_TIMEOUT);
        let (_, response) = cluster
            .ask_coordinator(group, &request, deadline, |response| {
                let of_group = response.groups.first().map(|group| group.error_code);
                ErrorCode::from(of_group.unwrap_or(response.error_code))
            })
            .await?;
        let of_group = response.groups.iter().flat_map(|group| &group.topics);
        let of_group = of_group.filter(|topic| *topic.name == *self.topic);
        let of_group = of_group.flat_map(|topic| &topic.partitions);
        let of_group = of_group.map(|at| (at.partition_index, at.committed_offset));
        let alone = response.topics.iter();
        let alone = alone.filter(|topic| *topic.name == *self.topic);
        let alone = alone.flat_map(|topic| &topic.partitions);
        let alone = alone.map(|at| (at.partition_index, at.committed_offset));
        let committed = of_group.chain(alone);
        Ok(committed.filter(|(_, offset)| *offset >= 0).collect())
    }

    /// Returns the keys of partition `source` whose dead letters have not all been replayed yet.
    /// Each key comes with the offsets of its latest dead letter.
    pub(super) async fn outstanding(
        &self,
        source: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<HashMap<Key, Letter>, ConsumeError> {
        let mut letters = HashMap::new();
        if !self.keeps_order() {
            return Ok(letters);
        }
        let place = self.place_of(source.partition).await?;
        let replayed = self.committed().await?.get(&place.partition).copied();
        let cluster = self.producer.cluster();
        let mut config = ConsumerConfig {
            client: cluster.config().clone(),
            ..ConsumerConfig::default()
        };
        config.own.auto_offset_reset = OffsetReset::Earliest;
        let mut reader = Consumer::within(cluster.clone(), config);
        reader.assign([(place.clone(), StartAt::End)]);
        let end = loop {
            if let Some(end) = reader.position(&place)? {
                break end;
            }
            reader.poll(LOOK).await?;
        };
        let start = replayed.map_or(StartAt::Beginning, StartAt::Offset);
        reader.assign([(place.clone(), start)]);
        while reader.position(&place)?.is_none_or(|next| next < end) {
            for mut letter in reader.poll(LOOK).await? {
                let notes = ErrorHeaders::take(&mut letter.headers);
                if notes.is_from(&source.topic, source.partition)
                    && let Some(offset) = notes.number(notes::OFFSET)
                {
                    // If the source topic was recreated, this dead letter's offset refers to the
                    // deleted topic. Use −1, so that no record of the new topic is mistaken for one
                    // already dead-lettered. Later records of the key still go to the dead-letter
                    // topic.
                    let (epoch, offset) = match notes::is_other_topic(notes.topic_id(), topic_id) {
                        true => (-1, -1),
                        false => (notes.number(notes::EPOCH).unwrap_or(-1), offset),
                    };
                    let last = Letter {
                        epoch: LeaderEpoch(i32::try_from(epoch).unwrap_or(-1)),
                        offset,
                        place: letter.offset,
                    };
                    letters.insert(letter.key, last);
                }
            }
        }
        Ok(letters)
    }
}
