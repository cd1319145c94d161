//! How locks end: by acknowledgement, by expiry, or with their session.

use kuorum_protocol::{Monotonic, Now, Offset};

use super::SharePartition;
use super::span::{Lock, Span, State};
use super::types::{AcknowledgeError, Acknowledgement, Ticket};
use super::window::ranges_of;
use crate::share::state::Cause;

impl SharePartition {
    /// Applies one request's acknowledgements for this partition.
    ///
    /// # Errors
    /// If any of them is invalid. None takes effect then.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[Acknowledgement<'_>],
        now: Now,
    ) -> Result<Ticket, AcknowledgeError> {
        self.tick(now);
        if !Acknowledgement::are_well_formed(batches) {
            return Err(AcknowledgeError::Malformed);
        }
        for batch in batches {
            if batch.last >= self.window.end() && !self.window.is_empty() {
                return Err(AcknowledgeError::NotDelivered(batch.last));
            }
            for run in runs(batch) {
                self.check_held(member, run)?;
            }
        }
        for batch in batches {
            for run in runs(batch) {
                self.apply(member, run, now);
            }
        }
        Ok(self.confirmation_ticket())
    }

    /// Makes the records of a session that its client has closed available at once. They may only
    /// have been prefetched, so the delivery does not count towards the limit (KAFKA-17541).
    pub fn session_closed(&mut self, member: &str, now: Now) -> Ticket {
        self.tick(now);
        for (first, last) in self.held_ranges(member) {
            self.change(first, last, Span::release_uncounted);
        }
        self.writes.ticket()
    }

    /// Handles a session that ended without being closed. An unordered group releases its records.
    /// An ordered group keeps them locked, because the member may still be processing them.
    pub fn connection_lost(&mut self, member: &str, now: Now) {
        self.tick(now);
        for (first, last) in self.held_ranges(member) {
            if self.is_ordered() {
                self.window.update(first, last, |mut span| {
                    if let State::Acquired(lock) = &mut span.state {
                        lock.connected = false;
                    }
                    Some(span)
                });
            } else {
                self.release(first, last, now.monotonic);
            }
        }
    }

    /// Returns when [`Self::tick`] next has something to do.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        self.window.next_deadline().map(|(at, _)| at)
    }

    /// Ends the locks and backoffs that are due.
    pub fn tick(&mut self, now: Now) {
        while let Some((at, span)) = self.window.next_deadline()
            && at <= now.monotonic
        {
            let (first, last) = (span.first, span.last);
            if span.lock().is_some() {
                self.release(first, last, at);
            } else {
                self.window
                    .update(first, last, |span| Some(span.with(State::Available)));
            }
        }
    }

    pub(super) fn new_lock(&self, member: &str, now: Now) -> Lock {
        Lock {
            member: member.into(),
            until: now.monotonic + self.settings.lock_duration,
            connected: true,
        }
    }

    fn check_held(&self, member: &str, run: Run) -> Result<(), AcknowledgeError> {
        let renews = run.kind == Acknowledgement::RENEW;
        // Kafka ignores acknowledgements below the start offset. With order, a worker must learn
        // that it has lost its lock, and a renewal must never appear to succeed.
        let ignored_below = match (self.is_ordered(), renews) {
            (false, _) => self.window.start().max(self.log_start),
            (true, false) => self.log_start,
            (true, true) => Offset::ZERO,
        };
        let mut next = run.first.max(ignored_below);
        for span in self.window.overlapping(run.first, run.last) {
            if span.first > next {
                break;
            }
            if !span.is_held_by(member) {
                return Err(AcknowledgeError::NotHeld(span.first.max(run.first)));
            }
            if renews && !self.settings.renew_enabled {
                return Err(AcknowledgeError::RenewalDisabled);
            }
            next = next.max(span.last.plus(1));
        }
        if next <= run.last {
            return Err(AcknowledgeError::NotHeld(next));
        }
        Ok(())
    }

    fn apply(&mut self, member: &str, run: Run, now: Now) {
        let Run { first, last, kind } = run;
        match kind {
            Acknowledgement::ACCEPT => self.change(first, last, |_| None),
            // An ordered group acquires only offsets that have a record, so it releases a "gap".
            Acknowledgement::GAP if !self.is_ordered() => self.change(first, last, |_| None),
            Acknowledgement::REJECT => {
                let policy = self.failure_policy();
                self.change(first, last, |span| span.fail(Cause::Rejected, policy));
            }
            Acknowledgement::RENEW => {
                let lock = self.new_lock(member, now);
                let renew = |span: Span| Some(span.with(State::Acquired(lock.clone())));
                if self.is_ordered() {
                    // The write proves that no newer leader is timing this lock.
                    self.change(first, last, renew);
                } else {
                    self.window.update(first, last, renew);
                }
            }
            _ => self.release(first, last, now.monotonic),
        }
    }

    fn release(&mut self, first: Offset, last: Offset, at: Monotonic) {
        let policy = self.failure_policy();
        self.change(first, last, |span| span.release(policy, at));
    }

    fn held_ranges(&self, member: &str) -> Vec<(Offset, Offset)> {
        ranges_of(
            self.window
                .locked_by(member)
                .filter(|span| span.is_held_by(member)),
        )
    }

    #[cfg_attr(feature = "mutations", without(ShareConfirmsBeforeWrite => Ticket(0)))]
    fn confirmation_ticket(&self) -> Ticket {
        self.writes.ticket()
    }
}

/// Consecutive offsets with the same acknowledgement type.
#[derive(Clone, Copy)]
struct Run {
    first: Offset,
    last: Offset,
    kind: i8,
}

impl Acknowledgement<'_> {
    /// Whether `batches` ascend, and each has one known type, or one for each of its offsets.
    pub fn are_well_formed(batches: &[Self]) -> bool {
        batches.windows(2).all(|pair| pair[0].last < pair[1].first)
            && batches.iter().all(is_well_formed)
    }
}

fn is_well_formed(batch: &Acknowledgement<'_>) -> bool {
    let types = batch.types.len() as i64;
    let known = Acknowledgement::GAP..=Acknowledgement::RENEW;
    batch.first <= batch.last
        && (types == 1 || batch.last.0.checked_sub(batch.first.0) == Some(types - 1))
        && batch.types.iter().all(|kind| known.contains(kind))
}

/// Splits a well-formed batch where its type changes.
fn runs(batch: &Acknowledgement<'_>) -> impl Iterator<Item = Run> {
    let mut done = 0_i64;
    batch.types.chunk_by(|a, b| a == b).map(move |types| {
        let first = batch.first.plus(done);
        done += types.len() as i64;
        let last = batch.last.plus(done - batch.types.len() as i64);
        Run {
            first,
            last,
            kind: types[0],
        }
    })
}
