//! Writes batches to a partition's leader with Produce requests, so that every check on a
//! producer's records applies.
//!
//! Invariant: nothing is retried here. The leader treats the sender as a node, so the caller must
//! have checked its user's permissions.

use std::time::Duration;

use bytes::Bytes;
use kuorum_metadata::MetadataImage;
use kuorum_protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use kuorum_transport::{BrokerDialer, Clock, Connection};

/// How long the leader waits for its followers.
const REPLICATION_TIMEOUT_MS: i32 = 10_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(11);
/// This version addresses topics by id, so records cannot go to a recreated topic of the same name.
const VERSION: i16 = 13;
const ACKS_ALL: i16 = -1;

/// A connection to a broker's inter-broker listener.
#[derive(Debug)]
pub struct ProduceConnection {
    connection: Connection,
    clock: Clock,
}

impl ProduceConnection {
    pub async fn open(
        dialer: &BrokerDialer,
        clock: &Clock,
        image: &MetadataImage,
        leader: BrokerId,
        client_id: &str,
    ) -> Result<Self, String> {
        let address = image
            .broker(leader)
            .and_then(|it| it.listener("INTERNAL").or_else(|| it.listener("CLIENT")))
            .map(|listener| format!("{}:{}", listener.host, listener.port))
            .ok_or_else(|| format!("broker {leader} has no address"))?;
        let deadline = clock.instant(clock.now().monotonic + CONNECT_TIMEOUT);
        let connection = dialer.dial(leader, &address, client_id, deadline).await;
        Ok(Self {
            connection: connection.map_err(|error| error.to_string())?,
            clock: clock.clone(),
        })
    }

    /// Sends one batch with `acks=all`. Fails if there is no response, in which case the batch may
    /// have been written.
    pub async fn produce(
        &self,
        topic_id: TopicId,
        index: PartitionIndex,
        batch: Bytes,
    ) -> Result<PartitionProduceResponse, String> {
        let request = ProduceRequest {
            transactional_id: None,
            acks: ACKS_ALL,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: vec![TopicProduceData {
                topic_id: topic_id.0,
                partition_data: vec![PartitionProduceData {
                    index,
                    records: Some(batch),
                }],
                ..TopicProduceData::default()
            }],
        };
        let deadline = self
            .clock
            .instant(self.clock.now().monotonic + REQUEST_TIMEOUT);
        let response = self.connection.call(VERSION, &request, deadline).await;
        let mut topics = response.map_err(|error| error.to_string())?.responses;
        let result = topics.pop().and_then(|mut it| it.partition_responses.pop());
        result.ok_or_else(|| "the leader's response is empty".to_owned())
    }
}
