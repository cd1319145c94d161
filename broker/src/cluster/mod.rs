//! The broker's connection to its cluster: registration, the metadata image, and clients for the
//! controllers and the other brokers.
//!
//! This module makes no decisions about partitions.

pub(crate) mod clock_watch;
pub mod control_runtime;
pub mod controller_client;
pub mod event_reporter;
pub mod freshness;
pub mod known_controllers;
pub mod lifecycle;
pub mod metadata_cache;
pub mod peers;
mod presence;
pub mod producer_ids;
pub(crate) mod round_trip;
#[cfg(test)]
mod tests;
pub(crate) mod watchdog;

use std::sync::Arc;

use kuorum_process::Supervisor;
use kuorum_protocol::IncarnationId;
use kuorum_transport::http::client::Client;
use kuorum_transport::{BrokerDialer, Dialing};
use tokio_util::sync::CancellationToken;

pub use controller_client::{ControllerClient, ControllerError, http_client};
pub use lifecycle::Membership;
pub use metadata_cache::MetadataCache;

use crate::config::BrokerConfig;
use crate::metrics::Metrics;
use event_reporter::EventReports;
use known_controllers::Candidate;
use peers::Peers;
use producer_ids::ProducerIds;

/// The components that connect a broker to its cluster.
#[derive(Debug)]
pub(crate) struct ClusterServices {
    pub membership: Arc<Membership>,
    pub metadata: Arc<MetadataCache>,
    pub controllers: ControllerClient,
    pub peers: Arc<Peers>,
    pub producer_ids: Arc<ProducerIds>,
    pub events: Arc<EventReports>,
}

impl ClusterServices {
    /// Creates the components. Controllers are reached through `http`, and brokers through
    /// `network`.
    pub fn new(
        config: &BrokerConfig,
        incarnation: IncarnationId,
        http: Client,
        network: Arc<dyn Dialing>,
        metrics: &Metrics,
    ) -> Self {
        let me = config.node_id;
        let membership = Arc::new(Membership::new(me, incarnation));
        let metadata = Arc::new(MetadataCache::new());
        let voters = config.voters.iter().map(|it| (Some(it.id), &it.address));
        let servers = config.bootstrap_servers.iter().map(|it| (None, it));
        let configured = voters.chain(servers).map(|(id, address)| Candidate {
            id,
            address: address.to_string(),
        });
        let controllers =
            ControllerClient::new(http, config.cluster_id.clone(), me, configured.collect());
        let dialer = BrokerDialer::new(network, &config.cluster_id);
        Self {
            peers: Arc::new(Peers::new(me, dialer, Arc::clone(&metadata))),
            producer_ids: Arc::new(ProducerIds::new(
                controllers.clone(),
                Arc::clone(&membership),
            )),
            events: Arc::new(EventReports::new(metrics.events_dropped.clone())),
            membership,
            metadata,
            controllers,
        }
    }

    /// Spawns the background tasks, which run until `stop` is cancelled.
    pub fn start(&self, supervisor: &Supervisor, stop: &CancellationToken) {
        supervisor.spawn(
            "event reporter",
            event_reporter::run(
                Arc::clone(&self.events),
                self.controllers.clone(),
                Arc::clone(&self.membership),
                stop.clone(),
            ),
        );
        supervisor.spawn(
            "producer id manager",
            Arc::clone(&self.producer_ids).prefetch(stop.clone()),
        );
    }
}

/// Waits until the broker is registered, its metadata image includes that registration, and no
/// cluster recovery awaits the operator's confirmation.
pub(crate) async fn joined(membership: &Membership, metadata: &MetadataCache) {
    let mut phase = membership.subscribe();
    let registered = phase.wait_for(|phase| phase.epoch.is_some()).await;
    let epoch = registered.ok().and_then(|phase| phase.epoch);
    let mut offset = metadata.subscribe();
    let _ = offset
        .wait_for(|offset| {
            epoch.is_some_and(|epoch| *offset >= epoch.0) && metadata.image().recovery().is_none()
        })
        .await;
}
