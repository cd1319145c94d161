//! Computes the metadata records for each request, proposes them to Raft in order, and completes
//! the request once they are applied.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use kuorum_metadata::rpc::RpcError;
use kuorum_metadata::{MetadataImage, RecordBatch, Refusal};
use kuorum_protocol::Now;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_rules::{Decision, Heartbeats, Random};
use tokio::sync::Notify;

use super::Active;
use super::logging::log_records;
use super::state::{ActiveState, MAX_WAITING};
use crate::quorum::{Outcome, ProposeError, Term};

/// Maximum number of entries in flight.
const MAX_IN_FLIGHT: usize = 2;
/// Maximum number of Raft entries in flight while a large batch of records is written as several
/// entries. Raft fsyncs each entry before it does anything else, so a higher limit would delay its
/// heartbeats.
const MAX_PARTS_IN_FLIGHT: usize = 8;
/// How long a request waits for its records to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a request whose metadata records have been committed and applied.
#[derive(Debug)]
pub(super) struct Decided<R> {
    pub response: R,
    /// The offset of the records; `None` if nothing needed to change.
    pub offset: Option<i64>,
}

/// Why a request's metadata change was not made, or is not known to have been committed.
enum DecideError {
    NotActive,
    /// This controller lost leadership while waiting for the records to be committed. The next
    /// leader may still have committed them.
    LostLeadership,
    Busy,
    Refused(Refusal),
    TimedOut,
}

impl Active {
    /// Proposes the queued metadata log entries to Raft in order, without waiting for each to be
    /// applied. It takes another entry from the queue only while fewer than `MAX_IN_FLIGHT`
    /// proposals are outstanding.
    pub(super) async fn propose_entries(self, term: Term, wake: Arc<Notify>) {
        let mut in_flight = FuturesOrdered::new();
        let mut parts = VecDeque::new();
        loop {
            while in_flight.len() < MAX_PARTS_IN_FLIGHT {
                if parts.is_empty() && in_flight.len() < MAX_IN_FLIGHT {
                    parts = self.next_batches(term).unwrap_or_default();
                }
                let Some(batch) = parts.pop_front() else {
                    break;
                };
                let is_last = parts.is_empty();
                match self.inner.quorum.submit(term, batch).await {
                    Ok(proposal) => {
                        in_flight.push_back(async move { (proposal.applied().await, is_last) });
                    }
                    Err(error) => return self.deactivate_term(term, &error.to_string()),
                }
            }
            tokio::select! {
                Some((result, is_last)) = in_flight.next(), if !in_flight.is_empty() => {
                    if let Err(why) = self.on_applied(term, result, is_last) {
                        return self.deactivate_term(term, &why);
                    }
                }
                () = wake.notified() => {
                    if self.inner.state.lock().as_ref().is_none_or(|state| state.term != term) {
                        return;
                    }
                }
            }
        }
    }

    /// Takes the next queued metadata log entry and returns the record batches to propose to Raft:
    /// one, or several if the entry is too large and must be split.
    fn next_batches(&self, term: Term) -> Option<VecDeque<RecordBatch>> {
        let mut state = self.inner.state.lock();
        let state = state.as_mut().filter(|state| state.term == term)?;
        let entry = state.queued.pop_front()?;
        let batch = |records| RecordBatch {
            controller_epoch: state.epoch,
            decided_at: entry.decided_at,
            records,
        };
        let batches = entry.step.entries().into_iter().map(batch).collect();
        state.in_flight.push_back(entry);
        Some(batches)
    }

    /// Handles the result of the oldest in-flight metadata log entry. `is_last` is false if the
    /// entry is one part of a split batch and more parts follow.
    fn on_applied(
        &self,
        term: Term,
        result: Result<Outcome, ProposeError>,
        is_last: bool,
    ) -> Result<(), String> {
        let outcome = result.map_err(|error| error.to_string())?;
        if outcome.skipped {
            return Err("another controller has become active".to_owned());
        }
        if !is_last {
            return Ok(());
        }
        let mut state = self.inner.state.lock();
        let Some(state) = state.as_mut().filter(|state| state.term == term) else {
            return Err("another term has begun".to_owned());
        };
        let Some(entry) = state.in_flight.pop_front() else {
            return Err("an entry was applied that was not in flight".to_owned());
        };
        state.waiting -= entry.waiters.len();
        if outcome.offset != entry.offset {
            // The metadata log entry got a different offset than predicted, because an internal
            // Raft entry came first. The offsets predicted for the entries that are still pending
            // are then wrong too, and so are the broker epochs derived from them. Recompute the
            // metadata image that those entries will produce.
            state.reproject(&self.inner.quorum.image(), outcome.offset + 1);
        } else if state.in_flight.is_empty() && state.queued.is_empty() {
            state.projected = MetadataImage::clone(&self.inner.quorum.image());
        }
        let took = self.inner.clock.now().monotonic.since(entry.decided);
        self.inner.metrics.applied(entry.elections, took);
        log_records(&self.inner.quorum.image(), state.epoch, &entry.step.records);
        for waiter in entry.waiters {
            // The waiter may have timed out.
            let _ = waiter.send(outcome.offset);
        }
        Ok(())
    }

    /// Runs a closure that computes metadata records and a response from the current state, and
    /// waits until the records are applied. The closure runs with the `state` lock held.
    pub(super) async fn decide<R>(
        &self,
        decide: impl FnOnce(
            &MetadataImage,
            &mut Heartbeats,
            Now,
            &mut Random,
        ) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, RpcError> {
        self.decide_with(|state, now, random| {
            decide(&state.projected, &mut state.heartbeats, now, random)
        })
        .await
    }

    /// Like `decide`, but the closure can also inspect the log entries that are still pending.
    pub(super) async fn decide_with<R>(
        &self,
        decide: impl FnOnce(&mut ActiveState, Now, &mut Random) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, RpcError> {
        self.try_decide(decide).await.map_err(|error| match error {
            DecideError::NotActive => self.not_controller(),
            DecideError::LostLeadership => RpcError {
                may_be_done: true,
                ..self.not_controller()
            },
            DecideError::Busy => RpcError::new(
                ErrorCode::ThrottlingQuotaExceeded,
                "the active controller has too many pending requests: try again later",
            ),
            DecideError::Refused(refusal) => refusal.into(),
            DecideError::TimedOut => RpcError::new(
                ErrorCode::RequestTimedOut,
                "a majority of the controllers has not acknowledged the change yet; it may still be committed",
            ),
        })
    }

    async fn try_decide<R>(
        &self,
        decide: impl FnOnce(&mut ActiveState, Now, &mut Random) -> Result<Decision<R>, Refusal>,
    ) -> Result<Decided<R>, DecideError> {
        let has_majority = self.inner.quorum.has_recent_majority();
        let mut random = Random::new(self.inner.clock.random());
        let (decision, changed, receiver) = {
            let mut state = self.inner.state.lock();
            let state = state
                .as_mut()
                .filter(|_| has_majority)
                .ok_or(DecideError::NotActive)?;
            if state.waiting >= MAX_WAITING {
                return Err(DecideError::Busy);
            }
            let now = self.now();
            state.heartbeats.holds_mut().expire(now.monotonic);
            let mut receiver = None;
            let decision = decide(state, now, &mut random).and_then(|decision| {
                if !decision.is_unchanged() {
                    receiver = Some(state.try_record(decision.records)?);
                }
                Ok(decision.response)
            });
            self.announce_holds(state);
            let changed = receiver.is_some();
            (
                decision,
                changed,
                receiver.or_else(|| state.wait_for_last()),
            )
        };
        let offset = match receiver {
            None => None,
            Some(receiver) => match tokio::time::timeout(COMMIT_TIMEOUT, receiver).await {
                Ok(Ok(offset)) => Some(offset),
                Ok(Err(_)) if changed => return Err(DecideError::LostLeadership),
                Ok(Err(_)) => return Err(DecideError::NotActive),
                Err(_) => return Err(DecideError::TimedOut),
            },
        };
        let response = decision.map_err(DecideError::Refused)?;
        Ok(Decided {
            response,
            offset: offset.filter(|_| changed),
        })
    }
}
