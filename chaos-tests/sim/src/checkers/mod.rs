//! Properties of the replication world, during faults and after healing, one per file. A checker
//! sees events and snapshots, and never changes the cluster.
//!
//! An unclean election may lose only the records that the new leader lacked. Those records are
//! *abandoned*: events about them reach only the checkers that ask for such events. All rules still
//! apply to the records before them.

use std::collections::BTreeMap;
use std::fmt;

mod acked_is_durable;
mod balancer_keeps_its_rules;
mod consistent_read;
mod convergence;
mod deposed_leaders_hold;
mod empty_logs_lead_last;
mod epoch_table;
mod event;
mod failover_after_both_died;
mod given_up_is_salvaged;
mod handovers_lose_nothing;
mod high_watermark_after_shrink;
mod high_watermark_monotone;
mod idle_no_flap;
mod isr_join;
mod ledger;
mod log_matching;
mod min_isr_visibility;
mod moves_give_nothing_up;
mod no_leaving_member;
mod no_stale_epoch_ack;
mod no_wedge;
mod no_zombie_reads;
mod readers_are_told;
mod replication_quorum_superset;
mod restart_is_new;
mod sequences_are_kept;
mod shutdown_hands_over;
mod sites_survive;
mod state;
#[cfg(test)]
mod tests;
mod unclean_only_where_allowed;

pub use convergence::converged;
pub use event::Event;
pub use ledger::{Cuts, Ledger};
pub use state::{Leading, Logged, PartitionState, ReplicaState, Salvaged, SetAside, State};

/// A partition of the simulated cluster, by number.
pub type PartitionNumber = usize;

/// The value of a record that was deleted before anybody saw it, or of an offset without a value.
pub const NOT_SEEN: u64 = u64::MAX;

/// The checkers that no mutation reliably triggers first. `tests.rs` proves that they can fail, and
/// `tests/sim/mutations.rs` does so for all others.
pub const SHOWN_BY_HISTORIES: &[&str] = &[
    "acked-is-durable",
    "log-matching",
    "consistent-read",
    "readers-are-told",
    "sequences-are-kept",
    "replication-quorum-superset",
    "convergence",
    "no-zombie-reads",
    "no-stale-epoch-ack",
    "min-isr-visibility",
    "empty-logs-lead-last",
];

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which checker found it.
    pub checker: &'static str,
    /// What it found.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// The result of a check. An error describes the violation.
pub type Verdict = Result<(), String>;

/// One property.
pub trait Checker: fmt::Debug {
    /// Its name, as reports show it.
    fn name(&self) -> &'static str;

    /// Whether it also receives events about records that an unclean election lost.
    fn sees_abandoned(&self) -> bool {
        false
    }

    /// Checks an event.
    ///
    /// # Errors
    /// A description of the violation.
    fn on_event(&mut self, _event: &Event) -> Verdict {
        Ok(())
    }

    /// Checks a snapshot. Called periodically and after every controller decision.
    ///
    /// # Errors
    /// A description of the violation.
    fn on_state(&mut self, _state: &State<'_>) -> Verdict {
        Ok(())
    }

    /// Checks the final snapshot of the healed cluster, which includes every replica's records.
    ///
    /// # Errors
    /// A description of the violation.
    fn at_rest(&mut self, _state: &State<'_>) -> Verdict {
        Ok(())
    }
}

/// All checkers, and the first violation they found.
#[derive(Debug)]
pub struct Checkers {
    all: Vec<Box<dyn Checker>>,
    cuts: BTreeMap<PartitionNumber, Cuts>,
    found: Option<Violation>,
}

impl Default for Checkers {
    fn default() -> Self {
        Self {
            all: vec![
                Box::<acked_is_durable::AckedIsDurable>::default(),
                Box::<high_watermark_monotone::HighWatermarkMonotone>::default(),
                Box::<min_isr_visibility::MinIsrVisibility>::default(),
                Box::<no_stale_epoch_ack::NoStaleEpochAck>::default(),
                Box::<high_watermark_after_shrink::HighWatermarkAfterShrink>::default(),
                Box::<isr_join::IsrJoin>::default(),
                Box::<replication_quorum_superset::ReplicationQuorumSuperset>::default(),
                Box::<no_wedge::NoWedge>::default(),
                Box::<idle_no_flap::IdleNoFlap>::default(),
                Box::<log_matching::LogMatching>::default(),
                Box::<convergence::Convergence>::default(),
                Box::<epoch_table::EpochTable>::default(),
                Box::<no_zombie_reads::NoZombieReads>::default(),
                Box::<consistent_read::ConsistentRead>::default(),
                Box::<restart_is_new::RestartIsNew>::default(),
                Box::<no_leaving_member::NoLeavingMember>::default(),
                Box::<shutdown_hands_over::ShutdownHandsOver>::default(),
                Box::<handovers_lose_nothing::HandoversLoseNothing>::default(),
                Box::<deposed_leaders_hold::DeposedLeadersHold>::default(),
                Box::<unclean_only_where_allowed::UncleanOnlyWhereAllowed>::default(),
                Box::<empty_logs_lead_last::EmptyLogsLeadLast>::default(),
                Box::<readers_are_told::ReadersAreTold>::default(),
                Box::<sequences_are_kept::SequencesAreKept>::default(),
                Box::<failover_after_both_died::FailoverAfterBothDied>::default(),
                Box::<moves_give_nothing_up::MovesGiveNothingUp>::default(),
                Box::<balancer_keeps_its_rules::BalancerKeepsItsRules>::default(),
                Box::<sites_survive::SitesSurvive>::default(),
                Box::<given_up_is_salvaged::GivenUpIsSalvaged>::default(),
            ],
            cuts: BTreeMap::new(),
            found: None,
        }
    }
}

impl Checkers {
    /// The names of all properties.
    #[must_use]
    pub fn names(&self) -> Vec<&'static str> {
        self.all.iter().map(|checker| checker.name()).collect()
    }

    /// The first violation, if any.
    #[must_use]
    pub fn found(&self) -> Option<&Violation> {
        self.found.as_ref()
    }

    /// Notes a violation of a property that is checked elsewhere.
    pub fn report(&mut self, violation: Violation) {
        self.found.get_or_insert(violation);
    }

    /// Passes an event to the checkers.
    pub fn event(&mut self, event: &Event) {
        if let Event::UncleanElection {
            partition,
            leader_epoch,
            keeps,
            ..
        } = event
        {
            let cuts = self.cuts.entry(*partition).or_default();
            cuts.add(*leader_epoch, *keeps);
        }
        let abandoned = self.is_abandoned(event);
        self.each(|checker| match abandoned && !checker.sees_abandoned() {
            true => Ok(()),
            false => checker.on_event(event),
        });
    }

    /// Whether the event concerns a record that an unclean election lost.
    fn is_abandoned(&self, event: &Event) -> bool {
        let (partition, epoch, last) = match event {
            Event::Acked {
                partition,
                appended_under,
                offset,
                ..
            } => (partition, appended_under, *offset),
            Event::Read {
                partition,
                answered_under,
                offset,
                ..
            } => (partition, answered_under, *offset),
            Event::Committed {
                partition,
                leader_epoch,
                offset,
                ..
            } => (partition, leader_epoch, *offset),
            Event::HighWatermark {
                partition,
                leader_epoch,
                to,
                ..
            } => (partition, leader_epoch, *to),
            Event::Latest {
                partition,
                answered_under,
                offset,
                ..
            } => (partition, answered_under, *offset),
            _ => return false,
        };
        self.cuts
            .get(partition)
            .is_some_and(|cuts| last >= cuts.firm_below(*epoch))
    }

    /// Passes a snapshot to the checkers.
    pub fn state(&mut self, state: &State<'_>) {
        self.each(|checker| checker.on_state(state));
    }

    /// Passes the final snapshot to the checkers.
    pub fn rest(&mut self, state: &State<'_>) {
        self.each(|checker| checker.at_rest(state));
    }

    fn each(&mut self, mut ask: impl FnMut(&mut dyn Checker) -> Verdict) {
        for checker in &mut self.all {
            if let Err(what) = ask(checker.as_mut())
                && self.found.is_none()
            {
                self.found = Some(Violation {
                    checker: checker.name(),
                    what,
                });
            }
        }
    }
}
