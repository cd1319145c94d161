//! The member state machine for the consumer protocol (KIP-848). The coordinator computes the
//! assignment, and the member reconciles with it through heartbeats. Does no I/O.
//!
//! Invariant: once a partition is assigned, every heartbeat lists it as owned until the application
//! has released it and its offset is committed. The coordinator may reassign any partition that a
//! heartbeat omits.
//!
//! Every heartbeat carries the member's full state. The coordinator then repeats the assignment, so
//! a lost response needs no special handling.

mod requests;
mod responses;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_protocol::{ErrorCode, Monotonic, TopicId};
use kuorum_transport::Backoff;

use super::holdings::Holdings;
use super::membership::{GroupResponse, Membership, Settings, Step, Ticket, TopicNames};
use crate::consumer::TopicPartition;

/// The special member epochs with which a heartbeat joins or leaves the group.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;

/// The session timeout that the member assumes, as a number of heartbeat intervals. The member has
/// to assume a value, because in this protocol the coordinator tells it only the heartbeat
/// interval. Three is the lowest ratio that the brokers' default limits allow: a 45 s session with
/// a 15 s interval.
const BEATS_PER_SESSION: u32 = 3;

/// Lower bound for the assumed session timeout, so that a slow network does not stop consumption.
const SHORTEST_SESSION: Duration = Duration::from_secs(6);

/// Partitions identified by topic id, as in heartbeats.
type ById = BTreeSet<(TopicId, i32)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Not in the group until the application polls.
    Out,
    /// Joining or joined.
    Active,
    /// Sending the final commit, and then the leave heartbeat.
    Leaving {
        until: Monotonic,
    },
    Left,
    Refused(ErrorCode),
}

/// The kind of heartbeat request that is in flight. Only one is sent at a time, so that a heartbeat
/// that leaves the group cannot overtake one that joins it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beat {
    Stay,
    Leave,
    /// The member has lost its partitions since it sent the heartbeat, so the response is ignored.
    Outdated,
}

/// An in-flight request for what is needed to start on newly assigned partitions: their topic
/// names, or their committed offsets.
#[derive(Debug)]
enum Lookup {
    Names,
    Offsets(BTreeMap<TopicPartition, TopicId>),
}

/// The backoff state of one request type.
#[derive(Debug)]
struct Retry {
    at: Monotonic,
    backoff: Backoff,
}

impl Retry {
    fn new(settings: &Settings) -> Self {
        Self {
            at: Monotonic::default(),
            backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
        }
    }

    fn failed(&mut self, now: Monotonic, random: u64) {
        self.at = now + self.backoff.next_wait(random);
    }
}

#[derive(Debug)]
pub(super) struct Incremental {
    settings: Settings,
    /// The value of `group.remote.assignor`, if it is set.
    assignor: Option<String>,
    topics: BTreeSet<String>,
    names: TopicNames,
    member_id: String,
    epoch: i32,
    phase: Phase,
    /// Whether the coordinator may have registered this member, because a heartbeat has been sent
    /// to it, even if no response arrived.
    is_known: bool,
    /// Whether a leave heartbeat must be sent because the application stopped polling.
    must_leave: bool,
    last_poll: Monotonic,
    /// The latest assignment from the coordinator.
    assigned: ById,
    /// The partitions that this member must still report as owned, with their topic ids: those that
    /// the application is about to receive, is consuming, or has released with a commit still
    /// pending.
    taken: BTreeMap<TopicPartition, TopicId>,
    /// The partitions that the last heartbeat reported as owned.
    claimed: ById,
    holdings: Holdings,
    beat: Option<Beat>,
    /// The heartbeat interval set by the coordinator.
    interval: Duration,
    next_beat: Monotonic,
    beat_retry: Retry,
    /// The send time of the last successful heartbeat.
    confirmed_at: Monotonic,
    /// The send time of the last successful heartbeat whose response left this member with no
    /// partitions to revoke. The coordinator removes a member that does not revoke partitions
    /// within the rebalance timeout. That timeout cannot have started before this time, so the
    /// member uses this time to compute the earliest moment at which it could be removed.
    reconciled: Monotonic,
    lookup: Option<Lookup>,
    /// A counter that increases with every request for topic names or committed offsets, so that
    /// the response to an abandoned request can be recognized and ignored.
    turn: u64,
    lookup_retry: Retry,
    commit_retry: Retry,
    /// Before giving up revoked partitions or leaving the group, the member waits for its pending
    /// offset commits, but only until this time.
    commit_until: Monotonic,
    trouble: Option<String>,
}

impl Incremental {
    /// `member_id` must be unique: members choose their own (KIP-1082).
    pub(super) fn new(settings: Settings, assignor: Option<String>, member_id: String) -> Self {
        Self {
            assignor,
            topics: BTreeSet::new(),
            names: TopicNames::new(),
            member_id,
            epoch: JOIN,
            phase: Phase::Out,
            is_known: false,
            must_leave: false,
            last_poll: Monotonic::default(),
            assigned: ById::new(),
            taken: BTreeMap::new(),
            claimed: ById::new(),
            holdings: Holdings::default(),
            beat: None,
            interval: Duration::ZERO,
            next_beat: Monotonic::default(),
            beat_retry: Retry::new(&settings),
            confirmed_at: Monotonic::default(),
            reconciled: Monotonic::default(),
            lookup: None,
            turn: 0,
            lookup_retry: Retry::new(&settings),
            commit_retry: Retry::new(&settings),
            commit_until: Monotonic::default(),
            trouble: None,
            settings,
        }
    }

    /// Returns the assumed session timeout.
    fn session(&self) -> Duration {
        (self.interval * BEATS_PER_SESSION).max(SHORTEST_SESSION)
    }

    fn taken_by_id(&self) -> ById {
        self.taken
            .iter()
            .map(|(at, id)| (*id, at.partition))
            .collect()
    }

    fn lacks_names(&self) -> bool {
        self.assigned
            .iter()
            .any(|(id, _)| !self.names.contains_key(id))
    }

    fn beat_now(&mut self) {
        self.next_beat = Monotonic::default();
    }

    /// Starts revoking the partitions that are no longer assigned or subscribed. Once the
    /// application has released a partition and its offset is committed, stops listing it as owned
    /// in heartbeats.
    fn reconcile(&mut self, now: Monotonic) {
        let stays = |at: &TopicPartition| {
            let is_assigned = |id: &TopicId| self.assigned.contains(&(*id, at.partition));
            self.topics.contains(&*at.topic) && self.taken.get(at).is_some_and(is_assigned)
        };
        let holdings = &mut self.holdings;
        holdings.granted.retain(|at, _| stays(at));
        if !holdings.is_revoking() {
            let revoking = holdings.held.iter().filter(|at| !stays(at));
            holdings.revoke(revoking.cloned().collect());
        }
        let is_late = |at| !holdings.held.contains(at) && holdings.commits.is_pending(at);
        if now >= self.commit_until && self.taken.keys().any(is_late) {
            self.give_up_commits();
        }
        let Holdings {
            held,
            granted,
            commits,
            ..
        } = &self.holdings;
        self.taken.retain(|at, _| {
            held.contains(at) || granted.contains_key(at) || commits.is_pending(at)
        });
    }

    fn give_up_commits(&mut self) {
        let group = &self.settings.group;
        tracing::warn!(group, "offsets could not be committed in time");
        self.holdings.commits.give_up(ErrorCode::RequestTimedOut);
    }

    /// Marks all partitions as lost, fails pending commits with `code`, and resets the member
    /// epoch. An active member then enters the phase `next`. A member in any other phase, such as
    /// one that is leaving, stays in it.
    fn lose(&mut self, code: ErrorCode, next: Phase) {
        self.holdings.lose(code);
        self.assigned.clear();
        self.taken.clear();
        self.epoch = JOIN;
        self.lookup = None;
        self.beat = self.beat.map(|_| Beat::Outdated);
        if self.phase == Phase::Active {
            self.phase = next;
        }
    }
}

impl Membership for Incremental {
    fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    fn holdings_mut(&mut self) -> &mut Holdings {
        &mut self.holdings
    }

    fn step(&mut self, now: Monotonic) -> Step {
        self.send_requests(now)
    }

    fn on_response(
        &mut self,
        now: Monotonic,
        random: u64,
        ticket: Ticket,
        response: GroupResponse,
    ) {
        self.handle_response(now, random, ticket, response);
    }

    fn subscribe(&mut self, topics: BTreeSet<String>) {
        self.topics = topics;
        self.beat_now();
        if matches!(self.phase, Phase::Refused(_)) {
            self.phase = Phase::Out;
        }
    }

    fn polled(&mut self, now: Monotonic) -> bool {
        self.last_poll = now;
        let joins = self.phase == Phase::Out && !self.topics.is_empty();
        if joins {
            self.phase = Phase::Active;
            self.beat_now();
        }
        joins
    }

    fn released(&mut self, now: Monotonic) {
        if self.holdings.release() {
            self.commit_until = now + self.session();
        }
    }

    fn may_read(&self, now: Monotonic) -> bool {
        now < self.confirmed_at + self.session()
            && now < self.reconciled + self.settings.max_poll_interval
            && !self.holdings.has_unreported_loss()
    }

    fn refusal(&self) -> Option<ErrorCode> {
        match self.phase {
            Phase::Refused(code) => Some(code),
            _ => None,
        }
    }

    fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    fn generation(&self) -> Option<i32> {
        (self.epoch > JOIN).then_some(self.epoch)
    }

    fn is_rebalancing(&self) -> bool {
        self.epoch == JOIN || self.taken_by_id() != self.assigned
    }

    fn member_id(&self) -> &str {
        &self.member_id
    }

    fn assigned_topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.taken.get(partition).copied()
    }

    fn leave(&mut self, now: Monotonic, max_wait: Duration) {
        if self.phase != Phase::Left {
            self.commit_until = now + (max_wait - max_wait / 4);
            self.phase = Phase::Leaving {
                until: now + max_wait,
            };
        }
    }
}
