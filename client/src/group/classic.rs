//! The member state machine for Kafka's classic group protocol.
//!
//! Does no I/O: the caller passes in the time, randomness and responses.

mod requests;
mod responses;

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_protocol::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use kuorum_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use kuorum_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use kuorum_protocol::messages::leave_group::LeaveGroupRequest;
use kuorum_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use kuorum_protocol::messages::offset_fetch::OffsetFetchResponse;
use kuorum_protocol::messages::sync_group::{
    SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use kuorum_protocol::{ErrorCode, Monotonic};
use kuorum_transport::Backoff;

use super::assignor::{Counts, Member};
use super::holdings::Holdings;
use super::membership::{GroupRequest, GroupResponse, Membership, Settings, Step, Ticket, millis};
use super::offset_fetch;
use super::subscription::NO_GENERATION;
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// How often the group leader checks for a subscribed topic that does not exist yet.
const MISSING_TOPIC_INTERVAL: Duration = Duration::from_secs(5);

/// A static member that gets `FENCED_INSTANCE_ID` requests a new member id, up to this many times
/// in a row, before it fails.
///
/// The error can be spurious. The coordinator persists a new member id only with the next
/// assignment, so a coordinator that takes over before then knows only the old id and fences the
/// new one.
const UNRECORDED_IDS: u32 = 3;

impl Settings {
    /// Returns whether partitions are kept during a rebalance. As in Java, all configured
    /// strategies must be cooperative.
    fn is_cooperative(&self) -> bool {
        self.strategies
            .iter()
            .all(|strategy| strategy.is_cooperative())
    }
}

/// The member's state in the classic protocol.
#[derive(Debug)]
enum Phase {
    /// Not in the group until the application polls.
    Out,
    /// Waiting for the application to release the revoked partitions.
    Releasing,
    /// Waiting for the JoinGroup response.
    Joining,
    /// Fetching partition counts, as the group leader.
    Counting {
        members: Vec<Member>,
        skip: bool,
    },
    /// Waiting for the SyncGroup response.
    Syncing {
        shares: Vec<SyncGroupRequestAssignment>,
    },
    /// Fetching the committed offsets of newly assigned partitions.
    FetchingOffsets {
        added: BTreeSet<TopicPartition>,
    },
    Stable,
    /// Sending the final commit and LeaveGroup.
    Leaving {
        until: Monotonic,
    },
    Left,
    /// Rejected by the coordinator with a non-retriable error.
    Refused(ErrorCode),
}

#[derive(Debug)]
struct Heartbeat {
    in_flight: bool,
    next: Monotonic,
    /// The send time of the latest request whose response showed that this member is still in the
    /// group.
    confirmed_at: Monotonic,
}

/// What the group leader keeps checking after an assignment, such as the partition counts of the
/// subscribed topics, to decide when to trigger a rebalance.
#[derive(Debug)]
struct Watched {
    counts: Counts,
    next_check: Monotonic,
    /// Whether the last cooperative assignment withheld partitions, which a second rebalance must
    /// assign. Normally their old owner triggers that rebalance after revoking them. But if the old
    /// owner is a static member and restarts before it has done so, the group leader must trigger
    /// the rebalance instead.
    is_partial: bool,
    /// Whether this member is a static member that rejoined as group leader, and the coordinator
    /// told it not to compute a new assignment. It must then still check that the existing
    /// assignment covers all partitions.
    is_inherited: bool,
}

#[derive(Debug)]
pub(super) struct Classic {
    settings: Settings,
    topics: BTreeSet<String>,
    /// The subscription sent in the last JoinGroup request.
    joined_with: BTreeSet<String>,
    member_id: String,
    /// How many member ids the coordinator has given this member since its last assignment. The
    /// coordinator persists an id only with an assignment.
    unrecorded_ids: u32,
    generation: i32,
    strategy: AssignmentStrategy,
    phase: Phase,
    turn: u64,
    /// Whether the request that belongs to the current `Phase`, such as JoinGroup or SyncGroup, is
    /// in flight.
    requested: bool,
    retry_at: Monotonic,
    backoff: Backoff,
    /// Whether the coordinator or this member wants a rebalance.
    rejoin: bool,
    holdings: Holdings,
    last_poll: Monotonic,
    heartbeat: Heartbeat,
    watched: Option<Watched>,
    retry_commit_at: Monotonic,
    commit_backoff: Backoff,
    /// Before joining or leaving the group, the member waits for its pending offset commits, but
    /// only until this time.
    commit_until: Monotonic,
    /// Set if the consumer was closed during a rebalance. Holds the deadline for the final offset
    /// commit and the deadline for leaving. The member stays in the group meanwhile, because the
    /// coordinator may reject the commit until the rebalance has given the member a new generation.
    closing: Option<(Monotonic, Monotonic)>,
    /// A LeaveGroup request to send once, without waiting for the response.
    pending_leave: Option<LeaveGroupRequest>,
    /// The latest error, cleared on success.
    trouble: Option<String>,
}

impl Classic {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            topics: BTreeSet::new(),
            joined_with: BTreeSet::new(),
            member_id: String::new(),
            unrecorded_ids: 0,
            generation: NO_GENERATION,
            strategy: settings.strategies[0],
            phase: Phase::Out,
            turn: 0,
            requested: false,
            retry_at: Monotonic::default(),
            backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            rejoin: false,
            holdings: Holdings::default(),
            last_poll: Monotonic::default(),
            heartbeat: Heartbeat {
                in_flight: false,
                next: Monotonic::default(),
                confirmed_at: Monotonic::default(),
            },
            watched: None,
            retry_commit_at: Monotonic::default(),
            commit_backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            commit_until: Monotonic::default(),
            closing: None,
            pending_leave: None,
            trouble: None,
            settings,
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.turn += 1;
        self.requested = false;
        self.retry_at = Monotonic::default();
    }

    /// Starts joining the group, after any pending commits.
    fn join(&mut self, now: Monotonic) {
        // This member sends JoinGroup only after its pending offset commits have finished, and the
        // rest of the group has to wait for that JoinGroup. So limit the wait for the commits to
        // half a session timeout, in case one keeps failing.
        self.commit_until = now + self.settings.session_timeout / 2;
        self.enter(Phase::Joining);
    }

    /// Starts a rebalance by revoking the partitions that must be given up before rejoining: all of
    /// them with an eager strategy, and only those of unsubscribed topics with a cooperative one.
    fn start_rebalance(&mut self, now: Monotonic) {
        self.rejoin = false;
        self.holdings.granted.clear();
        let topics = &self.topics;
        let keeps =
            |at: &TopicPartition| self.settings.is_cooperative() && topics.contains(&*at.topic);
        let revoking = self
            .holdings
            .held
            .iter()
            .filter(|at| !keeps(at))
            .cloned()
            .collect();
        self.release(now, revoking);
    }

    /// Revokes `revoking`, and then rejoins.
    fn release(&mut self, now: Monotonic, revoking: BTreeSet<TopicPartition>) {
        if revoking.is_empty() {
            return self.join(now);
        }
        self.holdings.revoke(revoking);
        self.enter(Phase::Releasing);
    }

    /// Drops all partitions and the generation, because the group has continued without this
    /// member.
    fn lose(&mut self, code: ErrorCode) {
        self.holdings.lose(code);
        self.generation = NO_GENERATION;
        self.watched = None;
    }

    fn refuse(&mut self, code: ErrorCode) {
        self.trouble = Some(code.name().to_owned());
        self.lose(code);
        self.enter(Phase::Refused(code));
    }
}

impl Membership for Classic {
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
        if matches!(self.phase, Phase::Refused(_)) {
            self.enter(Phase::Out);
        }
    }

    fn polled(&mut self, now: Monotonic) -> bool {
        self.last_poll = now;
        let joins = matches!(self.phase, Phase::Out) && !self.topics.is_empty();
        if joins {
            self.join(now);
        }
        joins
    }

    fn released(&mut self, now: Monotonic) {
        if matches!(self.phase, Phase::Releasing) && self.holdings.release() {
            self.join(now);
        }
    }

    fn may_read(&self, now: Monotonic) -> bool {
        now < self.heartbeat.confirmed_at + self.settings.session_timeout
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
        (self.generation >= 0).then_some(self.generation)
    }

    fn is_rebalancing(&self) -> bool {
        !matches!(self.phase, Phase::Stable)
    }

    fn member_id(&self) -> &str {
        &self.member_id
    }

    fn leave(&mut self, now: Monotonic, max_wait: Duration) {
        if matches!(self.phase, Phase::Left) {
            return;
        }
        let is_known = !self.member_id.is_empty();
        // A static member sends no LeaveGroup, so that it keeps its partitions if it returns within
        // the session timeout.
        let says_goodbye = is_known && self.settings.instance.is_none();
        let has_work = self.generation >= 0 && !self.holdings.commits.is_idle();
        let (commit_until, until) = (now + (max_wait - max_wait / 4), now + max_wait);
        if has_work && !self.may_commit() {
            self.closing = Some((commit_until, until));
        } else if says_goodbye || has_work {
            self.commit_until = commit_until;
            self.enter(Phase::Leaving { until });
        } else {
            self.enter(Phase::Left);
        }
    }
}

#[cfg(test)]
mod tests;
