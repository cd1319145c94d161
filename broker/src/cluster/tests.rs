//! Tests of a broker against scripted controllers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use futures_util::FutureExt;
use kuorum_metadata::rpc::{
    self, HeartbeatReply, HeartbeatRequest, RegisterReply, RegisterRequest, Reply, RpcError,
    SessionRequest,
};
use kuorum_metadata::{LogStates, features};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId, IncarnationId};
use kuorum_transport::tcp;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::controller_client::{ControllerClient, ControllerPeer};
use super::http_client;
use super::known_controllers::Candidate;
use super::lifecycle::{Lifecycle, Membership, RegistrationInfo, turn_after_session};
use super::metadata_cache::MetadataCache;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A request that a scripted controller received.
#[derive(Debug, PartialEq)]
enum Heard {
    Register(RegisterRequest),
    Heartbeat(HeartbeatRequest),
    Session(BrokerEpoch),
    Goodbye(BrokerEpoch),
}

#[derive(Clone)]
struct Made {
    registrations: Arc<Mutex<VecDeque<Reply<RegisterReply>>>>,
    heartbeats: Arc<Mutex<VecDeque<Reply<HeartbeatReply>>>>,
    heard: mpsc::UnboundedSender<Heard>,
}

/// Starts a controller that sends these responses, repeating the last of each kind, and records its
/// requests.
async fn controller(
    id: u64,
    registrations: Vec<Reply<RegisterReply>>,
    heartbeats: Vec<Reply<HeartbeatReply>>,
) -> (ControllerPeer, mpsc::UnboundedReceiver<Heard>) {
    let (heard, hears) = mpsc::unbounded_channel();
    let made = Made {
        registrations: Arc::new(Mutex::new(registrations.into())),
        heartbeats: Arc::new(Mutex::new(heartbeats.into())),
        heard,
    };
    let router = Router::new()
        .route(rpc::PATH_REGISTER, post(register))
        .route(rpc::PATH_HEARTBEAT, post(heartbeat))
        .route(rpc::PATH_SESSION, post(session))
        .route(rpc::PATH_GOODBYE, post(goodbye))
        .route(
            rpc::PATH_IDENTITY,
            axum::routing::get(
                move || async move { Json(rpc::ControllerName { controller_id: id }) },
            ),
        )
        .with_state(made);
    let socket = tcp::listen("127.0.0.1:0").await.expect("a free port");
    let address = socket.local_addr().expect("a bound socket").to_string();
    tokio::spawn(async move { axum::serve(socket, router).await });
    (ControllerPeer { id, address }, hears)
}

fn next<T: Clone>(answers: &Mutex<VecDeque<Reply<T>>>) -> Json<Reply<T>> {
    let mut answers = answers.lock();
    let answer = match answers.len() {
        1 => answers[0].clone(),
        _ => answers.pop_front().expect("an answer"),
    };
    Json(answer)
}

async fn register(
    State(made): State<Made>,
    Json(request): Json<RegisterRequest>,
) -> Json<Reply<RegisterReply>> {
    drop(made.heard.send(Heard::Register(request)));
    next(&made.registrations)
}

async fn heartbeat(
    State(made): State<Made>,
    Json(request): Json<HeartbeatRequest>,
) -> Json<Reply<HeartbeatReply>> {
    drop(made.heard.send(Heard::Heartbeat(request)));
    next(&made.heartbeats)
}

async fn session(State(made): State<Made>, Json(request): Json<SessionRequest>) -> Response {
    drop(made.heard.send(Heard::Session(request.broker_epoch)));
    let silent = futures_util::stream::pending::<Result<String, std::io::Error>>();
    axum::body::Body::from_stream(silent).into_response()
}

async fn goodbye(State(made): State<Made>, Json(request): Json<SessionRequest>) -> Json<Reply<()>> {
    drop(made.heard.send(Heard::Goodbye(request.broker_epoch)));
    Json(Reply::Ok(()))
}

fn refused<T>(code: ErrorCode, active: Option<u64>) -> Reply<T> {
    let mut error = RpcError::new(code, "made up");
    error.active_controller = active;
    Reply::Err(error)
}

fn epoch(epoch: i64) -> Reply<RegisterReply> {
    Reply::Ok(RegisterReply {
        broker_epoch: BrokerEpoch(epoch),
    })
}

fn beat(fenced: bool, may_shut_down: bool) -> Reply<HeartbeatReply> {
    Reply::Ok(HeartbeatReply {
        fenced,
        caught_up: true,
        may_shut_down,
        hold: None,
        disks: None,
    })
}

fn client(controllers: Vec<ControllerPeer>) -> ControllerClient {
    let controllers = controllers.into_iter().map(Into::into).collect();
    ControllerClient::new(http_client(None), "c1".to_owned(), BrokerId(1), controllers)
}

fn request() -> RegisterRequest {
    RegisterRequest {
        broker_id: BrokerId(1),
        incarnation_id: IncarnationId(Uuid::nil()),
        listeners: Vec::new(),
        http: String::new(),
        rack: None,
        directories: Vec::new(),
        version: String::new(),
        file: None,
        logs: LogStates::default(),
        some_offline: false,
        replica_limit: None,
        features: features::supported(),
    }
}

#[tokio::test]
async fn the_active_controller_is_found_by_hints_and_past_the_dead() {
    let hint = refused(ErrorCode::NotController, Some(3));
    let (second, _second) = controller(2, vec![hint], vec![beat(false, false)]).await;
    let (third, _third) = controller(3, vec![epoch(9)], vec![beat(false, false)]).await;
    let dead = ControllerPeer {
        id: 1,
        address: "127.0.0.1:1".to_owned(),
    };
    let client = client(vec![dead, second, third]);
    let reply = client.register(&request(), TIMEOUT).await.expect("a reply");
    assert_eq!(reply.broker_epoch, BrokerEpoch(9));
    assert_eq!(*client.active().borrow(), Some(3));
}

#[tokio::test]
async fn a_bootstrap_server_leads_to_an_active_controller_that_is_not_configured() {
    let (fourth, _fourth) = controller(4, vec![epoch(9)], vec![beat(false, false)]).await;
    let voters = rpc::VoterSet {
        quorum_id: None,
        offset: 7,
        voters: vec![fourth],
    };
    let hint = Reply::Err(RpcError {
        voters: Some(Box::new(voters.clone())),
        ..RpcError::not_controller(Some(4))
    });
    let (first, _first) = controller(1, vec![hint], vec![beat(false, false)]).await;
    let server = Candidate {
        id: None,
        address: first.address,
    };
    let client = ControllerClient::new(
        http_client(None),
        "c1".to_owned(),
        BrokerId(1),
        vec![server],
    );
    let reply = client.register(&request(), TIMEOUT).await.expect("a reply");
    assert_eq!(reply.broker_epoch, BrokerEpoch(9));
    assert_eq!(client.voters(), Some(voters));
}

#[tokio::test]
async fn a_frozen_controller_is_not_asked_first_again() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("bound").to_string();
    let (second, _second) = controller(2, vec![epoch(9)], vec![beat(false, false)]).await;
    let client = client(vec![ControllerPeer { id: 1, address }, second]);
    // The first call times out on the unresponsive controller. The second gets a response from the
    // other one.
    for (millis, is_answered) in [(20, false), (2_000, true)] {
        let timeout = Duration::from_millis(millis);
        let reply = client.register(&request(), timeout).await;
        assert_eq!(reply.is_ok(), is_answered, "{reply:?}");
    }
}

#[tokio::test]
async fn a_refusal_of_the_active_controller_is_final() {
    let no = refused(ErrorCode::DuplicateBrokerRegistration, None);
    let (first, _hears) = controller(1, vec![no], vec![beat(false, false)]).await;
    let error = client(vec![first])
        .register(&request(), TIMEOUT)
        .await
        .expect_err("a refusal");
    assert!(error.is(ErrorCode::DuplicateBrokerRegistration));
}

#[tokio::test]
async fn nobody_answers() {
    let dead = ControllerPeer {
        id: 1,
        address: "127.0.0.1:1".to_owned(),
    };
    let error = client(vec![dead])
        .register(&request(), Duration::from_millis(30))
        .await
        .expect_err("nobody");
    assert_eq!(ErrorCode::from(&error), ErrorCode::RequestTimedOut);
}

#[tokio::test]
async fn one_controller_of_another_cluster_is_passed_over() {
    let no = refused(ErrorCode::InconsistentClusterId, None);
    let (first, _first) = controller(1, vec![no], vec![beat(false, false)]).await;
    let (second, _second) = controller(2, vec![epoch(9)], vec![beat(false, false)]).await;
    let (third, _third) = controller(3, vec![epoch(9)], vec![beat(false, false)]).await;
    let client = client(vec![first, second, third]);
    let reply = client.register(&request(), TIMEOUT).await.expect("a reply");
    assert_eq!(reply.broker_epoch, BrokerEpoch(9));
    assert_eq!(*client.active().borrow(), Some(2));
    assert!(client.foreign().now_or_never().is_none());
}

#[tokio::test]
async fn most_controllers_are_of_another_cluster() {
    let no = refused(ErrorCode::InconsistentClusterId, None);
    let (second, _second) = controller(2, vec![no.clone()], vec![beat(false, false)]).await;
    let (third, _third) = controller(3, vec![no], vec![beat(false, false)]).await;
    let dead = ControllerPeer {
        id: 1,
        address: "127.0.0.1:1".to_owned(),
    };
    let client = client(vec![dead, second, third]);
    let request = request();
    let foreign = tokio::select! {
        answer = client.register(&request, TIMEOUT) => panic!("{answer:?}"),
        foreign = client.foreign() => foreign,
    };
    assert_eq!(foreign.cluster_id, "c1");
    assert!(
        foreign.controllers.starts_with("controller-2 at ")
            && foreign.controllers.contains("controller-3 at "),
        "{foreign}"
    );
}

struct Story {
    hears: mpsc::UnboundedReceiver<Heard>,
    membership: Arc<Membership>,
    cache: Arc<MetadataCache>,
    leave: CancellationToken,
    life: tokio::task::JoinHandle<()>,
}

impl Story {
    async fn begin(
        registrations: Vec<Reply<RegisterReply>>,
        heartbeats: Vec<Reply<HeartbeatReply>>,
    ) -> Self {
        let (peer, hears) = controller(1, registrations, heartbeats).await;
        let membership = Arc::new(Membership::new(
            BrokerId(1),
            IncarnationId(Uuid::from_u128(5)),
        ));
        let cache = Arc::new(MetadataCache::new());
        let leave = CancellationToken::new();
        let lifecycle = Lifecycle {
            clock: kuorum_transport::Clock::system(),
            controllers: client(vec![peer]),
            cache: Arc::clone(&cache),
            membership: Arc::clone(&membership),
            registration: RegistrationInfo {
                features: features::supported(),
                listeners: Vec::new(),
                http: String::new(),
                rack: None,
                directories: Vec::new(),
                version: String::new(),
                file: Default::default(),
                logs: LogStates::default(),
                some_offline: false,
                replica_limit: None,
            },
            heartbeat_interval: Duration::from_millis(20),
            shutdown_timeout: TIMEOUT,
        };
        let life = tokio::spawn(lifecycle.run(leave.clone()));
        Self {
            hears,
            membership,
            cache,
            leave,
            life,
        }
    }

    async fn hear(&mut self) -> Heard {
        tokio::time::timeout(TIMEOUT, self.hears.recv())
            .await
            .expect("to hear something in time")
            .expect("a controller")
    }

    /// Returns the next request that satisfies `wanted`, skipping earlier ones.
    async fn hear_of(&mut self, wanted: impl Fn(&Heard) -> bool) -> Heard {
        loop {
            let heard = self.hear().await;
            if wanted(&heard) {
                return heard;
            }
        }
    }

    fn publish(&self, offset: i64) {
        self.cache.publish(self.cache.image(), offset);
    }
}

#[tokio::test]
async fn lifecycle_from_registration_to_shutdown() {
    let beats = vec![
        beat(true, false),
        beat(false, false),
        beat(false, false),
        beat(false, true),
    ];
    let mut story = Story::begin(vec![epoch(7)], beats).await;
    assert!(matches!(story.hear().await, Heard::Register(_)));
    // No heartbeat is sent until the image includes the broker's registration.
    story.publish(6);
    assert!(story.hears.try_recv().is_err());
    story.publish(7);
    let mut unfenced = story.membership.subscribe();
    story
        .hear_of(|heard| *heard == Heard::Session(BrokerEpoch(7)))
        .await;
    unfenced
        .wait_for(|phase| phase.unfenced)
        .await
        .expect("a membership");
    story.leave.cancel();
    let last = story
        .hear_of(|heard| matches!(heard, Heard::Heartbeat(beat) if beat.want_shut_down))
        .await;
    let Heard::Heartbeat(last) = last else {
        unreachable!("a heartbeat was waited for")
    };
    assert_eq!(last.metadata_offset, 7);
    story
        .hear_of(|heard| *heard == Heard::Goodbye(BrokerEpoch(7)))
        .await;
    story.life.await.expect("a peaceful end");
}

#[tokio::test]
async fn an_unknown_broker_registers_again() {
    let beats = vec![
        refused(ErrorCode::BrokerIdNotRegistered, None),
        beat(false, false),
    ];
    let mut story = Story::begin(vec![epoch(7), epoch(12)], beats).await;
    story
        .hear_of(|heard| matches!(heard, Heard::Register(_)))
        .await;
    story.publish(7);
    story
        .hear_of(|heard| matches!(heard, Heard::Register(_)))
        .await;
    story.publish(12);
    let beat = story
        .hear_of(
            |heard| matches!(heard, Heard::Heartbeat(beat) if beat.broker_epoch == BrokerEpoch(12)),
        )
        .await;
    assert!(matches!(beat, Heard::Heartbeat(_)));
    story.life.abort();
}

#[tokio::test]
async fn a_failed_directory_is_reported_at_once() {
    let mut story = Story::begin(vec![epoch(7)], vec![beat(false, false)]).await;
    story.publish(7);
    let directory = kuorum_protocol::DirectoryId(Uuid::from_u128(3));
    story.membership.directory_failed(directory);
    story.membership.request_fence(true);
    story
        .hear_of(|heard| {
            matches!(heard, Heard::Heartbeat(beat) if beat.offline_directories == [directory] && beat.want_fence)
        })
        .await;
    story.life.abort();
}

#[test]
fn a_broken_session_stream_is_reopened_at_the_active_controller() {
    for (name, turn, lasted_ms, is_silent, next) in [
        ("a reset", 0, 60_000, false, 2),
        ("a reset after a search", 3, 60_000, false, 4),
        ("a frozen controller", 0, 60_000, true, 1),
        ("a controller that ends streams at once", 0, 5, false, 1),
    ] {
        let found = turn_after_session(turn, Duration::from_millis(lasted_ms), is_silent);
        assert_eq!(found, next, "{name}");
    }
}
