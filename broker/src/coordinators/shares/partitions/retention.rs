//! Keeps retention from removing failed records before they are written to a dead-letter topic.
//!
//! The leader knows a share-partition's failed records only while the share-partition is loaded. So
//! retention pauses after an election, and after a share-partition is unloaded. The leader then
//! reads each group's state from the share coordinator, and loads the share-partitions that still
//! have records to dead-letter. After that, retention resumes.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kuorum_coordinator::share::state::{ShareKey, StateVersion};
use kuorum_metadata::image::configs::SHARE_GROUP_STATE;
use kuorum_partition::replica_set::Key;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{LeaderEpoch, Now};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::{MAINTENANCE_INTERVAL, SharePartitions};
use crate::coordinators::group_configs::share_settings;
use crate::coordinators::shares::led_partition::LedPartition;
use crate::replicas::hosted::Hosted;

/// The most partitions whose share state is read from the share coordinators concurrently.
const CONCURRENT_SEARCHES: usize = 256;

/// The partitions in which retention may have to keep records that must still be dead-lettered.
#[derive(Default)]
struct Holds(BTreeMap<Key, Hold>);

struct Hold {
    hosted: Arc<Hosted>,
    /// The share-partitions of the groups that have a dead-letter topic.
    groups: Vec<Arc<LedPartition>>,
    /// The leader epoch in which a search last confirmed that `groups` includes every
    /// share-partition with records to dead-letter.
    complete_in: Option<LeaderEpoch>,
}

impl SharePartitions {
    /// Keeps telling each partition's retention which records must stay until they are
    /// dead-lettered. Runs until the future is dropped.
    pub(super) async fn hold_retention(&self) {
        let holds = Mutex::new(Holds::default());
        tokio::join!(self.update_holds(&holds), self.search_stored_states(&holds));
    }

    async fn update_holds(&self, holds: &Mutex<Holds>) {
        loop {
            sleep(MAINTENANCE_INTERVAL).await;
            let (mut holds, now) = (holds.lock(), self.resources.clock.now());
            for group in self.all().into_iter().filter(|it| it.writes_letters()) {
                holds.of(group.hosted()).add(group);
            }
            holds.0.retain(|_, hold| hold.apply(now));
        }
    }

    async fn search_stored_states(&self, holds: &Mutex<Holds>) {
        let mut was_failing = false;
        loop {
            sleep(MAINTENANCE_INTERVAL).await;
            let mut searches = Vec::new();
            for (hosted, epoch) in self.awaiting_holds() {
                searches.push(self.search(hosted, epoch, holds));
            }
            let results = stream::iter(searches).buffer_unordered(CONCURRENT_SEARCHES);
            let results: Vec<Result<(), ErrorCode>> = results.collect().await;
            let mut errors = results.into_iter().filter_map(Result::err);
            let error = errors.find(|error| *error != ErrorCode::NotLeaderOrFollower);
            if let Some(error) = error.filter(|_| !was_failing) {
                warn!(
                    %error,
                    "share groups' failed records cannot be loaded; retention waits for up to five minutes"
                );
            }
            was_failing = error.is_some();
        }
    }

    /// Returns the partitions led by this broker whose retention is paused until their share
    /// groups' state has been read from the share coordinators.
    fn awaiting_holds(&self) -> Vec<(Arc<Hosted>, LeaderEpoch)> {
        let image = self.resources.metadata.image();
        // If no group has a dead-letter topic, skip the cost of visiting every replica.
        if image.dead_letter_groups().next().is_none() {
            return Vec::new();
        }
        let awaiting = self.replicas.all().into_iter().filter_map(|hosted| {
            let (epoch, leader) = image
                .partition(hosted.topic_id, hosted.index)
                .map(|partition| (partition.leader_epoch, partition.leader))?;
            let awaits = leader == Some(self.resources.config.node_id)
                && !hosted.hangs()
                && hosted.try_with(|log, _| log.is_retention_hold_unknown())?;
            awaits.then_some((hosted, epoch))
        });
        awaiting.collect()
    }

    /// Loads each share-partition of `hosted` that still has records to dead-letter.
    async fn search(
        &self,
        hosted: Arc<Hosted>,
        epoch: LeaderEpoch,
        holds: &Mutex<Holds>,
    ) -> Result<(), ErrorCode> {
        let mut found = Vec::new();
        for key in self.keys_with_letters(&hosted) {
            if Box::pin(self.owes_letters(&key)).await? {
                found.push(self.current(&key).await?);
            }
        }
        let mut holds = holds.lock();
        let hold = holds.of(&hosted);
        found.into_iter().for_each(|group| hold.add(group));
        hold.complete_in = Some(epoch);
        hold.apply(self.resources.clock.now());
        Ok(())
    }

    fn keys_with_letters(&self, hosted: &Hosted) -> Vec<ShareKey> {
        let image = self.resources.metadata.image();
        // If the share state topic does not exist, no state is stored. Return early, because a read
        // would create the topic.
        if image.topic(SHARE_GROUP_STATE).is_none() {
            return Vec::new();
        }
        let groups = image.dead_letter_groups();
        let keys = groups.map(|group| ShareKey::new(group, hosted.topic_id, hosted.index));
        keys.collect()
    }

    /// Whether the share coordinator's state for `key` has records that must still be
    /// dead-lettered. The read does not fence the partition's leader.
    async fn owes_letters(&self, key: &ShareKey) -> Result<bool, ErrorCode> {
        let resources = &self.resources;
        if resources.store.summary(key).await?.version == StateVersion::ABSENT {
            return Ok(false);
        }
        let stored = resources.store.load(key, LeaderEpoch::UNKNOWN).await?;
        let image = resources.metadata.image();
        Ok(stored.owes_letters(&share_settings(&resources.config.share, &image, &key.group)))
    }
}

impl Holds {
    fn of(&mut self, hosted: &Arc<Hosted>) -> &mut Hold {
        let hold = self.0.entry(hosted.key()).or_insert_with(|| Hold {
            hosted: Arc::clone(hosted),
            groups: Vec::new(),
            complete_in: None,
        });
        // Replace the handle, because the replica may have left this broker and returned.
        hold.hosted = Arc::clone(hosted);
        hold
    }
}

impl Hold {
    fn add(&mut self, group: Arc<LedPartition>) {
        if !self.groups.iter().any(|known| Arc::ptr_eq(known, &group)) {
            self.groups.push(group);
        }
    }

    /// Tells retention which records to keep, and starts dead-lettering the failed records that
    /// retention is waiting to remove. Returns whether this method must be called again.
    fn apply(&mut self, now: Now) -> bool {
        let mut groups = self.groups.clone();
        groups.retain(|group| group.writes_letters());
        let lowest = groups.iter().filter_map(|it| it.retention_hold()).min();
        // Read `lowest` first, and only then check for share-partitions that have ended. An ended
        // share-partition reports no offset to keep. In the opposite order, a share-partition could
        // end between the two steps, and its failed records would go unnoticed.
        let count = groups.len();
        groups.retain(|group| !group.has_ended());
        let wanted = self.hosted.try_with(|log, _| {
            if groups.len() < count {
                log.await_retention_hold(now);
            } else if self.complete_in == Some(log.leader_hint().leader_epoch) {
                log.confirm_retention_hold();
            }
            log.hold_retention(lowest)
        });
        // If the partition's lock was busy, ask to be called again.
        let Some(wanted) = wanted else { return true };
        if let Some(end) = wanted {
            groups.iter().for_each(|group| group.expire_blocked(end));
        }
        (self.groups, self.complete_in) = (groups, None);
        !self.groups.is_empty()
    }
}
