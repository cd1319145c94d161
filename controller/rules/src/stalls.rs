//! Remembers stalls: cases in which a leader was replaced because its records reached no running
//! follower.
//!
//! Invariant: a partition's leader is replaced for this reason again only after the high watermark
//! has advanced. A fault that affects every leader therefore shrinks the ISR, instead of moving the
//! leadership forever. Nothing here is persisted.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_protocol::{BrokerEpoch, BrokerId, Monotonic, Offset};

use super::unverified::Key;

/// How long the controller remembers that a leader was replaced because its records reached no
/// follower. The only way to learn whether the fault is gone is to let the broker lead again. That
/// attempt can stop writes for `replica.lag.time.max.ms`, so it is made rarely.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Stall {
    leader: BrokerId,
    broker_epoch: BrokerEpoch,
    high_watermark: Offset,
    at: Monotonic,
}

/// For each partition, the latest case in which its leader was replaced because its records reached
/// no follower.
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

    /// Whether the broker's current process lost this partition's leadership because its records
    /// reached no follower, and has not led the partition since.
    pub(super) fn has_stalled(&self, image: &MetadataImage, key: Key, broker: BrokerId) -> bool {
        self.latest.get(&key).is_some_and(|stall| {
            let is_same_process =
                (image.broker(broker)).is_some_and(|image| image.epoch == stall.broker_epoch);
            let is_replaced = (image.partition(key.0, key.1))
                .is_some_and(|partition| partition.leader != Some(broker));
            stall.leader == broker && is_same_process && is_replaced
        })
    }

    /// Counts, for each broker, the partitions whose leadership it lost because its records reached
    /// no follower, and that it has not led since.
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
