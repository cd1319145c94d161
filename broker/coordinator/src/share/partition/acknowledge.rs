//! How locks end: by acknowledgement, by expiry, or with their session.

use std::sync::Arc;

use kuorum_protocol::{Monotonic, Now, Offset};

use super::SharePartition;
use super::span::{Ending, Lock, Span, State};
use super::types::{AcknowledgeError, Acknowledgement, Ticket};
use super::window::ranges_of;
use crate::share::state::Cause;

impl SharePartition {
    /// Applies one request's acknowledgements for this partition.
    ///
    /// # Errors
    /// If any acknowledgement is invalid. The request then has no effect, with one exception: an
    /// Accept still applies to a record whose lock has expired and that has not been redelivered.
    /// Without this exception, a whole poll of a slow worker would be processed again just because
    /// one of its records went to another worker.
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
        let checked = batches.iter().try_for_each(|batch| {
            if batch.last >= self.window.end() && !self.window.is_empty() {
                return Err(AcknowledgeError::NotDelivered(batch.last));
            }
            runs(batch).try_for_each(|run| self.check_held(member, run))
        });
        if let Err(error) = checked {
            for run in batches
                .iter()
                .flat_map(runs)
                .filter(|run| run.kind == Acknowledgement::ACCEPT)
            {
                let spans = self.window.overlapping(run.first, run.last);
                for (first, last) in ranges_of(spans.filter(|span| span.awaits_late_accept(member)))
                {
                    self.change(first.max(run.first), last.min(run.last), |_| None);
                }
            }
            return Err(error);
        }
        self.raise_member_limit(member, now);
        for run in batches.iter().flat_map(runs) {
            self.apply(member, run, now);
        }
        Ok(self.confirmation_ticket())
    }

    /// Releases the records of `member` immediately, because its client has closed the share
    /// session.
    ///
    /// This counts as a failed delivery attempt. A worker that crashes on a record usually closes
    /// its consumer as it exits, so the record would otherwise never reach the delivery limit.
    pub fn session_closed(&mut self, member: &str, now: Now) -> Ticket {
        self.tick(now);
        self.member_limits.remove(member);
        self.window.resume_keys(member);
        self.lose(
            &self.held_ranges(member),
            Ending::Closed,
            None,
            now.monotonic,
        );
        self.writes.ticket()
    }

    /// Handles a session that ended without being closed. An unordered group releases its records.
    /// An ordered group keeps them locked, because the member may still be processing them.
    pub fn connection_lost(&mut self, member: &str, now: Now) {
        self.tick(now);
        self.member_limits.remove(member);
        let held = self.held_ranges(member);
        if !self.is_ordered() {
            return self.lose(&held, Ending::Lost, None, now.monotonic);
        }
        for (first, last) in held {
            self.window.update(first, last, |mut span| {
                if let State::Acquired(lock) = &mut span.state {
                    lock.connected = false;
                }
                Some(span)
            });
        }
    }

    /// Returns when [`Self::tick`] next has something to do.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let span = self.window.next_deadline().map(|(at, _)| at);
        let pause = self.window.keys().next_resume().map(|(at, _)| at);
        span.into_iter().chain(pause).min()
    }

    /// Resumes paused keys, expires record locks and ends retry backoffs, if their deadlines have
    /// passed.
    pub fn tick(&mut self, now: Now) {
        while let Some((at, member)) = self.window.keys().next_resume()
            && at <= now.monotonic
        {
            self.window.resume_keys(&member);
        }
        while let Some((at, span)) = self.window.next_deadline()
            && at <= now.monotonic
        {
            let (first, last) = (span.first, span.last);
            match span.lock().cloned() {
                Some(lock) if lock.inherited => self.change(first, last, Span::release_uncounted),
                Some(lock) => self.expire(&lock, at),
                None => self
                    .window
                    .update(first, last, |span| Some(span.with(State::Available))),
            }
        }
    }

    /// Ends the delivery of all records that were acquired together under `lock`.
    fn expire(&mut self, lock: &Lock, at: Monotonic) {
        let spans = self.window.locked_by(&lock.member);
        let ranges = ranges_of(spans.filter(|span| span.lock() == Some(lock)));
        let mut late_holder = None;
        if lock.connected {
            self.incidents.expired_locks += count(&ranges) as u64;
            if self.is_ordered() {
                let held = self.window.locked_by(&lock.member).count();
                let limit = self
                    .member_limits
                    .entry(Arc::clone(&lock.member))
                    .or_insert(usize::MAX);
                *limit = (*limit).min(held / 4).max(1);
                late_holder = Some(&lock.member);
            }
        }
        self.lose(&ranges, Ending::Lost, late_holder, at);
    }

    /// Ends the delivery of the records in `ranges`, which their worker never acknowledged. One of
    /// them may have crashed the worker. To single out that record, the next poll that includes any
    /// of them is limited to half as many records.
    fn lose(
        &mut self,
        ranges: &[(Offset, Offset)],
        ending: Ending,
        late_holder: Option<&Arc<str>>,
        at: Monotonic,
    ) {
        let policy = self.failure_policy();
        let half = u32::try_from(count(ranges) / 2).unwrap_or(u32::MAX).max(1);
        for &(first, last) in ranges {
            self.change_failed(first, last, |mut span| {
                span.max_poll = Some(half);
                span.late_holder = late_holder.cloned();
                span.release(ending, policy, at)
            });
        }
    }

    /// Doubles the number of records that `member` may have locked, if less than a third of the
    /// lock duration has passed since it acquired its records.
    fn raise_member_limit(&mut self, member: &str, now: Now) {
        let Some(limit) = self.member_limits.get_mut(member) else {
            return;
        };
        let early = now.monotonic + self.settings.lock_duration * 2 / 3;
        let lock = self.window.locked_by(member).find_map(Span::lock);
        if lock.is_some_and(|lock| lock.until > early) {
            *limit = limit.saturating_mul(2);
        }
    }

    pub(super) fn new_lock(&self, member: &str, now: Now) -> Lock {
        Lock {
            member: member.into(),
            until: now.monotonic + self.settings.lock_duration,
            connected: true,
            inherited: false,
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
            let is_late_accept =
                run.kind == Acknowledgement::ACCEPT && span.awaits_late_accept(member);
            if !span.is_held_by(member) && !is_late_accept {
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
        if kind != Acknowledgement::RENEW {
            self.pause_repeated_keys(member, first, last, now);
        }
        match kind {
            Acknowledgement::ACCEPT => self.change(first, last, |_| None),
            // An ordered group acquires only offsets that have a record, so it releases a "gap".
            Acknowledgement::GAP if !self.is_ordered() => self.change(first, last, |_| None),
            Acknowledgement::REJECT => {
                let policy = self.failure_policy();
                self.change_failed(first, last, |span| span.fail(Cause::Rejected, policy));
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
            _ => {
                self.end_turn_of_retries(first);
                let policy = self.failure_policy();
                self.change_failed(first, last, |span| {
                    span.release(Ending::Released, policy, now.monotonic)
                });
            }
        }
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

fn count(ranges: &[(Offset, Offset)]) -> i64 {
    ranges
        .iter()
        .map(|(first, last)| last.0 - first.0 + 1)
        .sum()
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
