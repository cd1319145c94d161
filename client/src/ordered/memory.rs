//! Loads a partition's saved state on assignment: its failed records, and the keys whose records
//! are being diverted to the dead-letter topic.
//!
//! Invariant: a partition is not processed until this state is loaded. A record in the retry store
//! is processed even if the log has deleted it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::{Now, TopicId};
use kuorum_transport::Backoff;

use super::partition::SavedState;
use super::plan::Plan;
use super::workers::Shared;
use super::{BoxError, FailurePolicy, RetryStore, notes, retries};
use crate::consumer::{ConsumerRecord, TopicPartition};

/// One partition's records whose processing failed before the partition was assigned to this
/// processor, as loaded from the retry store, by offset.
pub(super) type FailedRecords = BTreeMap<i64, ConsumerRecord>;

/// Queues the retry store's copies of failed records that the log has deleted. `offset` is the
/// consumer's position. If a failed record's offset is below it, the consumer has passed that
/// offset without receiving the record, so the stored copy is the only one left.
pub(super) fn recall(
    kept: &mut BTreeMap<TopicPartition, FailedRecords>,
    plan: &mut Plan<ConsumerRecord>,
    at: &TopicPartition,
    offset: i64,
) {
    let Some(of_partition) = kept.get_mut(at) else {
        return;
    };
    let later = of_partition.split_off(&offset);
    for (offset, record) in std::mem::replace(of_partition, later) {
        let place = (record.leader_epoch, offset);
        plan.arrive(at, place, record.key.clone(), record);
    }
    if of_partition.is_empty() {
        kept.remove(at);
    }
}

/// Loads a partition's saved state, retrying until it succeeds.
pub(super) async fn remember(
    shared: &Shared,
    at: &TopicPartition,
    topic_id: TopicId,
    start: Option<i64>,
) -> (SavedState, FailedRecords) {
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    loop {
        let found: Result<_, BoxError> = match &shared.policy {
            FailurePolicy::DeadLetter(letters) => {
                let aside = letters.outstanding(at, topic_id).await;
                let known = aside.map(|aside| SavedState {
                    aside,
                    ..SavedState::default()
                });
                known
                    .map(|known| (known, FailedRecords::new()))
                    .map_err(Into::into)
            }
            FailurePolicy::PausePartition(store) => {
                let (store, at, now) = (Arc::clone(store), at.clone(), shared.clock.now());
                let load = move || failures(&*store, &at, topic_id, start, now);
                let loaded = tokio::task::spawn_blocking(load).await;
                loaded.unwrap_or_else(|panic| Err(panic.into()))
            }
            FailurePolicy::StopAndRetry | FailurePolicy::PauseKey => Ok(Default::default()),
        };
        match found {
            Ok(found) => return found,
            Err(error) => {
                tracing::warn!(%at, %error, "waiting for the retry store to load");
                let random = shared.clock.random();
                shared.clock.sleep(backoff.next_wait(random)).await;
            }
        }
    }
}

/// Loads a partition's failed records from the retry store. `start` is the offset at which
/// consumption resumes. Records before it were processed by another member, and are removed from
/// the store.
fn failures(
    store: &dyn RetryStore,
    at: &TopicPartition,
    topic_id: TopicId,
    start: Option<i64>,
    now: Now,
) -> Result<(SavedState, FailedRecords), BoxError> {
    let (mut known, mut kept) = (SavedState::default(), FailedRecords::new());
    for bytes in store.load(at)? {
        let Some((record, failure)) = retries::decode(at, &bytes, now) else {
            tracing::warn!(%at, "the retry store has a record that cannot be decoded");
            continue;
        };
        if notes::is_other_topic(record.topic_id, topic_id) {
            let offset = record.offset;
            tracing::warn!(%at, offset, "a failed record of a deleted topic is not tried again");
            continue;
        }
        match start.is_some_and(|start| record.offset < start) {
            true => store.remove(at, record.offset)?,
            false => {
                known.failures.insert(record.offset, failure);
                kept.insert(record.offset, record);
            }
        }
    }
    Ok((known, kept))
}

#[cfg(test)]
mod tests {
    use kuorum_protocol::Timestamp;

    use super::super::partition::Failure;
    use super::super::{MemoryRetries, OrderedProcessor};
    use super::*;

    /// A previous process stored failed records at offsets 3, 7 and 9. Since then, another member
    /// has processed 3 and the log has deleted 7. So 3 must be removed from the store, and 7 must
    /// be retried from its stored copy.
    #[test]
    fn a_record_that_failed_outlives_the_process_and_the_log() {
        let at = TopicPartition::new("payments", 0);
        let store = MemoryRetries::default();
        let failure = Failure {
            tries: 4,
            since: Timestamp(0),
            until: Now::default().monotonic,
            error: "no account".to_owned(),
        };
        let [old, new] = [1, 2].map(|id| TopicId(uuid::Uuid::from_u128(id)));
        let record = |offset| ConsumerRecord {
            topic_id: old,
            ..ConsumerRecord::new("payments", 0, offset, "").with_key("a")
        };
        for offset in [3, 7, 9] {
            let bytes = retries::encode(&record(offset), &failure, Now::default());
            store.put(&at, offset, &bytes).unwrap();
        }
        let (known, kept) = failures(&store, &at, new, Some(5), Now::default()).unwrap();
        assert!(known.failures.is_empty() && kept.is_empty(), "another log");
        let (known, kept) = failures(&store, &at, old, Some(5), Now::default()).unwrap();
        assert_eq!(store.load(&at).unwrap().len(), 2, "3 is done");

        let mut plan = Plan::new(OrderedProcessor::builder().rules);
        plan.assign(at.clone(), known);
        let mut kept = [(at.clone(), kept)].into();
        recall(&mut kept, &mut plan, &at, 8);
        assert_eq!(kept[&at].keys().copied().collect::<Vec<_>>(), [9]);
        let now = Now::default().monotonic;
        let mut jobs = (0..16).filter_map(|worker| plan.next(worker, now));
        let job = jobs.next().expect("7 is tried again");
        assert_eq!((job.record, job.failure), (record(7), Some(failure)));
    }
}
