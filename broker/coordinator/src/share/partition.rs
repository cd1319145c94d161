//! A share-partition: the locks, delivery counts and key order of one group in one partition.
//!
//! The partition's leader runs it. Methods change memory at once, and
//! [`SharePartition::take_write`] collects their changes into one state write. Nothing is rolled
//! back: if a write fails, the caller drops the instance and loads another.
//!
//! Invariant: writes commit in order, so a committed [`Ticket`] covers every earlier change.

mod acknowledge;
mod failures;
mod keys;
mod ordered;
mod span;
mod status;
mod stored;
#[cfg(test)]
mod tests;
mod truncation;
mod types;
mod unordered;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_protocol::{LeaderEpoch, Offset};

use self::span::{DeliveryLimit, Span};
use self::stored::Writes;
pub use self::types::{
    AcknowledgeError, Acknowledgement, Acquired, AcquiredRange, Batch, BlockedRecord, DueLetter,
    FetchLimits, Incidents, Isolation, LargestKey, LogPosition, Resolution, Status, Ticket,
};
use self::window::Window;
use super::settings::{Ordering, ShareSettings};

/// One share group's progress in one partition, for one leader epoch.
#[derive(Debug)]
pub struct SharePartition {
    settings: ShareSettings,
    window: Window,
    writes: Writes,
    log_start: Offset,
    /// The log's newest epoch at the time of loading.
    latest_epoch: LeaderEpoch,
    /// The epoch of the newest record that the state describes.
    data_epoch: LeaderEpoch,
    /// Blocked records from this offset on may have been compacted away.
    recheck_from: Option<Offset>,
    /// Where the next attempt to write dead letters starts.
    letters_from: Offset,
    /// Per-member limits on the number of locked records. A member gets a limit only in a
    /// key-ordered group, and only after one of its locks has expired.
    member_limits: BTreeMap<Arc<str>, usize>,
    /// Records that are retried beyond the delivery limit take turns with ordinary records. This
    /// field counts how many more polls the retried records may use before the ordinary records get
    /// a poll.
    retry_polls: u8,
    incidents: Incidents,
}

impl SharePartition {
    /// Applies new settings. Returns false and changes nothing if they have another ordering,
    /// which needs a new instance.
    #[must_use]
    pub fn configure(&mut self, settings: ShareSettings) -> bool {
        if settings.ordering != self.settings.ordering {
            return false;
        }
        self.window.set_limit(DeliveryLimit::new(&settings));
        self.settings = settings;
        self.discard_letters_if_disabled();
        true
    }

    pub fn settings(&self) -> &ShareSettings {
        &self.settings
    }

    pub fn is_ordered(&self) -> bool {
        self.settings.ordering == Ordering::Key
    }

    /// Returns the lowest unfinished offset.
    pub fn start_offset(&self) -> Offset {
        self.window.start()
    }

    /// Returns where to read the log for [`Self::acquire`] or [`Self::scan`], unless reading would
    /// be of no use.
    #[cfg_attr(
        feature = "mutations",
        without(ShareRereadsWhileWaiting if !self.window.is_empty() && self.room() == 0
            => Some(self.window.start()))
    )]
    pub fn next_read(&self) -> Option<Offset> {
        let within_window = if self.is_ordered() {
            self.next_rescan()
        } else {
            self.window.first_available()
        };
        within_window.or_else(|| (self.room() > 0).then(|| self.window.end()))
    }

    /// Finishes the records below the log start offset. Returns how many offsets were unfinished.
    pub fn advance_log_start(&mut self, log_start: Offset) -> u64 {
        if log_start <= self.log_start {
            return 0;
        }
        let first = std::mem::replace(&mut self.log_start, log_start);
        let (ordered, copies) = (self.is_ordered(), self.settings.dead_letter_copy);
        let (policy, mut lost) = (self.failure_policy(), 0);
        self.change(first, log_start.plus(-1), |span| {
            if span.is_letter_due() {
                // The letter is still written, but it can no longer have a copy of the record.
                lost += if copies { span.count() } else { 0 };
                return span.after_removal(policy);
            }
            lost += span.count();
            span.after_removal(policy)
                .filter(|span| ordered || span.is_letter_due())
        });
        if log_start > self.window.end() {
            lost += log_start.0 - self.window.end().0;
            self.skip_to(log_start, self.latest_epoch);
        }
        self.window.mark_scanned(log_start);
        lost as u64
    }

    /// Reports that the log has nothing to deliver from `first` to `last`.
    pub fn removed(&mut self, first: Offset, last: Offset) {
        self.remove(first, last);
        if first <= self.window.end() {
            self.skip_to(last.plus(1), self.latest_epoch);
        }
    }

    /// Returns how many more records the window may take.
    #[cfg_attr(feature = "mutations", without(ShareWindowUnbounded => i64::from(i32::MAX)))]
    fn room(&self) -> i64 {
        let window = self.settings.window_records as i64;
        let room = if self.is_ordered() {
            window - self.window.keys().count() as i64
        } else {
            // The two limits are separate. Every unfinished record counts against the window, but
            // only locked records count against the lock limit. Kafka counts finished and waiting
            // records against the lock limit too.
            (window - self.window.unfinished()).min(self.free_locks() as i64)
        };
        room.max(0)
    }

    fn free_locks(&self) -> usize {
        self.settings
            .max_record_locks
            .saturating_sub(self.window.acquired())
    }

    fn remove(&mut self, first: Offset, last: Offset) {
        let policy = self.failure_policy();
        self.change(first, last, |span| span.after_removal(policy));
    }

    /// Like [`Window::update`], and includes the result in the next write.
    fn change(&mut self, first: Offset, last: Offset, mut rule: impl FnMut(Span) -> Option<Span>) {
        let (ordered, mut removed) = (self.is_ordered(), Vec::<i64>::new());
        self.window.update(first, last, |span| {
            self.writes.mark_changed(span.first, span.last);
            let span = rule(span)?;
            if ordered && span.removed {
                removed.extend(span.first.0..=span.last.0);
            }
            Some(span)
        });
        // After loading, the key of a removed record with a due letter is unknown. It gets a unique
        // one, so that it still counts towards the window's size.
        for offset in removed {
            self.window
                .set_key(Offset(offset), u128::MAX - offset as u128);
        }
    }

    /// Finishes the offsets between the window's end and `end`. None has an epoch above `epoch`.
    fn skip_to(&mut self, end: Offset, epoch: LeaderEpoch) {
        if end > self.window.end() {
            self.writes.mark_changed(self.window.end(), end.plus(-1));
            self.window.extend_to(end);
            self.data_epoch = self.data_epoch.max(epoch);
        }
    }

    /// Whether `member` has locked a record that is on its last delivery attempt. The member must
    /// then get no other record.
    pub fn holds_last_delivery(&self, member: &str) -> bool {
        let held = self.window.locked_by(member).next();
        held.is_some_and(|span| self.window.limit().is_last_delivery(span))
    }
}
