//! Remembers batches that are older than a producer's last five, but that it may still retry.
//!
//! The Java client limits its requests in flight to each broker. It does not limit how far it gets
//! ahead of its oldest unacknowledged batch, so it can retry a batch that has dropped out of the
//! five batches that `Producer::batches` holds:
//!
//! - With slow replication, a batch times out while the four behind it are acknowledged. The client
//!   retries that batch and sends four new ones. If it then loses the connection, it retries a
//!   batch that has eight successors.
//! - While an old leader's responses are delayed, the client sends any number of batches to the new
//!   leader. It retries the older batches only when their requests time out.
//!
//! The older batches are remembered only in memory. Producer snapshots do not include them.

use std::collections::VecDeque;

use kuorum_protocol::record::BatchView;
use kuorum_protocol::{LeaderEpoch, Sequence, Timestamp};

use super::{ProducedBatch, REMEMBERED_BATCHES, is_after};

/// The most batches from earlier leader epochs that are cached for one producer. This is enough for
/// four changes of leader within one request timeout, with ten batches each.
const MAX_INHERITED: usize = 4 * 2 * REMEMBERED_BATCHES;
/// How long older batches stay cached after the producer's last batch, or after the last change of
/// leader. Clients stop retrying a batch after two to five minutes.
pub(super) const RETENTION_MS: i64 = 15 * 60 * 1000;

/// Extends `Producer::batches` to the producer's last ten batches in each recent leader epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct OlderBatches {
    /// The leader epoch of the producer's last batch, and when the producer's first batch in that
    /// epoch arrived.
    current: Option<(LeaderEpoch, Timestamp)>,
    /// The last five batches that were evicted from `Producer::batches`, oldest first.
    evicted: VecDeque<ProducedBatch>,
    /// The last batches of earlier leader epochs, oldest first.
    inherited: Vec<ProducedBatch>,
}

impl OlderBatches {
    /// Call this before adding a batch of leader epoch `epoch` to `latest`, which is
    /// `Producer::batches`.
    #[cfg_attr(feature = "mutations", without(EarlierLeadersBatchesForgotten => ()))]
    pub(super) fn on_append(
        &mut self,
        epoch: LeaderEpoch,
        latest: &VecDeque<ProducedBatch>,
        now: Timestamp,
    ) {
        if self.current.is_none_or(|(current, _)| current != epoch) {
            self.current = Some((epoch, now));
            self.inherited
                .retain(|batch| !self.evicted.contains(batch) && !latest.contains(batch));
            self.inherited.extend(self.evicted.iter().chain(latest));
            let excess = self.inherited.len().saturating_sub(MAX_INHERITED);
            self.inherited.drain(..excess);
        }
        if latest.len() == REMEMBERED_BATCHES {
            if self.evicted.len() == REMEMBERED_BATCHES {
                self.evicted.pop_front();
            }
            self.evicted.push_back(latest[0]);
        }
    }

    /// Returns the remembered batches that `batch` could be a retry of.
    ///
    /// If the sequence of `batch` comes after the producer's `last` sequence, the batch is new and
    /// the result is empty. Sequences wrap around, so a new batch could otherwise match an old one.
    pub(super) fn candidates(
        &self,
        batch: &BatchView<'_>,
        last: Sequence,
    ) -> impl Iterator<Item = &ProducedBatch> + use<'_> {
        let is_new = is_after(batch.base_sequence(), last);
        let remembered = self.evicted.iter().chain(&self.inherited);
        (!is_new).then_some(remembered).into_iter().flatten()
    }

    /// Frees the batches that no client retries any more.
    pub(super) fn expire(&mut self, last_append: Timestamp, now: Timestamp) {
        let is_old = |since| now.millis_since(since) >= RETENTION_MS;
        if is_old(last_append) {
            self.evicted = VecDeque::new();
        }
        if self.current.is_some_and(|(_, since)| is_old(since)) {
            self.inherited = Vec::new();
        }
    }
}
