//! Reports the log directory of each new replica to the controllers (KIP-858).
//!
//! At most one request is in flight. Unacknowledged assignments are retried with their current
//! state.
//!
//! Invariant: a new log is reported only once it would survive a power failure, because the
//! controllers treat a reported replica whose log is missing as lost. There is one exception: if
//! the log directory fails first, the replica is reported anyway, so that the controllers do not
//! mistake it for a working one. If its log is still empty, it is then reported as lost.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::rpc::AssignDirectoriesRequest;
use kuorum_protocol::{DirectoryId, PartitionIndex, TopicId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::cluster::{ControllerClient, Membership};
use crate::replicas::replica_manager::ReplicaManager;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How long to wait for further new replicas before syncing their logs to disk and reporting their
/// log directories to the controllers. The wait restarts with each new replica, up to `MAX_LINGER`
/// in total. Topics are often created in bulk, and syncing in the middle of that would keep the
/// disk busy. The delay is safe, because no acknowledged data depends on these syncs.
const LINGER: Duration = Duration::from_millis(500);
const MAX_LINGER: Duration = Duration::from_secs(10);
/// How long a shutdown waits for queued replica-to-directory assignments to reach the controllers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of assignments per request. Logs are synced and reported in batches of this size.
const MAX_ASSIGNMENTS: usize = 200;

/// A replica and its log directory.
pub type Placement = (TopicId, PartitionIndex, DirectoryId);

/// The log directory of each replica whose location has not been reported to the controllers yet.
#[derive(Debug, Default)]
pub struct Placements {
    waiting: Mutex<HashMap<(TopicId, PartitionIndex), DirectoryId>>,
    wake: Notify,
    /// Whether a replica-to-directory assignment is queued or in flight.
    is_pending: watch::Sender<bool>,
    /// Cancelled at shutdown. From then on, assignments are sent at once instead of being batched.
    flushing: CancellationToken,
}

impl Placements {
    /// Queues a report that the replica is in `directory`.
    pub fn push(&self, topic_id: TopicId, index: PartitionIndex, directory: DirectoryId) {
        let mut waiting = self.waiting.lock();
        waiting.insert((topic_id, index), directory);
        self.is_pending.send_replace(true);
        self.wake.notify_one();
    }

    /// Reports the queued replica-to-directory assignments at once, and waits for the controllers'
    /// response.
    ///
    /// This is done at shutdown, because a disk may be missing when the broker next starts. The
    /// controllers can tell that a replica's records are on the missing disk, and wait for that
    /// disk, only if they have received the assignment.
    pub async fn flush(&self) {
        self.flushing.cancel();
        let mut is_pending = self.is_pending.subscribe();
        let reported = is_pending.wait_for(|is_pending| !is_pending);
        if timeout(FLUSH_TIMEOUT, reported).await.is_err() {
            warn!("the directories of new replicas will be reported after the next start");
        }
    }

    /// Waits until a replica's log directory is queued for reporting. Then waits until no further
    /// replicas are being queued, but for at most `MAX_LINGER`.
    async fn settle(&self) {
        self.wake.notified().await;
        let at_last = Instant::now() + MAX_LINGER;
        while Instant::now() < at_last {
            let until = at_last.min(Instant::now() + LINGER);
            let next = self.flushing.run_until_cancelled(self.wake.notified());
            if self.flushing.is_cancelled() || timeout_at(until, next).await.is_err() {
                return;
            }
        }
    }

    /// Returns the next batch of assignments to send to the controllers. The previous batch must
    /// already have been acknowledged or requeued.
    fn take(&self) -> Vec<Placement> {
        let mut waiting = self.waiting.lock();
        self.is_pending.send_replace(!waiting.is_empty());
        let keys: Vec<_> = waiting.keys().take(MAX_ASSIGNMENTS).copied().collect();
        keys.into_iter()
            .filter_map(|key| {
                waiting
                    .remove(&key)
                    .map(|directory| (key.0, key.1, directory))
            })
            .collect()
    }

    /// Queues the replicas' log directories from a failed request for reporting again. Skips any
    /// replica for which a newer directory has been queued meanwhile.
    fn put_back(&self, batch: Vec<Placement>) {
        let mut waiting = self.waiting.lock();
        for (topic_id, index, directory) in batch {
            waiting.entry((topic_id, index)).or_insert(directory);
        }
    }
}

/// Reports to the controllers which log directory each queued replica is in, until `stop` is
/// cancelled.
pub async fn run(
    placements: Arc<Placements>,
    replicas: Arc<ReplicaManager>,
    controllers: ControllerClient,
    membership: Arc<Membership>,
    stop: CancellationToken,
) {
    loop {
        let batch = placements.take();
        if batch.is_empty() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = placements.settle() => continue,
            }
        }
        let batch = replicas.settled(batch).await;
        if batch.is_empty() {
            continue;
        }
        let told = match membership.epoch() {
            None => Err("not registered yet".to_owned()),
            Some(broker_epoch) => {
                let request = AssignDirectoriesRequest {
                    broker_id: membership.id,
                    broker_epoch,
                    assignments: batch.clone(),
                };
                tokio::select! {
                    () = stop.cancelled() => return,
                    told = controllers.assign_directories(&request, REQUEST_TIMEOUT) => {
                        told.map_err(|error| error.to_string())
                    }
                }
            }
        };
        if let Err(cause) = told {
            info!(%cause, placements = batch.len(),
                  "directory assignments could not be sent to the controllers; retrying");
            placements.put_back(batch);
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(RETRY_BACKOFF) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn push(placements: &Placements, index: PartitionIndex) {
        let id = Uuid::from_u128(1);
        placements.push(TopicId(id), index, DirectoryId(id));
    }

    #[tokio::test(start_paused = true)]
    async fn reports_linger_while_placements_arrive_but_not_forever() {
        let placements = Placements::default();
        for (every, taken_after) in [(10_000, LINGER), (400, MAX_LINGER)] {
            let began = Instant::now();
            let coming = async {
                for index in 0..=PartitionIndex::MAX {
                    push(&placements, index);
                    tokio::time::sleep(Duration::from_millis(every)).await;
                }
            };
            tokio::select! {
                () = coming => unreachable!("they come without end"),
                () = placements.settle() => {}
            }
            let took = began.elapsed();
            assert!(
                (taken_after..=taken_after + LINGER).contains(&took),
                "one every {every} ms: {took:?}"
            );
            assert!(!placements.take().is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flush_ends_the_linger_and_waits_for_the_response() {
        let round_trip = Duration::from_millis(10);
        for (response_time, flushed_after) in
            [(round_trip, round_trip), (MAX_LINGER, FLUSH_TIMEOUT)]
        {
            let (placements, began) = (Placements::default(), Instant::now());
            push(&placements, 0);
            let sender = async {
                placements.settle().await;
                while !placements.take().is_empty() {
                    tokio::time::sleep(response_time).await;
                }
            };
            let flush = async {
                placements.flush().await;
                began.elapsed()
            };
            assert_eq!(tokio::join!(sender, flush).1, flushed_after);
        }
    }
}
