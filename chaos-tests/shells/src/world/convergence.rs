//! Whether the nodes and clients of a run have reached the same state, and whether that state is
//! correct.

use super::client;
use super::shared::Shared;
use crate::cluster::{BROKERS, CONTROLLERS, Cluster, Machine, broker_host};
use crate::plan::{CLIENTS, Kind, client_host};
use crate::replicas;

/// Returns why the cluster has not converged yet, or `None` if it has.
pub(super) fn apart(cluster: &Cluster, shared: &Shared) -> Option<String> {
    let (plan, progress) = (&shared.plan, shared.progress.lock());
    let controllers = cluster.controllers();
    if controllers.len() < CONTROLLERS.len() {
        return Some("not all controllers run".to_owned());
    }
    let mut members = controllers.values().map(|(quorum, _)| quorum.status());
    if progress.is_replacing || members.any(|it| it.is_changing) {
        return Some("a change of the voters has not finished".to_owned());
    }
    for host in askers(plan.kind) {
        if progress.probed.get(&host).copied().unwrap_or_default() < progress.orders.probe {
            return Some(format!("{host} has not completed its probe"));
        }
    }
    let ends: Vec<i64> = controllers
        .values()
        .map(|(quorum, _)| quorum.published().applied_end())
        .collect();
    if ends.iter().any(|end| *end != ends[0]) {
        return Some(format!("the controllers have applied {ends:?} entries"));
    }
    let offices = controllers.values();
    let offices = offices.filter(|(_, active)| active.epoch().is_some());
    let offices = offices.count();
    if offices != 1 {
        return Some(format!("{offices} controllers are active"));
    }
    for id in plan.brokers() {
        let reached = match plan.kind {
            Kind::Controllers => progress.followed.get(&id).map(|followed| followed.0),
            Kind::Brokers => cluster.applied(Machine::Broker(id)).ok().map(|it| it.0),
        };
        if reached.unwrap_or(-1) + 1 != ends[0] {
            return Some(format!(
                "broker {id} has followed to {reached:?} of {}",
                ends[0]
            ));
        }
    }
    drop(progress);
    match plan.kind {
        Kind::Controllers => None,
        Kind::Brokers => records_apart(cluster, shared),
    }
}

/// Returns the hosts that send requests.
fn askers(kind: Kind) -> Vec<String> {
    match kind {
        Kind::Controllers => BROKERS.iter().map(|id| broker_host(*id)).collect(),
        Kind::Brokers => CLIENTS.iter().map(|id| client_host(*id)).collect(),
    }
}

/// Describes a replica or consumer that has not reached the log end, if there is one.
fn records_apart(cluster: &Cluster, shared: &Shared) -> Option<String> {
    let brokers = cluster.brokers();
    let image = brokers.values().next()?.metadata.image();
    let ends = match replicas::ends(&image, &brokers) {
        Ok(ends) => ends,
        Err(missing) => return Some(missing),
    };
    let ledger = shared.ledger.lock();
    let waiting = ledger.waiting();
    if waiting > 0 {
        return Some(format!("{waiting} records have no answer"));
    }
    for place in client::places() {
        let Some(end) = ends.get(&place) else {
            return Some(format!("there is no {place:?}"));
        };
        for host in askers(shared.plan.kind) {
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

/// Compares all nodes' metadata and logs. The nodes must already have applied the same metadata
/// entries.
pub(super) fn compare(cluster: &Cluster, shared: &Shared) -> Result<(), String> {
    let history = shared.history.lock();
    history.check()?;
    let image = history.image();
    let built = image.digest();
    let mut digests = Vec::new();
    for &machine in cluster.machines() {
        let applied = cluster.applied(machine);
        let (_, image) = applied.map_err(|error| format!("same-image: {error}"))?;
        digests.push((machine.host(), image.digest()));
    }
    for (id, (_, image)) in &shared.progress.lock().followed {
        digests.push((broker_host(*id), image.digest()));
    }
    for (who, digest) in digests {
        if digest != built {
            return Err(format!(
                "same-image: {who} has {digest:016x}, the log builds {built:016x}"
            ));
        }
    }
    if shared.plan.kind == Kind::Brokers {
        let logs = replicas::contents(&image, &cluster.brokers())?;
        shared.ledger.lock().check(&logs)?;
    }
    Ok(())
}
