//! An always available transaction coordinator, whose markers arrive when the offsets partition has
//! a leader. It checks that every record is processed in exactly one committed transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_coordinator::transaction::Producer;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{ProducerEpoch, ProducerId};

use crate::checkers::Violation;

/// The transaction timeout.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The ranges that a transaction processed: partition, start offset and end offset.
pub(super) type Processed = Vec<(i32, i64, i64)>;

/// The state of a transactional id, which a member shares with its replacements.
#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    epoch: i16,
    /// When the open transaction began.
    open: Option<Duration>,
    /// The epoch of a transaction whose marker is pending, and whether it committed.
    ends: Option<(i16, bool)>,
}

#[derive(Default)]
pub(super) struct Transactions {
    standings: BTreeMap<ProducerId, Standing>,
    /// The offset up to which each partition is processed.
    processed: BTreeMap<i32, i64>,
    pub(super) wrong: Option<Violation>,
}

impl Transactions {
    /// InitProducerId: aborts any open transaction and bumps the epoch. Returns `None` while a
    /// marker is pending.
    pub(super) fn begin(&mut self, member: usize) -> Option<Producer> {
        let id = ProducerId(member as i64);
        let standing = self.standings.entry(id).or_default();
        standing.give_up();
        if standing.ends.is_some() {
            return None;
        }
        standing.epoch += 1;
        let epoch = ProducerEpoch(standing.epoch);
        Some(Producer { id, epoch })
    }

    /// AddOffsetsToTxn.
    pub(super) fn add(&mut self, producer: Producer, now: Duration) -> Result<(), ErrorCode> {
        let standing = self.standings.entry(producer.id).or_default();
        if standing.epoch != producer.epoch.0 {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if standing.ends.is_some() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        standing.open.get_or_insert(now);
        Ok(())
    }

    /// EndTxn. Returns the producer with its next epoch, or `None` if it was fenced.
    pub(super) fn end(
        &mut self,
        producer: Producer,
        committed: Option<&Processed>,
    ) -> Option<Producer> {
        let standing = self.standings.entry(producer.id).or_default();
        if standing.epoch != producer.epoch.0 {
            return None;
        }
        if standing.open.take().is_some() {
            standing.ends = Some((standing.epoch, committed.is_some()));
        }
        standing.epoch += 1;
        let epoch = ProducerEpoch(standing.epoch);
        for (partition, from, to) in committed.into_iter().flatten() {
            self.processed(*partition, *from, *to);
        }
        Some(Producer { epoch, ..producer })
    }

    fn processed(&mut self, partition: i32, from: i64, to: i64) {
        let before = self.processed.insert(partition, to).unwrap_or_default();
        if before != from {
            let what = format!(
                "partition {partition} was processed up to {before}, and then from {from} to {to}"
            );
            let checker = "exactly-once";
            self.wrong.get_or_insert(Violation { checker, what });
        }
    }

    /// Aborts expired transactions and sends markers. `mark` returns whether a marker is
    /// replicated.
    pub(super) fn tick(&mut self, now: Duration, mut mark: impl FnMut(Producer, bool) -> bool) {
        for (id, standing) in &mut self.standings {
            if standing.open.is_some_and(|since| now >= since + TIMEOUT) {
                standing.give_up();
            }
            let Some((epoch, committed)) = standing.ends else {
                continue;
            };
            let producer = Producer {
                id: *id,
                epoch: ProducerEpoch(epoch),
            };
            if mark(producer, committed) {
                standing.ends = None;
            }
        }
    }
}

impl Standing {
    fn give_up(&mut self) {
        if self.open.take().is_some() {
            self.ends = Some((self.epoch, false));
            self.epoch += 1;
        }
    }
}
