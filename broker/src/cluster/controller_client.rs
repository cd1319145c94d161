//! The broker's RPC client for the controllers.
//!
//! Each call finds the active controller and retries until its deadline. The caller interprets the
//! response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::{Method, Response, StatusCode, header};
use kuorum_metadata::command::{Command, CommandReply, MeteredCommand, MeteredReply};
use kuorum_metadata::record::Actor;
use kuorum_metadata::rpc::archive::{
    AlterArchivesReply, AlterArchivesRequest, PATH_ALTER_ARCHIVES,
};
use kuorum_metadata::rpc::mirror::{AlterMirrorsReply, AlterMirrorsRequest, PATH_ALTER_MIRRORS};
use kuorum_metadata::rpc::presence::{ControllerRole, PATH_PRESENCE, PATH_TIME, PresenceRequest};
use kuorum_metadata::rpc::security::SecurityReport;
use kuorum_metadata::rpc::{
    self, AllocateProducerIdsReply, AllocateProducerIdsRequest, AlterPartitionReply,
    AlterPartitionRequest, AssignDirectoriesRequest, ControllerName, HeartbeatReply,
    HeartbeatRequest, QuorumReply, RegisterReply, RegisterRequest, Reply, ReportEventsRequest,
    RpcError, SessionRequest, VoterChange, VoterSet,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, QuorumId, Timestamp};
use kuorum_transport::http::client::{self, Body, Client, read_body};
use kuorum_transport::{Resolver, tls};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

pub use kuorum_metadata::rpc::ControllerPeer;

use super::known_controllers::{Candidate, KnownControllers};

/// Timeout for connecting to another node.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for one attempt, after which the next controller is tried.
const ATTEMPT: Duration = Duration::from_secs(2);
/// Initial retry backoff while no active controller is known. Doubles up to `PAUSE_MOST`.
const PAUSE_LEAST: Duration = Duration::from_millis(10);
const PAUSE_MOST: Duration = Duration::from_millis(250);
/// The maximum size of the response in which a bootstrap controller reports its id.
const IDENTITY_BYTES: usize = 64 * 1024;

/// Creates a broker's HTTP client for other nodes, with its own connections.
pub fn http_client(tls: Option<tls::Connector>) -> Client {
    Client::new(CONNECT_TIMEOUT, tls)
}

/// Creates an HTTP client for a listener of this process.
pub(crate) fn own_http_client(address: &str) -> Client {
    Client::for_own_listener(CONNECT_TIMEOUT, address)
}

/// Why a controller request failed.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    /// The active controller rejected the request.
    #[error(transparent)]
    Refused(#[from] RpcError),
    /// No active controller responded before the deadline. The request may still have been applied.
    #[error("no active controller answered in time: {0}")]
    Unreachable(String),
}

impl ControllerError {
    /// Whether the active controller answered with this code.
    pub fn is(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Refused(error) if error.code == i16::from(code))
    }
}

impl From<&ControllerError> for ErrorCode {
    fn from(error: &ControllerError) -> Self {
        match error {
            ControllerError::Refused(refusal) => ErrorCode::from(refusal.code),
            ControllerError::Unreachable(_) => ErrorCode::RequestTimedOut,
        }
    }
}

/// A broker's client for the controller quorum. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ControllerClient {
    http: Client,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    cluster_id: String,
    /// The id of the controller quorum that this broker's logs belong to, once it is known.
    /// Requests carry it in the [`rpc::HEADER_QUORUM_ID`] header.
    quorum_id: Mutex<Option<QuorumId>>,
    from: String,
    known: Mutex<KnownControllers>,
    /// The controller that last answered as the active one, until a request to it fails.
    active: watch::Sender<Option<u64>>,
    /// A standby controller that has reported current metadata.
    standby: Mutex<Option<ControllerPeer>>,
    /// The index in `known` of the controller address to try first in the next search for the
    /// active controller.
    search_from: AtomicUsize,
    /// Controllers whose last response reported a cluster id mismatch, by address, with their ids
    /// and error messages.
    strangers: watch::Sender<BTreeMap<String, (u64, String)>>,
}

/// A majority of the known controllers belong to a different cluster than this broker's log
/// directories, so the broker can never register.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "log.dirs is of cluster {cluster_id}, but {controllers} say: {answer}. Point log.dirs or controller.quorum.voters \
     elsewhere; nothing in the directories was changed"
)]
pub struct ForeignCluster {
    /// The cluster id that the directories were formatted with.
    pub cluster_id: String,
    /// The controllers that reported a different cluster id, formatted as `controller-1 at
    /// 127.0.0.1:9122, …`.
    pub controllers: String,
    /// The error message from one of those controllers.
    pub answer: String,
}

impl ControllerClient {
    /// Creates a client that identifies itself as broker `me` of `cluster_id`. `controllers` must
    /// not be empty.
    pub fn new(
        http: Client,
        cluster_id: String,
        me: BrokerId,
        controllers: Vec<Candidate>,
    ) -> Self {
        let shared = Shared {
            cluster_id,
            quorum_id: Mutex::new(None),
            from: format!("broker-{me}"),
            known: Mutex::new(KnownControllers::new(controllers)),
            active: watch::Sender::new(None),
            standby: Mutex::new(None),
            search_from: AtomicUsize::new(0),
            strangers: watch::Sender::default(),
        };
        Self {
            http,
            shared: Arc::new(shared),
        }
    }

    /// A clone that sends its requests through another HTTP client.
    #[must_use]
    pub fn with_http(&self, http: Client) -> Self {
        Self {
            http,
            shared: Arc::clone(&self.shared),
        }
    }

    /// Sets the id of the controller quorum that this broker's logs belong to. Later requests carry
    /// it in [`rpc::HEADER_QUORUM_ID`], and controllers of any other quorum reject them.
    pub fn set_quorum_id(&self, id: Option<QuorumId>) {
        *self.shared.quorum_id.lock() = id;
    }

    /// Returns the resolver of this client's connections.
    pub fn resolver(&self) -> &Resolver {
        self.http.resolver()
    }

    /// Returns a watch on the id of the controller believed to be active.
    pub fn active(&self) -> watch::Receiver<Option<u64>> {
        self.shared.active.subscribe()
    }

    /// Waits until a majority of the controllers report a different cluster id. A single mismatch
    /// may just be a wrong address.
    pub async fn foreign(&self) -> ForeignCluster {
        let mut strangers = self.shared.strangers.subscribe();
        loop {
            if let Some(foreign) = self.most_are(&strangers.borrow_and_update()) {
                return foreign;
            }
            // This cannot fail, because the sender lives as long as this client.
            if strangers.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Updates the known controller addresses from `voters`, the voting members of the controller
    /// quorum. Does nothing if a newer list is already known, or if `voters` is from a different
    /// quorum than the one that this broker's logs belong to.
    pub fn learn(&self, voters: &VoterSet) {
        let own = *self.shared.quorum_id.lock();
        if own.is_none() || own == voters.quorum_id {
            self.shared.known.lock().learn(voters);
        }
    }

    /// Marks the voters learnt so far as read from disk, so that a controller's list replaces them.
    pub fn mark_voters_unconfirmed(&self) {
        self.shared.known.lock().mark_unconfirmed();
    }

    /// Returns the newest set of voters that this broker has learnt.
    pub fn voters(&self) -> Option<VoterSet> {
        self.shared.known.lock().recorded().cloned()
    }

    /// Asks the controller at `address` how it is secured. The caller sets the deadline.
    pub(crate) async fn security_report(&self, address: &str) -> Option<SecurityReport> {
        let sent = self
            .http
            .get(address, rpc::internal::PATH_SECURITY)
            .send()
            .await;
        let response = sent.ok().filter(|it| it.status().is_success())?;
        let body = read_body(response.into_body(), IDENTITY_BYTES).await;
        serde_json::from_slice(&body.ok()?).ok()
    }

    /// Picks the controller on which to open a long-lived stream, such as the metadata feed. `turn`
    /// counts the attempts. Even-numbered attempts use the active controller if it is known. The
    /// other attempts go through all known controller addresses in rotation.
    pub async fn pick(&self, turn: usize) -> Result<ControllerPeer, ControllerError> {
        let active = *self.shared.active.borrow();
        let turn = match active.and_then(|id| self.position(id)) {
            Some(position) if turn.is_multiple_of(2) => position,
            Some(_) => turn / 2,
            None => turn,
        };
        self.identify(turn, ATTEMPT)
            .await
            .map_err(ControllerError::Unreachable)
    }

    /// Like [`Self::pick`], but prefers a standby with current metadata if no active controller
    /// answers. A broker that is cut off from the active one thus learns that it was fenced.
    pub async fn pick_feed(&self, turn: usize) -> Result<ControllerPeer, ControllerError> {
        let is_lost = self.shared.active.borrow().is_none();
        let standby = self.shared.standby.lock().take_if(|_| is_lost);
        match standby {
            Some(standby) => Ok(standby),
            None => self.pick(turn).await,
        }
    }

    /// Returns the id and address of the controller to try in attempt number `turn`. If the id is
    /// unknown, as for a bootstrap server, it is requested from the controller.
    async fn identify(&self, turn: usize, wait: Duration) -> Result<ControllerPeer, String> {
        let Candidate { id, address } = self.shared.known.lock().at(turn);
        if let Some(id) = id {
            return Ok(ControllerPeer { id, address });
        }
        let exchange = async {
            let sent = self.http.get(&address, rpc::PATH_IDENTITY).send().await;
            let body = sent.map_err(|cause| cause.to_string())?.into_body();
            let body = read_body(body, IDENTITY_BYTES).await;
            let body = body.map_err(|cause| cause.to_string())?;
            serde_json::from_slice::<ControllerName>(&body)
                .map_err(|_| "it is no controller.listener, or refuses this broker".to_owned())
        };
        let name = timeout(wait, exchange).await;
        match name.unwrap_or_else(|_| Err("no answer in time".to_owned())) {
            Ok(ControllerName { controller_id: id }) => Ok(ControllerPeer { id, address }),
            Err(cause) => Err(format!("the bootstrap server {address}: {cause}")),
        }
    }

    /// Forwards a client's command to the active controller. `request_id` must be unique, because
    /// controllers use it to detect retries.
    pub async fn command(
        &self,
        command: &Command,
        request_id: Uuid,
        actor: impl Into<Option<Actor>>,
        patience: Duration,
    ) -> Result<CommandReply, ControllerError> {
        let query = rpc::CommandQuery::new(request_id, actor.into()).to_query_string();
        let path = format!("{}?{query}", rpc::PATH_COMMAND);
        self.call(&path, command, patience).await
    }

    /// Like [`Self::command`], for a client that has a `controller_mutation_rate` quota, which the
    /// controller enforces.
    pub async fn metered_command(
        &self,
        command: &MeteredCommand,
        request_id: Uuid,
        actor: Actor,
        timeout: Duration,
    ) -> Result<MeteredReply, ControllerError> {
        let query = rpc::CommandQuery::new(request_id, Some(actor)).to_query_string();
        let path = format!("{}?{query}", rpc::PATH_METERED_COMMAND);
        self.call(&path, command, timeout).await
    }

    /// Registers this broker process.
    pub async fn register(
        &self,
        request: &RegisterRequest,
        patience: Duration,
    ) -> Result<RegisterReply, ControllerError> {
        self.call(rpc::PATH_REGISTER, request, patience).await
    }

    /// Sends a heartbeat with this broker's state and metadata offset.
    pub async fn heartbeat(
        &self,
        request: &HeartbeatRequest,
        patience: Duration,
    ) -> Result<HeartbeatReply, ControllerError> {
        self.call(rpc::PATH_HEARTBEAT, request, patience).await
    }

    /// Sends a sign of life to one controller and notes its role. Returns whether it responded.
    pub async fn presence(&self, controller: &ControllerPeer, request: &PresenceRequest) -> bool {
        let exchange = async {
            let sent = self.send(
                controller,
                Method::POST,
                PATH_PRESENCE,
                written(request).ok()?,
            );
            Some(answer(sent.await.ok()?).await)
        };
        let response = timeout(ATTEMPT, exchange).await.ok().flatten();
        self.shared.standby.lock().take_if(|it| it == controller);
        match response {
            Some(Ok(Reply::Ok(ControllerRole::Active))) => self.reached(controller),
            Some(Ok(Reply::Ok(ControllerRole::Standby))) => {
                *self.shared.standby.lock() = Some(controller.clone());
            }
            _ => {}
        }
        response.is_some()
    }

    /// Asks one controller for its wall time. Returns `fallback` if its release cannot tell.
    pub async fn time(
        &self,
        controller: &ControllerPeer,
        fallback: Timestamp,
    ) -> Option<Timestamp> {
        let exchange = async {
            let sent = self.send(controller, Method::POST, PATH_TIME, Vec::new());
            let response = sent.await.ok()?;
            let is_older = response.status() == StatusCode::NOT_FOUND;
            match answer(response).await {
                Ok(Reply::Ok(time)) => Some(time),
                _ => is_older.then_some(fallback),
            }
        };
        timeout(ATTEMPT, exchange).await.ok().flatten()
    }

    /// Tells the active controller that this broker is about to close its long-lived connection to
    /// it (the session stream) on purpose. Otherwise the controller would take the closing as a
    /// sign that the broker has crashed.
    pub async fn goodbye(
        &self,
        request: &SessionRequest,
        patience: Duration,
    ) -> Result<(), ControllerError> {
        self.call(rpc::PATH_GOODBYE, request, patience).await
    }

    /// Proposes ISR changes.
    pub async fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        patience: Duration,
    ) -> Result<AlterPartitionReply, ControllerError> {
        self.call(rpc::PATH_ALTER_PARTITION, request, patience)
            .await
    }

    /// Reports the source's epochs, stops and openings of mirrored partitions.
    pub async fn alter_mirrors(
        &self,
        request: &AlterMirrorsRequest,
        patience: Duration,
    ) -> Result<AlterMirrorsReply, ControllerError> {
        self.call(PATH_ALTER_MIRRORS, request, patience).await
    }

    /// Commits changes to the archived part of partitions.
    pub async fn alter_archives(
        &self,
        request: &AlterArchivesRequest,
        patience: Duration,
    ) -> Result<AlterArchivesReply, ControllerError> {
        self.call(PATH_ALTER_ARCHIVES, request, patience).await
    }

    /// Reports the log directories of replicas.
    pub async fn assign_directories(
        &self,
        request: &AssignDirectoriesRequest,
        patience: Duration,
    ) -> Result<(), ControllerError> {
        self.call(rpc::PATH_ASSIGN_DIRECTORIES, request, patience)
            .await
    }

    /// Reports events that occurred on this broker.
    pub async fn report_events(
        &self,
        request: &ReportEventsRequest,
        patience: Duration,
    ) -> Result<(), ControllerError> {
        self.call(rpc::PATH_REPORT_EVENTS, request, patience).await
    }

    /// Asks for a block of producer ids.
    pub async fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
        patience: Duration,
    ) -> Result<AllocateProducerIdsReply, ControllerError> {
        self.call(rpc::PATH_PRODUCER_IDS, request, patience).await
    }

    /// Returns the active controller's view of the quorum.
    pub async fn describe_quorum(
        &self,
        patience: Duration,
    ) -> Result<QuorumReply, ControllerError> {
        self.call(rpc::PATH_QUORUM, &(), patience).await
    }

    /// Asks the active controller to change the voters.
    pub async fn change_voters(
        &self,
        change: &VoterChange,
        patience: Duration,
    ) -> Result<(), ControllerError> {
        self.call(rpc::PATH_CHANGE_VOTERS, change, patience).await
    }

    /// Opens the session stream to one controller: a long-lived HTTP response whose closing tells
    /// the controller that this broker has gone. Returns the response body.
    pub async fn session(
        &self,
        controller: &ControllerPeer,
        request: &SessionRequest,
    ) -> Result<Body, ControllerError> {
        let request = written(request)?;
        let response = self
            .open(controller, Method::POST, rpc::PATH_SESSION, request)
            .await?;
        if is_stream(&response) {
            self.reached(controller);
            return Ok(response.into_body());
        }
        match answer::<()>(response).await? {
            Reply::Ok(()) => Err(ControllerError::Unreachable(
                "the session was not a stream".to_owned(),
            )),
            Reply::Err(refusal) => {
                self.greet(controller, Some(&refusal));
                self.heed(controller.id, &refusal);
                Err(refusal.into())
            }
        }
    }

    /// Opens one controller's metadata feed, starting at offset `from`.
    pub async fn feed(
        &self,
        controller: &ControllerPeer,
        from: i64,
    ) -> Result<Body, ControllerError> {
        let path = format!("{}?from={from}", rpc::PATH_FEED);
        let response = self
            .open(controller, Method::GET, &path, Vec::new())
            .await?;
        if is_stream(&response) {
            self.greet(controller, None);
            return Ok(response.into_body());
        }
        match answer::<()>(response).await? {
            Reply::Ok(()) => Err(ControllerError::Unreachable(
                "the feed was not a stream".to_owned(),
            )),
            Reply::Err(refusal) => {
                self.greet(controller, Some(&refusal));
                Err(refusal.into())
            }
        }
    }

    /// Sends `request` to the active controller, retrying until `patience` elapses. A request whose
    /// response was lost is resent and may be applied twice, so every request must be safe to
    /// repeat.
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        path: &str,
        request: &Q,
        patience: Duration,
    ) -> Result<A, ControllerError> {
        let body = written(request)?;
        let deadline = Instant::now() + patience;
        let mut pause = PAUSE_LEAST;
        let mut turn = self.first_choice();
        let wait = || ATTEMPT.min(deadline.saturating_duration_since(Instant::now()));
        loop {
            let trouble = match self.identify(turn, wait()).await {
                Ok(controller) => {
                    let reply = self.attempt::<A>(&controller, path, body.clone(), wait());
                    let trouble = match reply.await {
                        // Try another controller if this one belongs to another cluster or quorum.
                        // The exception is a cluster id mismatch for a request that changes the
                        // voters. That error is returned to the caller, because it can mean that
                        // the controller being added belongs to another cluster.
                        Ok(Reply::Err(refusal))
                            if (is_stranger(&refusal) && path != rpc::PATH_CHANGE_VOTERS)
                                || is_other_quorum(&refusal) =>
                        {
                            self.greet(&controller, Some(&refusal));
                            self.doubt(controller.id);
                            refusal.message
                        }
                        Ok(Reply::Err(refusal))
                            if refusal.code == i16::from(ErrorCode::NotController) =>
                        {
                            self.heed(controller.id, &refusal);
                            if let Some(hinted) = refusal
                                .active_controller
                                .filter(|hinted| *hinted != controller.id)
                                .and_then(|hinted| self.position(hinted))
                                && pause < PAUSE_MOST
                            {
                                // This controller named another one as the active controller, so
                                // try that one immediately. The backoff in `pause` still grows, so
                                // that two controllers that name each other cannot make this a busy
                                // loop.
                                turn = hinted;
                                pause = (pause * 2).min(PAUSE_MOST);
                                continue;
                            }
                            refusal.message
                        }
                        Ok(reply) => {
                            self.reached(&controller);
                            return match reply {
                                Reply::Ok(reply) => Ok(reply),
                                Reply::Err(refusal) => Err(refusal.into()),
                            };
                        }
                        Err(error) => {
                            self.doubt(controller.id);
                            self.shared.search_from.store(turn + 1, Ordering::Relaxed);
                            error
                        }
                    };
                    format!(
                        "controller-{} at {}: {trouble}",
                        controller.id, controller.address
                    )
                }
                Err(error) => {
                    self.shared.search_from.store(turn + 1, Ordering::Relaxed);
                    error
                }
            };
            if Instant::now() + pause >= deadline {
                return Err(ControllerError::Unreachable(trouble));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MOST);
            turn += 1;
        }
    }

    async fn attempt<A: DeserializeOwned>(
        &self,
        controller: &ControllerPeer,
        path: &str,
        body: Vec<u8>,
        wait: Duration,
    ) -> Result<Reply<A>, String> {
        let exchange = async {
            let sent = self.send(controller, Method::POST, path, body).await;
            let response = sent.map_err(|cause| cause.to_string())?;
            answer(response).await.map_err(|error| error.to_string())
        };
        match timeout(wait, exchange).await {
            Ok(reply) => reply,
            Err(_) => Err("no answer in time".to_owned()),
        }
    }

    /// Sends a request and waits up to `ATTEMPT` for the response headers.
    async fn open(
        &self,
        controller: &ControllerPeer,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Response<Body>, ControllerError> {
        let sent = self.send(controller, method, path, body);
        match timeout(ATTEMPT, sent).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(cause)) => Err(ControllerError::Unreachable(cause.to_string())),
            Err(_) => Err(ControllerError::Unreachable("no answer".to_owned())),
        }
    }

    async fn send(
        &self,
        controller: &ControllerPeer,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<Response<Body>, client::Error> {
        let mut request = self
            .http
            .request(method, &controller.address, path)
            .header(rpc::HEADER_CLUSTER_ID, &self.shared.cluster_id)
            .header(rpc::HEADER_FROM, &self.shared.from)
            .header(rpc::HEADER_TO, format!("controller-{}", controller.id))
            .header(rpc::HEADER_VERSION, rpc::VERSION);
        let quorum_id = *self.shared.quorum_id.lock();
        if let Some(id) = quorum_id {
            request = request.header(rpc::HEADER_QUORUM_ID, id.to_string());
        }
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        request.body(body).send().await
    }

    /// Returns the index of the controller to try first. That is the active controller, if it is
    /// known. If not, it is the one last named as active, or the next after one that failed. Always
    /// starting with the same controller would make every call wait for a timeout while that
    /// controller is frozen.
    fn first_choice(&self) -> usize {
        let active = *self.shared.active.borrow();
        let known = active.and_then(|id| self.position(id));
        known.unwrap_or_else(|| self.shared.search_from.load(Ordering::Relaxed))
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.shared.known.lock().position(id)
    }

    /// Notes whether the responding controller belongs to this broker's cluster.
    fn greet(&self, peer: &ControllerPeer, refusal: Option<&RpcError>) {
        let strange = refusal.filter(|refusal| is_stranger(refusal));
        let strange = strange.map(|refusal| (peer.id, refusal.message.clone()));
        self.shared
            .strangers
            .send_if_modified(|strangers| match strange {
                Some(strange) => strangers.insert(peer.address.clone(), strange).is_none(),
                None => strangers.remove(&peer.address).is_some(),
            });
    }

    fn most_are(&self, strangers: &BTreeMap<String, (u64, String)>) -> Option<ForeignCluster> {
        let known = self.shared.known.lock();
        let all = known.candidates().iter();
        let addresses: BTreeSet<_> = all.clone().map(|it| &it.address).collect();
        let (_, answer) = strangers.values().next()?;
        let names = all.filter_map(|it| {
            let (id, _) = strangers.get(&it.address)?;
            Some(format!("controller-{id} at {}", it.address))
        });
        let names: Vec<_> = names.collect::<BTreeSet<_>>().into_iter().collect();
        (names.len() > addresses.len() / 2).then(|| ForeignCluster {
            cluster_id: self.shared.cluster_id.clone(),
            controllers: names.join(", "),
            answer: answer.clone(),
        })
    }

    /// Notes that `peer` answered as the active controller.
    fn reached(&self, peer: &ControllerPeer) {
        self.greet(peer, None);
        self.shared.known.lock().reached = Some(peer.clone());
        self.believe(peer.id);
    }

    fn believe(&self, id: u64) {
        self.shared
            .active
            .send_if_modified(|active| active.replace(id) != Some(id));
    }

    fn doubt(&self, id: u64) {
        self.shared
            .known
            .lock()
            .reached
            .take_if(|peer| peer.id == id);
        self.shared.active.send_if_modified(|active| {
            let held = *active == Some(id);
            if held {
                *active = None;
            }
            held
        });
    }

    /// Handles a NOT_CONTROLLER error from the controller `from`, and ignores other errors. If the
    /// error lists the voters, the client adopts them. If it names another controller as active,
    /// the next search starts there. Streams move only once that controller has answered, because
    /// this broker may be unable to reach it.
    fn heed(&self, from: u64, refusal: &RpcError) {
        if refusal.code != i16::from(ErrorCode::NotController) {
            return;
        }
        if let Some(voters) = &refusal.voters {
            self.learn(voters);
        }
        self.doubt(from);
        if let Some(hinted) = refusal.active_controller.and_then(|id| self.position(id)) {
            self.shared.search_from.store(hinted, Ordering::Relaxed);
        }
    }
}

fn is_stranger(refusal: &RpcError) -> bool {
    refusal.code == i16::from(ErrorCode::InconsistentClusterId)
}

/// Whether the controller belongs to another quorum than this broker's logs.
pub(crate) fn is_other_quorum(refusal: &RpcError) -> bool {
    refusal.code == i16::from(ErrorCode::InconsistentVoterSet)
}

fn written<Q: Serialize>(request: &Q) -> Result<Vec<u8>, ControllerError> {
    serde_json::to_vec(request).map_err(|error| ControllerError::Unreachable(error.to_string()))
}

/// Returns whether the response is a stream. Errors are sent as JSON, and streams never are.
fn is_stream(response: &Response<Body>) -> bool {
    let content_type = response
        .headers()
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    response.status().is_success() && content_type != Some("application/json")
}

async fn answer<A: DeserializeOwned>(
    response: Response<Body>,
) -> Result<Reply<A>, ControllerError> {
    let status = response.status();
    let body = read_body(response.into_body(), usize::MAX)
        .await
        .map_err(|cause| ControllerError::Unreachable(cause.to_string()))?;
    serde_json::from_slice(&body).map_err(|error| {
        let text = String::from_utf8_lossy(&body[..body.len().min(200)]).into_owned();
        ControllerError::Unreachable(format!(
            "HTTP {status}, unreadable answer ({error}): {text}"
        ))
    })
}
