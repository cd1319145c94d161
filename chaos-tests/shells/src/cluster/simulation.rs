//! Drives a cluster in the turmoil network simulator. This module has the operations that are
//! possible only between two simulation steps, from outside the simulated hosts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use anyhow::{Result, anyhow};
use turmoil::Sim;

use super::machine::Machine;
use super::node::Exit;
use super::{CLIENT_HOST, Cluster, Setup, service};

/// A fault of the link between two hosts. To drop only some connections, use the firewall.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LinkFault {
    Cut,
    /// Nothing passes from the first host to the second.
    OneWay,
    /// Messages are held until the link is repaired.
    Held,
}

pub(crate) struct Simulation {
    sim: Sim<'static>,
    cluster: Rc<Cluster>,
    link_faults: BTreeMap<(String, String), LinkFault>,
}

impl Simulation {
    /// Creates a simulation whose nodes are all stopped and have empty disks.
    pub(crate) fn new(setup: Setup) -> Self {
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(setup.seed)
            .epoch(SystemTime::UNIX_EPOCH)
            .tick_duration(setup.tick)
            .simulation_duration(setup.time_limit)
            .min_message_latency(Duration::from_millis(1))
            .max_message_latency(setup.max_latency)
            .ephemeral_ports(10_000..=65_535)
            .tcp_capacity(16_384);
        if setup.is_shuffled {
            builder.enable_random_order();
        }
        let mut simulation = Self {
            sim: builder.build(),
            cluster: Rc::new(Cluster::new(setup)),
            link_faults: BTreeMap::new(),
        };
        for &machine in Rc::clone(&simulation.cluster).machines() {
            simulation.add_host(&machine.host(), move |cluster| async move {
                service::run(&cluster, machine).await
            });
        }
        simulation
    }

    pub(crate) fn cluster(&self) -> &Rc<Cluster> {
        &self.cluster
    }

    pub(crate) fn add_host<F: Future<Output = turmoil::Result> + 'static>(
        &mut self,
        host: &str,
        program: impl Fn(Rc<Cluster>) -> F + 'static,
    ) {
        let cluster = Rc::clone(&self.cluster);
        self.sim.host(host, move || program(Rc::clone(&cluster)));
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Runs `story` (a test's script) on the client's host, and advances the simulation until the
    /// script returns.
    pub(crate) fn run<T: 'static>(
        mut self,
        story: impl AsyncFnOnce(Rc<Cluster>) -> Result<T> + 'static,
    ) -> Result<T> {
        let (sender, mut result) = tokio::sync::oneshot::channel();
        let cluster = Rc::clone(&self.cluster);
        self.sim.client(CLIENT_HOST, async move {
            let _ = sender.send(Box::pin(story(cluster)).await);
            Ok(())
        });
        loop {
            let exits = self.step()?;
            if let Ok(result) = result.try_recv() {
                return result;
            }
            for (machine, exit) in exits {
                self.halt(machine, exit);
                // Boot the host again at once, so that connections to it are refused instead of
                // timing out while its process is down.
                self.boot(machine);
            }
        }
    }

    /// Advances the simulation by one tick. Returns the machines whose processes must now end. The
    /// caller must [`halt`](Self::halt) those machines.
    pub(crate) fn step(&mut self) -> Result<Vec<(Machine, Exit)>> {
        self.sim.step().map_err(|error| anyhow!("{error}"))?;
        if let Some(latency) = self.cluster.new_latency.take() {
            let machines = self.cluster.machines();
            for (index, one) in machines.iter().enumerate() {
                for other in &machines[..index] {
                    self.sim.set_link_latency(one.host(), other.host(), latency);
                }
            }
        }
        let nodes = self.cluster.nodes.iter();
        Ok(nodes
            .filter_map(|(machine, node)| Some((*machine, node.borrow_mut().exit.take()?)))
            .collect())
    }

    /// Ends a machine's process at once. Its host answers nothing until it boots.
    pub(crate) fn halt(&mut self, machine: Machine, exit: Exit) {
        self.cluster.node(machine).process = None;
        self.sim.crash(machine.host());
        let mut node = self.cluster.node(machine);
        node.is_started = false;
        match exit {
            Exit::Process => node.disk.simulated().kill(),
            Exit::PowerCut => node.disk.simulated().crash(),
            Exit::UnsyncedLost => node.disk.simulated().crash_losing_unsynced(),
        }
    }

    /// Starts a halted machine's service manager.
    pub(crate) fn boot(&mut self, machine: Machine) {
        self.sim.bounce(machine.host());
    }

    pub(crate) fn set_max_latency(&self, latency: Duration) {
        self.sim.set_max_message_latency(latency);
    }

    pub(crate) fn break_link(&mut self, from: String, to: String, fault: LinkFault) {
        // Repair the link in both directions first, because turmoil supports only one fault per
        // link at a time.
        self.repair_link(&(to.clone(), from.clone()));
        let link = (from, to);
        self.repair_link(&link);
        let (from, to) = (link.0.as_str(), link.1.as_str());
        match fault {
            LinkFault::Cut => self.sim.partition(from, to),
            LinkFault::OneWay => self.sim.partition_oneway(from, to),
            LinkFault::Held => self.sim.hold(from, to),
        }
        self.link_faults.insert(link, fault);
    }

    pub(crate) fn repair_links(&mut self) {
        let links: Vec<(String, String)> = self.link_faults.keys().cloned().collect();
        for link in links {
            self.repair_link(&link);
        }
    }

    fn repair_link(&mut self, link: &(String, String)) {
        let (from, to) = (link.0.as_str(), link.1.as_str());
        match self.link_faults.remove(link) {
            None => {}
            Some(LinkFault::Cut) => self.sim.repair(from, to),
            Some(LinkFault::OneWay) => self.sim.repair_oneway(from, to),
            Some(LinkFault::Held) => self.sim.release(from, to),
        }
    }
}
