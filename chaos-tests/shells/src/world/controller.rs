//! A controller process, wired as `Controller::start` does. Only its disk, network and clock are
//! simulated.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use kuorum_controller::active::Active;
use kuorum_controller::broker_client::BrokerClient;
use kuorum_controller::quorum::{
    ControllerId, Identity, Next, Published, Quorum, QuorumConfig, Threads,
};
use kuorum_controller::rpc::{self, Rpc};
use kuorum_controller::{balancer, ticker};
use kuorum_metadata::control::heartbeats::Timings;
use kuorum_protocol::DirectoryId;
use kuorum_storage::Dir;
use kuorum_transport::http::client::Client;
use kuorum_transport::{Clock, Ended, Supervisor, http};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::Cluster;
use crate::network::{PORT, SimNetwork, Socket};
use crate::plan::{CONTROLLERS, Machine, controller_host};

/// The cluster id.
pub(crate) const CLUSTER: &str = "under-turmoil";
/// A connection limit that no run reaches.
const CONNECTIONS: usize = 4_096;
/// Shorter than in production, so that brokers that are cut off are fenced within a run.
const TIMINGS: Timings = Timings {
    session_timeout: Some(Duration::from_secs(4)),
    disconnect_grace: Duration::from_millis(250),
    replica_wait: Duration::from_secs(2),
};

/// The driver's handles to a running process.
pub(crate) struct Running {
    pub(crate) quorum: Quorum,
    pub(crate) active: Active,
    pub(crate) clock: Clock,
}

/// Runs until the host crashes. Instead of exiting, the process reports to the driver and waits.
pub(crate) async fn run(cluster: Arc<Cluster>, id: ControllerId) -> turmoil::Result {
    let supervisor = Supervisor::new();
    let ended = match start(&cluster, id, &supervisor).await {
        Ok(()) => supervisor.reported().await,
        Err(error) => Ended::fatal(format!("cannot start: {error}")),
    };
    cluster.ended(Machine::Controller(id), ended);
    pending().await
}

async fn start(
    cluster: &Arc<Cluster>,
    id: ControllerId,
    supervisor: &Supervisor,
) -> Result<(), Box<dyn std::error::Error>> {
    let disk = cluster.disk(Machine::Controller(id)).clone();
    // Each replacement of the disk is a directory of its own.
    let generation = cluster.generation(id);
    let data = disk.subdirectory(&format!("data-{generation}"));
    for dir in [&disk, &data] {
        dir.create()?;
        dir.sync_parent()?;
    }
    let clock = Clock::seeded(cluster.number(id));
    if let Some(elapsed) = turmoil::sim_elapsed() {
        clock.move_wall(elapsed.as_millis() as i64);
    }
    let identity = Identity {
        cluster_id: CLUSTER.to_owned(),
        controller_id: id,
        directory_id: directory_id(id, generation),
    };
    let quorum = Quorum::open(
        data,
        identity,
        cluster.plan.quorum.clone(),
        Client::with_transport(SimNetwork::default()),
        clock.clone(),
        supervisor.clone(),
        Threads::Borrowed {
            slowest_write: cluster.plan.slowest_write,
        },
    )
    .await?;
    let active = Active::new(
        quorum.clone(),
        clock.clone(),
        TIMINGS,
        settings(cluster),
        Vec::new(),
    );
    let going_down = CancellationToken::new();
    let rpc = Rpc {
        active: active.clone(),
        quorum: quorum.clone(),
        clock: clock.clone(),
        going_down: going_down.clone(),
    };
    // This simulation has no admin API, so there are no forwarded requests to serve.
    let router = rpc::router(rpc, Router::new());
    tokio::spawn(http::serve(
        Socket::bind(PORT).await?,
        CONNECTIONS,
        router,
        clock.clone(),
        going_down,
    ));
    tokio::spawn(active.clone().run());
    let (founder, voters) = (quorum.clone(), voters());
    tokio::spawn(async move { founder.bootstrap(voters).await });
    let heartbeat = QuorumConfig::default().heartbeat_interval;
    tokio::spawn(ticker::run(active.clone(), clock.clone(), heartbeat, None));
    if cluster.plan.has_balancer {
        let brokers =
            BrokerClient::new(Client::with_transport(SimNetwork::default()), clock.clone());
        tokio::spawn(balancer::run(active.clone(), brokers, clock.clone()));
    }
    tokio::spawn(watch_log(
        Arc::clone(cluster),
        id,
        Arc::clone(quorum.published()),
    ));
    tokio::spawn(watch_epochs(Arc::clone(cluster), id, active.clone()));
    cluster.started(
        id,
        Running {
            quorum,
            active,
            clock,
        },
    );
    Ok(())
}

pub(crate) fn directory_id(id: ControllerId, generation: u64) -> DirectoryId {
    DirectoryId(Uuid::from_u64_pair(generation, id))
}

/// The cluster-wide settings of the controllers' files. The balancer waits less than many outages
/// last.
fn settings(cluster: &Cluster) -> BTreeMap<String, String> {
    let settings = [
        ("balancer.mode", "balance"),
        ("balancer.replace.after.ms", "1000"),
    ];
    let settings = settings.into_iter().filter(|_| cluster.plan.has_balancer);
    settings
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn voters() -> BTreeMap<ControllerId, String> {
    CONTROLLERS
        .iter()
        .map(|id| (*id, format!("{}:{PORT}", controller_host(*id))))
        .collect()
}

/// Records every entry that this controller applies.
async fn watch_log(cluster: Arc<Cluster>, id: ControllerId, published: Arc<Published>) {
    let who = controller_host(id);
    let mut applied = published.watch();
    let mut next = 0;
    loop {
        applied.mark_unchanged();
        match published.next(next, usize::MAX) {
            // Another controller has already recorded the entries that the snapshot covers.
            Next::Image(_, end) => {
                cluster.history.lock().tally.snapshots += 1;
                next = end;
            }
            Next::Entries(entries, end) => {
                let mut history = cluster.history.lock();
                for (offset, records) in entries {
                    history.applied(&who, offset, records);
                }
                next = next.max(end);
            }
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// Records the epochs in which this controller is active.
async fn watch_epochs(cluster: Arc<Cluster>, id: ControllerId, active: Active) {
    let mut office = active.watch();
    loop {
        let held = *office.borrow_and_update();
        if let Some(epoch) = held {
            cluster.history.lock().in_office(id, epoch);
        }
        if office.changed().await.is_err() {
            return;
        }
    }
}
