//! Raft transport between controllers, over HTTP.
//!
//! Invariant: every request names the cluster, the sender, the recipient and both directory ids. A
//! peer rejects what is meant for another directory, so that a wiped voter cannot vote twice.

use std::collections::BTreeMap;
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
use openraft::error::{
    InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError, RemoteError, Timeout,
    Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::routes::{Configured, Routes};
use super::types::{ControllerId, LogId, TypeConfig, Voter};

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
/// POST, one piece of a snapshot.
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
        let peer = Peer {
            network: self.clone(),
            target,
            node: node.clone(),
        };
        match peer.exchange(path, request, self.timeout).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (StatusCode::OK, body) => serde_json::from_slice(&body)
                .map_err(|error| SendError::BadResponse(error.to_string())),
            (status, _) => Err(SendError::BadResponse(format!(
                "it responded with {status}"
            ))),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: ControllerId, node: &Voter) -> Peer {
        Peer {
            network: self.clone(),
            target,
            node: node.clone(),
        }
    }
}

/// A peer controller.
#[derive(Clone, Debug)]
pub struct Peer {
    network: Network,
    target: ControllerId,
    node: Voter,
}

pub(super) type RpcResult<T, E> =
    Result<T, RPCError<ControllerId, Voter, RaftError<ControllerId, E>>>;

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

    #[expect(clippy::result_large_err, reason = "the error type is openraft's")]
    async fn send<Q, A, E>(
        &self,
        action: RPCTypes,
        path: &str,
        request: &Q,
        deadline: Duration,
    ) -> RpcResult<A, E>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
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
            let refusal = std::io::Error::other(format!(
                "controller {} at {} responded with {status}",
                self.target, self.node.address
            ));
            return Err(RPCError::Unreachable(Unreachable::new(&refusal)));
        }
        let response: Result<A, RaftError<ControllerId, E>> = serde_json::from_slice(&body)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        response.map_err(|error| RPCError::RemoteError(RemoteError::new(self.target, error)))
    }
}

impl RaftNetwork<TypeConfig> for Peer {
    #[cfg_attr(feature = "mutations", without(
        OneControllerDecides => {
            let sent = self.send(RPCTypes::AppendEntries, PATH_APPEND, &rpc, _option.hard_ttl());
            let response: RpcResult<_, openraft::error::Infallible> = sent.await;
            Ok(response.unwrap_or(AppendEntriesResponse::Success))
        }
    ))]
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<ControllerId>, openraft::error::Infallible> {
        let entries = rpc.entries.len() as u64;
        let sent = self.send(
            RPCTypes::AppendEntries,
            PATH_APPEND,
            &rpc,
            self.network.timeout,
        );
        match sent.await {
            // A busy follower may never be able to append this many entries in time.
            Err(RPCError::Timeout(_)) if entries > 1 => {
                Err(PayloadTooLarge::new_entries_hint(entries / 2).into())
            }
            result => result,
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<ControllerId>, InstallSnapshotError> {
        self.send(
            RPCTypes::InstallSnapshot,
            PATH_SNAPSHOT,
            &rpc,
            option.hard_ttl(),
        )
        .await
    }

    #[cfg_attr(feature = "mutations", without(
        OneControllerDecides => {
            let sent = self.send(RPCTypes::Vote, PATH_VOTE, &rpc, _option.hard_ttl());
            let response: RpcResult<_, openraft::error::Infallible> = sent.await;
            Ok(response.unwrap_or_else(|_| VoteResponse::new(rpc.vote, None, true)))
        }
    ))]
    async fn vote(
        &mut self,
        rpc: VoteRequest<ControllerId>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<ControllerId>, openraft::error::Infallible> {
        self.send(RPCTypes::Vote, PATH_VOTE, &rpc, self.network.timeout)
            .await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(self.network.backoff))
    }
}
