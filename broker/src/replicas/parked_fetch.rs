//! A parked fetch: one that is waiting for data, like a delayed fetch in Kafka.
//!
//! It records which partitions changed, so the cost of a wakeup depends on the changes and not on
//! the number of partitions requested.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Notes which partitions of a waiting Fetch request have changed, and wakes that request. Each
/// partition is identified by its index in the fetch's list of partitions.
#[derive(Debug, Default)]
pub struct ParkedFetch {
    changed: Mutex<Vec<usize>>,
    woken: Notify,
    /// How many requests are running. A session keeps its `ParkedFetch` between requests.
    requests: AtomicUsize,
}

impl ParkedFetch {
    pub fn request_began(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub fn request_ended(&self) {
        self.requests.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn has_request(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    /// Marks the partition at index `place` as changed and wakes the fetch.
    pub fn wake(&self, place: usize) {
        self.changed.lock().push(place);
        self.woken.notify_one();
    }

    /// Waits until one of the fetch's partitions has changed since the last call to
    /// [`take_changed`](Self::take_changed).
    pub async fn woken(&self) {
        while self.changed.lock().is_empty() {
            self.woken.notified().await;
        }
    }

    /// Returns the indexes of the partitions that changed since the last call.
    pub fn take_changed(&self) -> Vec<usize> {
        std::mem::take(&mut *self.changed.lock())
    }
}
