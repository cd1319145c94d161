//! Reports this broker's events to the controllers, which keep the cluster's event history.
//!
//! Events about replicas, such as truncations, get sequence numbers. Other events, such as group
//! rebalances, do not. Events that do not fit in the queue are dropped and counted, and dropping a
//! replica event also logs a warning.
//!
//! Invariant: at most one request is in flight. Replica events are sent in order, and retried until
//! they are acknowledged or rejected as invalid.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kuorum_metadata::record::{BrokerEventKind, DeletedRecords, FencedProducer, GroupRebalance};
use kuorum_metadata::rpc::{MAX_REPORTED_EVENTS, ReportEventsRequest, ReportedEvent};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId, PartitionIndex, Timestamp, TopicId};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::cluster::{ControllerClient, Membership};

/// How long a request is retried while looking for the active controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait before resending events after a failed request to the controllers.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// Maximum number of queued replica events, which are the events that get sequence numbers.
const MAX_QUEUED: usize = 4_096;

/// Events that the controllers have not acknowledged yet.
#[derive(Debug, Default)]
pub struct EventReports {
    queue: Mutex<Queue>,
    wake: Notify,
    dropped: Counter,
}

#[derive(Debug, Default)]
struct Queue {
    /// The sequence number of the last queued event.
    last: u64,
    waiting: VecDeque<ReportedEvent>,
    /// How many replica events were dropped since the last completed request, because the queue was
    /// full.
    dropped: u64,
    /// Events reporting that retention has deleted records from a log. Unlike replica events, these
    /// have no sequence numbers.
    deletions: VecDeque<DeletedRecords>,
    /// Consumer group rebalances. Unlike replica events, these have no sequence numbers.
    rebalances: VecDeque<GroupRebalance>,
    /// Fenced transactional producers. Unlike replica events, these have no sequence numbers.
    fenced_producers: VecDeque<FencedProducer>,
}

impl EventReports {
    /// Creates an empty queue that counts overflowing events in `dropped`.
    pub fn new(dropped: Counter) -> Self {
        Self {
            queue: Mutex::default(),
            wake: Notify::new(),
            dropped,
        }
    }

    /// Queues a replica event. Never blocks.
    pub fn push(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        at: Timestamp,
        what: BrokerEventKind,
    ) {
        let mut queue = self.queue.lock();
        if queue.waiting.len() >= MAX_QUEUED {
            queue.dropped += 1;
            let first = queue.dropped == 1;
            drop(queue);
            self.dropped.inc();
            if first {
                warn!(%topic_id, partition, ?what, waiting = MAX_QUEUED,
                      "dropping an event: the queue of events for the controllers is full");
            }
            return;
        }
        queue.last += 1;
        let number = queue.last;
        queue.waiting.push_back(ReportedEvent {
            number,
            at,
            topic_id,
            partition,
            what,
        });
        drop(queue);
        self.wake.notify_one();
    }

    /// Queues deletions by retention. Never blocks. Deletions beyond what fits in one request are
    /// dropped, and appear only in the broker's log output.
    pub fn push_deletions(&self, deletions: Vec<DeletedRecords>) {
        let mut queue = self.queue.lock();
        let remaining = MAX_REPORTED_EVENTS - queue.deletions.len();
        let too_many = deletions.len().saturating_sub(remaining);
        queue
            .deletions
            .extend(deletions.into_iter().take(remaining));
        drop(queue);
        self.dropped.inc_by(too_many as u64);
        self.wake.notify_one();
    }

    /// Queues a consumer group's new generation. Never blocks. The event is dropped if the queue
    /// already holds as many rebalances as fit in one request.
    pub fn push_rebalance(&self, rebalance: GroupRebalance) {
        self.push_unnumbered(rebalance, |queue| &mut queue.rebalances);
    }

    /// Queues an event reporting that a transactional producer was fenced. Like
    /// [`Self::push_rebalance`], this never blocks, and drops the event if the queue is full.
    pub fn push_fenced(&self, producer: FencedProducer) {
        self.push_unnumbered(producer, |queue| &mut queue.fenced_producers);
    }

    fn push_unnumbered<T>(&self, event: T, of: impl FnOnce(&mut Queue) -> &mut VecDeque<T>) {
        let mut queue = self.queue.lock();
        let waiting = of(&mut queue);
        if waiting.len() == MAX_REPORTED_EVENTS {
            drop(queue);
            self.dropped.inc();
            return;
        }
        waiting.push_back(event);
        drop(queue);
        self.wake.notify_one();
    }

    /// Returns the oldest queued replica events without dequeuing them.
    pub(crate) fn oldest(&self) -> Vec<ReportedEvent> {
        let queue = self.queue.lock();
        let oldest = queue.waiting.iter().take(MAX_REPORTED_EVENTS);
        oldest.cloned().collect()
    }

    fn is_empty(&self) -> bool {
        let queue = self.queue.lock();
        queue.waiting.is_empty()
            && queue.deletions.is_empty()
            && queue.rebalances.is_empty()
            && queue.fenced_producers.is_empty()
    }

    /// Builds the next request. Its events stay queued until it is [settled](Self::settle).
    fn request(&self, broker_id: BrokerId, broker_epoch: BrokerEpoch) -> ReportEventsRequest {
        let events = self.oldest();
        let queue = self.queue.lock();
        ReportEventsRequest {
            broker_id,
            broker_epoch,
            events,
            deletions: queue.deletions.iter().cloned().collect(),
            rebalances: queue.rebalances.iter().cloned().collect(),
            fenced_producers: queue.fenced_producers.iter().cloned().collect(),
        }
    }

    /// Dequeues the events of a completed request.
    fn settle(&self, told: &ReportEventsRequest) {
        let mut queue = self.queue.lock();
        queue.deletions.drain(..told.deletions.len());
        queue.rebalances.drain(..told.rebalances.len());
        queue.fenced_producers.drain(..told.fenced_producers.len());
        let last = told.events.last().map_or(0, |event| event.number);
        while queue
            .waiting
            .front()
            .is_some_and(|event| event.number <= last)
        {
            queue.waiting.pop_front();
        }
        let dropped = std::mem::take(&mut queue.dropped);
        drop(queue);
        if dropped > 0 {
            warn!(dropped, "events were dropped while the queue was full");
        }
    }
}

fn count(request: &ReportEventsRequest) -> usize {
    request.events.len()
        + request.deletions.len()
        + request.rebalances.len()
        + request.fenced_producers.len()
}

/// Reports events until `stop` is cancelled.
pub async fn run(
    reports: Arc<EventReports>,
    controllers: ControllerClient,
    membership: Arc<Membership>,
    stop: CancellationToken,
) {
    loop {
        if reports.is_empty() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = reports.wake.notified() => continue,
            }
        }
        let told = match membership.epoch() {
            None => Err("not registered yet".to_owned()),
            Some(broker_epoch) => {
                let request = reports.request(membership.id, broker_epoch);
                let told = tokio::select! {
                    () = stop.cancelled() => return,
                    told = controllers.report_events(&request, REQUEST_TIMEOUT) => told,
                };
                match told {
                    Ok(()) => Ok(request),
                    // The controllers rejected the request as invalid, so drop its events.
                    // Resending them would always fail, and would block the events that are queued
                    // after them.
                    Err(error) if error.is(ErrorCode::InvalidRequest) => {
                        let events = count(&request);
                        warn!(cause = %error, events, "the controllers rejected this broker's events");
                        reports.dropped.inc_by(events as u64);
                        Ok(request)
                    }
                    Err(error) => Err(error.to_string()),
                }
            }
        };
        match told {
            Ok(request) => {
                debug!(
                    events = count(&request),
                    "reported events to the controllers"
                );
                reports.settle(&request);
            }
            Err(cause) => {
                info!(%cause, "events could not be reported to the controllers; retrying");
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(RETRY_BACKOFF) => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_metadata::record::DeletionReason;
    use kuorum_protocol::{LeaderEpoch, Offset};
    use uuid::Uuid;

    use super::*;

    fn push(reports: &EventReports, times: usize) {
        for _ in 0..times {
            let what = BrokerEventKind::ReplicaRestarted {
                from: Offset(1),
                to: Offset(2),
                leader_epoch: LeaderEpoch(3),
            };
            reports.push(TopicId(Uuid::from_u128(1)), 0, Timestamp(9), what);
        }
    }

    fn next(reports: &EventReports) -> ReportEventsRequest {
        reports.request(BrokerId(1), BrokerEpoch(2))
    }

    fn numbers(reports: &EventReports) -> Vec<u64> {
        let events = next(reports).events.into_iter();
        events.map(|event| event.number).collect()
    }

    #[test]
    fn events_stay_queued_until_their_request_completes() {
        let reports = EventReports::new(Counter::default());
        assert!(numbers(&reports).is_empty());
        push(&reports, 3);
        assert_eq!(numbers(&reports), [1, 2, 3]);
        let told = next(&reports);
        // More events arrive while the request is in flight.
        push(&reports, 1);
        reports.settle(&told);
        assert_eq!(numbers(&reports), [4]);
        reports.settle(&told);
        assert_eq!(numbers(&reports), [4], "settled twice");
    }

    #[test]
    fn a_full_queue_drops_and_counts_and_leaves_no_gap_in_the_numbers() {
        let dropped = Counter::default();
        let reports = EventReports::new(dropped.clone());
        push(&reports, MAX_QUEUED + 7);
        assert_eq!(dropped.get(), 7);
        let batch = next(&reports);
        assert_eq!(batch.events.len(), MAX_REPORTED_EVENTS);
        reports.settle(&batch);
        push(&reports, 1);
        assert_eq!(dropped.get(), 7);
        let last = reports
            .queue
            .lock()
            .waiting
            .back()
            .map(|event| event.number);
        assert_eq!(last, Some(MAX_QUEUED as u64 + 1));
    }

    #[test]
    fn deletions_wait_like_events_and_no_more_than_fit_into_a_request() {
        let dropped = Counter::default();
        let reports = EventReports::new(dropped.clone());
        let at = |offset: i64| DeletedRecords {
            at: Timestamp(9),
            topic_id: TopicId(Uuid::from_u128(1)),
            partition: 0,
            first_offset: Offset(offset),
            end_offset: Offset(offset + 1),
            bytes: 1,
            reason: DeletionReason::Time,
            newest: None,
        };
        reports.push_deletions(vec![at(0), at(1)]);
        let told = next(&reports);
        reports.push_deletions((2..1_000).map(at).collect());
        assert_eq!(dropped.get(), 1_000 - MAX_REPORTED_EVENTS as u64);
        reports.settle(&told);
        let left = next(&reports).deletions;
        assert_eq!(left[0], at(2));
        assert_eq!(left.len(), MAX_REPORTED_EVENTS - 2);
    }

    #[test]
    fn rebalances_wait_and_no_more_than_fit_into_a_request() {
        let dropped = Counter::default();
        let reports = EventReports::new(dropped.clone());
        for generation in 0..MAX_REPORTED_EVENTS as i32 + 3 {
            reports.push_rebalance(GroupRebalance {
                at: Timestamp(9),
                topic_id: TopicId(Uuid::from_u128(1)),
                partition: 0,
                group: "billing".to_owned(),
                generation,
                members: 1,
                cause: String::new(),
            });
        }
        assert_eq!(dropped.get(), 3);
        let mut told = next(&reports);
        told.rebalances.truncate(2);
        reports.settle(&told);
        assert_eq!(next(&reports).rebalances[0].generation, 2);
    }
}
