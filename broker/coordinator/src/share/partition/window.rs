//! The unfinished records of a share-partition, indexed so that no request scans them all.
//!
//! Invariant: an offset below the end is finished exactly if it is in no span. Finished records
//! therefore take no memory, however far apart the unfinished ones are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kuorum_protocol::{Monotonic, Offset};

use super::keys::Keys;
use super::span::{DeliveryLimit, Span, State};

/// Spans are stored and indexed by their first offset.
#[derive(Debug, Default)]
pub(super) struct Window {
    spans: BTreeMap<Offset, Span>,
    end: Offset,
    available: BTreeSet<Offset>,
    letters_due: BTreeSet<Offset>,
    /// The blocked records, including those that are retried beyond the delivery limit.
    blocked: BTreeSet<Offset>,
    held: BTreeMap<Arc<str>, BTreeSet<Offset>>,
    deadlines: BTreeSet<(Monotonic, Offset)>,
    /// The number of locked offsets.
    acquired: i64,
    unfinished: i64,
    limit: DeliveryLimit,
    /// Empty in unordered groups.
    keys: Keys,
    /// All keys below this offset are known. It is below the end only after loading.
    scanned: Offset,
    heads: Heads,
}

/// The offsets of the records that can be delivered next in a key-ordered group. Each is the oldest
/// record of its key. A record is left out if it is not available or its key is paused.
#[derive(Debug, Default)]
pub(super) struct Heads {
    /// The records that may share a poll with other records.
    pub ordinary: BTreeSet<Offset>,
    /// The records that have one delivery attempt left.
    pub last: BTreeSet<Offset>,
    /// The records that are retried beyond the delivery limit.
    pub retrying: BTreeSet<Offset>,
}

impl Heads {
    pub fn contains(&self, offset: Offset) -> bool {
        self.sets().iter().any(|heads| heads.contains(&offset))
    }

    pub fn is_empty(&self) -> bool {
        self.sets().iter().all(|heads| heads.is_empty())
    }

    fn sets(&self) -> [&BTreeSet<Offset>; 3] {
        [&self.ordinary, &self.last, &self.retrying]
    }

    fn remove(&mut self, offset: Offset) {
        let _ = self.ordinary.remove(&offset)
            || self.last.remove(&offset)
            || self.retrying.remove(&offset);
    }
}

impl Window {
    pub fn limit(&self) -> DeliveryLimit {
        self.limit
    }

    /// Sets the delivery limit, and rebuilds the window's indexes if the limit has changed.
    pub fn set_limit(&mut self, limit: DeliveryLimit) {
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.blocked.clear();
            self.update(self.start(), self.end, Some);
        }
    }

    /// Returns the number of unfinished offsets.
    pub fn unfinished(&self) -> i64 {
        self.unfinished
    }

    pub fn start(&self) -> Offset {
        self.spans.keys().next().copied().unwrap_or(self.end)
    }

    /// Returns the first offset about which nothing is known.
    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub fn span_count(&self) -> usize {
        self.spans.len()
    }

    pub fn acquired(&self) -> usize {
        self.acquired as usize
    }

    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    pub fn available_heads(&self) -> &Heads {
        &self.heads
    }

    pub fn get(&self, offset: Offset) -> Option<&Span> {
        let (_, span) = self.spans.range(..=offset).next_back()?;
        (span.last >= offset).then_some(span)
    }

    /// Returns the spans that have an offset from `first` to `last`.
    pub fn overlapping(&self, first: Offset, last: Offset) -> impl Iterator<Item = &Span> {
        let spans = self
            .spans
            .range(self.span_start(first)..)
            .map(|(_, span)| span);
        spans.take_while(move |span| span.first.max(first) <= last)
    }

    pub fn first_available(&self) -> Option<Offset> {
        self.available.first().copied()
    }

    pub fn available_from(&self, from: Offset) -> impl Iterator<Item = &Span> {
        self.available
            .range(self.span_start(from)..)
            .map(move |first| &self.spans[first])
    }

    pub fn blocked_from(&self, from: Offset) -> impl Iterator<Item = &Span> {
        self.blocked
            .range(self.span_start(from)..)
            .map(move |first| &self.spans[first])
    }

    pub fn letters_due(&self) -> impl Iterator<Item = &Span> {
        self.letters_due.iter().map(move |first| &self.spans[first])
    }

    /// Returns the spans that `member` has locked, in this session or an earlier one.
    pub fn locked_by(&self, member: &str) -> impl Iterator<Item = &Span> {
        self.held
            .get(member)
            .into_iter()
            .flatten()
            .map(move |first| &self.spans[first])
    }

    /// Returns the lock or backoff that ends first.
    pub fn next_deadline(&self) -> Option<(Monotonic, &Span)> {
        self.deadlines
            .first()
            .map(|(at, first)| (*at, &self.spans[first]))
    }

    /// Returns the lowest unfinished offset that has not been read since loading.
    pub fn first_unscanned(&self) -> Option<Offset> {
        let span = self.overlapping(self.scanned, self.end).next()?;
        Some(span.first.max(self.scanned))
    }

    /// Moves the end. The offsets that it passes are finished.
    pub fn extend_to(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    pub fn push(&mut self, span: Span) {
        assert!(span.first >= self.end, "spans do not overlap");
        self.end = span.last.plus(1);
        self.insert(span);
    }

    /// Appends the record at the end, to the last span if that has not been delivered either.
    pub fn push_record(&mut self) {
        let offset = self.end;
        if let Some(span) = self.spans.values_mut().next_back()
            && span.last.plus(1) == offset
            && span.state == State::Available
            && span.deliveries == 0
        {
            span.last = offset;
            self.unfinished += 1;
            self.end = offset.plus(1);
        } else {
            self.push(Span::new(offset, offset));
        }
    }

    pub fn mark_scanned(&mut self, end: Offset) {
        self.scanned = self.scanned.max(end);
    }

    /// Records the key of an offset, unless it is finished.
    pub fn set_key(&mut self, offset: Offset, hash: u128) {
        if self.get(offset).is_some() {
            self.keys.insert(offset, hash);
            self.index_head(offset);
        }
    }

    /// Stops delivery for the keys of the records from `first` to `last`. The pause continues after
    /// those records are finished.
    pub fn pause_keys(&mut self, first: Offset, last: Offset, member: &str, until: Monotonic) {
        for offset in self.keys.offsets(first, last) {
            self.keys.pause(offset, member, until);
        }
    }

    /// Resumes the keys that were paused for `member`. Returns whether any of them has a record.
    pub fn resume_keys(&mut self, member: &str) -> bool {
        let heads = self.keys.resume(member);
        for &offset in &heads {
            self.index_head(offset);
        }
        !heads.is_empty()
    }

    /// Applies `rule` to the unfinished records from `first` to `last`, and finishes those for
    /// which it returns `None`. The rule must not change a span's offsets.
    pub fn update(
        &mut self,
        first: Offset,
        last: Offset,
        mut rule: impl FnMut(Span) -> Option<Span>,
    ) {
        let mut next = first;
        while let Some(span) = self.take_first(next, last) {
            next = span.last.plus(1);
            let records = self.keys.offsets(span.first, span.last);
            if let Some(span) = rule(span) {
                self.insert(span);
                for offset in records {
                    self.index_head(offset);
                }
            } else {
                for offset in records {
                    self.remove_key(offset);
                }
            }
        }
    }

    /// Removes the first span from `first` to `last`, leaving its parts outside that range.
    fn take_first(&mut self, first: Offset, last: Offset) -> Option<Span> {
        if first > last {
            return None;
        }
        let found = self.overlapping(first, last).next()?.first;
        let mut span = self.spans.remove(&found)?;
        self.index(&span, false);
        if span.first < first {
            self.insert(Span {
                last: first.plus(-1),
                ..span.clone()
            });
            span.first = first;
        }
        if span.last > last {
            self.insert(Span {
                first: last.plus(1),
                ..span.clone()
            });
            span.last = last;
        }
        Some(span)
    }

    fn span_start(&self, offset: Offset) -> Offset {
        self.get(offset).map_or(offset, |span| span.first)
    }

    fn insert(&mut self, span: Span) {
        self.index(&span, true);
        self.spans.insert(span.first, span);
    }

    fn index(&mut self, span: &Span, present: bool) {
        let count = if present { span.count() } else { -span.count() };
        self.unfinished += count;
        if self.limit.blocking_cause(span).is_some() {
            set(&mut self.blocked, span.first, present);
        }
        match &span.state {
            State::Available => set(&mut self.available, span.first, present),
            State::LetterDue(..) => set(&mut self.letters_due, span.first, present),
            State::Blocked(_) => {}
            State::BackingOff(until) => set(&mut self.deadlines, (*until, span.first), present),
            State::Acquired(lock) => {
                set(&mut self.deadlines, (lock.until, span.first), present);
                self.acquired += count;
                let held = self.held.entry(lock.member.clone()).or_default();
                set(held, span.first, present);
                if held.is_empty() {
                    self.held.remove(&lock.member);
                }
            }
        }
    }

    fn index_head(&mut self, offset: Offset) {
        self.heads.remove(offset);
        let available = self
            .get(offset)
            .filter(|span| span.state == State::Available && !self.keys.is_paused(offset));
        let heads = match available.filter(|_| offset < self.scanned && self.keys.is_head(offset)) {
            Some(span) if self.limit.is_retrying(span) => &mut self.heads.retrying,
            Some(span) if self.limit.is_last_delivery(span) => &mut self.heads.last,
            Some(_) => &mut self.heads.ordinary,
            None => return,
        };
        heads.insert(offset);
    }

    fn remove_key(&mut self, offset: Offset) {
        self.heads.remove(offset);
        if let Some(successor) = self.keys.remove(offset) {
            self.index_head(successor);
        }
    }
}

fn set<T: Ord>(index: &mut BTreeSet<T>, entry: T, present: bool) {
    if present {
        index.insert(entry);
    } else {
        index.remove(&entry);
    }
}

/// Collects the spans' ranges, so that the caller can go on to change them.
pub(super) fn ranges_of<'a>(spans: impl Iterator<Item = &'a Span>) -> Vec<(Offset, Offset)> {
    spans.map(|span| (span.first, span.last)).collect()
}
