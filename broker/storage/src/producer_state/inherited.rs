//! The batches whose responses a producer may still be waiting for from earlier leaders.
//!
//! The Java client limits requests in flight per broker, not per partition. While the old leader's
//! responses are delayed, the client sends any number of batches to the new leader, and retries the
//! older batches only when their requests time out. By then the older batches are not among the
//! last five that the log remembers for the producer.
//!
//! These batches are kept only in memory, so a state that is loaded from a snapshot begins without
//! them.

use std::collections::VecDeque;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Sequence, Timestamp};

use super::{ProducedBatch, REMEMBERED_BATCHES, is_after};

/// The most batches from earlier leader epochs that are cached for one producer. This is enough for
/// four changes of leader within one request timeout.
const MAX_BATCHES: usize = 4 * REMEMBERED_BATCHES;
/// How long a producer's batches from earlier leader epochs stay cached after the last change of
/// leader. Clients stop retrying a batch after two to five minutes.
pub(super) const RETENTION_MS: i64 = 15 * 60 * 1000;

/// One producer's last batches in each recent leader epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct InheritedBatches {
    /// The leader epoch of the producer's last batch, and when the producer's first batch in that
    /// epoch arrived.
    current: Option<(LeaderEpoch, Timestamp)>,
    batches: Vec<ProducedBatch>,
}

impl InheritedBatches {
    /// Must be called before a batch of leader epoch `epoch` is added to `latest`, the producer's
    /// cache of recent batches.
    #[cfg_attr(feature = "mutations", without(EarlierLeadersBatchesForgotten => ()))]
    pub(super) fn on_append(
        &mut self,
        epoch: LeaderEpoch,
        latest: &VecDeque<ProducedBatch>,
        now: Timestamp,
    ) {
        if self.current.is_some_and(|(current, _)| current == epoch) {
            return;
        }
        self.current = Some((epoch, now));
        self.batches.retain(|batch| !latest.contains(batch));
        self.batches.extend(latest);
        let excess = self.batches.len().saturating_sub(MAX_BATCHES);
        self.batches.drain(..excess);
    }

    /// Returns the batches that `batch` may be a retry of. There are none if it comes after the
    /// producer's `last` sequence, because a new batch reuses old sequences once they have wrapped.
    pub(super) fn candidates(&self, batch: &BatchView<'_>, last: Sequence) -> &[ProducedBatch] {
        match is_after(batch.base_sequence(), last) {
            true => &[],
            false => &self.batches,
        }
    }

    /// Frees the batches that no client retries any more.
    pub(super) fn expire(&mut self, now: Timestamp) {
        let is_old = |(_, since)| now.millis_since(since) >= RETENTION_MS;
        if self.current.is_some_and(is_old) {
            self.batches = Vec::new();
        }
    }
}
