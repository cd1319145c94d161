//! What a member of a group does next, in Kafka's classic protocol.
//! Law: pure; time, chance and answers are handed in.

mod answers;
mod requests;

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
use super::membership::{Answer, Membership, Question, Settings, Step, Ticket, millis};
use super::offset_fetch;
use super::subscription::NO_GENERATION;
use crate::config::AssignmentStrategy;
use crate::consumer::TopicPartition;

/// How often the leader looks for a topic that is subscribed to and not there yet.
const LOOK_FOR_TOPIC: Duration = Duration::from_secs(5);

/// A static member's new id is recorded only with the next assignment. A coordinator that takes
/// over before that knows the old id and fences the new one. So many times in a row the member
/// takes that for the reason, and asks for another id.
const UNRECORDED_IDS: u32 = 3;

impl Settings {
    /// Whether partitions are kept while the group shares them out anew. As in Java, all strategies
    /// must be for it.
    fn is_cooperative(&self) -> bool {
        self.strategies
            .iter()
            .all(|strategy| strategy.is_cooperative())
    }
}

/// Where a member stands.
#[derive(Debug)]
enum Phase {
    /// It takes no part until the application polls.
    Out,
    /// The application has to give `going` back.
    Releasing,
    /// It waits for the others.
    Joining,
    /// As the leader it asks how many partitions there are.
    Counting {
        members: Vec<Member>,
        skip: bool,
    },
    /// It waits for its share.
    Syncing {
        shares: Vec<SyncGroupRequestAssignment>,
    },
    /// It asks how far these were read.
    Locating {
        added: BTreeSet<TopicPartition>,
    },
    Stable,
    /// It says goodbye, and then is done.
    Leaving {
        until: Monotonic,
    },
    Left,
    /// The coordinator will not have it.
    Refused(ErrorCode),
}

#[derive(Debug)]
struct Heartbeat {
    under_way: bool,
    next: Monotonic,
    /// When a question was sent that the coordinator has answered to a member.
    heard: Monotonic,
}

/// What the leader has shared out.
#[derive(Debug)]
struct Watched {
    counts: Counts,
    next_look: Monotonic,
    /// Some partitions wait for a second round. Their old owner begins it, unless that is a static
    /// member and restarts first: then the leader has to.
    is_partial: bool,
    /// A static leader is back without assigning, and has yet to look whether all is assigned.
    is_inherited: bool,
}

#[derive(Debug)]
pub(super) struct Classic {
    settings: Settings,
    topics: BTreeSet<String>,
    /// The topics it joined with.
    joined_with: BTreeSet<String>,
    member_id: String,
    /// How many ids it was given since its last assignment.
    unrecorded_ids: u32,
    generation: i32,
    strategy: AssignmentStrategy,
    phase: Phase,
    turn: u64,
    /// The question of this phase is under way.
    asked: bool,
    retry_at: Monotonic,
    backoff: Backoff,
    /// The group wants to begin anew, or this member wants it to.
    rejoin: bool,
    holdings: Holdings,
    last_poll: Monotonic,
    heartbeat: Heartbeat,
    watched: Option<Watched>,
    retry_commit_at: Monotonic,
    commit_backoff: Backoff,
    /// Until then joining and leaving wait for commits.
    commit_until: Monotonic,
    /// It was closed in a rebalance and takes part until its last commit is done, which may need
    /// the next generation. The deadlines for that commit, and for the goodbye.
    closing: Option<(Monotonic, Monotonic)>,
    /// Said once, without waiting for the answer.
    farewell: Option<LeaveGroupRequest>,
    /// What went wrong last, until something goes right.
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
            asked: false,
            retry_at: Monotonic::default(),
            backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            rejoin: false,
            holdings: Holdings::default(),
            last_poll: Monotonic::default(),
            heartbeat: Heartbeat {
                under_way: false,
                next: Monotonic::default(),
                heard: Monotonic::default(),
            },
            watched: None,
            retry_commit_at: Monotonic::default(),
            commit_backoff: Backoff::new(settings.retry_backoff, settings.retry_backoff_max),
            commit_until: Monotonic::default(),
            closing: None,
            farewell: None,
            trouble: None,
            settings,
        }
    }

    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.turn += 1;
        self.asked = false;
        self.retry_at = Monotonic::default();
    }

    /// Joins, after whatever is to be committed.
    fn join(&mut self, now: Monotonic) {
        // The others may wait no longer than a session for somebody who cannot commit.
        self.commit_until = now + self.settings.session_timeout / 2;
        self.enter(Phase::Joining);
    }

    /// Begins anew with the group. What the next generation may give to others is given back first.
    fn begin_anew(&mut self, now: Monotonic) {
        self.rejoin = false;
        self.holdings.granted.clear();
        let topics = &self.topics;
        let keeps =
            |at: &TopicPartition| self.settings.is_cooperative() && topics.contains(&*at.topic);
        let going = self
            .holdings
            .held
            .iter()
            .filter(|at| !keeps(at))
            .cloned()
            .collect();
        self.release(now, going);
    }

    /// Has these given back, and joins then.
    fn release(&mut self, now: Monotonic, going: BTreeSet<TopicPartition>) {
        if going.is_empty() {
            return self.join(now);
        }
        self.holdings.revoke(going);
        self.enter(Phase::Releasing);
    }

    /// The group goes on without this member, which may have to hear it from others.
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
        self.ask(now)
    }

    fn answered(&mut self, now: Monotonic, random: u64, ticket: Ticket, answer: Answer) {
        self.hear(now, random, ticket, answer);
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
        now < self.heartbeat.heard + self.settings.session_timeout
            && !self.holdings.has_untold_loss()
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

    fn leave(&mut self, now: Monotonic, patience: Duration) {
        if matches!(self.phase, Phase::Left) {
            return;
        }
        let is_known = !self.member_id.is_empty();
        // A static member comes back and finds its partitions, unless its session ends before.
        let says_goodbye = is_known && self.settings.instance.is_none();
        let has_work = self.generation >= 0 && !self.holdings.commits.is_idle();
        let (commit_until, until) = (now + (patience - patience / 4), now + patience);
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
