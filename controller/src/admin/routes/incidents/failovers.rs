//! Finds the failovers in the event history, and combines them with the times that the new leaders
//! reported, such as when each began to lead and first appended records.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kuorum_admin_api::{Failover, FailoverPartition};
use kuorum_metadata::Event;
use kuorum_metadata::events::EventKind;
use kuorum_protocol::{BrokerId, LeaderEpoch, PartitionIndex, TopicId};

use crate::activity::Store;

/// How many partitions a failover lists.
const MAX_PARTITIONS: usize = 100;
/// The time of a partition's last write before a failover shows roughly when its leader failed,
/// unless the partition was idle. It counts as idle if that write came more than this long before
/// the failover. The time is then not reported.
const IDLE_MS: i64 = 10_000;

/// A partition that lost its leader.
struct Lost<'a> {
    /// The event that recorded the old leader's failure, restart or shutdown.
    cause: &'a Event,
    topic: &'a str,
    topic_id: TopicId,
    partition: PartitionIndex,
    leader_epoch: LeaderEpoch,
    /// The new leader, and when it was elected.
    successor: Option<(BrokerId, i64)>,
    unclean: bool,
    /// The size of the ISR before the failover, if the failover changed the ISR.
    previous_isr: Option<usize>,
    isr_restored: Option<i64>,
}

/// Returns the failovers, oldest first.
pub(super) fn find(events: &[Arc<Event>], activity: &Store) -> Vec<Failover> {
    let mut by_cause: BTreeMap<_, Vec<Lost<'_>>> = BTreeMap::new();
    for lost in lost_partitions(events) {
        by_cause.entry(lost.cause.id).or_default().push(lost);
    }
    by_cause
        .values()
        .map(|lost| summarize(lost, activity))
        .collect()
}

fn lost_partitions(events: &[Arc<Event>]) -> Vec<Lost<'_>> {
    // The event that ends a broker's leaderships, such as its fencing, has the same metadata offset
    // as the leader changes that it causes, but it may come before or after them in the event
    // history. So first index the possible causes by metadata offset and broker.
    let mut causes: HashMap<(i64, BrokerId), &Event> = HashMap::new();
    for event in events.iter().filter(|event| ends_leaderships(&event.what)) {
        causes.extend(
            event
                .broker
                .map(|broker| ((event.id.offset(), broker), &**event)),
        );
    }
    let mut found: Vec<Lost<'_>> = Vec::new();
    // For each partition, the failovers that it has not yet recovered from, as indexes into
    // `found`.
    let mut open: HashMap<(TopicId, PartitionIndex), Vec<usize>> = HashMap::new();
    for event in events {
        let (Some(topic), Some(topic_id), Some(partition)) =
            (&event.topic, event.topic_id, event.partition)
        else {
            continue;
        };
        if let EventKind::LeaderChanged {
            previous_leader: Some(previous),
            leader_epoch,
            ..
        } = event.what
            && let Some(&cause) = causes.get(&(event.id.offset(), previous))
        {
            open.entry((topic_id, partition))
                .or_default()
                .push(found.len());
            found.push(Lost {
                cause,
                topic,
                topic_id,
                partition,
                leader_epoch,
                successor: None,
                unclean: false,
                previous_isr: None,
                isr_restored: None,
            });
        }
        if let Some(indexes) = open.get_mut(&(topic_id, partition)) {
            indexes.retain(|index| found[*index].observe(event));
        }
    }
    found
}

fn ends_leaderships(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::BrokerFenced { .. }
            | EventKind::ControlledShutdownStarted { .. }
            | EventKind::BrokerRegistered { .. }
            | EventKind::BrokerUnregistered { .. }
            | EventKind::LogDirectoriesOffline { .. }
    )
}

impl Lost<'_> {
    /// Updates this partition's failover timeline from an event about the partition. Returns
    /// whether later events can still change the timeline.
    fn observe(&mut self, event: &Event) -> bool {
        let is_same_decision = event.id.offset() == self.cause.id.offset();
        match &event.what {
            EventKind::LeaderChanged {
                leader: Some(leader),
                leader_epoch,
                unclean,
                ..
            } if self.successor.is_none() => {
                self.successor = Some((*leader, event.at.0));
                (self.leader_epoch, self.unclean) = (*leader_epoch, *unclean);
            }
            EventKind::IsrShrunk(change)
            | EventKind::IsrExpanded(change)
            | EventKind::IsrChanged(change) => {
                if is_same_decision {
                    self.previous_isr = Some(change.previous_isr.len());
                }
                if self
                    .previous_isr
                    .is_some_and(|size| change.isr.len() >= size)
                {
                    self.isr_restored.get_or_insert(event.at.0);
                }
            }
            _ => {}
        }
        is_same_decision || self.in_sync().is_none()
    }

    /// Returns when the partition again had a leader and as many in-sync replicas as before the
    /// failover.
    fn in_sync(&self) -> Option<i64> {
        let (_, chosen) = self.successor?;
        match self.previous_isr {
            Some(_) => Some(self.isr_restored?.max(chosen)),
            None => Some(chosen),
        }
    }

    fn view(&self, activity: &Store) -> FailoverPartition {
        let takeover = activity.takeover(self.topic_id, self.partition, self.leader_epoch);
        let last_write = takeover.and_then(|it| it.last_write).map(|at| at.0);
        FailoverPartition {
            topic: self.topic.to_owned(),
            partition: self.partition,
            leader: self.successor.map(|(leader, _)| leader.0),
            leader_epoch: self.leader_epoch.0,
            last_write_ms: last_write.filter(|at| *at >= self.cause.at.0.saturating_sub(IDLE_MS)),
            elected_ms: self
                .successor
                .map(|(_, chosen)| takeover.map_or(chosen, |it| it.at.0)),
            first_write_ms: takeover.and_then(|it| it.first_write).map(|at| at.0),
            in_sync_ms: self.in_sync(),
            unclean: self.unclean,
        }
    }
}

/// Summarizes one failover from the partitions that lost their leader in it. `lost` must not be
/// empty.
fn summarize(lost: &[Lost<'_>], activity: &Store) -> Failover {
    let cause = lost[0].cause;
    let mut partitions: Vec<FailoverPartition> =
        lost.iter().map(|lost| lost.view(activity)).collect();
    let reached_by_all = |step: fn(&FailoverPartition) -> Option<i64>| {
        partitions.iter().try_fold(i64::MIN, |latest, partition| {
            Some(latest.max(step(partition)?))
        })
    };
    let (elected_ms, in_sync_ms) = (
        reached_by_all(|it| it.elected_ms),
        reached_by_all(|it| it.in_sync_ms),
    );
    let last_write_ms = partitions.iter().filter_map(|it| it.last_write_ms).max();
    let first_write_ms = partitions.iter().filter_map(|it| it.first_write_ms).min();
    partitions.sort_by_key(|it| (it.last_write_ms.is_none(), it.first_write_ms.is_none()));
    partitions.truncate(MAX_PARTITIONS);
    Failover {
        id: cause.id.0,
        broker: cause.broker.map_or(-1, |broker| broker.0),
        cause: cause.cause.clone(),
        planned: matches!(cause.what, EventKind::ControlledShutdownStarted { .. }),
        last_write_ms,
        detected_ms: cause.at.0,
        elected_ms,
        first_write_ms,
        in_sync_ms,
        pause_ms: last_write_ms
            .zip(first_write_ms)
            .map(|(last, first)| (first - last).max(0)),
        unclean: lost.iter().any(|lost| lost.unclean),
        partition_count: lost.len(),
        partitions,
    }
}
