//! Partition leader election and the resulting partition changes. The ELR (eligible leader
//! replicas, KIP-966) holds replicas that left the ISR but are still safe to elect.
//!
//! Invariant: only an unclean election can choose a replica outside the ISR and the ELR, and every
//! member of either has all records below the high watermark. A replica moves to the ELR if its
//! departure leaves the ISR below its [minimum](MinIsr), and the high watermark does not
//! advance while the ELR is non-empty. Elections never empty the ISR: the last member is removed
//! only if its broker restarts and may have lost records.

use std::collections::BTreeMap;

use kuorum_metadata::MinIsr;
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::{LeaderRecoveryState, MetadataRecord, PartitionChange};
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::heartbeats::Heartbeats;
use super::impairments::Impairment;
use super::unverified::Key;
use super::{absent_directory, waivers};

/// The text at the start of the human-readable cause that is stored with every unclean leader
/// election.
pub const UNCLEAN_ELECTION: &str = "unclean election";

/// A broker's eligibility in a leader election, ordered from the most suitable to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Eligibility {
    /// Unfenced and sending heartbeats. May lead.
    Active,
    /// Active but being drained. Leads only partitions that no other replica can lead.
    Draining,
    /// The broker is active, but this replica is a poor choice as leader. Either the replica has an
    /// [`Impairment`], or it could not commit records when it was the leader, or its broker is slow
    /// to apply the metadata. Even a replica on a draining broker ranks higher.
    Impaired,
    /// Like `Impaired`, but followers cannot catch up with this replica, so it also yields to
    /// members of the ELR.
    Unreachable,
    /// Unfenced, but possibly dead: its connection to the controller broke, or this controller has
    /// not heard from it yet. It keeps its leaderships and ISR memberships, but is not elected.
    Suspect,
    /// In controlled shutdown. Hands over every partition that another replica can lead.
    Leaving,
    /// Fenced but sending heartbeats, so it is starting up. It cannot be elected yet. If it is in
    /// the ISR or the ELR, no unclean election is held, because it will soon be able to lead
    /// safely.
    Returning,
    /// Unavailable: the broker is fenced and sends no heartbeats, or is not registered, or the
    /// replica's log directory is offline.
    Out,
}

impl Eligibility {
    /// The eligibilities with which a replica can be elected, the most suitable first.
    const ELECTABLE: [Self; 4] = [
        Self::Active,
        Self::Draining,
        Self::Impaired,
        Self::Unreachable,
    ];

    /// Whether the replica can be elected, if only as a last resort.
    pub fn is_electable(self) -> bool {
        Self::ELECTABLE.contains(&self)
    }
}

/// Whether an unclean election is allowed, that is, whether a replica outside the ISR and the
/// eligible leader replicas (ELR) may lead when no member of either can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Unclean election is not allowed, so the partition stays leaderless.
    Clean,
    /// Unclean election is allowed by the topic's config, although records may be lost.
    Unclean,
    /// An operator requested an unclean election. It may even choose an empty replica, which loses
    /// all records.
    Manual,
}

/// The settings that govern a partition's leader election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionConfig {
    /// The policy that applies when no member of the ISR or the ELR can lead.
    pub policy: Policy,
    pub min_isr: MinIsr,
}

impl ElectionConfig {
    /// Returns the current settings for a partition.
    pub fn of(image: &MetadataImage, topic: &TopicImage, partition: &PartitionImage) -> Self {
        Self {
            policy: policy_of(image, topic),
            min_isr: MinIsr::of(image, &topic.name, partition),
        }
    }
}

/// The result of a leader election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Elected {
    /// `None` if no replica is eligible.
    pub leader: Option<BrokerId>,
    /// The ISR after the election.
    pub isr: Vec<BrokerId>,
    /// The ELR after the election.
    pub elr: Vec<BrokerId>,
    /// Whether the leader may lack records.
    pub unclean: bool,
}

/// Elects the leader of a partition. The ELR (eligible leader replicas, KIP-966) holds replicas
/// outside the ISR that have all committed records. Takes the first match below, breaking ties by
/// assignment order:
///
/// 1. the current leader, if it is active or only suspected of having failed;
/// 2. while there is a leader, the most suitable member of the ISR: active, then being drained,
///    then impaired. The leader wins a tie. Electing an ELR member now would lose recent `acks=0`
///    and `acks=1` writes, so that member must first catch up and rejoin the ISR;
/// 3. the current leader, if it is shutting down;
/// 4. if the leader is gone or unreachable, the most suitable member of the ISR or the ELR;
/// 5. the replica that [`unclean_candidate`] picks, but only if unclean election is allowed and
///    every member of the ISR and the ELR is unavailable.
pub fn elect(
    partition: &PartitionImage,
    eligibility: impl Fn(BrokerId) -> Eligibility,
    config: &ElectionConfig,
) -> Elected {
    let unchanged = |leader: Option<BrokerId>| Elected {
        leader,
        isr: partition.isr.clone(),
        elr: match leader {
            Some(_) => elr_for_isr(partition, &partition.isr, &config.min_isr),
            None => partition.elr.clone(),
        },
        unclean: false,
    };
    let first_in = |eligible: &[BrokerId], wanted: Eligibility| {
        let mut replicas = partition.replicas.iter().copied();
        replicas.find(|replica| eligible.contains(replica) && eligibility(*replica) == wanted)
    };
    let led_by = |leader| under_leader(partition, leader, &eligibility, &config.min_isr);

    let current = partition
        .leader
        .filter(|leader| partition.isr.contains(leader));
    let current_standing = current.map(&eligibility);
    match (current, current_standing) {
        (Some(leader), Some(Eligibility::Active)) => return led_by(leader),
        (_, Some(eligibility)) if keeps_leadership(eligibility) => return unchanged(current),
        _ => {}
    }
    let in_sync = |wanted| {
        let leader = current.filter(|_| current_standing == Some(wanted));
        leader.or_else(|| first_in(&partition.isr, wanted))
    };
    let can_be_followed = matches!(
        current_standing,
        Some(Eligibility::Draining | Eligibility::Impaired | Eligibility::Leaving)
    );
    let elr: &[BrokerId] = if can_be_followed { &[] } else { &partition.elr };
    let mut ranks = Eligibility::ELECTABLE.into_iter();
    if let Some(leader) = ranks.find_map(|it| in_sync(it).or_else(|| first_in(elr, it))) {
        return led_by(leader);
    }
    if let (Some(leader), Some(Eligibility::Leaving)) = (current, current_standing) {
        let isr = isr_of_leaving_leader(partition, leader, &eligibility);
        return Elected {
            leader: current,
            elr: elr_for_isr(partition, &isr, &config.min_isr),
            isr,
            unclean: false,
        };
    }

    let mut complete = partition.isr.iter().chain(&partition.elr);
    let all_out = complete.all(|member| eligibility(*member) == Eligibility::Out);
    if config.policy != Policy::Clean
        && all_out
        && let Some(leader) = unclean_candidate(partition, eligibility, config.policy)
    {
        return Elected {
            leader: Some(leader),
            isr: vec![leader],
            elr: Vec::new(),
            unclean: true,
        };
    }
    unchanged(None)
}

/// Returns the partition's leader if the controller must wait before replacing that leader. The
/// wait lasts until the successor has every record that was acknowledged with `acks=1`.
///
/// Returns `None` for a leader that is down or impaired. Such a leader is replaced at once, because
/// its followers may never receive those records.
pub(super) fn awaited_leader(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: Key,
    partition: &PartitionImage,
) -> Option<BrokerId> {
    partition.leader.filter(|leader| {
        let of_broker = |id| soft.eligibility(image, id);
        soft.holds.awaits(*leader)
            && replica_eligibility(image, partition, *leader, of_broker) <= Eligibility::Leaving
            && (soft.impairments().of(image, key, partition, *leader)).is_none()
    })
}

/// Whether `successor` can become the partition's leader now. That is the case if the current
/// leader has reported that `successor` has caught up, or if no such report is needed.
pub(super) fn may_take_over(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: Key,
    partition: &PartitionImage,
    successor: BrokerId,
) -> bool {
    awaited_leader(image, soft, key, partition).is_none_or(|leader| {
        // The leader's report of caught-up followers must normally be for the current leader epoch.
        // Accept an older epoch if the leader is slow to apply the metadata. Such a leader may
        // never learn the current epoch, and waiting for it would keep the partition unavailable.
        let named = soft.holds.successors(leader, key).filter(|named| {
            named.leader_epoch == partition.leader_epoch || soft.impairments().lags_metadata(leader)
        });
        successor == leader || named.is_some_and(|named| named.replicas.contains(&successor))
    })
}

/// Delays the change of leader in `elected` until the new leader [may take over](may_take_over).
/// `kept` is a copy of `partition` that has only the replicas that took part in the election.
///
/// During the delay the current leader stays, while the election's other changes take effect.
/// Returns `None` if the current leader cannot stay, because it is not among the replicas in
/// `kept`.
pub(super) fn await_successor(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: Key,
    (partition, kept): (&PartitionImage, &PartitionImage),
    eligibility: impl Fn(BrokerId) -> Eligibility,
    min_isr: &MinIsr,
    elected: Elected,
) -> Option<Elected> {
    let has_arrived = |replica| may_take_over(image, soft, key, partition, replica);
    let (leader, successor) = match partition.leader.zip(elected.leader) {
        Some((leader, successor)) if !elected.unclean && !has_arrived(successor) => {
            (leader, successor)
        }
        _ => return Some(elected),
    };
    let substitute = kept.replicas.iter().copied().find(|replica| {
        soft.holds.is_overdue(leader, key)
            && *replica != leader
            && kept.isr.contains(replica)
            && eligibility(*replica) == eligibility(successor)
            && has_arrived(*replica)
    });
    if let Some(substitute) = substitute {
        return Some(under_leader(kept, substitute, eligibility, min_isr));
    }
    let staying = |replica| match replica == leader {
        true => Eligibility::Active,
        false => eligibility(replica),
    };
    (kept.isr.contains(&leader)).then(|| under_leader(kept, leader, staying, min_isr))
}

/// Whether a leader that is not `Active` keeps its leadership anyway. Only a `Suspect` leader does,
/// that is, one that is out of contact with the controller but not fenced yet.
#[cfg_attr(feature = "mutations", without(
    LeavingKeepsLeading if leader == Eligibility::Leaving => true
))]
fn keeps_leadership(leader: Eligibility) -> bool {
    leader == Eligibility::Suspect
}

/// Returns the ISR for a partition whose leader is shutting down but has no successor yet.
/// Unavailable members are removed, because the controller rejects any proposed ISR that includes
/// them. If they stayed, the leader could never add a replica to the ISR to take over from it.
#[cfg_attr(feature = "mutations", without(LeavingLeaderKeepsTheDead => partition.isr.clone()))]
fn isr_of_leaving_leader(
    partition: &PartitionImage,
    leader: BrokerId,
    eligibility: impl Fn(BrokerId) -> Eligibility,
) -> Vec<BrokerId> {
    let mut isr = partition.isr.clone();
    isr.retain(|member| *member == leader || eligibility(*member) == Eligibility::Suspect);
    isr
}

/// Picks the leader for an unclean election. It prefers the active replica that most recently had
/// all committed records (the last in `last_known_elr`), and otherwise takes the first available
/// replica.
///
/// Electing a replica that restarted with an empty log would make the others truncate all their
/// records. An automatic election therefore picks an empty replica only if all replicas are empty.
/// A manual election picks an empty replica only if every non-empty replica is unavailable.
pub fn unclean_candidate(
    partition: &PartitionImage,
    eligibility: impl Fn(BrokerId) -> Eligibility,
    policy: Policy,
) -> Option<BrokerId> {
    let is_filled = |replica: &BrokerId| has_filled_log(partition, *replica);
    let is_active = |replica: &BrokerId| eligibility(*replica) == Eligibility::Active;
    let last_known = partition.last_known_elr.iter().rev().copied();
    let mut had_all =
        last_known.filter(|replica| partition.replicas.contains(replica) && is_filled(replica));
    if let Some(leader) = had_all
        .find(|it| eligibility(*it).is_electable() && eligibility(*it) != Eligibility::Draining)
    {
        return Some(leader);
    }
    let is_given_up =
        |replica: &BrokerId| policy == Policy::Manual && eligibility(*replica) == Eligibility::Out;
    let mut filled = partition
        .replicas
        .iter()
        .filter(|replica| is_filled(replica));
    let nobody_has_more = filled.all(is_given_up);
    let mut candidates: Vec<BrokerId> = partition.replicas.clone();
    candidates.retain(|replica| {
        eligibility(*replica).is_electable() && (nobody_has_more || is_filled(replica))
    });
    let first_active = candidates.iter().copied().find(is_active);
    first_active.or(candidates.first().copied())
}

#[cfg_attr(feature = "mutations", without(UnfilledLeadsTheRest => true))]
fn has_filled_log(partition: &PartitionImage, replica: BrokerId) -> bool {
    !partition.log_state(replica).has_nothing()
}

/// Returns the replica that a manual unclean election would choose, judging only by the metadata
/// image and not by broker heartbeats.
pub fn manual_unclean_candidate(
    image: &MetadataImage,
    partition: &PartitionImage,
) -> Option<BrokerId> {
    let eligibility = |replica| match image.broker(replica) {
        Some(broker) if broker.is_active() && broker.draining => Eligibility::Draining,
        Some(broker) if broker.is_active() => Eligibility::Active,
        _ => Eligibility::Out,
    };
    let eligibility = |replica| replica_eligibility(image, partition, replica, eligibility);
    unclean_candidate(partition, eligibility, Policy::Manual)
}

/// Computes the ISR and the eligible leader replicas (ELR) that result from electing `leader`.
/// Members that are unavailable or shutting down leave the ISR.
fn under_leader(
    partition: &PartitionImage,
    leader: BrokerId,
    eligibility: impl Fn(BrokerId) -> Eligibility,
    min_isr: &MinIsr,
) -> Elected {
    let keeps_place = |member: &BrokerId| {
        let eligibility = eligibility(*member);
        eligibility.is_electable() || eligibility == Eligibility::Suspect
    };
    let mut isr: Vec<BrokerId> = partition.isr.iter().copied().filter(keeps_place).collect();
    if !isr.contains(&leader) {
        isr.insert(0, leader);
    }
    Elected {
        leader: Some(leader),
        elr: elr_for_isr(partition, &isr, min_isr),
        isr,
        unclean: false,
    }
}

/// Computes the ELR for a new ISR (KIP-966). It is empty if the ISR meets `min_isr`,
/// because the high watermark then advances without the other replicas. Otherwise it holds the
/// previous ISR and ELR members outside the new ISR, in assignment order.
#[cfg_attr(feature = "mutations", without(
    ElrIgnoresRacks if isr.len() >= min_isr.replicas => Vec::new()
))]
pub fn elr_for_isr(
    partition: &PartitionImage,
    isr: &[BrokerId],
    min_isr: &MinIsr,
) -> Vec<BrokerId> {
    if min_isr.is_met_by(isr) {
        return Vec::new();
    }
    let was_complete =
        |replica: &BrokerId| partition.isr.contains(replica) || partition.elr.contains(replica);
    partition
        .replicas
        .iter()
        .copied()
        .filter(|replica| was_complete(replica) && !isr.contains(replica))
        .collect()
}

/// Returns the record that applies an election result, or `None` if nothing changes.
///
/// Every change increments the partition epoch. A change of leader, including to or from having no
/// leader, also increments the leader epoch.
pub fn change(
    image: &MetadataImage,
    (topic_id, index): (TopicId, PartitionIndex),
    partition: &PartitionImage,
    elected: &Elected,
    cause: &str,
) -> Option<PartitionChange> {
    let new_leader = elected.leader != partition.leader;
    let new_isr = elected.isr != partition.isr;
    let new_elr = elected.elr != partition.elr;
    let waiver_ends = waivers::ends(image, topic_id, partition, elected.leader, &elected.isr);
    if !new_leader && !new_isr && !new_elr && !waiver_ends {
        return None;
    }
    let leader_epoch = partition.leader_epoch.next();
    let forget_last_known = elected.leader.is_some() && !partition.last_known_elr.is_empty();
    Some(PartitionChange {
        leader_epoch: new_leader.then_some(leader_epoch),
        leader: new_leader.then_some(elected.leader),
        isr: new_isr.then(|| elected.isr.clone()),
        elr: new_elr.then(|| elected.elr.clone()),
        last_known_elr: forget_last_known.then(Vec::new),
        waived_rack: waiver_ends.then_some(None),
        directories: absent_directory::after_election(partition).filter(|_| new_leader),
        leader_recovery_state: elected.unclean.then_some(LeaderRecoveryState::Recovering),
        last_unclean_epoch: elected.unclean.then_some(leader_epoch),
        ..PartitionChange::of(
            topic_id,
            index,
            partition.partition_epoch.next(),
            match elected.unclean {
                // If an operator requested the unclean election, `cause` is already
                // `UNCLEAN_ELECTION`. Any other unclean election happened because the topic's
                // config allows it, so say that in the cause.
                true if cause != UNCLEAN_ELECTION => {
                    format!("{UNCLEAN_ELECTION}, which the topic allows: {cause}")
                }
                _ => cause.to_owned(),
            },
        )
    })
}

/// Updates partition leaders and ISRs to match the brokers' current state. Every change of a
/// broker's state, such as fencing, is applied to partitions through this function. If the
/// parameter `of` names a broker, only the partitions with a replica on that broker are considered.
pub fn reconcile(
    image: &MetadataImage,
    soft: &Heartbeats,
    eligibility: impl Fn(BrokerId) -> Eligibility,
    of: Option<BrokerId>,
    cause: &str,
) -> Vec<MetadataRecord> {
    let standings: BTreeMap<BrokerId, Eligibility> = image
        .brokers()
        .map(|broker| (broker.id, eligibility(broker.id)))
        .collect();
    let eligibility = |id| standings.get(&id).copied().unwrap_or(Eligibility::Out);
    let mut records = Vec::new();
    for (topic, index, partition) in image.partitions() {
        if of.is_some_and(|broker| !partition.replicas.contains(&broker)) {
            continue;
        }
        let change = reconcile_partition(image, soft, topic, index, partition, eligibility, cause);
        records.extend(change.map(MetadataRecord::PartitionChange));
    }
    records
}

/// Updates one partition's leader and ISR to match the brokers' current state. A replica in an
/// offline directory counts as unavailable even if its broker is alive.
pub fn reconcile_partition(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
    eligibility: impl Fn(BrokerId) -> Eligibility,
    cause: &str,
) -> Option<PartitionChange> {
    let key = (topic.id, index);
    let eligibility = |replica| candidacy(image, soft, key, partition, replica, &eligibility);
    let leader_stays = partition.leader.is_some_and(|leader| {
        partition.isr.contains(&leader) && eligibility(leader) == Eligibility::Active
    });
    let members_stay = partition
        .isr
        .iter()
        .all(|member| eligibility(*member).is_electable());
    // The list of eligible leader replicas (ELR) must be cleared once the ISR meets its minimum,
    // and so must a waiver. That can happen without an ISR change, for example if
    // `min.insync.replicas` was lowered or the partition's replication factor was reduced.
    let elr_stays = partition.elr.is_empty()
        || !MinIsr::of(image, &topic.name, partition).is_met_by(&partition.isr);
    let waiver_ends = waivers::ends(image, topic.id, partition, partition.leader, &partition.isr);
    if leader_stays && members_stay && elr_stays && !waiver_ends {
        return None;
    }
    let config = ElectionConfig::of(image, topic, partition);
    let elected = elect(partition, eligibility, &config);
    let states = (partition, partition);
    let elected = await_successor(
        image,
        soft,
        key,
        states,
        eligibility,
        &config.min_isr,
        elected,
    )?;
    let cause = (partition.leader)
        .filter(|old| elected.leader != Some(*old) && eligibility(*old).is_electable())
        .and_then(|old| soft.impairments().of(image, key, partition, old))
        .map_or(cause, |impairment| impairment.cause());
    change(image, key, partition, &elected, cause)
}

/// Returns a replica's eligibility in an election, given that of each broker and what the brokers
/// have reported about their replicas.
pub fn candidacy(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: (TopicId, PartitionIndex),
    partition: &PartitionImage,
    replica: BrokerId,
    eligibility: impl Fn(BrokerId) -> Eligibility,
) -> Eligibility {
    let rank = rank(image, soft, key, partition, replica, eligibility);
    if rank.is_electable() && soft.restarted.holds_back(key, partition, replica) {
        Eligibility::Suspect
    } else if soft.impairments().stalls().has_stalled(image, key, replica) {
        rank.max(Eligibility::Impaired)
    } else {
        rank
    }
}

/// Returns a replica's eligibility for leadership. It differs from [`candidacy`] in two ways:
/// - It assumes that the replica's log is complete.
/// - It does not penalize a replica that once lost its leadership for failing to commit records.
pub(super) fn rank(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: (TopicId, PartitionIndex),
    partition: &PartitionImage,
    replica: BrokerId,
    eligibility: impl Fn(BrokerId) -> Eligibility,
) -> Eligibility {
    let eligibility = replica_eligibility(image, partition, replica, eligibility);
    if !eligibility.is_electable() {
        return eligibility;
    }
    let impairment = |id| soft.impairments().of(image, key, partition, id);
    let rank = match impairment(replica) {
        Some(Impairment::Unreachable) => Eligibility::Unreachable,
        Some(_) => Eligibility::Impaired,
        // After a controller failover, a broker that has not reported yet may be impaired too.
        None if partition.leader.and_then(impairment).is_some()
            && !soft.impairments().knows(replica) =>
        {
            Eligibility::Suspect
        }
        // Avoid electing a broker that is slow to apply the metadata, because it would take long to
        // notice that it has become the leader. This does not apply to the current leader.
        None if partition.leader != Some(replica) && soft.impairments().lags_metadata(replica) => {
            Eligibility::Impaired
        }
        None => eligibility,
    };
    match waivers::applies_to(image, partition, replica) {
        true => rank.max(Eligibility::Unreachable),
        false => rank,
    }
}

/// Returns a function that gives the [`candidacy`] of any replica of the partition, based on the
/// current state of the brokers.
pub(super) fn candidacies<'a>(
    image: &'a MetadataImage,
    soft: &'a Heartbeats,
    key: (TopicId, PartitionIndex),
    partition: &'a PartitionImage,
) -> impl Fn(BrokerId) -> Eligibility + 'a {
    let of_broker = |id| soft.eligibility(image, id);
    move |replica| candidacy(image, soft, key, partition, replica, of_broker)
}

/// Returns a replica's eligibility: that of its broker, or `Out` if its directory is offline.
pub fn replica_eligibility(
    image: &MetadataImage,
    partition: &PartitionImage,
    replica: BrokerId,
    eligibility: impl Fn(BrokerId) -> Eligibility,
) -> Eligibility {
    match image.log_state(partition, replica) {
        LogState::Unreadable => Eligibility::Out,
        _ => eligibility(replica),
    }
}

/// Returns the election policy set by the topic's current config.
#[cfg_attr(feature = "mutations", without(UncleanWhateverThePolicy => Policy::Unclean))]
pub fn policy_of(image: &MetadataImage, topic: &TopicImage) -> Policy {
    if image.unclean_election_allowed(&topic.name) {
        Policy::Unclean
    } else {
        Policy::Clean
    }
}

/// Returns `min.insync.replicas`, capped at the partition's replication factor. To decide whether an
/// ISR is large enough, use [`MinIsr`], which also knows the racks.
pub fn effective_min_isr(
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &PartitionImage,
) -> usize {
    image
        .min_insync_replicas(&topic.name)
        .min(partition.replication_factor())
}
