//! What all share-partitions of a broker use together, including their memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kuorum_transport::Clock;

use super::cache::BatchCache;
use super::dead_letters::DeadLetters;
use super::failures::Failures;
use super::incidents::RecentIncidents;
use super::state_client::StateClient;
use crate::cluster::MetadataCache;
use crate::cluster::event_reporter::EventReports;
use crate::config::BrokerConfig;
use crate::replicas::archive::reader::RemoteReader;

/// A generous estimate of the memory for one record in an ordered group's window.
const RECORD_BYTES: usize = 256;
/// An ordered group always gets this window, so that blocked groups cannot stop the others.
const MIN_WINDOW: usize = 100;

#[derive(Debug)]
pub struct Resources {
    pub config: Arc<BrokerConfig>,
    pub clock: Clock,
    pub metadata: Arc<MetadataCache>,
    pub events: Arc<EventReports>,
    pub remote: Arc<RemoteReader>,
    pub store: Arc<StateClient>,
    pub dead_letters: DeadLetters,
    pub cache: BatchCache,
    pub memory: Memory,
    pub failures: Failures,
    pub incidents: RecentIncidents,
}

/// Enforces `share.memory.max.bytes`. Windows stop growing at three quarters of it, and at the
/// limit no more share-partitions are loaded.
#[derive(Debug)]
pub struct Memory {
    limit: usize,
    used: AtomicUsize,
}

impl Memory {
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: AtomicUsize::new(0),
        }
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub fn is_full(&self) -> bool {
        self.used() >= self.limit
    }

    /// Changes one share-partition's `charged` bytes to `bytes`.
    pub fn charge(&self, charged: &mut usize, bytes: usize) {
        if bytes != *charged {
            self.used
                .fetch_add(bytes.wrapping_sub(*charged), Ordering::Relaxed);
            *charged = bytes;
        }
    }

    /// Returns the largest window for a share-partition that uses `charged` bytes: half of what
    /// the others leave free.
    pub fn max_window(&self, charged: usize) -> usize {
        let others = self.used().saturating_sub(charged);
        ((self.limit / 4 * 3).saturating_sub(others) / 2 / RECORD_BYTES).max(MIN_WINDOW)
    }
}
