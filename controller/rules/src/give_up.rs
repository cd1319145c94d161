//! Giving up a rack: an operator's decision to go on without a site that `min.insync.racks` needs.
//!
//! Invariant: only one rack is given up at a time, and its brokers are fenced in the same decision.
//! A waived rack can never commit records alone, so two sites that have only lost each other do not
//! both acknowledge writes.

use std::collections::BTreeSet;

use kuorum_metadata::image::{
    KUORUM_VERSION, MIN_INSYNC_RACKS, MetadataImage, PartitionImage, RACKS_LEVEL, TopicImage,
};
use kuorum_metadata::record::{MetadataRecord, PartitionChange};
use kuorum_metadata::{MinIsr, MinRacks, Refusal};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex};

use super::election::{self, ElectionConfig, Policy};
use super::{Decision, Heartbeats, recovery};

/// The effect of giving up a rack. Partitions are named by topic and index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenUp {
    /// The rack's brokers that were not fenced yet.
    pub fenced: Vec<BrokerId>,
    /// The number of partitions that waive the rack afterwards.
    pub waived: usize,
    /// The number of partitions that get another leader.
    pub elected: usize,
    /// The partitions with a replica in the rack that have no leader afterwards.
    pub leaderless: Vec<(String, PartitionIndex)>,
    /// The partitions with a replica in the rack that have a leader, but still refuse `acks=all`
    /// once their running replicas in other racks have caught up.
    pub under_min_isr: Vec<(String, PartitionIndex)>,
}

/// Fences the brokers of `rack`, and waives the rack for every partition that cannot meet
/// `min.insync.racks` without it. The brokers may return as followers. No election in the decision
/// is unclean.
///
/// # Errors
/// If no broker is in the rack, none outside it is running, or another rack is given up.
pub fn give_up(
    image: &MetadataImage,
    soft: &Heartbeats,
    rack: &str,
) -> Result<Decision<GivenUp>, Refusal> {
    check(image, soft, rack)?;
    let cause = format!("rack {rack} given up");
    let brokers = || (image.brokers()).filter(|broker| broker.rack.as_deref() == Some(rack));
    let members: BTreeSet<BrokerId> = brokers().map(|broker| broker.id).collect();
    let mut decision = Decision::unchanged(GivenUp::default());
    for broker in brokers().filter(|broker| must_fence(broker.fenced)) {
        decision.response.fenced.push(broker.id);
        (decision.records).push(MetadataRecord::BrokerRegistrationChange {
            broker_id: broker.id,
            broker_epoch: broker.epoch,
            fenced: Some(true),
            in_controlled_shutdown: None,
            online_directories: None,
            cause: cause.clone(),
        });
    }
    let mut fenced = image.clone();
    fenced.apply_records(image.offset(), &decision.records);
    for (topic, index, partition) in image.partitions() {
        if !partition.replicas.iter().any(|id| members.contains(id)) {
            continue;
        }
        let change = change_without(&fenced, soft, (topic, index), partition, rack, &cause);
        let mut after = PartitionImage::clone(partition);
        if let Some(change) = change {
            after.change(&change);
            (decision.records).push(MetadataRecord::PartitionChange(change));
        }
        let effect = &mut decision.response;
        effect.waived += usize::from(after.waived_rack.is_some());
        effect.elected += usize::from(after.leader.is_some() && after.leader != partition.leader);
        let running = after.replicas.iter().filter(|id| fenced.is_active(**id));
        if after.leader.is_none() {
            effect.leaderless.push((topic.name.clone(), index));
        } else if !MinIsr::of(&fenced, &topic.name, &after).is_met_by(running) {
            effect.under_min_isr.push((topic.name.clone(), index));
        }
    }
    Ok(decision)
}

#[cfg_attr(feature = "mutations", without(GivenUpRackStaysUnfenced => false))]
fn must_fence(is_fenced: bool) -> bool {
    !is_fenced
}

fn check(image: &MetadataImage, soft: &Heartbeats, rack: &str) -> Result<(), Refusal> {
    recovery::check_not_pending(image)?;
    if !image.supports_racks() {
        let message = format!(
            "giving up a rack needs {KUORUM_VERSION} {RACKS_LEVEL}; below that level, no topic has \
             {MIN_INSYNC_RACKS}"
        );
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }
    let racks: BTreeSet<&str> = (image.brokers().filter_map(|it| it.rack.as_deref())).collect();
    if !racks.contains(rack) {
        return Err(Refusal::invalid_request(match racks.is_empty() {
            true => format!("there is no rack {rack}: no broker has broker.rack"),
            false => format!(
                "there is no rack {rack}; the racks are {}",
                Vec::from_iter(racks).join(", ")
            ),
        }));
    }
    if let Some((other, partitions)) = image.given_up_rack().filter(|(other, _)| *other != rack) {
        return Err(Refusal::invalid_request(format!(
            "rack {other} is given up, and {partitions} partition(s) may have records that it \
             lacks; wait until it is in sync again. To go on with any single rack, set \
             {MIN_INSYNC_RACKS}=1"
        )));
    }
    let mut others = image
        .brokers()
        .filter(|it| it.rack.as_deref() != Some(rack));
    if !others.any(|broker| soft.eligibility(image, broker.id).is_electable()) {
        return Err(Refusal::invalid_request(format!(
            "no broker outside rack {rack} is in contact with the active controller; name the rack \
             that is lost, not the one that remains"
        )));
    }
    Ok(())
}

/// Returns one partition's change when `rack` is given up. In `image`, its brokers are fenced.
fn change_without(
    image: &MetadataImage,
    soft: &Heartbeats,
    (topic, index): (&TopicImage, PartitionIndex),
    partition: &PartitionImage,
    rack: &str,
    cause: &str,
) -> Option<PartitionChange> {
    let key = (topic.id, index);
    let mut waiving = partition.clone();
    if MinRacks::of(image, &topic.name, partition).depends_on(rack) {
        waiving.waived_rack = Some(rack.to_owned());
    }
    let config = ElectionConfig {
        policy: Policy::Clean,
        ..ElectionConfig::of(image, topic, &waiving)
    };
    let eligibility = election::candidacies(image, soft, key, &waiving);
    let elected = election::elect(&waiving, &eligibility, &config);
    let states = (&waiving, &waiving);
    let planned = elected.clone();
    let elected = election::await_successor(
        image,
        soft,
        key,
        states,
        eligibility,
        &config.min_isr,
        planned,
    )
    .unwrap_or(elected);
    let change = election::change(image, key, &waiving, &elected, cause);
    if waiving.waived_rack == partition.waived_rack {
        return change;
    }
    let unchanged = || PartitionChange::of(key.0, key.1, partition.partition_epoch.next(), cause);
    let mut change = change.unwrap_or_else(unchanged);
    change
        .waived_rack
        .get_or_insert(waiving.waived_rack.clone());
    Some(change)
}
