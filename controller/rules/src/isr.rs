//! AlterPartition: a leader's request to change its ISR (KIP-497, KIP-841, KIP-903).
//!
//! Invariant: the order of the checks is part of the protocol, because the leader infers from the
//! error code whether its change may still be applied. A replica joins the ISR only if its broker
//! epoch is still the one the leader saw. A replica whose removal leaves the ISR below
//! its minimum joins the eligible leader replicas (ELR). The response includes the ELR,
//! and the leader does not advance its high watermark until the ELR is empty.

use std::collections::BTreeSet;

use kuorum_metadata::image::{BrokerImage, MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{LeaderRecoveryState, MetadataRecord, PartitionChange};
use kuorum_metadata::rpc::{
    AlterPartition, AlterPartitionReply, AlterPartitionRequest, AlterPartitionResult,
};
use kuorum_metadata::{MinIsr, Refusal};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerEpoch, BrokerId, LeaderEpoch, Monotonic, Now, PartitionEpoch};

use super::election::{self, Elected, Eligibility, replica_eligibility};
use super::heartbeats::Heartbeats;
use super::{Decision, handovers, reassignment, registrations, waivers};

/// Handles AlterPartition, in which a partition leader proposes new ISRs. Each partition's change
/// is accepted or rejected independently. An accepted change increments the partition epoch but not
/// the leader epoch. A proposal that changes nothing gets the partition's current state in
/// response. A leader that would be left as the only ISR member may be [replaced](super::stalls)
/// instead.
pub fn alter_partition(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    request: &AlterPartitionRequest,
    now: Now,
) -> Result<Decision<AlterPartitionReply>, Refusal> {
    registrations::known_incarnation(image, request.broker_id, request.broker_epoch)
        .map_err(|refusal| Refusal::new(ErrorCode::StaleBrokerEpoch, refusal.message))?;
    let mut after = image.clone();
    let mut records = Vec::new();
    let mut results = Vec::new();
    for proposal in &request.partitions {
        let error = match decide(&after, soft, request.broker_id, proposal, now) {
            Ok(None) => ErrorCode::None,
            Ok(Some(change)) => {
                let completes = change.removing_replicas.is_some();
                let change = MetadataRecord::PartitionChange(change);
                let mut decided = vec![change];
                after.apply_records(image.offset(), &decided);
                if completes {
                    let id = proposal.topic_id;
                    let unthrottled = reassignment::unthrottle(&after, id, proposal.partition);
                    after.apply_records(image.offset(), &unthrottled);
                    decided.extend(unthrottled);
                }
                records.extend(decided);
                handovers::review(&after, soft, (proposal.topic_id, proposal.partition));
                let partition = after.partition(proposal.topic_id, proposal.partition);
                match partition.and_then(|partition| partition.leader) {
                    Some(leader) if leader == request.broker_id => ErrorCode::None,
                    // The broker that sent the request is no longer the leader. Either it was
                    // replaced because no follower was receiving its records, or its ISR change
                    // completed a reassignment that moved the leadership.
                    _ => ErrorCode::NewLeaderElected,
                }
            }
            Err(error) => error,
        };
        results.push(result(&after, proposal, error));
    }
    Ok(Decision {
        records,
        response: AlterPartitionReply {
            partitions: results,
        },
    })
}

fn decide(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    sender: BrokerId,
    proposal: &AlterPartition,
    now: Now,
) -> Result<Option<PartitionChange>, ErrorCode> {
    let topic = image
        .topic_by_id(proposal.topic_id)
        .ok_or(ErrorCode::UnknownTopicId)?;
    let partition = topic
        .partition(proposal.partition)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    check(image, sender, partition, proposal)?;
    if let Some(change) = hand_over(image, soft, topic, partition, proposal, now.monotonic) {
        return Ok(Some(change));
    }

    let isr: Vec<BrokerId> = proposal.new_isr.iter().map(|(member, _)| *member).collect();
    let new_isr = isr != partition.isr;
    let new_state = proposal.leader_recovery_state != partition.leader_recovery_state;
    if !new_isr && !new_state {
        return Ok(None);
    }
    let min_isr = MinIsr::of(image, &topic.name, partition);
    let elr = election::elr_for_isr(partition, &isr, &min_isr);
    let mut change = PartitionChange::of(
        proposal.topic_id,
        proposal.partition,
        partition.partition_epoch.next(),
        cause(partition, &isr),
    );
    change.leader_recovery_state = new_state.then_some(proposal.leader_recovery_state);
    change.elr = (elr != partition.elr).then_some(elr);
    let mut last_known = partition.last_known_elr.clone();
    last_known.retain(|replica| !isr.contains(replica));
    change.last_known_elr = (last_known != partition.last_known_elr).then_some(last_known);
    if waivers::ends(image, topic.id, partition, partition.leader, &isr) {
        change.waived_rack = Some(None);
    }
    change.isr = new_isr.then_some(isr);
    reassignment::complete(image, soft, topic, partition, &mut change);
    Ok(Some(change))
}

/// Replaces a stalled leader instead of letting it shrink the ISR. A leader is stalled if no
/// follower receives its records. When all followers are affected at once, the leader is probably
/// at fault, for example because its network link drops large packets.
///
/// Returns the change that elects a follower, but only if all of the following hold:
/// - `proposal` would leave the leader as the only ISR member, below `min.insync.replicas`. Too few
///   racks are no reason, because another leader would lack a rack too.
/// - No follower has a problem of its own that explains the stall.
/// - Some follower is able to lead.
#[cfg_attr(feature = "mutations", without(StalledLeaderShrinks => None))]
fn hand_over(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    topic: &TopicImage,
    partition: &PartitionImage,
    proposal: &AlterPartition,
    now: Monotonic,
) -> Option<PartitionChange> {
    let (&[(leader, _)], Some(high_watermark)) = (&proposal.new_isr[..], proposal.high_watermark)
    else {
        return None;
    };
    let key = (topic.id, proposal.partition);
    let min_isr = election::effective_min_isr(image, topic, partition);
    if !(2..=partition.isr.len()).contains(&min_isr) {
        return None;
    }
    let followers = || {
        let replicas = partition.replicas.iter().copied();
        replicas.filter(|replica| *replica != leader && partition.isr.contains(replica))
    };
    if followers().any(|follower| soft.impairments.explains_stall(partition, leader, follower)) {
        return None;
    }
    let successor = {
        let candidacy = election::candidacies(image, soft, key, partition);
        followers().find(|follower| candidacy(*follower) == Eligibility::Active)?
    };
    let stalls = &mut soft.impairments.stalls;
    if !stalls.try_record(key, image.broker(leader)?, high_watermark, now) {
        return None;
    }
    let elected = Elected {
        leader: Some(successor),
        isr: partition.isr.clone(),
        elr: partition.elr.clone(),
        unclean: false,
    };
    election::change(image, key, partition, &elected, "leader could not commit")
}

fn check(
    image: &MetadataImage,
    sender: BrokerId,
    partition: &PartitionImage,
    proposal: &AlterPartition,
) -> Result<(), ErrorCode> {
    // If the partition leader knows a newer leader epoch or partition epoch than this controller
    // does, this controller's metadata is out of date.
    if proposal.leader_epoch > partition.leader_epoch
        || proposal.partition_epoch > partition.partition_epoch
    {
        return Err(ErrorCode::NotController);
    }
    if proposal.leader_epoch < partition.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if partition.leader != Some(sender) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let members: BTreeSet<BrokerId> = proposal.new_isr.iter().map(|(member, _)| *member).collect();
    let all_are_replicas = members
        .iter()
        .all(|member| partition.replicas.contains(member));
    if members.len() != proposal.new_isr.len() || !all_are_replicas || !members.contains(&sender) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.leader_recovery_state == LeaderRecoveryState::Recovering {
        if members.len() > 1 {
            return Err(ErrorCode::InvalidRequest);
        }
        if partition.leader_recovery_state == LeaderRecoveryState::Recovered {
            return Err(ErrorCode::InvalidRequest);
        }
    }
    let eligible =
        |(member, epoch): &(BrokerId, BrokerEpoch)| is_eligible(image, partition, *member, *epoch);
    if !proposal.new_isr.iter().all(eligible) {
        return Err(ErrorCode::IneligibleReplica);
    }
    Ok(())
}

/// Whether a replica may be in the ISR: its broker is registered, unfenced and not shutting down
/// (unless it is the leader), its directory is online, and its broker epoch matches `epoch`, the
/// one the leader saw.
///
/// The leader may omit the epoch only for a current ISR member. That is safe, because a restart of
/// that member changes the partition epoch, and a request with the old partition epoch is rejected.
fn is_eligible(
    image: &MetadataImage,
    partition: &PartitionImage,
    member: BrokerId,
    epoch: BrokerEpoch,
) -> bool {
    let Some(broker) = image.broker(member) else {
        return false;
    };
    let same_incarnation =
        broker.epoch == epoch || epoch == BrokerEpoch::UNKNOWN && partition.isr.contains(&member);
    let may_join = is_in_service(broker, partition.leader == Some(member));
    let eligibility = |_| match may_join {
        true => Eligibility::Active,
        false => Eligibility::Out,
    };
    same_incarnation
        && replica_eligibility(image, partition, member, eligibility) == Eligibility::Active
}

/// Whether a broker may be in an ISR. A broker that is shutting down qualifies only if it is the
/// leader, which must still be able to add its successor to the ISR.
#[cfg_attr(feature = "mutations", without(LeavingMayJoin => true))]
#[cfg_attr(feature = "mutations", without(LeavingLeaderKeepsTheDead => broker.is_active()))]
fn is_in_service(broker: &BrokerImage, leads: bool) -> bool {
    broker.is_active() || (leads && !broker.fenced)
}

fn cause(partition: &PartitionImage, isr: &[BrokerId]) -> &'static str {
    match isr.len().cmp(&partition.isr.len()) {
        std::cmp::Ordering::Less => "isr shrunk",
        std::cmp::Ordering::Greater => "isr expanded",
        std::cmp::Ordering::Equal if partition.isr == isr => "leader recovered",
        std::cmp::Ordering::Equal => "isr changed",
    }
}

fn result(
    image: &MetadataImage,
    proposal: &AlterPartition,
    error: ErrorCode,
) -> AlterPartitionResult {
    let partition = image.partition(proposal.topic_id, proposal.partition);
    AlterPartitionResult {
        topic_id: proposal.topic_id,
        partition: proposal.partition,
        error: error.into(),
        leader: partition.and_then(|partition| partition.leader),
        leader_epoch: partition.map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch),
        partition_epoch: partition
            .map_or(PartitionEpoch(-1), |partition| partition.partition_epoch),
        isr: partition.map_or_else(Vec::new, |partition| partition.isr.clone()),
        elr: partition.map_or_else(Vec::new, |partition| partition.elr.clone()),
        leader_recovery_state: partition.map_or_else(Default::default, |partition| {
            partition.leader_recovery_state
        }),
    }
}
