//! The interface of a group member's state machine, common to both protocols. Implementations do no
//! I/O: the caller passes in the time, randomness and responses.
//!
//! Invariants:
//!
//! - A partition is released only when the application polls, because until then it may still be
//!   processing that partition's records.
//! - A partition's offset is committed before its next owner can fetch the starting offset.
//! - A member whose session may have expired returns no records, because others may own its
//!   partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use kuorum_protocol::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse};
use kuorum_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use kuorum_protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use kuorum_protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use kuorum_protocol::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchResponse};
use kuorum_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use kuorum_protocol::{ErrorCode, Monotonic, TopicId};

use super::assignor::Counts;
use super::commits::{Number, Positions};
use super::holdings::{AssignmentEvent, Holdings};
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// The consumer settings that the state machines use.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) group: String,
    /// The `group.instance.id` of a static member.
    pub(super) instance: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) heartbeat_interval: Duration,
    pub(super) max_poll_interval: Duration,
    /// The assignment strategies in order of preference. Never empty.
    pub(super) strategies: Vec<AssignmentStrategy>,
    pub(super) metadata_max_age: Duration,
    pub(super) retry_backoff: Duration,
    pub(super) retry_backoff_max: Duration,
}

pub(super) type TopicNames = BTreeMap<TopicId, Arc<str>>;

/// A request to send. All except `Count` and `Names` go to the coordinator.
#[derive(Debug)]
pub(super) enum GroupRequest {
    Join(JoinGroupRequest),
    /// A metadata request for the current partition counts of these topics.
    Count(BTreeSet<String>),
    Sync(SyncGroupRequest),
    Describe(DescribeGroupsRequest),
    OffsetFetch(OffsetFetchRequest),
    Heartbeat(HeartbeatRequest),
    Commit(OffsetCommitRequest),
    /// A LeaveGroup request. Its response is ignored if the member will rejoin at the next poll.
    Leave(LeaveGroupRequest),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    /// A metadata request for the current ids of these topics.
    Names(BTreeSet<String>),
}

/// The response to a `GroupRequest`, or the reason why the request failed.
#[derive(Debug)]
pub(super) enum GroupResponse {
    Join(Result<JoinGroupResponse, String>),
    Count(Result<Counts, String>),
    Sync(Result<SyncGroupResponse, String>),
    Describe(Result<DescribeGroupsResponse, String>),
    OffsetFetch(Result<OffsetFetchResponse, String>),
    Heartbeat(Result<HeartbeatResponse, String>),
    Commit(Result<OffsetCommitResponse, String>),
    Leave(Result<LeaveGroupResponse, String>),
    ConsumerHeartbeat(Result<ConsumerGroupHeartbeatResponse, String>),
    Names(Result<TopicNames, String>),
}

/// Data that is kept with a request and passed back to the state machine with the response, so that
/// it can tell which request was answered and whether the response is stale.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    /// The value, at send time, of a counter that the state machine increases whenever it abandons
    /// its pending requests. A response with an older value is stale.
    pub(super) turn: u64,
    pub(super) sent_at: Monotonic,
    pub(super) commit: Number,
}

/// The result of advancing the membership state machine: the requests to send now, and when to
/// advance it again.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) due_requests: Vec<(Ticket, GroupRequest)>,
    /// When to call `step` again, unless a response or another event comes first.
    pub(super) wake_at: Monotonic,
    /// Whether the member has left for good, so that the task can exit.
    pub(super) is_over: bool,
}

pub(super) trait Membership: Debug + Send {
    fn holdings(&self) -> &Holdings;

    fn holdings_mut(&mut self) -> &mut Holdings;

    /// Advances the state machine and returns the requests that are due.
    fn step(&mut self, now: Monotonic) -> Step;

    /// Handles a response or a request failure. `random` adds jitter to the retry backoff.
    fn on_response(&mut self, now: Monotonic, random: u64, ticket: Ticket, response: GroupResponse);

    /// Replaces the subscription. A member that was rejected tries to join again.
    fn subscribe(&mut self, topics: BTreeSet<String>);

    /// Resets the `max.poll.interval.ms` timer. Returns `true` if the member starts joining.
    fn polled(&mut self, now: Monotonic) -> bool;

    /// Notes that the application has released the revoked partitions.
    fn released(&mut self, now: Monotonic);

    /// Returns whether records may be delivered to the application. They may only while this member
    /// is sure that the coordinator has not given its partitions to other members.
    fn may_read(&self, now: Monotonic) -> bool;

    /// Returns the non-retriable error with which the coordinator rejected this member.
    fn refusal(&self) -> Option<ErrorCode>;

    /// Returns the latest error that keeps the member from joining or reaching the coordinator.
    fn trouble(&self) -> Option<&str>;

    /// Returns the generation or member epoch, or `None` while not a member.
    fn generation(&self) -> Option<i32>;

    /// Returns whether the member is waiting for its assignment, either initially or in a
    /// rebalance.
    fn is_rebalancing(&self) -> bool;

    fn member_id(&self) -> &str;

    /// Finishes pending commits and leaves for good, all within `max_wait`. The last quarter of
    /// that time is reserved for the leave request.
    fn leave(&mut self, now: Monotonic, max_wait: Duration);

    /// Returns the topic id under which a partition was assigned, if the protocol provides one.
    fn assigned_topic_id(&self, _partition: &TopicPartition) -> Option<TopicId> {
        None
    }

    /// Returns the generation to send when committing offsets in a transaction. Returns `None` if
    /// the member has lost its partitions and the application has not been told yet. The member may
    /// already have rejoined and have a new generation. If that generation were sent, the
    /// coordinator would accept the application's offsets for partitions that now belong to other
    /// members.
    fn generation_for_offsets(&self) -> Option<i32> {
        self.generation()
            .filter(|_| !self.holdings().has_unreported_loss())
    }

    /// Takes the next assignment change to report to the application.
    fn news(&mut self) -> Option<AssignmentEvent> {
        self.holdings_mut().news()
    }

    /// Queues a commit of those positions whose partitions the member still holds.
    fn commit_held(&mut self, mut positions: Positions) -> Number {
        positions.retain(|partition, _| self.holdings().held.contains(partition));
        self.holdings_mut().commits.want(positions)
    }

    /// Queues a commit and returns the number to pass to [`outcome`](Self::outcome).
    fn commit(&mut self, positions: Positions) -> Result<Number, ErrorCode> {
        match positions
            .keys()
            .all(|partition| self.holdings().held.contains(partition))
        {
            true => Ok(self.holdings_mut().commits.want(positions)),
            // Refuse to commit partitions that this member no longer holds, because another member
            // may already have consumed further.
            false => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Returns the result of a commit, or `None` while it is pending.
    fn outcome(&self, number: Number) -> Option<Result<(), ErrorCode>> {
        self.holdings().commits.outcome(number)
    }
}

pub(super) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
