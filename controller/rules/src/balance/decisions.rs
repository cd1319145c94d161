//! Turns the balancer's planned replica moves, and requests to decommission a broker, into metadata
//! records.

use kuorum_metadata::Refusal;
use kuorum_metadata::image::{KUORUM_VERSION, MetadataImage, OPERATIONS_LEVEL, PartitionImage};
use kuorum_metadata::record::MetadataRecord;
use kuorum_metadata::usage::Usage;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Now};

use super::blocker::Obstacle;
use super::settings::{Mode, Settings};
use super::standings::{Standing, Standings};
use super::{BalancerGoal, Move, Plan, plan};
use crate::racks::{RackSettings, Spread};
use crate::{Decision, Heartbeats, brokers, reassignment, registrations};

/// The maximum number of partitions listed in an error message.
const MAX_NAMED: usize = 5;

/// Returns the metadata records that start the replica moves in `plan`, and the number of moves
/// started.
///
/// The plan was computed from the metadata image `planned` while the controller kept handling
/// requests, so `image` may be newer. A move is skipped if its partition or its topic's rack settings
/// have changed since. All moves are skipped if the brokers or the balancer's settings have changed, or while the cluster
/// is being recovered from a lost quorum, because its metadata may then be out of date.
pub fn start(
    image: &MetadataImage,
    soft: &Heartbeats,
    planned: &MetadataImage,
    plan: &Plan,
    now: Now,
) -> Decision<usize> {
    let is_stale = !image.has_same_brokers(planned) || Settings::of(image) != Settings::of(planned);
    if is_stale || image.recovery().is_some() {
        return Decision::unchanged(0);
    }
    let spread = Spread::new(image);
    let begin = |wanted: &Move| {
        let topic = image.topic_by_id(wanted.topic_id)?;
        let partition = topic.partition(wanted.partition)?;
        if planned.partition(topic.id, wanted.partition) != Some(partition)
            || RackSettings::of(planned, &topic.name) != RackSettings::of(image, &topic.name)
        {
            return None;
        }
        let mut change = reassignment::begin(
            image,
            soft,
            topic,
            wanted.partition,
            partition,
            &wanted.replicas,
        )?;
        change.balancer_goal = Some(wanted.goal);
        let is_reduced = image.supports_racks() && is_spread_reduced(&spread, partition, wanted);
        change.spread_reduced = (is_reduced != partition.spread_reduced).then_some(is_reduced);
        change.cause = format!("balancer: {}", wanted.goal.purpose());
        Some(MetadataRecord::PartitionChange(change))
    };
    let mut records: Vec<MetadataRecord> = plan.moves.iter().filter_map(begin).collect();
    let response = records.len();
    for broker in &plan.unregister {
        records.extend(brokers::unregister(image, soft, *broker, now).records);
    }
    Decision { records, response }
}

/// Whether a partition must be spread over the racks again after the move `wanted`.
fn is_spread_reduced(spread: &Spread<'_>, partition: &PartitionImage, wanted: &Move) -> bool {
    let replaces = matches!(wanted.goal, BalancerGoal::Heal | BalancerGoal::Decommission);
    let crowds = spread.crowding(&wanted.replicas) > spread.crowding(&partition.target_replicas());
    let is_restored = wanted.goal == BalancerGoal::Rack && !spread.can_improve(&wanted.replicas);
    replaces && crowds || partition.spread_reduced && !is_restored
}

/// Marks a broker as decommissioning, so that the balancer moves all its replicas away and it gets
/// no new ones.
///
/// # Errors
/// If the broker is unknown, the feature level is too low, or some replica has nowhere to go.
pub fn decommission(
    image: &MetadataImage,
    standings: &Standings,
    usage: &Usage,
    id: BrokerId,
) -> Result<Decision<()>, Refusal> {
    if registrations::registered(image, id)?.decommissioning {
        return Ok(Decision::unchanged(()));
    }
    if image.feature(KUORUM_VERSION) < OPERATIONS_LEVEL {
        return Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!(
                "decommissioning needs {KUORUM_VERSION} {OPERATIONS_LEVEL}; once every node is \
                 upgraded, run `kuorum features upgrade --feature {KUORUM_VERSION}={OPERATIONS_LEVEL}`"
            ),
        ));
    }
    let records = vec![MetadataRecord::BrokerDecommission {
        broker_id: id,
        decommissioning: true,
    }];
    let mut after = image.clone();
    after.apply_records(image.offset(), &records);
    let refuse = |why: String| {
        let message = format!("broker {id} cannot be decommissioned: {why}");
        Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message))
    };
    // The controller cannot process other changes while this runs, so keep the trial plan cheap.
    // With `Mode::Off`, the balancer plans only the moves off brokers that are being
    // decommissioned.
    let settings = Settings {
        mode: Mode::Off,
        ..Settings::of(image)
    };
    let mut standing = after
        .brokers()
        .map(|it| standings.standing(it, settings.replace_after));
    if !standing.any(|standing| standing == Standing::Serving) {
        return refuse("no other broker is serving: add, start or undrain one".to_owned());
    }
    let blockers = plan(&after, standings, usage, settings).blockers;
    let nowhere = blockers.iter().find(|blocker| {
        blocker.broker == Some(id)
            && matches!(
                blocker.obstacle,
                Obstacle::NoBroker | Obstacle::NoRoom | Obstacle::TooFewRacks
            )
    });
    if let Some(blocker) = nowhere {
        let names = blocker.partitions.iter().filter_map(|(topic_id, index)| {
            Some(format!("{}-{index}", image.topic_by_id(*topic_id)?.name))
        });
        let mut names: Vec<String> = names.take(MAX_NAMED).collect();
        if blocker.partitions.len() > MAX_NAMED {
            names.push(format!("and {} more", blocker.partitions.len() - MAX_NAMED));
        }
        let names = names.join(", ");
        return refuse(format!(
            "its replicas of {names} have nowhere to go, because {}",
            blocker.obstacle
        ));
    }
    Ok(Decision {
        records,
        response: (),
    })
}

/// Cancels a broker's decommission, so that it keeps its replicas and can get new ones. Moves that
/// have already started continue.
///
/// # Errors
///
/// If the broker is unknown.
pub fn cancel_decommission(image: &MetadataImage, id: BrokerId) -> Result<Decision<()>, Refusal> {
    let record = MetadataRecord::BrokerDecommission {
        broker_id: id,
        decommissioning: false,
    };
    let is_decommissioning = registrations::registered(image, id)?.decommissioning;
    Ok(Decision {
        records: Vec::from_iter(is_decommissioning.then_some(record)),
        response: (),
    })
}
