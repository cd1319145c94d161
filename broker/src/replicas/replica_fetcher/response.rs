//! Applies each part of a leader's Fetch response, whether requested or streamed, to its partition.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_partition::Fetched;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::fetch::PartitionData;
use kuorum_protocol::record::batches;
use kuorum_protocol::{BrokerId, LeaderEpoch, Offset};
use kuorum_replication::Ticket;
use kuorum_replication::fetch_class::ResponseSize;
use kuorum_replication::follower::FetchFailure;
use kuorum_replication::pacing::{CatchUp, Share};
use kuorum_storage::SpaceLevel;
use kuorum_transport::Clock;
use tracing::debug;

use crate::replicas::disk_threads::run_blocking;
use crate::replicas::hosted::Hosted;

/// One partition of a Fetch response: the local replica, the `Ticket` by which the replica
/// recognizes the fetch that is being answered, and the data that the leader returned.
pub(super) type FetchedPartition = (Arc<Hosted>, Ticket, PartitionData);

/// Applies a leader's responses to partitions.
#[derive(Clone, Debug)]
pub(super) struct ResponseHandler {
    pub(super) clock: Clock,
    pub(super) leader: BrokerId,
}

impl ResponseHandler {
    /// Appends to partitions of one log directory, and commits its journal once for all of them.
    pub(super) fn take_partitions(&self, arrived: Vec<FetchedPartition>, may_block: bool) {
        let mut journaled = None;
        for (hosted, ticket, data) in arrived {
            if let Some(frame) = self.take_partition(&hosted, &ticket, data) {
                hosted.await_frame(frame);
                journaled = Some(hosted);
            }
        }
        if let Some(hosted) = journaled {
            hosted.committer.request(may_block);
        }
    }

    /// Applies one partition of a response. If the append went to the journal, returns the
    /// `journal_frame` that must be committed. The caller then commits the journal once for all
    /// partitions.
    fn take_partition(
        &self,
        hosted: &Arc<Hosted>,
        ticket: &Ticket,
        data: PartitionData,
    ) -> Option<u64> {
        let (now, is_frame) = (self.clock.now(), data.stream.offset >= 0);
        let failed = |failure| match is_frame {
            // For a streamed response, just end the stream. The partition's next ordinary fetch
            // runs into the same failure, and handles it.
            true => hosted.with(|partition, effects| partition.end_stream(ticket, effects)),
            false => self.failed(hosted, ticket, failure),
        };
        if data.error_code != ErrorCode::None.code() {
            let log_start = (data.log_start_offset >= 0).then_some(Offset(data.log_start_offset));
            debug!(topic = %hosted.topic, partition = hosted.index, leader = self.leader.0,
                   error = ErrorCode::from(data.error_code).name(), offset = ticket.offset.0,
                   "a leader refused a fetch");
            failed(failure(data.error_code, log_start));
            return None;
        }
        let appends = size_of_records(&data) > 0 && !ticket.compares;
        if appends && hosted.space().level() == SpaceLevel::Exhausted {
            // The disk has no space left, and a failed write would take the log directory offline
            // until a restart. So drop the records and fetch them again later.
            failed(FetchFailure::WaitForMetadata);
            return None;
        }
        let diverging = (data.diverging_epoch.end_offset >= 0).then_some((
            LeaderEpoch(data.diverging_epoch.epoch),
            Offset(data.diverging_epoch.end_offset),
        ));
        let catch_up = catch_up(&data);
        let fetched = Fetched {
            records: data.records.unwrap_or_default(),
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
            purged: Offset(data.purged_offset),
            diverging,
        };
        hosted.count_fetched(fetched.records.len());
        if let Some(limit) = hosted.fetching_limit() {
            limit.charge(fetched.records.len(), now.monotonic);
        }
        let act = || {
            hosted.with(|partition, effects| {
                match is_frame {
                    true => partition.on_frame(ticket, &fetched, now, effects),
                    false => partition.on_fetched(ticket, &fetched, now, effects),
                }
                let size = response_size(&fetched, catch_up, partition.log_view().log_end);
                hosted.classifier.lock().observe(size, now.monotonic);
                // Ignore a response from an earlier leader epoch. This replica may be the leader by
                // now, and would otherwise report forever that it is catching up.
                if partition.leader_hint().leader_epoch == ticket.leader_epoch {
                    hosted.pacing.fetched(size, catch_up, now.monotonic);
                }
                effects.journal_frame.take()
            })
        };
        // If the leader's log starts at or after the fetch offset, its first batch may begin before
        // that offset. The follower then resets its log to begin with that batch, which blocks on
        // the disk. A log is also reset if the leader has compacted away tombstones or markers that
        // the log never received.
        let starts_within = fetched.log_start > Offset::ZERO && fetched.log_start >= ticket.offset;
        let may_begin_anew = appends && (starts_within || fetched.purged > ticket.offset);
        match fetched.diverging {
            None if !may_begin_anew && !ticket.compares => act(),
            _ => run_blocking(act),
        }
    }

    pub(super) fn failed(&self, hosted: &Arc<Hosted>, ticket: &Ticket, failure: FetchFailure) {
        let now = self.clock.now();
        let act = || {
            hosted
                .with(|partition, effects| partition.on_fetch_error(ticket, failure, now, effects));
        };
        match failure {
            FetchFailure::OutOfRange { .. } => run_blocking(act),
            _ => act(),
        }
    }
}

pub(super) fn size_of_records(partition: &PartitionData) -> usize {
    partition.records.as_ref().map_or(0, Bytes::len)
}

/// Classifies a partition error from the leader. A leader that does not know the partition or its
/// own role usually just has stale metadata, so those errors are retried soon.
pub(super) fn failure(code: i16, leader_log_start: Option<Offset>) -> FetchFailure {
    match ErrorCode::from(code) {
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId => FetchFailure::Retry,
        _ => FetchFailure::from_error(code, leader_log_start),
    }
}

/// Returns what the leader's response says about this follower's catch-up. Returns `None` for a
/// follower in the ISR, and if the leader runs release 0.4.0 or older.
fn catch_up(data: &PartitionData) -> Option<CatchUp> {
    (data.remaining_bytes > 0).then(|| CatchUp {
        remaining_bytes: data.remaining_bytes.unsigned_abs(),
        share: (data.copy_share > 0).then(|| Share::new(data.copy_share.unsigned_abs())),
    })
}

/// Measures one partition's part of a response. `log_end` is the follower's log end after it has
/// appended the records.
fn response_size(fetched: &Fetched, catch_up: Option<CatchUp>, log_end: Offset) -> ResponseSize {
    let bytes = fetched.records.len() as u64;
    let first_batch = batches(&fetched.records).next().and_then(Result::ok);
    ResponseSize {
        bytes,
        first_batch_bytes: first_batch.map_or(0, |batch| batch.size()),
        backlog_bytes: match log_end < fetched.high_watermark {
            true => catch_up.map_or(bytes.max(1), |catch_up| catch_up.remaining_bytes),
            false => 0,
        },
    }
}
