//! Acquisition without order, by Kafka's rules. The cost is per range or batch, never per record.

use kuorum_protocol::{Now, Offset};

use super::SharePartition;
use super::span::{Lock, Span};
use super::types::{Acquired, AcquiredRange, Batch, FetchLimits, Isolation};

/// The maximum number of unfinished offsets in the in-flight window, even when a fetch exceeds the
/// lock limit to complete a batch. Each offset can become a separate stored range, and all ranges
/// must fit in one share state record.
const MAX_WINDOW_OFFSETS: i64 = 20_000;

/// One fetch in progress.
struct Fetch<'a> {
    batches: &'a [Batch<'a>],
    limits: FetchLimits,
    lock: Lock,
    /// How many more records to acquire. Negative after rounding up to a batch.
    wanted: i64,
    ranges: Vec<AcquiredRange>,
}

impl SharePartition {
    /// Returns whether `member` may call [`Self::acquire`] now. The result is `false` if acquiring
    /// could put a record on its last delivery attempt into the same poll as other records.
    pub fn may_acquire(&self, member: &str, isolation: Isolation) -> bool {
        let next = self.window.available_from(Offset::ZERO).next();
        match next.filter(|span| self.window.limit().is_last_delivery(span)) {
            Some(last) => {
                last.is_isolated_by(isolation) && self.window.locked_by(member).next().is_none()
            }
            None => !self.holds_last_delivery(member),
        }
    }

    /// Locks available records in `batches` for `member`. They must be the log's consecutive
    /// batches from `from` on, which is an earlier result of [`Self::next_read`].
    pub fn acquire(
        &mut self,
        member: &str,
        from: Offset,
        batches: &[Batch<'_>],
        limits: FetchLimits,
        now: Now,
    ) -> Acquired {
        self.tick(now);
        let mut fetch = Fetch {
            batches,
            limits,
            lock: self.new_lock(member, now),
            wanted: i64::from(i32::try_from(limits.max_records).unwrap_or(i32::MAX)),
            ranges: Vec::new(),
        };
        if let Some(last) = batches.last()
            && from <= last.last.min(self.window.end())
        {
            self.finish_missing(from, batches);
            let room = self.room();
            if room > 0 {
                fetch.wanted = fetch.wanted.min(room);
            }
            self.acquire_in_window(&mut fetch, from, last.last);
            if room > 0 {
                self.acquire_beyond_window(&mut fetch);
            }
        }
        Acquired {
            ranges: fetch.ranges,
            ticket: self.writes.loaded,
        }
    }

    /// Finishes the window's offsets that turn out to have nothing to deliver.
    fn finish_missing(&mut self, from: Offset, batches: &[Batch<'_>]) {
        let mut next = from;
        for batch in batches {
            let last_missing = if batch.deliverable {
                batch.first.plus(-1)
            } else {
                batch.last
            };
            self.remove(next, last_missing);
            next = next.max(batch.last.plus(1));
        }
    }

    fn acquire_in_window(&mut self, fetch: &mut Fetch<'_>, mut next: Offset, last: Offset) {
        while fetch.wanted > 0 && next <= last {
            let spans = self.next_unit(next, last);
            let Some(end) = spans.last() else { return };
            next = end.last.plus(1);
            let throttled = spans.iter().any(|span| self.throttle(span).is_some());
            if !throttled || fetch.ranges.is_empty() {
                self.acquire_unit(fetch, &spans);
            }
            if throttled {
                fetch.wanted = 0;
            }
        }
    }

    /// Returns the lowest available spans from `first` to `last` that have the same origin.
    fn next_unit(&self, first: Offset, last: Offset) -> Vec<Span> {
        let mut spans = self.window.available_from(first).peekable();
        let origin = spans.peek().map(|span| span.origin);
        spans
            .take_while(|span| span.first <= last && Some(span.origin) == origin)
            .map(|span| Span {
                first: span.first.max(first),
                last: span.last.min(last),
                ..span.clone()
            })
            .collect()
    }

    fn acquire_unit(&mut self, fetch: &mut Fetch<'_>, spans: &[Span]) {
        let mut quota = if fetch.limits.record_limit {
            fetch.wanted
        } else {
            MAX_WINDOW_OFFSETS
        };
        let mut throttle = None;
        let mut taken = 0;
        let mut ranges = Vec::new();
        for span in spans {
            throttle = throttle.or(self.throttle(span));
            if self.window.limit().is_last_delivery(span) {
                quota = 1;
            } else if let Some(most) = throttle.filter(|most| *most > taken) {
                quota = quota.min(most);
            }
            if taken >= quota {
                break;
            }
            let mut last = span.last.min(span.first.plus(quota - taken - 1));
            if span.deliveries == 0 {
                // A gap in the stored state can be many fetches long.
                last =
                    last.min(fetch.batch_end(span.first.plus((fetch.wanted - taken - 1).max(0))));
            }
            taken += last.0 - span.first.0 + 1;
            self.window.update(span.first, last, |span| {
                Some(span.acquire(&fetch.lock, &mut ranges))
            });
        }
        fetch.wanted -= taken;
        fetch.ranges.append(&mut ranges);
    }

    /// From half the delivery limit on, each delivery has half as many records as the one before,
    /// to isolate a record that crashes its worker. Returns that number.
    fn throttle(&self, span: &Span) -> Option<i64> {
        if self.window.limit().is_last_delivery(span) {
            return Some(1);
        }
        let threshold = ((self.settings.delivery_limit + 1) / 2).max(2);
        let halvings = (span.deliveries - threshold + 1).min(62);
        let (first, last) = span.origin;
        (halvings > 0).then(|| ((last.0 - first.0 + 1) >> halvings).max(1))
    }

    fn acquire_beyond_window(&mut self, fetch: &mut Fetch<'_>) {
        let end = self.window.end();
        let batches = fetch.batches;
        let mut batches = batches.iter().filter(|batch| batch.last >= end).peekable();
        while let Some(mut batch) = batches.next() {
            if !batch.deliverable {
                self.skip_to(batch.last.plus(1), batch.leader_epoch);
                continue;
            }
            self.skip_to(batch.first, batch.leader_epoch);
            let first = self.window.end();
            let highest = first.plus(MAX_WINDOW_OFFSETS - self.window.unfinished() - 1);
            if fetch.wanted <= 0 || first > highest {
                return;
            }
            let size = fetch.range_size();
            while let Some(next) = batches.next_if(|next| {
                next.deliverable
                    && next.first == batch.last.plus(1)
                    && next.first < first.plus(size)
            }) {
                batch = next;
            }
            let span = Span::new(first, batch.last.min(highest));
            self.data_epoch = self.data_epoch.max(batch.leader_epoch);
            self.window.push(span.clone());
            self.acquire_unit(fetch, &[span]);
            if batch.last > highest {
                return;
            }
        }
    }
}

impl Fetch<'_> {
    /// Returns the number of records after which a new range ends with its batch.
    fn range_size(&self) -> i64 {
        if self.limits.record_limit {
            self.wanted
        } else {
            self.limits.batch_size.min(self.wanted as usize) as i64
        }
    }

    /// Rounds `offset` up to the last offset of its batch.
    fn batch_end(&self, offset: Offset) -> Offset {
        let index = self.batches.partition_point(|batch| batch.last < offset);
        self.batches.get(index).map_or(offset, |batch| batch.last)
    }
}
