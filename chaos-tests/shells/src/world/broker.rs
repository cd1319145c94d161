//! A whole `kuorum-broker` process. Only its disk, network, clock and flush threads are simulated.

use std::error::Error;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kuorum_broker::api::services::BrokerServices;
use kuorum_broker::broker::{Broker, Environment};
use kuorum_broker::cluster::control_runtime::ControlRuntime;
use kuorum_broker::loggers::Loggers;
use kuorum_broker::tls::Certificates;
use kuorum_metadata::config_def::{BrokerConfig, parse_properties};
use kuorum_protocol::DirectoryId;
use kuorum_storage::journal::JOURNAL;
use kuorum_storage::{AnyDir, Dir, Flusher, Flushes, LogDirs, LogDirsError};
use kuorum_transport::http::client::Client;
use kuorum_transport::{Clock, Ended, Supervisor};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Cluster;
use super::controller::CLUSTER;
use crate::disk::Disk;
use crate::network::{PORT, SimNetwork};
use crate::plan::{CONTROLLERS, Machine, broker_host, controller_host};

/// Where clients connect.
pub(crate) const CLIENT_PORT: u16 = 9092;
pub(crate) const INTERNAL_PORT: u16 = 9094;
pub(crate) const HTTP_PORT: u16 = 8080;
/// The log directories of a broker, both on its one disk.
const DIRECTORIES: [&str; 2] = ["one", "two"];

/// The driver's handles to a running process.
pub(crate) struct Running {
    /// Weak, because a broker closes its logs only when nothing else refers to them.
    pub(crate) services: Weak<BrokerServices>,
    pub(crate) clock: Clock,
    /// Begins a controlled shutdown.
    pub(crate) leave: CancellationToken,
}

/// Formats a broker's log directories.
pub(crate) fn format(disk: &Disk, id: i32) -> Result<(), LogDirsError> {
    for (dir, number) in DIRECTORIES.iter().zip(1..) {
        LogDirs::format(
            &disk.subdirectory(dir),
            CLUSTER,
            id,
            directory_id(id, number),
        )?;
    }
    Ok(())
}

/// Whether one of the log directories on this disk has a journal.
pub(crate) fn has_journal(disk: &impl Dir) -> bool {
    DIRECTORIES
        .iter()
        .any(|dir| disk.subdirectory(dir).open(JOURNAL).is_ok())
}

fn directory_id(broker: i32, number: u128) -> DirectoryId {
    DirectoryId(Uuid::from_u128(1_000 * broker as u128 + number))
}

/// Runs until the host crashes. Instead of exiting, the process reports to the driver and waits.
pub(crate) async fn run(cluster: Arc<Cluster>, id: i32) -> turmoil::Result {
    let machine = Machine::Broker(id);
    let clock = Clock::seeded(cluster.number(100 + id as u64));
    if let Some(elapsed) = turmoil::sim_elapsed() {
        clock.move_wall(elapsed.as_millis() as i64);
    }
    match start(&cluster, id, &clock).await {
        Err(error) => cluster.ended(machine, Ended::fatal(format!("cannot start: {error}"))),
        Ok(broker) => {
            let leave = CancellationToken::new();
            let running = Running {
                services: Arc::downgrade(broker.services()),
                clock,
                leave: leave.clone(),
            };
            cluster.broker_started(id, running);
            tokio::select! {
                failure = broker.failed() => cluster.ended(machine, Ended::fatal(failure.to_string())),
                () = leave.cancelled() => {
                    broker.stop().await;
                    cluster.left(machine);
                }
            }
        }
    }
    pending().await
}

async fn start(cluster: &Arc<Cluster>, id: i32, clock: &Clock) -> Result<Broker, Box<dyn Error>> {
    let disk = cluster.disk(Machine::Broker(id));
    let values = BrokerConfig::load(&parse_properties(&properties(cluster, id))?)?;
    let (flusher, flushes) = Flusher::borrowed();
    tokio::spawn(flush(
        flushes,
        clock.clone(),
        cluster.plan.slowest_write.as_millis() as u64,
    ));
    let disks = DIRECTORIES.map(|dir| AnyDir::new(disk.subdirectory(dir)));
    let environment = environment(clock, disks.into(), flusher, SimNetwork::default());
    Ok(Broker::start(values, environment).await?)
}

/// The dependencies of a broker that runs entirely on its host's runtime.
pub(crate) fn environment(
    clock: &Clock,
    disks: Vec<AnyDir>,
    flusher: Flusher,
    network: SimNetwork,
) -> Environment<SimNetwork> {
    let http = Client::with_transport(network.clone());
    Environment {
        clock: clock.clone(),
        disks,
        archive: None,
        flusher,
        network: Arc::new(network),
        heartbeat_runtime: ControlRuntime::current(http.clone()),
        metadata_runtime: ControlRuntime::current(http.clone()),
        certificates: Certificates::default(),
        broker_http: http.clone(),
        http,
        supervisor: Supervisor::new(),
        loggers: Loggers::shared(),
    }
}

/// Returns the broker's properties, with timeouts short enough to expire within a run.
fn properties(cluster: &Cluster, id: i32) -> String {
    let voters: Vec<String> = CONTROLLERS
        .iter()
        .map(|id| format!("{id}@{}:{PORT}", controller_host(*id)))
        .collect();
    let host = broker_host(id);
    format!(
        "node.id={id}\n\
         controller.quorum.voters={}\n\
         log.dirs=/one,/two\n\
         log.journal.bytes=131072\n\
         audit.log.enable=false\n\
         listeners=CLIENT://0.0.0.0:{CLIENT_PORT},INTERNAL://0.0.0.0:{INTERNAL_PORT}\n\
         advertised.listeners=CLIENT://{host}:{CLIENT_PORT},INTERNAL://{host}:{INTERNAL_PORT}\n\
         http.listener=0.0.0.0:{HTTP_PORT}\n\
         broker.session.timeout.ms=4000\n\
         broker.heartbeat.interval.ms=500\n\
         replica.lag.time.max.ms={}\n\
         replica.high.watermark.checkpoint.interval.ms={}\n\
         num.replica.fetchers={id}\n\
         controlled.shutdown.timeout.ms=3000\n",
        voters.join(","),
        cluster.plan.replica_lag.as_millis(),
        cluster.plan.checkpoints.as_millis(),
    )
}

/// Flushes each dirty log after a random delay.
async fn flush(mut flushes: Flushes, clock: Clock, slowest_millis: u64) {
    while let Some(due) = flushes.next().await {
        let clock = clock.clone();
        tokio::spawn(async move {
            let wait = clock.random_below(slowest_millis + 1);
            clock.sleep(Duration::from_millis(wait)).await;
            due.run();
        });
    }
}
