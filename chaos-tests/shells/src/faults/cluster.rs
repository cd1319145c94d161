//! Three controllers and three brokers, each on a simulated machine with a service manager that
//! restarts it when it exits.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use kuorum_metadata::MetadataImage;
use kuorum_storage::SimDir;
use kuorum_transport::Clock;
use tokio::time::sleep;

use super::node::{self, Exit, Node, Process};
use crate::firewall::Firewall;
use crate::network::SimNetwork;
use crate::plan::Machine;
use crate::replicas::Brokers;

pub(super) const MACHINES: [Machine; 6] = [
    Machine::Broker(1),
    Machine::Broker(2),
    Machine::Broker(3),
    Machine::Controller(1),
    Machine::Controller(2),
    Machine::Controller(3),
];
/// The host of the applications and the operator.
pub(super) const CLIENT_HOST: &str = "client";
/// The simulation's step, and so the latency of a message. Shorter steps cost more CPU time.
const TICK: Duration = Duration::from_millis(10);
/// How long a graceful shutdown may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) struct Cluster {
    pub(super) firewall: Firewall,
    /// Asks the simulation to change the one-way latency between all nodes.
    pub(super) new_latency: Cell<Option<Duration>>,
    /// The source of all seeded choices.
    pub(super) random: Clock,
    /// How far the wall clocks are ahead of the simulation's time.
    wall_offset: Duration,
    nodes: BTreeMap<Machine, RefCell<Node>>,
}

impl Cluster {
    /// Runs `story` on the client's host. The nodes begin stopped, with empty disks.
    pub(super) fn simulate<T: 'static>(
        seed: u64,
        wall_offset: Duration,
        story: impl AsyncFnOnce(Rc<Self>) -> Result<T> + 'static,
    ) -> Result<T> {
        let random = Clock::seeded(seed);
        let nodes = MACHINES.map(|it| (it, RefCell::new(Node::new(it, random.random()))));
        let cluster = Rc::new(Self {
            firewall: Firewall::default(),
            new_latency: Cell::default(),
            random,
            wall_offset,
            nodes: nodes.into(),
        });
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH)
            .tick_duration(TICK)
            .simulation_duration(Duration::from_secs(600))
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(Duration::from_millis(2))
            .ephemeral_ports(10_000..=65_535)
            .tcp_capacity(16_384)
            .build();
        for machine in MACHINES {
            let cluster = Rc::clone(&cluster);
            sim.host(machine.host(), move || {
                let cluster = Rc::clone(&cluster);
                async move {
                    let node = &cluster.nodes[&machine];
                    node::run(node, cluster.clock(), &cluster.firewall).await
                }
            });
        }
        let (sender, mut result) = tokio::sync::oneshot::channel();
        let shared = Rc::clone(&cluster);
        sim.client(CLIENT_HOST, async move {
            let _ = sender.send(Box::pin(story(shared)).await);
            Ok(())
        });
        while !sim.step().map_err(|error| anyhow!("{error}"))? {
            if let Some(latency) = cluster.new_latency.take() {
                for (index, one) in MACHINES.iter().enumerate() {
                    for other in &MACHINES[..index] {
                        sim.set_link_latency(one.host(), other.host(), latency);
                    }
                }
            }
            for (machine, node) in &cluster.nodes {
                let Some(exit) = node.borrow_mut().exit.take() else {
                    continue;
                };
                // The host stays up without its process, so that it refuses connections.
                sim.bounce(machine.host());
                node.borrow_mut().exited(exit);
            }
        }
        result.try_recv()?
    }

    pub(super) fn node(&self, machine: Machine) -> RefMut<'_, Node> {
        self.nodes[&machine].borrow_mut()
    }

    /// The machines that should be running.
    pub(super) fn members(&self) -> Vec<Machine> {
        MACHINES
            .into_iter()
            .filter(|it| !self.node(*it).is_retired)
            .collect()
    }

    pub(super) fn data(&self, machine: Machine) -> SimDir {
        self.node(machine).data.clone()
    }

    /// Creates a clock for the calling host.
    pub(super) fn clock(&self) -> Clock {
        let clock = Clock::seeded(self.random.random());
        let elapsed = turmoil::sim_elapsed().unwrap_or_default();
        clock.move_wall((self.wall_offset + elapsed).as_millis() as i64);
        clock
    }

    pub(super) fn client_network(&self) -> SimNetwork {
        SimNetwork::behind(&self.firewall, CLIENT_HOST, Duration::ZERO)
    }

    pub(super) fn start(&self, machines: &[Machine]) {
        for machine in machines {
            let mut node = self.node(*machine);
            node.is_enabled = true;
            node.failures.clear();
        }
    }

    /// Shuts a node down gracefully.
    pub(super) async fn stop(&self, machine: Machine) -> Result<()> {
        tracing::info!("stopping {machine}");
        self.node(machine).is_enabled = false;
        self.node(machine).stop.cancel();
        let stopped = async {
            while self.node(machine).is_started {
                sleep(TICK).await;
            }
        };
        let stopped = tokio::time::timeout(STOP_TIMEOUT, stopped).await;
        stopped.with_context(|| format!("{machine} does not shut down"))
    }

    pub(super) async fn cut_power(&self, machines: &[Machine]) {
        tracing::info!("cutting the power of {machines:?}");
        for machine in machines {
            let mut node = self.node(*machine);
            node.is_enabled = false;
            node.exit = Some(Exit::PowerCut);
        }
        sleep(2 * TICK).await;
    }

    /// Returns the active controller with the highest epoch, and its metadata.
    pub(super) fn active(&self) -> Result<(Machine, Arc<MetadataImage>)> {
        let active = MACHINES
            .into_iter()
            .filter_map(|machine| match &self.node(machine).process {
                Some(Process::Controller(quorum, active, _)) => {
                    Some((active.epoch()?, machine, quorum.image()))
                }
                _ => None,
            });
        let (_, machine, image) = active
            .max_by_key(|it| it.0)
            .context("no controller is active")?;
        Ok((machine, image))
    }

    /// Returns the offset of the last metadata entry that a node has applied, and its metadata.
    pub(super) fn applied(&self, machine: Machine) -> Result<(i64, Arc<MetadataImage>)> {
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
                node.failures.last().map_or("stopped", String::as_str)
            )
        })
    }

    pub(super) fn brokers(&self) -> Brokers {
        let running = MACHINES.into_iter().filter_map(|machine| {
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

/// Repeats `attempt` until it succeeds, and returns its last error after `timeout`. The pauses
/// grow, so that a long wait stays cheap.
pub(super) async fn eventually<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let began = tokio::time::Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < timeout => sleep(5 * TICK + began.elapsed() / 8).await,
            result => return result,
        }
    }
}
