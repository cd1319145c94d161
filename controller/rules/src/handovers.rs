//! Planned changes of leader: preferred elections, drains, shutdowns and reassignments. The
//! controller first asks the leader to hold (delay) `acks=1` writes. It changes the leader only
//! after the leader reports that the successor has caught up.
//!
//! Invariant: whenever `election::await_successor` delays a change of leader, the leader is asked
//! to hold writes. To guarantee this, the controller finds the partitions to hold by simulating the
//! same elections with the waiting turned off.

use std::collections::BTreeSet;

use kuorum_metadata::command::Command;
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{MetadataRecord, PartitionChange};
use kuorum_metadata::rpc::hold::HoldRequest;
use kuorum_metadata::rpc::{HeartbeatReply, HeartbeatRequest};
use kuorum_protocol::{BrokerId, Monotonic, Now, PartitionIndex};

use super::election::{self, Eligibility};
use super::heartbeats::Heartbeats;
pub use super::holds::ELECTION_WAIT;
use super::unverified::Key;
use super::{Decision, Random, leaders, reassignment};

/// The changes of leader that a command will make. The controller executes the command only after
/// waiting for the new leaders to catch up.
#[derive(Debug)]
#[must_use = "the leaders hold writes until `finish`"]
pub struct PendingCommand {
    /// Each affected partition, with its current leader and its new leader.
    changes: Vec<(Key, BrokerId, BrokerId)>,
    until: Monotonic,
}

impl PendingCommand {
    /// Asks the leaders that `command` would replace to delay `acks=1` writes. Returns `None` if
    /// the command replaces no leader. Otherwise the caller must execute the command once it [is
    /// ready](Self::is_ready), or after [`ELECTION_WAIT`].
    pub fn begin(
        image: &MetadataImage,
        soft: &mut Heartbeats,
        command: &Command,
        now: Now,
    ) -> Option<Self> {
        let may_move_leaders = matches!(
            command,
            Command::ElectLeaders(_) | Command::Reassign(_) | Command::DrainBroker { .. }
        );
        if !may_move_leaders {
            return None;
        }
        let trial = without_waiting(soft, |soft| {
            super::decide(image, soft, command, now, &mut Random::new(0))
        });
        let changes = trial.records.iter().filter_map(|record| {
            let MetadataRecord::PartitionChange(change) = record else {
                return None;
            };
            let key = (change.topic_id, change.partition);
            let leader = election::awaited_leader(image, soft, key, image.partition(key.0, key.1)?);
            Some((key, leader?, change.leader??))
        });
        let pending = Self {
            changes: changes.collect(),
            // Make the leaders delay writes for twice as long as the command waits. The margin
            // keeps the delay in effect until the command executes, even if the controller is busy.
            until: now.monotonic + 2 * ELECTION_WAIT,
        };
        for (key, leader, _) in &pending.changes {
            soft.holds.begin_command(*leader, *key, pending.until);
        }
        (!pending.changes.is_empty()).then_some(pending)
    }

    /// Whether all of the command's changes of leader can be made now, without waiting for a new
    /// leader to catch up.
    pub fn is_ready(&self, image: &MetadataImage, soft: &Heartbeats) -> bool {
        self.changes.iter().all(|(key, leader, successor)| {
            image.partition(key.0, key.1).is_none_or(|partition| {
                partition.leader != Some(*leader)
                    || election::may_take_over(image, soft, *key, partition, *successor)
            })
        })
    }

    /// Lets the leaders stop delaying `acks=1` writes for this command, except where a drain or a
    /// reassignment still needs the delay. `image` must include the command's records.
    pub fn finish(self, image: &MetadataImage, soft: &mut Heartbeats) {
        for (key, leader, _) in self.changes {
            soft.holds.end_command(leader, key, self.until);
            review(image, soft, key);
        }
    }
}

/// Finds every partition in which a drain, a shutdown or a reassignment is waiting to replace the
/// leader, and asks that leader to delay `acks=1` writes. Call this whenever
/// [`tick`](super::tick::tick) has nothing left to decide.
pub fn review_all(image: &MetadataImage, soft: &mut Heartbeats) {
    let brokers = image.brokers().map(|broker| broker.id);
    let active: BTreeSet<BrokerId> = brokers
        .filter(|id| soft.eligibility(image, *id) == Eligibility::Active)
        .collect();
    for (topic, index, partition) in image.partitions() {
        if partition.is_reassigning() || partition.leader.is_some_and(|id| !active.contains(&id)) {
            review(image, soft, (topic.id, index));
        }
    }
}

/// Asks a partition's leader to delay `acks=1` writes, if a drain, a shutdown or a reassignment is
/// waiting to replace that leader.
pub(super) fn review(image: &MetadataImage, soft: &mut Heartbeats, key: Key) {
    let Some((topic, partition)) = find(image, key) else {
        return;
    };
    let Some(leader) = election::awaited_leader(image, soft, key, partition) else {
        return;
    };
    let of_broker = |id| soft.eligibility(image, id);
    let is_available = |replica: &BrokerId| {
        election::replica_eligibility(image, partition, *replica, of_broker).is_electable()
    };
    // A leader that is shutting down must delay `acks=1` writes as long as any replica is
    // available, even one outside the ISR. The delay lets that replica catch up, so that it can
    // take over.
    let is_required = match of_broker(leader) {
        Eligibility::Leaving => partition.replicas.iter().any(is_available),
        _ => without_waiting(soft, |soft| {
            let change = next_change(image, soft, topic, key.1, partition);
            change.is_some_and(|change| change.leader.is_some())
        }),
    };
    if is_required {
        soft.holds.require(leader, key);
    }
}

/// Advances planned changes of leader when a broker's heartbeat arrives. If the heartbeat reports
/// that a successor has caught up, adds that change of leader to `decision`. Also lists in the
/// reply the partitions in which the broker must keep delaying `acks=1` writes.
pub(super) fn advance(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    request: &HeartbeatRequest,
    now: Monotonic,
    mut decision: Decision<HeartbeatReply>,
) -> Decision<HeartbeatReply> {
    let (broker, records) = (request.broker_id, &mut decision.records);
    let mut keys = soft.holds.take_required(broker);
    if request.want_shut_down && !records.is_empty() {
        let led = (image.partitions()).filter(|(_, _, partition)| partition.leader == Some(broker));
        keys.extend(led.map(|(topic, index, _)| (topic.id, index)));
    }
    if !keys.is_empty() || !soft.holds.returns_mut(broker).is_empty() {
        let mut after = image.clone();
        after.apply_records(image.offset(), records);
        for key in keys {
            records.extend(hand_over(&mut after, soft, broker, key));
            review(&after, soft, key);
        }
        records.extend(return_leaders(&after, soft, broker, now));
    }
    let (id, partitions) = (soft.holds).next_request(broker, image.controller_epoch(), now);
    decision.response.hold = request.hold.as_ref().map(|_| HoldRequest {
        id,
        session_ms: u64::try_from(soft.session_timeout(broker).as_millis()).unwrap_or(u64::MAX),
        metadata_offset: image.offset() + i64::from(!decision.records.is_empty()),
        partitions,
    });
    decision
}

/// Returns the records that move a partition's leadership away from `broker`, if that move is due,
/// and applies the records to `image`.
fn hand_over(
    image: &mut MetadataImage,
    soft: &Heartbeats,
    broker: BrokerId,
    key: Key,
) -> Vec<MetadataRecord> {
    let change = find(image, key).and_then(|(topic, partition)| {
        let may_be_due = soft.holds.successors(broker, key).is_some() || !soft.holds.awaits(broker);
        may_be_due.then(|| next_change(image, soft, topic, key.1, partition))?
    });
    let Some(change) = change else {
        return Vec::new();
    };
    let completes_move = change.removing_replicas.is_some();
    let mut records = vec![MetadataRecord::PartitionChange(change)];
    image.apply_records(image.offset(), &records);
    if completes_move {
        let unthrottled = reassignment::unthrottle(image, key.0, key.1);
        image.apply_records(image.offset(), &unthrottled);
        records.extend(unthrottled);
    }
    records
}

/// Returns the change, if any, that a drain, a shutdown or a reassignment would make to this
/// partition now.
fn next_change(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> Option<PartitionChange> {
    let of_broker = |id| soft.eligibility(image, id);
    let cause = match partition.leader.map(of_broker) {
        Some(Eligibility::Leaving) => "controlled shutdown",
        Some(Eligibility::Draining) => "broker drained",
        _ => "reconciled",
    };
    election::reconcile_partition(image, soft, topic, index, partition, of_broker, cause).or_else(
        || {
            let mut change =
                PartitionChange::of(topic.id, index, partition.partition_epoch.next(), "");
            let completes = partition.is_reassigning()
                && reassignment::complete(image, soft, topic, partition, &mut change);
            completes.then_some(change)
        },
    )
}

/// Performs the pending preferred elections for partitions that `broker` leads, and returns their
/// metadata records. An election takes place once the preferred leader has caught up. If that takes
/// longer than [`ELECTION_WAIT`], the election is retried after a backoff.
fn return_leaders(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    broker: BrokerId,
    now: Monotonic,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    let mut returns = std::mem::take(soft.holds.returns_mut(broker));
    returns.retain(|key, pending| {
        let Some((topic, partition)) = find(image, *key) else {
            return false;
        };
        let is_current = partition.leader_epoch == pending.leader_epoch
            && partition.preferred_leader() == Some(pending.preferred)
            && soft.eligibility(image, pending.preferred) == Eligibility::Active;
        if !is_current || now < pending.due {
            return is_current;
        }
        match leaders::preferred_change(image, soft, topic, key.1, partition) {
            Ok(change)
                if election::may_take_over(image, soft, *key, partition, pending.preferred) =>
            {
                records.push(MetadataRecord::PartitionChange(change));
                return false;
            }
            Ok(_) if soft.holds.is_overdue(broker, *key) => {
                pending.postpone(now);
                soft.holds.count_postponed_return();
            }
            Ok(_) => {}
            // The preferred leader has fallen out of sync or is impaired, so postpone the election
            // instead of delaying `acks=1` writes in vain.
            Err(_) => pending.postpone(now),
        }
        true
    });
    *soft.holds.returns_mut(broker) = returns;
    records
}

/// Runs `rule` as if no change of leader had to wait for the successor to catch up.
fn without_waiting<R>(soft: &mut Heartbeats, rule: impl FnOnce(&Heartbeats) -> R) -> R {
    let holds = std::mem::take(&mut soft.holds);
    let result = rule(soft);
    soft.holds = holds;
    result
}

fn find(image: &MetadataImage, (topic_id, index): Key) -> Option<(&TopicImage, &PartitionImage)> {
    let topic = image.topic_by_id(topic_id)?;
    Some((&**topic, &**topic.partition(index)?))
}
