//! Finds the brokers that this broker cannot reach. The result goes into heartbeats, and to the
//! partitions that this broker leads.
//!
//! A broker counts as reachable if part of a Fetch response has recently arrived from it. All other
//! brokers are probed, because nobody fetches from a broker that leads no partition. Heartbeats
//! also name the leaders whose links are saturated. On such a link, probes and records are delayed
//! even though nothing is broken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use kuorum_protocol::{BrokerEpoch, BrokerId};
use kuorum_transport::{CallError, Clock};
use tokio::task::coop::consume_budget;
use tokio::time::{MissedTickBehavior, interval};
use tracing::info;

use super::replica_manager::ReplicaManager;
use crate::cluster::peers::Peers;
use crate::cluster::{Membership, MetadataCache};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maps each broker whose last probe failed to the broker epoch that it had when the probe began.
type Failures = BTreeMap<BrokerId, BrokerEpoch>;

pub(super) struct LinkWatch {
    /// Connections for probes alone, so that no probe waits behind other requests.
    pub peers: Peers,
    pub metadata: Arc<MetadataCache>,
    pub membership: Arc<Membership>,
    pub replicas: Arc<ReplicaManager>,
    pub clock: Clock,
}

impl LinkWatch {
    /// Runs until dropped.
    pub(super) async fn run(self) {
        let (mut probes, mut probing) = (FuturesUnordered::new(), BTreeSet::new());
        let mut ticks = interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut failures, mut applied) = (Failures::new(), self.metadata.subscribe());
        loop {
            tokio::select! {
                biased;
                Some((broker, epoch, failure)) = probes.next() => {
                    probing.remove(&broker);
                    match failure {
                        Some(cause) => record(&mut failures, broker, epoch, &cause),
                        None => _ = failures.remove(&broker),
                    }
                }
                _ = ticks.tick() => {
                    for broker in self.metadata.image().brokers() {
                        if !self.is_in_doubt(broker.id, PROBE_INTERVAL) {
                            failures.remove(&broker.id);
                        } else if probing.insert(broker.id) {
                            probes.push(self.probe(broker.id, broker.epoch));
                        }
                    }
                    self.membership.set_saturated(self.replicas.saturated());
                    self.notify_leaders(&failures).await;
                }
                Ok(()) = applied.changed(), if !failures.is_empty() => {}
            }
            drop_outdated(&mut failures, &self.metadata.image());
            self.membership
                .set_unreachable(failures.keys().copied().collect());
        }
    }

    /// Passes the unreachable brokers to each partition that this broker leads. This is needed only
    /// while heartbeats fail. Otherwise, this broker learns from the metadata if it has been
    /// replaced as leader.
    async fn notify_leaders(&self, failures: &Failures) {
        if failures.is_empty() || !self.membership.heartbeat_failed() {
            return;
        }
        let brokers = failures.keys().copied().collect();
        for hosted in self.replicas.all() {
            let now = self.clock.now();
            // If the partition's lock is busy, the partition is notified at the next tick.
            hosted.try_with(|partition, effects| partition.on_unreachable(&brokers, now, effects));
            consume_budget().await;
        }
    }

    /// Whether `broker` is an active peer from which no fetcher has received anything for `period`.
    fn is_in_doubt(&self, broker: BrokerId, period: Duration) -> bool {
        broker != self.membership.id
            && self.metadata.image().is_active(broker)
            && !self.replicas.responded_within(broker, period)
    }

    /// Probes `broker`. Returns its id and epoch, with the error if it seems unreachable.
    async fn probe(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> (BrokerId, BrokerEpoch, Option<CallError>) {
        let request = ApiVersionsRequest::default();
        let answer = self.peers.ask(broker, 0, &request, PROBE_TIMEOUT).await;
        let failure = answer
            .err()
            .filter(|_| self.is_in_doubt(broker, PROBE_TIMEOUT));
        (broker, epoch, failure)
    }
}

fn record(failures: &mut Failures, broker: BrokerId, epoch: BrokerEpoch, cause: &CallError) {
    if failures.insert(broker, epoch).is_none() {
        info!(broker = broker.0, %cause, "cannot reach a broker's internal listener");
    }
}

/// Drops the failed probes of brokers that have since restarted or left. Such a probe says nothing
/// about the broker's new process. If it were reported, the controller would treat the link as
/// broken before the next probe could correct the report.
fn drop_outdated(failures: &mut Failures, image: &MetadataImage) {
    failures.retain(|id, epoch| {
        image.is_active(*id)
            && image
                .broker(*id)
                .is_some_and(|broker| broker.epoch == *epoch)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestBroker;

    #[tokio::test]
    async fn a_failed_probe_counts_only_for_the_registration_that_it_was_sent_to() {
        let image = TestBroker::with(&[]).await.services.metadata.image();
        let current = image.broker(BrokerId(2)).unwrap().epoch;
        for (broker, epoch, counts) in [
            (2, current, true),
            (2, BrokerEpoch(current.0 - 1), false),
            (9, current, false),
        ] {
            let mut failures = Failures::from([(BrokerId(broker), epoch)]);
            drop_outdated(&mut failures, &image);
            assert_eq!(!failures.is_empty(), counts, "{broker}, {epoch:?}");
        }
    }
}
