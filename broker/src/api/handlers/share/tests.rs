//! Share consumers against a real log and share coordinator, on a paused clock.

mod delivery;
mod ordered;
mod retention;
mod sessions;

use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::share::partition::Acknowledgement;
use kuorum_coordinator::share::state::{Initialize, ShareKey};
use kuorum_metadata::image::configs::SHARE_GROUP_STATE;
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION, SHARE_VERSION};
use kuorum_metadata::record::{ConfigResource, MetadataRecord};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::share_acknowledge::{
    AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use kuorum_protocol::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, PartitionData, ShareFetchRequest,
    ShareFetchResponse,
};
use kuorum_protocol::record::{BatchBuilder, Codec, batches};
use kuorum_protocol::{LeaderEpoch, Offset};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::CLIENT;
use crate::testing::client::Client;
use crate::testing::{TestBroker, Topic, leader_change, topic_id};

const ACCEPT: i8 = Acknowledgement::ACCEPT;
const REJECT: i8 = Acknowledgement::REJECT;
const GROUP: &str = "workers";
const ORDERED: (&str, &str) = ("share.ordering", "key");
const NOTHING: [Range; 0] = [];

/// The first offset, the last offset and the delivery count.
type Range = (i64, i64, i16);

/// A group that starts at offset 0 of the two partitions of `orders`.
struct Queue {
    broker: TestBroker,
    _stop: DropGuard,
}

/// A member, which reads partition 0 unless a test changes its `request`.
struct Worker {
    client: Client,
    request: ShareFetchRequest,
}

impl Queue {
    async fn new(settings: &str, group_configs: &[(&str, &str)]) -> Self {
        let topics = [("orders", 2), (SHARE_GROUP_STATE, 1)].map(|(name, partitions)| Topic {
            name,
            partitions,
            replicas: &[1],
            configs: &[("acks.durability", "page.cache")],
        });
        let broker = TestBroker::configured(settings, &topics).await;
        let features = [(KUORUM_VERSION, INTEGRITY_LEVEL), (SHARE_VERSION, 2)];
        let features = features.map(|(name, level)| MetadataRecord::FeatureLevel {
            name: name.to_owned(),
            level,
        });
        broker.apply_metadata(features.into()).await;
        let (services, stop) = (&broker.services, CancellationToken::new());
        tokio::spawn(Arc::clone(&services.share_state.shards).run(stop.clone()));
        tokio::spawn(Arc::clone(&services.shares).run(stop.clone()));
        let queue = Self {
            broker,
            _stop: stop.drop_guard(),
        };
        for config in group_configs {
            queue.configure(*config).await;
        }
        queue.reset(0).await;
        tokio::time::pause();
        queue
    }

    async fn configure(&self, (name, value): (&str, &str)) {
        let record = MetadataRecord::Config {
            resource: ConfigResource::Group(GROUP.to_owned()),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        };
        self.broker.apply_metadata(vec![record]).await;
    }

    async fn reset(&self, start: i64) {
        let state = Initialize {
            state_epoch: 1,
            start_offset: Offset(start),
            data_epoch: LeaderEpoch::UNKNOWN,
            if_absent: false,
        };
        for key in [0, 1].map(key) {
            self.broker
                .services
                .share_state
                .initialize(&key, state)
                .await
                .unwrap();
        }
    }

    async fn elect(&self, topic: &str, leader: Option<i32>, epoch: i32) {
        self.broker
            .apply_metadata(vec![leader_change(topic, leader, epoch)])
            .await;
    }

    /// Appends one compressed batch, with a record for each key.
    fn produce(&self, partition: i32, keys: &str) {
        let services = &self.broker.services;
        let (mut batch, now) = (BatchBuilder::new(Codec::Lz4), services.clock.now());
        for key in keys.as_bytes().chunks(1) {
            batch.append(now.wall, Some(key), Some(b"value"), &[]);
        }
        let mut batch = batch.build().to_vec();
        let hosted = services
            .replicas
            .get(topic_id("orders"), partition)
            .unwrap();
        let _ = hosted
            .with(|it, fx| it.append(&mut batch, now, fx))
            .unwrap();
    }

    /// Returns the stored start offset of partition 0, and the number of its version.
    async fn stored(&self) -> (i64, i64) {
        let summary = self
            .broker
            .services
            .share_state
            .summary(&key(0))
            .await
            .unwrap();
        (summary.start_offset.0, summary.version.0)
    }

    fn worker(&self, id: &'static str) -> Worker {
        let request = ShareFetchRequest {
            group_id: Some(GROUP.to_owned()),
            member_id: Some(id.to_owned()),
            max_wait_ms: 500,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![orders(0..1)],
            ..Default::default()
        };
        Worker {
            client: Client::new(&self.broker, CLIENT, id),
            request,
        }
    }
}

impl Worker {
    /// Fetches, and acknowledges these ranges of partition 0.
    async fn send(&mut self, ranges: &[(i64, i64, i8)]) -> ShareFetchResponse {
        self.request.topics[0].partitions[0].acknowledgement_batches = acknowledgements(ranges);
        let response = self.client.call(2, &self.request).await.unwrap();
        self.request.share_session_epoch += 1;
        response
    }

    /// Like [`Self::send`], but expects no error, and returns what is acquired.
    async fn fetch(&mut self, ranges: &[(i64, i64, i8)]) -> Vec<Range> {
        let response = self.send(ranges).await;
        assert_eq!(response.error_code, 0);
        let mut acquired = Vec::new();
        for partition in response.responses.iter().flat_map(|it| &it.partitions) {
            assert_eq!(errors(partition), [ErrorCode::None; 2]);
            acquired.extend(
                partition
                    .acquired_records
                    .iter()
                    .map(|it| (it.first_offset, it.last_offset, it.delivery_count)),
            );
        }
        acquired
    }

    /// Sends ShareAcknowledge, and returns the error of the request or of its partition.
    async fn acknowledge(&mut self, ranges: &[(i64, i64, i8)]) -> ErrorCode {
        let request = ShareAcknowledgeRequest {
            group_id: self.request.group_id.clone(),
            member_id: self.request.member_id.clone(),
            share_session_epoch: self.request.share_session_epoch,
            is_renew_ack: self.request.is_renew_ack,
            topics: vec![AcknowledgeTopic {
                topic_id: topic_id("orders").0,
                partitions: vec![AcknowledgePartition {
                    partition_index: 0,
                    acknowledgement_batches: acknowledgements(ranges),
                }],
            }],
        };
        self.request.share_session_epoch += 1;
        let response = self.client.call(2, &request).await.unwrap();
        response
            .responses
            .first()
            .map_or(response.error_code, |it| it.partitions[0].error_code)
            .into()
    }

    async fn close(mut self) {
        self.request.share_session_epoch = -1;
        assert_eq!(self.acknowledge(&[]).await, ErrorCode::None);
    }
}

fn key(partition: i32) -> ShareKey {
    ShareKey::new(GROUP, topic_id("orders"), partition)
}

fn orders(partitions: std::ops::Range<i32>) -> FetchTopic {
    let partitions = partitions.map(|partition_index| FetchPartition {
        partition_index,
        ..Default::default()
    });
    FetchTopic {
        topic_id: topic_id("orders").0,
        partitions: partitions.collect(),
    }
}

fn acknowledgements(ranges: &[(i64, i64, i8)]) -> Vec<AcknowledgementBatch> {
    let batches = ranges
        .iter()
        .map(|&(first_offset, last_offset, kind)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
        });
    batches.collect()
}

fn first(response: &ShareFetchResponse) -> &PartitionData {
    &response.responses[0].partitions[0]
}

/// Returns the errors of the fetch and of the acknowledgements.
fn errors(partition: &PartitionData) -> [ErrorCode; 2] {
    [partition.error_code, partition.acknowledge_error_code].map(ErrorCode::from)
}

/// Returns the base offset, record count and codec of each batch of the first partition.
fn sent(response: &ShareFetchResponse) -> Vec<(i64, i32, Codec)> {
    let batches = batches(&first(response).records).map(Result::unwrap);
    batches
        .map(|it| (it.base_offset().0, it.record_count(), it.compression()))
        .collect()
}
