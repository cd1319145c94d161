//! Records that have failed for good: dead letters, and blocked keys.

use kuorum_protocol::Offset;

use super::SharePartition;
use super::span::{FailurePolicy, Span, State};
use super::types::{DueLetter, Resolution, Ticket};
use super::window::ranges_of;

impl SharePartition {
    /// Returns at most `max` ascending records whose dead letters can be written now. They follow
    /// those of a failed attempt, so that a letter that keeps failing does not hold up the others.
    pub fn due_letters(&self, max: usize) -> Vec<DueLetter> {
        let later = self.due_letters_from(self.letters_from, max);
        if later.is_empty() {
            self.due_letters_from(Offset::ZERO, max)
        } else {
            later
        }
    }

    fn due_letters_from(&self, from: Offset, max: usize) -> Vec<DueLetter> {
        let due = self
            .window
            .letters_due()
            .filter_map(|span| match span.state {
                State::LetterDue(cause, ticket) if ticket <= self.committed() => {
                    Some((span, cause))
                }
                _ => None,
            });
        let letters = due.flat_map(|(span, cause)| {
            (span.first.max(from).0..=span.last.0).map(move |offset| DueLetter {
                offset: Offset(offset),
                delivery_count: span.deliveries,
                cause,
            })
        });
        letters.take(max).collect()
    }

    /// Finishes the records whose letters are committed. The other letters stay due.
    pub fn letters_attempted(&mut self, attempted: &[DueLetter], written: &[Offset]) {
        let last_failed = attempted.last().filter(|_| written.len() < attempted.len());
        self.letters_from = last_failed.map_or(Offset::ZERO, |letter| letter.offset.plus(1));
        for letter in attempted
            .iter()
            .filter(|letter| is_written(letter, written))
        {
            self.change(letter.offset, letter.offset, |span| {
                (!span.is_letter_due()).then_some(span)
            });
        }
    }

    /// Resolves the blocked record at `offset`, or all of them. Returns how many there were.
    pub fn resolve(&mut self, resolution: Resolution, offset: Option<Offset>) -> (u64, Ticket) {
        let from = offset.unwrap_or(Offset::ZERO);
        let to = offset.unwrap_or(self.window.end());
        (
            self.resolve_range(resolution, from, to),
            self.writes.ticket(),
        )
    }

    fn resolve_range(&mut self, resolution: Resolution, from: Offset, to: Offset) -> u64 {
        let (policy, limit) = (self.failure_policy(), self.window.limit());
        let mut resolved = 0;
        for (first, last) in self.blocked_ranges(from, to) {
            self.change(first.max(from), last.min(to), |span| {
                resolved += span.count() as u64;
                match (resolution, limit.blocking_cause(&span)) {
                    (Resolution::Skip, Some(cause)) => span.skip(cause, policy),
                    _ => Some(Span::new(span.first, span.last)),
                }
            });
        }
        resolved
    }

    /// Returns the offset of the first failed record that retention must keep, because the record
    /// has not been written to the dead-letter topic yet.
    ///
    /// `letters_fail` says that writes to the dead-letter topic are failing. In that case the
    /// records that are queued for such a write are ignored, and only the blocked records are kept.
    pub fn retention_hold(&self, letters_fail: bool) -> Option<Offset> {
        self.settings.dead_letter_topic.as_ref()?;
        let blocked = self
            .window
            .blocked_from(Offset::ZERO)
            .find(|span| !span.removed);
        let mut due = self.window.letters_due().take_while(|_| !letters_fail);
        let due = due.find(|span| !span.removed);
        blocked.into_iter().chain(due).map(|span| span.first).min()
    }

    /// Schedules the blocked records below `end` for dead-lettering, because retention is waiting
    /// to remove them. Returns the number of these records.
    pub fn expire_blocked(&mut self, end: Offset) -> u64 {
        if self.settings.dead_letter_topic.is_none() {
            return 0;
        }
        self.resolve_range(Resolution::Skip, Offset::ZERO, end.plus(-1))
    }

    /// Returns the ranges of blocked records between `from` and `to`, leaving out locked records. A
    /// locked record is being retried by a worker, and the later records with its key must not be
    /// delivered until that attempt ends.
    fn blocked_ranges(&self, from: Offset, to: Offset) -> Vec<(Offset, Offset)> {
        let blocked = self
            .window
            .blocked_from(from)
            .take_while(|span| span.first <= to);
        ranges_of(blocked.filter(|span| span.lock().is_none()))
    }

    /// Like [`Self::change`], but also counts the failed records that `rule` discards without
    /// dead-lettering them.
    pub(super) fn change_failed(
        &mut self,
        first: Offset,
        last: Offset,
        mut rule: impl FnMut(Span) -> Option<Span>,
    ) {
        let mut incidents = self.incidents;
        self.change(first, last, |span| {
            let (first, count, removed) = (span.first, span.count() as u64, span.removed);
            let next = rule(span);
            if next.is_none() && !removed {
                incidents.discarded += count;
                incidents.first_discarded.get_or_insert(first);
            }
            next
        });
        self.incidents = incidents;
    }

    /// A group without a dead-letter topic discards failed records, also those that failed before
    /// its topic was unset.
    pub(super) fn discard_letters_if_disabled(&mut self) {
        if self.settings.dead_letter_topic.is_none() {
            for (first, last) in ranges_of(self.window.letters_due()) {
                self.change_failed(first, last, |_| None);
            }
        }
    }

    pub(super) fn failure_policy(&self) -> FailurePolicy {
        FailurePolicy::new(&self.settings, self.writes.next_ticket())
    }
}

#[cfg_attr(feature = "mutations", without(ShareDropsFailedLetters => true))]
fn is_written(letter: &DueLetter, written: &[Offset]) -> bool {
    written.contains(&letter.offset)
}
