//! The simulated cluster that the seeded runs and the fault cases share. It has complete
//! controllers and brokers, each on a machine with a service manager.
//!
//! Code on any simulated host can use the [`Cluster`]. The [`Simulation`] runs outside the hosts,
//! and advances them step by step.

mod machine;
mod node;
mod properties;
mod service;
mod simulation;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_controller::active::Active;
use kuorum_controller::quorum::{ControllerId, Quorum};
use kuorum_metadata::MetadataImage;
use kuorum_storage::SimDir;
use kuorum_transport::Clock;
use tokio::time::sleep;

pub(crate) use self::machine::{
    BROKERS, CLIENT_PORT, CONTROLLERS, HTTP_PORT, INTERNAL_PORT, Machine, QUORUM_PORT, bootstrap,
    broker_host, controller_host,
};
pub(crate) use self::node::{CLUSTER_ID, Exit, Node, Process, SyncTime};
pub(crate) use self::properties::Properties;
pub(crate) use self::service::CONTROLLER_SLOW_AFTER;
pub(crate) use self::simulation::{LinkFault, Simulation};
use crate::firewall::Firewall;
use crate::network::SimNetwork;
use crate::replicas::Brokers;

/// The host on which [`Simulation::run`] runs the test script, including the script's applications
/// and its operator actions.
pub(crate) const CLIENT_HOST: &str = "client";
/// How long a graceful shutdown may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
/// The first pause between two attempts of [`eventually`].
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The settings that are fixed for a whole simulation. All other settings are on each [`Node`].
pub(crate) struct Setup {
    pub(crate) seed: u64,
    /// The machines, in the order in which they run within a step.
    pub(crate) machines: Vec<Machine>,
    /// The simulated duration of one simulation step.
    pub(crate) tick: Duration,
    /// The simulated time after which the test fails.
    pub(crate) time_limit: Duration,
    /// The longest time that a message takes to cross the network.
    pub(crate) max_latency: Duration,
    /// Whether the hosts run in a random order in each step.
    pub(crate) is_shuffled: bool,
    /// Whether the test cuts links with [`Simulation::break_link`]. If so, the simulated network
    /// reports every refused connection as a timeout.
    pub(crate) has_partitions: bool,
    /// How far the wall clocks are ahead of the simulation's time.
    pub(crate) wall_offset: Duration,
}

pub(crate) struct Cluster {
    pub(crate) firewall: Firewall,
    /// Asks the simulation to change the one-way latency between all nodes.
    pub(crate) new_latency: Cell<Option<Duration>>,
    /// The random source for the seeds of disks and clocks, and for the test script's own choices.
    pub(crate) random: Clock,
    setup: Setup,
    nodes: BTreeMap<Machine, RefCell<Node>>,
}

impl Cluster {
    fn new(setup: Setup) -> Self {
        let random = Clock::seeded(setup.seed);
        let node = |it: &Machine| (*it, RefCell::new(Node::new(*it, random.random())));
        Self {
            firewall: Firewall::default(),
            new_latency: Cell::default(),
            nodes: setup.machines.iter().map(node).collect(),
            random,
            setup,
        }
    }

    pub(crate) fn machines(&self) -> &[Machine] {
        &self.setup.machines
    }

    pub(crate) fn node(&self, machine: Machine) -> RefMut<'_, Node> {
        self.nodes[&machine].borrow_mut()
    }

    /// The machines that should be running.
    pub(crate) fn members(&self) -> Vec<Machine> {
        let machines = self.machines().iter().copied();
        machines.filter(|it| !self.node(*it).is_retired).collect()
    }

    /// Returns a controller's metadata directory, or a broker's first log directory.
    pub(crate) fn data(&self, machine: Machine) -> SimDir {
        self.node(machine).directories()[0].simulated().clone()
    }

    /// Creates a clock for the calling host.
    pub(crate) fn clock(&self) -> Clock {
        let clock = Clock::seeded(self.random.random());
        let elapsed = turmoil::sim_elapsed().unwrap_or_default();
        clock.move_wall((self.setup.wall_offset + elapsed).as_millis() as i64);
        clock
    }

    /// Creates the simulated network interface for a process on `host`.
    pub(crate) fn network(&self, host: &str) -> SimNetwork {
        self.network_with(host, Duration::ZERO)
    }

    fn network_with(&self, host: &str, lookup_time: Duration) -> SimNetwork {
        SimNetwork::new(&self.firewall, host, lookup_time, self.setup.has_partitions)
    }

    pub(crate) fn client_network(&self) -> SimNetwork {
        self.network(CLIENT_HOST)
    }

    pub(crate) fn start(&self, machines: &[Machine]) {
        for machine in machines {
            let mut node = self.node(*machine);
            node.is_enabled = true;
            node.failures.clear();
        }
    }

    /// Shuts a node down gracefully.
    pub(crate) async fn stop(&self, machine: Machine) -> Result<()> {
        tracing::info!("stopping {machine}");
        self.node(machine).is_enabled = false;
        self.node(machine).stop.cancel();
        let stopped = async {
            while self.node(machine).is_started {
                sleep(self.setup.tick).await;
            }
        };
        let stopped = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
        stopped.with_context(|| format!("{machine} does not shut down"))
    }

    pub(crate) async fn cut_power(&self, machines: &[Machine]) {
        self.cut_power_with(machines, Exit::PowerCut).await;
    }

    pub(crate) async fn cut_power_with(&self, machines: &[Machine], exit: Exit) {
        tracing::info!("cutting the power of {machines:?}");
        for machine in machines {
            let mut node = self.node(*machine);
            node.is_enabled = false;
            node.exit = Some(exit);
        }
        sleep(2 * self.setup.tick).await;
    }

    /// Returns the active controller with the highest epoch, and its metadata.
    pub(crate) fn active(&self) -> Result<(Machine, Arc<MetadataImage>)> {
        let controllers = self.controllers().into_iter();
        let (_, id, quorum) = controllers
            .filter_map(|(id, (quorum, active))| Some((active.epoch()?, id, quorum)))
            .max_by_key(|it| it.0)
            .context("no controller is active")?;
        Ok((Machine::Controller(id), quorum.image()))
    }

    /// Returns the offset of the last metadata entry that a node has applied, and its metadata.
    pub(crate) fn applied(&self, machine: Machine) -> Result<(i64, Arc<MetadataImage>)> {
        let node = self.node(machine);
        let image = match &node.process {
            Some(Process::Controller(quorum, ..)) => {
                Some((quorum.published().applied_end() - 1, quorum.image()))
            }
            Some(Process::Broker(services)) => services
                .upgrade()
                .map(|it| (it.metadata.offset(), it.metadata.image())),
            None => None,
        };
        image.with_context(|| {
            format!(
                "{machine} is down: {}",
                node.failures
                    .last()
                    .map_or("stopped", |it| it.what.as_str())
            )
        })
    }

    /// Returns the `Quorum` and `Active` handles of each running controller.
    pub(crate) fn controllers(&self) -> BTreeMap<ControllerId, (Quorum, Active)> {
        let running = self.machines().iter().filter_map(|&machine| {
            match (machine, &self.node(machine).process) {
                (Machine::Controller(id), Some(Process::Controller(quorum, active, _))) => {
                    Some((id, (quorum.clone(), active.clone())))
                }
                _ => None,
            }
        });
        running.collect()
    }

    /// Returns the services of each running broker.
    pub(crate) fn brokers(&self) -> Brokers {
        let running = self.machines().iter().filter_map(|&machine| {
            match (machine, &self.node(machine).process) {
                (Machine::Broker(id), Some(Process::Broker(services))) => {
                    Some((id, services.upgrade()?))
                }
                _ => None,
            }
        });
        running.collect()
    }
}

/// Repeats `attempt` until it succeeds. Returns the last error if `timeout` passes first. The
/// pauses between attempts grow, so that a long wait costs little CPU time.
pub(crate) async fn eventually<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let began = tokio::time::Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < timeout => sleep(RETRY_PAUSE + began.elapsed() / 8).await,
            result => return result,
        }
    }
}
