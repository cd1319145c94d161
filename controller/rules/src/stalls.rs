//! Remembers the leaders that were replaced because their records reached no running follower.
//!
//! Invariant: a partition is handed over again only after its high watermark has advanced, so a
//! fault that affects every leader shrinks the ISR instead of moving the leadership forever.
//! Nothing here is persisted.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic, Offset};

use super::unverified::Key;

/// How long a stall is remembered. The only way to learn whether the fault is gone is to let the
/// broker lead again. That attempt can stop writes for `replica.lag.time.max.ms`, so it is made
/// rarely.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Stall {
    leader: BrokerId,
    broker_epoch: BrokerEpoch,
    high_watermark: Offset,
    at: Monotonic,
}

/// The latest stall of each partition.
#[derive(Clone, Debug, Default)]
pub struct Stalls {
    latest: BTreeMap<Key, Stall>,
    next_expiry: Monotonic,
}

impl Stalls {
    /// Records a stall and returns `true`, unless nothing has been committed since the partition's
    /// previous stall.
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

    /// Whether the broker's current process has handed this partition over, and not led it since.
    pub(super) fn has_stalled(&self, image: &MetadataImage, key: Key, broker: BrokerId) -> bool {
        self.latest.get(&key).is_some_and(|stall| {
            let is_same_process =
                (image.broker(broker)).is_some_and(|image| image.epoch == stall.broker_epoch);
            let is_replaced = (image.partition(key.0, key.1))
                .is_some_and(|partition| partition.leader != Some(broker));
            stall.leader == broker && is_same_process && is_replaced
        })
    }

    /// Counts the partitions that each broker has handed over, and not led since.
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
