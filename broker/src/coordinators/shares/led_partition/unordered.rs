//! Acquires records for a group without order, which gets batches as they are stored.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kuorum_coordinator::share::partition::{FetchLimits, SharePartition};
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::batches;
use tokio::time::Instant;

use super::LedPartition;
use super::fetch::{Delivery, Fetch};
use crate::coordinators::shares::reader::{LogView, StoredBatches};

/// Added to the estimated size of a read, because batches do not end at the record limit.
const READ_MARGIN: usize = 16 << 10;

impl LedPartition {
    pub(super) async fn acquire_batches(
        &self,
        log: &LogView,
        fetch: &Fetch<'_>,
        settled_at: Instant,
    ) -> Result<Option<Delivery>, ErrorCode> {
        let mut previous = None;
        let may_acquire = |state: &SharePartition| {
            !fetch.is_over() && state.may_acquire(fetch.member, fetch.isolation(settled_at))
        };
        loop {
            let (next, locks) = self.act(|it, _| {
                (
                    it.next_read().filter(|_| may_acquire(it)),
                    it.settings().max_record_locks,
                )
            })?;
            let Some(from) = next.filter(|it| *it < log.end() && next != previous) else {
                return Ok(None);
            };
            previous = next;
            let records = fetch.records_left().min(locks);
            let read = self
                .read_records(log, from, records, fetch.bytes_left())
                .await?;
            if !fetch.is_empty() && read.bytes.len() > fetch.bytes_left() {
                return Ok(None);
            }
            let headers: Vec<_> = read.iter().map(|(header, _)| header).collect();
            let limits = FetchLimits {
                max_records: fetch.records_left(),
                ..fetch.limits
            };
            let acquired = self.act(|it, now| {
                may_acquire(it).then(|| it.acquire(fetch.member, from, &headers, limits, now))
            })?;
            let Some(acquired) = acquired else {
                return Ok(None);
            };
            if let (Some(first), Some(last)) = (acquired.ranges.first(), acquired.ranges.last()) {
                let records = covering(&read.bytes, first.first, last.last);
                return Ok(Some(Delivery {
                    records,
                    acquired,
                    ordered_until: None,
                }));
            }
            // Skipped batches may have moved the start offset.
            self.wake_writer.notify_one();
        }
    }

    /// Reads about `records` records. Clients ask for far more bytes than they can acquire.
    async fn read_records(
        &self,
        log: &LogView,
        from: Offset,
        records: usize,
        max_bytes: usize,
    ) -> Result<StoredBatches, ErrorCode> {
        let estimate = |record_bytes: usize| (record_bytes * records + READ_MARGIN).min(max_bytes);
        let size = estimate(self.record_bytes.load(Ordering::Relaxed));
        let read = self.log.read(log, from, size).await?;
        let (mut count, mut next) = (0, from);
        for batch in batches(&read.bytes).map_while(Result::ok) {
            count += usize::try_from(batch.record_count()).unwrap_or(0);
            next = batch.next_offset();
        }
        let record_bytes = read.bytes.len().div_ceil(count.max(1));
        self.record_bytes.store(record_bytes, Ordering::Relaxed);
        let is_short = count < records && next < log.end();
        match is_short && estimate(record_bytes) > size + size / 4 {
            true => self.log.read(log, from, estimate(record_bytes)).await,
            false => Ok(read),
        }
    }
}

/// Returns the batches from the one that holds `first` to the one that holds `last`.
fn covering(bytes: &Bytes, first: Offset, last: Offset) -> Bytes {
    let (mut start, mut end) = (0, 0);
    for batch in batches(bytes)
        .map_while(Result::ok)
        .take_while(|it| it.base_offset() <= last)
    {
        end += batch.size();
        if batch.last_offset() < first {
            start = end;
        }
    }
    // A slice keeps the whole buffer alive, but only its own size counts as fetch memory.
    match end - start < bytes.len() / 2 {
        true => Bytes::copy_from_slice(&bytes[start..end]),
        false => bytes.slice(start..end),
    }
}
