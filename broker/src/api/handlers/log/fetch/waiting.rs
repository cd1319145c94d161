//! Repeats a fetch's passes over its partitions until it must respond.
//!
//! Invariant: the cost depends on the number of changed partitions, not on a session's size. While
//! a fetch waits for `min_bytes`, new records are counted and not read.

use std::collections::BTreeMap;

use kuorum_partition::ReadOutcome;

use super::turn::{Read, Reading};
use crate::api::fetch_memory::Reservation;
use crate::api::fetch_session::{FetchPlan, PendingFetch, Wanted};
use crate::api::follower_session::FollowerSession;
use crate::api::follower_stream::FollowerStream;

/// The partitions that were read, and the memory that is reserved for their records.
type Reads = (Vec<(PendingFetch, Read)>, Option<Reservation>);

/// Reads for a follower's session, and returns the results to send.
pub(super) async fn read_for_follower(
    reading: &Reading<'_>,
    session: &FollowerSession,
) -> Vec<(Wanted, Read)> {
    let on_idle = |pending: PendingFetch, outcome: ReadOutcome| {
        if is_worth_sending(&pending.wanted, &outcome) {
            session.note(pending, outcome);
        }
    };
    let reads = read_until(reading, true, || session.take_due(), on_idle).await;
    reads.map_or_else(Vec::new, |(answers, _)| session.close(answers))
}

/// Reads the partitions that are streamed to a follower, and returns the per-partition results for
/// the next response.
pub(super) async fn read_for_stream(
    reading: &Reading<'_>,
    stream: &FollowerStream,
) -> Vec<(Wanted, Read)> {
    let on_idle = |pending: PendingFetch, outcome: ReadOutcome| {
        if is_worth_sending(&pending.wanted, &outcome) {
            stream.note(pending, outcome);
        }
    };
    let reads = read_until(reading, true, || stream.take_due(), on_idle).await;
    let answers = reads.map_or_else(Vec::new, |(answers, _)| answers);
    stream.finish_frame(answers, Read::outcome)
}

/// Whether a follower needs a result that has no records. It does if it has yet to learn the high
/// watermark. It also does if it is outside the ISR: it rejoins only by asking for the partition
/// again, and it asks again only after a result.
fn is_worth_sending(wanted: &Wanted, outcome: &ReadOutcome) -> bool {
    !outcome.is_in_sync || outcome.high_watermark.0 > wanted.high_watermark
}

/// Reads for any other fetch. Returns the latest result of each partition that was read, in fetch
/// order.
pub(super) async fn read_planned(reading: &Reading<'_>, plan: &FetchPlan) -> Option<Reads> {
    if plan.partitions().is_empty() {
        return Some((Vec::new(), None));
    }
    let mut latest = BTreeMap::new();
    let on_idle = |pending: PendingFetch, outcome: ReadOutcome| {
        latest.insert(pending.serial, (pending, Read::Found(outcome)));
    };
    let take_due = || plan.partitions().take_due();
    let (answers, share) = read_until(reading, plan.rotates(), take_due, on_idle).await?;
    latest.extend(answers.into_iter().map(|it| (it.0.serial, it)));
    Some((latest.into_values().collect(), share))
}

/// Reads the partitions that are due until there is enough data, the wait expires, or a partition
/// has a result that must be returned at once, such as an error. A result with nothing to read goes
/// to `on_idle`, and the others are returned. Returns `None` if the same fetcher has meanwhile sent
/// a newer fetch, which replaces this one.
async fn read_until(
    reading: &Reading<'_>,
    rotates: bool,
    take_due: impl Fn() -> Vec<PendingFetch>,
    mut on_idle: impl FnMut(PendingFetch, ReadOutcome),
) -> Option<Reads> {
    let (cx, max_bytes) = (reading.cx, reading.limits.max_bytes);
    let read_again = |fetches: &[PendingFetch]| {
        for pending in fetches {
            reading.parked.wake(pending.position);
        }
    };
    loop {
        let mut share = (!reading.requester.is_replica()).then(|| cx.fetch_memory.take(max_bytes));
        let budget = share.as_ref().map_or(max_bytes, Reservation::bytes);
        (reading.parked).set_min_bytes(reading.limits.min_bytes.min(budget));
        let mut due = take_due();
        // When memory is short, only the first partition is sure to get records. Shuffle the
        // partitions, so that none is starved, unless a session rotates their order.
        if budget < max_bytes && !rotates {
            due.sort_by_cached_key(|_| cx.clock.random());
        }
        let Some(turn) = reading.turn(&due, budget).await else {
            read_again(&due);
            return None;
        };
        let mut answers = Vec::new();
        for (pending, read) in due.into_iter().zip(turn.reads) {
            let wanted = &pending.wanted;
            let is_idle = read.is_nothing(wanted) && !reading.is_urgent(&read, wanted);
            match read {
                Read::Found(outcome) if is_idle => on_idle(pending, outcome),
                read => answers.push((pending, read)),
            }
        }
        let Some(until) = turn.wait_until else {
            if let Some(share) = &mut share {
                share.settle(turn.bytes);
            }
            return Some((answers, share));
        };
        // The fetch goes on waiting, so drop the records that were read, to free their memory. They
        // are read again after the wait.
        let unsettled: Vec<_> = answers.into_iter().map(|(pending, _)| pending).collect();
        drop(share);
        let goes_on = reading.wait(until, turn.downloads).await;
        read_again(&unsettled);
        goes_on?;
    }
}
