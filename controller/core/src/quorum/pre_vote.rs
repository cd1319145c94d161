//! Pre-vote rules, free of I/O: when to start an election and when to grant a pre-vote.
//!
//! Invariant: a member starts an election, which raises the term, only after a majority has granted
//! its pre-vote. Otherwise the higher term could force a healthy leader to step down.

use std::collections::BTreeSet;
use std::time::Duration;

use super::QuorumConfig;
use super::types::{ControllerId, LogId};

/// The state from which a quorum member decides when to start a pre-vote and whether to grant one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// Time since this member last heard from its leader, or voted for a candidate.
    pub silent: Duration,
    /// Whether this member currently follows an elected leader, as opposed to having voted for a
    /// candidate that has not won yet.
    pub elected: bool,
    /// The id of the last entry in this member's log.
    pub last_log_id: Option<LogId>,
    /// How long this member's latest write to its disk took.
    pub write_time: Duration,
}

impl View {
    /// Whether to grant a pre-vote to a member whose log ends at `last_log_id`. The conditions are
    /// those of openraft's real vote: the candidate's log must be at least as up to date as this
    /// member's, and this member must not have heard from a leader recently. In addition, this
    /// member refuses pre-votes for a while after it has voted for a candidate. Without that rule,
    /// two members that time out together would depose each other.
    pub(super) fn would_vote(&self, last_log_id: Option<LogId>, config: &QuorumConfig) -> bool {
        let trusted = if self.elected {
            config.election_timeout_max
        } else {
            config.election_timeout_min + self.election_writes(config)
        };
        self.silent > trusted && last_log_id >= self.last_log_id
    }

    /// Returns the time left until this member starts a pre-vote. `timeout` is its randomized
    /// election timeout.
    ///
    /// Members refuse pre-votes for `election_timeout_max` after hearing from a leader. An earlier
    /// pre-vote would therefore fail, so a member that was following a leader waits that long, plus
    /// the random part of `timeout`.
    pub(super) fn time_until_pre_vote(&self, timeout: Duration, config: &QuorumConfig) -> Duration {
        let wait = if self.elected {
            config.election_timeout_max + timeout.saturating_sub(config.election_timeout_min)
        } else {
            timeout + self.election_writes(config)
        };
        wait.saturating_sub(self.silent)
    }

    /// How long a running election may spend on writes, if all disks are like this one. Before the
    /// winner's first heartbeat, it and a voter write their votes, and it writes its victory and an
    /// entry.
    fn election_writes(&self, config: &QuorumConfig) -> Duration {
        4 * self.write_time.min(config.request_timeout())
    }
}

/// Whether `yes` is a majority. During a membership change, it must be a majority of both the old
/// and the new voters.
pub(super) fn is_majority(voters: &[Vec<ControllerId>], yes: &BTreeSet<ControllerId>) -> bool {
    let agrees = |set: &Vec<ControllerId>| {
        let granted = set.iter().filter(|voter| yes.contains(voter));
        2 * granted.count() > set.len()
    };
    voters.iter().all(agrees)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(crate::quorum::tests::id(term, index))
    }

    #[test]
    fn a_member_votes_for_nobody_while_it_trusts_another_or_knows_more() {
        // With the default config, a member refuses pre-votes for 500 ms after hearing from a
        // leader, and for 250 ms after voting for a candidate.
        let config = QuorumConfig::default();
        let mine = id(2, 7);
        for (silent, elected, candidate, granted) in [
            (ms(500), true, mine, false),
            (ms(501), true, mine, true),
            (ms(250), false, mine, false),
            (ms(251), false, mine, true),
            (ms(5_000), true, id(2, 6), false),
            (ms(5_000), true, id(1, 90), false),
            (ms(5_000), true, None, false),
            (ms(5_000), true, id(2, 8), true),
            (ms(5_000), true, id(3, 1), true),
        ] {
            let view = View {
                silent,
                elected,
                last_log_id: mine,
                write_time: ms(0),
            };
            let what = format!("{view:?}, asked by one with {candidate:?}");
            assert_eq!(view.would_vote(candidate, &config), granted, "{what}");
        }
    }

    #[test]
    fn pre_vote_starts_once_the_leader_lease_has_expired() {
        let config = QuorumConfig::default();
        for (silent, elected, left) in [
            (ms(0), true, ms(550)),
            (ms(500), true, ms(50)),
            (ms(550), true, ms(0)),
            (ms(9_000), true, ms(0)),
            (ms(0), false, ms(300)),
            (ms(300), false, ms(0)),
        ] {
            let view = View {
                silent,
                elected,
                last_log_id: None,
                write_time: ms(0),
            };
            assert_eq!(view.time_until_pre_vote(ms(300), &config), left, "{view:?}");
        }
    }

    #[test]
    fn slow_writes_prolong_an_election_but_not_the_wait_for_a_lost_leader() {
        let config = QuorumConfig::default();
        for (elected, write_time, left, granted) in [
            (true, ms(300), ms(0), true),
            (false, ms(1), ms(0), true),
            (false, ms(300), ms(500), false),
            (false, ms(60_000), ms(7_300), false),
        ] {
            let view = View {
                silent: ms(1_000),
                elected,
                last_log_id: None,
                write_time,
            };
            assert_eq!(view.time_until_pre_vote(ms(300), &config), left, "{view:?}");
            assert_eq!(view.would_vote(None, &config), granted, "{view:?}");
        }
    }

    #[test]
    fn it_takes_a_majority_of_every_set_of_voters() {
        let (old, new) = (vec![1, 2, 3], vec![3, 4, 5]);
        for (voters, yes, elects) in [
            (vec![vec![1]], vec![1], true),
            (vec![vec![1, 2]], vec![1], false),
            (vec![old.clone()], vec![1], false),
            (vec![old.clone()], vec![1, 3], true),
            (vec![old.clone()], vec![1, 4, 5], false),
            (vec![old.clone(), new.clone()], vec![1, 2, 3], false),
            (vec![old, new], vec![1, 3, 4], true),
        ] {
            let yes = yes.into_iter().collect();
            assert_eq!(is_majority(&voters, &yes), elects, "{yes:?} of {voters:?}");
        }
    }
}
