//! Calls the share coordinators, on this broker or on others.
//!
//! A call is retried until `share.coordinator.write.timeout.ms` has passed. If it then fails with
//! COORDINATOR_NOT_AVAILABLE, its change may or may not have been made.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use kuorum_coordinator::share::state::{
    Initialize, ShareKey, StateRequest, StateResponse, StateUpdate, StateVersion, StoredState,
    Summary,
};
use kuorum_metadata::command::{Command, CommandReply, CreateTopics, NewTopic};
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::image::configs::SHARE_GROUP_STATE;
use kuorum_protocol::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use kuorum_protocol::messages::read_share_group_state::ReadShareGroupStateRequest;
use kuorum_protocol::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use kuorum_protocol::messages::write_share_group_state::WriteShareGroupStateRequest;
use kuorum_protocol::{BrokerId, ErrorCode, LeaderEpoch, Offset};
use kuorum_transport::coop::yield_now;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tracing::{debug, warn};
use uuid::Uuid;

use super::state_messages::{Outcome, StateMessage};
use super::states::{ShareStates, check};
use crate::cluster::peers::Peers;
use crate::cluster::{ClusterServices, ControllerClient};
use crate::coordinators::Coordinators;

const MIN_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(100);
/// The time between two attempts to create the topic.
const CREATE_BACKOFF: Duration = Duration::from_secs(1);
/// The most partitions in one request. That many of the largest states still fit in a frame.
const MAX_BATCH: usize = 16;

/// What the calls in one request have in common: coordinator, group and API.
type Destination = (BrokerId, Arc<str>, Discriminant<StateRequest>);
type Call = ((ShareKey, StateRequest), oneshot::Sender<Outcome>);

/// Reads and changes the stored state of any share-partition.
#[derive(Debug)]
pub struct StateClient {
    /// The share coordinator on this broker.
    pub shards: Arc<Coordinators<ShareStates>>,
    peers: Peers,
    controllers: ControllerClient,
    /// Lets one call at a time try to create the topic.
    creating: Semaphore,
    unsent: Mutex<HashMap<Destination, Vec<Call>>>,
}

impl StateClient {
    pub(crate) fn new(shards: Coordinators<ShareStates>, cluster: &ClusterServices) -> Self {
        Self {
            shards: Arc::new(shards),
            peers: cluster.peers.with_own_connections(),
            controllers: cluster.controllers.clone(),
            creating: Semaphore::new(1),
            unsent: Mutex::default(),
        }
    }

    /// See [`StateRequest::Load`]. Fails with INVALID_REQUEST if the state is not initialized.
    pub async fn load(&self, key: &ShareKey, epoch: LeaderEpoch) -> Result<StoredState, ErrorCode> {
        match self
            .call::<ReadShareGroupStateRequest>(key, StateRequest::Load(epoch))
            .await?
        {
            StateResponse::Loaded(state) => Ok(state),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    pub async fn write(&self, key: &ShareKey, update: StateUpdate) -> Result<(), ErrorCode> {
        let written = self.call::<WriteShareGroupStateRequest>(key, StateRequest::Write(update));
        written.await.map(drop)
    }

    /// Creates or resets a state. A start without a data epoch refers to the partition's log as it
    /// is now.
    pub async fn initialize(
        &self,
        key: &ShareKey,
        mut request: Initialize,
    ) -> Result<(), ErrorCode> {
        if request.data_epoch == LeaderEpoch::UNKNOWN && request.start_offset != Offset::UNKNOWN {
            request.data_epoch = self.leader_epoch(key);
        }
        let request = StateRequest::Initialize(request);
        let written = self.call::<InitializeShareGroupStateRequest>(key, request);
        written.await.map(drop)
    }

    /// See [`StateRequest::Copy`].
    pub async fn copy(
        &self,
        key: &ShareKey,
        start_offset: Offset,
        over: StateVersion,
    ) -> Result<(), ErrorCode> {
        let request = StateRequest::Copy(self.position(key, start_offset), over);
        let written = self.call::<InitializeShareGroupStateRequest>(key, request);
        written.await.map(drop)
    }

    /// See [`StateRequest::Reset`].
    pub async fn reset(
        &self,
        key: &ShareKey,
        start_offset: Offset,
        over: StateVersion,
    ) -> Result<(), ErrorCode> {
        let request = StateRequest::Reset(self.position(key, start_offset), over);
        let written = self.call::<InitializeShareGroupStateRequest>(key, request);
        written.await.map(drop)
    }

    /// See [`StateRequest::DeleteVersion`].
    pub async fn delete(&self, key: &ShareKey, version: StateVersion) -> Result<(), ErrorCode> {
        let request = StateRequest::DeleteVersion(version);
        let written = self.call::<InitializeShareGroupStateRequest>(key, request);
        written.await.map(drop)
    }

    /// Raises the version of a state, if it exists, so that requests in flight cannot change it.
    pub async fn fence(&self, key: &ShareKey) -> Result<(), ErrorCode> {
        let stored = self.summary(key).await?;
        if stored.version == StateVersion::ABSENT {
            return Ok(());
        }
        match self.load(key, stored.leader_epoch).await {
            // The state was just deleted, or loaded by a newer leader, so it needs no fencing.
            Ok(_) | Err(ErrorCode::InvalidRequest | ErrorCode::FencedLeaderEpoch) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns a summary, whose start is unknown if there is no state.
    pub async fn summary(&self, key: &ShareKey) -> Result<Summary, ErrorCode> {
        match self
            .call::<ReadShareGroupStateSummaryRequest>(key, StateRequest::Summary)
            .await?
        {
            StateResponse::Summary(summary) => Ok(summary),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    fn position(&self, key: &ShareKey, start_offset: Offset) -> Initialize {
        Initialize {
            state_epoch: -1,
            start_offset,
            data_epoch: match start_offset {
                Offset::UNKNOWN => LeaderEpoch::UNKNOWN,
                _ => self.leader_epoch(key),
            },
            if_absent: false,
        }
    }

    fn leader_epoch(&self, key: &ShareKey) -> LeaderEpoch {
        let image = self.shards.metadata.image();
        let partition = image.partition(key.topic_id, key.partition);
        partition.map_or(LeaderEpoch::UNKNOWN, |it| it.leader_epoch)
    }

    fn timeout(&self) -> Duration {
        self.shards.what().config.write_timeout
    }

    async fn call<Q: StateMessage>(&self, key: &ShareKey, request: StateRequest) -> Outcome {
        let attempts = Box::pin(self.retry::<Q>(key, request));
        let outcome = tokio::time::timeout(self.timeout(), attempts).await;
        outcome.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    async fn retry<Q: StateMessage>(&self, key: &ShareKey, request: StateRequest) -> Outcome {
        let (metadata, id, mut backoff) = (&self.shards.metadata, key.to_string(), MIN_BACKOFF);
        let unavailable = || Err(ErrorCode::CoordinatorNotAvailable);
        loop {
            check(&metadata.image(), key, &request)?;
            if !has_topic(&metadata.image()) {
                Box::pin(self.create_topic()).await;
            }
            let coordinator = coordinator_of(&metadata.image(), &id);
            let has_moved = |image: &MetadataImage| coordinator_of(image, &id) != coordinator;
            let outcome = match coordinator {
                None => unavailable(),
                Some(to) if to == self.shards.me => self.shards.handle(key, request.clone()).await,
                Some(to) => tokio::select! {
                    outcome = self.send::<Q>(to, key, request.clone()) => outcome,
                    _ = metadata.wait_until(has_moved, self.timeout()) => unavailable(),
                },
            };
            match outcome {
                // The last two mean that one broker's metadata is behind the other's.
                Err(
                    ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnsupportedVersion,
                ) => {}
                outcome => return outcome,
            }
            backoff = match metadata.wait_until(has_moved, backoff).await {
                true => MIN_BACKOFF,
                false => MAX_BACKOFF.min(backoff * 2),
            };
        }
    }

    /// Queues the call, lets concurrent ones do the same, and then sends what is still queued. If
    /// the sending call is cancelled, the others in its request retry.
    async fn send<Q: StateMessage>(
        &self,
        to: BrokerId,
        key: &ShareKey,
        request: StateRequest,
    ) -> Outcome {
        let destination = (to, Arc::clone(&key.group), discriminant(&request));
        let (token, outcome) = oneshot::channel();
        let call = ((key.clone(), request), token);
        self.unsent
            .lock()
            .entry(destination.clone())
            .or_default()
            .push(call);
        yield_now().await;
        let (requests, tokens): (Vec<_>, Vec<_>) = self.take_batch(destination).into_iter().unzip();
        if !requests.is_empty() {
            let message = Q::pack(&requests);
            let response = self
                .peers
                .ask(to, Q::VERSION, &message, self.timeout())
                .await;
            let outcomes = response.map(Q::unpack_response).unwrap_or_else(|cause| {
                debug!(broker = to.0, %cause, "a request to a share coordinator failed");
                Vec::new()
            });
            for (token, outcome) in tokens.into_iter().zip(outcomes) {
                // Ignore a send error: the caller has stopped waiting.
                let _ = token.send(outcome);
            }
        }
        outcome
            .await
            .unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    fn take_batch(&self, destination: Destination) -> Vec<Call> {
        let mut unsent = self.unsent.lock();
        let mut calls = unsent.remove(&destination).unwrap_or_default();
        calls.retain(|(_, token)| !token.is_closed());
        if calls.len() > MAX_BATCH {
            unsent.insert(destination, calls.split_off(MAX_BATCH));
        }
        calls
    }

    async fn create_topic(&self) {
        let _turn = self.creating.acquire().await;
        if has_topic(&self.shards.metadata.image()) {
            return;
        }
        let create = Command::CreateTopics(CreateTopics {
            topics: vec![NewTopic {
                name: SHARE_GROUP_STATE.to_owned(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: Vec::new(),
                configs: Vec::new(),
            }],
            validate_only: false,
        });
        let id = Uuid::from_u128(self.shards.clock.random_u128());
        let cause: String = match self
            .controllers
            .command(&create, id, None, self.timeout())
            .await
        {
            Ok(CommandReply::CreateTopics(results)) => results
                .into_iter()
                .filter_map(|it| it.outcome.message)
                .collect(),
            Ok(_) => "the reply does not match the command".to_owned(),
            Err(error) => error.to_string(),
        };
        let exists = self
            .shards
            .metadata
            .wait_until(has_topic, CREATE_BACKOFF)
            .await;
        if !exists && !cause.is_empty() {
            warn!(cause, "{SHARE_GROUP_STATE} cannot be created");
        }
    }
}

fn has_topic(image: &MetadataImage) -> bool {
    image.topic(SHARE_GROUP_STATE).is_some()
}

fn coordinator_of(image: &MetadataImage, id: &str) -> Option<BrokerId> {
    let index = Coordinators::<ShareStates>::partition_of(image, id)?;
    image.topic(SHARE_GROUP_STATE)?.partition(index)?.leader
}
