//! Serves the listeners for Kafka's protocol, and keeps their connection limits current.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::config_def::{ConnectionOverrides, ListenerConfig};
use kuorum_process::{Supervisor, descriptors};
use kuorum_transport::{Accepting, ConnectionLimits, MemoryBudget, Server, ServerConfig};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::api::dispatch::Dispatch;
use crate::api::services::BrokerServices;
use crate::cluster;
use crate::config::INTERNAL;
use crate::connection_limit::ConnectionLimit;
use crate::tls::Certificates;

/// How long in-flight requests may take to complete after the listeners close.
const DRAIN: Duration = Duration::from_secs(2);

/// How long listeners stay closed while this broker has joined the cluster but is still fenced.
const UNFENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long resolving one name in `max.connections.per.ip.overrides` may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Spawns the tasks that serve `sockets` until `shutdown` is cancelled. The sockets are in the
/// order of the `listeners` setting.
pub(crate) fn start<L: Accepting>(
    services: &Arc<BrokerServices>,
    sockets: Vec<L>,
    certificates: &Certificates,
    supervisor: &Supervisor,
    shutdown: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    let config = &services.config;
    let shared = ServerConfig {
        max_request_bytes: config.socket_request_max_bytes,
        max_idle: config.connections_max_idle,
        drain: DRAIN,
        memory: MemoryBudget::new(config.queued_max_request_bytes),
        node_memory: MemoryBudget::new(config.queued_max_request_bytes),
        login_memory: MemoryBudget::new(config.unauthenticated_max_bytes),
        request_read_timeout: config.request_read_timeout,
        ..ServerConfig::new("")
    };
    let follow = follow_limits(
        Arc::clone(services),
        shared.limits.clone(),
        shutdown.clone(),
    );
    let keys = services.authenticator.keys.clone();
    let mut tasks = vec![
        supervisor.spawn("connection limit updater", follow),
        supervisor.spawn("token key loader", keys.run(shutdown.clone())),
    ];
    for (listener, socket) in config.listeners.iter().zip(sockets) {
        let limit = ConnectionLimit::new(
            listener.max_connections.unwrap_or(config.max_connections),
            descriptors::for_connections() / config.listeners.len(),
        );
        // Exempt the INTERNAL listener from the broker-wide connection limits, so that brokers and
        // controllers can still connect when clients have used those limits up.
        let limits = match listener.name == INTERNAL {
            true => ConnectionLimits::new(usize::MAX, HashMap::new(), u32::MAX),
            false => shared.limits.clone(),
        };
        let server = ServerConfig {
            listener: listener.name.as_str().into(),
            max_connections: limit.max,
            max_connections_advice: limit.advice,
            tls: certificates.acceptor(&listener.name),
            plaintext_allowed: listener.plaintext_allowed,
            proxy_networks: listener.proxy_networks.clone(),
            admits_own_process: listener.inter_broker && config.security.single_node.is_some(),
            limits: limits.with_listener_rate(listener.max_connection_creation_rate),
            login_timeout: listener.login_timeout,
            ..shared.clone()
        };
        warn_if_unencrypted(listener);
        if listener.security.tls.is_some() || listener.security.sasl.is_some() {
            services.metrics.logins.opened(&listener.name);
        }
        let task = serve(
            Arc::clone(services),
            socket,
            server,
            limit,
            shutdown.clone(),
        );
        tasks.push(match listener.inter_broker {
            true => supervisor.spawn("INTERNAL listener", task),
            false => supervisor.spawn("CLIENT listener", task),
        });
    }
    tasks
}

fn warn_if_unencrypted(listener: &ListenerConfig) {
    let security = &listener.security;
    if security.sasl.is_some() && security.tls.is_none() && !listener.is_local() {
        tracing::warn!(
            listener = listener.name,
            "SASL_PLAINTEXT sends records, PLAIN passwords and OAUTHBEARER tokens unencrypted; use SASL_SSL"
        );
    }
}

/// Serves a listener, but only once the broker has joined the cluster and is unfenced. Before it
/// has joined, the broker lacks the metadata and would report existing topics and users as unknown.
/// Clients that connect earlier wait in the socket's accept queue.
async fn serve<L: Accepting>(
    services: Arc<BrokerServices>,
    socket: L,
    config: ServerConfig,
    limit: ConnectionLimit,
    shutdown: CancellationToken,
) {
    let ready = async {
        let metadata = &services.metadata;
        cluster::joined(&services.membership, metadata).await;
        // A fenced broker omits itself from its Metadata responses. librdkafka then fails its other
        // requests on that connection, which aborts a transaction that is sending its offsets.
        let mut offset = metadata.subscribe();
        let unfenced = offset.wait_for(|_| metadata.image().is_active(services.membership.id));
        drop(tokio::time::timeout(UNFENCE_TIMEOUT, unfenced).await);
    };
    tokio::select! {
        () = shutdown.cancelled() => return,
        () = ready => {}
    }
    services.metrics.listeners.opened(&config.listener, limit);
    Server::new(socket, config, Dispatch::new(services))
        .run(shutdown)
        .await;
}

/// Applies the limits from the config file, and then each change made through AlterConfigs.
async fn follow_limits(
    services: Arc<BrokerServices>,
    limits: ConnectionLimits,
    shutdown: CancellationToken,
) {
    let mut offset = services.metadata.subscribe();
    let mut applied = None;
    let follow = async {
        loop {
            let values = limit_values(&services);
            if applied.as_ref() != Some(&values) {
                let (per_ip, overrides, per_second) = applied.insert(values);
                limits.update(*per_ip, resolve(overrides).await, *per_second);
            }
            if offset.changed().await.is_err() {
                return;
            }
        }
    };
    shutdown.run_until_cancelled(follow).await;
}

fn limit_values(services: &BrokerServices) -> (usize, ConnectionOverrides, u32) {
    let (image, file) = (services.metadata.image(), &services.config);
    let (me, overrides) = (file.node_id, file.max_connections_per_ip_overrides.clone());
    (
        image.live_number(me, "max.connections.per.ip", file.max_connections_per_ip),
        image.live_number(me, "max.connections.per.ip.overrides", overrides),
        image.live_number(
            me,
            "max.connection.creation.rate",
            file.max_connection_creation_rate,
        ),
    )
}

async fn resolve(overrides: &ConnectionOverrides) -> HashMap<std::net::IpAddr, usize> {
    let mut resolved = HashMap::new();
    for (host, limit) in &overrides.0 {
        let lookup = tokio::net::lookup_host((host.as_str(), 0));
        match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(addresses)) => resolved.extend(addresses.map(|it| (it.ip(), *limit))),
            _ => tracing::warn!(
                host,
                "cannot resolve a host in max.connections.per.ip.overrides, so its limit does not apply"
            ),
        }
    }
    resolved
}
