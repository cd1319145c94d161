//! Bounds the memory that requests occupy (`queued.max.request.bytes`).
//!
//! Invariant: a full budget cannot deadlock. It may be full of incomplete frames, none of which
//! would ever be released, so the frame that has waited longest may exceed it. Usage is therefore
//! at most the limit, one large request, and the small requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Frames smaller than this are read even when the budget is full, so that heartbeats get through.
const SMALL_FRAME: usize = 16 * 1024;

/// A limit on the bytes of requests that have been received but not yet handled. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    limit: usize,
    used: AtomicUsize,
    available: Notify,
    /// The right to exceed the limit. It has one permit, granted in order of arrival.
    overdraft: Arc<Semaphore>,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Inner {
            limit,
            used: AtomicUsize::new(0),
            available: Notify::new(),
            overdraft: Arc::new(Semaphore::new(1)),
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
    /// Records that `bytes` of the request have been received in total.
    pub(crate) fn grow_to(&mut self, bytes: usize) {
        if bytes > self.bytes {
            let used = &self.budget.0.used;
            used.fetch_add(bytes - self.bytes, Ordering::SeqCst);
            self.bytes = bytes;
        }
    }

    /// Waits until more of a frame of `frame_bytes` may be read. Cancel safe.
    pub(crate) async fn ready(&mut self, frame_bytes: usize) {
        let inner = &self.budget.0;
        while frame_bytes >= SMALL_FRAME && self.overdraft.is_none() {
            // Created before the check, so that a release in between is not missed.
            let available = inner.available.notified();
            if self.budget.used() < inner.limit {
                return;
            }
            tokio::select! {
                biased;
                () = available => {}
                permit = Arc::clone(&inner.overdraft).acquire_owned() => self.overdraft = permit.ok(),
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let inner = &self.budget.0;
        let before = inner.used.fetch_sub(self.bytes, Ordering::SeqCst);
        if before >= inner.limit && before - self.bytes < inner.limit {
            inner.available.notify_waiters();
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
    fn a_full_budget_admits_small_frames_and_one_large_frame_at_a_time() {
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
