//! Raft transport between controllers, over HTTP.
//!
//! Invariant: every request names the cluster, the sender, the recipient and both directory ids. A
//! peer rejects what is meant for another directory, so that a wiped voter cannot vote twice.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use kuorum_metadata::rpc::condition::DiskCondition;
use kuorum_metadata::rpc::{
    HEADER_CLUSTER_ID, HEADER_FROM, HEADER_TO, HEADER_VERSION, PATH_IDENTITY, VERSION,
};
use kuorum_protocol::{DirectoryId, QuorumId};
use kuorum_transport::Resolver;
use kuorum_transport::http::client::{self, Client, RequestBuilder, read_body};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::messages::{AppendResponse, RaftError};
use super::routes::{Configured, Routes};
use super::snapshot_transfer::Outgoing;
use super::types::{ControllerId, LogId, Snapshot, TypeConfig, Vote, Voter};

/// The sender's directory id, which older releases require.
pub const HEADER_FROM_DIRECTORY: &str = "kuorum-from-directory";
/// The header with the metadata directory id that the sender expects the receiving controller to
/// have.
pub const HEADER_TO_DIRECTORY: &str = "kuorum-to-directory";

/// POST, openraft's AppendEntries.
pub const PATH_APPEND: &str = "/raft/v1/append";
/// POST, openraft's RequestVote.
pub const PATH_VOTE: &str = "/raft/v1/vote";
/// POST [`PreVoteRequest`]: asks whether the receiving controller would vote for the sender.
pub const PATH_PRE_VOTE: &str = "/raft/v1/pre-vote";
/// POST, the leader's vote → whether its lease is renewed. Older releases lack this path.
pub const PATH_LEASE: &str = "/raft/v1/lease";
/// A POST to this path, with `()` as its body, returns whether the recipient's disk syncs slowly.
/// Older releases lack this path.
pub const PATH_DISK: &str = "/raft/v1/disk";
/// POST, `()` → the recipient's `NodeReport`. Older releases lack this path.
pub const PATH_LINK: &str = "/raft/v1/link";
/// A POST to this path, with a log index as its body, returns the recipient's
/// [`History`](super::History) before that index. Older releases lack this path.
pub const PATH_HISTORY: &str = "/raft/v1/history";
/// POST, one chunk of a snapshot.
pub const PATH_SNAPSHOT: &str = "/raft/v1/snapshot";

/// Timeout for an identity request.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(1);

/// What a controller reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerInfo {
    pub cluster_id: String,
    pub controller_id: ControllerId,
    pub directory_id: DirectoryId,
    /// Whether the controller has never voted and its log is empty.
    pub pristine: bool,
    /// The last entry of the controller's log. Older releases do not report this.
    #[serde(default)]
    pub last_log_id: Option<LogId>,
    /// The controllers that have recently lost entries which they had acknowledged to this one.
    #[serde(default)]
    pub reverted: Vec<ControllerId>,
    /// The files in the metadata directory that the last check found damaged.
    #[serde(default)]
    pub damaged_files: Vec<String>,
    /// Whether the controller's settings would let it found a quorum alone on an empty directory.
    #[serde(default)]
    pub founds_alone: bool,
    /// When the controller started, in Unix milliseconds. Older releases do not report this.
    #[serde(default)]
    pub started_at_ms: Option<i64>,
    /// The highest level of each feature that the controller supports. Older releases report none.
    #[serde(default)]
    pub features: BTreeMap<String, i16>,
    /// The cluster-wide settings in the controller's config file. Older releases do not report them.
    #[serde(default)]
    pub file: Option<BTreeMap<String, String>>,
    /// The disk of the metadata directory. Older releases do not report this.
    #[serde(default)]
    pub disk: Option<Box<DiskCondition>>,
    /// The offset after the last metadata log entry that the controller has applied. Older releases
    /// do not report this.
    #[serde(default)]
    pub applied_end: Option<i64>,
    /// The id of the quorum whose log entries the controller has applied.
    #[serde(default)]
    pub quorum_id: Option<QuorumId>,
    /// The metadata directory ids of the quorum members that the controller knows of. Older
    /// releases report none.
    #[serde(default)]
    pub members: Vec<DirectoryId>,
    /// The controller's `broker.rack`. Older releases do not report this.
    #[serde(default)]
    pub rack: Option<String>,
}

/// Asks a member whether it would vote for the sender now. The request changes no state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteRequest {
    /// The last entry of the sender's log.
    pub last_log_id: Option<LogId>,
}

/// The answer to a [`PreVoteRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteResponse {
    pub granted: bool,
}

/// A controller's cluster, node and directory ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: String,
    pub controller_id: ControllerId,
    pub directory_id: DirectoryId,
}

/// A controller's name in the headers.
pub fn controller_name(id: ControllerId) -> String {
    format!("controller-{id}")
}

/// Why a request to another controller failed.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// No response arrived before the deadline.
    #[error("the request timed out")]
    TimedOut,
    /// The peer could not be reached.
    #[error(transparent)]
    Unreachable(client::Error),
    /// The response was incomplete or malformed.
    #[error("{0}")]
    BadResponse(String),
}

/// Sends a request and reads the whole response, whatever its status, within `timeout`.
async fn exchange(
    request: RequestBuilder,
    timeout: Duration,
) -> Result<(StatusCode, Bytes), SendError> {
    let deadline = Instant::now() + timeout;
    let response = match timeout_at(deadline, request.send()).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if !error.is_timeout() => return Err(SendError::Unreachable(error)),
        Ok(Err(_)) | Err(_) => return Err(SendError::TimedOut),
    };
    let status = response.status();
    match timeout_at(deadline, read_body(response.into_body(), usize::MAX)).await {
        Ok(Ok(body)) => Ok((status, body)),
        Ok(Err(error)) => Err(SendError::BadResponse(error.to_string())),
        Err(_) => Err(SendError::BadResponse(
            "reading the response timed out".to_owned(),
        )),
    }
}

/// Makes the connections to the other controllers.
#[derive(Clone, Debug)]
pub struct Network {
    client: Client,
    identity: Identity,
    backoff: Duration,
    timeout: Duration,
    routes: Arc<Routes>,
}

impl Network {
    /// Creates the transport. `backoff` is the delay before retrying an unreachable controller,
    /// and `timeout` is that of all requests but snapshots.
    pub fn new(
        client: Client,
        identity: Identity,
        backoff: Duration,
        timeout: Duration,
        configured: Vec<Configured>,
    ) -> Self {
        Self {
            client,
            identity,
            backoff,
            timeout,
            routes: Arc::new(Routes::new(configured)),
        }
    }

    pub(super) fn resolver(&self) -> &Resolver {
        self.client.resolver()
    }

    pub(super) fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Fetches the identity of the controller at an address.
    ///
    /// # Errors
    /// If there is no valid response.
    pub async fn fetch_info(&self, address: &str) -> Result<ControllerInfo, SendError> {
        let (status, body) =
            exchange(self.client.get(address, PATH_IDENTITY), IDENTITY_TIMEOUT).await?;
        if status != StatusCode::OK {
            return Err(SendError::BadResponse(format!(
                "it responded with {status}"
            )));
        }
        serde_json::from_slice(&body).map_err(|error| SendError::BadResponse(error.to_string()))
    }

    /// Sends a pre-vote request, and returns whether it is granted.
    pub(super) async fn pre_vote(
        &self,
        target: ControllerId,
        node: &Voter,
        request: &PreVoteRequest,
    ) -> Result<bool, SendError> {
        // An older controller without pre-vote support counts as granting it, since such
        // controllers do not ask for pre-votes before their own elections either.
        let response = self.call(target, node, PATH_PRE_VOTE, request).await?;
        Ok(response.is_none_or(|response: PreVoteResponse| response.granted))
    }

    /// Sends a request that is not openraft's. Returns `None` if the peer's release lacks `path`.
    pub(super) async fn call<A: DeserializeOwned>(
        &self,
        target: ControllerId,
        node: &Voter,
        path: &str,
        request: &(impl Serialize + Sync),
    ) -> Result<Option<A>, SendError> {
        let peer = self.peer(target, node);
        match peer.exchange(path, request, self.timeout).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (StatusCode::OK, body) => serde_json::from_slice(&body)
                .map_err(|error| SendError::BadResponse(error.to_string())),
            (status, _) => Err(SendError::BadResponse(format!(
                "it responded with {status}"
            ))),
        }
    }

    pub(super) fn peer(&self, target: ControllerId, node: &Voter) -> Peer {
        Peer {
            network: self.clone(),
            target,
            node: node.clone(),
            max_entries: usize::MAX,
            snapshot: Outgoing::default(),
        }
    }
}

/// A peer controller.
#[derive(Debug)]
pub(super) struct Peer {
    network: Network,
    target: ControllerId,
    node: Voter,
    /// The most entries for the next request. A timeout halves it, and a success raises it again.
    max_entries: usize,
    snapshot: Outgoing,
}

pub(super) type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

impl Peer {
    async fn exchange(
        &self,
        path: &str,
        body: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<(StatusCode, Bytes), SendError> {
        let routes = self.network.routes();
        let address = routes.choose(self.target, &self.node.address, Instant::now());
        let (status, body) = exchange(self.request(&address, path, body), timeout).await?;
        // An older release checks the recipient before it finds that it lacks a path.
        if status.is_success() || status == StatusCode::NOT_FOUND {
            routes.answered(self.target, address);
        }
        Ok((status, body))
    }

    fn request(&self, address: &str, path: &str, body: &impl Serialize) -> RequestBuilder {
        let identity = &self.network.identity;
        self.network
            .client
            .post(address, path)
            .header(HEADER_CLUSTER_ID, &identity.cluster_id)
            .header(HEADER_FROM, controller_name(identity.controller_id))
            .header(HEADER_TO, controller_name(self.target))
            .header(HEADER_VERSION, VERSION)
            .header(HEADER_FROM_DIRECTORY, identity.directory_id.to_string())
            .header(HEADER_TO_DIRECTORY, self.node.directory_id.to_string())
            .json(body)
    }

    /// Returns the timeout of a vote or an append. openraft suggests the heartbeat interval or the
    /// minimum election timeout, which a peer with a slow disk cannot meet.
    #[cfg_attr(feature = "mutations", without(RaftRequestsTimeOutEarly => _option.hard_ttl()))]
    fn timeout(&self, _option: &RPCOption) -> Duration {
        self.network.timeout
    }

    async fn send<A: DeserializeOwned>(
        &self,
        action: RPCTypes,
        path: &str,
        request: &(impl Serialize + Sync),
        deadline: Duration,
    ) -> RpcResult<Result<A, RaftError>> {
        let identity = &self.network.identity;
        let failed = |error: SendError| match error {
            SendError::TimedOut => RPCError::Timeout(Timeout {
                action,
                id: identity.controller_id,
                target: self.target,
                timeout: deadline,
            }),
            SendError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(&error)),
            SendError::BadResponse(_) => RPCError::Network(NetworkError::new(&error)),
        };
        let response = self.exchange(path, request, deadline).await;
        let (status, body) = response.map_err(failed)?;
        if !status.is_success() {
            return Err(self.refusal(status));
        }
        serde_json::from_slice(&body).map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    /// Returns an error after which openraft backs off before it retries.
    fn refusal(&self, response: impl Debug) -> RPCError<TypeConfig> {
        let (id, address) = (self.target, &self.node.address);
        let message = format!("controller {id} at {address} responded with {response:?}");
        RPCError::Unreachable(Unreachable::from_string(message))
    }

    #[cfg_attr(feature = "mutations", without(
        OneControllerDecides => {
            let sent = self.send(RPCTypes::AppendEntries, PATH_APPEND, rpc, option.hard_ttl());
            Ok(sent.await.ok().and_then(Result::ok).unwrap_or(AppendResponse::Success))
        }
    ))]
    async fn append(
        &self,
        rpc: &AppendEntriesRequest<TypeConfig>,
        option: &RPCOption,
    ) -> RpcResult<AppendResponse> {
        let timeout = self.timeout(option);
        let sent = self.send(RPCTypes::AppendEntries, PATH_APPEND, rpc, timeout);
        sent.await?.map_err(|error| self.refusal(error))
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: &Snapshot,
        timeout: Duration,
    ) -> RpcResult<SnapshotResponse<TypeConfig>> {
        loop {
            let chunk = self.snapshot.next_chunk(vote, snapshot);
            let sent = self.send(RPCTypes::InstallSnapshot, PATH_SNAPSHOT, &chunk, timeout);
            let response: SnapshotResponse<TypeConfig> = match sent.await? {
                Ok(response) => response,
                Err(error) => {
                    self.snapshot = Outgoing::default();
                    return Err(self.refusal(error));
                }
            };
            if chunk.done || response.vote > vote {
                return Ok(response);
            }
            self.snapshot.acknowledge(&chunk);
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        rpc.entries.truncate(self.max_entries);
        let response = self.append(&rpc, &option).await;
        self.max_entries = match (&response, rpc.entries.len()) {
            // A busy follower may never be able to append this many entries in time.
            (Err(RPCError::Timeout(_)), sent @ 2..) => sent / 2,
            (Ok(_), 1..) => self
                .max_entries
                .saturating_add(self.max_entries.div_ceil(4)),
            _ => self.max_entries,
        };
        Ok(match (response?, rpc.prev_log_id) {
            (AppendResponse::Success, previous) => {
                Ok(rpc.entries.last().map(|entry| entry.log_id).or(previous))
            }
            (AppendResponse::Conflict, Some(log_id)) => {
                Err(AppendError::Conflict { log_id, hint: None })
            }
            (AppendResponse::Conflict, None) => return Err(self.refusal(AppendResponse::Conflict)),
            (AppendResponse::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, &snapshot, option.hard_ttl()) => Ok(sent?),
        }
    }

    #[cfg_attr(feature = "mutations", without(
        OneControllerDecides => {
            let sent = self.send(RPCTypes::Vote, PATH_VOTE, &rpc, option.hard_ttl());
            let response = sent.await.ok().and_then(Result::ok);
            Ok(response.unwrap_or_else(|| VoteResponse::new(rpc.vote, None, true)))
        }
    ))]
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let sent = self.send(RPCTypes::Vote, PATH_VOTE, &rpc, self.timeout(&option));
        sent.await?.map_err(|error| self.refusal(error))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(self.network.backoff)))
    }
}
