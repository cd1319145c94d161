//! A whole broker, whose runtime for requests is blocked, against a scripted controller.

use std::sync::mpsc;
use std::time::Duration;

use axum::body::Body;
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream;
use kuorum_metadata::config_def::{BrokerConfig, parse_properties};
use kuorum_metadata::rpc::{
    self, FeedLine, HeartbeatReply, HeartbeatRequest, RegisterReply, Reply,
};
use kuorum_protocol::BrokerEpoch;
use kuorum_transport::{Clock, tcp};
use tempfile::TempDir;
use tokio::runtime::Builder;

use crate::broker::{self, Broker, Environment};

/// A mock controller whose metadata log grows for ever. It sends the metadata offset from each
/// broker heartbeat to `offsets`.
fn controller(offsets: mpsc::Sender<i64>) -> Router {
    let feed = async || {
        Body::from_stream(stream::unfold(0, async |offset| {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let line = serde_json::to_string(&FeedLine::Idle {
                offset,
                voters: None,
            });
            Some((line.map(|line| line + "\n"), offset + 1))
        }))
    };
    let register = async || {
        Json(Reply::Ok(RegisterReply {
            broker_epoch: BrokerEpoch(1),
        }))
    };
    let heartbeat = move |Json(request): Json<HeartbeatRequest>| async move {
        let _ = offsets.send(request.metadata_offset);
        Json(Reply::Ok(HeartbeatReply {
            fenced: false,
            caught_up: true,
            may_shut_down: true,
            hold: None,
            disks: None,
        }))
    };
    Router::new()
        .route(rpc::PATH_FEED, get(feed))
        .route(rpc::PATH_REGISTER, post(register))
        .route(rpc::PATH_HEARTBEAT, post(heartbeat))
}

#[test]
fn heartbeats_and_metadata_do_not_wait_for_the_runtime_that_serves_requests() {
    let (offsets, heartbeats) = mpsc::channel();
    let remote = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let socket = remote.block_on(tcp::listen("127.0.0.1:0")).unwrap();
    let address = socket.local_addr().unwrap();
    remote.spawn(async move { axum::serve(socket, controller(offsets)).await });

    let dir = TempDir::new().unwrap();
    let file = format!(
        "node.id=1\n\
         controller.quorum.voters=1@{address}\n\
         log.dirs={}\n\
         listeners=CLIENT://127.0.0.1:0,INTERNAL://127.0.0.1:0\n\
         advertised.listeners=CLIENT://127.0.0.1:1,INTERNAL://127.0.0.1:2\n\
         http.listener=127.0.0.1:0\n\
         broker.heartbeat.interval.ms=100\n",
        dir.path().display()
    );
    let values = BrokerConfig::load(&parse_properties(&file).unwrap()).unwrap();
    broker::format(&values, "cluster").unwrap();
    // This runtime's tasks run only inside `block_on`.
    let requests = Builder::new_current_thread().enable_all().build().unwrap();
    let environment = Environment::system(&values, Clock::system()).unwrap();
    let broker = requests
        .block_on(Broker::start_on_system(values, environment))
        .unwrap();

    let next = || {
        heartbeats
            .recv_timeout(Duration::from_secs(30))
            .expect("a heartbeat")
    };
    let first = next();
    assert!(
        (0..300).any(|_| next() > first),
        "the metadata stands still"
    );
    requests.block_on(broker.stop());
}
