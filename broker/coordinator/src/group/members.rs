//! The members of a group, in one of the two protocols.
//! Law: a group is of one protocol at a time. A KIP-848 group may have classic members.

use std::collections::BTreeSet;

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{Monotonic, Now, Timestamp};

use super::Committer;
use super::classic::{Classic, State};
use super::consumer::Consumer;
use super::consumer::topics::Topics;
use super::offsets::Commit;
use super::rebalance_history::Rebalances;
use crate::records::Entry;
use crate::settings::Settings;
use crate::subscription::CONSUMER;

/// The protocol that a group speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One of the members shares the partitions out.
    Classic,
    /// The coordinator does (KIP-848).
    Consumer,
}

impl Kind {
    /// Kafka's name of it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
        }
    }
}

/// Who is in a group.
#[derive(Clone, Debug)]
pub enum Members<T> {
    Classic(Classic<T>),
    Consumer(Consumer),
}

impl<T> Members<T> {
    /// Nobody. Until somebody joins, the group is of neither protocol; it is kept as one of the
    /// classic.
    pub(crate) fn new(group: &str, now: Now) -> Self {
        Self::Classic(Classic::new(group, now))
    }

    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Classic(_) => Kind::Classic,
            Self::Consumer(_) => Kind::Consumer,
        }
    }

    #[must_use]
    pub fn state(&self) -> State {
        match self {
            Self::Classic(members) => members.state(),
            Self::Consumer(members) => members.state(),
        }
    }

    /// Since when it has been in its state. If the coordinator assigns the partitions, it is when
    /// it last did.
    #[must_use]
    pub fn since(&self) -> Timestamp {
        match self {
            Self::Classic(members) => members.since(),
            Self::Consumer(members) => members.since(),
        }
    }

    /// The generation, or the group's epoch.
    #[must_use]
    pub fn generation(&self) -> i32 {
        match self {
            Self::Classic(members) => members.generation(),
            Self::Consumer(members) => members.epoch(),
        }
    }

    /// What its members speak among themselves; `None` if it never had any.
    #[must_use]
    pub fn protocol_type(&self) -> Option<&str> {
        match self {
            Self::Classic(members) => members.protocol_type(),
            Self::Consumer(members) => members.is_known().then_some(CONSUMER),
        }
    }

    /// Its rebalances since this coordinator has it.
    #[must_use]
    pub fn rebalances(&self) -> &Rebalances {
        match self {
            Self::Classic(members) => members.rebalances(),
            Self::Consumer(members) => members.rebalances(),
        }
    }

    /// Whether it has no members and none to come.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        match self {
            Self::Classic(members) => members.is_idle(),
            Self::Consumer(members) => members.is_empty(),
        }
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Classic(members) => members.len(),
            Self::Consumer(members) => members.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The topics that its consumers subscribe to; `None` if that cannot be known.
    pub(crate) fn subscriptions(&self) -> Option<BTreeSet<String>> {
        match self {
            Self::Classic(members) => members.subscriptions(),
            Self::Consumer(members) => Some(members.subscriptions()),
        }
    }

    /// Nobody could be heard of before.
    pub(crate) fn begin_sessions(&mut self, now: Now) {
        match self {
            Self::Classic(members) => members.begin_sessions(now),
            Self::Consumer(members) => members.begin_sessions(now.monotonic),
        }
    }

    /// The latest connection over which a member has committed.
    pub(crate) fn commits_over(&mut self, member_id: &str) -> Option<&mut u64> {
        match self {
            Self::Classic(members) => members.commits_over(member_id),
            Self::Consumer(members) => members.commits_over(member_id),
        }
    }

    pub(crate) fn may_commit(
        &mut self,
        who: &Committer,
        commits: &[Commit],
        topics: &dyn Topics,
        now: Now,
    ) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(members) => members.may_commit(who, now),
            Self::Consumer(members) => members.may_commit(who, commits, topics),
        }
    }

    /// The same in a transaction. Older producers do not say for whom they commit: their own epoch
    /// is what fences them.
    #[cfg_attr(feature = "mutations", without(OldGenerationsCommit => Ok(())))]
    pub(crate) fn may_commit_in_transaction(
        &self,
        who: &Committer,
        commits: &[Commit],
        topics: &dyn Topics,
    ) -> Result<(), ErrorCode> {
        match self {
            Self::Classic(members) => members.may_commit_in_transaction(who),
            Self::Consumer(_) if who.generation == -1 && who.is_anonymous() => Ok(()),
            Self::Consumer(members) => match members.may_commit(who, commits, topics) {
                // The request knows generations only.
                Err(ErrorCode::StaleMemberEpoch) => Err(ErrorCode::IllegalGeneration),
                other => other,
            },
        }
    }

    /// When timers are to be looked at next.
    pub(crate) fn due(&self, settings: &Settings) -> Option<Monotonic> {
        match self {
            Self::Classic(members) => members.due(),
            Self::Consumer(members) => members.due(&settings.consumer),
        }
    }

    /// Takes a classic group back. The records of the other kind have tombstones of their own.
    pub(crate) fn tombstone(&self, group: &str) -> Option<Entry> {
        let is_classic = matches!(self, Self::Classic(_));
        is_classic.then(|| Entry::Group {
            group: group.to_owned(),
            value: None,
        })
    }

    /// Those of the classic protocol, if they speak it.
    pub(crate) fn classic(&mut self) -> Option<&mut Classic<T>> {
        match self {
            Self::Classic(members) => Some(members),
            Self::Consumer(_) => None,
        }
    }

    /// The others, if they are.
    pub(crate) fn consumer(&mut self) -> Option<&mut Consumer> {
        match self {
            Self::Consumer(members) => Some(members),
            Self::Classic(_) => None,
        }
    }
}
