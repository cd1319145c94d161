//! Reads a replica's log for the archive, on its disk's threads.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_archive::Aborted;
use kuorum_protocol::Offset;
use kuorum_protocol::record::{batches, filler};
use kuorum_storage::ReadError;

use crate::replicas::hosted::Hosted;

const READ_BYTES: u64 = 1 << 20;
/// How often a read is tried while compaction keeps replacing segments.
const ATTEMPTS: usize = 16;

/// Reads at least one whole batch, from the one that holds `from`, and none that passes `until`.
pub(crate) async fn read(
    hosted: &Arc<Hosted>,
    from: Offset,
    until: Offset,
) -> Result<Bytes, String> {
    let (batches, _) = read_up_to(hosted, from, until, READ_BYTES).await?;
    Ok(batches)
}

/// Like [`read`], but reads at most `max_bytes`, unless the first batch alone is larger. Also
/// returns the number of bytes from the start of this read to the end of the log.
pub(super) async fn read_up_to(
    hosted: &Arc<Hosted>,
    from: Offset,
    until: Offset,
    max_bytes: u64,
) -> Result<(Bytes, u64), String> {
    let max_bytes = max_bytes.min(READ_BYTES) as usize;
    let read = on_disk(hosted, move |hosted| {
        let plan = hosted.with(|it, _| it.log().plan_read(from, until, max_bytes, true))?;
        let Some(plan) = plan else {
            return Ok(Some((Bytes::new(), 0)));
        };
        let read = plan.read();
        let finished = hosted.with(|partition, _| {
            let log = partition.log();
            let found = log.finish_read(&plan, read)?;
            Ok::<_, ReadError>(found.map(|found| (log.bytes_from(&found), found)))
        });
        let Some((remaining, found)) = finished? else {
            return Ok(None);
        };
        // The log does not check batches that it has just written.
        if let Some(offset) = first_damaged(&found.batches, from) {
            hosted.with(|it, _| it.log().suspect(offset));
            return Err(ReadError::Corrupt { offset });
        }
        Ok(Some((found.batches, remaining)))
    });
    let (bytes, remaining) = read.await?;
    match batches(&bytes).next() {
        // Replicas merge the gaps of compaction differently, so one may span the archived end.
        Some(Ok(first)) if first.base_offset() < from && first.record_count() == 0 => {
            let rest = filler(from, first.next_offset(), first.leader_epoch());
            Ok((rest.into(), remaining))
        }
        Some(_) => Ok((bytes.clone(), remaining)),
        None => Err(format!(
            "the local log has no whole batch between offsets {from} and {until}"
        )),
    }
}

fn first_damaged(bytes: &[u8], mut next: Offset) -> Option<Offset> {
    for batch in batches(bytes) {
        match batch {
            Ok(it) if it.crc_is_valid() && it.base_offset() <= next => next = it.next_offset(),
            _ => return Some(next),
        }
    }
    None
}

/// Returns the aborted transactions that overlap `offsets` and, if `with_producers`, the producer
/// state at their end.
pub(super) async fn transactions(
    hosted: &Arc<Hosted>,
    Range { start, end }: Range<Offset>,
    with_producers: bool,
) -> Result<(Vec<Aborted>, Bytes), String> {
    let read = on_disk(hosted, move |hosted| {
        let (aborted, scan) = hosted.with(|it, _| {
            let log = it.log();
            let aborted = log.aborted_between(start.max(log.start_offset()), end);
            (aborted, log.plan_producer_scan(end))
        });
        let (aborted, scan) = (aborted?, scan?);
        let aborted = aborted.into_iter().map(|it| Aborted {
            producer_id: it.producer_id,
            first_offset: it.first,
            last_offset: it.marker,
        });
        if !with_producers {
            return Ok(Some((aborted.collect(), Bytes::new())));
        }
        let scanned = scan.run();
        let producers = hosted.with(|it, _| it.log().finish_producer_scan(&scan, scanned))?;
        Ok(producers.map(|it| (aborted.collect(), Bytes::from(it))))
    });
    read.await
}

/// Repeats `attempt` while it returns `None`, which means that the log has changed.
async fn on_disk<R: Send + 'static>(
    hosted: &Arc<Hosted>,
    attempt: impl Fn(&Arc<Hosted>) -> Result<Option<R>, ReadError> + Send + 'static,
) -> Result<R, String> {
    if hosted.hangs() {
        return Err("the local log's disk is not responding".to_owned());
    }
    let replica = Arc::clone(hosted);
    let attempts = move || (0..ATTEMPTS).find_map(|_| attempt(&replica).transpose());
    let outcome = hosted.disk_threads().run(attempts).await;
    let outcome = outcome.ok_or("the local log keeps changing while it is read")?;
    outcome.map_err(|error| format!("the local log cannot be read: {error}"))
}

/// Returns the batches in `bytes` that begin below `until`.
pub(super) fn batches_below(bytes: &Bytes, until: Offset) -> Bytes {
    let all = batches(bytes).map_while(Result::ok);
    let below = all.take_while(|it| it.base_offset() < until);
    bytes.slice(..below.map(|it| it.size()).sum::<usize>())
}
