//! Broker lifecycle: registration, unfencing, controlled shutdown, fencing and unregistration
//! (KIP-631).
//!
//! Invariant: a restarted broker (a new incarnation) does not simply inherit its leaderships and
//! ISR memberships. A replica that lost no records stays in the ISR only if the partition has no
//! live leader. If there is a live leader, the replica leaves the ISR, and joins the eligible
//! leader replicas (ELR) if the ISR is then below its minimum. A replica that may have
//! lost records leaves both the ISR and the ELR immediately, even if it is the last member.

use std::collections::BTreeSet;

use kuorum_metadata::Refusal;
use kuorum_metadata::command::Outcome;
use kuorum_metadata::image::{BrokerImage, MetadataImage, PartitionImage};
use kuorum_metadata::log_state::LogState;
use kuorum_metadata::record::{MetadataRecord, PartitionChange, RegisterBroker};
use kuorum_metadata::rpc::{
    AssignDirectoriesRequest, HeartbeatReply, HeartbeatRequest, RegisterRequest,
};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, DirectoryId, Now};

use super::election::{self, ElectionConfig, Eligibility};
use super::heartbeats::{FenceReason, Heartbeats};
use super::registrations::{known_incarnation, registered};
use super::{Decision, absent_directory, features, handovers, racks};

/// Registers a broker, initially fenced. Once the returned records are applied, the caller must
/// read the broker epoch from the metadata image and pass it to [`Heartbeats::registered`].
///
/// A retry by the same process (incarnation) keeps its epoch. A new process on the same log
/// directory is accepted as soon as the old process's connection to the controller has closed: the
/// new process holds the directory's lock, so the old one must be dead. While that connection is
/// open, the new process is refused, because one of the two processes may be running on a copy of
/// the directory. A process on a different directory is accepted only after the old process's
/// session has timed out.
pub fn register(
    image: &MetadataImage,
    soft: &Heartbeats,
    request: &RegisterRequest,
    now: Now,
) -> Result<Decision<()>, Refusal> {
    check_registration(image, request)?;
    let Some(known) = image.broker(request.broker_id) else {
        // Even though this broker id is not currently registered, partitions may still list it as a
        // replica. So check whether the registering broker must give up leaderships or ISR
        // memberships.
        let mut records = revoke_roles(image, soft, None, request);
        records.push(registration_record(request, None));
        return Ok(decided(records));
    };
    if known.incarnation_id == request.incarnation_id {
        let again = registration_record(request, Some(known));
        let mut after = image.clone();
        after.apply_records(image.offset(), std::slice::from_ref(&again));
        let is_changed = after.broker(request.broker_id) != Some(known);
        return Ok(decided(if is_changed { vec![again] } else { Vec::new() }));
    }
    let same_directory = known
        .directories
        .iter()
        .any(|directory| request.directories.contains(directory));
    let is_taken = match same_directory {
        true => soft.has_open_session(request.broker_id, now),
        false => soft.has_valid_session(request.broker_id, now),
    };
    if is_taken {
        let place = match same_directory {
            true => "a copy of this directory",
            false => "another directory",
        };
        return Err(Refusal::new(
            ErrorCode::DuplicateBrokerRegistration,
            format!(
                "another broker {} is running from {place}; stop it, give this one another node.id and a directory \
                 of its own, or wait until its session is over",
                request.broker_id
            ),
        ));
    }
    let mut records = revoke_roles(image, soft, Some(known), request);
    records.extend(racks::before_registration(image, request));
    records.push(registration_record(request, None));
    Ok(decided(records))
}

fn check_registration(image: &MetadataImage, request: &RegisterRequest) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidRegistration, message));
    if request.broker_id.0 < 0 {
        return refuse(format!("{} is not a valid broker id", request.broker_id));
    }
    let distinct: BTreeSet<&DirectoryId> = request.directories.iter().collect();
    let has_zero = distinct.contains(&DirectoryId::ZERO);
    if distinct.is_empty() || has_zero || distinct.len() != request.directories.len() {
        return refuse(
            "a broker needs at least one log directory, each with its own id".to_owned(),
        );
    }
    if let Some((feature, level)) = features::first_unsupported(image, &request.features) {
        return refuse(format!(
            "the cluster has finalized {feature} {level}, which the version of broker {} does not understand: \
             install a newer one",
            request.broker_id
        ));
    }
    let mut others = image
        .brokers()
        .filter(|broker| broker.id != request.broker_id);
    let shared = others.find(|broker| broker.directories.iter().any(|id| distinct.contains(id)));
    if let Some(other) = shared {
        return refuse(format!(
            "a log directory of broker {} is registered by broker {}: was it copied?",
            request.broker_id, other.id
        ));
    }
    Ok(())
}

/// Builds the registration record. If the same broker process is registering again, it keeps its
/// broker epoch and state.
fn registration_record(
    request: &RegisterRequest,
    known: Option<&std::sync::Arc<BrokerImage>>,
) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBroker {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch: known.map(|known| known.epoch),
        listeners: request.listeners.clone(),
        http: request.http.clone(),
        rack: request.rack.clone(),
        directories: request.directories.clone(),
        fenced: known.is_none_or(|known| known.fenced),
        in_controlled_shutdown: known.is_some_and(|known| known.in_controlled_shutdown),
        version: request.version.clone(),
        last_report: 0,
        replica_limit: request.replica_limit,
        features: request.features.clone(),
    })
}

/// Returns the partition changes for a restarted broker. They remove it from the leaderships, ISRs
/// and ELRs that it must not keep.
fn revoke_roles(
    image: &MetadataImage,
    soft: &Heartbeats,
    known: Option<&BrokerImage>,
    request: &RegisterRequest,
) -> Vec<MetadataRecord> {
    let id = request.broker_id;
    let mut records = Vec::new();
    for (topic, index, partition) in image.partitions() {
        if !partition.replicas.contains(&id) {
            continue;
        }
        let reported = request.logs.get(topic.id, index);
        let state = reported.max(state_by_directory(partition, known, request));
        let key = (topic.id, index);
        if let Some(change) = absent_directory::returned(key, partition, known, request, state) {
            records.push(MetadataRecord::PartitionChange(change));
            continue;
        }
        // Until its directory is recorded, a log that was deleted looks like one that was never
        // created. If another replica leads, this one can rejoin the ISR from there.
        let may_be_deleted = state == LogState::New
            && partition.directory(id).is_none()
            && partition.leader.is_some_and(|leader| leader != id);
        let intact = is_intact(state) && !may_be_deleted;
        let mut before = PartitionImage::clone(partition);
        if !intact {
            before.isr.retain(|member| *member != id);
            before.elr.retain(|member| *member != id);
        }
        let eligibility = |replica| match (replica == id, intact) {
            (true, true) if state != LogState::Unreadable => Eligibility::Returning,
            (true, _) => Eligibility::Out,
            (false, _) => {
                let eligibility = |replica| soft.eligibility(image, replica);
                election::candidacy(
                    image,
                    soft,
                    (topic.id, index),
                    partition,
                    replica,
                    eligibility,
                )
            }
        };
        let config = ElectionConfig::of(image, topic, partition);
        let mut elected = election::elect(&before, eligibility, &config);
        if partition.leader != Some(id) {
            // The restarting broker is only a follower, but this election may still replace the
            // leader, for example because the leader is draining. Delay that change until the new
            // leader has caught up.
            let (key, states) = ((topic.id, index), (&**partition, &before));
            let (min_isr, planned) = (&config.min_isr, elected.clone());
            elected =
                election::await_successor(image, soft, key, states, eligibility, min_isr, planned)
                    .unwrap_or(elected);
        }
        let cause = match intact {
            true => "broker restarted",
            false => "replica not intact",
        };
        let stays_eligible = elected.isr.contains(&id) || elected.elr.contains(&id);
        let is_changed =
            state.has_nothing() && !stays_eligible && !partition.unfilled.contains(&id);
        let change = election::change(image, key, partition, &elected, cause).or_else(|| {
            let epoch = partition.partition_epoch.next();
            is_changed.then(|| PartitionChange::of(topic.id, index, epoch, cause))
        });
        let Some(mut change) = change else {
            continue;
        };
        if is_changed {
            change.unfilled = Some([&partition.unfilled[..], &[id]].concat());
        }
        if !intact && elected.leader.is_none() && !absent_directory::is_awaited(partition, request)
        {
            // This replica may have lost records, and the partition has no leader. Append it to
            // `last_known_elr`, which lists the replicas that used to have all committed records,
            // most recent last.
            let mut last_known = partition.last_known_elr.clone();
            last_known.retain(|member| *member != id);
            last_known.push(id);
            change.last_known_elr = Some(last_known);
        }
        records.push(MetadataRecord::PartitionChange(change));
    }
    records
}

/// Whether a restarted broker's replica has lost no records, given the `state` of its log. Only
/// then may it stay in the ISR or among the eligible leader replicas (ELR).
#[cfg_attr(feature = "mutations", without(WipedCountsAsIntact => true))]
fn is_intact(state: LogState) -> bool {
    state.has_lost_nothing()
}

/// Infers whether a replica's log survived a restart, by checking whether the broker registered
/// with the directory that held it. This does not use the broker's own report, which may be based
/// on stale metadata.
///
/// If the replica's directory was never recorded, the log counts as intact only if all directories
/// of the previous registration (`known`) are still present. Without a previous registration, it
/// counts as empty.
fn state_by_directory(
    partition: &PartitionImage,
    known: Option<&BrokerImage>,
    request: &RegisterRequest,
) -> LogState {
    let is_back = |directory: &DirectoryId| request.directories.contains(directory);
    match (partition.directory(request.broker_id), known) {
        // The directory id `LOST` is recorded for a new replica whose log directory failed while
        // its log was still empty. Such a replica had no records to lose.
        (Some(DirectoryId::LOST), _) => LogState::Intact,
        (Some(directory), _) if is_back(&directory) => LogState::Intact,
        (Some(_), _) if request.some_offline => LogState::Unreadable,
        // The broker no longer has the directory that the metadata lists for this replica. Do not
        // treat the log as empty, because it may have been moved to another directory. If it really
        // is missing, the broker reports that itself.
        (Some(_), _) => LogState::Behind,
        (None, Some(known)) if known.directories.iter().all(is_back) => LogState::Intact,
        (None, _) => LogState::Empty,
    }
}

/// Handles a broker heartbeat, including requests to be fenced, unfenced or allowed to shut down.
pub fn heartbeat(
    image: &MetadataImage,
    soft: &mut Heartbeats,
    request: &HeartbeatRequest,
    now: Now,
) -> Result<Decision<HeartbeatReply>, Refusal> {
    let id = request.broker_id;
    let broker = known_incarnation(image, id, request.broker_epoch)?;
    soft.heard(request, now);
    soft.impairments.heard(image, request, now.monotonic);
    soft.restarted
        .heard(id, &request.condition.unverified, now.monotonic);
    soft.holds.heard(id, request.hold.as_ref(), now.monotonic);
    let caught_up = request.metadata_offset >= soft.catch_up_offset(broker, image.offset());

    let mut records = Vec::new();
    let mut online = broker.directories.clone();
    online.retain(|directory| !request.offline_directories.contains(directory));
    for directory in &request.online_again {
        let belongs_to_another = || {
            let mut others = image.brokers().filter(|other| other.id != id);
            others.any(|other| other.directories.contains(directory))
        };
        let is_known =
            online.contains(directory) || request.offline_directories.contains(directory);
        if !is_known && *directory != DirectoryId::ZERO && !belongs_to_another() {
            online.push(*directory);
        }
    }
    if online != broker.directories {
        records.push(MetadataRecord::BrokerRegistrationChange {
            broker_id: id,
            broker_epoch: broker.epoch,
            fenced: None,
            in_controlled_shutdown: None,
            online_directories: Some(online),
            cause: String::new(),
        });
    }

    let mut reply = HeartbeatReply {
        fenced: broker.fenced,
        caught_up,
        may_shut_down: false,
        hold: None,
        disks: Some(soft.impairments.hangs.orders()),
    };
    let cause = if request.want_shut_down {
        if broker.fenced {
            reply.may_shut_down = !is_in_other_leaders_isr(image, id);
        } else if !broker.in_controlled_shutdown {
            records.push(state_change(broker, None, Some(true)));
        } else if may_shut_down(image, soft, id) {
            records.push(state_change(broker, Some(true), None));
            reply.fenced = true;
            reply.may_shut_down = true;
        }
        "controlled shutdown"
    } else if request.want_fence && !broker.fenced {
        records.push(state_change(broker, Some(true), None));
        reply.fenced = true;
        "broker fenced: at its own request"
    } else if !request.want_fence
        && broker.fenced
        && caught_up
        && image.recovery().is_none()
        && !broker.in_controlled_shutdown
        && !broker.directories.is_empty()
        && !soft.is_gone(id, now)
    {
        soft.unfenced(id);
        records.push(state_change(broker, Some(false), None));
        reply.fenced = false;
        "broker unfenced"
    } else {
        "log directory offline"
    };
    let decision = Decision {
        records: with_partition_changes(image, soft, records, id, cause),
        response: reply,
    };
    Ok(handovers::advance(
        image,
        soft,
        request,
        now.monotonic,
        decision,
    ))
}

/// Whether the broker is in the ISR of any partition that another broker leads.
#[cfg_attr(feature = "mutations", without(LetGoWhileCountedOn => false))]
fn is_in_other_leaders_isr(image: &MetadataImage, id: BrokerId) -> bool {
    image.partitions().any(|(_, _, partition)| {
        partition.leader.is_some_and(|leader| leader != id) && partition.isr.contains(&id)
    })
}

/// Whether a broker in controlled shutdown may stop: it leads no partition, it is in no other
/// leader's ISR, and every active broker has applied the metadata that says so.
///
/// After a controller failover, some partition leaders may not have contacted the new controller
/// yet. The broker stays in their ISRs until they do, and so has to wait for them. If it stopped
/// earlier, writes to their partitions would block.
fn may_shut_down(image: &MetadataImage, soft: &mut Heartbeats, id: BrokerId) -> bool {
    let leads = image
        .partitions()
        .any(|(_, _, partition)| partition.leader == Some(id));
    if leads || is_in_other_leaders_isr(image, id) {
        return false;
    }
    let offset = soft.shutdown_offset(id, image.offset());
    image
        .brokers()
        .filter(|broker| broker.id != id)
        .filter(|broker| {
            let eligibility = soft.eligibility(image, broker.id);
            matches!(eligibility, Eligibility::Active | Eligibility::Draining)
        })
        .all(|broker| soft.metadata_offset(broker.id) >= offset)
}

/// Fences an unresponsive broker. It loses all leaderships and leaves the ISRs of live leaders.
pub fn fence(
    image: &MetadataImage,
    soft: &Heartbeats,
    id: BrokerId,
    reason: FenceReason,
    now: Now,
) -> Decision<()> {
    let Some(broker) = image.broker(id).filter(|broker| !broker.fenced) else {
        return Decision::unchanged(());
    };
    let records = vec![state_change(broker, Some(true), None)];
    // When electing new leaders for this broker's partitions, skip other brokers that are also due
    // to be fenced. Electing such a broker uncleanly would lose records and gain nothing, because
    // it would be fenced right afterwards.
    let eligibility = |after: &MetadataImage, other| match soft.is_due(after, other, now) {
        true => Eligibility::Suspect,
        false => soft.eligibility(after, other),
    };
    decided(with_elections(
        image,
        soft,
        records,
        eligibility,
        id,
        reason.cause(),
    ))
}

/// Unregisters a broker. Fails if the broker is alive, since it would register again, or if it
/// still has replicas assigned.
pub fn unregister(
    image: &MetadataImage,
    soft: &Heartbeats,
    id: BrokerId,
    now: Now,
) -> Decision<Outcome> {
    let broker = match registered(image, id) {
        Ok(broker) => broker,
        Err(refusal) => return Decision::unchanged(refusal.into()),
    };
    if !broker.fenced && soft.has_valid_session(id, now) {
        let refusal = Refusal::new(
            ErrorCode::InvalidRequest,
            format!("broker {id} is alive and would register again; stop it first"),
        );
        return Decision::unchanged(refusal.into());
    }
    let partitions = image.partitions();
    let held = partitions.filter(|(_, _, partition)| partition.replicas.contains(&id));
    let held = held.count();
    if held > 0 {
        let refusal = Refusal::new(
            ErrorCode::InvalidRequest,
            format!("broker {id} has replicas of {held} partitions; reassign them to others first"),
        );
        return Decision::unchanged(refusal.into());
    }
    let records = vec![MetadataRecord::UnregisterBroker {
        broker_id: id,
        broker_epoch: broker.epoch,
    }];
    Decision {
        records: with_partition_changes(image, soft, records, id, "broker unregistered"),
        response: Outcome::ok(),
    }
}

/// Starts or stops draining a broker. A draining broker gives up its leaderships but stays in sync.
///
/// The broker keeps leading a partition until another ISR member can take over. That member must
/// also have every record that was acknowledged with `acks=1`.
pub fn drain(
    image: &MetadataImage,
    soft: &Heartbeats,
    id: BrokerId,
    draining: bool,
) -> Decision<Outcome> {
    let broker = match registered(image, id) {
        Ok(broker) => broker,
        Err(refusal) => return Decision::unchanged(refusal.into()),
    };
    if broker.draining == draining {
        return Decision::unchanged(Outcome::ok());
    }
    let records = vec![MetadataRecord::BrokerDrain {
        broker_id: id,
        draining,
    }];
    let cause = match draining {
        true => "broker drained",
        false => "broker no longer drained",
    };
    Decision {
        records: with_partition_changes(image, soft, records, id, cause),
        response: Outcome::ok(),
    }
}

/// Notes which log directory holds each of a broker's replicas, ignoring partitions that it has
/// no replica of. If a reported directory has failed in the meantime, the replica is unusable, so
/// another leader is elected if it was leading.
pub fn assign_directories(
    image: &MetadataImage,
    soft: &Heartbeats,
    request: &AssignDirectoriesRequest,
) -> Result<Decision<()>, Refusal> {
    let id = request.broker_id;
    let broker = known_incarnation(image, id, request.broker_epoch)?;
    let mut after = image.clone();
    let mut records = Vec::new();
    let mut cause = None;
    for (topic_id, index, directory) in &request.assignments {
        let Some(partition) = after.partition(*topic_id, *index) else {
            continue;
        };
        let Some(place) = partition.replicas.iter().position(|replica| *replica == id) else {
            continue;
        };
        if directory.is_zero() || partition.directory(id) == Some(*directory) {
            continue;
        }
        if partition.awaited_directory().is_some() {
            continue;
        }
        if !broker.directories.contains(directory) {
            cause = Some("log directory offline");
        } else if partition.directory(id) == Some(DirectoryId::LOST) {
            // The directory is back online, so hold an election: the partition may have no other
            // replica that can lead.
            cause = cause.or(Some("log directory online"));
        }
        let mut directories = partition.directories.clone();
        directories.resize(partition.replicas.len(), DirectoryId::ZERO);
        directories[place] = *directory;
        let mut change = PartitionChange::of(
            *topic_id,
            *index,
            partition.partition_epoch.next(),
            "directory assigned",
        );
        change.directories = Some(directories);
        let record = MetadataRecord::PartitionChange(change);
        after.apply_records(image.offset(), std::slice::from_ref(&record));
        records.push(record);
    }
    Ok(decided(match cause {
        None => records,
        Some(cause) => with_partition_changes(image, soft, records, id, cause),
    }))
}

/// Returns `records`, which change the state of the broker `id`, followed by the leader and ISR
/// changes that this causes in the broker's partitions.
fn with_partition_changes(
    image: &MetadataImage,
    soft: &Heartbeats,
    records: Vec<MetadataRecord>,
    id: BrokerId,
    cause: &str,
) -> Vec<MetadataRecord> {
    let eligibility = |after: &MetadataImage, other| soft.eligibility(after, other);
    with_elections(image, soft, records, eligibility, id, cause)
}

fn with_elections(
    image: &MetadataImage,
    soft: &Heartbeats,
    mut records: Vec<MetadataRecord>,
    eligibility: impl Fn(&MetadataImage, BrokerId) -> Eligibility,
    id: BrokerId,
    cause: &str,
) -> Vec<MetadataRecord> {
    if records.is_empty() {
        return records;
    }
    for record in &mut records {
        if let MetadataRecord::BrokerRegistrationChange { cause: why, .. } = record {
            cause.clone_into(why);
        }
    }
    let mut after = image.clone();
    after.apply_records(image.offset(), &records);
    let eligibility = |other| eligibility(&after, other);
    records.extend(election::reconcile(
        &after,
        soft,
        eligibility,
        Some(id),
        cause,
    ));
    records
}

fn state_change(
    broker: &BrokerImage,
    fenced: Option<bool>,
    in_controlled_shutdown: Option<bool>,
) -> MetadataRecord {
    MetadataRecord::BrokerRegistrationChange {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        fenced,
        in_controlled_shutdown,
        online_directories: None,
        cause: String::new(),
    }
}

fn decided(records: Vec<MetadataRecord>) -> Decision<()> {
    Decision {
        records,
        response: (),
    }
}
