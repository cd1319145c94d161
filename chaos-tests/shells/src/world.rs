//! One run: the cluster starts, suffers faults under load, heals, converges, loses all power, and
//! is compared. Every wait has a deadline, and missing it is a liveness violation.

mod client;
mod convergence;
mod operator;
mod outsider;
mod setup;
mod shared;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kuorum_checks::seeds::panic_message;
use kuorum_process::Ended;
use kuorum_storage::journal::JOURNAL;
use kuorum_storage::{Dir, SimDir};
use rand::RngExt;
use rand::rngs::StdRng;

use self::setup::TICK;
use self::shared::Shared;
use crate::cluster::{Cluster, Exit, LinkFault, Machine, Simulation};
use crate::disk::Lie;
use crate::history::Tally;
use crate::plan::{Fault, Kind, Plan};

/// How long forming the quorum and registering the brokers may take.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the cluster may take to converge after the last fault.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(40);
/// The largest clock skew. Brokers rightly reject a record that is more than an hour ahead
/// (`message.timestamp.after.max.ms`).
const CLOCK_DRIFT: Duration = Duration::from_secs(50 * 60);
/// The maximum network latency after the faults have ended.
const NORMAL_LATENCY: Duration = Duration::from_millis(10);
/// The number of steps between two checks for convergence.
const STEPS_PER_CHECK: u32 = 10;

/// The options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Which nodes are simulated.
    pub kind: Kind,
    /// Which syncs the disks only pretend to do.
    pub lie: Option<Lie>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub kind: Kind,
    pub seed: u64,
    /// A description of the configuration that the seed chose.
    pub plan: String,
    /// The first violated property, if any.
    pub violation: Option<String>,
    pub tally: Tally,
    /// The injected faults and other steps, with their times.
    pub events: Vec<String>,
}

/// Runs a seed.
pub fn run(seed: u64, options: Options) -> Outcome {
    let (plan, random) = Plan::new(options.kind, seed);
    let shared = Arc::new(Shared::new(plan));
    let mut events = Vec::new();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let simulation = setup::simulation(&shared, options.lie);
        let simulation = simulation.map_err(|error| format!("set-up: {error}"))?;
        World::new(simulation, &shared, random, &mut events).run()
    }));
    let violation = match ended {
        Ok(result) => result.err(),
        Err(panic) => Some(format!("panic: {}", panic_message(panic.as_ref()))),
    };
    Outcome {
        kind: options.kind,
        seed,
        plan: shared.plan.to_string(),
        violation,
        tally: shared.tally(),
        events,
    }
}

struct World<'a> {
    cluster: Rc<Cluster>,
    sim: Simulation,
    shared: &'a Shared,
    random: StdRng,
    /// When a machine that is down starts again.
    starts: BTreeMap<Machine, Duration>,
    /// The machines that will lose power during a disk operation, and their downtime.
    fuses: BTreeMap<Machine, Duration>,
    /// The brokers in controlled shutdown, and their downtime.
    leaving: BTreeMap<Machine, Duration>,
    /// The brokers with a log directory that is offline until they restart.
    sick: BTreeSet<Machine>,
    events: &'a mut Vec<String>,
}

impl<'a> World<'a> {
    fn new(
        sim: Simulation,
        shared: &'a Shared,
        random: StdRng,
        events: &'a mut Vec<String>,
    ) -> Self {
        Self {
            cluster: Rc::clone(sim.cluster()),
            sim,
            shared,
            random,
            starts: BTreeMap::new(),
            fuses: BTreeMap::new(),
            leaving: BTreeMap::new(),
            sick: BTreeSet::new(),
            events,
        }
    }

    fn run(mut self) -> Result<(), String> {
        self.probe();
        self.converge("come up", STARTUP_TIMEOUT)?;
        self.shared.progress.lock().orders.busy = true;
        let end = self.sim.elapsed() + self.shared.plan.trouble;
        let mut next = self.sim.elapsed();
        while self.sim.elapsed() < end {
            if self.sim.elapsed() >= next {
                let fault = Fault::next(self.shared.plan.kind, &mut self.random);
                self.suffer(fault);
                let most = self.shared.plan.pause.as_millis() as u64;
                next += Duration::from_millis(self.random.random_range(20..=most));
            }
            self.step()?;
        }
        self.shared.progress.lock().orders.busy = false;
        self.heal();
        self.probe();
        self.converge("converge", CONVERGENCE_TIMEOUT)?;
        convergence::compare(&self.cluster, self.shared)?;
        // Everything that was committed must survive a power cut.
        self.suffer(Fault::PowerCutEverywhere(Duration::from_millis(100)));
        self.probe();
        self.converge("converge after a power cut", CONVERGENCE_TIMEOUT)?;
        convergence::compare(&self.cluster, self.shared)
    }

    fn note(&mut self, what: &str) {
        let at = self.sim.elapsed();
        self.events.push(format!("{at:>9.3?} {what}"));
    }

    fn probe(&mut self) {
        self.note("every client must complete a probe");
        self.shared.progress.lock().orders.probe += 1;
    }

    fn converge(&mut self, what: &str, limit: Duration) -> Result<(), String> {
        let until = self.sim.elapsed() + limit;
        loop {
            for _ in 0..STEPS_PER_CHECK {
                self.step()?;
            }
            let going = self.leaving.keys().chain(self.starts.keys()).next();
            let missing = match going {
                Some(machine) => Some(format!("{} is not up", machine.host())),
                None => convergence::apart(&self.cluster, self.shared),
            };
            let Some(missing) = missing else {
                self.note("all agree");
                return Ok(());
            };
            if self.sim.elapsed() > until {
                return Err(format!(
                    "liveness: the cluster does not {what} within {limit:?}: {missing}"
                ));
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        for (machine, exit) in self.sim.step().map_err(|error| error.to_string())? {
            let failures = std::mem::take(&mut self.cluster.node(machine).failures);
            if failures.is_empty() {
                self.note(&format!("{} has left", machine.host()));
                let down = self.leaving.get(&machine).copied().unwrap_or_default();
                self.crash(machine, exit, down);
            }
            for failure in failures {
                self.handle_failure(machine, &failure)?;
            }
        }
        // A broker keeps running when its disk fails, so the driver ends it when the power is cut.
        let dark: Vec<(Machine, Duration)> = self
            .fuses
            .iter()
            .filter(|(machine, _)| matches!(machine, Machine::Broker(_)))
            .filter(|(machine, _)| self.disk(**machine).is_without_power())
            .map(|(machine, down)| (*machine, *down))
            .collect();
        for (machine, down) in dark {
            self.note(&format!("{} has no power", machine.host()));
            self.crash(machine, Exit::PowerCut, down);
        }
        let now = self.sim.elapsed();
        let due = self.starts.iter().find(|(_, at)| **at <= now);
        if let Some(machine) = due.map(|(machine, _)| *machine) {
            self.starts.remove(&machine);
            self.note(&format!("{} starts", machine.host()));
            self.sim.boot(machine);
        }
        let found = self.shared.history.lock().violation.take();
        let found = found.or_else(|| self.shared.ledger.lock().violation.take());
        match found {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    /// Restarts a process that has exited by itself, if an injected fault explains the exit.
    fn handle_failure(&mut self, machine: Machine, failure: &Ended) -> Result<(), String> {
        let (host, why) = (machine.host(), &failure.what);
        match self.fuses.get(&machine) {
            Some(&down) => {
                self.note(&format!("{host} has no power: {why}"));
                self.crash(machine, Exit::PowerCut, down);
            }
            None if self.sick.contains(&machine) => {
                self.note(&format!("{host} has a failed disk: {why}"));
                self.crash(machine, Exit::Process, Duration::from_secs(1));
            }
            None if why == operator::DISK_REPLACED => {
                self.note(&format!("{host} starts anew: {why}"));
                self.crash(machine, Exit::Process, TICK);
            }
            None => return Err(format!("runs-on: {host} has ended itself: {why}")),
        }
        Ok(())
    }

    fn disk(&self, machine: Machine) -> SimDir {
        self.cluster.node(machine).disk.simulated().clone()
    }

    fn is_up(&self, machine: Machine) -> bool {
        !self.starts.contains_key(&machine)
    }

    /// Halts a machine for the duration `down`. The machine restarts with a working disk and a
    /// correct clock.
    fn crash(&mut self, machine: Machine, exit: Exit, down: Duration) {
        if !self.is_up(machine) {
            return;
        }
        self.fuses.remove(&machine);
        self.leaving.remove(&machine);
        self.sick.remove(&machine);
        self.sim.halt(machine, exit);
        let mut node = self.cluster.node(machine);
        node.disk.simulated().clear_faults();
        let skew = node.clock_skew_ms();
        node.step_clock(-skew);
        let has_journal = node.directories().iter().any(|it| it.open(JOURNAL).is_ok());
        let tally = &mut self.shared.history.lock().tally;
        tally.with_journal += u64::from(exit == Exit::PowerCut && has_journal);
        tally.crashes += 1;
        self.starts.insert(machine, self.sim.elapsed() + down);
    }

    fn break_link(&mut self, from: String, to: String, fault: LinkFault) {
        self.sim.break_link(from, to, fault);
        self.shared.history.lock().tally.cuts += 1;
    }

    fn suffer(&mut self, fault: Fault) {
        self.note(&format!("{fault:?}"));
        match fault {
            Fault::Cut(from, to) => self.break_link(from, to, LinkFault::Cut),
            Fault::CutOneWay(from, to) => self.break_link(from, to, LinkFault::OneWay),
            Fault::Hold(from, to) => self.break_link(from, to, LinkFault::Held),
            Fault::Isolate(machine) => {
                let has_same_role = |other: &Machine| match machine {
                    Machine::Controller(_) => matches!(other, Machine::Controller(_)),
                    Machine::Broker(_) => matches!(other, Machine::Broker(_)),
                };
                for &other in Rc::clone(&self.cluster).machines() {
                    if other != machine && has_same_role(&other) {
                        self.break_link(machine.host(), other.host(), LinkFault::Cut);
                    }
                }
            }
            Fault::Mend => self.sim.repair_links(),
            Fault::Slow(latency) => self.sim.set_max_latency(latency),
            Fault::PowerCut(machine, down) => self.crash(machine, Exit::PowerCut, down),
            Fault::PowerCutAfter(machine, changes, down) => {
                if self.is_up(machine) {
                    self.disk(machine).cut_power_after(changes);
                    self.fuses.insert(machine, down);
                }
            }
            Fault::Kill(machine, down) => self.crash(machine, Exit::Process, down),
            Fault::Leave(id, down) => {
                if self.cluster.brokers().contains_key(&id) {
                    self.cluster.node(Machine::Broker(id)).stop.cancel();
                    self.leaving.insert(Machine::Broker(id), down);
                }
            }
            Fault::BadSync(id) => {
                let machine = Machine::Broker(id);
                // A directory that is offline at registration counts as lost by design, so fail the
                // sync only afterwards.
                let broker = self.cluster.brokers().remove(&id);
                let is_registered = broker.is_some_and(|it| it.membership.epoch().is_some());
                if is_registered {
                    self.disk(machine).fail_next_sync();
                    self.sick.insert(machine);
                }
            }
            Fault::PowerCutEverywhere(down) => {
                for &machine in Rc::clone(&self.cluster).machines() {
                    self.crash(machine, Exit::PowerCut, down);
                }
            }
            Fault::MoveClock(machine, millis) => {
                let mut node = self.cluster.node(machine);
                if node.process.is_some() {
                    let (skew, most) = (node.clock_skew_ms(), CLOCK_DRIFT.as_millis() as i64);
                    node.step_clock((skew + millis).clamp(-most, most) - skew);
                }
            }
        }
    }

    fn heal(&mut self) {
        self.note("everything heals");
        self.sim.repair_links();
        self.sim.set_max_latency(NORMAL_LATENCY);
        let fuses: Vec<Machine> = self.fuses.keys().copied().collect();
        for machine in fuses {
            self.crash(machine, Exit::PowerCut, Duration::ZERO);
        }
        let sick: Vec<Machine> = self.sick.iter().copied().collect();
        for machine in sick {
            self.crash(machine, Exit::Process, Duration::ZERO);
        }
        let now = self.sim.elapsed();
        for time in self.starts.values_mut() {
            *time = now;
        }
        for down in self.leaving.values_mut() {
            *down = Duration::ZERO;
        }
    }
}
