//! Health checks that need only the metadata: brokers, log directories, leaders and ISRs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use kuorum_metadata::config_def::Durability;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::is_internal_topic;
use kuorum_metadata::{MetadataImage, MinIsr, PartitionImage};
use kuorum_protocol::{BrokerId, DirectoryId};
use kuorum_rules::election::manual_unclean_candidate;
use kuorum_rules::lost_partitions::is_restorable;

use super::Context;
use super::finding::{Finding, Item, SAMPLE};

pub(super) fn check(cx: &Context<'_>) -> Vec<Finding> {
    findings(cx.image)
}

/// Reports problems visible in the metadata image.
pub(super) fn findings(image: &MetadataImage) -> Vec<Finding> {
    let mut reasons = Vec::new();
    if image.recovery().is_some() {
        // The controller quorum is being recovered from a disaster. Until an operator confirms the
        // recovery, every broker is fenced and every partition is offline. Report only the pending
        // recovery, because the usual advice for those problems does not apply.
        return vec![Finding::new(
            HealthCode::RecoveryPending,
            [Item::cluster("cluster")],
        )];
    }
    if !image.brokers().any(|broker| broker.is_active()) {
        reasons.push(Finding::new(
            HealthCode::NoActiveBroker,
            [Item::cluster("cluster")],
        ));
    }
    // Do not report a fenced broker that has been decommissioned and has no replicas left, because
    // it is meant to be switched off.
    let fenced = image.brokers().filter(|broker| {
        broker.fenced && !(broker.decommissioning && image.load(broker.id).replicas == 0)
    });
    reasons.push(Finding::new(
        HealthCode::FencedBrokers,
        fenced.map(|broker| Item::broker(broker.id)),
    ));
    reasons.push(Finding::new(
        HealthCode::OfflineLogDirectories,
        offline_directories(image),
    ));
    reasons.extend(offline_partitions(image));
    reasons.extend(under_min_isr(image));
    let under_replicated = || {
        let partitions = image.partitions();
        partitions.filter(|(_, _, found)| found.isr.len() < found.replication_factor())
    };
    let cure = cure(
        image,
        under_replicated().map(|(_, _, partition)| &**partition),
    );
    reasons.push(
        Finding::new(
            HealthCode::UnderReplicatedPartitions,
            under_replicated().map(|(topic, index, found)| {
                Item::partition(&topic.name, index).on(out_of_sync(found))
            }),
        )
        .remedy(cure),
    );
    reasons
}

fn out_of_sync(partition: &PartitionImage) -> impl Iterator<Item = BrokerId> {
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|replica| !partition.isr.contains(replica))
}

/// Returns advice for getting these partitions back in sync: start the brokers that are down, and
/// wait for the others to catch up.
fn cure<'a>(image: &MetadataImage, partitions: impl Iterator<Item = &'a PartitionImage>) -> String {
    let (mut down, mut behind) = (BTreeSet::new(), BTreeSet::new());
    for partition in partitions {
        for replica in &partition.replicas {
            if !image.is_active(*replica) {
                down.insert(*replica);
            } else if !partition.isr.contains(replica) {
                behind.insert(*replica);
            }
        }
    }
    let down: Vec<String> = down
        .into_iter()
        .map(|broker| format!("broker {broker} {}", inactive_state(image, broker)))
        .collect();
    let down = down.join(", ");
    let behind: Vec<BrokerId> = behind.into_iter().collect();
    let behind = list(&behind);
    match (down.is_empty(), behind.is_empty()) {
        (false, true) => {
            format!("start the brokers that are down ({down}) and wait until they have caught up")
        }
        (false, false) => format!(
            "start the brokers that are down ({down}), and wait until they and those that are out \
             of sync ({behind}) have caught up"
        ),
        (true, _) => format!(
            "wait until the brokers that are out of sync ({behind}) have caught up; if they do not, \
             cure the other problems in this report, or read their logs"
        ),
    }
}

/// Why a broker is not active, in a word or two.
fn inactive_state(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.broker(broker) {
        None => "is not registered",
        Some(broker) if broker.fenced => "is fenced",
        Some(broker) if broker.directories.is_empty() => "has no working log directory",
        Some(_) => "is shutting down",
    }
}

/// Describes each offline log directory: one to which the metadata assigns replicas, but which its
/// broker does not list among its working directories.
fn offline_directories(image: &MetadataImage) -> Vec<Item> {
    let mut offline: BTreeMap<(BrokerId, DirectoryId), usize> = BTreeMap::new();
    for (_, _, partition) in image.partitions() {
        for replica in &partition.replicas {
            if let Some(directory) = partition.directory(*replica)
                && let Some(broker) = image.broker(*replica)
                && !broker.directories.contains(&directory)
            {
                *offline.entry((*replica, directory)).or_default() += 1;
            }
        }
    }
    offline
        .into_iter()
        .map(|((broker, directory), replicas)| {
            let text = match directory {
                DirectoryId::LOST => format!(
                    "broker-{broker}, not created because a directory failed or hangs: \
                     {replicas} replica(s)"
                ),
                _ => format!("broker-{broker}, directory {directory}: {replicas} replica(s)"),
            };
            Item::cluster(text).on([broker])
        })
        .collect()
}

/// The replica state of a leaderless partition. Partitions with equal states are reported together,
/// as one problem in the health report.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LeaderlessState {
    // The broker lists in this struct, except `last_known`, are sorted by id, so that states that
    // differ only in replica order compare equal.
    isr: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    last_known: Vec<BrokerId>,
    /// The log directory that holds the partition's only replica, if the broker has started without
    /// that directory.
    awaited: Option<DirectoryId>,
    /// The replica that an unclean election would choose, and whether that replica started with an
    /// empty log and has not caught up since.
    candidate: Option<(BrokerId, bool)>,
    replicas: Vec<BrokerId>,
    unclean: bool,
    page_cache: bool,
    is_restorable: bool,
}

fn offline_partitions(image: &MetadataImage) -> Vec<Finding> {
    let mut states: BTreeMap<LeaderlessState, Vec<(String, i32)>> = BTreeMap::new();
    for (topic, index, partition) in image.partitions() {
        if partition.leader.is_some() {
            continue;
        }
        let by_number = |members: &[BrokerId]| {
            let mut members = members.to_vec();
            members.sort_unstable();
            members
        };
        let state = LeaderlessState {
            isr: by_number(&partition.isr),
            elr: by_number(&partition.elr),
            last_known: match partition.awaited_directory() {
                Some(_) => partition.replicas.clone(),
                None => partition.last_known_elr.clone(),
            },
            awaited: partition.awaited_directory(),
            candidate: manual_unclean_candidate(image, partition)
                .map(|candidate| (candidate, partition.unfilled.contains(&candidate))),
            replicas: by_number(&partition.replicas),
            unclean: image.unclean_election_allowed(&topic.name),
            page_cache: image.durability(&topic.name) == Durability::PageCache,
            is_restorable: is_restorable(image, topic, partition),
        };
        let name = (topic.name.clone(), index);
        states.entry(state).or_default().push(name);
    }
    let mut states = Vec::from_iter(states);
    states.sort_by_key(|(_, found)| found.iter().all(|(topic, _)| is_internal_topic(topic)));
    let more = states.len().saturating_sub(SAMPLE);
    let mut rest = Vec::new();
    let mut reasons = Vec::new();
    for (position, (state, found)) in states.into_iter().enumerate() {
        if more > 0 && position >= SAMPLE {
            rest.extend(found);
            continue;
        }
        reasons.push(state.to_reason(image, &found));
    }
    reasons.push(Finding::new(
        HealthCode::LeaderlessPartitions,
        rest.into_iter()
            .map(|(topic, index)| Item::partition(&topic, index)),
    ));
    reasons
}

impl LeaderlessState {
    fn to_reason(&self, image: &MetadataImage, found: &[(String, i32)]) -> Finding {
        if self.is_restorable {
            const COMMAND: &str = "kuorum archive restore-lost";
            let items = found.iter();
            return Finding::new(
                HealthCode::LeaderlessPartitions,
                items.map(|(topic, index)| {
                    Item::partition(topic, *index)
                        .command(COMMAND)
                        .on(self.replicas.clone())
                }),
            )
            .meaning("every replica has started with an empty log")
            .remedy(format!(
                "if the old disks exist, put them back. Otherwise bring these partitions back \
                     as of the newest restore point, with whole transactions: {COMMAND}"
            ));
        }
        let complete: Vec<BrokerId> = self.isr.iter().chain(&self.elr).copied().collect();
        let down: Vec<String> = complete
            .iter()
            .map(|member| format!("broker {member} {}", unavailable_state(image, *member)))
            .collect();
        let candidate = self
            .candidate
            .filter(|(candidate, _)| !complete.contains(candidate));
        let policy = match self.unclean {
            true if candidate.is_some_and(|(_, is_unfilled)| is_unfilled) => {
                "unclean.leader.election.enable is true, but does not elect a replica that started with an empty log"
            }
            true => "unclean.leader.election.enable is true, and no other replica is alive",
            false => "unclean.leader.election.enable is false, so no other replica is elected",
        };
        let cause = match complete.is_empty() {
            false => format!(
                "every replica with all committed records is down: isr [{}], elr [{}]; {}; {policy}",
                list(&self.isr),
                list(&self.elr),
                down.join(", ")
            ),
            true => {
                let lost = match self.page_cache {
                    true => "lost what was only in its page cache (acks.durability=page.cache)",
                    false => "restarted without some acknowledged records",
                };
                format!(
                    "no replica is known to have all records: every replica that had them {lost}, \
                     the last of them on broker [{}]; {policy}",
                    list(&self.last_known)
                )
            }
        };
        let start = match &complete[..] {
            [] => self.awaited.map_or_else(String::new, |directory| {
                format!(
                    "if log directory {directory} still exists, mount it and restart its broker: \
                     it leads, and nothing is lost. "
                )
            }),
            [one] => format!("start broker {one}: it leads, and nothing is lost. "),
            _ => format!(
                "start one of the brokers {}: the first to return leads, and nothing is lost. ",
                list(&complete)
            ),
        };
        let force = match candidate {
            None => "Until then no replica is alive that could lead.".to_owned(),
            Some((candidate, is_unfilled)) => {
                let risk = match self.last_known.last() == Some(&candidate) {
                    _ if is_unfilled => {
                        "it started with an empty log, and what it has not copied since is lost, unless its directory was put back"
                    }
                    true => {
                        "it was the last to have everything; what it lost with its power or its disk stays lost"
                    }
                    false => "it lacks what was acknowledged while it was out of sync",
                };
                format!("To have broker {candidate} lead at once and accept the loss ({risk}): ")
            }
        };
        let items = found.iter().map(|(topic, index)| {
            let item = Item::partition(topic, *index).command(elect_command(topic, index));
            item.on(complete.iter().chain(&self.last_known).copied())
        });
        let finding = Finding::new(HealthCode::LeaderlessPartitions, items)
            .meaning(cause)
            .remedy(start + &force);
        if candidate.is_none() {
            return finding;
        }
        finding.advise(|sample| match sample.first() {
            Some(first) => first.command.clone(),
            None => elect_command("TOPIC", "PARTITION"),
        })
    }
}

fn elect_command(topic: &str, partition: impl Display) -> String {
    format!("kuorum elect-leaders --type unclean --topic {topic} --partition {partition}")
}

fn unavailable_state(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.broker(broker) {
        None => "is not registered",
        Some(broker) if broker.fenced => "is fenced (stopped, cut off, or starting)",
        Some(broker) if broker.directories.is_empty() => "has no working log directory",
        Some(broker) if broker.in_controlled_shutdown => "is shutting down",
        Some(_) => {
            "sends no heartbeats, or its log directory is offline, or it has restarted and waits \
             leader.election.replica.wait.ms for a second replica"
        }
    }
}

/// Reports partitions that have a leader but fewer in-sync replicas than `min.insync.replicas`.
/// Topics that allow unclean election are reported separately, because their operator evidently
/// wants them to stay available, and may not expect `acks=all` writes to them to fail.
///
/// A partition whose ISR is also in too few racks is left to the checks of racks.
fn under_min_isr(image: &MetadataImage) -> [Finding; 2] {
    let under = |unclean: bool| {
        image.partitions().filter(move |(topic, _, partition)| {
            let (min, isr) = (MinIsr::of(image, &topic.name, partition), &partition.isr);
            let under =
                partition.leader.is_some() && !min.is_met_by(isr) && min.racks.is_met_by(isr);
            under && image.unclean_election_allowed(&topic.name) == unclean
        })
    };
    let found = |unclean: bool| {
        under(unclean).map(|(topic, index, partition)| {
            let min = MinIsr::of(image, &topic.name, partition).replicas;
            let wanted = image.min_insync_replicas(&topic.name);
            let capped = match wanted > min {
                true => format!("; min.insync.replicas={wanted} means all of its replicas"),
                false => String::new(),
            };
            let in_sync = partition.isr.len();
            Item::partition(&topic.name, index)
                .detail(format!("({in_sync} of {min} in sync{capped})"))
                .on(out_of_sync(partition))
        })
    };
    let start = |unclean: bool| cure(image, under(unclean).map(|(_, _, partition)| &**partition));
    [
        Finding::new(HealthCode::UnderMinIsrPartitions, found(false)).remedy(start(false)),
        Finding::new(HealthCode::UnderMinIsrPartitions, found(true)).meaning(
            "unclean.leader.election.enable=true keeps a leader, but fewer replicas are in sync \
             than min.insync.replicas: acks=all is refused all the same (NOT_ENOUGH_REPLICAS) and \
             nothing new becomes readable").remedy(format!(
                "{}; to take writes from fewer replicas lower min.insync.replicas of the topic as \
                 well, at the price that one more failure loses them",
                start(true)
            )),
    ]
}

fn list(brokers: &[BrokerId]) -> String {
    let texts: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    texts.join(", ")
}
