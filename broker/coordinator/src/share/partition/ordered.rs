//! Acquisition with `share.ordering=key`.
//!
//! Invariant: only a key's oldest unfinished record, its head, is acquired. The acquisition is
//! committed before the response, and with it the outcome of the key's earlier records.

use kuorum_protocol::{Now, Offset};

use super::SharePartition;
use super::span::Span;
use super::types::{Acquired, Batch, Isolation, Ticket};
use super::window::ranges_of;

/// Records that are retried beyond the delivery limit take turns with ordinary records. The retried
/// records get up to this many polls in a row.
///
/// They get most of the polls because each retried record is delivered alone, while one poll can
/// carry hundreds of ordinary records. With fewer polls, they would catch up too slowly after an
/// outage.
const RETRY_POLLS: u8 = 4;

impl SharePartition {
    /// Learns the keys in `batches` until the window is full. They must be the log's consecutive
    /// batches from `from` on, which is an earlier result of [`Self::next_read`].
    pub fn scan(&mut self, from: Offset, batches: &[Batch<'_>]) {
        if from > self.window.first_unscanned().unwrap_or(self.window.end()) {
            return;
        }
        let rechecks = self.next_recheck().is_none_or(|blocked| from <= blocked);
        let end = self.scan_batches(from, batches);
        if rechecks {
            self.recheck_from = self.recheck_from.map(|offset| offset.max(end));
            self.recheck_from = self.next_recheck();
        }
    }

    /// Has the blocked records read once more. No fetch would notice that they are gone.
    pub fn log_compacted(&mut self) {
        self.recheck_from = self
            .window
            .blocked_from(Offset::ZERO)
            .next()
            .map(|span| span.first);
    }

    /// Returns the ascending offsets to offer `member`, one of `members` that fetch this partition.
    pub fn heads(
        &self,
        member: &str,
        max_records: usize,
        members: usize,
        isolation: Isolation,
    ) -> Vec<Offset> {
        let locked = self.window.locked_by(member);
        let reserved = locked.filter(|span| span.is_reserved_for(member));
        let mut heads: Vec<Offset> = reserved.map(|span| span.first).take(max_records).collect();
        if self.holds_last_delivery(member) {
            return heads;
        }
        if let Some(last) = self
            .next_last_delivery(isolation)
            .filter(|_| max_records > 0)
        {
            // A record on its last delivery attempt goes only to a member that holds no locks.
            // Offer no other records meanwhile. Otherwise a member that prefetches would always
            // hold some locks, and would never get this record.
            if self.window.locked_by(member).next().is_none() && self.free_locks() > 0 {
                heads.push(last);
            }
            return heads;
        }
        let mut wanted = max_records.min(heads.len() + self.allowance(member, members));
        for &offset in &self.window.available_heads().ordinary {
            let max_poll = self.window.get(offset).and_then(|span| span.max_poll);
            wanted = wanted.min(max_poll.map_or(usize::MAX, |max| max as usize));
            if heads.len() >= wanted {
                break;
            }
            heads.push(offset);
        }
        heads.sort_unstable();
        heads
    }

    /// Returns the next record that must be delivered alone in a poll. Only the oldest record of
    /// each key is a candidate. Records that are retried beyond the delivery limit take turns with
    /// ordinary records, so that neither kind starves the other.
    fn next_last_delivery(&self, isolation: Isolation) -> Option<Offset> {
        let heads = self.window.available_heads();
        let is_their_turn = self.retry_polls > 0 || heads.ordinary.is_empty();
        let retrying = heads.retrying.first().filter(|_| is_their_turn);
        let offset = *heads.last.first().or(retrying)?;
        self.window
            .get(offset)?
            .is_isolated_by(isolation)
            .then_some(offset)
    }

    /// Locks those of `offsets`, a result of [`Self::heads`], that `member` may still have.
    pub fn acquire_heads(&mut self, member: &str, offsets: &[Offset], now: Now) -> Acquired {
        self.tick(now);
        let lock = self.new_lock(member, now);
        let mut ranges = Vec::new();
        for &offset in offsets {
            let available = self.free_locks() > 0 && self.window.available_heads().contains(offset);
            if available {
                self.count_poll(offset);
            }
            if available
                || self
                    .window
                    .get(offset)
                    .is_some_and(|span| span.is_reserved_for(member))
            {
                self.change(offset, offset, |span| {
                    Some(span.acquire(&lock, &mut ranges))
                });
            }
        }
        let ticket = if ranges.is_empty() {
            self.writes.loaded
        } else {
            self.delivery_ticket()
        };
        Acquired { ranges, ticket }
    }

    /// Notes whether a poll delivered an ordinary record or one that is retried beyond the delivery
    /// limit, so that the two kinds take turns. `head` is the record's offset.
    fn count_poll(&mut self, head: Offset) {
        let heads = self.window.available_heads();
        if heads.ordinary.contains(&head) {
            self.retry_polls = RETRY_POLLS;
        } else if heads.retrying.contains(&head) {
            self.retry_polls = self.retry_polls.saturating_sub(1);
        }
    }

    /// Called when a worker releases the record at offset `released`. If that record is being
    /// retried beyond the delivery limit, the next poll is given to ordinary records. So records
    /// that keep failing use at most every second poll.
    pub(super) fn end_turn_of_retries(&mut self, released: Offset) {
        let span = self.window.get(released);
        if span.is_some_and(|span| self.window.limit().is_retrying(span)) {
            self.retry_polls = 0;
        }
    }

    /// Pauses the key of each record that `member` has received twice under the same lock.
    ///
    /// Java's consumer can fetch a record in a new session while the application is processing the
    /// copy from the old session. The consumer then acknowledges the first copy and passes the
    /// second copy to the application. The key's next record must not be processed before that
    /// second copy. An acknowledgement does not say which copy it is for, so the pause lasts until
    /// the member's next fetch. The consumer fetches only when it has no records left.
    pub(super) fn pause_repeated_keys(&mut self, member: &str, from: Offset, to: Offset, now: Now) {
        let until = now.monotonic + self.settings.lock_duration;
        let spans = self.window.overlapping(from, to);
        for (first, last) in
            ranges_of(spans.filter(|span| span.repeated && span.is_held_by(member)))
        {
            self.window
                .pause_keys(first.max(from), last.min(to), member, until);
        }
    }

    /// Resumes delivery for the keys that were paused until `member`'s next fetch. Returns whether
    /// records may have become available.
    pub fn fetch_started(&mut self, member: &str) -> bool {
        self.window.resume_keys(member)
    }

    /// Whether other records wait for `member` to acknowledge. Its fetch must then not wait long,
    /// because a client that fetches ahead sends acknowledgements only after the response.
    pub fn holds_up_delivery(&self, member: &str) -> bool {
        let at_limit = self.room() == 0 || !self.window.available_heads().is_empty();
        let has_successor =
            |span: &Span| self.window.keys().successors(span.first).next().is_some();
        let mut held = self
            .window
            .locked_by(member)
            .filter(|span| span.is_held_by(member));
        self.is_ordered() && held.any(|span| at_limit || has_successor(span))
    }

    /// Returns the lowest offset within the window that must be read again.
    pub(super) fn next_rescan(&self) -> Option<Offset> {
        self.next_recheck()
            .into_iter()
            .chain(self.window.first_unscanned())
            .min()
    }

    fn next_recheck(&self) -> Option<Offset> {
        let from = self.recheck_from?;
        self.window
            .blocked_from(from)
            .next()
            .map(|span| span.first.max(from))
    }

    /// Returns the offset at which the scan stopped.
    fn scan_batches(&mut self, from: Offset, batches: &[Batch<'_>]) -> Offset {
        let mut next = from;
        for batch in batches.iter().filter(|batch| batch.last >= from) {
            let keys = if batch.deliverable { batch.keys } else { &[] };
            let skipped = keys.partition_point(|(offset, _)| *offset < from);
            for &(offset, hash) in &keys[skipped..] {
                self.scan_gap(next, offset, batch);
                if offset == self.window.end() {
                    if self.room() == 0 {
                        return offset;
                    }
                    self.window.push_record();
                    self.data_epoch = self.data_epoch.max(batch.leader_epoch);
                }
                next = offset.plus(1);
                self.window.mark_scanned(next);
                self.window.set_key(offset, hash);
            }
            self.scan_gap(next, batch.last.plus(1), batch);
            next = batch.last.plus(1);
        }
        next
    }

    /// Passes offsets without a record, in or before `batch`.
    fn scan_gap(&mut self, first: Offset, end: Offset, batch: &Batch<'_>) {
        self.remove(first, end.plus(-1));
        self.skip_to(end, batch.leader_epoch);
        self.window.mark_scanned(end);
    }

    /// Returns how many more heads `member` may hold. What it holds counts towards its share, or a
    /// client that fetches ahead would leave other members idle.
    fn allowance(&self, member: &str, members: usize) -> usize {
        let members = members.max(1);
        let heads = self.window.available_heads().ordinary.len() + self.window.acquired();
        let locks_each = (self.settings.max_record_locks / members).max(1);
        let share = heads.div_ceil(members).min(locks_each);
        let share = self
            .member_limits
            .get(member)
            .map_or(share, |limit| share.min(*limit));
        share
            .saturating_sub(self.window.locked_by(member).count())
            .min(self.free_locks())
    }

    #[cfg_attr(feature = "mutations", without(ShareDeliversBeforeWrite => Ticket(0)))]
    fn delivery_ticket(&self) -> Ticket {
        self.writes.ticket()
    }
}
