//! Finds the brokers that this broker cannot reach. The result goes into heartbeats, and to the
//! partitions that this broker leads.
//!
//! A broker counts as reachable if part of a Fetch response has recently arrived from it. All other
//! brokers are probed, because nobody fetches from a broker that leads no partition. Heartbeats
//! also name the leaders whose links are saturated. On such a link, probes and records are delayed
//! even though nothing is broken.
//!
//! Every broker is also probed now and then to measure its distance, for the slow-write metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::messages::api_versions::ApiVersionsRequest;
use kuorum_protocol::{BrokerEpoch, BrokerId};
use kuorum_transport::coop::consume_budget;
use kuorum_transport::{CallError, Clock};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::info;

use super::replica_manager::ReplicaManager;
use crate::cluster::peers::Peers;
use crate::cluster::round_trip::RoundTrip;
use crate::cluster::{Membership, MetadataCache};
use crate::metrics::Metrics;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a broker whose link works is probed to measure the round trip.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// Maps each broker whose last probe failed to the broker epoch that it had when the probe began.
type Failures = BTreeMap<BrokerId, BrokerEpoch>;

pub(super) struct LinkWatch {
    /// Connections for probes alone, so that no probe waits behind other requests.
    pub peers: Peers,
    pub metadata: Arc<MetadataCache>,
    pub membership: Arc<Membership>,
    pub replicas: Arc<ReplicaManager>,
    pub clock: Clock,
    pub metrics: Arc<Metrics>,
}

impl LinkWatch {
    /// Runs until dropped.
    pub(super) async fn run(self) {
        let (mut probes, mut probing) = (FuturesUnordered::new(), BTreeSet::new());
        let mut ticks = interval(PROBE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut failures, mut applied) = (Failures::new(), self.metadata.subscribe());
        let mut round_trips = BTreeMap::<BrokerId, (RoundTrip, Instant)>::new();
        loop {
            tokio::select! {
                biased;
                Some((broker, epoch, result)) = probes.next() => {
                    probing.remove(&broker);
                    match &result {
                        Err(cause) if self.is_in_doubt(broker, PROBE_TIMEOUT) => {
                            record(&mut failures, broker, epoch, cause);
                        }
                        _ => _ = failures.remove(&broker),
                    }
                    if let Ok(took) = result {
                        let now = Instant::now();
                        let known = round_trips.entry(broker).or_insert((RoundTrip::default(), now));
                        known.0.record(took);
                        known.1 = now;
                    }
                }
                _ = ticks.tick() => {
                    let image = self.metadata.image();
                    round_trips.retain(|id, _| image.is_active(*id));
                    for broker in image.brokers() {
                        let is_in_doubt = self.is_in_doubt(broker.id, PROBE_INTERVAL);
                        if !is_in_doubt {
                            failures.remove(&broker.id);
                        }
                        let measured = round_trips.get(&broker.id).map(|(_, at)| at.elapsed());
                        let is_due = self.is_active_peer(broker.id)
                            && measured.is_none_or(|age| age >= MEASURE_INTERVAL);
                        if (is_in_doubt || is_due) && probing.insert(broker.id) {
                            probes.push(self.probe(broker.id, broker.epoch));
                        }
                    }
                    drop(image);
                    let longest = round_trips.values().filter_map(|(it, _)| it.estimate()).max();
                    self.metrics.slow_writes.set_round_trip(longest.unwrap_or_default());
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

    fn is_active_peer(&self, broker: BrokerId) -> bool {
        broker != self.membership.id && self.metadata.image().is_active(broker)
    }

    /// Whether `broker` is an active peer from which no fetcher has received anything for `period`.
    fn is_in_doubt(&self, broker: BrokerId, period: Duration) -> bool {
        self.is_active_peer(broker) && !self.replicas.responded_within(broker, period)
    }

    /// Probes `broker`. Returns its id and epoch, and how long it took to answer.
    async fn probe(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> (BrokerId, BrokerEpoch, Result<Duration, CallError>) {
        let (request, sent) = (ApiVersionsRequest::default(), Instant::now());
        let answer = self.peers.ask(broker, 0, &request, PROBE_TIMEOUT).await;
        (broker, epoch, answer.map(|_| sent.elapsed()))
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
