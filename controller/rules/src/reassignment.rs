//! Partition reassignment: start, replace, complete and cancel (KIP-455).
//!
//! Invariant: new replicas are added first, and old ones are removed once all target replicas are
//! in sync. Removing replicas bumps the leader epoch, which fences them. The last replica that has
//! all committed records is never removed unless unclean election is allowed.

mod plan;

use std::collections::BTreeSet;

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{Outcome, Reassign, ReassignPartition, ReassignResult};
use kuorum_metadata::config_def::items;
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{
    ConfigResource, LeaderRecoveryState, MetadataRecord, PartitionChange,
};
use kuorum_metadata::throttle::{FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, DirectoryId, PartitionIndex, TopicId};

use super::election::{self, Elected, ElectionConfig, Policy};
use super::heartbeats::Heartbeats;
use super::impairments::Impairment;
use super::placement::check_capacity;
use super::topics::check_budget;
use super::{Decision, racks, reductions, topics};
pub use plan::{Planned, plan, plan_more_replicas, plan_per_rack};

/// Starts, replaces or cancels reassignments. Returns one result per requested partition.
pub fn reassign(
    image: &MetadataImage,
    soft: &Heartbeats,
    request: &Reassign,
) -> Decision<Vec<ReassignResult>> {
    let mut after = image.clone();
    let mut records = Vec::new();
    let mut results = Vec::new();
    let mut seen = BTreeSet::new();
    for wanted in &request.partitions {
        let decided = if request.throttle.is_some_and(|rate| rate < 1) {
            Err(Refusal::new(
                ErrorCode::InvalidRequest,
                "throttle: must be at least 1 byte per second",
            ))
        } else if !seen.insert((&wanted.topic, wanted.partition)) {
            Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!(
                    "partitions: {}-{} is named twice",
                    wanted.topic, wanted.partition
                ),
            ))
        } else {
            let budget = topics::MAX_RECORDS_PER_COMMAND.saturating_sub(records.len());
            check_budget(1, budget).and_then(|()| decide(&after, soft, request, wanted))
        };
        let outcome = match decided {
            Ok(decided) => {
                after.apply_records(image.offset(), &decided);
                records.extend(decided);
                Outcome::ok()
            }
            Err(refusal) => refusal.into(),
        };
        results.push(ReassignResult {
            topic: wanted.topic.clone(),
            partition: wanted.partition,
            outcome,
        });
    }
    let refused = results.iter().any(|result| !result.outcome.is_ok());
    if request.validate_only || request.all_or_nothing && refused {
        records.clear();
    }
    Decision {
        records,
        response: results,
    }
}

fn decide(
    image: &MetadataImage,
    soft: &Heartbeats,
    request: &Reassign,
    wanted: &ReassignPartition,
) -> Result<Vec<MetadataRecord>, Refusal> {
    let index = wanted.partition;
    let (topic, partition) = topics::partition(image, &wanted.topic, index)?;
    let change = match &wanted.replicas {
        None => Some(cancel(image, soft, topic, index, partition)?),
        Some(target) => {
            check_target(
                image,
                partition,
                target,
                request.allow_replication_factor_change,
            )?;
            super::floor::check_replicas(
                image,
                &topic.name,
                partition.originals().len(),
                target.len(),
            )?;
            racks::check_move(image, topic, partition, target)?;
            check_sound_copy(image, soft, (topic.id, index), partition, target)?;
            let has_none = |broker: &&BrokerId| !partition.replicas.contains(broker);
            let added: Vec<BrokerId> = target.iter().filter(has_none).copied().collect();
            check_capacity(image, &added)?;
            // The balancer must not undo an operator's choice of racks.
            begin(image, soft, topic, index, partition, target).map(|change| PartitionChange {
                spread_reduced: partition.spread_reduced.then_some(false),
                ..change
            })
        }
    };
    let mut records: Vec<MetadataRecord> = change
        .map(MetadataRecord::PartitionChange)
        .into_iter()
        .collect();
    let mut after = image.clone();
    after.apply_records(image.offset(), &records);
    let runs = after
        .partition(topic.id, index)
        .is_some_and(|partition| partition.is_reassigning());
    match request.throttle {
        _ if !runs => records.extend(unthrottle(&after, topic.id, index)),
        Some(rate) => records.extend(throttle(&after, topic.id, index, rate)),
        None => {}
    }
    Ok(records)
}

/// Refuses a target that keeps only damaged replicas and drops others, which their repair needs.
fn check_sound_copy(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: (TopicId, PartitionIndex),
    partition: &PartitionImage,
    target: &[BrokerId],
) -> Result<(), Refusal> {
    if drops_repair_source(image, soft, key, partition, target) {
        return Err(Refusal::new(
            ErrorCode::InvalidReplicaAssignment,
            "replicas: only damaged replicas would remain; wait until they are repaired",
        ));
    }
    Ok(())
}

/// Whether the reassignment would make a repair impossible: it keeps only damaged replicas, and
/// drops a running replica that may have intact copies of the damaged records.
///
/// A replica that is down may still be dropped. Otherwise a broker that is lost for good would
/// block the repair.
fn drops_repair_source(
    image: &MetadataImage,
    soft: &Heartbeats,
    key: (TopicId, PartitionIndex),
    partition: &PartitionImage,
    target: &[BrokerId],
) -> bool {
    let is_damaged = |id: &BrokerId| {
        soft.impairments().of(image, key, partition, *id) == Some(Impairment::Damaged)
    };
    let is_source = |id: &BrokerId| reductions::is_source(image, soft, partition, *id);
    let mut dropped = partition.replicas.iter().filter(|id| !target.contains(id));
    target.iter().all(is_damaged) && dropped.any(is_source)
}

/// Checks that a partition can be reassigned to these brokers.
fn check_target(
    image: &MetadataImage,
    partition: &PartitionImage,
    target: &[BrokerId],
    allow_replication_factor_change: bool,
) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    if target.is_empty() {
        return refuse("replicas: a partition needs at least one".to_owned());
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = target.iter().find(|id| !seen.insert(**id)) {
        return refuse(format!("replicas: broker {twice} is named twice"));
    }
    if let Some(unknown) = target.iter().find(|id| image.broker(**id).is_none()) {
        return refuse(format!("replicas: broker {unknown} is not registered"));
    }
    let is_leaving = |id: &&BrokerId| {
        let broker = image.broker(**id);
        broker.is_some_and(|broker| broker.decommissioning) && !partition.replicas.contains(id)
    };
    if let Some(leaving) = target.iter().find(is_leaving) {
        return refuse(format!(
            "replicas: broker {leaving} is being decommissioned"
        ));
    }
    let factor = partition.originals().len();
    let under_way = partition.is_reassigning() && partition.target_replicas() == target;
    if !allow_replication_factor_change && target.len() != factor && !under_way {
        return Err(Refusal::new(
            ErrorCode::InvalidReplicationFactor,
            format!(
                "replicas: the partition has {factor}, not {}; to change the replication factor, set \
                 allow_replication_factor_change (--allow-replication-factor-change of kuorum reassignments run)",
                target.len()
            ),
        ));
    }
    Ok(())
}

/// Returns the change that starts a reassignment or replaces the ongoing one, or `None` if the
/// target is unchanged.
///
/// If the ongoing reassignment added replicas that the new target omits, they go into
/// `removing_replicas` instead of being dropped at once. One of them may be the only replica that
/// has all committed records.
pub(super) fn begin(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
    target: &[BrokerId],
) -> Option<PartitionChange> {
    if partition.target_replicas() == target {
        return None;
    }
    let originals = partition.originals();
    let is_new = |replica: &&BrokerId| !originals.contains(replica);
    let adding: Vec<BrokerId> = target.iter().filter(is_new).copied().collect();
    let leaves = |replica: &&BrokerId| !target.contains(replica);
    let removing: Vec<BrokerId> = partition.replicas.iter().filter(leaves).copied().collect();
    let replicas = [target, &removing[..]].concat();
    let runs = !adding.is_empty() || !removing.is_empty();
    let mut change = PartitionChange::of(
        topic.id,
        index,
        partition.partition_epoch.next(),
        "reassignment begun",
    );
    change.directories = Some(directories(partition, &replicas));
    let has_no_log = |replica: &&BrokerId| !partition.replicas.contains(replica);
    let fresh: Vec<BrokerId> = target.iter().filter(has_no_log).copied().collect();
    if !fresh.is_empty() {
        change.unfilled = Some([&partition.unfilled[..], &fresh].concat());
    }
    change.replicas = Some(replicas);
    change.adding_replicas = Some(adding);
    change.removing_replicas = Some(removing);
    change.original_replicas = Some(if runs { originals } else { Vec::new() });
    complete(image, soft, topic, partition, &mut change);
    Some(change)
}

/// Cancels a reassignment. Fails if that would remove the last replica that has all committed
/// records, unless the topic allows unclean election.
fn cancel(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> Result<PartitionChange, Refusal> {
    if !partition.is_reassigning() {
        return Err(Refusal::new(
            ErrorCode::NoReassignmentInProgress,
            format!("no reassignment of {}-{index} is running", topic.name),
        ));
    }
    let kept = narrowed(partition, partition.originals());
    let config = ElectionConfig::of(image, topic, &kept);
    let complete = !kept.isr.is_empty() || !kept.elr.is_empty();
    let refuse = |message: &str| {
        Err(Refusal::new(
            ErrorCode::InvalidReplicaAssignment,
            format!("replicas: {message}"),
        ))
    };
    // None of the original replicas has all committed records, so no leader could be elected
    // cleanly. Refuse here, with a clearer error than the election would give.
    if !complete && config.policy == Policy::Clean {
        return refuse(
            "none of the original replicas is in sync, so going back would lose records; let the move complete, or wait for one of them",
        );
    }
    racks::check_cancel(image, topic, partition, &kept)?;
    let (key, states) = ((topic.id, index), (partition, &kept));
    let eligibility = election::candidacies(image, soft, key, &kept);
    let elected = election::elect(&kept, &eligibility, &config);
    let has_a_log = |leader: &BrokerId| !kept.unfilled.contains(leader);
    if !elected.leader.as_ref().is_some_and(has_a_log) && (partition.leader.is_some() || !complete)
    {
        return refuse(
            "none of the original replicas that could lead is alive and has the records; wait for one of them",
        );
    }
    let Some(elected) = election::await_successor(
        image,
        soft,
        key,
        states,
        eligibility,
        &config.min_isr,
        elected,
    ) else {
        return refuse(
            "the original replicas have yet to fetch records that the new leader acknowledged with acks=1; try again",
        );
    };
    let mut change = PartitionChange::of(
        topic.id,
        index,
        partition.partition_epoch.next(),
        "reassignment cancelled",
    );
    settle(partition, &kept, &elected, &mut change);
    Ok(change)
}

/// Completes the partition's reassignment if all target replicas are in sync once `change` is
/// applied. In that case it extends `change` to remove the old replicas, and to elect a new leader
/// if the current leader is among them. That election [waits](election::await_successor) for the
/// successor to catch up. Returns whether the reassignment completed.
pub(super) fn complete(
    image: &MetadataImage,
    soft: &Heartbeats,
    topic: &TopicImage,
    partition: &PartitionImage,
    change: &mut PartitionChange,
) -> bool {
    let mut after = partition.clone();
    after.change(change);
    if !after.is_reassigning() || after.leader.is_none() {
        return false;
    }
    let (key, target) = ((topic.id, change.partition), after.target_replicas());
    if !all_in_sync(&after, &target)
        || drops_repair_source(image, soft, key, &after, &target)
        || reductions::awaits_check(image, soft, key, &after)
    {
        return false;
    }
    let kept = narrowed(&after, target);
    let eligibility = election::candidacies(image, soft, key, &kept);
    let config = ElectionConfig {
        policy: Policy::Clean,
        ..ElectionConfig::of(image, topic, &kept)
    };
    let elected = election::elect(&kept, &eligibility, &config);
    let states = (&after, &kept);
    let elected = election::await_successor(
        image,
        soft,
        key,
        states,
        eligibility,
        &config.min_isr,
        elected,
    );
    let Some(elected) = elected.filter(|elected| elected.leader.is_some()) else {
        return false;
    };
    settle(partition, &kept, &elected, change);
    change.cause = format!(
        "reassignment of {}-{} completed",
        topic.name, change.partition
    );
    true
}

#[cfg_attr(feature = "mutations", without(MoveCompletesTooSoon => true))]
fn all_in_sync(partition: &PartitionImage, replicas: &[BrokerId]) -> bool {
    replicas
        .iter()
        .all(|replica| partition.isr.contains(replica))
}

/// Completes every reassignment whose target replicas are all in sync. Returns the metadata records
/// for this, and the number of reassignments completed.
pub(super) fn complete_all(image: &MetadataImage, soft: &Heartbeats) -> Decision<usize> {
    let mut after = image.clone();
    let mut records = Vec::new();
    let mut completed = 0;
    for (topic, index, partition) in image.partitions() {
        if !partition.is_reassigning() {
            continue;
        }
        let epoch = partition.partition_epoch.next();
        let mut change = PartitionChange::of(topic.id, index, epoch, "");
        if !complete(image, soft, topic, partition, &mut change) {
            continue;
        }
        completed += 1;
        let mut decided = vec![MetadataRecord::PartitionChange(change)];
        after.apply_records(image.offset(), &decided);
        let unthrottled = unthrottle(&after, topic.id, index);
        after.apply_records(image.offset(), &unthrottled);
        decided.extend(unthrottled);
        records.extend(decided);
    }
    Decision {
        records,
        response: completed,
    }
}

/// Returns a copy of the partition that has only the replicas listed in `to`, and no ongoing
/// reassignment.
fn narrowed(partition: &PartitionImage, to: Vec<BrokerId>) -> PartitionImage {
    let mut kept = partition.clone();
    kept.directories = directories(partition, &to);
    for members in [
        &mut kept.isr,
        &mut kept.elr,
        &mut kept.last_known_elr,
        &mut kept.unfilled,
    ] {
        members.retain(|member| to.contains(member));
    }
    kept.replicas = to;
    kept.adding_replicas.clear();
    kept.removing_replicas.clear();
    kept.original_replicas.clear();
    kept
}

/// Fills in `change` to end a reassignment. `partition` is the current state, `kept` is that state
/// with only the remaining replicas, and `elected` gives the new leader and ISR.
fn settle(
    partition: &PartitionImage,
    kept: &PartitionImage,
    elected: &Elected,
    change: &mut PartitionChange,
) {
    let leader_epoch = partition.leader_epoch.next();
    let shrinks = loses_replicas(partition, kept);
    let new_leader = elected.leader != partition.leader;
    change.leader = new_leader.then_some(elected.leader);
    change.leader_epoch = (new_leader || shrinks).then_some(leader_epoch);
    change.isr = (elected.isr != partition.isr).then(|| elected.isr.clone());
    change.elr = (elected.elr != partition.elr).then(|| elected.elr.clone());
    change.last_known_elr =
        (kept.last_known_elr != partition.last_known_elr).then(|| kept.last_known_elr.clone());
    if elected.unclean {
        change.leader_recovery_state = Some(LeaderRecoveryState::Recovering);
        change.last_unclean_epoch = Some(leader_epoch);
    }
    change.replicas = Some(kept.replicas.clone());
    change.directories = Some(kept.directories.clone());
    change.adding_replicas = Some(Vec::new());
    change.removing_replicas = Some(Vec::new());
    change.original_replicas = Some(Vec::new());
}

/// Whether ending the reassignment removes a replica from the partition, which requires a new
/// leader epoch.
#[cfg_attr(feature = "mutations", without(MoveKeepsLeaderEpoch => false))]
fn loses_replicas(partition: &PartitionImage, kept: &PartitionImage) -> bool {
    let mut replicas = partition.replicas.iter();
    replicas.any(|replica| !kept.replicas.contains(replica))
}

/// Returns the id of the log directory that holds each of `replicas`, in the same order. The id is
/// zero if the directory is not known.
fn directories(partition: &PartitionImage, replicas: &[BrokerId]) -> Vec<DirectoryId> {
    let directory = |replica: &BrokerId| partition.directory(*replica);
    let known = replicas.iter().map(directory);
    known
        .map(|directory| directory.unwrap_or(DirectoryId::ZERO))
        .collect()
}

/// Adds the replicas of a reassignment to the topic's throttled replica lists and sets the rate for
/// all brokers.
fn throttle(
    image: &MetadataImage,
    id: TopicId,
    index: PartitionIndex,
    rate: i64,
) -> Vec<MetadataRecord> {
    let Some(topic) = image.topic_by_id(id) else {
        return Vec::new();
    };
    let Some(partition) = topic.partition(index) else {
        return Vec::new();
    };
    let mut records = Vec::new();
    // Throttle all replicas on the leader side, since any of them may lead during the move, but
    // only the added replicas on the follower side. A list that contains the wildcard `*` is left
    // unchanged.
    let lists = [
        (LEADER_REPLICAS, &partition.replicas),
        (FOLLOWER_REPLICAS, &partition.adding_replicas),
    ];
    for (name, replicas) in lists {
        let present = listed(image, &topic.name, name);
        if present.iter().any(|item| item == "*") {
            continue;
        }
        let mut list = present.clone();
        for replica in replicas {
            let item = format!("{index}:{replica}");
            if !list.contains(&item) {
                list.push(item);
            }
        }
        if list != present {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: name.to_owned(),
                value: Some(list.join(",")),
            });
        }
    }
    for name in [LEADER_RATE, FOLLOWER_RATE] {
        let rate = rate.to_string();
        let present = image.configs_of(&ConfigResource::ClusterDefault);
        if present.and_then(|values| values.get(name)) != Some(&rate) {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::ClusterDefault,
                name: name.to_owned(),
                value: Some(rate),
            });
        }
    }
    records
}

/// Returns the records that remove a partition from its topic's lists of throttled replicas, once
/// its reassignment has ended. If no topic lists a throttled replica after that, the cluster-wide
/// throttle rates are removed too. A list that an operator set to `*` (all replicas) is left
/// unchanged.
pub(super) fn unthrottle(
    image: &MetadataImage,
    id: TopicId,
    index: PartitionIndex,
) -> Vec<MetadataRecord> {
    let Some(topic) = image.topic_by_id(id) else {
        return Vec::new();
    };
    let mut records = Vec::new();
    let own = format!("{index}:");
    for name in [LEADER_REPLICAS, FOLLOWER_REPLICAS] {
        let present = listed(image, &topic.name, name);
        let mut list = present.clone();
        list.retain(|item| !item.starts_with(&own));
        if list.len() < present.len() {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(topic.name.clone()),
                name: name.to_owned(),
                value: (!list.is_empty()).then(|| list.join(",")),
            });
        }
    }
    if !records.is_empty() {
        let lifted = remove_throttle_rates(image, &records);
        records.extend(lifted);
    }
    records
}

/// Removes the cluster-wide replication throttle rates if `records` delete the last topics that
/// have throttled replicas.
pub(super) fn forget_throttled(
    image: &MetadataImage,
    deleted: &BTreeSet<TopicId>,
    records: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let mut deleted = deleted.iter().filter_map(|id| image.topic_by_id(*id));
    let was_throttled = deleted.any(|topic| is_throttled(image, topic));
    if was_throttled {
        remove_throttle_rates(image, records)
    } else {
        Vec::new()
    }
}

fn is_throttled(image: &MetadataImage, topic: &TopicImage) -> bool {
    let lists = [LEADER_REPLICAS, FOLLOWER_REPLICAS];
    lists
        .iter()
        .any(|name| !listed(image, &topic.name, name).is_empty())
}

/// Removes the cluster-wide throttle rates if no topic lists a throttled replica after `records`.
fn remove_throttle_rates(image: &MetadataImage, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let mut after = image.clone();
    after.apply_records(image.offset(), records);
    let throttled = after.topics().any(|topic| is_throttled(&after, topic));
    let shared = image.configs_of(&ConfigResource::ClusterDefault);
    let mut lifted = Vec::new();
    for name in [LEADER_RATE, FOLLOWER_RATE] {
        if !throttled && shared.is_some_and(|values| values.contains_key(name)) {
            lifted.push(MetadataRecord::Config {
                resource: ConfigResource::ClusterDefault,
                name: name.to_owned(),
                value: None,
            });
        }
    }
    lifted
}

fn listed(image: &MetadataImage, topic: &str, name: &str) -> Vec<String> {
    let values = image.configs_of(&ConfigResource::Topic(topic.to_owned()));
    let list = values.and_then(|values| values.get(name));
    list.map(|list| items(list).map(str::to_owned).collect())
        .unwrap_or_default()
}
