//! Keeps a restarted controller from electing a leader that lacks committed entries.
//!
//! Raft assumes that a member keeps what it has acknowledged. A directory that was restored from an
//! older copy breaks that assumption, and nothing in it shows this. So until a restarted member has
//! caught up, it judges candidates by the logs of the other voters as well as by its own.

use std::time::Duration;

use futures_util::future::join_all;

use super::types::{ControllerId, LogId, Vote};
use super::{ControllerInfo, Quorum};

/// For how many election timeouts a restarted member waits for voters that do not answer.
const ABSENCE_TIMEOUTS: u32 = 4;
/// How long a member holds out for a longer log, whose owner may be unable to win an election.
const LONGER_LOG_TIMEOUT: Duration = Duration::from_secs(30);

/// What a restarted member requires of a candidate, itself included. The default requires nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Requirement {
    /// The last entry of the longest log among the voters that answer.
    longest: Option<LogId>,
    awaits_voters: bool,
}

impl Requirement {
    pub const AT_START: Self = Self {
        longest: None,
        awaits_voters: true,
    };

    /// Whether a candidate whose log ends at `last` may be supported.
    pub fn admits(self, last: Option<LogId>) -> bool {
        // A founder's log holds only the first membership, and it has just reached every voter.
        let is_founder = last.is_some_and(|id| id.index == 0);
        last >= self.longest && (!self.awaits_voters || is_founder)
    }
}

/// Returns the vote with which member `me` resumes, given its stored vote and its last entry.
///
/// A leader must not resume its term. With an older copy of its log, it would write new entries
/// under the ids of those it lost, and followers would not notice the difference.
pub(super) fn vote_to_resume(me: ControllerId, stored: Vote, last: Option<LogId>) -> Vote {
    // An entry of a later leader shows that the vote file is an older copy.
    let leader = last.map_or(stored.leader_id, |id| id.leader_id.max(stored.leader_id));
    match leader == stored.leader_id && leader.node_id != me {
        true => stored,
        false => Vote::new(leader.term, leader.node_id),
    }
}

impl Quorum {
    /// Keeps the [`Requirement`] current until this member has caught up, and then lifts it.
    pub(super) async fn compare_logs(self) {
        let (clock, config) = (&self.inner.clock, &self.inner.config);
        let requirement = &self.inner.campaign.requirement;
        let started = clock.now().monotonic;
        let mut behind_since = None;
        while self.leading().is_none() {
            let Some(answers) = self.ask_voters().await else {
                return;
            };
            let now = clock.now().monotonic;
            let all_answered = answers.iter().all(Option::is_some);
            let peers = answers.iter().flatten().filter(|peer| {
                let both = [peer.directory_id, self.identity().directory_id];
                both.iter().all(|id| peer.members.contains(id))
            });
            let comparisons = peers.clone().map(|it| self.compare_with(it.controller_id));
            join_all(comparisons).await;
            let peers = peers.filter(|peer| !self.differs_from(peer.controller_id));
            let longest = peers.clone().filter_map(|peer| peer.last_log_id).max();
            let mut ids = peers.map(|peer| Some(peer.controller_id));
            let is_conclusive = all_answered || ids.any(|id| id == self.leader());
            *requirement.lock() = Requirement {
                longest,
                awaits_voters: !is_conclusive
                    && now.since(started) < config.election_timeout_max * ABSENCE_TIMEOUTS,
            };
            clock.sleep(config.heartbeat_interval).await;
            let is_behind = self.inner.log.last_log_id() < longest;
            behind_since = is_behind.then(|| behind_since.unwrap_or(now));
            if behind_since.map_or(is_conclusive, |since| {
                now.since(since) >= LONGER_LOG_TIMEOUT
            }) {
                break;
            }
        }
        *requirement.lock() = Requirement::default();
    }

    /// Asks the other voters about themselves or, if the log is empty, the configured controllers.
    /// Returns `None` if Raft has stopped.
    async fn ask_voters(&self) -> Option<Vec<Option<ControllerInfo>>> {
        let (members, config) = (self.members().await?, &self.inner.config);
        let mut addresses = Vec::new();
        for (id, node) in &members.nodes {
            if *id != self.identity().controller_id && members.is_voter(*id) {
                addresses.push(node.address.clone());
            }
        }
        if members.nodes.is_empty() {
            addresses.extend(config.addresses.iter().map(|(_, address)| address.clone()));
        }
        let requests = addresses.into_iter().map(|address| async move {
            let request = self.inner.network.fetch_info(&address);
            let answer = tokio::time::timeout(config.election_timeout_max, request);
            answer.await.ok()?.ok()
        });
        Some(join_all(requests).await)
    }
}
