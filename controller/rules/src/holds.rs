//! Tracks holds on the active controller. In a hold, a partition's leader delays `acks=1` writes
//! before a planned change of leader, and reports its successors: the followers that have caught
//! up.
//!
//! Invariant: a reported successor is valid only while the leader is certain to be delaying writes.
//! That requires all of the following:
//! - When the report arrived, it answered the controller's latest hold request.
//! - That request is recent.
//! - Every later heartbeat reply has repeated the request.
//!
//! Nothing here is persisted, so a newly active controller asks the leaders again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::rpc::hold::{HoldReport, HoldRequestId, Successors};
use kuorum_protocol::{BrokerId, ControllerEpoch, LeaderEpoch, Monotonic, PartitionIndex, TopicId};

use super::unverified::Key;

/// The maximum time that an election waits for the intended new leader to catch up. When the time
/// is up, a preferred election is postponed. Other kinds of election switch to an equally suitable
/// replica that has caught up, if there is one.
pub const ELECTION_WAIT: Duration = Duration::from_secs(1);
/// How long a leader's report of caught-up followers stays valid. The time counts from when the
/// controller asked the leader to delay `acks=1` writes.
///
/// The leader delays the writes for at least five seconds, even if it loses contact with the
/// controller. That leaves three seconds to commit an election that relies on the report.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);
/// The bounds of the backoff between two attempts of an automatic preferred election. The backoff
/// is needed because each attempt delays `acks=1` writes.
const MIN_RETURN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_RETURN_BACKOFF: Duration = Duration::from_secs(30);

/// Tracks, for all brokers, the partitions whose `acks=1` writes are held (delayed) for a planned
/// change of leader. With `Holds::default()`, no change of leader waits for a broker's report.
#[derive(Clone, Debug, Default)]
pub struct Holds {
    leaders: BTreeMap<BrokerId, Leader>,
    requests_sent: u64,
    /// The brokers that should send a heartbeat at once, because the controller has a new request
    /// for them to delay `acks=1` writes. The request is delivered in the heartbeat reply.
    to_prompt: BTreeSet<BrokerId>,
    postponed_returns: usize,
}

#[derive(Clone, Debug, Default)]
struct Leader {
    /// Whether planned changes of leader wait for this broker to report which followers have caught
    /// up. It is false for brokers of older releases, which cannot delay writes, and for a broker
    /// whose controlled shutdown is running out of time.
    is_awaited: bool,
    /// The partitions whose leadership is about to move away from this broker because of a drain, a
    /// shutdown or a reassignment.
    required: BTreeSet<Key>,
    /// The partitions whose leadership an admin command is about to move away from this broker.
    /// Each value is the time at which the request to delay writes expires.
    commanded: BTreeMap<Key, Monotonic>,
    returns: BTreeMap<Key, Return>,
    /// The id of the latest request to this broker to delay `acks=1` writes, and when that request
    /// was sent.
    request: Option<(HoldRequestId, Monotonic)>,
    /// The partitions whose `acks=1` writes the broker is currently asked to delay, each with the
    /// time at which it was first asked.
    held: BTreeMap<Key, Monotonic>,
    successors: BTreeMap<Key, Successors>,
    successors_expire: Monotonic,
    heard_at: Monotonic,
}

/// An automatic preferred election that has yet to succeed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Return {
    pub leader_epoch: LeaderEpoch,
    pub preferred: BrokerId,
    /// When the next attempt of this election starts. From this time on, the controller asks the
    /// current leader to delay `acks=1` writes.
    pub due: Monotonic,
    backoff: Duration,
}

impl Return {
    pub fn postpone(&mut self, now: Monotonic) {
        self.due = now + self.backoff;
        self.backoff = (self.backoff * 2).min(MAX_RETURN_BACKOFF);
    }
}

impl Holds {
    /// Returns the initial state for a newly active controller. It assumes that every unfenced
    /// broker can delay writes, until a heartbeat shows otherwise. Planned changes of leader
    /// therefore wait for each such broker to report which followers have caught up.
    pub(super) fn after_activation(image: &MetadataImage) -> Self {
        let awaited = Leader {
            is_awaited: true,
            ..Leader::default()
        };
        let unfenced = image.brokers().filter(|broker| !broker.fenced);
        Self {
            leaders: unfenced
                .map(|broker| (broker.id, awaited.clone()))
                .collect(),
            ..Self::default()
        }
    }

    /// Records the `report` of caught-up followers from a heartbeat. The heartbeat must come from
    /// the broker's currently registered process.
    pub(super) fn heard(&mut self, broker: BrokerId, report: Option<&HoldReport>, now: Monotonic) {
        let leader = self.leaders.entry(broker).or_default();
        leader.is_awaited = report.is_some_and(|report| !report.is_out_of_time);
        leader.heard_at = now;
        if let Some((report, (id, sent))) = report.zip(leader.request)
            && report.request == Some(id)
        {
            leader.successors.clear();
            leader.successors_expire = sent + REPORT_LIFETIME;
            for (topic_id, partitions) in &report.partitions {
                for (index, successors) in partitions {
                    let key = (*topic_id, *index);
                    if leader.held.contains_key(&key) {
                        leader.successors.insert(key, successors.clone());
                    }
                }
            }
        }
        self.expire(now);
    }

    /// Discards the expired reports of caught-up followers. Their leaders may have resumed `acks=1`
    /// writes, so the followers may be behind again. Call this before any decision.
    pub fn expire(&mut self, now: Monotonic) {
        for leader in self.leaders.values_mut() {
            if now >= leader.successors_expire {
                leader.successors.clear();
            }
        }
    }

    /// Prepares the `HoldRequest` for the reply to a broker's heartbeat. Returns the request's id,
    /// and the partitions whose `acks=1` writes the broker must delay.
    pub(super) fn next_request(
        &mut self,
        broker: BrokerId,
        controller_epoch: ControllerEpoch,
        now: Monotonic,
    ) -> (HoldRequestId, BTreeMap<TopicId, BTreeSet<PartitionIndex>>) {
        self.requests_sent += 1;
        self.to_prompt.remove(&broker);
        let id = HoldRequestId {
            controller_epoch,
            number: self.requests_sent,
        };
        let leader = self.leaders.entry(broker).or_default();
        leader.request = Some((id, now));
        leader.commanded.retain(|_, until| now < *until);
        let returns = (leader.returns.iter()).filter(|(_, pending)| pending.due <= now);
        let wanted = (leader.required.iter())
            .chain(leader.commanded.keys())
            .chain(returns.map(|(key, _)| key));
        let since = |key: &Key| leader.held.get(key).copied().unwrap_or(now);
        leader.held = wanted.map(|key| (*key, since(key))).collect();
        (leader.successors).retain(|key, _| leader.held.contains_key(key));
        let mut partitions: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (topic_id, index) in leader.held.keys() {
            partitions.entry(*topic_id).or_default().insert(*index);
        }
        (id, partitions)
    }

    /// Whether a planned change of leader must wait for `broker` to report which followers have
    /// caught up.
    pub(super) fn awaits(&self, broker: BrokerId) -> bool {
        (self.leaders.get(&broker)).is_some_and(|leader| leader.is_awaited)
    }

    /// Returns the followers that the leader `broker` has reported as caught up in partition `key`.
    pub(super) fn successors(&self, broker: BrokerId, key: Key) -> Option<&Successors> {
        self.leaders.get(&broker)?.successors.get(&key)
    }

    /// Returns whether `broker` has been asked to delay the partition's `acks=1` writes for at
    /// least [`ELECTION_WAIT`]. The time is measured up to the broker's latest heartbeat.
    pub(super) fn is_overdue(&self, broker: BrokerId, key: Key) -> bool {
        self.leaders.get(&broker).is_some_and(|leader| {
            let since = leader.held.get(&key);
            since.is_some_and(|since| leader.heard_at.since(*since) >= ELECTION_WAIT)
        })
    }

    /// Returns the state of `broker`, so that the caller can add a request to delay the `acks=1`
    /// writes of partition `key`. If the broker is not delaying those writes yet, also schedules an
    /// immediate heartbeat.
    fn asking(&mut self, broker: BrokerId, key: Key) -> &mut Leader {
        let leader = self.leaders.entry(broker).or_default();
        if !leader.held.contains_key(&key) {
            self.to_prompt.insert(broker);
        }
        leader
    }

    /// Asks `broker` to delay a partition's `acks=1` writes until [`Self::take_required`] is
    /// called.
    pub(super) fn require(&mut self, broker: BrokerId, key: Key) {
        self.asking(broker, key).required.insert(key);
    }

    pub(super) fn take_required(&mut self, broker: BrokerId) -> BTreeSet<Key> {
        std::mem::take(&mut self.leaders.entry(broker).or_default().required)
    }

    /// Asks `broker` to delay a partition's `acks=1` writes while a command waits to change the
    /// leader, but no later than `until`.
    pub(super) fn begin_command(&mut self, broker: BrokerId, key: Key, until: Monotonic) {
        self.asking(broker, key).commanded.insert(key, until);
    }

    /// Undoes [`Self::begin_command`], unless a later command is also waiting to change this
    /// partition's leader.
    pub(super) fn end_command(&mut self, broker: BrokerId, key: Key, until: Monotonic) {
        let commanded = &mut self.leaders.entry(broker).or_default().commanded;
        if commanded.get(&key) == Some(&until) {
            commanded.remove(&key);
        }
    }

    /// Schedules an automatic preferred election that moves leadership away from `broker`. Returns
    /// `false` if that election is already scheduled.
    pub(super) fn plan_return(
        &mut self,
        broker: BrokerId,
        key: Key,
        leader_epoch: LeaderEpoch,
        preferred: BrokerId,
    ) -> bool {
        let known = (self.leaders.get(&broker)).and_then(|leader| leader.returns.get(&key));
        if known
            .is_some_and(|known| (known.leader_epoch, known.preferred) == (leader_epoch, preferred))
        {
            return false;
        }
        let pending = Return {
            leader_epoch,
            preferred,
            due: Monotonic::default(),
            backoff: MIN_RETURN_BACKOFF,
        };
        self.asking(broker, key).returns.insert(key, pending);
        true
    }

    pub(super) fn returns_mut(&mut self, broker: BrokerId) -> &mut BTreeMap<Key, Return> {
        &mut self.leaders.entry(broker).or_default().returns
    }

    /// Returns whether any automatic preferred election is still pending.
    pub fn has_returns(&self) -> bool {
        (self.leaders.values()).any(|leader| !leader.returns.is_empty())
    }

    pub(super) fn count_postponed_return(&mut self) {
        self.postponed_returns += 1;
    }

    /// Returns how many automatic preferred elections have backed off since the previous call.
    pub fn take_postponed_returns(&mut self) -> usize {
        std::mem::take(&mut self.postponed_returns)
    }

    /// Returns the brokers that should send a heartbeat at once, because the reply will ask them to
    /// start delaying `acks=1` writes for some partition.
    pub fn take_prompts(&mut self) -> BTreeSet<BrokerId> {
        std::mem::take(&mut self.to_prompt)
    }
}
