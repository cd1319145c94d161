//! A parked fetch: one that is waiting for data, like a delayed fetch in Kafka.
//!
//! It records which partitions changed, so the cost of a wakeup depends on the changes and not on
//! the number of partitions requested.

use std::sync::Weak;
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_partition::Effects;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Notes which partitions of a waiting Fetch request have changed, and wakes that request. Each
/// partition is identified by its index in the fetch's list of partitions.
#[derive(Debug, Default)]
pub struct ParkedFetch {
    changed: Mutex<Changed>,
    woken: Notify,
    /// How many requests are running. A session keeps its `ParkedFetch` between requests.
    requests: AtomicUsize,
}

#[derive(Debug, Default)]
struct Changed {
    places: Vec<usize>,
    is_woken: bool,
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
        let mut changed = self.changed.lock();
        changed.places.push(place);
        changed.is_woken = true;
        drop(changed);
        self.woken.notify_one();
    }

    /// Marks the partition at index `place` as changed, for whenever the fetch next reads.
    pub fn mark(&self, place: usize) {
        self.changed.lock().places.push(place);
    }

    /// Waits until the fetch has been woken since the last call to
    /// [`take_changed`](Self::take_changed).
    pub async fn woken(&self) {
        while !self.changed.lock().is_woken {
            self.woken.notified().await;
        }
    }

    /// Returns the indexes of the partitions that changed since the last call.
    pub fn take_changed(&self) -> Vec<usize> {
        std::mem::take(&mut *self.changed.lock()).places
    }
}

/// What a fetch waits for, besides changes of leader, ISR or log start. Waking it for less would cost
/// every small write a thread switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// A follower, which learns a new high watermark with its next response.
    Appends,
    /// A consumer, which cannot read above the high watermark.
    HighWatermark,
    /// A follower that serves consumers.
    Both,
}

/// A fetch that waits on one partition.
#[derive(Debug)]
pub struct Registration {
    pub fetch: Weak<ParkedFetch>,
    /// The partition's index in the fetch.
    pub place: usize,
    pub interest: Interest,
}

impl Registration {
    /// Whether `effects` must wake the fetch.
    pub fn is_woken_by(&self, effects: &Effects) -> bool {
        effects.role_changed
            || effects.replicas_changed
            || effects.appended && self.interest != Interest::HighWatermark
            || effects.high_watermark_advanced && self.interest != Interest::Appends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn which_change_wakes_which_fetch() {
        // Whether a follower, a consumer, and a follower that serves consumers are woken.
        type Row = (fn(&mut Effects), [bool; 3]);
        let rows: [Row; 5] = [
            (|fx| fx.log_dirty = true, [false; 3]),
            (|fx| fx.appended = true, [true, false, true]),
            (|fx| fx.high_watermark_advanced = true, [false, true, true]),
            (|fx| fx.role_changed = true, [true; 3]),
            (|fx| fx.replicas_changed = true, [true; 3]),
        ];
        for (change, expected) in rows {
            let mut effects = Effects::default();
            change(&mut effects);
            let woken =
                [Interest::Appends, Interest::HighWatermark, Interest::Both].map(|interest| {
                    let (fetch, place) = (Weak::new(), 0);
                    Registration {
                        fetch,
                        place,
                        interest,
                    }
                    .is_woken_by(&effects)
                });
            assert_eq!(woken, expected, "{effects:?}");
        }
    }
}
