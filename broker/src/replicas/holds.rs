//! Keeps track of when this broker must delay ("hold") `acks=1` writes because a leader may change.
//! For the affected partitions, it also finds the followers that could take over ("successors"),
//! which heartbeats report. The rules are in [`kuorum_replication::hold`].

use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::hold::Successors;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::LeaderEpoch;
use kuorum_replication::hold::OUTAGE_WAIT;
use kuorum_transport::Clock;
use kuorum_transport::coop::consume_budget;
use tracing::warn;

use super::replica_manager::ReplicaManager;
use crate::cluster::{Membership, MetadataCache};

/// The shortest and the longest interval between two checks of whether the followers have caught
/// up, while writes are delayed for a change of leader. A follower without a backlog catches up in
/// about one fetch.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct HoldWatch {
    pub metadata: Arc<MetadataCache>,
    pub membership: Arc<Membership>,
    pub replicas: Arc<ReplicaManager>,
    pub clock: Clock,
}

impl HoldWatch {
    /// Runs the task that starts and ends the delaying of `acks=1` writes, until the future is
    /// dropped.
    pub(super) async fn run(self) {
        let holds = self.membership.holds();
        let (mut changes, mut applied) = (holds.subscribe(), self.metadata.subscribe());
        let mut poll_interval = MIN_POLL_INTERVAL;
        loop {
            let offset = *applied.borrow_and_update();
            holds.send_if_modified(|holds| holds.on_applied(offset));
            if holds.send_if_modified(|holds| holds.tick(self.clock.now().monotonic)) {
                warn!(
                    waited = ?OUTAGE_WAIT,
                    "no controller answers; taking acks=1 writes again, although another broker may lead"
                );
            }
            let next_tick = changes.borrow_and_update().next_tick();
            let next_poll = match self.find_successors().await {
                true => {
                    poll_interval = (poll_interval * 2).min(MAX_POLL_INTERVAL);
                    Some(self.clock.now().monotonic + poll_interval / 2)
                }
                false => {
                    poll_interval = MIN_POLL_INTERVAL;
                    None
                }
            };
            let due = next_tick.into_iter().chain(next_poll).min();
            tokio::select! {
                biased;
                Ok(()) = changes.changed() => {}
                Ok(()) = applied.changed() => {}
                () = self.clock.sleep_until(due.unwrap_or_default()), if due.is_some() => {}
            }
        }
    }

    /// For each partition whose writes are delayed for a change of leader, finds the followers that
    /// could take over ("successors"). Sends a heartbeat at once if they have changed. Returns
    /// whether the controller is waiting for the successors of any partition.
    async fn find_successors(&self) -> bool {
        let holds = self.membership.holds();
        let awaited: Vec<_> = holds.borrow().awaited().collect();
        if awaited.is_empty() {
            return false;
        }
        let mut found = Vec::new();
        for (key, began_by) in awaited {
            found.extend((self.successors(key)).map(|successors| ((key, began_by), successors)));
            consume_budget().await;
        }
        let mut has_news = false;
        holds.send_if_modified(|holds| {
            for (item, successors) in found {
                has_news |= holds.set_successors(item, successors);
            }
            // Do not wake the delayed writes: recording which followers could take over does not
            // let them continue.
            false
        });
        if has_news {
            self.membership.send_heartbeat();
        }
        true
    }

    fn successors(&self, (topic_id, index): Key) -> Option<Successors> {
        // Read the image before looking up the replica. An image is published only after its
        // replicas have been created. So if the lookup finds no replica, this broker really has no
        // log for the partition.
        let image = self.metadata.image();
        if let Some(hosted) = self.replicas.get(topic_id, index) {
            // If the partition's lock is busy, the next poll tries again.
            return (!hosted.hangs())
                .then(|| hosted.try_with(|partition, _| partition.successors()))?;
        }
        // This broker has no log for the partition, so it has no records that could be lost. Any
        // broker can take over.
        let partition = image.partition(topic_id, index);
        Some(Successors {
            leader_epoch: partition
                .map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch),
            replicas: image.brokers().map(|broker| broker.id).collect(),
        })
    }
}
