//! The Kafka API: request dispatch, authorization, the handlers and the state that they share.

pub mod authorizer;
pub mod context;
pub mod dispatch;
pub mod fetch_memory;
pub mod fetch_session;
pub mod follower_session;
pub mod handlers;
pub mod pending_writes;
pub mod reply;
pub mod services;
pub mod topic_limits;

use std::sync::Arc;
use std::time::Duration;

use kuorum_transport::{Accepting, Server, ServerConfig, Supervisor, descriptors};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster;
use crate::config::CLIENT;
use crate::connection_limit::ConnectionLimit;
use dispatch::Dispatch;
use services::BrokerServices;

/// How long in-flight requests may take to complete after the listeners close.
const DRAIN: Duration = Duration::from_secs(2);

/// Spawns the task that serves `listener` until `shutdown` is cancelled.
pub(crate) fn start<L: Accepting>(
    services: &Arc<BrokerServices>,
    socket: L,
    listener: &'static str,
    supervisor: &Supervisor,
    shutdown: &CancellationToken,
) -> JoinHandle<()> {
    let task = serve(Arc::clone(services), socket, listener, shutdown.clone());
    let name = match listener {
        CLIENT => "CLIENT listener",
        _ => "INTERNAL listener",
    };
    supervisor.spawn(name, task)
}

/// Serves a listener once the broker has joined the cluster. Before that, it would report existing
/// topics as unknown. Earlier connections wait in the accept queue.
async fn serve<L: Accepting>(
    services: Arc<BrokerServices>,
    socket: L,
    listener: &'static str,
    shutdown: CancellationToken,
) {
    tokio::select! {
        () = shutdown.cancelled() => return,
        () = cluster::joined(&services.membership, &services.metadata) => {}
    }
    let limit = ConnectionLimit::new(
        services.config.max_connections,
        descriptors::for_connections(),
    );
    services.metrics.listeners.opened(listener, limit);
    let config = ServerConfig {
        max_connections: limit.max,
        max_connections_advice: limit.advice,
        max_request_bytes: services.config.socket_request_max_bytes,
        max_idle: services.config.connections_max_idle,
        drain: DRAIN,
        ..ServerConfig::new(listener)
    };
    Server::new(socket, config, Dispatch::new(services))
        .run(shutdown)
        .await;
}
