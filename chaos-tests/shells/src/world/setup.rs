//! Builds the cluster and the clients that a plan describes.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;

use super::shared::Shared;
use super::{client, operator, outsider, watchers};
use crate::cluster::{CONTROLLERS, Machine, Properties, Setup, Simulation, SyncTime, broker_host};
use crate::disk::Lie;
use crate::plan::{CLIENTS, Kind, Plan, client_host};

/// The length of one simulation step.
pub(super) const TICK: Duration = Duration::from_millis(2);

/// Returns a simulation whose nodes are already formatted. The nodes start in the simulation's
/// first step.
pub(super) fn simulation(shared: &Arc<Shared>, lie: Option<Lie>) -> Result<Simulation> {
    let plan = &shared.plan;
    let mut machines = Vec::from(CONTROLLERS.map(Machine::Controller));
    if plan.kind == Kind::Brokers {
        machines.extend(plan.brokers().map(Machine::Broker));
    }
    let mut simulation = Simulation::new(Setup {
        seed: plan.seed,
        machines,
        tick: TICK,
        time_limit: Duration::from_secs(3_600),
        max_latency: plan.latency,
        is_shuffled: plan.shuffled,
        has_partitions: true,
        wall_offset: Duration::ZERO,
    });
    let cluster = simulation.cluster();
    for &machine in cluster.machines() {
        let mut node = cluster.node(machine);
        let is_broker = matches!(machine, Machine::Broker(_));
        node.disk.lie = lie.filter(|lie| (*lie == Lie::RecordsAreSynced) == is_broker);
        node.properties.extend(properties(plan, machine));
        node.sync_time = SyncTime::UpTo(plan.slowest_write);
        if let Machine::Controller(id) = machine {
            let shared = Arc::clone(shared);
            node.on_start = Some(Rc::new(move |process| {
                watchers::spawn(&shared, id, process)
            }));
        }
        node.format()?;
    }
    cluster.start(cluster.machines());
    add_clients(&mut simulation, shared);
    Ok(simulation)
}

/// Adds the hosts that send requests.
fn add_clients(simulation: &mut Simulation, shared: &Arc<Shared>) {
    match shared.plan.kind {
        Kind::Controllers => {
            for id in shared.plan.brokers() {
                let shared = Arc::clone(shared);
                simulation.add_host(&broker_host(id), move |cluster| {
                    outsider::run(cluster, Arc::clone(&shared), id)
                });
            }
        }
        Kind::Brokers => {
            for id in CLIENTS {
                let shared = Arc::clone(shared);
                simulation.add_host(&client_host(id), move |cluster| {
                    client::run(cluster, Arc::clone(&shared), id)
                });
            }
        }
    }
    if shared.plan.replaces_controllers() {
        let shared = Arc::clone(shared);
        simulation.add_host(operator::HOST, move |cluster| {
            operator::run(cluster, Arc::clone(&shared))
        });
    }
}

/// Returns a node's settings, with timeouts short enough to expire within a run.
fn properties(plan: &Plan, machine: Machine) -> Properties {
    let millis = |time: Duration| time.as_millis().to_string();
    let mut lines = match machine {
        Machine::Controller(_) => Properties::from([
            ("leader.election.replica.wait.ms", "2000".to_owned()),
            ("auto.leader.rebalance.enable", "false".to_owned()),
            (
                "metadata.log.max.records.between.snapshots",
                plan.quorum.snapshot_entries.to_string(),
            ),
            (
                "metadata.log.kept.after.snapshot",
                plan.quorum.kept_entries.to_string(),
            ),
        ]),
        Machine::Broker(id) => Properties::from([
            ("log.dirs", "/one,/two".to_owned()),
            ("log.journal.bytes", "131072".to_owned()),
            ("broker.heartbeat.interval.ms", "500".to_owned()),
            ("replica.lag.time.max.ms", millis(plan.replica_lag)),
            (
                "replica.high.watermark.checkpoint.interval.ms",
                millis(plan.checkpoints),
            ),
            ("num.replica.fetchers", id.to_string()),
            ("controlled.shutdown.timeout.ms", "3000".to_owned()),
        ]),
    };
    lines.insert("broker.session.timeout.ms", "4000".to_owned());
    if plan.has_balancer {
        lines.insert("balancer.mode", "balance".to_owned());
        // Make the balancer's wait shorter than many outages, so that the balancer replaces
        // replicas during a run.
        lines.insert("balancer.replace.after.ms", "1000".to_owned());
    }
    lines
}
