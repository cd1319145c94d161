//! Replays a partition into its shard.
//! Law: everything below the end of the log must be committed first. What an earlier leader
//! acknowledged is below it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kuorum_coordinator::Machine;
use kuorum_protocol::record::{DecompressLimit, EndMarker, Record, RecordsReader, batches};
use kuorum_protocol::wire::WireError;
use kuorum_protocol::{LeaderEpoch, Now, Offset, ProducerId};
use kuorum_transport::Clock;
use tracing::warn;

use super::Coordinated;
use crate::disk_threads::with_patience;
use crate::partition::{Isolation, ReadError, ReadSpec, Reader};
use crate::replica_manager::Hosted;

/// How much is read at a time.
const CHUNK: usize = 1024 * 1024;

/// How long until it is looked again whether the replicas have all that the log holds.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The shard as the log has it; `None` if this broker does not lead in that epoch any more.
pub(super) async fn load<C: Coordinated>(
    what: &C,
    hosted: &Arc<Hosted>,
    epoch: LeaderEpoch,
    clock: &Clock,
) -> Option<C::Shard> {
    let now = clock.now();
    let mut shard = what.shard(now);
    let mut next = hosted.with(|partition, _| partition.log().start_offset());
    loop {
        let read = with_patience(|| read(hosted, epoch, next, now, &mut shard));
        match read {
            Ok(Read::Records(after)) => {
                next = after;
                tokio::task::yield_now().await;
            }
            Ok(Read::End) => return Some(shard),
            // The partition may hear of its role a moment later than its coordinator.
            Ok(Read::NotCommitted) | Err(ReadError::UnknownLeaderEpoch) => {
                tokio::time::sleep(LOOK_AGAIN).await;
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
    /// Up to there.
    Records(Offset),
    End,
    /// There is more, which the replicas do not have yet.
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
        max_bytes: CHUNK,
        at_least_one: true,
        current_leader_epoch: Some(epoch),
        last_fetched_epoch: None,
        log_start: None,
        from_follower: false,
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
    Ok(Read::Records(replay(&records, hosted, now, shard)))
}

/// Hands the records to the shard; returns the offset after them. What cannot be read is passed
/// over: everything else is worth more.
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
                passed_over(hosted, batch.base_offset(), &cause.to_string());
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
                passed_over(hosted, offset, &cause);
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

fn passed_over(hosted: &Hosted, offset: Offset, cause: &str) {
    let (topic, partition) = (&hosted.topic, hosted.index);
    warn!(%topic, partition, offset = offset.0, cause, "a coordinator's record cannot be read and is passed over");
}
