//! Acquires records for a group with `share.ordering=key`, which gets only the acquired records of
//! each batch.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::share::partition::{Acquired, Isolation};
use kuorum_protocol::Offset;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::record::HEADER_SIZE;
use kuorum_transport::coop::consume_budget;
use tokio::time::{Instant, timeout};

use super::LedPartition;
use super::fetch::{Delivery, Fetch};
use crate::coordinators::shares::cache::DecodedBatch;
use crate::coordinators::shares::reader::LogView;

/// The size of one step of reading ahead.
const SCAN_BYTES: usize = 64 << 10;
/// How long available heads wait for a slow read of later records.
const SLOW_READ: Duration = Duration::from_millis(20);
/// How long a status request may read ahead.
const FILL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a status request may spend reading the keys of blocked records.
const KEYS_TIMEOUT: Duration = Duration::from_millis(200);
/// The most memory that a fetch holds in decompressed batches, which the cache may have evicted.
const MAX_HELD_BYTES: usize = 16 << 20;

/// Heads whose records are in memory.
#[derive(Default)]
struct Selection {
    offsets: Vec<Offset>,
    batches: Vec<Arc<DecodedBatch>>,
    response_bytes: usize,
}

impl LedPartition {
    pub(super) async fn acquire_heads(
        &self,
        log: &LogView,
        fetch: &Fetch<'_>,
        settled_at: Instant,
    ) -> Result<Option<Delivery>, ErrorCode> {
        let mut previous = Vec::new();
        loop {
            let isolation = fetch.isolation(settled_at);
            let heads = self.find_heads(log, fetch, isolation).await?;
            if heads.is_empty() || heads == previous {
                return Ok(None);
            }
            let mut selection = self.read_heads(log, &heads, fetch.bytes_left()).await?;
            if !fetch.is_empty() && selection.response_bytes > fetch.bytes_left() {
                return Ok(None);
            }
            selection.offsets.truncate(fetch.records_left());
            let mut ordered_until = None;
            let acquired = self.act(|it, now| {
                ordered_until = Some(
                    self.log
                        .resources
                        .clock
                        .instant(now.monotonic + it.settings().lock_duration),
                );
                // Check again which records may be delivered. During the read, another partition
                // may have added records to the response. One of the selected records may also have
                // gone to another member, and may now be on its last delivery attempt.
                it.tick(now);
                let offered = it.heads(fetch.member, heads.len(), 1, fetch.isolation(settled_at));
                selection
                    .offsets
                    .retain(|offset| offered.binary_search(offset).is_ok());
                (!fetch.is_over()).then(|| it.acquire_heads(fetch.member, &selection.offsets, now))
            })?;
            let Some(acquired) = acquired else {
                return Ok(None);
            };
            if !acquired.ranges.is_empty() {
                let records = selection.encode(&acquired).into();
                return Ok(Some(Delivery {
                    records,
                    acquired,
                    ordered_until,
                }));
            }
            // Another member was faster, or the log no longer has these records.
            previous = heads;
            consume_budget().await;
        }
    }

    /// Reads ahead, so that the status counts the records behind blocked keys.
    pub async fn fill_window(&self) {
        let fill = async {
            while let Ok(log) = self.refresh()
                && self.scan(&log).await == Ok(true)
            {}
        };
        if self.is_ordered() {
            let _ = timeout(FILL_TIMEOUT, fill).await;
        }
    }

    /// Reads the keys of the records at `offsets`, and leaves out the records that cannot be read
    /// within `KEYS_TIMEOUT`. The key is `None` for a record without a key.
    pub async fn keys_at(
        &self,
        offsets: impl Iterator<Item = Offset>,
    ) -> Vec<(Offset, Option<Bytes>)> {
        let mut keys = Vec::new();
        let read = async {
            for offset in offsets {
                if let Ok(Some(record)) = self.copy_record(offset).await {
                    keys.push((offset, record.key));
                }
            }
        };
        let _ = timeout(KEYS_TIMEOUT, read).await;
        keys
    }

    /// Reads ahead only until the fetch is full, since the cache may not hold the whole window.
    async fn find_heads(
        &self,
        log: &LogView,
        fetch: &Fetch<'_>,
        isolation: Isolation,
    ) -> Result<Vec<Offset>, ErrorCode> {
        loop {
            let members = self.subscriptions.load(Ordering::Relaxed).max(1);
            let heads =
                self.act(|it, _| it.heads(fetch.member, fetch.records_left(), members, isolation))?;
            let has_scanned = match heads.len() {
                count if count >= fetch.records_left() => false,
                0 => self.scan(log).await?,
                _ => matches!(timeout(SLOW_READ, self.scan(log)).await, Ok(Ok(true))),
            };
            if !has_scanned {
                return Ok(heads);
            }
        }
    }

    /// Passes the next batches to the share-partition. Returns whether that made progress.
    async fn scan(&self, log: &LogView) -> Result<bool, ErrorCode> {
        let Some(from) = self
            .act(|it, _| it.next_read())?
            .filter(|it| *it < log.end())
        else {
            return Ok(false);
        };
        consume_budget().await;
        let decoded = self.log.read_decoded(log, from, SCAN_BYTES).await?;
        let batches: Vec<_> = decoded.iter().map(|it| it.with_keys()).collect();
        let has_moved = self.act(|it, _| {
            it.scan(from, &batches);
            it.next_read() != Some(from)
        })?;
        if has_moved {
            self.scanned.notify_waiters();
            self.wake();
        }
        Ok(has_moved)
    }

    /// Gets the records of the first `heads`. Only a single record exceeds `max_bytes`.
    async fn read_heads(
        &self,
        log: &LogView,
        heads: &[Offset],
        max_bytes: usize,
    ) -> Result<Selection, ErrorCode> {
        let (mut selection, mut held_bytes) = (Selection::default(), 0);
        for &offset in heads {
            let mut size = selection.response_bytes;
            if selection
                .batches
                .last()
                .is_none_or(|it| it.header.last < offset)
            {
                let batch = match selection.offsets.is_empty() {
                    _ if held_bytes >= MAX_HELD_BYTES => None,
                    true => self.log.batch_at(log, offset).await?,
                    false => timeout(SLOW_READ, self.log.batch_at(log, offset))
                        .await
                        .ok()
                        .and_then(Result::ok)
                        .flatten(),
                };
                let Some(batch) = batch else { break };
                (held_bytes, size) = (held_bytes + batch.size(), size + HEADER_SIZE);
                selection.batches.push(batch);
            }
            let records = selection.batches.last().and_then(|it| it.records.as_ref());
            let Some(record) = records.and_then(|it| it.encoded(offset)) else {
                self.change(|it, _| it.removed(offset, offset))?;
                continue;
            };
            if size + record.len() > max_bytes && !selection.offsets.is_empty() {
                break;
            }
            selection.response_bytes = size + record.len();
            selection.offsets.push(offset);
        }
        Ok(selection)
    }
}

impl Selection {
    fn encode(&self, acquired: &Acquired) -> Vec<u8> {
        let ranges = acquired.ranges.iter();
        let mut offsets = ranges
            .flat_map(|it| it.first.0..=it.last.0)
            .map(Offset)
            .peekable();
        let mut bytes = Vec::with_capacity(self.response_bytes + HEADER_SIZE);
        for batch in &self.batches {
            let within = std::iter::from_fn(|| offsets.next_if(|it| *it <= batch.header.last));
            if let Some(records) = &batch.records {
                records.select(within, &mut bytes);
            }
        }
        bytes
    }
}
