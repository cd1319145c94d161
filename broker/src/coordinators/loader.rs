//! Rebuilds a coordinator's state by replaying its partition of the internal topic.
//!
//! Invariant: loading completes only when the high watermark has reached the log end, so the state
//! includes everything that an earlier coordinator acknowledged.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::Machine;
use kuorum_protocol::record::{DecompressLimit, EndMarker, Record, RecordsReader, batches};
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{LeaderEpoch, Now, Offset, ProducerId};
use kuorum_transport::Clock;
use kuorum_transport::coop::yield_now;
use tracing::warn;

use super::Coordinated;
use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;
use kuorum_partition::{Isolation, ReadError, ReadSpec, Reader};

/// Bytes per read.
const READ_BYTES: usize = 1024 * 1024;

/// How often to check whether the high watermark has reached the log end.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Rebuilds the shard from the log, and returns it with the offset after the last record that is
/// not a marker. Returns `None` if this broker no longer leads in `epoch` or the read fails.
pub(super) async fn load<C: Coordinated>(
    what: &C,
    hosted: &Arc<Hosted>,
    epoch: LeaderEpoch,
    clock: &Clock,
) -> Option<(C::Shard, Offset)> {
    while hosted.with(|partition, _| partition.is_preparing_to_lead(epoch)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let mut now = clock.now();
    let mut shard = what.shard(now);
    let mut next = hosted.with(|partition, _| partition.log().start_offset());
    let mut written_end = Offset::ZERO;
    loop {
        let read = run_blocking(|| read(hosted, epoch, next, now, &mut shard));
        match read {
            Ok(Read::Records(after, written)) => {
                written_end = written.unwrap_or(written_end);
                next = after;
                yield_now().await;
            }
            Ok(Read::End) => return Some((shard, written_end)),
            Ok(Read::NotCommitted) => tokio::time::sleep(POLL_INTERVAL).await,
            // Either another replica takes over, or this one is repaired. A repair may also remove
            // records that were already replayed, so start again.
            Err(ReadError::Corrupt { .. }) => {
                tokio::time::sleep(POLL_INTERVAL).await;
                while hosted.is_damaged() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                now = clock.now();
                shard = what.shard(now);
                next = hosted.with(|partition, _| partition.log().start_offset());
            }
            Err(cause) => {
                let (topic, partition) = (&hosted.topic, hosted.index);
                warn!(%topic, partition, %cause, "{} could not be loaded", C::NAME);
                return None;
            }
        }
    }
}

enum Read {
    /// Records were replayed up to the first offset. Those that are not markers end at the second.
    Records(Offset, Option<Offset>),
    End,
    /// More records exist, but they are not committed yet.
    NotCommitted,
}

fn read(
    hosted: &Arc<Hosted>,
    epoch: LeaderEpoch,
    from: Offset,
    now: Now,
    shard: &mut impl Machine,
) -> Result<Read, ReadError> {
    let spec = ReadSpec {
        from,
        max_bytes: READ_BYTES,
        at_least_one: true,
        current_leader_epoch: Some(epoch),
        last_fetched_epoch: None,
        log_start: None,
        from_follower: false,
        cursor: None,
        reader: Reader::Consumer {
            isolation: Isolation::ReadUncommitted,
        },
    };
    let (found, end) = hosted.with(|partition, fx| {
        let found = partition.read(spec, now, fx);
        (found, partition.log().end_offset())
    });
    let records = found?.records;
    if records.is_empty() {
        return Ok(match from >= end {
            true => Read::End,
            false => Read::NotCommitted,
        });
    }
    let written = batches(&records).map_while(Result::ok);
    let written = written.filter(|batch| !batch.is_control()).last();
    let written = written.map(|batch| batch.next_offset());
    Ok(Read::Records(replay(&records, hosted, now, shard), written))
}

/// Replays records into the shard and returns the next offset. Unreadable records are skipped, so
/// that the rest of the state still loads.
fn replay(records: &Bytes, hosted: &Hosted, now: Now, shard: &mut impl Machine) -> Offset {
    let mut next = Offset::ZERO;
    let mut from = 0;
    for batch in batches(records).map_while(Result::ok) {
        next = batch.next_offset();
        let bytes = records.slice(from..from + batch.size());
        from += batch.size();
        if let Some(marker) = EndMarker::of(&batch) {
            shard.transaction_ended(batch.producer_id(), marker.committed);
        }
        if batch.is_control() {
            continue;
        }
        let producer = batch.is_transactional().then(|| batch.producer_id());
        let reader = match RecordsReader::new(&bytes, DecompressLimit::CONSUMED) {
            Ok(reader) => reader,
            Err(cause) => {
                warn_skipped(hosted, batch.base_offset(), &cause.to_string());
                continue;
            }
        };
        for record in reader {
            let replayed = match &record {
                Ok(record) => replay_one(record, producer, now, shard)
                    .map_err(|cause| (record.offset, cause.to_string())),
                Err(cause) => Err((batch.base_offset(), cause.to_string())),
            };
            if let Err((offset, cause)) = replayed {
                warn_skipped(hosted, offset, &cause);
            }
        }
    }
    next
}

fn replay_one(
    record: &Record,
    producer: Option<ProducerId>,
    now: Now,
    shard: &mut impl Machine,
) -> Result<(), WireError> {
    let value = record.value.as_ref();
    match (&record.key, producer) {
        (None, _) => Ok(()),
        (Some(key), None) => shard.replay(key, value, now),
        (Some(key), Some(producer)) => shard.replay_staged(producer, key, value, now),
    }
}

fn warn_skipped(hosted: &Hosted, offset: Offset, cause: &str) {
    let (topic, partition) = (&hosted.topic, hosted.index);
    warn!(%topic, partition, offset = offset.0, cause, "skipping an unreadable coordinator record");
}
