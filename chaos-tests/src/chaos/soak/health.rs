//! Collects the health report's findings during the soak test, and picks out the finding codes that
//! no injected fault explains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;

use super::schedule::FaultKind::{self, CutLinks, FlipBit, Freeze, Kill, PowerCut, Wipe};
use super::schedule::{Operation, Round};
use crate::admin::Admin;
use crate::cluster::Process;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Whether a health finding with `code` and the text `sample` is expected during or just after
/// `round`.
fn explains(round: &Round, code: &str, sample: &str) -> bool {
    let has_any = |kinds: &[FaultKind]| kinds.iter().any(|kind| round.has(*kind));
    let node_is_away =
        has_any(&[Kill, Freeze, PowerCut, CutLinks, Wipe]) || round.operation == Operation::Roll;
    match code {
        // The test setup causes `OPEN_LISTENERS`. Any change of leaders or replicas briefly causes
        // the other three codes.
        "OPEN_LISTENERS"
        | "SHARE_GROUPS_UNKNOWN"
        | "UNDER_REPLICATED_PARTITIONS"
        | "REPLICAS_COPYING" => true,
        // Under overload the followers lag, which delays the archive's restore points and the
        // share-group workers' acknowledgements.
        "ARCHIVE_BEHIND" | "SHARE_LOCKS_EXPIRING" if round.overload.is_some() => true,
        "NO_ACTIVE_CONTROLLER"
        | "CONTROLLERS_UNREACHABLE"
        | "VOTERS_BEHIND"
        | "FENCED_BROKERS"
        | "UNCONFIRMED_BROKERS"
        | "NO_ACTIVE_BROKER"
        | "BROKERS_NOT_INSPECTED"
        | "ARCHIVE_UNCHECKED"
        | "ARCHIVE_BEHIND" => node_is_away,
        // A newly active controller moves no replicas until it has heard from enough brokers.
        "BALANCER_BLOCKED" if node_is_away && sample == "TOO_MANY_BROKERS_OUT" => true,
        "UNDER_MIN_ISR_PARTITIONS"
        | "BALANCER_BLOCKED"
        | "STUCK_GROUPS"
        | "SHARE_DELIVERY_FAILING"
        | "DEAD_LETTERS_FAILING" => !round.is_routine(),
        "LEADERLESS_PARTITIONS" => !round.faults.is_empty(),
        // The other nodes cannot tell a frozen process from one whose packets are dropped.
        "BROKER_UNREACHABLE"
        | "BROKER_LINK_DOWN"
        | "CONTROLLER_LINK_DOWN"
        | "REPLICATION_STALLED"
        | "ADVERTISED_ADDRESS_UNREACHABLE"
        | "NEW_CONNECTIONS_FAIL" => has_any(&[CutLinks, Freeze]),
        // While a share-group worker waits for a broker that is down, its locks on other records
        // can expire.
        "SHARE_LOCKS_EXPIRING" => node_is_away,
        "VOTERS_REPLACED" | "NOT_A_VOTER" | "VOTER_JOINING" | "OFFLINE_LOG_DIRECTORIES" => {
            has_any(&[Wipe])
        }
        // `quorum replace` removes the old voter before it adds the new one.
        "EVEN_VOTERS" => (round.faults.iter())
            .any(|fault| fault.kind == Wipe && matches!(fault.targets[0], Process::Controller(_))),
        // An upload to the archive reads the log and commits through the active controller, so a
        // damaged log or a missing node can make it fail.
        "ARCHIVE_PARTITIONS_FAILING" => node_is_away || has_any(&[FlipBit]),
        "DAMAGED_LOGS" => has_any(&[FlipBit]),
        "FILES_SET_ASIDE" | "FILES_REBUILT" => has_any(&[FlipBit, PowerCut]),
        _ => false,
    }
}

/// Whether the workload causes this health finding deliberately. The members of two consumer groups
/// each rejoin about once a minute. After ten rebalances under the same coordinator, the health
/// report lists such a group as stuck.
pub(super) fn is_intended(code: &str, sample: &[String]) -> bool {
    let rejoins = |item: &String| item.contains("-group (it has rebalanced ten times");
    code == "STUCK_GROUPS" && !sample.is_empty() && sample.iter().all(rejoins)
}

/// Polls the cluster's health report until this value is dropped.
#[derive(Debug)]
pub(super) struct HealthWatch {
    /// Each finding code that was reported in this round, with the text of its first report.
    reported: Arc<Mutex<BTreeMap<String, String>>>,
    /// The finding codes of the previous round. They are still accepted, because a note in the
    /// health report can outlast its cause.
    previous: BTreeSet<String>,
    _task: JoinSet<()>,
}

impl HealthWatch {
    pub(super) fn start(admin: Admin) -> Self {
        let reported = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let shared = Arc::clone(&reported);
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                // Ignore errors, because during some faults no controller responds.
                if let Ok(health) = admin.health().await {
                    let problems =
                        (health.reasons.into_iter()).map(|reason| (reason.code, reason.sample));
                    let notes = health
                        .notes
                        .into_iter()
                        .map(|note| (note.code, note.sample));
                    let mut reported = shared.lock().unwrap_or_else(PoisonError::into_inner);
                    for (code, sample) in problems.chain(notes) {
                        if !is_intended(&code, &sample) {
                            reported.entry(code).or_insert_with(|| sample.join("; "));
                        }
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Self {
            reported,
            previous: BTreeSet::new(),
            _task: task,
        }
    }

    /// Accepts `code` in this round, because the caller has found its cause.
    pub(super) fn accept(&mut self, code: &str) {
        self.previous.insert(code.to_owned());
    }

    /// Ends a round. Returns a message for each health finding that the round's faults and
    /// operations do not explain.
    pub(super) fn false_reports(&mut self, round: &Round) -> Vec<String> {
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        let unexplained = (reported.iter())
            .filter(|(code, _)| !self.previous.contains(*code))
            .filter(|(code, sample)| !explains(round, code, sample))
            .map(|(code, sample)| format!("health reported {code} without a cause: {sample}"))
            .collect();
        self.previous = std::mem::take(&mut *reported).into_keys().collect();
        unexplained
    }
}

#[cfg(test)]
mod tests {
    use super::super::schedule::Fault;
    use super::*;

    fn fault(kind: FaultKind, target: Process) -> Fault {
        Fault {
            kind,
            targets: vec![target],
            delay: Duration::ZERO,
            duration: Duration::ZERO,
            seed: 0,
        }
    }

    #[test]
    fn only_the_rejoining_groups_may_rebalance_often() {
        for (item, expected) in [
            (
                "soak-consumer-group (it has rebalanced ten times in 2 minutes)",
                true,
            ),
            (
                "soak-bookkeeper (it has rebalanced ten times in 2 minutes)",
                false,
            ),
            (
                "soak-consumer-group (its members have committed nothing)",
                false,
            ),
        ] {
            assert_eq!(
                is_intended("STUCK_GROUPS", &[item.to_owned()]),
                expected,
                "{item}"
            );
        }
    }

    #[test]
    fn a_code_needs_a_fault_of_its_kind() {
        for (operation, kind, code, is_explained) in [
            (Operation::Roll, None, "FENCED_BROKERS", true),
            (Operation::Move, None, "FENCED_BROKERS", false),
            (Operation::Roll, None, "LEADERLESS_PARTITIONS", false),
            (Operation::Move, Some(CutLinks), "BROKER_LINK_DOWN", true),
            (Operation::Move, Some(Kill), "BROKER_LINK_DOWN", false),
            (Operation::Move, Some(FlipBit), "DAMAGED_LOGS", true),
            (Operation::Move, Some(FlipBit), "LOST_RECORDS", false),
            (Operation::Move, Some(Freeze), "CLOCK_SKEW", false),
        ] {
            let fault = kind.map(|kind| fault(kind, Process::Broker(1)));
            let round = Round {
                operation,
                faults: fault.into_iter().collect(),
                overload: None,
                seed: 0,
            };
            assert_eq!(explains(&round, code, ""), is_explained, "{round}: {code}");
        }
    }

    #[test]
    fn overload_explains_lag_but_no_broken_broker() {
        let round = Round {
            operation: Operation::Move,
            faults: Vec::new(),
            overload: Some(Duration::from_secs(5)),
            seed: 0,
        };
        for (code, expected) in [
            ("UNDER_MIN_ISR_PARTITIONS", true),
            ("REPLICATION_STALLED", false),
            ("BROKER_UNREACHABLE", false),
            ("FENCED_BROKERS", false),
            ("LEADERLESS_PARTITIONS", false),
        ] {
            assert_eq!(explains(&round, code, ""), expected, "{code}");
        }
    }

    #[test]
    fn only_a_wiped_controller_makes_the_voters_even() {
        for (kind, target, expected) in [
            (Wipe, Process::Controller(2), true),
            (Wipe, Process::Broker(2), false),
            (Kill, Process::Controller(2), false),
        ] {
            let round = Round {
                operation: Operation::Move,
                faults: vec![fault(kind, target)],
                overload: None,
                seed: 0,
            };
            assert_eq!(explains(&round, "EVEN_VOTERS", ""), expected, "{round}");
        }
    }

    #[test]
    fn a_roll_blocks_the_balancer_only_through_missing_brokers() {
        for (operation, sample, expected) in [
            (Operation::Roll, "TOO_MANY_BROKERS_OUT", true),
            (Operation::Roll, "broker 1: NO_ROOM", false),
            (Operation::Move, "TOO_MANY_BROKERS_OUT", false),
        ] {
            let round = Round {
                operation,
                faults: Vec::new(),
                overload: None,
                seed: 0,
            };
            let is_explained = explains(&round, "BALANCER_BLOCKED", sample);
            assert_eq!(is_explained, expected, "{round}: {sample}");
        }
    }
}
