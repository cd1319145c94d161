//! The status of an ordered processor, for monitoring.

use std::collections::BTreeMap;
use std::time::Duration;

use super::workers::Shared;
use crate::consumer::{PositionReset, TopicPartition};

/// The processing status of one partition.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(handle: ProcessorHandle) -> Result<(), ordered::BoxError> {
/// for (partition, status) in handle.status() {
///     println!("{partition}: done before {:?}, {} wait", status.frontier, status.waiting);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStatus {
    /// The last offset that this processor has committed.
    pub committed: Option<i64>,
    /// All records before this offset are processed or dead-lettered.
    pub frontier: Option<i64>,
    /// The number of queued and in-progress records.
    pub waiting: usize,
    /// The number of keys whose new records go straight to the dead-letter topic, because earlier
    /// [dead letters](crate::DeadLetters::in_order) with that key have not been replayed yet.
    pub keys_aside: usize,
    /// The failing record with the lowest offset, if any.
    pub failing: Option<FailingRecord>,
    /// The offset of the record that has been in progress the longest, and for how long. Use this
    /// to detect a hung handler.
    pub longest: Option<(i64, Duration)>,
    /// The latest position reset made under `auto.offset.reset`. A reset happens when processed
    /// records were truncated, unread records were deleted, or the topic was recreated. With
    /// `auto.offset.reset=none`, the processor stops with an error instead.
    pub reset: Option<PositionReset>,
}

/// A record that has failed and is being retried.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(handle: ProcessorHandle) -> Result<(), ordered::BoxError> {
/// for record in handle.status().into_values().filter_map(|status| status.failing) {
///     println!("{} failed {} times: {}", record.offset, record.tries, record.last_error);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailingRecord {
    /// The record's offset.
    pub offset: i64,
    /// The number of failed attempts.
    pub tries: u32,
    /// The time of the first failure, in milliseconds since the Unix epoch.
    pub since: i64,
    /// The error of the last attempt.
    pub last_error: String,
}

pub(super) fn of(shared: &Shared) -> BTreeMap<TopicPartition, PartitionStatus> {
    let now = shared.clock.now().monotonic;
    let resets = shared.resets.lock().clone();
    let plan = shared.plan.lock();
    let partitions = plan.partitions().map(|(at, partition)| {
        let failing = partition.first_failure();
        let longest = partition.longest();
        let status = PartitionStatus {
            committed: partition.committed,
            frontier: partition.frontier(),
            waiting: partition.len(),
            keys_aside: partition.aside.len(),
            failing: failing.map(|(offset, failure)| FailingRecord {
                offset,
                tries: failure.tries,
                since: failure.since.0,
                last_error: failure.error.clone(),
            }),
            longest: longest.map(|(offset, since)| (offset, now.since(since))),
            reset: resets.get(at).copied(),
        };
        (at.clone(), status)
    });
    partitions.collect()
}
