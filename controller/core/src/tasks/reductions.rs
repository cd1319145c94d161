//! Asks brokers to check a replica for damage before a reassignment makes it the partition's only
//! replica. [`kuorum_rules::reductions`] selects the replicas.
//!
//! A check that finds damage starts a repair, and is repeated until it finds no damage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::scrub::VerifyReplica;
use kuorum_protocol::{BrokerId, Offset};
use kuorum_rules::reductions::Replica;
use kuorum_transport::Clock;

use crate::active::Active;
use crate::broker_client::{BrokerClient, QueryResult};

const INTERVAL: Duration = Duration::from_millis(500);

/// The range of a replica's offsets that remains to be read. The end is the log's end at the time
/// of the first request.
type Remaining = (Offset, Option<Offset>);

/// The checks of one broker's replicas, which run one at a time.
#[derive(Default)]
struct Checks {
    waiting: Vec<Replica>,
    remaining: BTreeMap<Replica, Remaining>,
}

/// Asks brokers to check replicas for damage, whenever a reassignment is waiting for such a check.
/// Runs until the future is dropped.
pub async fn run(active: Active, brokers: BrokerClient, cluster_id: String, clock: Clock) {
    let mut checked = BTreeSet::new();
    let mut by_broker: BTreeMap<BrokerId, Checks> = BTreeMap::new();
    loop {
        let wanted = active.exchange_checked(&checked);
        checked.retain(|replica| wanted.contains(replica));
        for checks in by_broker.values_mut() {
            checks.waiting.clear();
            checks
                .remaining
                .retain(|replica, _| wanted.contains(replica));
        }
        for replica in wanted.difference(&checked) {
            by_broker
                .entry(replica.2)
                .or_default()
                .waiting
                .push(*replica);
        }
        by_broker.retain(|_, checks| !checks.waiting.is_empty());
        let image = active.projected().filter(|_| !by_broker.is_empty());
        let image = image.unwrap_or_default();
        let steps = by_broker.values_mut();
        let steps = steps.map(|checks| checks.step(&brokers, &image, &cluster_id));
        let steps: Vec<_> = join_all(steps).await.into_iter().flatten().collect();
        if steps.is_empty() {
            clock.sleep(INTERVAL).await;
        }
        checked.extend(steps.into_iter().flatten());
    }
}

impl Checks {
    /// Asks the broker to check the next part of a waiting replica, trying each replica in order
    /// until one check succeeds. Returns:
    /// - `Some(Some(replica))` if that replica is now fully checked,
    /// - `Some(None)` if more of that replica remains to be checked,
    /// - `None` if no replica made progress.
    async fn step(
        &mut self,
        brokers: &BrokerClient,
        image: &MetadataImage,
        cluster_id: &str,
    ) -> Option<Option<Replica>> {
        for &replica @ (topic_id, partition, broker) in &self.waiting {
            let (from, end) = self.remaining.remove(&replica).unwrap_or_default();
            let part = VerifyReplica {
                topic_id,
                partition,
                from,
                by_record: false,
            };
            let broker = image.broker(broker).filter(|broker| !broker.fenced)?;
            let read = match brokers.try_verify(broker, cluster_id, &part).await {
                QueryResult::Found(read) if read.damaged_at.is_none() => read,
                QueryResult::Found(_) => continue,
                // The broker runs an older release that cannot check replicas. Treat the check as
                // complete.
                QueryResult::NotFound => return Some(Some(replica)),
                QueryResult::Failed => {
                    self.remaining.insert(replica, (from, end));
                    continue;
                }
            };
            let end = end.map_or(read.end, |end| end.min(read.end));
            if read.until >= end {
                return Some(Some(replica));
            }
            self.remaining.insert(replica, (read.until, Some(end)));
            return Some(None);
        }
        None
    }
}
