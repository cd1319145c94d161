//! A parked fetch: one that is waiting for data, like a delayed fetch in Kafka.
//!
//! It records which partitions changed, so the cost of a wakeup depends on the changes and not on
//! the number of partitions requested. It also counts the bytes that arrive, so that a fetch with a
//! `min_bytes` is woken once and not for each append.
//!
//! Invariant: bytes that arrive during a read may be counted twice, but none is missed. A fetch may
//! therefore wake early, and only its read decides whether it responds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use kuorum_partition::{Effects, Growth};
use kuorum_transport::{Instant, ReusableTimer};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Notes which partitions of a waiting Fetch request have changed, and wakes that request. Each
/// partition is identified by its index in the fetch's list of partitions.
#[derive(Debug, Default)]
pub struct ParkedFetch {
    changed: Mutex<Changed>,
    woken: Notify,
    timer: ReusableTimer,
    /// How many requests are running. A session keeps its `ParkedFetch` between requests.
    requests: AtomicUsize,
}

#[derive(Debug, Default)]
struct Changed {
    places: Vec<usize>,
    is_woken: bool,
    /// The number of bytes that wakes the fetch. Below 2, nothing is counted and any change wakes it.
    min_bytes: usize,
    /// The bytes that each partition has for the fetch. All its keys are in `places`.
    counted: HashMap<usize, usize>,
    total: usize,
    /// Whether some of the counted bytes may be new to the fetch.
    has_grown: bool,
}

impl Changed {
    /// Adds a partition's bytes. Returns whether the fetch has enough, or the partition has more than
    /// its `max_bytes`.
    fn count(&mut self, place: usize, bytes: usize, max_bytes: usize) -> bool {
        let counted = self.counted.entry(place).or_insert_with(|| {
            self.places.push(place);
            0
        });
        *counted = counted.saturating_add(bytes);
        self.total = self.total.saturating_add(bytes);
        self.total >= self.min_bytes || *counted > max_bytes
    }
}

impl ParkedFetch {
    pub fn request_began(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub fn request_ended(&self) {
        self.requests.fetch_sub(1, Ordering::Relaxed);
        self.set_min_bytes(0);
    }

    pub fn has_request(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    /// Lets new records wake the fetch only once its partitions have `min_bytes` together. Call this
    /// before reading them, and [`Self::count_read`] afterwards.
    pub fn set_min_bytes(&self, min_bytes: usize) {
        self.wake_if(|changed| {
            changed.min_bytes = min_bytes;
            changed.has_grown && changed.total >= min_bytes
        });
    }

    /// Counts the bytes that a read of the partition at index `place` has found, which were too few.
    pub fn count_read(&self, place: usize, bytes: usize, max_bytes: usize) {
        if bytes > 0 {
            self.wake_if(|changed| changed.count(place, bytes, max_bytes) && changed.has_grown);
        }
    }

    /// Counts a partition's new bytes, and returns whether they woke the fetch.
    fn count_growth(&self, place: usize, bytes: usize, max_bytes: usize) -> bool {
        self.wake_if(|changed| {
            if changed.min_bytes <= 1 {
                changed.places.push(place);
                return true;
            }
            changed.has_grown = true;
            changed.count(place, bytes, max_bytes)
        })
    }

    fn wake_if(&self, change: impl FnOnce(&mut Changed) -> bool) -> bool {
        let mut changed = self.changed.lock();
        let wakes = change(&mut changed);
        changed.is_woken |= wakes;
        drop(changed);
        if wakes {
            self.woken.notify_one();
        }
        wakes
    }

    /// Marks the partition at index `place` as changed and wakes the fetch.
    pub fn wake(&self, place: usize) {
        self.wake_if(|changed| {
            changed.places.push(place);
            true
        });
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

    /// Like [`Self::woken`], but returns `false` if `deadline` comes first.
    pub async fn woken_before(&self, deadline: Instant) -> bool {
        tokio::select! {
            biased;
            () = self.woken() => true,
            () = self.timer.sleep_until(deadline) => false,
        }
    }

    /// Returns the indexes of the partitions that changed or were counted since the last call, and
    /// restarts the count.
    pub fn take_changed(&self) -> Vec<usize> {
        let mut changed = self.changed.lock();
        let restarted = Changed {
            min_bytes: changed.min_bytes,
            ..Changed::default()
        };
        std::mem::replace(&mut *changed, restarted).places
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
    /// A `read_committed` consumer.
    LastStableOffset,
    /// A follower that serves consumers.
    Both,
}

impl Interest {
    /// Returns the bytes that `effects` add for such a fetch, or `None` if they do not concern it.
    fn new_bytes(self, effects: &Effects) -> Option<usize> {
        let (growth, has_advanced) = (effects.growth, effects.high_watermark_advanced);
        match self {
            _ if effects.role_changed || effects.replicas_changed => Some(Growth::UNKNOWN),
            Self::Both if has_advanced => Some(Growth::UNKNOWN),
            Self::Appends | Self::Both => effects.appended.then_some(growth.log_end),
            Self::HighWatermark => has_advanced.then_some(growth.high_watermark),
            Self::LastStableOffset => has_advanced.then_some(growth.last_stable_offset),
        }
    }
}

/// The fetches that wait on one partition, by each one's address and its index for the partition.
#[derive(Debug, Default)]
pub(super) struct Registrations(HashMap<(usize, usize), Registration>);

#[derive(Debug)]
struct Registration {
    fetch: Weak<ParkedFetch>,
    interest: Interest,
    /// The fetch's size limit for this partition.
    max_bytes: usize,
}

impl Registrations {
    /// Adds a registration, in place of the same fetch's earlier one.
    pub(super) fn insert(
        &mut self,
        fetch: &Arc<ParkedFetch>,
        place: usize,
        interest: Interest,
        max_bytes: usize,
    ) {
        // Look for ended fetches only when the table is full, so that the cost of a fetch does not
        // depend on the number of others.
        if self.0.len() == self.0.capacity() {
            (self.0).retain(|_, registration| registration.fetch.strong_count() > 0);
            self.0.reserve(self.0.len());
        }
        let registration = Registration {
            fetch: Arc::downgrade(fetch),
            interest,
            max_bytes,
        };
        let address = Arc::as_ptr(fetch).addr();
        self.0.insert((address, place), registration);
    }

    /// Tells the fetches of a change. Those that it does not wake stay registered.
    pub(super) fn notify(&mut self, effects: &Effects) {
        self.0.retain(|&(_, place), registration| {
            let Some(fetch) = registration.fetch.upgrade() else {
                return false;
            };
            let Some(bytes) = registration.interest.new_bytes(effects) else {
                if effects.high_watermark_advanced {
                    fetch.mark(place);
                }
                return true;
            };
            !fetch.count_growth(place, bytes, registration.max_bytes)
        });
    }

    pub(super) fn fetches(&self) -> impl Iterator<Item = Arc<ParkedFetch>> {
        (self.0.values()).filter_map(|registration| registration.fetch.upgrade())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: Option<usize> = Some(Growth::UNKNOWN);

    #[test]
    fn which_change_counts_for_which_fetch() {
        // The bytes for a follower, both kinds of consumer, and a follower that serves consumers.
        type Row = (fn(&mut Effects), [Option<usize>; 4]);
        let rows: [Row; 5] = [
            (|fx| fx.log_dirty = true, [None; 4]),
            (|fx| fx.appended = true, [Some(30), None, None, Some(30)]),
            (
                |fx| fx.high_watermark_advanced = true,
                [None, Some(20), Some(10), ANY],
            ),
            (|fx| fx.role_changed = true, [ANY; 4]),
            (|fx| fx.replicas_changed = true, [ANY; 4]),
        ];
        let growth = Growth {
            log_end: 30,
            high_watermark: 20,
            last_stable_offset: 10,
        };
        let interests = [
            Interest::Appends,
            Interest::HighWatermark,
            Interest::LastStableOffset,
            Interest::Both,
        ];
        for (change, expected) in rows {
            let mut effects = Effects {
                growth,
                ..Effects::default()
            };
            change(&mut effects);
            let bytes = interests.map(|interest| interest.new_bytes(&effects));
            assert_eq!(bytes, expected, "{effects:?}");
        }
    }

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Read(usize, usize),
        Grow(usize, usize),
        Take,
        End,
    }

    #[test]
    fn when_counted_bytes_wake_a_fetch() {
        use Step::{End, Grow, Read, Take};
        // Only the last step wakes a fetch that waits for 100 bytes, and takes 70 from a partition.
        let rows: [(&[Step], &[usize]); 8] = [
            (&[Grow(0, 50), Grow(1, 49), Grow(1, 1)], &[0, 1]),
            (&[Read(0, 60), Read(1, 0), Grow(2, 40)], &[0, 2]),
            (&[Grow(1, 40), Read(0, 60)], &[1, 0]),
            (&[Read(0, 60), Grow(0, 10), Grow(0, 1)], &[0]),
            (&[Read(0, 500), Grow(1, 1)], &[0, 1]),
            (&[Grow(0, 0), Grow(0, Growth::UNKNOWN)], &[0]),
            (&[Grow(0, 60), Take, Grow(1, 60), Grow(2, 60)], &[1, 2]),
            (&[Grow(0, 1), End], &[0]),
        ];
        for (steps, changed) in rows {
            let fetch = ParkedFetch::default();
            fetch.request_began();
            fetch.set_min_bytes(100);
            for step in steps {
                assert!(!fetch.changed.lock().is_woken, "{steps:?}");
                match *step {
                    Read(place, bytes) => fetch.count_read(place, bytes, 70),
                    Grow(place, bytes) => _ = fetch.count_growth(place, bytes, 70),
                    Take => drop(fetch.take_changed()),
                    End => fetch.request_ended(),
                }
            }
            assert!(fetch.changed.lock().is_woken, "{steps:?}");
            assert_eq!(fetch.take_changed(), changed, "{steps:?}");
        }
    }

    #[test]
    fn repeated_and_ended_fetches_do_not_pile_up_on_an_idle_partition() {
        let (mut registrations, session) = (Registrations::default(), Arc::default());
        for _ in 0..10_000 {
            registrations.insert(&session, 0, Interest::HighWatermark, 1);
            registrations.insert(&Arc::default(), 0, Interest::HighWatermark, 1);
            assert!(registrations.0.len() < 16);
        }
        assert_eq!(registrations.fetches().count(), 1);
    }
}
