//! Bounds the memory that requests occupy (`queued.max.request.bytes`).
//!
//! Invariant: a full budget cannot deadlock. If partly read requests filled the budget, none could
//! complete and release its memory. The request that has waited longest is therefore allowed to
//! exceed the limit. Usage is at most the limit, plus one ordinary request, one large request, and
//! the requests below `SMALL_FRAME`, which never wait.
//!
//! Requests of at least `LARGE_FRAME` bytes are read only while half of the budget is free.
//! Otherwise a few clients that stall in the middle of large requests would block all producers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Frames smaller than this are read even when the budget is full, so that heartbeats get through.
const SMALL_FRAME: usize = 16 * 1024;

/// Frames of at least this size are read only while half of the memory budget is free. Ordinary
/// requests are smaller, because clients limit them to about 1 MiB by default.
pub(crate) const LARGE_FRAME: usize = 4 * 1024 * 1024;

/// A limit on the bytes of requests that have been received but not yet handled. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    used: AtomicUsize,
    ordinary: Lane,
    large: Lane,
}

/// The waiting state for partly read requests of one size class, either ordinary or large. Reading
/// such a request pauses while at least `limit` bytes of the memory budget are in use.
#[derive(Debug)]
struct Lane {
    limit: usize,
    available: Notify,
    /// Allows one request at a time, in order of arrival, to be read to the end although the memory
    /// limit is reached. Otherwise partly read requests could use up all memory and deadlock.
    overdraft: Arc<Semaphore>,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        let lane = |limit| Lane {
            limit,
            available: Notify::new(),
            overdraft: Arc::new(Semaphore::new(1)),
        };
        Self(Arc::new(Inner {
            used: AtomicUsize::new(0),
            ordinary: lane(limit),
            large: lane(limit / 2),
        }))
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::SeqCst)
    }

    pub(crate) fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
            overdraft: None,
        }
    }
}

/// One request's share of a budget, released when dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: MemoryBudget,
    bytes: usize,
    overdraft: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    /// Returns the number of bytes reserved.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes that the request occupies `bytes` in total.
    pub(crate) fn grow_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            let used = &self.budget.0.used;
            used.fetch_add(bytes - self.bytes, Ordering::SeqCst);
            self.bytes = bytes;
        }
    }

    /// Waits until the memory budget allows reading more of a request whose total size is
    /// `frame_bytes`. Cancel safe.
    pub(crate) async fn ready(&mut self, frame_bytes: usize) {
        let lane = match frame_bytes {
            ..LARGE_FRAME => &self.budget.0.ordinary,
            _ => &self.budget.0.large,
        };
        while frame_bytes >= SMALL_FRAME && self.overdraft.is_none() {
            // Create the notification future before checking the budget, so that memory released
            // between the check and the wait is not missed.
            let available = lane.available.notified();
            if self.budget.used() < lane.limit {
                return;
            }
            tokio::select! {
                biased;
                () = available => {}
                permit = Arc::clone(&lane.overdraft).acquire_owned() => self.overdraft = permit.ok(),
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let inner = &self.budget.0;
        let before = inner.used.fetch_sub(self.bytes, Ordering::SeqCst);
        for lane in [&inner.ordinary, &inner.large] {
            if before >= lane.limit && before - self.bytes < lane.limit {
                lane.available.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::*;

    fn is_ready(future: Pin<&mut impl Future>) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        future.poll(&mut context).is_ready()
    }

    #[test]
    fn stalled_large_frames_leave_room_for_ordinary_ones() {
        let budget = MemoryBudget::new(100);
        let [mut half, mut first, mut second] = [(); 3].map(|()| budget.reservation());
        half.grow_to(50);
        assert!(is_ready(pin!(first.ready(LARGE_FRAME))));
        let mut second = pin!(second.ready(LARGE_FRAME));
        assert!(!is_ready(second.as_mut()));

        let mut ordinary = [(); 3].map(|()| budget.reservation());
        for frame in &mut ordinary {
            assert!(is_ready(pin!(frame.ready(LARGE_FRAME - 1))));
        }
        drop(half);
        assert!(is_ready(second));
    }

    #[test]
    fn a_full_budget_admits_small_frames_and_one_other_frame_at_a_time() {
        let budget = MemoryBudget::new(100);
        let [mut full, mut first, mut second, mut third] = [(); 4].map(|()| budget.reservation());
        full.grow_to(100);
        assert!(is_ready(pin!(first.ready(SMALL_FRAME))));
        assert!(is_ready(pin!(third.ready(SMALL_FRAME - 1))));

        let mut second = pin!(second.ready(SMALL_FRAME));
        let mut third = pin!(third.ready(SMALL_FRAME));
        assert!(!is_ready(second.as_mut()) && !is_ready(third.as_mut()));
        drop(first);
        assert!(!is_ready(third.as_mut()) && is_ready(second));
        drop(full);
        assert!(is_ready(third));
        assert_eq!(budget.used(), 0);
    }
}
