//! A member in the consumer protocol (KIP-848): the coordinator assigns, and the member reconciles
//! what it holds with that, one heartbeat at a time.
//! Law: pure. The coordinator may give away any partition that a heartbeat leaves out. So one is
//! claimed from the answer that assigns it until it is given back and its offset is committed.
//!
//! Every heartbeat says everything. The coordinator then repeats the assignment, and a lost answer
//! needs no handling of its own.

mod answers;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_protocol::{ErrorCode, Monotonic, TopicId};
use kuorum_transport::Backoff;

use super::holdings::Holdings;
use super::membership::{Answer, Membership, Settings, Step, Ticket, TopicNames};
use crate::consumer::TopicPartition;

/// Member epochs with a meaning of their own.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;

/// Members are not told their session timeout. Within the brokers' default limits it is at least
/// three heartbeat intervals (45 s against 15 s).
const BEATS_PER_SESSION: u32 = 3;

/// No shorter session is assumed, or a slow network would stop all reading.
const SHORTEST_SESSION: Duration = Duration::from_secs(6);

/// Partitions as heartbeats name them.
type ById = BTreeSet<(TopicId, i32)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// It takes no part until the application polls.
    Out,
    /// It joins, or has joined.
    Active,
    /// It commits, and then says goodbye.
    Leaving {
        until: Monotonic,
    },
    Left,
    Refused(ErrorCode),
}

/// The heartbeat under way. There is only one, so that a goodbye cannot overtake a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beat {
    Stay,
    Leave,
    /// The member has lost its partitions since: the answer means nothing.
    Outdated,
}

/// What is being asked about newly assigned partitions.
#[derive(Debug)]
enum Lookup {
    Names,
    Offsets(BTreeMap<TopicPartition, TopicId>),
}

/// When a request that failed may be sent again.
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
    /// `group.remote.assignor`
    assignor: Option<String>,
    topics: BTreeSet<String>,
    names: TopicNames,
    member_id: String,
    epoch: i32,
    phase: Phase,
    /// The coordinator may count this member.
    is_known: bool,
    /// The application stopped polling, and the coordinator is yet to be told.
    owes_goodbye: bool,
    last_poll: Monotonic,
    /// What the coordinator said last.
    assigned: ById,
    /// What is granted, held, or given back with a commit pending.
    taken: BTreeMap<TopicPartition, TopicId>,
    /// What the last heartbeat claimed.
    claimed: ById,
    holdings: Holdings,
    beat: Option<Beat>,
    /// The heartbeat interval, as the coordinator gave it.
    interval: Duration,
    next_beat: Monotonic,
    beat_retry: Retry,
    /// When the last heartbeat was sent that succeeded.
    heard: Monotonic,
    /// The same of those that left nothing to revoke. The rebalance timeout starts no earlier.
    reconciled: Monotonic,
    lookup: Option<Lookup>,
    /// Rises with every lookup, so that the answer to an abandoned one is ignored.
    turn: u64,
    lookup_retry: Retry,
    commit_retry: Retry,
    /// Until then a revocation or a goodbye waits for commits.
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
            owes_goodbye: false,
            last_poll: Monotonic::default(),
            assigned: ById::new(),
            taken: BTreeMap::new(),
            claimed: ById::new(),
            holdings: Holdings::default(),
            beat: None,
            interval: Duration::ZERO,
            next_beat: Monotonic::default(),
            beat_retry: Retry::new(&settings),
            heard: Monotonic::default(),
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

    /// How long the session is taken to last after a heartbeat.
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

    /// Revokes what is no longer assigned or subscribed to, and drops the claim to what is given
    /// back and committed.
    fn reconcile(&mut self, now: Monotonic) {
        let stays = |at: &TopicPartition| {
            let is_assigned = |id: &TopicId| self.assigned.contains(&(*id, at.partition));
            self.topics.contains(&*at.topic) && self.taken.get(at).is_some_and(is_assigned)
        };
        let holdings = &mut self.holdings;
        holdings.granted.retain(|at, _| stays(at));
        if !holdings.is_revoking() {
            let going = holdings.held.iter().filter(|at| !stays(at));
            holdings.revoke(going.cloned().collect());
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

    /// Drops all partitions and goes on in `next`, unless the member is leaving anyway.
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
        self.ask(now)
    }

    fn answered(&mut self, now: Monotonic, random: u64, ticket: Ticket, answer: Answer) {
        self.hear(now, random, ticket, answer);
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
        now < self.heard + self.session()
            && now < self.reconciled + self.settings.max_poll_interval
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

    fn leave(&mut self, now: Monotonic, patience: Duration) {
        if self.phase != Phase::Left {
            self.commit_until = now + (patience - patience / 4);
            self.phase = Phase::Leaving {
                until: now + patience,
            };
        }
    }
}
