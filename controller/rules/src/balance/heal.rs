//! The balancer's highest-priority goal: replacing the replicas on brokers that are being
//! decommissioned, and on brokers and log directories that stay offline.

use super::BalancerGoal;
use super::blocker::Obstacle;
use super::model::{Model, Node, Part};
use super::settings::Mode;
use super::standings::Standing;

/// What the balancer does with a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stays,
    /// The replica is offline, but the balancer does not replace it yet, for the reason given in
    /// the field.
    Awaited(Obstacle),
    Replaced,
}

/// Plans a move for every partition that has a replica to replace. Partitions with the fewest
/// in-sync replicas come first.
pub(super) fn replace_replicas(model: &mut Model<'_>) {
    let is_affected = |part: &usize| {
        let part = &model.parts[*part];
        let stays = |node: &usize| fate(&model.nodes[*node], part) == Fate::Stays;
        part.running.is_some() || !part.replicas.iter().all(stays)
    };
    let mut affected: Vec<usize> = (0..model.parts.len()).filter(is_affected).collect();
    affected.sort_by_key(|part| model.parts[*part].image.isr.len());
    for part in affected {
        heal(model, part);
        if model.parts[part].running.is_some() && !model.parts[part].is_planned {
            check_progress(model, part);
        }
    }
}

fn fate(node: &Node<'_>, part: &Part<'_>) -> Fate {
    let wait = match node.standing {
        Standing::Decommissioning => return Fate::Replaced,
        _ if is_usable(node, part) => return Fate::Stays,
        Standing::Draining => return Fate::Awaited(Obstacle::Draining),
        Standing::Serving => node.directory_wait,
        Standing::Out | Standing::Lost => node.broker_wait,
    };
    match wait.is_zero() {
        true => Fate::Replaced,
        false => Fate::Awaited(Obstacle::Waiting(wait)),
    }
}

/// Whether the broker `node` is up and, if it has a replica of the partition `part`, the log
/// directory that holds the replica is online.
fn is_usable(node: &Node<'_>, part: &Part<'_>) -> bool {
    let directory = part.image.directory(node.broker.id);
    node.is_up && directory.is_none_or(|directory| node.broker.directories.contains(&directory))
}

fn heal(model: &mut Model<'_>, part: usize) {
    let replicas = model.parts[part].replicas.clone();
    let is_decommissioning =
        |node: &usize| model.nodes[*node].standing == Standing::Decommissioning;
    let for_decommission = replicas.iter().any(is_decommissioning)
        || model.parts[part].running == Some(BalancerGoal::Decommission);
    let goal = match (for_decommission, model.settings.mode) {
        (true, _) => BalancerGoal::Decommission,
        (false, Mode::Off) => return,
        (false, Mode::Heal | Mode::Balance) => BalancerGoal::Heal,
    };
    let mut leaving = Vec::new();
    for node in replicas {
        match fate(&model.nodes[node], &model.parts[part]) {
            Fate::Stays => {}
            Fate::Awaited(obstacle) => {
                model.block(model.nodes[node].broker.id, obstacle, Some(part))
            }
            Fate::Replaced => leaving.push(node),
        }
    }
    if leaving.is_empty() {
        return;
    }
    // A move finishes only when all its target replicas are in sync, so one move must replace all
    // of the partition's dead replicas. Replicas on brokers that are being decommissioned but still
    // run can wait for a later move.
    let (alive, dead): (Vec<usize>, Vec<usize>) = leaving
        .iter()
        .partition(|node| is_usable(&model.nodes[**node], &model.parts[part]));
    let obstacle = match replace(model, part, &leaving) {
        Ok(target) => return model.propose(part, target, goal),
        Err(obstacle) => obstacle,
    };
    if !dead.is_empty()
        && let Ok(target) = replace(model, part, &dead)
    {
        model.propose(part, target, goal);
        leaving = alive;
    }
    for node in leaving {
        model.block(model.nodes[node].broker.id, obstacle, Some(part));
    }
}

/// Returns the partition's replica list with each broker in `leaving` replaced by another broker.
fn replace(model: &Model<'_>, part: usize, leaving: &[usize]) -> Result<Vec<usize>, Obstacle> {
    let part = &model.parts[part];
    if is_moved_by_operator(part) {
        return Err(Obstacle::OperatorMove);
    }
    let mut kept = part.replicas.clone();
    kept.retain(|node| !leaving.contains(node));
    let mut target = part.replicas.clone();
    for replica in target.iter_mut().filter(|node| leaving.contains(node)) {
        *replica = choose(model, part, &kept)?;
        kept.push(*replica);
    }
    match model.keeps_min_racks(part, &target) {
        true => Ok(target),
        false => Err(Obstacle::TooFewRacks),
    }
}

#[cfg_attr(feature = "mutations", without(BalancerTakesOperatorMoves => false))]
fn is_moved_by_operator(part: &Part<'_>) -> bool {
    part.image.is_reassigning() && part.running.is_none()
}

#[cfg_attr(feature = "mutations", without(BalancerMovesLeaderless => true))]
fn has_leader(part: &Part<'_>) -> bool {
    part.image.leader.is_some()
}

/// Chooses the broker for one new replica of a partition whose other replicas are on the brokers
/// `kept`. A rack that `min.insync.racks` needs comes first. Next it prefers a broker that still has a
/// replica which a running move would remove, because no data needs to be copied there. If there is
/// none, the brokers with enough room are compared by disk usage, rack, running moves and replica
/// counts, in that order.
fn choose(model: &Model<'_>, part: &Part<'_>, kept: &[usize]) -> Result<usize, Obstacle> {
    let nodes = model.nodes.iter().enumerate();
    let candidates = nodes.filter(|(position, node)| {
        node.standing == Standing::Serving && !kept.contains(position) && is_usable(node, part)
    });
    if candidates.clone().next().is_none() {
        return Err(Obstacle::NoBroker);
    }
    if !has_leader(part) {
        return Err(Obstacle::NoLeader);
    }
    let size = part.size.ok_or(Obstacle::SizesUnknown)?;
    // A broker keeps its replica until a move away from it has finished. If such a broker is chosen
    // as a target again, no data needs to be copied.
    let must_copy = |node: &Node<'_>| !part.image.replicas.contains(&node.broker.id);
    let best = candidates
        .clone()
        .filter(|(_, node)| !must_copy(node) || node.has_room(size, BalancerGoal::Heal))
        .min_by_key(|(position, node)| {
            (
                !model.adds_needed_rack(part, kept, *position),
                must_copy(node),
                !node.has_room(size, BalancerGoal::Disk),
                model.rack_mates(*position, kept, *position),
                node.is_busy(),
                model.topic_count(part.topic, *position),
                node.replicas,
            )
        });
    match best {
        Some((position, _)) => Ok(position),
        None if candidates.clone().all(|(_, node)| node.has_reported) => Err(Obstacle::NoRoom),
        None => Err(Obstacle::SizesUnknown),
    }
}

/// Adds a blocker to the plan if this running replica move will not finish by itself, so that the
/// operator is told about it.
fn check_progress(model: &mut Model<'_>, position: usize) {
    let part = &model.parts[position];
    let obstacle = if !has_leader(part) {
        Obstacle::NoLeader
    } else if !part
        .replicas
        .iter()
        .all(|node| is_usable(&model.nodes[*node], part))
    {
        Obstacle::ReplicaOut
    } else if model.standings.is_stalled(part.topic_id, part.index) {
        Obstacle::Stalled
    } else {
        return;
    };
    let image = part.image;
    for broker in &image.removing_replicas {
        model.block(*broker, obstacle, Some(position));
    }
}
