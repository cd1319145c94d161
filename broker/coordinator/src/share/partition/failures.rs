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
        let blocked = ranges_of(
            self.window
                .blocked_from(from)
                .take_while(|span| span.first <= to),
        );
        let policy = self.failure_policy();
        let mut resolved = 0;
        for (first, last) in blocked {
            self.change(first.max(from), last.min(to), |span| {
                resolved += span.count() as u64;
                match (resolution, span.state.clone()) {
                    (Resolution::Skip, State::Blocked(cause)) => span.skip(cause, policy),
                    _ => Some(Span::new(span.first, span.last)),
                }
            });
        }
        (resolved, self.writes.ticket())
    }

    /// A group without a dead-letter topic discards failed records, also those that failed before
    /// its topic was unset.
    pub(super) fn discard_letters_if_disabled(&mut self) {
        if self.settings.dead_letter_topic.is_none() {
            for (first, last) in ranges_of(self.window.letters_due()) {
                self.change(first, last, |_| None);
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
