//! Remembers leader stalls. In a stall, no running follower receives the leader's records, and the
//! controller replaces the leader.
//!
//! Invariant: the controller replaces a partition's stalled leader a second time only if the high
//! watermark has advanced since the first time. Otherwise it lets the ISR shrink. This rule keeps
//! the leadership from moving around forever when a fault affects every leader. Nothing here is
//! persisted.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic, Offset};

use super::unverified::Key;

/// After replacing a leader whose records reached no follower, the controller avoids electing that
/// broker again for this long. The period is long, because electing the broker is risky: if the
/// fault is still there, writes can stop for `replica.lag.time.max.ms`. There is no other way to
/// test whether the fault is gone.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Stall {
    leader: BrokerId,
    broker_epoch: BrokerEpoch,
    high_watermark: Offset,
    at: Monotonic,
}

/// The latest stall of each partition. A stall is recorded when the controller replaces a leader
/// because no follower receives its records.
#[derive(Clone, Debug, Default)]
pub struct Stalls {
    latest: BTreeMap<Key, Stall>,
    next_expiry: Monotonic,
}

impl Stalls {
    /// Records that `leader` is being replaced because its records reach no follower, and returns
    /// `true`. If nothing has been committed since the partition's previous stall, returns `false`
    /// instead.
    pub(super) fn try_record(
        &mut self,
        key: Key,
        leader: &BrokerImage,
        high_watermark: Offset,
        now: Monotonic,
    ) -> bool {
        let latest = self.latest.get(&key);
        let has_committed = latest.is_none_or(|stall| high_watermark > stall.high_watermark);
        if has_committed {
            let stall = Stall {
                leader: leader.id,
                broker_epoch: leader.epoch,
                high_watermark,
                at: now,
            };
            self.latest.insert(key, stall);
        }
        has_committed
    }

    pub(super) fn expire(&mut self, now: Monotonic) {
        if now >= self.next_expiry {
            self.next_expiry = now + EXPIRY_INTERVAL;
            (self.latest).retain(|_, stall| now.since(stall.at) < REMEMBERED_FOR);
        }
    }

    /// Whether `broker` was replaced as this partition's leader because no follower received its
    /// records. Returns `false` if the broker has restarted since then, or is the leader again.
    pub(super) fn has_stalled(&self, image: &MetadataImage, key: Key, broker: BrokerId) -> bool {
        self.latest.get(&key).is_some_and(|stall| {
            let is_same_process =
                (image.broker(broker)).is_some_and(|image| image.epoch == stall.broker_epoch);
            let is_replaced = (image.partition(key.0, key.1))
                .is_some_and(|partition| partition.leader != Some(broker));
            stall.leader == broker && is_same_process && is_replaced
        })
    }

    /// Returns, for each broker, the number of partitions in which it was replaced as leader
    /// because no follower received its records. Partitions that the broker now leads again are not
    /// counted.
    pub fn by_broker(&self, image: &MetadataImage) -> BTreeMap<BrokerId, usize> {
        let mut counts = BTreeMap::new();
        for (key, stall) in &self.latest {
            if self.has_stalled(image, *key, stall.leader) {
                *counts.entry(stall.leader).or_default() += 1;
            }
        }
        counts
    }
}
