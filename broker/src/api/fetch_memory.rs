//! Bounds the memory held by Fetch responses that consumers have not read yet.
//!
//! Invariant: the total stays bounded however many consumers are slow, and no fetch is rejected. As
//! memory runs low, responses shrink, down to a single batch.
//!
//! Followers are not counted. There are few of them, `replica.fetch.response.max.bytes` bounds
//! their responses, and slow consumers must not delay them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// A response may reserve at most 1/`PART` of the free memory, so that a few responses cannot
/// exhaust it.
const PART: usize = 4;

/// The memory pool for Fetch responses (`fetch.memory.max.bytes`).
#[derive(Debug)]
pub struct FetchMemory {
    limit: usize,
    used: AtomicUsize,
}

impl FetchMemory {
    /// Creates a pool of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
        })
    }

    /// Reserves up to `wanted` bytes for a response. The reservation may be smaller, or empty.
    #[must_use]
    pub fn take(self: &Arc<Self>, wanted: usize) -> Reservation {
        let mut bytes = 0;
        let taken = |used: usize| {
            bytes = wanted.min(self.limit.saturating_sub(used) / PART);
            Some(used + bytes)
        };
        let _ = self
            .used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, taken);
        Reservation {
            memory: Arc::clone(self),
            bytes,
        }
    }

    /// Returns the number of bytes currently reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// The memory reserved for one response. Released on drop.
#[derive(Debug)]
pub struct Reservation {
    memory: Arc<FetchMemory>,
    bytes: usize,
}

impl Reservation {
    /// Returns the size of the reservation.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the reserved memory to the Fetch response's actual size. That is usually less than was
    /// reserved. It can be more, because the first batch is always returned whole, even if it
    /// exceeds the reservation.
    pub fn settle(&mut self, bytes: usize) {
        let used = &self.memory.used;
        if bytes > self.bytes {
            used.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        } else {
            used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }

    /// Returns `records` in a wrapper that keeps this reservation alive. The reserved memory is
    /// released once all such records have been sent or dropped.
    #[must_use]
    pub fn hold(self: &Arc<Self>, records: Bytes) -> Bytes {
        if records.is_empty() {
            return records;
        }
        Bytes::from_owner(Held {
            records,
            _reservation: Arc::clone(self),
        })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct Held {
    records: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_shrink_as_memory_runs_out() {
        let memory = FetchMemory::new(1_000);
        let first = memory.take(10_000);
        assert_eq!((first.bytes(), memory.used()), (250, 250));
        let second = memory.take(10_000);
        assert_eq!((second.bytes(), memory.used()), (187, 437));
        let modest = memory.take(10);
        assert_eq!((modest.bytes(), memory.used()), (10, 447));
        drop((first, second, modest));
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn an_oversized_batch_is_counted_and_leaves_no_memory_for_others() {
        let memory = FetchMemory::new(1_000);
        let mut large = memory.take(10_000);
        large.settle(5_000);
        assert_eq!((memory.used(), memory.take(100).bytes()), (5_000, 0));
        large.settle(1);
        assert_eq!((memory.used(), memory.take(100).bytes()), (1, 100));
    }

    #[test]
    fn a_reservation_lasts_as_long_as_any_of_its_records() {
        let memory = FetchMemory::new(1_000);
        let mut reservation = memory.take(100);
        reservation.settle(6);
        let reservation = Arc::new(reservation);
        let one = reservation.hold(Bytes::from_static(b"abc"));
        let other = reservation.hold(Bytes::from_static(b"def"));
        drop(reservation);
        assert_eq!(memory.used(), 6);
        let part = one.slice(1..);
        drop((one, other));
        assert_eq!((&part[..], memory.used()), (&b"bc"[..], 6));
        drop(part);
        assert_eq!(memory.used(), 0);
    }
}
