//! Follower fetches with a session.
//!
//! Invariant: the cost depends on the number of changed partitions, not on the session's size.

use super::turn::{Read, Reading};
use crate::api::fetch_session::Wanted;
use crate::api::follower_session::{FollowerSession, PendingFetch};

/// Reads the partitions that have changed until there is enough data, the wait expires, or a
/// partition has a result that must be returned at once, such as an error. Returns nothing if the
/// follower has meanwhile sent a newer fetch, which replaces this one.
pub(super) async fn read_until(
    reading: &Reading<'_>,
    session: &FollowerSession,
) -> Vec<(Wanted, Read)> {
    let read_again = |fetches: &[PendingFetch]| {
        for pending in fetches {
            session.parked.wake(pending.position);
        }
    };
    loop {
        let fetches = session.take_due();
        let due: Vec<_> = fetches.iter().map(|it| (it.position, &it.wanted)).collect();
        let Some(turn) = reading.turn(&due, reading.limits.max_bytes).await else {
            read_again(&fetches);
            return Vec::new();
        };
        let mut answers = Vec::new();
        for (pending, read) in fetches.into_iter().zip(turn.reads) {
            let wanted = &pending.wanted;
            let is_idle = read.is_nothing(wanted) && !reading.is_urgent(&read, wanted);
            match read {
                Read::Found(outcome) if is_idle => {
                    // There are no records, but queue a result for the next response if the
                    // follower has yet to learn the high watermark, or is outside the ISR. A
                    // follower outside the ISR needs the result because it can rejoin only by
                    // fetching the partition again, and it sends that fetch only after it has
                    // received a result.
                    if !outcome.is_in_sync || outcome.high_watermark.0 > wanted.high_watermark {
                        session.note(pending, outcome);
                    }
                }
                read => answers.push((pending, read)),
            }
        }
        let Some(until) = turn.wait_until else {
            return session.close(answers);
        };
        // The fetch goes on waiting, so drop the records that were read, to free their memory. They
        // are read again after the wait.
        let unsettled: Vec<_> = answers.into_iter().map(|(pending, _)| pending).collect();
        let goes_on = reading.wait(until).await;
        read_again(&unsettled);
        if goes_on.is_none() {
            return Vec::new();
        }
    }
}
