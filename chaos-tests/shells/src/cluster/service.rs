//! A machine's service manager, which runs a whole broker or controller from its properties file.
//! Only the disk, network, clock and threads are simulated.

use std::cell::RefCell;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use kuorum_broker::broker::{Broker, Environment as BrokerEnvironment};
use kuorum_broker::cluster::control_runtime::ControlRuntime;
use kuorum_broker::loggers::Loggers;
use kuorum_broker::tls::Certificates;
use kuorum_controller::controller::{Controller, Environment as ControllerEnvironment};
use kuorum_controller::quorum::Threads;
use kuorum_metadata::config_def::{BrokerConfig, ControllerConfig};
use kuorum_process::{Ended, Supervisor};
use kuorum_storage::{AnyDir, Flusher, Flushes};
use kuorum_transport::Clock;
use kuorum_transport::http::client::Client;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Cluster;
use super::machine::Machine;
use super::node::{Exit, Node, Process, SyncTime};
use crate::network::SimNetwork;

/// How long the service manager waits before it restarts a process that failed.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// How often to check whether a test has changed a broker's simulated sync time. The disk becomes
/// slow at most this long after the change.
const SYNC_TIME_CHECK: Duration = Duration::from_millis(250);
/// A controller's disk is fast for this long after its start, so that it can become active first.
pub(crate) const CONTROLLER_SLOW_AFTER: Duration = Duration::from_secs(5);

/// One run of a node's process.
struct Service<'a> {
    node: &'a RefCell<Node>,
    clock: Clock,
    network: SimNetwork,
    stop: CancellationToken,
}

/// Waits until the node is enabled, and runs its process once.
pub(super) async fn run(cluster: &Cluster, machine: Machine) -> turmoil::Result {
    let (node, clock) = (&cluster.nodes[&machine], cluster.clock());
    if !node.borrow().failures.is_empty() {
        sleep(RESTART_DELAY).await;
    }
    while !node.borrow().is_enabled {
        sleep(Duration::from_millis(20)).await;
    }
    let service = {
        let mut state = node.borrow_mut();
        clock.move_wall(state.clock_skew_ms);
        state.is_started = true;
        state.runtime = Some(Handle::current());
        state.clock = Some(clock.clone());
        state.stop = CancellationToken::new();
        Service {
            node,
            clock,
            network: cluster.network_with(&machine.host(), state.lookup_time),
            stop: state.stop.clone(),
        }
    };
    let result = match machine {
        Machine::Broker(_) => Box::pin(service.run_broker()).await,
        Machine::Controller(_) => Box::pin(service.run_controller()).await,
    };
    let cannot_start = |error| Some(Ended::fatal(format!("cannot start: {error}")));
    if let Some(failure) = result.unwrap_or_else(cannot_start) {
        node.borrow_mut().fail(failure);
    }
    node.borrow_mut().exit.get_or_insert(Exit::Process);
    pending().await
}

impl Service<'_> {
    /// Runs a broker until it stops. Returns the failure that ended it, if any, or an error if it
    /// did not start.
    async fn run_broker(&self) -> Result<Option<Ended>> {
        let config = BrokerConfig::load(&self.node.borrow().config()?)?;
        let directories = self.node.borrow().directories();
        let disks: Vec<_> = directories.into_iter().map(AnyDir::new).collect();
        let (flusher, flushes) = Flusher::borrowed();
        let http = Client::with_transport(self.network.clone());
        let environment = BrokerEnvironment {
            clock: self.clock.clone(),
            disks: disks.clone(),
            archive: self.node.borrow().store(),
            flusher,
            network: Arc::new(self.network.clone()),
            heartbeat_runtime: ControlRuntime::current(http.clone()),
            metadata_runtime: ControlRuntime::current(http.clone()),
            certificates: Certificates::default(),
            broker_http: http.clone(),
            http,
            supervisor: Supervisor::new(),
            loggers: Loggers::shared(),
        };
        let serve = async {
            let broker = Broker::start(config, environment).await?;
            self.started(Process::Broker(Arc::downgrade(broker.services())));
            if let Some(failure) = self.stop.run_until_cancelled(broker.failed()).await {
                return Ok(Some(Ended::fatal(failure.to_string())));
            }
            broker.stop().await;
            Ok(None)
        };
        tokio::select! {
            result = serve => result,
            result = self.flush(&disks, flushes) => result,
            result = self.show_slow_syncs(&disks) => result,
        }
    }

    /// Keeps a sync in flight while the disk is slow, so that the broker can detect the disk as
    /// hung. Never returns.
    async fn show_slow_syncs<T>(&self, disks: &[AnyDir]) -> T {
        loop {
            let sync_time = self.node.borrow().sync_time;
            match sync_time {
                SyncTime::Exactly(time) if !time.is_zero() => {
                    let activities = disks.iter().map(AnyDir::activity);
                    join_all(activities.map(|activity| activity.simulate_sync(sleep(time)))).await;
                }
                _ => sleep(SYNC_TIME_CHECK).await,
            }
        }
    }

    /// Stands in for a broker's flush threads. Never returns.
    async fn flush<T>(&self, disks: &[AnyDir], mut flushes: Flushes) -> T {
        while let Some(due) = flushes.next().await {
            let time = match self.node.borrow().sync_time {
                SyncTime::Exactly(time) => time,
                SyncTime::UpTo(most) => {
                    Duration::from_millis(self.clock.random_below(most.as_millis() as u64 + 1))
                }
            };
            let activities: Vec<_> = disks.iter().map(|it| Arc::clone(it.activity())).collect();
            tokio::spawn(async move {
                sleep(time).await;
                due.run();
                // Simulated time stands still during the sync, so replace the duration that the
                // broker measured with the simulated duration.
                for activity in activities {
                    activity.take_flush_time();
                    activity.flushed(time);
                }
            });
        }
        pending().await
    }

    /// Runs a controller until it stops. Returns the failure that ended it, if any, or an error if
    /// it did not start.
    async fn run_controller(&self) -> Result<Option<Ended>> {
        let config = ControllerConfig::load(&self.node.borrow().config()?)?;
        let environment = ControllerEnvironment {
            dir: AnyDir::new(self.node.borrow().directories().remove(0)),
            network: Arc::new(self.network.clone()),
            http_client: |network: &SimNetwork, timeout, _| {
                Client::with_transport(network.new_pool(timeout))
            },
            archive: self.node.borrow().store(),
            threads: match self.node.borrow().sync_time {
                SyncTime::Exactly(sync) => Threads::SlowDisk {
                    after: CONTROLLER_SLOW_AFTER,
                    sync,
                },
                SyncTime::UpTo(slowest_write) => Threads::Borrowed { slowest_write },
            },
        };
        let start = Controller::start_in(environment, config, self.clock.clone());
        let controller = Box::pin(start).await?;
        let (quorum, active) = (controller.quorum().clone(), controller.active().clone());
        let archive = Box::new(controller.archive().clone());
        self.started(Process::Controller(quorum, active, archive));
        let failure = self.stop.run_until_cancelled(controller.failed()).await;
        if failure.is_none() {
            controller.stop().await;
        }
        Ok(failure)
    }

    fn started(&self, process: Process) {
        let on_start = self.node.borrow().on_start.clone();
        if let Some(on_start) = on_start {
            on_start(&process);
        }
        self.node.borrow_mut().process = Some(process);
    }
}
