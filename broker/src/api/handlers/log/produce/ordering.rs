//! Decides when an idempotent producer's batch gets a retriable error, because an earlier batch of
//! that producer may still arrive.
//!
//! The log alone would append such a batch or report a sequence gap, and either outcome makes stock
//! clients lose or repeat records (docs/internals/transactions.md).

use kuorum_partition::ProducerHistory;
use kuorum_storage::producer_state::REMEMBERED_BATCHES;

use crate::api::client_library::ClientLibrary;
use crate::api::refused_batches::Order;

/// What the connection and the log know about a batch and its producer.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchFacts {
    pub(super) library: ClientLibrary,
    pub(super) order: Order,
    /// Whether the batch has sequence 0.
    pub(super) is_first: bool,
    pub(super) history: ProducerHistory,
}

/// Whether to try appending a batch, and how to answer if its sequence number leaves a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Refuse the batch with a retriable error, without showing it to the log.
    Refuse,
    /// Try to append the batch. Answer a sequence gap with OUT_OF_ORDER_SEQUENCE_NUMBER.
    ReportGap,
    /// Try to append the batch. Answer a sequence gap with a retriable error.
    RefuseGap,
    /// Try to append the batch. Answer a sequence gap with a retriable error until the producer has
    /// had time to send the missing batches.
    DeferGap,
}

/// Decides how to treat a batch. The caller has already dealt with batches that overtake a refused
/// batch on the same connection.
pub(super) fn decide(batch: BatchFacts) -> Verdict {
    let is_retry = batch.order == Order::Retries;
    match (batch.history, batch.library) {
        (ProducerHistory::NoEarlierLeader, _) => Verdict::ReportGap,
        // The log does not know this producer, so it cannot see a gap if the old leader dropped the
        // producer's first batch. Refuse the batch once. Its retry is accepted, because the
        // producer's state may simply have expired.
        (ProducerHistory::Unknown, library)
            if library.overtakes_first_batch() && !batch.is_first && !is_retry =>
        {
            Verdict::Refuse
        }
        // A producer has at most five batches in flight. This leader has appended five of its
        // batches, so no batch that the old leader dropped is outstanding, and the gap is real.
        (ProducerHistory::WroteHere(REMEMBERED_BATCHES..), _) => Verdict::ReportGap,
        (_, library) if library.reorders_batches() => Verdict::DeferGap,
        // A language binding can hide that the client is librdkafka, so every client gets one retry
        // before its sequence gap is reported.
        (ProducerHistory::WroteHere(0), _) if !is_retry => Verdict::RefuseGap,
        _ => Verdict::ReportGap,
    }
}

#[cfg(test)]
mod tests {
    use ClientLibrary::{Java, Librdkafka, Other};
    use Order::{Retries, Unrelated};
    use ProducerHistory::{NoEarlierLeader, Unknown, WroteHere};
    use Verdict::{DeferGap, Refuse, RefuseGap, ReportGap};

    use super::*;

    #[test]
    fn a_batch_waits_only_for_one_that_an_earlier_leader_may_have_dropped() {
        // The three verdicts in each row are for librdkafka, the Java client and other libraries.
        for (history, order, is_first, verdicts) in [
            (NoEarlierLeader, Unrelated, false, [ReportGap; 3]),
            (Unknown, Unrelated, true, [DeferGap, ReportGap, ReportGap]),
            (Unknown, Unrelated, false, [Refuse, Refuse, ReportGap]),
            (Unknown, Retries, false, [DeferGap, ReportGap, ReportGap]),
            (
                WroteHere(0),
                Unrelated,
                false,
                [DeferGap, RefuseGap, RefuseGap],
            ),
            (
                WroteHere(0),
                Retries,
                false,
                [DeferGap, ReportGap, ReportGap],
            ),
            (
                WroteHere(1),
                Unrelated,
                false,
                [DeferGap, ReportGap, ReportGap],
            ),
            (
                WroteHere(4),
                Retries,
                false,
                [DeferGap, ReportGap, ReportGap],
            ),
            (WroteHere(5), Unrelated, false, [ReportGap; 3]),
        ] {
            for (library, verdict) in [Librdkafka, Java, Other].into_iter().zip(verdicts) {
                let facts = BatchFacts {
                    library,
                    order,
                    is_first,
                    history,
                };
                assert_eq!(decide(facts), verdict, "{facts:?}");
            }
        }
    }
}
