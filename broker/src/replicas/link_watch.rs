//! Finds the brokers that this one cannot reach, for its heartbeats.
//!
//! A recent response to a fetch shows that a link works. Other brokers are probed, because one that
//! has handed over its leaderships is no longer fetched from.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_protocol::BrokerId;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use tokio::time::{MissedTickBehavior, interval};
use tracing::info;

use super::replica_manager::ReplicaManager;
use crate::cluster::peers::Peers;
use crate::cluster::{Membership, MetadataCache};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct LinkWatch {
    /// Connections for probes alone, so that no probe waits behind other requests.
    pub peers: Peers,
    pub metadata: Arc<MetadataCache>,
    pub membership: Arc<Membership>,
    pub replicas: Arc<ReplicaManager>,
}

impl LinkWatch {
    /// Runs until dropped.
    pub(super) async fn run(self) {
        let (mut probes, mut probing) = (FuturesUnordered::new(), BTreeSet::new());
        let mut ticks = interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(broker) = probes.next() => {
                    probing.remove(&broker);
                }
                _ = ticks.tick() => {
                    let image = self.metadata.image();
                    for broker in image.brokers().map(|it| it.id) {
                        if !self.is_in_doubt(broker, PROBE_INTERVAL) {
                            self.membership.set_reachable(broker, true);
                        } else if probing.insert(broker) {
                            probes.push(self.probe(broker));
                        }
                    }
                }
            }
        }
    }

    /// Whether `broker` is an active peer that has answered no fetch for `period`.
    fn is_in_doubt(&self, broker: BrokerId, period: Duration) -> bool {
        broker != self.membership.id
            && self.metadata.image().is_active(broker)
            && !self.replicas.responded_within(broker, period)
    }

    async fn probe(&self, broker: BrokerId) -> BrokerId {
        let request = ApiVersionsRequest::default();
        let answer = self.peers.ask(broker, 0, &request, PROBE_TIMEOUT).await;
        let failure = answer
            .err()
            .filter(|_| self.is_in_doubt(broker, PROBE_TIMEOUT));
        if self.membership.set_reachable(broker, failure.is_none())
            && let Some(cause) = failure
        {
            info!(broker = broker.0, %cause, "cannot reach a broker's internal listener");
        }
        broker
    }
}
