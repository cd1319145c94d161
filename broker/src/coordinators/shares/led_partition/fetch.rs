//! A member's wait for records of one share-partition.
//!
//! Invariant: records are acquired only in the poll that returns them, so a request can drop the
//! fetches of its other partitions at any time.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::share::partition::{Acquired, FetchLimits, Isolation};
use kuorum_protocol::error_code::ErrorCode;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{LedPartition, STALE};
use crate::coordinators::shares::failures::DeliveryFailure;
use crate::replicas::parked_fetch::{Interest, ParkedFetch};

/// The longest wait of a member whose acknowledgement would free a record. A client that fetches
/// ahead sends its acknowledgements only after the response.
const HOLDER_WAIT: Duration = Duration::from_millis(5);

/// After a share consumer crashes, a new member must run for a while before it gets a record's last
/// delivery attempt. That delay is one to five times this duration, depending on the broker id. The
/// delays differ so that last attempts from several brokers do not end up in the same poll.
const SETTLING_STEP: Duration = Duration::from_millis(500);

/// A share session's use of a share-partition, which keeps it loaded.
#[derive(Debug)]
pub struct Subscription {
    pub partition: Arc<LedPartition>,
    check: u64,
    settled_at: Instant,
}

/// One request, whose limits apply to all its partitions together.
pub struct Fetch<'a> {
    pub member: &'a str,
    /// Cancelled before the session's records are released. Nothing is acquired afterwards.
    pub session_ended: &'a CancellationToken,
    pub deadline: Instant,
    pub limits: FetchLimits,
    pub max_bytes: usize,
    /// Returns how many of the wanted bytes the broker has memory for.
    pub grant: &'a (dyn Fn(usize) -> usize + Sync),
    /// Whether this fetch may be answered with an error that makes the member look for another
    /// leader. A leader sends that error when it is cut off from the cluster.
    pub may_redirect: bool,
    pub taken_records: AtomicUsize,
    pub taken_bytes: AtomicUsize,
    /// Set once the response has a record in its last delivery attempt. No other record may then be
    /// added.
    pub is_exclusive: AtomicBool,
}

/// Records that may be sent once their ticket is committed.
#[derive(Debug, Default)]
pub struct Delivery {
    pub records: Bytes,
    pub acquired: Acquired,
    /// When the locks end, if the group is ordered.
    pub ordered_until: Option<Instant>,
}

impl Delivery {
    pub fn count(&self) -> usize {
        let ranges = self.acquired.ranges.iter();
        ranges.map(|it| (it.last.0 - it.first.0 + 1) as usize).sum()
    }
}

impl Fetch<'_> {
    pub(super) fn records_left(&self) -> usize {
        self.limits
            .max_records
            .saturating_sub(self.taken_records.load(Ordering::Relaxed))
    }

    pub(super) fn bytes_left(&self) -> usize {
        (self.grant)(
            self.max_bytes
                .saturating_sub(self.taken_bytes.load(Ordering::Relaxed)),
        )
    }

    /// Whether the response is still empty. Its first batch may exceed the size limit.
    pub(super) fn is_empty(&self) -> bool {
        self.taken_bytes.load(Ordering::Relaxed) == 0
    }

    pub(super) fn isolation(&self, settled_at: Instant) -> Isolation {
        if !self.is_empty() {
            Isolation::None
        } else if Instant::now() < settled_at {
            Isolation::Response
        } else {
            Isolation::Poll
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.records_left() == 0
            || self.is_exclusive.load(Ordering::Relaxed)
            || self.session_ended.is_cancelled()
    }
}

impl std::fmt::Debug for Fetch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fetch")
            .field("member", &self.member)
            .finish_non_exhaustive()
    }
}

impl Subscription {
    pub fn new(partition: Arc<LedPartition>) -> Self {
        partition.subscriptions.fetch_add(1, Ordering::Relaxed);
        let steps = 1 + partition.log.resources.config.node_id.0.unsigned_abs() % 5;
        Self {
            settled_at: Instant::now() + SETTLING_STEP * steps,
            check: partition.request_check(),
            partition,
        }
    }

    /// Waits for records and acquires them. Returns `None` at the deadline, and an empty delivery
    /// if the request must be answered early.
    pub async fn fetch(&self, fetch: &Fetch<'_>) -> Result<Option<Delivery>, ErrorCode> {
        let partition = &*self.partition;
        partition.checked(self.check).await?;
        if partition.act(|state, _| state.fetch_started(fetch.member))? {
            partition.wake();
        }
        let holder_deadline = fetch.deadline.min(Instant::now() + HOLDER_WAIT);
        let mut first = partition.fetch_queue.try_acquire().ok();
        let mut queued = pin!(partition.fetch_queue.acquire());
        // Every fetch tries once before it queues, since some records are reserved for its member.
        let mut is_new = true;
        loop {
            let (changed, scanned) = (partition.changed.notified(), partition.scanned.notified());
            if first.is_some() && !partition.first_fetch.take_changed().is_empty() {
                self.wake_on_records(&partition.first_fetch, 0, Interest::HighWatermark);
            }
            if (std::mem::take(&mut is_new) || first.is_some())
                && let Some(delivery) = partition.acquire(fetch, self.settled_at).await?
            {
                if partition.act(|state, _| state.holds_last_delivery(fetch.member))? {
                    fetch.is_exclusive.store(true, Ordering::Relaxed);
                }
                fetch
                    .taken_records
                    .fetch_add(delivery.count(), Ordering::Relaxed);
                fetch
                    .taken_bytes
                    .fetch_add(delivery.records.len(), Ordering::Relaxed);
                return Ok(Some(delivery));
            }
            let is_holder = partition.act(|it, _| it.holds_up_delivery(fetch.member))?;
            let deadline = if is_holder {
                holder_deadline
            } else {
                fetch.deadline
            };
            if !fetch.is_empty() || Instant::now() >= deadline {
                return Ok(is_holder.then(Delivery::default));
            }
            tokio::select! {
                biased;
                permit = &mut queued, if first.is_none() => first = permit.ok(),
                () = scanned, if first.is_none() => {}
                () = changed, if first.is_some() => {}
                () = partition.first_fetch.woken(), if first.is_some() => {}
                () = sleep_until(self.settled_at), if Instant::now() < self.settled_at => is_new = true,
                () = sleep_until(deadline) => return Ok(is_holder.then(Delivery::default)),
            }
        }
    }

    /// Wakes `fetch` once, when the log has enough new records for it.
    fn wake_on_records(&self, fetch: &Arc<ParkedFetch>, place: usize, interest: Interest) {
        let hosted = &self.partition.log.hosted;
        hosted.wake_on_change(fetch, place, interest, usize::MAX);
    }

    /// Returns how many of `min_bytes` a fetch would find, or `None` if waiting would not help. Later
    /// bytes are counted in `fetch`, at index `place`.
    pub async fn available_bytes(
        &self,
        min_bytes: usize,
        fetch: &Arc<ParkedFetch>,
        place: usize,
    ) -> Option<usize> {
        let partition = &self.partition;
        partition.checked(self.check).await.ok()?;
        let interest = match partition.refresh().ok()?.version.read_committed {
            true => Interest::LastStableOffset,
            false => Interest::HighWatermark,
        };
        self.wake_on_records(fetch, place, interest);
        let log = partition.refresh().ok()?;
        let (is_ordered, from) = partition
            .act(|it, _| (it.is_ordered(), it.next_read()))
            .ok()?;
        let from = from.filter(|_| !is_ordered)?;
        if from >= log.end() {
            return Some(0);
        }
        let read = partition.log.read(&log, from, min_bytes).await.ok()?;
        let (last, _) = read.iter().last()?;
        (last.last.plus(1) >= log.end()).then_some(read.bytes.len())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        if self.partition.subscriptions.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.partition.unsubscribed.notify_one();
        }
    }
}

impl LedPartition {
    /// Acquires the records that are available now.
    async fn acquire(
        &self,
        fetch: &Fetch<'_>,
        settled_at: Instant,
    ) -> Result<Option<Delivery>, ErrorCode> {
        while !fetch.is_over() {
            let log = self.refresh()?;
            let delivery = match self.is_ordered() {
                true => Box::pin(self.acquire_heads(&log, fetch, settled_at)).await,
                false => Box::pin(self.acquire_batches(&log, fetch, settled_at)).await,
            };
            match delivery {
                // Retention has overtaken the read.
                Err(ErrorCode::OffsetOutOfRange) if self.refresh()?.start > log.start => {}
                Err(error @ (ErrorCode::KafkaStorageError | ErrorCode::OffsetOutOfRange)) => {
                    self.log
                        .resources
                        .failures
                        .note(&self.key, DeliveryFailure::Log);
                    return Err(error);
                }
                Ok(None) if log.is_isolated && fetch.may_redirect => return Err(STALE),
                delivery => return delivery,
            }
        }
        Ok(None)
    }
}
