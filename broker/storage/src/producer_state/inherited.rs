//! Remembers the batches that a producer sent to earlier leaders, and may still retry.
//!
//! The Java client limits requests in flight per broker, not per partition. While the old leader's
//! responses are delayed, the client sends any number of batches to the new leader. It retries the
//! older batches only when their requests time out. By then, those batches have dropped out of the
//! log's usual cache of five batches per producer.
//!
//! The older batches are remembered only in memory. Producer snapshots do not include them.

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
    /// Remembers the batches in `latest` if the leader epoch has changed. `latest` is the
    /// producer's cache of recent batches. Call this before adding a batch of leader epoch `epoch`
    /// to that cache.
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

    /// Returns the remembered batches that `batch` could be a retry of.
    ///
    /// If the sequence of `batch` comes after the producer's `last` sequence, the batch is new and
    /// the result is empty. Sequences wrap around, so a new batch could otherwise match an old one.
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
