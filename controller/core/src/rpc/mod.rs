//! The RPC endpoints for brokers and controllers, served on `controller.listener`.
//!
//! Invariant: the sender, recipient and cluster headers are checked before the body is read.
//! Handlers only delegate.

mod headers;
mod nodes;
mod raft;
mod session;

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{
    DefaultBodyLimit, FromRequest, Query, Request, State, rejection::JsonRejection,
};
use axum::http::{StatusCode, header};
use axum::middleware;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use kuorum_metadata::command::{Command, MeteredCommand};
use kuorum_metadata::rpc::archive::{AlterArchivesRequest, PATH_ALTER_ARCHIVES};
use kuorum_metadata::rpc::mirror::{AlterMirrorsRequest, PATH_ALTER_MIRRORS};
use kuorum_metadata::rpc::presence::{PATH_PRESENCE, PATH_TIME, PresenceRequest};
use kuorum_metadata::rpc::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AssignDirectoriesRequest, CommandQuery,
    HeartbeatRequest, PATH_ALTER_PARTITION, PATH_ASSIGN_DIRECTORIES, PATH_CHANGE_VOTERS,
    PATH_COMMAND, PATH_FEED, PATH_GOODBYE, PATH_HEARTBEAT, PATH_METERED_COMMAND, PATH_PRODUCER_IDS,
    PATH_QUORUM, PATH_REGISTER, PATH_REPORT_EVENTS, PATH_SESSION, RegisterRequest, Reply,
    ReportEventsRequest, RpcError, SessionRequest, VoterChange,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_transport::Clock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

pub use self::nodes::NodeCheck;

use crate::active::Active;
use crate::feed;
use crate::quorum::{
    PATH_APPEND, PATH_DISK, PATH_HISTORY, PATH_IDENTITY, PATH_LEASE, PATH_LINK, PATH_PRE_VOTE,
    PATH_SNAPSHOT, PATH_VOTE, Quorum,
};

/// Path prefix of admin requests forwarded by another controller.
pub const RELAY: &str = "/relay";
/// The largest body a broker may send.
const BODY_BYTES: usize = 4 * 1024 * 1024;
/// After a restart of the whole cluster, a heartbeat lists all of its broker's replicas.
const HEARTBEAT_BYTES: usize = 64 * 1024 * 1024;
/// The maximum body size of a Raft request. It must fit a snapshot chunk, whose bytes are encoded
/// as an array of JSON numbers, or a single very large log entry.
const RAFT_BODY_BYTES: usize = 64 * 1024 * 1024;
/// How long one request may take, streams excepted.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The state shared by the RPC handlers.
#[derive(Clone, Debug)]
pub struct Rpc {
    pub active: Active,
    pub quorum: Quorum,
    pub clock: Clock,
    pub going_down: CancellationToken,
}

/// Returns the listener's router. `relayed` serves forwarded admin requests under [`RELAY`].
pub fn router(rpc: Rpc, relayed: Router) -> Router {
    let short = Router::new()
        .route(PATH_REGISTER, post(register))
        .route(PATH_PRESENCE, post(presence))
        .route(PATH_TIME, post(time))
        .route(
            PATH_HEARTBEAT,
            post(heartbeat).layer(DefaultBodyLimit::max(HEARTBEAT_BYTES)),
        )
        .route(PATH_GOODBYE, post(goodbye))
        .route(PATH_ALTER_PARTITION, post(alter_partition))
        .route(PATH_ASSIGN_DIRECTORIES, post(assign_directories))
        .route(PATH_REPORT_EVENTS, post(report_events))
        .route(PATH_ALTER_MIRRORS, post(alter_mirrors))
        .route(PATH_ALTER_ARCHIVES, post(alter_archives))
        .route(PATH_PRODUCER_IDS, post(allocate_producer_ids))
        .route(PATH_COMMAND, post(command))
        .route(PATH_METERED_COMMAND, post(metered_command))
        .route(PATH_QUORUM, post(quorum))
        .route(PATH_CHANGE_VOTERS, post(change_voters))
        .layer(DefaultBodyLimit::max(BODY_BYTES));
    let raft = Router::new()
        .route(PATH_APPEND, post(raft::append))
        .route(PATH_VOTE, post(raft::vote))
        .route(PATH_PRE_VOTE, post(raft::pre_vote))
        .route(PATH_SNAPSHOT, post(raft::snapshot))
        .route(PATH_LEASE, post(raft::lease))
        .route(PATH_DISK, post(raft::disk))
        .route_layer(middleware::from_fn_with_state(
            rpc.clone(),
            headers::check_reachable,
        ))
        .route(PATH_LINK, post(raft::link))
        .route(PATH_HISTORY, post(raft::history))
        .layer(DefaultBodyLimit::max(RAFT_BODY_BYTES))
        .layer(middleware::from_fn_with_state(
            rpc.clone(),
            headers::check_member,
        ));
    let streams = Router::new()
        .route(PATH_SESSION, post(session::open))
        .route(PATH_FEED, get(follow))
        .layer(DefaultBodyLimit::max(BODY_BYTES));
    short
        .merge(raft)
        .layer(middleware::from_fn(deadline))
        .merge(streams)
        .nest_service(RELAY, relayed)
        .layer(middleware::from_fn_with_state(rpc.clone(), headers::check))
        // This route is added after the middleware, so the sender and recipient headers are not
        // checked for it. Controllers call it to learn each other's identities before the quorum
        // exists, and so cannot fill in those headers yet.
        .route(PATH_IDENTITY, get(raft::identity))
        .with_state(rpc)
}

/// Middleware that enforces the request timeout.
async fn deadline(request: Request, next: middleware::Next) -> Response {
    match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => refuse(
            StatusCode::REQUEST_TIMEOUT,
            RpcError::new(ErrorCode::RequestTimedOut, "the request took too long"),
        ),
    }
}

/// Builds an error response with the given HTTP status.
fn refuse(status: StatusCode, error: RpcError) -> Response {
    (status, axum::Json(Reply::<()>::Err(error))).into_response()
}

/// Builds a response with the body `{"ok":…}` or `{"err":…}`.
fn reply<T: Serialize>(result: Result<T, RpcError>) -> Response {
    axum::Json(match result {
        Ok(value) => Reply::Ok(value),
        Err(error) => Reply::Err(error),
    })
    .into_response()
}

/// Extracts a JSON body, rejecting invalid input with an RPC error.
struct Payload<T>(T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Payload<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        match axum::Json::<T>::from_request(request, state).await {
            Ok(axum::Json(value)) => Ok(Self(value)),
            Err(rejection) => Err(refuse_body(&rejection)),
        }
    }
}

fn refuse_body(rejection: &JsonRejection) -> Response {
    refuse(
        rejection.status(),
        RpcError::new(ErrorCode::InvalidRequest, rejection.body_text()),
    )
}

async fn register(State(rpc): State<Rpc>, Payload(request): Payload<RegisterRequest>) -> Response {
    reply(rpc.active.register(request).await)
}

async fn heartbeat(
    State(rpc): State<Rpc>,
    Payload(request): Payload<HeartbeatRequest>,
) -> Response {
    reply(rpc.active.heartbeat(request).await)
}

async fn presence(State(rpc): State<Rpc>, Payload(request): Payload<PresenceRequest>) -> Response {
    reply(Ok(rpc.active.presence(request)))
}

async fn time(State(rpc): State<Rpc>) -> Response {
    reply(Ok(rpc.clock.machine_now().wall))
}

async fn goodbye(State(rpc): State<Rpc>, Payload(request): Payload<SessionRequest>) -> Response {
    reply(rpc.active.goodbye(&request))
}

async fn alter_partition(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AlterPartitionRequest>,
) -> Response {
    reply(rpc.active.alter_partition(request).await)
}

async fn assign_directories(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AssignDirectoriesRequest>,
) -> Response {
    reply(rpc.active.assign_directories(request).await)
}

async fn report_events(
    State(rpc): State<Rpc>,
    Payload(request): Payload<ReportEventsRequest>,
) -> Response {
    reply(rpc.active.report_events(request).await)
}

async fn alter_mirrors(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AlterMirrorsRequest>,
) -> Response {
    reply(rpc.active.alter_mirrors(request).await)
}

async fn alter_archives(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AlterArchivesRequest>,
) -> Response {
    reply(rpc.active.alter_archives(request).await)
}

async fn allocate_producer_ids(
    State(rpc): State<Rpc>,
    Payload(request): Payload<AllocateProducerIdsRequest>,
) -> Response {
    reply(rpc.active.allocate_producer_ids(request).await)
}

async fn command(
    State(rpc): State<Rpc>,
    Query(query): Query<CommandQuery>,
    Payload(request): Payload<Command>,
) -> Response {
    let decided = rpc
        .active
        .command_once(request, query.request_id, query.actor())
        .await;
    reply(decided.map(|(answer, _)| answer))
}

async fn metered_command(
    State(rpc): State<Rpc>,
    Query(query): Query<CommandQuery>,
    Payload(MeteredCommand { command, client }): Payload<MeteredCommand>,
) -> Response {
    let decided =
        rpc.active
            .metered_command(command, query.request_id, query.actor(), Some(&client));
    reply(decided.await.map(|(metered, _)| metered))
}

async fn quorum(State(rpc): State<Rpc>) -> Response {
    reply(rpc.active.describe_quorum())
}

async fn change_voters(State(rpc): State<Rpc>, Payload(change): Payload<VoterChange>) -> Response {
    if !rpc.active.may_decide() {
        return reply::<()>(Err(rpc.active.not_controller()));
    }
    let changed = rpc.quorum.change_voters(&change, false).await;
    reply(changed.map(drop).map_err(RpcError::from))
}

/// The query of a request to stream the metadata log. `from` is the first offset to send.
#[derive(Debug, Deserialize)]
struct FeedQuery {
    from: i64,
}

async fn follow(State(rpc): State<Rpc>, Query(from): Query<FeedQuery>) -> Response {
    let lines = feed::lines(rpc.quorum, rpc.clock, from.from, rpc.going_down);
    (
        [(header::CONTENT_TYPE, "application/x-ndjson")],
        Body::from_stream(lines),
    )
        .into_response()
}
