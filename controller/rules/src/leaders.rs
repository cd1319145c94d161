//! Preferred and unclean leader elections on request.
//!
//! Invariant: a preferred election only picks an ISR member, and an unclean election only applies
//! to a leaderless partition.

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{ElectLeaders, ElectLeadersResult, ElectionType, Outcome};
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{MetadataRecord, PartitionChange};
use kuorum_protocol::BrokerId;
use kuorum_protocol::error_code::ErrorCode;

use super::election::{self, Elected, ElectionConfig, Eligibility, Policy, UNCLEAN_ELECTION};
use super::heartbeats::Heartbeats;
use super::restarted::Candidates;
use super::{Decision, topics};

/// Handles ElectLeaders. If all partitions are requested, those that need no election are omitted
/// from the response.
pub fn elect(
    image: &MetadataImage,
    soft: &Heartbeats,
    request: &ElectLeaders,
) -> Decision<Vec<ElectLeadersResult>> {
    let mut after = image.clone();
    let mut records = Vec::new();
    let mut results = Vec::new();
    let all = request.partitions.is_none();
    let wanted = request.partitions.clone().unwrap_or_else(|| {
        let partitions = image.partitions();
        partitions
            .map(|(topic, index, _)| (topic.name.clone(), index))
            .collect()
    });
    for (name, index) in wanted {
        let decided = decide(&after, soft, request.election, &name, index);
        let outcome = match decided {
            Ok(change) => {
                let record = MetadataRecord::PartitionChange(change);
                after.apply_records(image.offset(), std::slice::from_ref(&record));
                records.push(record);
                Outcome::ok()
            }
            Err(refusal) if all && refusal.code == ErrorCode::ElectionNotNeeded => continue,
            Err(refusal) => refusal.into(),
        };
        results.push(ElectLeadersResult {
            topic: name,
            partition: index,
            outcome,
        });
    }
    Decision {
        records,
        response: results,
    }
}

fn decide(
    image: &MetadataImage,
    soft: &Heartbeats,
    kind: ElectionType,
    name: &str,
    index: i32,
) -> Result<PartitionChange, Refusal> {
    let (topic, partition) = topics::partition(image, name, index)?;
    match kind {
        ElectionType::Preferred => preferred(image, soft, topic, index, partition),
        ElectionType::Unclean => unclean(image, soft, topic, index, partition),
    }
}

fn preferred(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> Result<PartitionChange, Refusal> {
    let change = preferred_change(image, soft, topic, index, partition)?;
    let may_take_over = |id| election::may_take_over(image, soft, (topic.id, index), partition, id);
    if !partition.preferred_leader().is_some_and(may_take_over) {
        return Err(Refusal::new(
            ErrorCode::PreferredLeaderNotAvailable,
            "the leader has not confirmed that the preferred leader has every record \
             acknowledged with acks=1; try again when it has caught up",
        ));
    }
    Ok(change)
}

/// Returns the change that elects the preferred leader, without checking whether that replica has
/// caught up with the current leader's `acks=1` writes.
pub(super) fn preferred_change(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> Result<PartitionChange, Refusal> {
    let preferred = partition.preferred_leader();
    if preferred == partition.leader {
        return Err(Refusal::new(
            ErrorCode::ElectionNotNeeded,
            "the preferred replica is already the leader",
        ));
    }
    let eligibility = election::candidacies(image, soft, (topic.id, index), partition);
    // Allow a replica that previously lost its leadership because no follower received its records.
    // An operator may want to elect it again, to test whether the fault is gone.
    let is_sound = |replica| {
        let of_broker = |id| soft.eligibility(image, id);
        election::rank(
            image,
            soft,
            (topic.id, index),
            partition,
            replica,
            of_broker,
        ) == Eligibility::Active
    };
    let candidate = preferred
        .filter(|replica| is_in_sync(partition, *replica))
        .filter(|replica| eligibility(*replica).is_electable() && is_sound(*replica));
    let Some(leader) = candidate else {
        return Err(Refusal::new(
            ErrorCode::PreferredLeaderNotAvailable,
            "the preferred leader is not in sync, not alive, being drained, damaged, full, unreachable or behind with the metadata",
        ));
    };
    // Only the leader changes. The previous leader stays in the ISR.
    let elected = Elected {
        leader: Some(leader),
        isr: partition.isr.clone(),
        elr: partition.elr.clone(),
        unclean: false,
    };
    Ok(election::change(
        image,
        (topic.id, index),
        partition,
        &elected,
        "preferred election",
    )
    .expect("another leader is a change"))
}

#[cfg_attr(feature = "mutations", without(PreferredOutsideIsr => true))]
fn is_in_sync(partition: &PartitionImage, replica: BrokerId) -> bool {
    partition.isr.contains(&replica)
}

fn unclean(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
) -> Result<PartitionChange, Refusal> {
    if partition.leader.is_some() {
        return Err(Refusal::new(
            ErrorCode::ElectionNotNeeded,
            "the partition has a leader",
        ));
    }
    let config = ElectionConfig {
        policy: Policy::Manual,
        ..ElectionConfig::of(image, topic, partition)
    };
    let elected = election::elect(
        partition,
        election::candidacies(image, soft, (topic.id, index), partition),
        &config,
    );
    let change = election::change(
        image,
        (topic.id, index),
        partition,
        &elected,
        UNCLEAN_ELECTION,
    );
    let without_waiting = || Candidates::of(image, soft, topic, index)?.elect();
    change.or_else(without_waiting).ok_or_else(|| {
        Refusal::new(
            ErrorCode::EligibleLeadersNotAvailable,
            "no replica is eligible: none is alive, or one that may have more records is still starting",
        )
    })
}

/// Moves leadership back to the preferred leaders that can be elected, in at most `limit`
/// partitions. Returns the metadata records, and the number of partitions whose leader changes.
///
/// Some changes must wait while the current leader delays `acks=1` writes and the preferred leader
/// catches up. A later heartbeat from the current leader completes those changes.
pub fn rebalance(image: &MetadataImage, soft: &mut Heartbeats, limit: usize) -> Decision<usize> {
    rebalance_to(image, soft, |_| true, limit)
}

/// Like [`rebalance`], but moves leadership back only to those preferred leaders for which
/// `is_wanted` returns true.
pub(super) fn rebalance_to(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    is_wanted: impl Fn(BrokerId) -> bool,
    limit: usize,
) -> Decision<usize> {
    let mut decision = Decision::unchanged(0);
    for (topic, index, partition) in image.partitions() {
        if decision.response == limit {
            break;
        }
        let key = (topic.id, index);
        let Some((leader, preferred)) = partition.leader.zip(partition.preferred_leader()) else {
            continue;
        };
        if leader == preferred
            || !is_wanted(preferred)
            || (soft.impairments().stalls()).has_stalled(image, key, preferred)
        {
            continue;
        }
        let Ok(change) = preferred_change(image, soft, topic, index, partition) else {
            continue;
        };
        if election::may_take_over(image, soft, key, partition, preferred) {
            (decision.records).push(MetadataRecord::PartitionChange(change));
            decision.response += 1;
        } else if (soft.holds).plan_return(leader, key, partition.leader_epoch, preferred) {
            decision.response += 1;
        }
    }
    decision
}
