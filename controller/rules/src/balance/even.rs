//! Plans the replica moves of `balancer.mode=balance`, which relieve overfull disks, spread
//! replicas across racks, and even out replica counts and preferred leaders. The mode `heal`
//! uses only [`restore_spread`].
//!
//! Replicas are moved one at a time, and only in partitions whose replicas are all in sync.

use std::cmp::Reverse;
use std::ops::Range;

use super::blocker::Obstacle;
use super::model::{Model, Part};
use super::standings::{Pressure, Standing};
use super::{BalancerGoal, OVERFULL, RELIEVED};

/// Moves replicas off overfull disks, largest first. Moves that keep the spread over racks are tried
/// before those that do not.
pub(super) fn relieve_disks(model: &mut Model<'_>) {
    let serving = serving(model);
    for source in serving.iter().copied() {
        if model.nodes[source].pressure != Pressure::Overfull {
            continue;
        }
        let mut parts: Vec<usize> = movable_from(model, 0..model.parts.len(), source).collect();
        parts.retain(|part| model.parts[*part].size > Some(0));
        parts.sort_by_key(|part| Reverse(model.parts[*part].size));
        for keeps_racks in [true, false] {
            for position in parts.iter().copied() {
                if model.is_saturated() {
                    return;
                }
                let part = &model.parts[position];
                if part.is_planned || !model.nodes[source].stays_above(RELIEVED) {
                    continue;
                }
                let mates = |node| model.rack_mates(node, &part.replicas, source);
                let is_allowed = |node| !keeps_racks || mates(node) <= mates(source);
                if let Some(target) = best_target(model, part, source, &serving, is_allowed) {
                    model.propose(position, replaced(part, source, target), BalancerGoal::Disk);
                }
            }
        }
        if model.nodes[source].stays_above(OVERFULL) {
            model.block(model.nodes[source].broker.id, Obstacle::DiskFull, None);
        }
    }
}

/// Where several replicas of a partition share a rack, moves them to racks that hold fewer replicas
/// of that partition.
pub(super) fn spread_over_racks(model: &mut Model<'_>) {
    spread(model, 0..model.parts.len());
}

/// Like [`spread_over_racks`], but only for the partitions whose spread the balancer itself has
/// reduced. Assignments that an operator chose stay as they are.
pub(super) fn restore_spread(model: &mut Model<'_>) {
    let is_reduced = |part: &usize| model.parts[*part].image.spread_reduced;
    let parts = Vec::from_iter((0..model.parts.len()).filter(is_reduced));
    spread(model, parts);
}

fn spread(model: &mut Model<'_>, parts: impl IntoIterator<Item = usize>) {
    let serving = serving(model);
    for position in parts {
        if model.is_saturated() {
            return;
        }
        let part = &model.parts[position];
        let crowding = |node: usize| model.rack_mates(node, &part.replicas, node);
        let sources = part.replicas.iter().copied();
        let sources = sources.filter(|node| model.nodes[*node].standing == Standing::Serving);
        let source = sources.max_by_key(|node| (crowding(*node), model.nodes[*node].replicas));
        let Some(source) = source.filter(|source| is_movable(part) && crowding(*source) > 0) else {
            continue;
        };
        let before = crowding(source);
        let improves = |node| model.rack_mates(node, &part.replicas, source) < before;
        if let Some(target) = best_target(model, part, source, &serving, improves) {
            model.propose(position, replaced(part, source, target), BalancerGoal::Rack);
        }
    }
}

/// Evens out the number of replicas that each broker has of each topic.
pub(super) fn even_out_topics(model: &mut Model<'_>) {
    let serving = serving(model);
    for topic in 0..model.topics.len() {
        let parts = model.topics[topic].parts.clone();
        if parts.len() > 1 {
            even_out(model, parts, &serving, |model, node| {
                model.topic_count(topic, node)
            });
        }
    }
}

/// Evens out the total number of replicas per broker.
pub(super) fn even_out_brokers(model: &mut Model<'_>) {
    let (parts, serving) = (0..model.parts.len(), serving(model));
    even_out(model, parts, &serving, |model, node| {
        model.nodes[node].replicas
    });
}

/// Evens out the preferred leaders by reordering replica lists, which copies no data. This step
/// waits until all other moves have finished, because they also change the preferred leaders. It
/// keeps the order that `leader.preferred.racks` asks for.
pub(super) fn even_out_leaders(model: &mut Model<'_>) {
    if model.copying > 0 {
        return;
    }
    for position in 0..model.parts.len() {
        let part = &model.parts[position];
        let is_serving = |node: usize| model.nodes[node].standing == Standing::Serving;
        let preferred = |rank: usize| model.nodes[part.replicas[rank]].preferred;
        let rack_rank = |rank: usize| model.rack_rank(part, part.replicas[rank]);
        let followers = (1..part.replicas.len())
            .filter(|rank| is_serving(part.replicas[*rank]) && rack_rank(*rank) == rack_rank(0));
        if let Some(rank) = followers.min_by_key(|rank| preferred(*rank))
            && preferred(rank) + 2 <= preferred(0)
            && is_serving(part.replicas[0])
            && is_movable(part)
            && !model.is_saturated()
        {
            let mut target = part.replicas.clone();
            target.swap(0, rank);
            model.propose(position, target, BalancerGoal::Leaders);
        }
    }
}

/// Plans replica moves that even out a per-broker count, which the callback `count` computes.
/// Replicas of the partitions `parts` move from the brokers with the highest count to those with
/// the lowest.
///
/// Planning stops at the first move that cannot start yet. It does not go on to other brokers,
/// because a later plan might have to undo those moves.
fn even_out(
    model: &mut Model<'_>,
    parts: Range<usize>,
    serving: &[usize],
    count: impl Fn(&Model<'_>, usize) -> usize,
) {
    let mut sources = serving.to_vec();
    while !model.is_saturated() {
        let load = |node: &usize| (count(model, *node), model.nodes[*node].replicas);
        let Some(source) = sources.iter().copied().max_by_key(load) else {
            return;
        };
        let most = count(model, source);
        let mut targets = serving.to_vec();
        targets.retain(|node| count(model, *node) + 2 <= most);
        if targets.is_empty() {
            return;
        }
        targets.sort_by_key(load);
        let mut moves = movable_from(model, parts.clone(), source).filter_map(|position| {
            let part = &model.parts[position];
            let mates = |node| model.rack_mates(node, &part.replicas, source);
            let before = mates(source);
            let target = targets.iter().copied().find(|node| {
                mates(*node) <= before
                    && can_take(model, part, source, *node)
                    && model.topic_count(part.topic, *node) < model.topic_count(part.topic, source)
            })?;
            Some((position, replaced(part, source, target)))
        });
        let mut is_possible = false;
        let startable = moves.find(|(part, target)| {
            is_possible = true;
            model.can_start(*part, target)
        });
        drop(moves);
        match startable {
            Some((part, target)) => model.propose(part, target, BalancerGoal::Replicas),
            None if is_possible => {
                model.queued += 1;
                return;
            }
            None => sources.retain(|node| *node != source),
        }
    }
}

fn serving(model: &Model<'_>) -> Vec<usize> {
    let is_serving = |node: &usize| model.nodes[*node].standing == Standing::Serving;
    (0..model.nodes.len()).filter(is_serving).collect()
}

fn is_movable(part: &Part<'_>) -> bool {
    let image = part.image;
    let is_whole = image.leader.is_some() && image.isr.len() == image.replicas.len();
    is_whole && !image.is_reassigning() && !part.is_planned && part.size.is_some()
}

/// Returns the partitions in `parts` that may be moved and have a replica on the broker `source`.
fn movable_from(
    model: &Model<'_>,
    parts: Range<usize>,
    source: usize,
) -> impl Iterator<Item = usize> {
    parts.filter(move |part| {
        let part = &model.parts[*part];
        part.replicas.contains(&source) && is_movable(part)
    })
}

/// Whether the broker `node` can take the replica that is on the broker `source`.
fn can_take(model: &Model<'_>, part: &Part<'_>, source: usize, node: usize) -> bool {
    let has_room = |size| model.nodes[node].has_room(size, BalancerGoal::Replicas);
    !part.replicas.contains(&node)
        && part.size.is_some_and(has_room)
        && model.keeps_min_racks(part, &replaced(part, source, node))
}

/// Chooses the broker to which the replica on `source` moves. Among the allowed brokers that can
/// take the replica, picks the one that leaves the cluster best balanced in other respects.
fn best_target(
    model: &Model<'_>,
    part: &Part<'_>,
    source: usize,
    serving: &[usize],
    is_allowed: impl Fn(usize) -> bool,
) -> Option<usize> {
    let targets = serving.iter().copied();
    let targets = targets.filter(|node| can_take(model, part, source, *node) && is_allowed(*node));
    targets.min_by_key(|node| {
        (
            model.rack_mates(*node, &part.replicas, source),
            model.topic_count(part.topic, *node),
            model.nodes[*node].replicas,
        )
    })
}

fn replaced(part: &Part<'_>, source: usize, target: usize) -> Vec<usize> {
    let replicas = part.replicas.iter();
    replicas
        .map(|node| if *node == source { target } else { *node })
        .collect()
}
