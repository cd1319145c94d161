//! Builds a fetcher's requests, and sends one to the leader.

use std::time::Duration;

use kuorum_partition::replica_set::Key;
use kuorum_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use kuorum_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kuorum_protocol::{LeaderEpoch, Offset};
use kuorum_replication::FollowerStep;
use kuorum_transport::{BrokerDialer, CallError, Connection};
use tokio::time::Instant;

use super::reachability::InFlight;
use super::{
    CONNECT_TIMEOUT, EPOCHS_VERSION, FETCH_VERSION, FULL_DIRECTORY, LeaderFetcher, LeaderResponse,
    RESPONSE_TIMEOUT, RequestedPartition, Shared, TARGET_RESPONSE_TIME,
};

impl LeaderFetcher {
    pub(super) fn fetch_request(
        &self,
        session_id: i32,
        asked: &[RequestedPartition],
    ) -> FetchRequest {
        let wait = self.limits.wait_max;
        let mut topics: Vec<FetchTopic> = Vec::new();
        for one in asked {
            let FollowerStep::Fetch {
                offset,
                last_fetched_epoch,
                current_leader_epoch,
                log_start,
                ..
            } = one.step
            else {
                continue;
            };
            let partition = FetchPartition {
                partition: one.hosted.index,
                current_leader_epoch: current_leader_epoch.0,
                fetch_offset: offset.0,
                last_fetched_epoch: last_fetched_epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                log_start_offset: log_start.0,
                partition_max_bytes: bounded(
                    self.limits.partition_max_bytes.min(self.fetch_size.bytes),
                ),
                replica_directory_id: match one.hosted.is_full() {
                    true => FULL_DIRECTORY.0,
                    false => one.hosted.directory.0,
                },
                high_watermark: one.high_watermark.unwrap_or(Offset::UNKNOWN).0,
                ..FetchPartition::default()
            };
            match topics.last_mut() {
                Some(topic) if topic.topic_id == one.hosted.topic_id.0 => {
                    topic.partitions.push(partition)
                }
                _ => topics.push(FetchTopic {
                    topic_id: one.hosted.topic_id.0,
                    partitions: vec![partition],
                    ..Default::default()
                }),
            }
        }
        FetchRequest {
            replica_state: ReplicaState {
                replica_id: self.membership.id.0,
                replica_epoch: self.broker_epoch.map_or(-1, |epoch| epoch.0),
            },
            max_wait_ms: bounded(usize::try_from(wait.as_millis()).unwrap_or(usize::MAX)),
            min_bytes: self.limits.min_bytes,
            max_bytes: bounded(self.fetch_size.bytes),
            session_id,
            topics,
            ..Default::default()
        }
    }

    pub(super) fn epochs_request(
        &self,
        asked: &[RequestedPartition],
    ) -> OffsetForLeaderEpochRequest {
        let mut topics: Vec<OffsetForLeaderTopic> = Vec::new();
        for one in asked {
            let FollowerStep::EpochEnd {
                epoch,
                current_leader_epoch,
                ..
            } = one.step
            else {
                continue;
            };
            let partition = OffsetForLeaderPartition {
                partition: one.hosted.index,
                current_leader_epoch: current_leader_epoch.0,
                leader_epoch: epoch.0,
            };
            match topics.last_mut() {
                Some(topic) if *topic.topic == *one.hosted.topic => {
                    topic.partitions.push(partition)
                }
                _ => topics.push(OffsetForLeaderTopic {
                    topic: one.hosted.topic.to_string(),
                    partitions: vec![partition],
                }),
            }
        }
        OffsetForLeaderEpochRequest {
            replica_id: self.membership.id.0,
            topics,
        }
    }
}

/// Groups `keys` by topic for a request's `forgotten_topics_data`, which tells the leader to stop
/// streaming these partitions.
pub(super) fn forgotten_topics(keys: &[Key]) -> Vec<ForgottenTopic> {
    let topics = keys.chunk_by(|one, next| one.0 == next.0);
    let topics = topics.map(|keys| ForgottenTopic {
        topic_id: keys[0].0.0,
        partitions: keys.iter().map(|(_, index)| *index).collect(),
        ..ForgottenTopic::default()
    });
    topics.collect()
}

pub(super) enum Request {
    /// A Fetch request, and how long the leader may hold it.
    Fetch(FetchRequest, Duration),
    Epochs(OffsetForLeaderEpochRequest),
}

/// Sends one request and awaits its response, connecting first if necessary. Returns the connection
/// if it can be reused.
pub(super) async fn ask(
    connection: Option<Connection>,
    dialer: &BrokerDialer,
    shared: &Shared,
    lane: usize,
    request: Request,
) -> (Option<Connection>, Result<LeaderResponse, CallError>) {
    let connection = match connection {
        Some(connection) => connection,
        None => {
            let deadline = Instant::now() + CONNECT_TIMEOUT;
            let address = shared.address.lock().clone();
            match dialer
                .dial(shared.leader, &address, &shared.client_id, deadline)
                .await
            {
                Ok(connection) => connection,
                Err(error) => return (None, Err(error)),
            }
        }
    };
    if let Request::Fetch(_, wait) = &request {
        let in_flight = InFlight::new(&connection, *wait + TARGET_RESPONSE_TIME);
        shared.reachability.lock().in_flight[lane] = Some(in_flight);
    }
    let answer = match request {
        Request::Fetch(request, wait) => connection
            .call_with_read_timeout(
                FETCH_VERSION,
                &request,
                Instant::now() + wait + RESPONSE_TIMEOUT,
                RESPONSE_TIMEOUT,
            )
            .await
            .map(LeaderResponse::Fetched),
        Request::Epochs(request) => connection
            .call(EPOCHS_VERSION, &request, Instant::now() + RESPONSE_TIMEOUT)
            .await
            .map(LeaderResponse::Epochs),
    };
    // Drop the connection after an error: a late response would delay the next request.
    let usable = answer.is_ok().then_some(connection);
    (usable, answer)
}

pub(super) fn bounded(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}
