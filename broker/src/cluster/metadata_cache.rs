//! The broker's latest copy of the cluster metadata (the image), which requests read without
//! locking.
//!
//! Invariant: an image is never replaced by an older one, and requests see a new image only after
//! the broker has applied its changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use kuorum_metadata::image::{BrokerImage, MetadataImage};
use kuorum_protocol::Timestamp;
use tokio::sync::watch;

/// Holds the metadata image that request handlers see, and the offset of the last metadata log
/// entry that the image reflects.
#[derive(Debug)]
pub struct MetadataCache {
    image: ArcSwap<MetadataImage>,
    pending: ArcSwapOption<MetadataImage>,
    offset: watch::Sender<i64>,
    caught_up: watch::Sender<bool>,
    departures: watch::Sender<()>,
    credential_deletions: watch::Sender<()>,
    confirmed_at: AtomicI64,
}

impl Default for MetadataCache {
    fn default() -> Self {
        Self::new()
    }
}

impl MetadataCache {
    /// Creates a cache with an empty image at offset −1.
    pub fn new() -> Self {
        Self {
            image: ArcSwap::from_pointee(MetadataImage::default()),
            pending: ArcSwapOption::empty(),
            offset: watch::Sender::new(-1),
            caught_up: watch::Sender::new(false),
            departures: watch::Sender::new(()),
            credential_deletions: watch::Sender::new(()),
            confirmed_at: AtomicI64::new(0),
        }
    }

    /// Returns the latest image. Hold it for a whole request, so that the request sees a consistent
    /// view of the cluster.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Returns the last applied offset of the metadata log, or −1 before the first entry.
    pub fn offset(&self) -> i64 {
        *self.offset.borrow()
    }

    /// Returns the last time at which this broker's metadata was confirmed to be current.
    pub fn confirmed_at(&self) -> Timestamp {
        Timestamp(self.confirmed_at.load(Ordering::Acquire))
    }

    /// Notes that the active controller has confirmed that this broker's metadata was current at
    /// `time`.
    pub fn set_confirmed_at(&self, time: Timestamp) {
        self.confirmed_at.store(time.0, Ordering::Release);
    }

    /// Returns the image that the broker is applying to its replicas, and will publish next.
    pub fn pending(&self) -> Option<Arc<MetadataImage>> {
        self.pending.load_full()
    }

    /// Whether an image with other ACLs than those of `image` is pending or has been published.
    pub fn has_newer_acls(&self, image: &MetadataImage) -> bool {
        let differs =
            |newer: &MetadataImage| newer.offset() > image.offset() && newer.acls() != image.acls();
        // In this order, an image that is published meanwhile is not missed.
        self.pending.load().as_deref().is_some_and(differs) || differs(&self.image.load())
    }

    /// Notes that the broker has begun to apply `image`.
    pub fn set_pending(&self, image: Arc<MetadataImage>) {
        self.pending.store(Some(image));
    }

    /// Publishes `image`, which is complete up to `offset`.
    pub fn publish(&self, image: Arc<MetadataImage>, offset: i64) {
        let is_in_service = |id| image.broker(id).is_some_and(|broker| !broker.fenced);
        let has_left = |broker: &Arc<BrokerImage>| !broker.fenced && !is_in_service(broker.id);
        let some_left = self.image.load().brokers().any(has_left);
        let lost_credential = image.lost_scram_credential(&self.image.load());
        self.image.store(image);
        self.pending.store(None);
        if lost_credential {
            self.credential_deletions.send_replace(());
        }
        if some_left {
            self.departures.send_replace(());
        }
        self.offset.send_if_modified(|known| {
            let moved = offset > *known;
            *known = offset.max(*known);
            moved
        });
    }

    /// Notes that this broker has caught up: it has applied the metadata log up to the end offset
    /// that a controller reported. Wakes the tasks that are waiting for this.
    pub fn mark_caught_up(&self) {
        self.caught_up
            .send_if_modified(|known| !std::mem::replace(known, true));
    }

    /// Whether the broker has caught up with the metadata log since it started.
    pub fn has_caught_up(&self) -> bool {
        *self.caught_up.borrow()
    }

    /// Waits until the broker has caught up with the metadata log for the first time.
    pub async fn caught_up(&self) {
        // The wait cannot fail, because the sender lives as long as this cache.
        drop(self.caught_up.subscribe().wait_for(|known| *known).await);
    }

    /// Waits until the image satisfies `shown`. Returns `false` if `timeout` elapses first.
    pub async fn wait_until(
        &self,
        shown: impl Fn(&MetadataImage) -> bool,
        timeout: Duration,
    ) -> bool {
        let mut moved = self.offset.subscribe();
        let satisfied = async {
            while !shown(&self.image.load()) {
                if moved.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout(timeout, satisfied).await.is_ok()
    }

    /// Returns a watch that fires whenever an unfenced broker is fenced or unregistered.
    pub fn departures(&self) -> watch::Receiver<()> {
        self.departures.subscribe()
    }

    /// Returns a watch that fires whenever a SCRAM credential is deleted.
    pub fn credential_deletions(&self) -> watch::Receiver<()> {
        self.credential_deletions.subscribe()
    }

    /// Returns a watch on the applied offset.
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.offset.subscribe()
    }
}
