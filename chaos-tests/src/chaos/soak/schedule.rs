//! Generates the soak test's rounds, which depend only on the seed.
//!
//! Invariant: a round destroys data on at most one node, and its faults hit different hosts.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::Process;

pub(super) const BROKERS: [i32; 4] = [1, 2, 3, 4];
/// The controllers' ids. Each controller shares a host with the broker of the same id.
pub(super) const CONTROLLERS: [i32; 3] = [1, 2, 3];
/// One in this many rounds has no fault, so that the operator's action is tested by itself.
const ROUTINE_EVERY: usize = 4;
/// The number of ordinary rounds between two rounds of overload.
const OVERLOAD_AFTER: u64 = 5;
/// The possible lengths of a burst of writes. The longer bursts make followers leave the ISR.
const BURST_SECONDS: RangeInclusive<u64> = 5..=15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Kill,
    Freeze,
    PowerCut,
    CutLinks,
    LoseResponses,
    Wipe,
    FlipBit,
}

impl FaultKind {
    const ALL: [Self; 7] = [
        Self::Kill,
        Self::Freeze,
        Self::PowerCut,
        Self::CutLinks,
        Self::LoseResponses,
        Self::Wipe,
        Self::FlipBit,
    ];

    fn destroys_data(self) -> bool {
        matches!(self, Self::Wipe | Self::FlipBit)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub kind: FaultKind,
    pub targets: Vec<Process>,
    /// The time from the start of the round to the start of the fault.
    pub delay: Duration,
    pub duration: Duration,
    /// The random seed that selects which links are cut, which bit is flipped or which writes are
    /// lost.
    pub seed: u64,
}

/// What an operator does during a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Roll,
    Move,
    Drain,
    AddPartition,
    CreateAndDeleteTopic,
}

impl Operation {
    const ALL: [Self; 5] = [
        Self::Roll,
        Self::Move,
        Self::Drain,
        Self::AddPartition,
        Self::CreateAndDeleteTopic,
    ];
}

/// An operation and the faults that overlap with it. A round starts on a healthy cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Round {
    pub operation: Operation,
    pub faults: Vec<Fault>,
    /// In a round of overload, how long the producers write faster than the brokers can replicate.
    /// Such a round has no faults, and runs its operation after this burst of writes.
    pub overload: Option<Duration>,
    /// The random seed that selects the operation's partitions and brokers.
    pub seed: u64,
}

impl Round {
    pub(super) fn has(&self, kind: FaultKind) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind)
    }

    /// Whether the round has neither faults nor overload.
    pub(super) fn is_routine(&self) -> bool {
        self.faults.is_empty() && self.overload.is_none()
    }

    /// Whether this round may replace a leader before its followers have all of its records. That
    /// can happen if the leader dies, is cut off or finds its log damaged. It can also happen if a
    /// broker shuts down while no controller can elect a successor.
    pub(super) fn may_lose_a_leader(&self) -> bool {
        let is_broker = |process: &Process| matches!(process, Process::Broker(_));
        self.faults.iter().any(|fault| {
            fault.kind != FaultKind::LoseResponses
                && (self.operation == Operation::Roll || fault.targets.iter().any(is_broker))
        })
    }

    /// Whether `process` can be stopped without interfering with this round's faults.
    pub(super) fn may_stop(&self, process: Process) -> bool {
        let is_controller = |process| matches!(process, Process::Controller(_));
        self.faults.iter().all(|fault| {
            // After a controller's disk is wiped, no controller may restart until the wiped
            // controller has been replaced (see docs/quorum.md).
            let lacks_voter = fault.kind == FaultKind::Wipe && is_controller(fault.targets[0]);
            let shares_host = (fault.targets.iter()).any(|target| target.id() == process.id());
            !(shares_host || lacks_voter && is_controller(process))
        })
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.operation)?;
        if let Some(burst) = self.overload {
            write!(f, "; overload for {burst:?}")?;
        }
        for fault in &self.faults {
            let targets: Vec<String> = fault.targets.iter().map(Process::to_string).collect();
            let (kind, duration) = (fault.kind, fault.duration);
            write!(f, "; {kind:?} {} for {duration:.1?}", targets.join(", "))?;
        }
        Ok(())
    }
}

/// An endless sequence of rounds. The kinds of fault and operation are drawn without replacement,
/// so that even a short run covers many kinds.
#[derive(Debug)]
pub(super) struct Schedule {
    rng: StdRng,
    rounds: usize,
    kinds: Vec<FaultKind>,
    unused_faults: Vec<FaultKind>,
    unused_operations: Vec<Operation>,
    /// A separate random source for the overload rounds. The field `rounds` does not count those
    /// rounds.
    overload_rng: StdRng,
    rounds_until_overload: u64,
    unused_under_overload: Vec<Operation>,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            rounds: 0,
            kinds: FaultKind::ALL.to_vec(),
            unused_faults: Vec::new(),
            unused_operations: Vec::new(),
            overload_rng: StdRng::seed_from_u64(!seed),
            // The seed decides when the first overload round comes. With seed 1, it follows
            // `OVERLOAD_AFTER` ordinary rounds. With seed 2, it is the very first round.
            rounds_until_overload: seed.wrapping_add(OVERLOAD_AFTER - 1) % (OVERLOAD_AFTER + 1),
            unused_under_overload: Vec::new(),
        }
    }

    pub(super) fn without(mut self, omitted: FaultKind) -> Self {
        self.kinds.retain(|kind| *kind != omitted);
        self
    }

    pub(super) fn next_round(&mut self) -> Round {
        if self.rounds_until_overload == 0 {
            self.rounds_until_overload = OVERLOAD_AFTER;
            return self.overload();
        }
        self.rounds += 1;
        self.rounds_until_overload -= 1;
        let mut round = Round {
            operation: draw(&mut self.unused_operations, &Operation::ALL, &mut self.rng),
            faults: Vec::new(),
            overload: None,
            seed: self.rng.random(),
        };
        if self.rounds.is_multiple_of(ROUTINE_EVERY) {
            return round;
        }
        for _ in 0..self.rng.random_range(1..=3) {
            let kind = draw(&mut self.unused_faults, &self.kinds, &mut self.rng);
            match self.fault(kind, &round) {
                Some(fault) => round.faults.push(fault),
                None => self.unused_faults.push(kind),
            }
        }
        round
    }

    fn overload(&mut self) -> Round {
        let rng = &mut self.overload_rng;
        let operation = draw(&mut self.unused_under_overload, &Operation::ALL, rng);
        let seconds = match operation {
            // Use the shortest burst before a rolling restart. A stopping broker waits at most
            // `controlled.shutdown.timeout.ms` for its followers, and they must catch up in that
            // time.
            Operation::Roll => *BURST_SECONDS.start(),
            _ => rng.random_range(BURST_SECONDS),
        };
        Round {
            operation,
            faults: Vec::new(),
            overload: Some(Duration::from_secs(seconds)),
            seed: rng.random(),
        }
    }

    /// Draws a fault of `kind`. Returns `None` if no such fault can be combined with the faults
    /// already in `round`.
    fn fault(&mut self, kind: FaultKind, round: &Round) -> Option<Fault> {
        let destroys_data = round.faults.iter().any(|fault| fault.kind.destroys_data());
        if round.has(kind) || destroys_data && kind.destroys_data() {
            return None;
        }
        let brokers = BROKERS.map(Process::Broker).into_iter();
        let controllers = CONTROLLERS.map(Process::Controller);
        let mut targets: Vec<Process> = match kind {
            FaultKind::Kill | FaultKind::Freeze | FaultKind::PowerCut => {
                brokers.chain(controllers).collect()
            }
            FaultKind::Wipe if round.faults.is_empty() => brokers.chain(controllers).collect(),
            _ => brokers.collect(),
        };
        targets.retain(|target| round.may_stop(*target));
        targets.shuffle(&mut self.rng);
        targets.truncate(match kind {
            FaultKind::Kill | FaultKind::Freeze | FaultKind::PowerCut => {
                [1, 1, 2, 3, 4, usize::MAX][self.rng.random_range(0..6)]
            }
            _ => 1,
        });
        (!targets.is_empty()).then(|| Fault {
            kind,
            targets,
            delay: Duration::from_millis(self.rng.random_range(0..4_000)),
            duration: Duration::from_millis(self.rng.random_range(500..15_000)),
            seed: self.rng.random(),
        })
    }
}

fn draw<T: Copy>(unused: &mut Vec<T>, all: &[T], rng: &mut StdRng) -> T {
    if unused.is_empty() {
        unused.extend(all);
    }
    unused.swap_remove(rng.random_range(0..unused.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(seed: u64, count: usize) -> Vec<Round> {
        let mut schedule = Schedule::new(seed);
        (0..count).map(|_| schedule.next_round()).collect()
    }

    #[test]
    fn the_seed_decides_the_rounds() {
        assert_eq!(rounds(7, 50), rounds(7, 50));
        assert_ne!(rounds(7, 50), rounds(8, 50));
    }

    #[test]
    fn twelve_rounds_have_every_fault_and_operation_overload_and_routine() {
        for seed in 0..200 {
            let rounds = rounds(seed, 12);
            for kind in FaultKind::ALL {
                let occurs = rounds.iter().any(|round| round.has(kind));
                assert!(occurs, "seed {seed}: {kind:?}");
            }
            for operation in Operation::ALL {
                let occurs = rounds.iter().any(|round| round.operation == operation);
                assert!(occurs, "seed {seed}: {operation:?}");
            }
            assert!(rounds.iter().any(Round::is_routine));
            assert!(rounds.iter().any(|round| round.overload.is_some()));
        }
    }

    #[test]
    fn only_faults_excuse_the_loss_of_a_leaders_records() {
        use FaultKind::{CutLinks, Kill, LoseResponses};
        let (broker, controller) = (Process::Broker(1), Process::Controller(1));
        for (operation, fault, expected) in [
            (Operation::Roll, None, false),
            (Operation::Move, Some((Kill, broker)), true),
            (Operation::Move, Some((CutLinks, broker)), true),
            (Operation::Roll, Some((LoseResponses, broker)), false),
            (Operation::Move, Some((Kill, controller)), false),
            (Operation::Roll, Some((Kill, controller)), true),
        ] {
            let faults = fault.map(|(kind, target)| Fault {
                kind,
                targets: vec![target],
                delay: Duration::ZERO,
                duration: Duration::ZERO,
                seed: 0,
            });
            let round = Round {
                operation,
                faults: faults.into_iter().collect(),
                overload: None,
                seed: 0,
            };
            assert_eq!(round.may_lose_a_leader(), expected, "{round}");
        }
    }

    #[test]
    fn only_the_omitted_fault_never_occurs() {
        let mut schedule = Schedule::new(1).without(FaultKind::PowerCut);
        let rounds: Vec<Round> = (0..100).map(|_| schedule.next_round()).collect();
        for kind in FaultKind::ALL {
            let occurs = rounds.iter().any(|round| round.has(kind));
            assert_eq!(occurs, kind != FaultKind::PowerCut, "{kind:?}");
        }
    }

    #[test]
    fn a_round_destroys_one_copy_at_most_and_gives_a_host_one_fault() {
        for round in rounds(1, 5_000) {
            let faults = || round.faults.iter();
            let destructive = faults().filter(|fault| fault.kind.destroys_data());
            let destroyed = destructive.flat_map(|fault| &fault.targets);
            assert!(destroyed.count() <= 1, "{round}");
            for host in BROKERS {
                let hits = |fault: &&Fault| fault.targets.iter().any(|target| target.id() == host);
                assert!(faults().filter(hits).count() <= 1, "{round}");
            }
        }
    }
}
