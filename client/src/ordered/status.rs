//! How a processor stands, for people and dashboards.

use std::collections::BTreeMap;
use std::time::Duration;

use super::workers::Shared;
use crate::consumer::{PositionReset, TopicPartition};

/// How a partition stands.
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
    /// What this processor has committed.
    pub committed: Option<i64>,
    /// All records before this offset are done.
    pub frontier: Option<i64>,
    /// How many records wait or are under way.
    pub waiting: usize,
    /// How many keys have [dead letters](crate::DeadLetters::in_order) that were not replayed yet,
    /// and are set aside.
    pub keys_aside: usize,
    /// The first record that fails, if one does.
    pub failing: Option<FailingRecord>,
    /// The record that has been under way for longest, and for how long. A handler that hangs is
    /// seen here.
    pub longest: Option<(i64, Duration)>,
    /// The last time that `auto.offset.reset` moved the position: handled records were truncated,
    /// unread ones deleted, or the topic created again. With `none`, the processor ends with an
    /// error instead.
    pub reset: Option<PositionReset>,
}

/// A record that is tried again and again.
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
    /// Its offset.
    pub offset: i64,
    /// How often it has failed.
    pub tries: u32,
    /// When it failed first, in milliseconds since 1970.
    pub since: i64,
    /// How it failed last.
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
