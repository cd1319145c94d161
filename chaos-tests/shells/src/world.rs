//! One run: the cluster starts, suffers faults under load, heals, converges, loses all power, and
//! is compared. Every wait has a deadline, and missing it is a liveness violation.

pub(crate) mod broker;
pub(crate) mod client;
mod controller;
mod operator;
mod outsider;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use kuorum_checks::seeds::panic_message;
use kuorum_controller::quorum::ControllerId;
use kuorum_metadata::MetadataImage;
use kuorum_transport::{Clock, Ended};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use self::controller::Running;
use crate::disk::{Disk, Lie};
use crate::history::{History, Tally};
use crate::ledger::Ledger;
use crate::plan::{
    BROKERS, CLIENTS, CONTROLLERS, Fault, Kind, Machine, Plan, broker_host, client_host,
    controller_host,
};
use crate::replicas::{self, Brokers};

/// The length of one simulation step.
const TICK: Duration = Duration::from_millis(2);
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

/// Instructions for the clients and the stand-in brokers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Orders {
    /// Whether they send requests continuously.
    pub(crate) busy: bool,
    /// Incremented to make each of them retry one more request until it succeeds.
    pub(crate) probe: u64,
}

/// The state that the simulated processes share with the driver.
pub(crate) struct Cluster {
    pub(crate) plan: Plan,
    pub(crate) history: Mutex<History>,
    pub(crate) ledger: Mutex<Ledger>,
    disks: BTreeMap<Machine, Disk>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    orders: Orders,
    running: BTreeMap<ControllerId, Running>,
    brokers: BTreeMap<i32, broker::Running>,
    /// The processes that exited by themselves, with the reason.
    ended: Vec<(Machine, Ended)>,
    /// The brokers that have completed a controlled shutdown.
    left: Vec<Machine>,
    /// The latest probe that each host has completed.
    probed: BTreeMap<String, u64>,
    followed: BTreeMap<i32, (i64, MetadataImage)>,
    numbers: u64,
    /// How often each controller's disk has been replaced.
    generations: BTreeMap<ControllerId, u64>,
    /// Whether the operator is in the middle of replacing a controller.
    is_replacing: bool,
}

impl Cluster {
    fn new(plan: Plan, lie: Option<Lie>) -> Result<Self, String> {
        let seed = plan.seed.wrapping_mul(31);
        let of_controllers = lie.filter(|lie| *lie != Lie::RecordsAreSynced);
        let of_brokers = lie.filter(|lie| *lie == Lie::RecordsAreSynced);
        let mut disks = BTreeMap::new();
        for id in CONTROLLERS {
            let disk = Disk::new(seed.wrapping_add(id), of_controllers);
            disks.insert(Machine::Controller(id), disk);
        }
        if plan.kind == Kind::Brokers {
            for id in plan.brokers() {
                let disk = Disk::new(seed.wrapping_add(10 + id as u64), of_brokers);
                broker::format(&disk, id).map_err(|error| error.to_string())?;
                disks.insert(Machine::Broker(id), disk);
            }
        }
        Ok(Self {
            plan,
            history: Mutex::default(),
            ledger: Mutex::default(),
            disks,
            inner: Mutex::default(),
        })
    }

    pub(crate) fn disk(&self, machine: Machine) -> &Disk {
        &self.disks[&machine]
    }

    pub(crate) fn generation(&self, id: ControllerId) -> u64 {
        self.inner.lock().generations.get(&id).copied().unwrap_or(0)
    }

    /// Returns a new seed for each start of a process.
    pub(crate) fn number(&self, salt: u64) -> u64 {
        let mut inner = self.inner.lock();
        inner.numbers += 1;
        let place = inner.numbers.wrapping_mul(1_000) + salt;
        self.plan.seed ^ place.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    pub(crate) fn started(&self, id: ControllerId, running: Running) {
        self.inner.lock().running.insert(id, running);
    }

    pub(crate) fn broker_started(&self, id: i32, running: broker::Running) {
        self.inner.lock().brokers.insert(id, running);
    }

    pub(crate) fn ended(&self, machine: Machine, ended: Ended) {
        self.inner.lock().ended.push((machine, ended));
    }

    pub(crate) fn left(&self, machine: Machine) {
        self.inner.lock().left.push(machine);
    }

    pub(crate) fn orders(&self) -> Orders {
        self.inner.lock().orders
    }

    /// Records that a host has completed a probe.
    pub(crate) fn probed(&self, host: String, probe: u64) {
        self.inner.lock().probed.insert(host, probe);
    }

    pub(crate) fn followed(&self, id: i32, offset: i64, image: &MetadataImage) {
        self.inner
            .lock()
            .followed
            .insert(id, (offset, image.clone()));
    }

    /// Returns why the cluster has not converged yet, or `None` if it has.
    fn apart(&self) -> Option<String> {
        let inner = self.inner.lock();
        if inner.running.len() < CONTROLLERS.len() {
            return Some("not all controllers run".to_owned());
        }
        let mut members = inner.running.values().map(|it| it.quorum.status());
        if inner.is_replacing || members.any(|it| it.is_changing) {
            return Some("a change of the voters has not finished".to_owned());
        }
        for host in self.askers() {
            if inner.probed.get(&host).copied().unwrap_or_default() < inner.orders.probe {
                return Some(format!("{host} has not completed its probe"));
            }
        }
        let ends: Vec<i64> = inner
            .running
            .values()
            .map(|running| running.quorum.published().applied_end())
            .collect();
        if ends.iter().any(|end| *end != ends[0]) {
            return Some(format!("the controllers have applied {ends:?} entries"));
        }
        let offices = inner.running.values();
        let offices = offices.filter(|running| running.active.epoch().is_some());
        let offices = offices.count();
        if offices != 1 {
            return Some(format!("{offices} controllers are active"));
        }
        for id in self.plan.brokers() {
            let reached = match self.plan.kind {
                Kind::Controllers => inner.followed.get(&id).map(|followed| followed.0),
                Kind::Brokers => {
                    let services = inner.brokers.get(&id).and_then(|b| b.services.upgrade());
                    services.map(|services| services.metadata.offset())
                }
            };
            if reached.unwrap_or(-1) + 1 != ends[0] {
                return Some(format!(
                    "broker {id} has followed to {reached:?} of {}",
                    ends[0]
                ));
            }
        }
        drop(inner);
        match self.plan.kind {
            Kind::Controllers => None,
            Kind::Brokers => self.records_apart(),
        }
    }

    /// Returns the hosts that send requests.
    fn askers(&self) -> Vec<String> {
        match self.plan.kind {
            Kind::Controllers => BROKERS.iter().map(|id| broker_host(*id)).collect(),
            Kind::Brokers => CLIENTS.iter().map(|id| client_host(*id)).collect(),
        }
    }

    /// Returns the components of the running brokers.
    fn brokers(&self) -> Brokers {
        let inner = self.inner.lock();
        let running = inner.brokers.iter();
        running
            .filter_map(|(id, running)| Some((*id, running.services.upgrade()?)))
            .collect()
    }

    /// Describes a replica or consumer that has not reached the log end, if there is one.
    fn records_apart(&self) -> Option<String> {
        let brokers = self.brokers();
        let image = brokers.values().next()?.metadata.image();
        let ends = match replicas::ends(&image, &brokers) {
            Ok(ends) => ends,
            Err(missing) => return Some(missing),
        };
        let ledger = self.ledger.lock();
        let waiting = ledger.waiting();
        if waiting > 0 {
            return Some(format!("{waiting} records have no answer"));
        }
        for place in client::places() {
            let Some(end) = ends.get(&place) else {
                return Some(format!("there is no {place:?}"));
            };
            for host in self.askers() {
                let position = ledger.position(&host, &place);
                if position != *end {
                    return Some(format!(
                        "{host} has read to {position} of {end} in {place:?}"
                    ));
                }
            }
        }
        None
    }

    /// Compares all nodes' metadata and logs. They must have applied the same entries.
    fn compare(&self) -> Result<(), String> {
        let history = self.history.lock();
        history.check()?;
        let image = history.image();
        let built = image.digest();
        let services = self.brokers();
        let inner = self.inner.lock();
        let controllers = inner.running.iter();
        let controllers = controllers
            .map(|(id, running)| (controller_host(*id), running.quorum.image().digest()));
        let brokers = inner.followed.iter();
        let brokers = brokers.map(|(id, (_, image))| (broker_host(*id), image.digest()));
        let real = services.iter();
        let real =
            real.map(|(id, services)| (broker_host(*id), services.metadata.image().digest()));
        for (who, digest) in controllers.chain(brokers).chain(real) {
            if digest != built {
                return Err(format!(
                    "same-image: {who} has {digest:016x}, the log builds {built:016x}"
                ));
            }
        }
        drop(inner);
        if self.plan.kind == Kind::Brokers {
            let logs = replicas::contents(&image, &services)?;
            self.ledger.lock().check(&logs)?;
        }
        Ok(())
    }

    fn tally(&self) -> Tally {
        let history = self.history.lock();
        let mut tally = history.tally;
        if self.plan.kind == Kind::Brokers {
            (tally.records, tally.lost_sight_of) = self.ledger.lock().counts();
            let image = history.image();
            let epochs = image
                .partitions()
                .map(|(_, _, partition)| partition.leader_epoch.0);
            tally.elections = epochs.map(|epoch| u64::from(epoch.unsigned_abs())).sum();
        }
        tally
    }
}

/// Runs a seed.
pub fn run(seed: u64, options: Options) -> Outcome {
    let (plan, random) = Plan::new(options.kind, seed);
    let mut outcome = Outcome {
        kind: options.kind,
        seed,
        plan: plan.to_string(),
        violation: None,
        tally: Tally::default(),
        events: Vec::new(),
    };
    let cluster = match Cluster::new(plan, options.lie) {
        Ok(cluster) => Arc::new(cluster),
        Err(error) => {
            outcome.violation = Some(format!("set-up: {error}"));
            return outcome;
        }
    };
    let mut events = Vec::new();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        World::new(Arc::clone(&cluster), random, &mut events).run()
    }));
    let violation = match ended {
        Ok(result) => result.err(),
        Err(panic) => Some(format!("panic: {}", panic_message(panic.as_ref()))),
    };
    Outcome {
        violation,
        tally: cluster.tally(),
        events,
        ..outcome
    }
}

/// A fault of the link between two hosts.
#[derive(Clone, Copy, Debug)]
enum LinkFault {
    Cut,
    OneWay,
    Held,
}

struct World<'a> {
    cluster: Arc<Cluster>,
    sim: Sim<'a>,
    random: StdRng,
    link_faults: BTreeMap<(String, String), LinkFault>,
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
    fn new(cluster: Arc<Cluster>, random: StdRng, events: &'a mut Vec<String>) -> Self {
        let plan = &cluster.plan;
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(plan.seed)
            .epoch(SystemTime::UNIX_EPOCH)
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(3_600))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(plan.latency)
            .ephemeral_ports(10_000..=65_535)
            .tcp_capacity(16_384);
        if plan.shuffled {
            builder.enable_random_order();
        }
        let mut sim = builder.build();
        for id in CONTROLLERS {
            let cluster = Arc::clone(&cluster);
            sim.host(controller_host(id), move || {
                controller::run(Arc::clone(&cluster), id)
            });
        }
        for id in plan.brokers() {
            let (kind, cluster) = (plan.kind, Arc::clone(&cluster));
            sim.host(broker_host(id), move || match kind {
                Kind::Controllers => outsider::run(Arc::clone(&cluster), id).boxed_local(),
                Kind::Brokers => broker::run(Arc::clone(&cluster), id).boxed_local(),
            });
        }
        if plan.replaces_controllers() {
            let cluster = Arc::clone(&cluster);
            sim.host(operator::HOST, move || operator::run(Arc::clone(&cluster)));
        }
        if plan.kind == Kind::Brokers {
            for id in CLIENTS {
                let cluster = Arc::clone(&cluster);
                sim.host(client_host(id), move || {
                    client::run(Arc::clone(&cluster), id)
                });
            }
        }
        Self {
            cluster,
            sim,
            random,
            link_faults: BTreeMap::new(),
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
        self.cluster.inner.lock().orders.busy = true;
        let end = self.sim.elapsed() + self.cluster.plan.trouble;
        let mut next = self.sim.elapsed();
        while self.sim.elapsed() < end {
            if self.sim.elapsed() >= next {
                let fault = Fault::next(self.cluster.plan.kind, &mut self.random);
                self.suffer(fault);
                let most = self.cluster.plan.pause.as_millis() as u64;
                next += Duration::from_millis(self.random.random_range(20..=most));
            }
            self.step()?;
        }
        self.cluster.inner.lock().orders.busy = false;
        self.heal();
        self.probe();
        self.converge("converge", CONVERGENCE_TIMEOUT)?;
        self.cluster.compare()?;
        // Everything that was committed must survive a power cut.
        self.suffer(Fault::PowerCutEverywhere(Duration::from_millis(100)));
        self.probe();
        self.converge("converge after a power cut", CONVERGENCE_TIMEOUT)?;
        self.cluster.compare()
    }

    fn note(&mut self, what: &str) {
        let at = self.sim.elapsed();
        self.events.push(format!("{at:>9.3?} {what}"));
    }

    fn probe(&mut self) {
        self.note("every client must complete a probe");
        self.cluster.inner.lock().orders.probe += 1;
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
                None => self.cluster.apart(),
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
        self.sim.step().map_err(|error| error.to_string())?;
        let ended = std::mem::take(&mut self.cluster.inner.lock().ended);
        for (machine, ended) in ended {
            let why = &ended.what;
            match self.fuses.get(&machine) {
                Some(&down) => {
                    self.note(&format!("{} has no power: {why}", machine.host()));
                    self.crash(machine, true, down);
                }
                None if self.sick.contains(&machine) => {
                    self.note(&format!("{} has a failed disk: {why}", machine.host()));
                    self.crash(machine, false, Duration::from_secs(1));
                }
                None if ended.can_restart => {
                    self.note(&format!("{} starts anew: {why}", machine.host()));
                    self.crash(machine, false, TICK);
                }
                None => {
                    let host = machine.host();
                    return Err(format!("runs-on: {host} has ended itself: {why}"));
                }
            }
        }
        // A broker keeps running when its disk fails, so the driver ends it when the power is cut.
        let dark: Vec<(Machine, Duration)> = self
            .fuses
            .iter()
            .filter(|(machine, _)| matches!(machine, Machine::Broker(_)))
            .filter(|(machine, _)| {
                let disk = self.cluster.disk(**machine);
                disk.simulated().is_without_power()
            })
            .map(|(machine, down)| (*machine, *down))
            .collect();
        for (machine, down) in dark {
            self.note(&format!("{} has no power", machine.host()));
            self.crash(machine, true, down);
        }
        let left = std::mem::take(&mut self.cluster.inner.lock().left);
        for machine in left {
            if let Some(down) = self.leaving.get(&machine).copied() {
                self.note(&format!("{} has left", machine.host()));
                self.crash(machine, false, down);
            }
        }
        let now = self.sim.elapsed();
        let due = self.starts.iter().find(|(_, at)| **at <= now);
        if let Some(machine) = due.map(|(machine, _)| *machine) {
            self.starts.remove(&machine);
            self.note(&format!("{} starts", machine.host()));
            self.sim.bounce(machine.host());
        }
        let found = self.cluster.history.lock().violation.take();
        let found = found.or_else(|| self.cluster.ledger.lock().violation.take());
        match found {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    fn is_up(&self, machine: Machine) -> bool {
        !self.starts.contains_key(&machine)
    }

    /// Ends a process; `power` says whether what was not synced may be lost.
    fn crash(&mut self, machine: Machine, power: bool, down: Duration) {
        if !self.is_up(machine) {
            return;
        }
        self.fuses.remove(&machine);
        self.leaving.remove(&machine);
        self.sick.remove(&machine);
        match machine {
            Machine::Controller(id) => {
                let running = self.cluster.inner.lock().running.remove(&id);
                drop(running);
            }
            Machine::Broker(id) => {
                let running = self.cluster.inner.lock().brokers.remove(&id);
                drop(running);
            }
        }
        self.sim.crash(machine.host());
        let disk = self.cluster.disk(machine).simulated();
        disk.clear_faults();
        if power {
            disk.crash();
            self.cluster.history.lock().tally.with_journal += u64::from(broker::has_journal(disk));
        } else {
            disk.kill();
        }
        self.cluster.history.lock().tally.crashes += 1;
        self.starts.insert(machine, self.sim.elapsed() + down);
    }

    /// Every machine whose power may fail.
    fn machines(&self) -> Vec<Machine> {
        self.cluster.disks.keys().copied().collect()
    }

    fn mend(&mut self, link: &(String, String)) {
        let (from, to) = (link.0.as_str(), link.1.as_str());
        match self.link_faults.remove(link) {
            None => {}
            Some(LinkFault::Cut) => self.sim.repair(from, to),
            Some(LinkFault::OneWay) => self.sim.repair_oneway(from, to),
            Some(LinkFault::Held) => self.sim.release(from, to),
        }
    }

    fn break_link(&mut self, from: String, to: String, fault: LinkFault) {
        // turmoil supports only one fault per link at a time.
        let back = (to.clone(), from.clone());
        self.mend(&back);
        let link = (from, to);
        self.mend(&link);
        let (from, to) = (link.0.as_str(), link.1.as_str());
        match fault {
            LinkFault::Cut => self.sim.partition(from, to),
            LinkFault::OneWay => self.sim.partition_oneway(from, to),
            LinkFault::Held => self.sim.hold(from, to),
        }
        self.cluster.history.lock().tally.cuts += 1;
        self.link_faults.insert(link, fault);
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
                for other in self.machines() {
                    if other != machine && has_same_role(&other) {
                        self.break_link(machine.host(), other.host(), LinkFault::Cut);
                    }
                }
            }
            Fault::Mend => self.mend_all(),
            Fault::Slow(latency) => self.sim.set_max_message_latency(latency),
            Fault::PowerCut(machine, down) => self.crash(machine, true, down),
            Fault::PowerCutAfter(machine, changes, down) => {
                if self.is_up(machine) {
                    let disk = self.cluster.disk(machine).simulated();
                    disk.cut_power_after(changes);
                    self.fuses.insert(machine, down);
                }
            }
            Fault::Kill(machine, down) => self.crash(machine, false, down),
            Fault::Leave(id, down) => {
                if let Some(running) = self.cluster.inner.lock().brokers.get(&id) {
                    running.leave.cancel();
                    self.leaving.insert(Machine::Broker(id), down);
                }
            }
            Fault::BadSync(id) => {
                let machine = Machine::Broker(id);
                // A directory that is offline at registration counts as lost by design, so fail the
                // sync only afterwards.
                let is_registered = {
                    let inner = self.cluster.inner.lock();
                    let running = inner.brokers.get(&id);
                    let services = running.and_then(|running| running.services.upgrade());
                    services.is_some_and(|services| services.membership.epoch().is_some())
                };
                if is_registered {
                    self.cluster.disk(machine).simulated().fail_next_sync();
                    self.sick.insert(machine);
                }
            }
            Fault::PowerCutEverywhere(down) => {
                for machine in self.machines() {
                    self.crash(machine, true, down);
                }
            }
            Fault::MoveClock(machine, millis) => {
                let inner = self.cluster.inner.lock();
                let clock = match machine {
                    Machine::Controller(id) => inner.running.get(&id).map(|one| &one.clock),
                    Machine::Broker(id) => inner.brokers.get(&id).map(|one| &one.clock),
                };
                if let Some(clock) = clock {
                    let drift = clock.machine_now().wall.0 - Clock::seeded(0).now().wall.0;
                    let most = CLOCK_DRIFT.as_millis() as i64;
                    clock.move_wall((drift + millis).clamp(-most, most) - drift);
                }
            }
        }
    }

    fn mend_all(&mut self) {
        let links: Vec<(String, String)> = self.link_faults.keys().cloned().collect();
        for link in links {
            self.mend(&link);
        }
    }

    fn heal(&mut self) {
        self.note("everything heals");
        self.mend_all();
        self.sim.set_max_message_latency(NORMAL_LATENCY);
        let fuses: Vec<Machine> = self.fuses.keys().copied().collect();
        for machine in fuses {
            self.crash(machine, true, Duration::ZERO);
        }
        let sick: Vec<Machine> = self.sick.iter().copied().collect();
        for machine in sick {
            self.crash(machine, false, Duration::ZERO);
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
