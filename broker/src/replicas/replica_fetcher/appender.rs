//! Appends fetched records in a separate task for each log directory, so that on a broker with
//! several disks, one slow disk does not delay the others.
//!
//! Invariant: the records of one replica are appended in the order in which they arrived. The
//! queues are bounded, because the leader limits how much it sends beyond what this follower has
//! stored.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_partition::replica_set::Key;
use kuorum_process::Supervisor;
use kuorum_protocol::DirectoryId;
use kuorum_transport::coop::yield_now;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::FETCHER;
use super::response::{FetchedPartition, ResponseHandler};
use crate::replicas::disk_threads::run_blocking;

/// One fetcher's appends that have not finished.
#[derive(Clone, Debug, Default)]
pub(super) struct Appender(Arc<Mutex<Queues>>);

#[derive(Debug, Default)]
struct Queues {
    /// The fetched records that wait to be appended, by log directory. A directory is in this map
    /// for as long as its append task runs.
    waiting: HashMap<DirectoryId, Vec<FetchedPartition>>,
    /// How many responses of each replica are waiting or being appended.
    unfinished: HashMap<Key, usize>,
}

impl Appender {
    pub(super) fn is_appending(&self, key: Key) -> bool {
        self.0.lock().unfinished.contains_key(&key)
    }

    /// Queues `arrived` for appending. `wake` is notified whenever some of it has been appended.
    pub(super) fn submit(
        &self,
        arrived: Vec<FetchedPartition>,
        handler: &ResponseHandler,
        supervisor: &Supervisor,
        wake: &Arc<Notify>,
    ) {
        let mut started = Vec::new();
        let mut queues = self.0.lock();
        for mut one in arrived {
            let directory = one.0.directory;
            let unfinished = queues.unfinished.entry(one.0.key()).or_default();
            // These records must wait behind an earlier append, so copy them. They are a slice of
            // the whole response's buffer. While a disk hangs, even a small slice would keep that
            // whole buffer in memory.
            if *unfinished > 0 {
                one.2.records = one.2.records.as_deref().map(Bytes::copy_from_slice);
            }
            *unfinished += 1;
            let queue = queues.waiting.entry(directory).or_insert_with(|| {
                started.push(directory);
                Vec::new()
            });
            queue.push(one);
        }
        drop(queues);
        for directory in started {
            let (appender, handler, wake) = (self.clone(), handler.clone(), Arc::clone(wake));
            supervisor.spawn_finite(FETCHER, async move {
                while let Some(arrived) = appender.take(directory) {
                    let keys: Vec<_> = arrived.iter().map(|(hosted, ..)| hosted.key()).collect();
                    // Each append wakes the fetcher task, which Tokio then queues for this worker
                    // only. Without `run_blocking`, an append to a hung disk would stall the
                    // fetcher, and with it replication to the other log directories.
                    run_blocking(|| handler.take_partitions(arrived, false));
                    appender.finish(keys);
                    wake.notify_one();
                    yield_now().await;
                }
            });
        }
    }

    /// Takes the fetched records that wait to be appended in `directory`. Returns `None` if there
    /// are none, and the directory's append task must then end.
    fn take(&self, directory: DirectoryId) -> Option<Vec<FetchedPartition>> {
        let waiting = &mut self.0.lock().waiting;
        let arrived = std::mem::take(waiting.get_mut(&directory)?);
        if arrived.is_empty() {
            waiting.remove(&directory);
            return None;
        }
        Some(arrived)
    }

    fn finish(&self, keys: Vec<Key>) {
        let unfinished = &mut self.0.lock().unfinished;
        for key in keys {
            if let Entry::Occupied(mut count) = unfinished.entry(key) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}
