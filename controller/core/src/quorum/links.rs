//! Which voters this member can reach, and which ones they can reach. Free of I/O.
//!
//! Raft needs connections only from the leader. A leader that accepts none would stay, although no
//! broker can reach it. Members therefore ignore a voter that a majority cannot reach.
//!
//! Invariant: that majority consists of this member and voters that answer it, so it can elect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kuorum_metadata::rpc::presence::NodeReport;
use kuorum_protocol::Monotonic;

use super::pre_vote::is_majority;
use super::types::ControllerId;

/// How often each member checks its link to every other voter.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A voter's report counts until it has left more checks than this unanswered.
const REPORT_CHECKS: u32 = 2;
/// After a voter comes back, it still counts as recently down for this many rounds of link checks.
/// During those rounds, other nodes may still report the voter as unreachable.
const RETURN_CHECKS: u32 = 10;
/// A member that gets no check for this long suspects its own listener. No broker's session
/// expires that soon.
const UNCHECKED: Duration = Duration::from_millis(1250);

#[derive(Debug, Default)]
pub(super) struct Links {
    /// How long a voter may leave checks unanswered before it is unreachable.
    timeout: Duration,
    voters: Vec<Vec<ControllerId>>,
    links: BTreeMap<ControllerId, Link>,
    /// The number of rounds of link checks since this controller started.
    rounds: u32,
    /// When another member last checked its link to this one.
    pub checked_at: Option<Monotonic>,
}

#[derive(Debug, Default)]
struct Link {
    /// Checks are counted instead of time, so that a pause of this process blames nobody.
    unanswered: u32,
    /// The last round of link checks in which the voter counted as down.
    down_in: u32,
    report: Option<NodeReport>,
}

impl Links {
    pub fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            ..Self::default()
        }
    }

    /// Notes that member `me` sends a check to every other voter.
    pub fn start_round(&mut self, me: ControllerId, voters: &[Vec<ControllerId>]) {
        let others: BTreeSet<_> = voters.iter().flatten().filter(|id| **id != me).collect();
        self.links.retain(|id, _| others.contains(id));
        self.rounds += 1;
        for id in others {
            // Treat a new voter as recently down. It may be replacing an old voter with the same
            // id, and other nodes may still report that id as unreachable.
            let link = self.links.entry(*id).or_insert(Link {
                down_in: self.rounds - 1,
                ..Link::default()
            });
            link.unanswered += 1;
            if link.unanswered > REPORT_CHECKS {
                link.down_in = self.rounds;
            }
        }
        self.voters = voters.to_vec();
    }

    /// Notes a voter's answer. Older releases answer without a report.
    pub fn answered(&mut self, id: ControllerId, report: Option<NodeReport>) {
        if let Some(link) = self.links.get_mut(&id) {
            (link.unanswered, link.report) = (0, report);
        }
    }

    pub fn unreachable(&self) -> Vec<ControllerId> {
        let timeout = self.timeout.max(CHECK_INTERVAL * REPORT_CHECKS);
        let links = self.links.iter();
        let down = links.filter(|(_, link)| CHECK_INTERVAL * link.unanswered > timeout);
        down.map(|(id, _)| *id).collect()
    }

    pub fn reports(&self) -> impl Iterator<Item = (ControllerId, &NodeReport)> {
        let current = self
            .links
            .iter()
            .filter(|(_, link)| link.unanswered <= REPORT_CHECKS);
        current.filter_map(|(id, link)| Some((*id, link.report.as_ref()?)))
    }

    /// Whether a voter, or this member itself, was down so recently that other nodes may still
    /// report it as unreachable.
    pub fn was_just_down(&self, id: ControllerId) -> bool {
        let down_in = self.links.get(&id).map_or(0, |link| link.down_in);
        self.rounds - down_in < RETURN_CHECKS
    }

    /// Whether a majority that includes `me` cannot reach `voter`.
    pub fn is_cut_off(&self, me: ControllerId, voter: ControllerId) -> bool {
        let others = self
            .reports()
            .filter(|(_, it)| it.unreachable.contains(&voter));
        self.unreachable().contains(&voter)
            && is_majority(
                &self.voters,
                &others.map(|(id, _)| id).chain([me]).collect(),
            )
    }

    /// Whether the others answer this member's checks but their own have stopped arriving. That is
    /// reported only for as long as they need to elect another leader, since they may be too few.
    pub fn is_listener_blocked(&self, now: Monotonic) -> bool {
        let suspicious = UNCHECKED..UNCHECKED + 3 * self.timeout;
        self.reports().next().is_some()
            && self
                .checked_at
                .is_some_and(|at| suspicious.contains(&now.since(at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_was_just_down_for_a_few_checks_after_a_start_or_a_silence() {
        let mut links = Links::default();
        for (rounds, answers, expected) in [
            (RETURN_CHECKS - 1, true, [true, true]),
            (1, true, [false, false]),
            (REPORT_CHECKS + 1, false, [false, true]),
            (RETURN_CHECKS, true, [false, true]),
            (1, true, [false, false]),
        ] {
            for _ in 0..rounds {
                links.start_round(1, &[vec![1, 2]]);
                if answers {
                    links.answered(2, None);
                }
            }
            let found = [1, 2].map(|id| links.was_just_down(id));
            assert_eq!(found, expected, "round {}", links.rounds);
        }
    }

    #[test]
    fn a_voter_that_is_added_again_was_just_down() {
        let mut links = Links::default();
        for _ in 0..RETURN_CHECKS {
            links.start_round(1, &[vec![1, 2]]);
        }
        links.start_round(1, &[vec![1]]);
        links.start_round(1, &[vec![1, 2]]);
        links.answered(2, None);
        assert!(links.was_just_down(2));
    }

    #[test]
    fn a_voter_is_cut_off_only_if_the_rest_can_do_without_it() {
        let misses = |unreachable| {
            Some(NodeReport {
                unreachable,
                ..NodeReport::default()
            })
        };
        // Member 1 sends five checks. Each row has the last ones that voters 2 and 3 answer, and
        // the report of voter 2.
        for (two, three, report, is_cut_off) in [
            (5, 0, misses(vec![3]), true),
            (5, 1, misses(vec![3]), false),
            (5, 0, misses(vec![]), false),
            (5, 0, None, false),
            (2, 0, misses(vec![3]), false),
        ] {
            let mut links = Links::new(Duration::from_secs(2));
            for round in 1..=5 {
                links.start_round(1, &[vec![1, 2, 3]]);
                if round <= two {
                    links.answered(2, report.clone());
                }
                if round <= three {
                    links.answered(3, None);
                }
            }
            assert_eq!(links.is_cut_off(1, 3), is_cut_off, "{links:?}");
        }
    }
}
