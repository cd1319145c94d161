//! Places replicas in specific log directories, for AlterReplicaLogDirs (KIP-113).
//!
//! Invariant: a replica that holds records, or that the cluster may rely on, is never moved. A
//! replica is recreated in another directory only if it has not started fetching.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kuorum_metadata::MetadataDelta;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{DirectoryId, PartitionIndex};
use tracing::{info, warn};

use super::{Hosted, Key, ReplicaManager};
use crate::replicas::disk_threads::joined;

/// On a broker with several log directories, how long a newly added replica waits for an
/// AlterReplicaLogDirs request before it starts fetching. The wait is needed because Kafka's
/// reassignment tool starts the reassignment first, and sends that request afterwards.
const DIR_REQUEST_WAIT: Duration = Duration::from_secs(2);

/// A topic, a partition and the path of the requested log directory.
pub type DirRequest = (String, PartitionIndex, String);

impl ReplicaManager {
    /// Stores the requested directory of each replica. A replica that is in another directory and
    /// has not started fetching is recreated there. Returns the results in request order.
    ///
    /// # Errors
    /// LOG_DIR_NOT_FOUND or KAFKA_STORAGE_ERROR if the directory is unknown or offline.
    /// REPLICA_NOT_AVAILABLE if the replica does not exist yet; it will be created in that
    /// directory. POLICY_VIOLATION if the request cannot be stored. INVALID_REQUEST, with a
    /// logged warning, if the replica is in another directory and cannot be moved.
    pub async fn place(self: &Arc<Self>, requests: Vec<DirRequest>) -> Vec<Result<(), ErrorCode>> {
        // Take the `applying` lock, so that no replica is created or deleted during the placement.
        let _applying = self.applying.lock().await;
        let this = Arc::clone(self);
        let placed = tokio::task::spawn_blocking(move || {
            let place = |(topic, index, path): &DirRequest| this.place_one(topic, *index, path);
            requests.iter().map(place).collect()
        });
        joined(placed.await).await
    }

    fn place_one(
        self: &Arc<Self>,
        topic: &str,
        index: PartitionIndex,
        path: &str,
    ) -> Result<(), ErrorCode> {
        let log_dirs = self.log_dirs();
        let wanted: DirectoryId = match log_dirs.directory_at(path) {
            Some((directory, true)) if !self.hangs(directory) => directory,
            Some(_) => return Err(ErrorCode::KafkaStorageError),
            None => return Err(ErrorCode::LogDirNotFound),
        };
        let image = self.image();
        let known = image
            .topic(topic)
            .filter(|known| known.partition(index).is_some());
        let Some(hosted) = known.and_then(|known| self.get(known.id, index)) else {
            return match log_dirs.prefer(topic, index, wanted) {
                true => Err(ErrorCode::ReplicaNotAvailable),
                false => Err(ErrorCode::PolicyViolation),
            };
        };
        if hosted.directory == wanted {
            if hosted.awaits_dir_request.swap(false, Ordering::Relaxed) {
                let cause = "created in the requested directory";
                self.set.assign(&self.hosts, &image, hosted.key(), cause);
            }
            return Ok(());
        }
        if hosted.hangs() {
            return Err(ErrorCode::KafkaStorageError);
        }
        if !hosted.awaits_dir_request.load(Ordering::Relaxed) {
            warn!(topic, partition = index, directory = %hosted.directory, wanted = path,
                  "moving a replica between log directories is not supported; reassign it to another broker \
                   and back, naming the directory");
            return Err(ErrorCode::InvalidRequest);
        }
        info!(
            topic,
            partition = index,
            directory = path,
            "recreating an incoming replica in the requested directory"
        );
        let key = hosted.key();
        self.remove(self.set.drop_replicas(&self.hosts, &image, &[key]));
        let made = self
            .set
            .create_in(&self.hosts, &image, wanted, &[key])
            .pop();
        let made = made.ok_or(ErrorCode::KafkaStorageError)?;
        made.awaits_dir_request.store(false, Ordering::Relaxed);
        let cause = "created in another directory";
        self.set.assign(&self.hosts, &image, key, cause);
        Ok(())
    }

    /// Starts a timer for the replicas in `new` that delay their first fetch in case an
    /// AlterReplicaLogDirs request moves them. When it expires, they start to fetch anyway.
    pub(super) fn await_dir_requests(self: &Arc<Self>, new: &[Arc<Hosted>]) {
        let waiting = new
            .iter()
            .filter(|hosted| hosted.awaits_dir_request.load(Ordering::Relaxed));
        let keys: Vec<Key> = waiting.map(|hosted| hosted.key()).collect();
        if keys.is_empty() {
            return;
        }
        let this = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(DIR_REQUEST_WAIT).await;
            if let Some(this) = this.upgrade() {
                this.stop_awaiting_dirs(&keys).await;
            }
        });
    }

    /// Ends the wait for an AlterReplicaLogDirs request for the replicas in `keys`. Those that were
    /// still waiting start to fetch from their leaders.
    pub(super) async fn stop_awaiting_dirs(self: &Arc<Self>, keys: &[Key]) {
        let was_waiting = |key: &Key| {
            let hosted = self.get(key.0, key.1);
            hosted.is_some_and(|hosted| hosted.awaits_dir_request.swap(false, Ordering::Relaxed))
        };
        let delta = MetadataDelta {
            partitions_changed: keys.iter().copied().filter(was_waiting).collect(),
            ..MetadataDelta::default()
        };
        self.apply_again(Some(delta)).await;
    }
}
