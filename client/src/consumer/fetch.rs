//! Builds Fetch requests and applies their responses to each partition.

use std::collections::HashMap;

use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use kuorum_protocol::{ErrorCode, LeaderEpoch, TopicId};
use kuorum_transport::Instant;

use super::assigned::ReadReplica;
use super::batches::Fetched;
use super::position::FetchPosition;
use super::requests::{Event, RequestedPartitions, isolation};
use super::{Consumer, PositionReset, StartAt, TopicPartition};
use crate::cluster::View;
use crate::config::{IsolationLevel, OffsetReset};
use crate::error::{ClientError, ConsumeError};

impl Consumer {
    pub(super) fn fetch(&mut self, leader: i32, view: &View, partitions: &[TopicPartition]) {
        let request = self.fetch_request(view, partitions);
        let requested = self.requested(partitions.iter().cloned());
        let cluster = self.cluster.clone();
        let link = self.links.remove(&leader).filter(|link| !link.is_closed());
        let mut session = self.sessions.remove(&leader).unwrap_or_default();
        let timeout = self.config.client.request_timeout + self.config.own.fetch_max_wait;
        let deadline = Instant::now() + timeout;
        self.busy.insert(leader);
        self.tasks.spawn(async move {
            let link = match link {
                Some(link) => Ok(link),
                None => cluster.open_link(leader, deadline).await,
            };
            let (link, result) = match link {
                Ok(link) => {
                    let result = session.fetch(&link, i16::MAX, request, deadline).await;
                    (result.is_ok().then_some(link), result)
                }
                Err(error) => (None, Err(error)),
            };
            Event::Fetched {
                broker: leader,
                requested,
                link,
                session,
                result,
            }
        });
    }

    fn fetch_request(&self, view: &View, partitions: &[TopicPartition]) -> FetchRequest {
        let own = &self.config.own;
        let mut topics: Vec<FetchTopic> = Vec::new();
        let mut places: HashMap<&str, usize> = HashMap::new();
        for partition in partitions {
            let assigned = &self.assigned[partition];
            let FetchPosition::At(fetch_offset) = assigned.fetch_position else {
                continue;
            };
            let epoch = view
                .leader(&partition.topic, partition.partition)
                .map(|(_, epoch)| epoch);
            let part = FetchPartition {
                partition: partition.partition,
                current_leader_epoch: epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                fetch_offset,
                last_fetched_epoch: assigned.last_epoch.0,
                partition_max_bytes: own.max_partition_fetch_bytes,
                ..FetchPartition::default()
            };
            let place = *places.entry(&partition.topic).or_insert_with(|| {
                topics.push(FetchTopic {
                    topic: partition.topic.to_string(),
                    topic_id: assigned.topic_id.0,
                    partitions: Vec::new(),
                });
                topics.len() - 1
            });
            topics[place].partitions.push(part);
        }
        FetchRequest {
            max_wait_ms: i32::try_from(own.fetch_max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: own.fetch_min_bytes,
            max_bytes: own.fetch_max_bytes,
            isolation_level: isolation(own.isolation_level),
            rack_id: own.client_rack.clone().unwrap_or_default(),
            topics,
            ..FetchRequest::default()
        }
    }

    pub(super) fn on_fetched(
        &mut self,
        requested: RequestedPartitions,
        result: Result<FetchResponse, ClientError>,
    ) {
        let view = self.cluster.view();
        let retry_at = Instant::now() + self.config.client.retry_backoff;
        let response = match result {
            Ok(response) if response.error_code == 0 => Some(response),
            Ok(response) => {
                let code = ErrorCode::from(response.error_code).name();
                tracing::debug!(code, "a fetch failed with a top-level error");
                None
            }
            Err(error) => {
                tracing::debug!(%error, "a fetch failed");
                None
            }
        };
        let lease_ends = self.cluster.deadline(self.config.client.metadata_max_age);
        let mut lost = response.is_none();
        let results = response.as_ref().map(by_partition).unwrap_or_default();
        self.last_turn += 1;
        for (partition, generation) in requested {
            // Look the partition up in the response by the topic id from the current metadata. Data
            // returned under the id of a deleted topic must be ignored, because that topic's leader
            // epochs no longer apply.
            let id = view.topic_id(&partition.topic);
            let Some(assigned) = self.awaited(&partition, generation) else {
                continue;
            };
            let find = |name: &str, id| results.get(&(name, id, partition.partition)).copied();
            let data = find("", id).or_else(|| find(&partition.topic, TopicId::ZERO));
            assigned.is_responding = data.is_some_and(|data| data.error_code == 0);
            // If a follower replica returns an error or a diverging epoch, it may just be lagging.
            // Ignore such a response, and fetch from the leader again.
            let is_plain =
                assigned.is_responding && data.is_some_and(|it| it.diverging_epoch.end_offset < 0);
            let back_to_leader = !is_plain && assigned.read_replica.take().is_some();
            let Some(data) = data.filter(|_| !back_to_leader) else {
                assigned.retry_at = retry_at;
                lost = true;
                continue;
            };
            if is_plain && data.preferred_read_replica >= 0 {
                let leader = view.leader(&partition.topic, partition.partition);
                assigned.read_replica = leader.map(|(_, leader_epoch)| ReadReplica {
                    broker: data.preferred_read_replica,
                    leader_epoch,
                    until: lease_ends,
                });
            }
            lost |= self.on_data(&partition, data, retry_at);
        }
        if lost {
            self.want_metadata();
        }
    }

    /// Applies one partition's fetch response. Returns `true` if a metadata refresh is needed.
    fn on_data(
        &mut self,
        partition: &TopicPartition,
        data: &PartitionData,
        retry_at: Instant,
    ) -> bool {
        let reset = self.config.own.auto_offset_reset;
        let committed = self.config.own.isolation_level == IsolationLevel::ReadCommitted;
        let Some(assigned) = self.assigned.get_mut(partition) else {
            return false;
        };
        let FetchPosition::At(offset) = assigned.fetch_position else {
            return false;
        };
        let (topic, index) = (&partition.topic, partition.partition);
        match ErrorCode::from(data.error_code) {
            ErrorCode::None if data.diverging_epoch.end_offset >= 0 => {
                let end_offset = data.diverging_epoch.end_offset;
                tracing::warn!(%partition, offset, end_offset, "the log was truncated below the position");
                if reset == OffsetReset::None {
                    assigned.retry_at = retry_at;
                    let error = ConsumeError::LogTruncation {
                        topic: topic.to_string(),
                        partition: index,
                        offset,
                        end_offset,
                    };
                    self.failed = Some(error);
                } else {
                    assigned.fetch_position = FetchPosition::At(end_offset.min(offset));
                    assigned.last_epoch = LeaderEpoch::UNKNOWN;
                    let cut_at = Some(end_offset.min(offset));
                    let reset = PositionReset {
                        offset,
                        cut_at,
                        recreated: false,
                    };
                    self.resets.insert(partition.clone(), reset);
                }
                false
            }
            ErrorCode::None => {
                let end = if committed {
                    data.last_stable_offset
                } else {
                    data.high_watermark
                };
                assigned.readable_end = Some(end);
                let check = self.config.own.check_crcs;
                assigned.fetched = Fetched::new(offset, data, committed, check);
                assigned.turn = self.last_turn;
                if assigned.paused
                    && let Some(fetched) = &mut assigned.fetched
                {
                    fetched.shrink();
                }
                false
            }
            ErrorCode::OffsetOutOfRange => {
                tracing::warn!(%partition, offset, "the position is not in the log");
                match reset {
                    OffsetReset::Earliest => {
                        assigned.fetch_position = FetchPosition::Unknown(StartAt::Beginning)
                    }
                    OffsetReset::Latest => {
                        assigned.fetch_position = FetchPosition::Unknown(StartAt::End)
                    }
                    OffsetReset::None => {
                        assigned.retry_at = retry_at;
                        let error = ConsumeError::OffsetOutOfRange {
                            topic: topic.to_string(),
                            partition: index,
                            offset,
                        };
                        self.failed = Some(error);
                    }
                }
                assigned.last_epoch = LeaderEpoch::UNKNOWN;
                if reset != OffsetReset::None {
                    let reset = PositionReset {
                        offset,
                        cut_at: None,
                        recreated: false,
                    };
                    self.resets.insert(partition.clone(), reset);
                }
                false
            }
            // The broker's state is older than this client's. Retry later, when it has caught up.
            ErrorCode::UnknownLeaderEpoch | ErrorCode::OffsetNotAvailable => {
                assigned.retry_at = retry_at;
                false
            }
            code if code != ErrorCode::CorruptMessage
                && (code.is_retriable() || code == ErrorCode::UnknownServerError) =>
            {
                tracing::debug!(%partition, code = code.name(), "a fetch was refused");
                assigned.retry_at = retry_at;
                let leader = &data.current_leader;
                let epoch = LeaderEpoch(leader.leader_epoch);
                !self
                    .cluster
                    .learn_leader(topic, index, leader.leader_id, epoch)
            }
            code => {
                assigned.retry_at = retry_at;
                let doing = format!("fetch of {partition} at offset {offset}");
                let message = match code {
                    // The error persists until an operator repairs the log.
                    ErrorCode::CorruptMessage => "the leader's log is corrupt at this offset",
                    _ => "",
                };
                let message = message.to_owned();
                self.failed = Some(
                    ClientError::Refused {
                        doing,
                        code,
                        message,
                    }
                    .into(),
                );
                false
            }
        }
    }
}

/// Indexes a fetch response by topic name, topic id and partition. Depending on the version, either
/// the name is empty or the id is zero.
fn by_partition(response: &FetchResponse) -> HashMap<(&str, TopicId, i32), &PartitionData> {
    let all = response.responses.iter().flat_map(|topic| {
        let (name, id) = (topic.topic.as_str(), TopicId(topic.topic_id));
        let partitions = topic.partitions.iter();
        partitions.map(move |data| ((name, id, data.partition_index), data))
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kuorum_protocol::Timestamp;
    use kuorum_protocol::messages::fetch::{EpochEndOffset, FetchableTopicResponse};
    use kuorum_protocol::record::{BatchBuilder, Codec};

    use super::*;
    use crate::config::ConsumerConfig;

    fn at(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    /// Returns a consumer that has buffered two fetch responses: the first for partitions 1 and 3,
    /// the second for partitions 0 and 2. Each partition has one batch, whose record values have
    /// the lengths in `sizes`.
    fn with_two_responses(sizes: &[usize], max_poll_records: usize) -> Consumer {
        let mut config = ConsumerConfig::new("localhost:1").expect("an address");
        config.own.max_poll_records = max_poll_records;
        let mut consumer = Consumer::new(config);
        consumer.assign((0..4).map(|partition| (at(partition), StartAt::Offset(0))));
        let mut batch = BatchBuilder::new(Codec::None);
        for size in sizes {
            batch.append(Timestamp(0), None, Some(&vec![0; *size]), &[]);
        }
        let batch = batch.build();
        for partitions in [[1, 3], [0, 2]] {
            let data = partitions.map(|partition_index| PartitionData {
                partition_index,
                records: Some(batch.clone()),
                ..PartitionData::default()
            });
            let response = FetchResponse {
                responses: vec![FetchableTopicResponse {
                    topic: "t".to_owned(),
                    partitions: data.into(),
                    ..FetchableTopicResponse::default()
                }],
                ..FetchResponse::default()
            };
            consumer.on_fetched(consumer.requested(partitions.map(at)), Ok(response));
        }
        consumer
    }

    fn polled(consumer: &mut Consumer) -> Vec<i32> {
        consumer.take().iter().map(|it| it.partition).collect()
    }

    #[test]
    fn the_oldest_response_goes_first_and_a_large_one_ends_the_poll() {
        // (record size, `max.poll.records`, the partitions whose records the first and the second
        // poll must return)
        let rows: [(usize, usize, [&[i32]; 2]); 3] = [
            (10, 500, [&[1, 3, 0, 2], &[]]),
            (10, 3, [&[1, 3, 0], &[2]]),
            (1 << 20, 500, [&[1, 3], &[0, 2]]),
        ];
        for (size, max_poll_records, polls) in rows {
            let mut consumer = with_two_responses(&[size], max_poll_records);
            for expected in polls {
                assert_eq!(polled(&mut consumer), expected);
            }
        }
    }

    #[test]
    fn pausing_and_resuming_everything_starves_no_partition() {
        let mut consumer = with_two_responses(&[10], 500);
        for paused in [true, false] {
            for partition in 0..4 {
                consumer.pause(&at(partition), paused).expect("assigned");
            }
        }
        assert_eq!(polled(&mut consumer), [1, 3, 0, 2]);
    }

    #[test]
    fn a_resumed_partition_waits_for_the_open_batch() {
        let mut consumer = with_two_responses(&[10, 10], 1);
        consumer.pause(&at(1), true).expect("assigned");
        assert_eq!(polled(&mut consumer), [3]);
        consumer.pause(&at(1), false).expect("assigned");
        for expected in [3, 1, 1, 0] {
            assert_eq!(polled(&mut consumer), [expected]);
        }
    }

    /// An automatic reset is reported, so that the application learns that the log has changed.
    #[test]
    fn a_reset_is_reported_once() {
        let cut = PartitionData {
            diverging_epoch: EpochEndOffset {
                epoch: 3,
                end_offset: 100,
            },
            ..PartitionData::default()
        };
        let beyond = PartitionData {
            error_code: i16::from(ErrorCode::OffsetOutOfRange),
            ..PartitionData::default()
        };
        for (policy, data, cut_at) in [
            ("earliest", &cut, Some(Some(100))),
            ("latest", &beyond, Some(None)),
            ("none", &cut, None),
            ("none", &beyond, None),
        ] {
            let mut config = ConsumerConfig::new("localhost:1").expect("an address");
            config
                .set("auto.offset.reset", policy)
                .expect("one of its values");
            let mut consumer = Consumer::new(config);
            let partition = TopicPartition::new("telemetry-logs", 0);
            consumer.assign([(partition.clone(), StartAt::Offset(150))]);
            consumer.on_data(&partition, data, Instant::now());
            assert_eq!(consumer.failed.is_some(), cut_at.is_none(), "{policy}");
            let reported = consumer.take_resets();
            let expected = cut_at.map(|cut_at| PositionReset {
                offset: 150,
                cut_at,
                recreated: false,
            });
            assert_eq!(reported.get(&partition).copied(), expected, "{policy}");
            assert_eq!(consumer.take_resets(), BTreeMap::new());
        }
    }
}
