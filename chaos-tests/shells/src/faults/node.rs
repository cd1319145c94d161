//! One machine, and the whole broker or controller that it runs from a properties file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Result, bail};
use kuorum_archive::{Fault, Memory, Operation};
use kuorum_broker::api::services::BrokerServices;
use kuorum_broker::broker::Broker;
use kuorum_controller::active::Active;
use kuorum_controller::archive::Archive;
use kuorum_controller::controller::{Controller, Environment};
use kuorum_controller::identity;
use kuorum_controller::quorum::{Quorum, Threads};
use kuorum_metadata::config_def::{BrokerConfig, ControllerConfig, RawConfig, parse_properties};
use kuorum_protocol::DirectoryId;
use kuorum_storage::{AnyDir, Dir, Flusher, Flushes, LogDirs, SimDir};
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::settings;
use crate::firewall::Firewall;
use crate::network::SimNetwork;
use crate::plan::Machine;
use crate::world::broker::environment;

const CLUSTER_ID: &str = "faults";
/// How long the service manager waits before it restarts a process that failed.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A controller's disk is fast for this long after its start, so that it can become active first.
pub(super) const CONTROLLER_SLOW_AFTER: Duration = Duration::from_secs(5);

type StoreFaults = Arc<dyn Fn(Machine, Operation, &str) -> Fault + Send + Sync>;

pub(super) struct Node {
    machine: Machine,
    /// The log directory, or the metadata directory.
    pub(super) data: SimDir,
    pub(super) properties: BTreeMap<&'static str, String>,
    /// How long a sync takes. A controller reads this only when it starts.
    pub(super) sync_time: Duration,
    /// How long a name lookup takes, from the next start.
    pub(super) lookup_time: Duration,
    /// The clock of the latest process, and how far it has been set ahead.
    clock: Option<Clock>,
    clock_skew_ms: i64,
    /// The object store, from the next start.
    pub(super) bucket: Option<Memory>,
    pub(super) store_faults: Arc<Mutex<StoreFaults>>,
    /// Whether this is a controller of a lost quorum.
    pub(super) is_retired: bool,
    /// Whether the service manager keeps the process running.
    pub(super) is_enabled: bool,
    pub(super) is_started: bool,
    pub(super) process: Option<Process>,
    /// The runtime of the latest process. Its clock is valid only there.
    pub(super) runtime: Option<Handle>,
    /// Begins a graceful shutdown.
    pub(super) stop: CancellationToken,
    /// Asks the simulation to end the process after the current step.
    pub(super) exit: Option<Exit>,
    /// The errors with which the process has exited since the operator started it.
    pub(super) failures: Vec<String>,
}

/// The parts of a running process that the checks inspect.
pub(super) enum Process {
    Broker(Weak<BrokerServices>),
    Controller(Quorum, Active, Box<Archive>),
}

#[derive(Clone, Copy)]
pub(super) enum Exit {
    /// The page cache survives.
    Process,
    PowerCut,
}

impl Node {
    pub(super) fn new(machine: Machine, seed: u64) -> Self {
        Self {
            machine,
            data: SimDir::new(seed).subdirectory("data"),
            properties: settings::properties(machine),
            sync_time: Duration::ZERO,
            lookup_time: Duration::ZERO,
            clock: None,
            clock_skew_ms: 0,
            bucket: None,
            store_faults: Arc::new(Mutex::new(Arc::new(|_: Machine, _: Operation, _: &str| {
                Fault::None
            }))),
            is_retired: false,
            is_enabled: false,
            is_started: false,
            process: None,
            runtime: None,
            stop: CancellationToken::new(),
            exit: None,
            failures: Vec::new(),
        }
    }

    pub(super) fn step_clock(&mut self, millis: i64) {
        self.clock_skew_ms += millis;
        if let Some(clock) = &self.clock {
            clock.move_wall(millis);
        }
    }

    /// Gives a stopped node an empty disk.
    pub(super) fn replace_disk(&mut self, seed: u64) {
        self.data = SimDir::new(seed).subdirectory("data");
    }

    pub(super) fn format(&self) -> Result<()> {
        match self.machine {
            Machine::Broker(id) => {
                LogDirs::format(&self.data, CLUSTER_ID, id, DirectoryId(Uuid::new_v4()))?;
            }
            Machine::Controller(id) => {
                identity::format_dir(self.data.clone(), CLUSTER_ID, id)?;
            }
        }
        Ok(())
    }

    pub(super) fn exited(&mut self, exit: Exit) {
        self.process = None;
        self.is_started = false;
        match exit {
            Exit::Process => self.data.kill(),
            Exit::PowerCut => self.data.crash(),
        }
    }

    fn store(&self) -> Option<Memory> {
        let (machine, faults) = (self.machine, Arc::clone(&self.store_faults));
        let bucket = self.bucket.as_ref()?;
        Some(bucket.with_faults(move |operation, name| faults.lock()(machine, operation, name)))
    }

    pub(super) fn config(&self) -> Result<RawConfig> {
        let lines = self
            .properties
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        Ok(parse_properties(&lines.collect::<Vec<_>>().join("\n"))?)
    }
}

/// Waits until the node is enabled, and runs its process once.
pub(super) async fn run(
    node: &RefCell<Node>,
    clock: Clock,
    firewall: &Firewall,
) -> turmoil::Result {
    if !node.borrow().failures.is_empty() {
        sleep(RESTART_DELAY).await;
    }
    while !node.borrow().is_enabled {
        sleep(Duration::from_millis(20)).await;
    }
    let (machine, stop) = (node.borrow().machine, CancellationToken::new());
    node.borrow_mut().is_started = true;
    node.borrow_mut().runtime = Some(Handle::current());
    clock.move_wall(node.borrow().clock_skew_ms);
    node.borrow_mut().clock = Some(clock.clone());
    node.borrow_mut().stop = stop.clone();
    let network = SimNetwork::behind(firewall, &machine.host(), node.borrow().lookup_time);
    let result = match machine {
        Machine::Broker(_) => Box::pin(run_broker(node, clock, network, stop)).await,
        Machine::Controller(_) => Box::pin(run_controller(node, clock, network, stop)).await,
    };
    if let Err(error) = result {
        tracing::info!("{machine} exits: {error}");
        node.borrow_mut().failures.push(error.to_string());
    }
    node.borrow_mut().exit.get_or_insert(Exit::Process);
    pending().await
}

async fn run_broker(
    node: &RefCell<Node>,
    clock: Clock,
    network: SimNetwork,
    stop: CancellationToken,
) -> Result<()> {
    let config = BrokerConfig::load(&node.borrow().config()?)?;
    let disk = AnyDir::new(node.borrow().data.clone());
    let (flusher, flushes) = Flusher::borrowed();
    let mut environment = environment(&clock, vec![disk.clone()], flusher, network);
    environment.archive = node.borrow().store();
    let serve = async {
        let broker = Broker::start(config, environment).await?;
        node.borrow_mut().process = Some(Process::Broker(Arc::downgrade(broker.services())));
        if let Some(failure) = stop.run_until_cancelled(broker.failed()).await {
            bail!("{failure}");
        }
        broker.stop().await;
        Ok(())
    };
    tokio::select! {
        result = serve => result,
        result = flush(node, &disk, flushes) => result,
    }
}

/// Stands in for a broker's flush threads. Never returns.
async fn flush(node: &RefCell<Node>, disk: &AnyDir, mut flushes: Flushes) -> Result<()> {
    while let Some(due) = flushes.next().await {
        let (time, activity) = (node.borrow().sync_time, Arc::clone(disk.activity()));
        tokio::spawn(async move {
            sleep(time).await;
            due.run();
            // Simulated time stands still during the sync, so replace what the broker measured.
            activity.take_flush_time();
            activity.flushed(time);
        });
    }
    pending().await
}

async fn run_controller(
    node: &RefCell<Node>,
    clock: Clock,
    network: SimNetwork,
    stop: CancellationToken,
) -> Result<()> {
    let config = ControllerConfig::load(&node.borrow().config()?)?;
    let environment = Environment {
        dir: AnyDir::new(node.borrow().data.clone()),
        network: Arc::new(network),
        http_client: |network: &SimNetwork, timeout, _| {
            Client::with_transport(network.new_pool(timeout))
        },
        archive: node.borrow().store(),
        threads: Threads::SlowDisk {
            after: CONTROLLER_SLOW_AFTER,
            sync: node.borrow().sync_time,
        },
    };
    let controller = Controller::start_in(environment, config, clock).await?;
    let (quorum, active) = (controller.quorum().clone(), controller.active().clone());
    let archive = Box::new(controller.archive().clone());
    node.borrow_mut().process = Some(Process::Controller(quorum, active, archive));
    if let Some(ended) = stop.run_until_cancelled(controller.failed()).await {
        bail!("{}", ended.what);
    }
    controller.stop().await;
    Ok(())
}
