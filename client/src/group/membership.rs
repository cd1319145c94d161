//! A member of a group as a state machine, whichever protocol it speaks.
//! Law: pure; time, chance and answers are handed in.
//!
//! - A partition is given back only when the application polls: until then it may still work on
//!   records of it.
//! - What is read of a partition is committed before its next owner can learn where to begin.
//! - A member whose session may have ended hands out nothing: others may have its partitions.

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
use super::holdings::{Holdings, News};
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// What a member needs of the consumer's configuration.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) group: String,
    /// The name of a static member.
    pub(super) instance: Option<String>,
    pub(super) session_timeout: Duration,
    pub(super) heartbeat_interval: Duration,
    pub(super) max_poll_interval: Duration,
    /// Best first, and at least one.
    pub(super) strategies: Vec<AssignmentStrategy>,
    pub(super) metadata_max_age: Duration,
    pub(super) retry_backoff: Duration,
    pub(super) retry_backoff_max: Duration,
}

pub(super) type TopicNames = BTreeMap<TopicId, Arc<str>>;

/// Something to ask, of the coordinator except for `Count` and `Names`.
#[derive(Debug)]
pub(super) enum Question {
    Join(JoinGroupRequest),
    /// Of anybody: how many partitions these topics have now.
    Count(BTreeSet<String>),
    Sync(SyncGroupRequest),
    Describe(DescribeGroupsRequest),
    Locate(OffsetFetchRequest),
    Heartbeat(HeartbeatRequest),
    Commit(OffsetCommitRequest),
    /// Nobody waits for the answer if the member only goes for a while.
    Leave(LeaveGroupRequest),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    /// Of anybody: which ids these topics have now.
    Names(BTreeSet<String>),
}

/// What came of a question. One that nobody answered says why.
#[derive(Debug)]
pub(super) enum Answer {
    Join(Result<JoinGroupResponse, String>),
    Count(Result<Counts, String>),
    Sync(Result<SyncGroupResponse, String>),
    Describe(Result<DescribeGroupsResponse, String>),
    Locate(Result<OffsetFetchResponse, String>),
    Heartbeat(Result<HeartbeatResponse, String>),
    Commit(Result<OffsetCommitResponse, String>),
    Leave(Result<LeaveGroupResponse, String>),
    ConsumerHeartbeat(Result<ConsumerGroupHeartbeatResponse, String>),
    Names(Result<TopicNames, String>),
}

/// Belongs to a question and comes back with its answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    /// The answer counts only as long as the member stands where it stood.
    pub(super) turn: u64,
    pub(super) asked_at: Monotonic,
    pub(super) commit: Number,
}

/// What is to be done now.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) questions: Vec<(Ticket, Question)>,
    /// When to look again, if nothing happens before.
    pub(super) wake_at: Monotonic,
    /// Nothing will ever be to do again.
    pub(super) is_over: bool,
}

pub(super) trait Membership: Debug + Send {
    fn holdings(&self) -> &Holdings;

    fn holdings_mut(&mut self) -> &mut Holdings;

    /// What is to be done now.
    fn step(&mut self, now: Monotonic) -> Step;

    /// Takes an answer, or the reason why there is none. `random` spreads retries.
    fn answered(&mut self, now: Monotonic, random: u64, ticket: Ticket, answer: Answer);

    /// What the application wants to read from now on. A member that was refused tries again.
    fn subscribe(&mut self, topics: BTreeSet<String>);

    /// The application is there and waits for records. `true` if that gives something to do.
    fn polled(&mut self, now: Monotonic) -> bool;

    /// The application has given back what it was told to.
    fn released(&mut self, now: Monotonic);

    /// Whether records may be handed out: nobody else can have the partitions yet.
    fn may_read(&self, now: Monotonic) -> bool;

    /// Why the coordinator will not have this member.
    fn refusal(&self) -> Option<ErrorCode>;

    /// What keeps it from being a member, or from being heard.
    fn trouble(&self) -> Option<&str>;

    /// The generation or member epoch, while it is a member.
    fn generation(&self) -> Option<i32>;

    /// Whether it has yet to hear which partitions are its own, for the first time or anew.
    fn is_rebalancing(&self) -> bool;

    fn member_id(&self) -> &str;

    /// Commits what is pending and leaves for good, all within `patience`. The last quarter of it
    /// is kept for the goodbye.
    fn leave(&mut self, now: Monotonic, patience: Duration);

    /// The topic that a partition was assigned of, where the protocol says so.
    fn assigned_topic_id(&self, _partition: &TopicPartition) -> Option<TopicId> {
        None
    }

    /// The generation for a transaction's offsets. A member may have joined again since the last
    /// poll; the new generation must not vouch for what was read from partitions lost meanwhile.
    fn generation_for_offsets(&self) -> Option<i32> {
        self.generation()
            .filter(|_| !self.holdings().has_untold_loss())
    }

    /// What the application does not know yet.
    fn news(&mut self) -> Option<News> {
        self.holdings_mut().news()
    }

    /// Commits of these what the member still holds.
    fn commit_held(&mut self, mut positions: Positions) -> Number {
        positions.retain(|partition, _| self.holdings().held.contains(partition));
        self.holdings_mut().commits.want(positions)
    }

    /// Commits these. The number is for [`outcome`](Self::outcome).
    fn commit(&mut self, positions: Positions) -> Result<Number, ErrorCode> {
        match positions
            .keys()
            .all(|partition| self.holdings().held.contains(partition))
        {
            true => Ok(self.holdings_mut().commits.want(positions)),
            // Somebody else may have read on.
            false => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// What became of a commit; `None` as long as nobody knows.
    fn outcome(&self, number: Number) -> Option<Result<(), ErrorCode>> {
        self.holdings().commits.outcome(number)
    }
}

pub(super) fn millis(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
