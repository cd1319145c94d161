//! `GET /cluster/health`: the cluster's problems, with causes and remedies.
//!
//! Counts are exact, and samples are truncated. Deliberate settings produce notes, which do not
//! make the cluster unhealthy. A standby controller that cannot reach the active one reports that
//! itself.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use kuorum_admin_api::durability::{ACKS_DURABILITY, PAGE_CACHE, survives};
use kuorum_admin_api::{
    Group, HangingTransaction, Health, HealthNote, HealthReason, MAX_PAGE_SIZE,
};
use kuorum_metadata::config_def::Durability;
use kuorum_metadata::control::election::{effective_min_isr, heir_by_hand};
use kuorum_metadata::control::features::{FEATURES, Feature};
use kuorum_metadata::image::METADATA_VERSION;
use kuorum_metadata::rpc::internal::ListQuery;
use kuorum_metadata::{MetadataImage, PartitionImage};
use kuorum_protocol::{BrokerId, DirectoryId, PartitionIndex, Timestamp, TopicId};

use super::asked::Json;
use super::extract::{Nothing, Query};
use super::{Admin, orphans, voters};
use crate::fleet::{Hanging, Told};

/// Maximum number of samples per reason.
const SAMPLE: usize = 10;

/// The state of the cluster.
#[utoipa::path(get, operation_id = "getHealth", tag = "health", path = "/api/v1/cluster/health", responses((status = 200, body = Health)))]
pub(super) async fn get(State(admin): State<Admin>, _: Query<Nothing>) -> Json<Health> {
    let mut reasons = Vec::new();
    let image = admin.quorum.image();
    let (voters, (orphaned, unidentified), stuck, hanging, full_listeners) = tokio::join!(
        voters::check(&admin),
        orphans::check(&admin, &image),
        stuck_groups(&admin, &image),
        hanging(&admin, &image),
        admin.fleet.full_listeners(&image, SAMPLE)
    );
    let silent = voters.iter().filter(|voter| !voter.answers());
    reasons.extend(of_quorum(
        admin.active.may_decide(),
        admin.quorum.is_initialised(),
        voters.len(),
        silent.map(voters::Checked::name).collect(),
    ));
    reasons.extend(voters::reasons(&admin, &voters));
    reasons.extend(orphaned);
    reasons.extend(of_image(&image));
    reasons.extend(of_logs(&image, admin.fleet.damaged(&image)));
    reasons.extend(of_transactions(&hanging.items));
    let now = admin.clock.now().monotonic;
    let (clients_wait, mut notes) = admin.active.demand().health(&image, now);
    reasons.extend(clients_wait);
    reasons.extend(full_listeners);
    notes.extend(self::notes(&image));
    notes.extend(odd_times(&image, admin.fleet.odd_times(&image)));
    notes.extend(unidentified);
    notes.extend(of_groups(stuck));
    Json(Health {
        healthy: reasons.is_empty(),
        reasons,
        notes,
    })
}

/// Returns the message explaining that the quorum has not been bootstrapped yet.
pub(super) fn unfounded(voters: usize) -> String {
    format!(
        "this controller belongs to no quorum yet: a new cluster is founded when all {voters} controllers are up and \
         answer each other, not by a majority"
    )
}

/// Reports problems with the controller quorum.
fn of_quorum(
    in_office: bool,
    founded: bool,
    voters: usize,
    silent: Vec<String>,
) -> Vec<HealthReason> {
    let mut reasons = Vec::new();
    if !in_office {
        let (cause, cure) = match founded {
            true => (
                match voters - silent.len() > voters / 2 {
                    true => "no controller is in office: an election is under way".to_owned(),
                    false => format!(
                        "no controller is in office: {} of {voters} controllers do not answer",
                        silent.len()
                    ),
                },
                match voters - silent.len() > voters / 2 {
                    true => "wait: it takes a second or two; if it lasts, the controllers' logs say why",
                    false => "start controllers until a majority is up; nothing is elected, fenced or created before",
                }
                .to_owned(),
            ),
            false => (
                format!(
                    "{}; {} of {voters} do not answer",
                    unfounded(voters),
                    silent.len()
                ),
                format!("start all {voters} controllers; from then on a majority is enough"),
            ),
        };
        reasons.push(HealthReason {
            code: "NO_ACTIVE_CONTROLLER".to_owned(),
            count: 1,
            sample: silent.clone(),
            cause,
            cure,
        });
    }
    if !silent.is_empty() {
        let (cause, until) = match founded {
            true => (
                "a controller is stopped, paused or cut off, or has lost its directory and was formatted anew",
                "the quorum works as long as a majority answers. One that was formatted anew is not taken back",
            ),
            false => (
                "a controller is stopped, paused or cut off",
                "a new cluster needs all of them once",
            ),
        };
        reasons.push(HealthReason {
            code: "CONTROLLERS_UNREACHABLE".to_owned(),
            count: silent.len(),
            sample: silent,
            cause: cause.to_owned(),
            cure: format!("start it again, or restore its network; {until}"),
        });
    }
    reasons
}

/// Reports problems visible in the metadata image.
fn of_image(image: &MetadataImage) -> Vec<HealthReason> {
    let mut reasons = Vec::new();
    if !image.brokers().any(|broker| broker.is_active()) {
        reasons.push(reason(
            "NO_ACTIVE_BROKER",
            vec!["cluster".to_owned()],
            "no broker is registered and unfenced",
            "start a broker; if one runs, its log says why it is not admitted",
        ));
    }
    let fenced = image.brokers().filter(|broker| broker.fenced);
    reasons.push(reason(
        "FENCED_BROKERS",
        fenced.map(|broker| format!("broker-{}", broker.id)),
        "a broker is stopped, cut off, or not caught up yet",
        "start it again, or restore its network; its log says why it is not admitted. One that is gone for good: move its replicas to others, \
         then `kuorum brokers unregister`",
    ));
    reasons.push(reason(
        "OFFLINE_LOG_DIRECTORIES",
        offline_directories(image),
        "a log directory has failed or did not come back with its broker: its replicas are out of sync and cannot lead",
        "repair or replace the disk and start the broker again; the broker's log says what went wrong with it",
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
    reasons.push(reason(
        "UNDER_REPLICATED_PARTITIONS",
        under_replicated().map(|(topic, index, _)| format!("{}-{index}", topic.name)),
        "a replica is down or too far behind",
        cure,
    ));
    reasons.retain(|reason| reason.count > 0);
    reasons
}

/// Reports log damage that leaders have detected while reading.
fn of_logs(
    image: &MetadataImage,
    damaged: Vec<(TopicId, PartitionIndex, i64)>,
) -> Option<HealthReason> {
    let places = damaged.into_iter().filter_map(|(id, index, offset)| {
        let topic = image.topic_by_id(id)?;
        let leader = topic.partition(index)?.leader?;
        let name = &topic.name;
        Some(format!(
            "{name}-{index} at offset {offset} on broker {leader}"
        ))
    });
    let found = reason(
        "DAMAGED_LOGS",
        places,
        "the leader's disk does not hold what was written: whoever reads there is refused (CORRUPT_MESSAGE)",
        "if another replica is in sync, stop that broker, move the partition's directory away and start it again: all of it is \
         fetched anew",
    );
    (found.count > 0).then_some(found)
}

/// Topics whose producers send times in another unit than milliseconds.
fn odd_times(
    image: &MetadataImage,
    found: Vec<(TopicId, PartitionIndex, Timestamp)>,
) -> Option<HealthNote> {
    let topics: BTreeMap<String, &str> = found
        .into_iter()
        .filter_map(|(id, _, time)| Some((image.topic_by_id(id)?.name.clone(), time.wrong_unit()?)))
        .collect();
    let sample = topics.iter().take(SAMPLE);
    (!topics.is_empty()).then(|| HealthNote {
        code: "TIMESTAMPS_IN_WRONG_UNIT".to_owned(),
        count: topics.len(),
        sample: sample
            .map(|(topic, unit)| format!("{topic} ({unit})"))
            .collect(),
        meaning: format!(
            "producers of {} topic(s) send timestamps that are decades off, as if they counted in another unit: \
             retention.ms deletes such records at once, or never. Have them send milliseconds since 1970 or no timestamp, \
             or set message.timestamp.type=LogAppendTime on the topic",
            topics.len()
        ),
    })
}

/// Fetches the stuck groups if this controller is active.
async fn stuck_groups(admin: &Admin, image: &MetadataImage) -> Told<Group> {
    match admin.active.may_decide() {
        true => {
            let query = ListQuery {
                limit: Some(MAX_PAGE_SIZE),
                stuck: true,
                ..ListQuery::default()
            };
            admin.fleet.coordinated(image, &query).await
        }
        false => Told::default(),
    }
}

/// Fetches the hanging transactions if this controller is active.
async fn hanging(admin: &Admin, image: &MetadataImage) -> Hanging {
    match admin.active.may_decide() {
        true => admin.fleet.hanging(image).await,
        false => Hanging::default(),
    }
}

/// Reports hanging transactions.
fn of_transactions(hanging: &[HangingTransaction]) -> Option<HealthReason> {
    let found = hanging.iter().map(|open| {
        let (topic, partition, start) = (&open.topic, open.partition, open.start_offset);
        let (producer, minutes) = (open.producer_id, open.idle_ms / 60_000);
        format!(
            "{topic}-{partition} from offset {start} on: producer {producer} has written nothing for {minutes} min ({})",
            open.cause
        )
    });
    let cures: Vec<&str> = hanging.iter().map(|open| open.cure.as_str()).collect();
    let more = match cures.len().checked_sub(SAMPLE) {
        None | Some(0) => "",
        Some(_) => "; `kuorum transactions find-hanging` names the others",
    };
    let cures = cures[..cures.len().min(SAMPLE)].join("`, `");
    let found = reason(
        "HANGING_TRANSACTIONS",
        found,
        "a transaction is open in a partition, and its coordinator does not end it: consumers of committed records wait there",
        format!("abort what it has written there: `{cures}`{more}"),
    );
    (found.count > 0).then_some(found)
}

/// Reports stuck consumer groups. They are an application problem, so this is only a note.
fn of_groups(stuck: Told<Group>) -> Option<HealthNote> {
    let stuck: Vec<String> = stuck
        .items
        .into_values()
        .filter_map(|group| Some(format!("{} ({})", group.name, group.stuck?)))
        .collect();
    (!stuck.is_empty()).then(|| HealthNote {
        code: "STUCK_GROUPS".to_owned(),
        count: stuck.len(),
        sample: stuck.iter().take(SAMPLE).cloned().collect(),
        meaning: format!(
            "{} consumer group(s) have members and do not get on. `kuorum groups describe GROUP` says who reads what, and \
             `kuorum events --group GROUP` why it rebalanced; the logs of its consumers say what keeps them",
            stuck.len()
        ),
    })
}

/// Returns the notes derived from the metadata. Notes do not make the cluster unhealthy.
fn notes(image: &MetadataImage) -> Vec<HealthNote> {
    nearly_full(image)
        .into_iter()
        .chain(relaxed_durability(image))
        .chain(older_features(image))
        .collect()
}

/// Reports features finalized below the highest level this version supports.
fn older_features(image: &MetadataImage) -> Option<HealthNote> {
    let older: Vec<&Feature> = FEATURES
        .iter()
        .filter(|feature| image.feature(feature.name) < feature.most)
        .collect();
    let wanted: Vec<String> = older
        .iter()
        .map(|feature| format!("--feature {}={}", feature.name, feature.most))
        .collect();
    (!older.is_empty() && image.feature(METADATA_VERSION) > 0).then(|| HealthNote {
        code: "OLDER_FEATURE_LEVELS".to_owned(),
        count: older.len(),
        sample: older
            .iter()
            .map(|feature| format!("{} is {}", feature.name, image.feature(feature.name)))
            .collect(),
        meaning: format!(
            "the cluster keeps to what an earlier version understands. When all controllers and brokers run this one, \
             and you will not roll back, raise the levels: kuorum features upgrade {}",
            wanted.join(" ")
        ),
    })
}

/// Brokers that hold 80 % of the replicas that they can carry, or more.
fn nearly_full(image: &MetadataImage) -> Option<HealthNote> {
    let full: Vec<String> = image
        .brokers()
        .filter_map(|broker| {
            let limit = broker.replica_limit? as usize;
            let holds = image.load(broker.id).replicas;
            let is_nearly_full = holds > 0 && holds.saturating_mul(5) >= limit.saturating_mul(4);
            is_nearly_full.then(|| format!("broker {} holds {holds} of {limit}", broker.id))
        })
        .collect();
    (!full.is_empty()).then(|| HealthNote {
        code: "REPLICA_LIMIT_NEAR".to_owned(),
        count: full.len(),
        sample: full.iter().take(SAMPLE).cloned().collect(),
        meaning: format!(
            "{} broker(s) hold 80 % or more of the replicas that they can carry, which is half of the files that their \
             process may open; topics for which there is no room are refused. Raise that limit (ulimit -Hn) and restart \
             them, or add brokers",
            full.len()
        ),
    })
}

/// Reports topics configured with `acks.durability=page.cache`.
fn relaxed_durability(image: &MetadataImage) -> Option<HealthNote> {
    let relaxed: Vec<_> = image
        .topics()
        .filter(|topic| image.durability(&topic.name) == Durability::PageCache)
        .collect();
    if relaxed.is_empty() {
        return None;
    }
    let partitions: usize = relaxed.iter().map(|topic| topic.partitions.len()).sum();
    let survives = survives(PAGE_CACHE, 1, false).expect("it is one of the values");
    Some(HealthNote {
        code: "PAGE_CACHE_DURABILITY".to_owned(),
        count: relaxed.len(),
        sample: relaxed
            .iter()
            .take(SAMPLE)
            .map(|topic| format!("{} ({} partition(s))", topic.name, topic.partitions.len()))
            .collect(),
        meaning: format!(
            "{} topic(s) with {partitions} partition(s) in all have {ACKS_DURABILITY}={PAGE_CACHE}: an acknowledged record \
             survives {survives}",
            relaxed.len()
        ),
    })
}

pub(super) fn reason(
    code: &str,
    found: impl IntoIterator<Item = String>,
    cause: impl Into<String>,
    cure: impl Into<String>,
) -> HealthReason {
    let found: Vec<String> = found.into_iter().collect();
    HealthReason {
        code: code.to_owned(),
        count: found.len(),
        sample: found.into_iter().take(SAMPLE).collect(),
        cause: cause.into(),
        cure: cure.into(),
    }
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
        .map(|broker| format!("broker {broker} {}", standing(image, broker)))
        .collect();
    let down = down.join(", ");
    let behind: Vec<BrokerId> = behind.into_iter().collect();
    let behind = list(&behind);
    match (down.is_empty(), behind.is_empty()) {
        (false, true) => {
            format!("start the brokers that are down ({down}) and wait until they have caught up")
        }
        (false, false) => format!(
            "start the brokers that are down ({down}), and wait until they and those that run out of sync ({behind}) have \
             caught up"
        ),
        (true, _) => format!(
            "wait until the brokers that run out of sync ({behind}) have caught up; if they do not, their logs say why"
        ),
    }
}

/// Why a broker is not active, in a word or two.
fn standing(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.broker(broker) {
        None => "is not registered",
        Some(broker) if broker.fenced => "is fenced",
        Some(broker) if broker.directories.is_empty() => "has no working log directory",
        Some(_) => "shuts down",
    }
}

/// Directories that replicas are in and their brokers do not have online.
fn offline_directories(image: &MetadataImage) -> Vec<String> {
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
            match directory {
                DirectoryId::LOST => format!("broker-{broker}, a directory that failed before anything was in it: {replicas} replica(s)"),
                _ => format!("broker-{broker}, directory {directory}: {replicas} replica(s)"),
            }
        })
        .collect()
}

/// The state of a leaderless partition. Partitions with equal states are reported as one reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Situation {
    // All lists except `last_known` are sorted by id, because election order is irrelevant here.
    isr: Vec<BrokerId>,
    elr: Vec<BrokerId>,
    last_known: Vec<BrokerId>,
    /// The replica an unclean election would choose, and whether its log started empty.
    heir: Option<(BrokerId, bool)>,
    replicas: Vec<BrokerId>,
    unclean: bool,
    page_cache: bool,
}

fn offline_partitions(image: &MetadataImage) -> Vec<HealthReason> {
    let mut situations: BTreeMap<Situation, Vec<(String, i32)>> = BTreeMap::new();
    for (topic, index, partition) in image.partitions() {
        if partition.leader.is_some() {
            continue;
        }
        let by_number = |members: &[BrokerId]| {
            let mut members = members.to_vec();
            members.sort_unstable();
            members
        };
        let situation = Situation {
            isr: by_number(&partition.isr),
            elr: by_number(&partition.elr),
            last_known: partition.last_known_elr.clone(),
            heir: heir_by_hand(image, partition)
                .map(|heir| (heir, partition.unfilled.contains(&heir))),
            replicas: by_number(&partition.replicas),
            unclean: image.unclean_election_allowed(&topic.name),
            page_cache: image.durability(&topic.name) == Durability::PageCache,
        };
        let place = (topic.name.clone(), index);
        situations.entry(situation).or_default().push(place);
    }
    let more = situations.len().saturating_sub(SAMPLE);
    let mut rest = Vec::new();
    let mut reasons = Vec::new();
    for (place, (situation, found)) in situations.into_iter().enumerate() {
        if more > 0 && place >= SAMPLE {
            rest.extend(found);
            continue;
        }
        reasons.push(situation.told(image, &found));
    }
    reasons.push(reason(
        "LEADERLESS_PARTITIONS",
        rest.into_iter()
            .map(|(topic, index)| format!("{topic}-{index}")),
        "nobody who has all of their records is alive",
        "start the brokers in their isr and elr",
    ));
    reasons
}

impl Situation {
    fn told(&self, image: &MetadataImage, found: &[(String, i32)]) -> HealthReason {
        let complete: Vec<BrokerId> = self.isr.iter().chain(&self.elr).copied().collect();
        let down: Vec<String> = complete
            .iter()
            .map(|member| format!("broker {member} {}", why_out(image, *member)))
            .collect();
        let (topic, index) = &found[0];
        let heir = self.heir.filter(|(heir, _)| !complete.contains(heir));
        let policy = match self.unclean {
            true if heir.is_some_and(|(_, is_unfilled)| is_unfilled) => {
                "unclean.leader.election.enable is true, and elects nobody whose log began with nothing"
            }
            true => "unclean.leader.election.enable is true, and no other replica is alive",
            false => "unclean.leader.election.enable is false, so nobody else is elected",
        };
        let cause = match complete.is_empty() {
            false => format!(
                "everybody who has all records is out: isr [{}], elr [{}]; {}; {policy}",
                list(&self.isr),
                list(&self.elr),
                down.join(", ")
            ),
            true => {
                let lost = match self.page_cache {
                    true => "lost what was only in its page cache (acks.durability=page.cache)",
                    false => "came back without all it had promised",
                };
                format!(
                    "nobody is known to have all records: every replica that had them {lost}, the last of them on broker \
                     [{}]; {policy}",
                    list(&self.last_known)
                )
            }
        };
        let start = match &complete[..] {
            [] => String::new(),
            [one] => format!("start broker {one}: it leads, and nothing is lost. "),
            _ => format!(
                "start one of the brokers {}: the first to return leads, and nothing is lost. ",
                list(&complete)
            ),
        };
        let force = match heir {
            None => "Until then no replica is alive that could lead.".to_owned(),
            Some((heir, is_unfilled)) => {
                let risk = match self.last_known.last() == Some(&heir) {
                    _ if is_unfilled => {
                        "its log began with nothing, and what it has not copied since is lost"
                    }
                    true => {
                        "it was the last to have everything; what it lost with its power or its disk stays lost"
                    }
                    false => "it lacks what was acknowledged while it was out of sync",
                };
                format!(
                    "To have broker {heir} lead at once and accept the loss ({risk}): kuorum elect-leaders --type unclean \
                     --topic {topic} --partition {index}"
                )
            }
        };
        let names = found
            .iter()
            .map(|(topic, index)| format!("{topic}-{index}"));
        reason("LEADERLESS_PARTITIONS", names, cause, start + &force)
    }
}

fn why_out(image: &MetadataImage, broker: BrokerId) -> &'static str {
    match image.broker(broker) {
        None => "is not registered",
        Some(broker) if broker.fenced => "is fenced (stopped, cut off, or starting)",
        Some(broker) if broker.directories.is_empty() => "has no working log directory",
        Some(broker) if broker.in_controlled_shutdown => "is shutting down",
        Some(_) => "is not heard from, or its log directory is offline",
    }
}

/// Reports partitions that have a leader but are under min ISR. Topics that allow unclean election
/// are reported separately, because this undercuts the availability they opted for.
fn under_min_isr(image: &MetadataImage) -> [HealthReason; 2] {
    let under = |unclean: bool| {
        image.partitions().filter(move |(topic, _, partition)| {
            let min = effective_min_isr(image, topic, partition);
            let under = partition.leader.is_some() && partition.isr.len() < min;
            under && image.unclean_election_allowed(&topic.name) == unclean
        })
    };
    let found = |unclean: bool| {
        under(unclean).map(|(topic, index, partition)| {
            let min = effective_min_isr(image, topic, partition);
            let wanted = image.min_insync_replicas(&topic.name);
            let capped = match wanted > min {
                true => format!("; min.insync.replicas={wanted} means all of its replicas"),
                false => String::new(),
            };
            let in_sync = partition.isr.len();
            format!(
                "{}-{index} ({in_sync} of {min} in sync{capped})",
                topic.name
            )
        })
    };
    let start = |unclean: bool| cure(image, under(unclean).map(|(_, _, partition)| &**partition));
    [
        reason(
            "UNDER_MIN_ISR_PARTITIONS",
            found(false),
            "fewer replicas are in sync than min.insync.replicas: acks=all is refused and nothing new becomes readable",
            start(false),
        ),
        reason(
            "UNDER_MIN_ISR_PARTITIONS",
            found(true),
            "unclean.leader.election.enable=true keeps a leader, but fewer replicas are in sync than min.insync.replicas: \
             acks=all is refused all the same (NOT_ENOUGH_REPLICAS) and nothing new becomes readable",
            format!(
                "{}; to take writes from fewer replicas lower min.insync.replicas of the topic as well, at the price that \
                 one more failure loses them",
                start(true)
            ),
        ),
    ]
}

fn list(brokers: &[BrokerId]) -> String {
    let texts: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kuorum_metadata::MetadataDelta;
    use kuorum_metadata::control::command::{Command, CreateTopics, NewTopic};
    use kuorum_metadata::record::{
        ConfigResource, MetadataRecord, PartitionRecord, RegisterBroker,
    };
    use kuorum_protocol::{IncarnationId, Monotonic};
    use uuid::Uuid;

    use super::*;
    use crate::coordinator_topics::Demand;

    fn ids(text: &str) -> Vec<BrokerId> {
        let ids = text.split(',').filter(|id| !id.is_empty());
        ids.map(|id| BrokerId(id.parse().expect("a number")))
            .collect()
    }

    fn directory(broker: i32) -> DirectoryId {
        DirectoryId(Uuid::from_u128(100 + broker as u128))
    }

    /// Brokers 1, 2 and 3, of which `alive` are; topic `t` with one partition as the words say.
    fn image(words: &str) -> MetadataImage {
        let get = |key: &str| {
            let mut words = words.split_whitespace();
            words.find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
        };
        let members = |key: &str| ids(get(key).unwrap_or_default());
        let topic_id = TopicId(Uuid::from_u128(7));
        let mut records: Vec<MetadataRecord> = (1..=3)
            .map(|id| {
                MetadataRecord::RegisterBroker(RegisterBroker {
                    broker_id: BrokerId(id),
                    incarnation_id: IncarnationId(Uuid::from_u128(1)),
                    broker_epoch: None,
                    listeners: Vec::new(),
                    http: String::new(),
                    rack: None,
                    directories: vec![directory(id)],
                    fenced: !members("alive").contains(&BrokerId(id)),
                    in_controlled_shutdown: false,
                    version: String::new(),
                    last_report: 0,
                    replica_limit: get("limit").and_then(|limit| limit.parse().ok()),
                    features: BTreeMap::new(),
                })
            })
            .collect();
        records.push(MetadataRecord::Topic {
            name: "t".to_owned(),
            topic_id,
        });
        let mut directories: Vec<DirectoryId> = (1..=3).map(directory).collect();
        if get("lost").is_some() {
            directories[2] = directory(9);
        }
        records.push(MetadataRecord::Partition(PartitionRecord {
            directories,
            isr: members("isr"),
            leader: members("leader").first().copied(),
            elr: members("elr"),
            last_known_elr: members("known"),
            unfilled: members("unfilled"),
            ..PartitionRecord::of(topic_id, 0, ids("1,2,3"))
        }));
        for (key, name) in [
            ("unclean", "unclean.leader.election.enable"),
            ("min", "min.insync.replicas"),
            ("durability", "acks.durability"),
        ] {
            records.extend(get(key).map(|value| MetadataRecord::Config {
                resource: ConfigResource::Topic("t".to_owned()),
                name: name.to_owned(),
                value: Some(value.to_owned()),
            }));
        }
        MetadataImage::from_records(0, &records)
    }

    #[test]
    fn what_is_said() {
        let force = "kuorum elect-leaders --type unclean --topic t --partition 0";
        let rows: &[(&str, &str, &[&str])] = &[
            ("alive=1,2,3 leader=1 isr=1,2,3", "", &[]),
            (
                "alive=2,3 isr=1",
                "LEADERLESS_PARTITIONS",
                &[
                    "isr [1], elr []",
                    "broker 1 is fenced",
                    "enable is false",
                    "start broker 1: it leads",
                    "broker 2 lead",
                    force,
                ],
            ),
            (
                "alive=3 isr=1 elr=2 min=2",
                "LEADERLESS_PARTITIONS",
                &[
                    "isr [1], elr [2]",
                    "broker 2 is fenced",
                    "brokers 1, 2: the first to return leads",
                    "broker 3 lead",
                    "out of sync",
                ],
            ),
            (
                "alive= isr=1 unclean=true",
                "LEADERLESS_PARTITIONS",
                &["enable is true, and no other", "no replica is alive"],
            ),
            (
                "alive=1,2,3 isr= known=2,1 durability=page.cache",
                "LEADERLESS_PARTITIONS",
                &[
                    "page cache (acks.durability=page.cache)",
                    "broker [2, 1]",
                    "broker 1 lead",
                    "last to have everything",
                    force,
                ],
            ),
            (
                "alive=1 isr=2,3 unfilled=1 unclean=true",
                "LEADERLESS_PARTITIONS",
                &[
                    "elects nobody whose log began with nothing",
                    "start one of the brokers 2, 3",
                    "broker 1 lead",
                    "what it has not copied since is lost",
                    force,
                ],
            ),
            (
                "alive=1 leader=1 isr=1 min=2",
                "UNDER_MIN_ISR_PARTITIONS",
                &[
                    "acks=all is refused",
                    "start the brokers that are down (broker 2 is fenced, broker 3 is fenced) and wait",
                ],
            ),
            (
                "alive=1 leader=1 isr=1,2 min=5",
                "UNDER_MIN_ISR_PARTITIONS",
                &["2 of 3 in sync; min.insync.replicas=5 means all"],
            ),
            (
                "alive=1,2 leader=1 isr=1,2",
                "UNDER_REPLICATED_PARTITIONS",
                &["start the brokers that are down (broker 3 is fenced) and wait until they"],
            ),
            (
                "alive=3 isr=1,2",
                "UNDER_REPLICATED_PARTITIONS",
                &[
                    "down (broker 1 is fenced, broker 2 is fenced), and wait",
                    "those that run out of sync (3)",
                ],
            ),
            (
                "alive=1,2,3 leader=1 isr=1",
                "UNDER_REPLICATED_PARTITIONS",
                &["wait until the brokers that run out of sync (2, 3) have caught up"],
            ),
            (
                "alive=1 leader=1 isr=1 min=2 unclean=true",
                "UNDER_MIN_ISR_PARTITIONS",
                &[
                    "keeps a leader",
                    "NOT_ENOUGH_REPLICAS",
                    "lower min.insync.replicas",
                ],
            ),
            (
                "alive=1,2,3 leader=1 isr=1,2 lost=3",
                "OFFLINE_LOG_DIRECTORIES",
                &["failed or did not come back"],
            ),
        ];
        for (words, code, parts) in rows {
            let reasons = of_image(&image(words));
            if code.is_empty() {
                assert_eq!(reasons, [], "{words}");
                continue;
            }
            let found: Vec<_> = reasons
                .iter()
                .filter(|reason| reason.code == *code)
                .collect();
            assert_eq!(found.len(), 1, "{words}: {reasons:?}");
            let sample = found[0].sample.join(", ");
            let text = format!("{} {} {sample}", found[0].cause, found[0].cure);
            for part in *parts {
                assert!(
                    text.contains(part),
                    "{words}: {part:?} is missing in {text}"
                );
            }
            assert_eq!(found[0].count, 1, "{words}");
        }
    }

    #[test]
    fn a_damaged_log_is_named_with_its_place() {
        let image = image("alive=1,2,3 leader=2 isr=1,2,3");
        let id = image.topic("t").expect("it is there").id;
        assert_eq!(of_logs(&image, Vec::new()), None);
        let reason = of_logs(&image, vec![(id, 0, 77)]).expect("a reason");
        assert_eq!(reason.sample, ["t-0 at offset 77 on broker 2"]);
    }

    #[test]
    fn a_topic_whose_times_are_decades_off_is_named_with_the_cure() {
        let image = image("alive=1,2,3 leader=2 isr=1,2,3");
        let id = image.topic("t").expect("it is there").id;
        assert_eq!(odd_times(&image, Vec::new()), None);
        let seconds = Timestamp(1_767_225_600);
        let note = odd_times(&image, vec![(id, 0, seconds), (id, 1, seconds)]).expect("a note");
        assert_eq!(
            (note.count, &note.sample[..]),
            (1, &["t (seconds)".to_owned()][..])
        );
        assert!(note.meaning.contains("milliseconds since 1970"), "{note:?}");
    }

    #[test]
    fn too_few_brokers_are_a_note_until_a_client_waits() {
        let rows = [
            ("__consumer_offsets", "offsets.topic.replication.factor"),
            (
                "__transaction_state",
                "transaction.state.log.replication.factor",
            ),
        ];
        let minute = |minutes: u64| Monotonic::default() + Duration::from_secs(minutes * 60);
        for (topic, key) in rows {
            let demand = Demand::default();
            // The numbers of reasons and notes.
            let found = |image: &MetadataImage, minutes| {
                let (reasons, notes) = demand.health(image, minute(minutes));
                let causes = reasons.iter().map(|reason| &reason.cause);
                for text in causes.chain(notes.iter().map(|note| &note.meaning)) {
                    let expected = format!("5 replicas ({key}) on 3 broker(s)");
                    assert!(text.contains(&expected), "{text}");
                }
                (reasons.len(), notes.len())
            };
            let mut image = image("alive=1,2,3 leader=1 isr=1,2,3");
            assert_eq!(found(&image, 0), (0, 0));
            let record = MetadataRecord::Config {
                resource: ConfigResource::ControllerFile,
                name: key.to_owned(),
                value: Some("5".to_owned()),
            };
            image.apply(9, &record, &mut MetadataDelta::default());
            assert_eq!(found(&image, 0), (0, 1));
            let create = CreateTopics {
                topics: vec![NewTopic {
                    name: topic.to_owned(),
                    num_partitions: -1,
                    replication_factor: -1,
                    assignments: Vec::new(),
                    configs: Vec::new(),
                }],
                validate_only: false,
            };
            demand.observe(&Command::CreateTopics(create), minute(1));
            assert_eq!(found(&image, 5), (1, 0));
            assert_eq!(found(&image, 6), (0, 1), "the client has given up");
            let created = MetadataRecord::Topic {
                name: topic.to_owned(),
                topic_id: TopicId(Uuid::from_u128(99)),
            };
            image.apply(10, &created, &mut MetadataDelta::default());
            assert_eq!(found(&image, 2), (0, 0));
        }
    }

    #[test]
    fn an_older_feature_level_is_a_note_with_what_raises_it() {
        let mut image = image("alive=1,2,3 leader=1 isr=1,2,3");
        // The levels of metadata.version and transaction.version, and whether there is a note.
        for (metadata, transaction, noted) in [(25, 0, true), (25, 1, true), (25, 2, false)] {
            for (name, level) in [
                (METADATA_VERSION, metadata),
                ("transaction.version", transaction),
                ("kuorum.version", 1),
            ] {
                let name = name.to_owned();
                let record = MetadataRecord::FeatureLevel { name, level };
                image.apply(9, &record, &mut MetadataDelta::default());
            }
            let note = older_features(&image);
            assert_eq!(note.is_some(), noted, "{transaction}");
            let raises =
                |note: HealthNote| note.meaning.ends_with("--feature transaction.version=2");
            assert!(note.is_none_or(raises));
        }
    }

    #[test]
    fn a_hanging_transaction_is_a_reason_with_the_command_that_ends_it() {
        let open = |partition| HangingTransaction {
            topic: "t".to_owned(),
            partition,
            producer_id: 4_000,
            producer_epoch: 1,
            start_offset: 17,
            idle_ms: 180_000,
            transactional_id: None,
            cause: "no coordinator knows its producer".to_owned(),
            cure: format!("end {partition}"),
        };
        assert_eq!(of_transactions(&[]), None);
        let reason = of_transactions(&[open(0), open(1)]).expect("a reason");
        let sample = "t-0 from offset 17 on: producer 4000 has written nothing for 3 min (no coordinator knows its producer)";
        assert_eq!((reason.count, &*reason.sample[0]), (2, sample));
        assert!(reason.cure.ends_with("`end 0`, `end 1`"), "{reason:?}");
        let many: Vec<_> = (0..11).map(open).collect();
        let cure = of_transactions(&many).expect("a reason").cure;
        assert!(
            cure.contains("find-hanging") && !cure.contains("end 10"),
            "{cure}"
        );
    }

    #[test]
    fn stuck_groups_are_a_note_with_their_reason() {
        let group = |name: &str, stuck: Option<&str>| {
            let group = serde_json::json!({
                "name": name, "state": "Stable", "protocol_type": "consumer", "members": 1, "generation": 1, "rebalances": 1,
                "lag": 7, "lag_ms": 9, "unknown_partitions": 0, "last_commit_ms": 5, "stuck": stuck
            });
            (
                name.to_owned(),
                serde_json::from_value(group).expect("a group"),
            )
        };
        let survey = |groups: Vec<_>| Told {
            items: groups.into_iter().collect(),
            ..Told::default()
        };
        assert_eq!(of_groups(survey(vec![group("a", None)])), None);
        let note = of_groups(survey(vec![group("a", Some("why")), group("b", None)]));
        let note = note.expect("a note");
        assert_eq!(
            (note.count, &note.sample[..]),
            (1, &["a (why)".to_owned()][..])
        );
    }

    #[test]
    fn nearly_full_brokers_are_told_of() {
        for (limit, noted) in [("", false), ("2", false), ("1", true)] {
            let image = image(&format!("alive=1,2,3 leader=1 isr=1,2,3 limit={limit}"));
            assert_eq!(of_image(&image), [], "nothing is wrong");
            let notes = notes(&image);
            assert_eq!(notes.len(), usize::from(noted), "{limit}: {notes:?}");
            for note in notes {
                assert_eq!((&note.code[..], note.count), ("REPLICA_LIMIT_NEAR", 3));
                assert_eq!(note.sample[0], "broker 1 holds 1 of 1");
            }
        }
    }

    #[test]
    fn what_is_chosen_is_a_note_and_makes_nothing_unhealthy() {
        let well = "alive=1,2,3 leader=1 isr=1,2,3";
        for (words, noted) in [
            ("", false),
            ("durability=flushed", false),
            ("durability=page.cache", true),
        ] {
            let image = image(&format!("{well} {words}"));
            assert_eq!(of_image(&image), [], "{words}");
            let notes = notes(&image);
            if !noted {
                assert_eq!(notes, [], "{words}");
                continue;
            }
            let [note] = &notes[..] else {
                panic!("{words}: {notes:?}")
            };
            assert_eq!(note.code, "PAGE_CACHE_DURABILITY");
            assert_eq!(
                (note.count, &note.sample[..]),
                (1, &["t (1 partition(s))".to_owned()][..])
            );
            let survives = survives(PAGE_CACHE, 1, false).expect("a value");
            assert!(note.meaning.contains(&survives), "{}", note.meaning);
            assert!(
                note.meaning.contains("1 partition(s) in all"),
                "{}",
                note.meaning
            );
        }
    }

    #[test]
    fn what_is_said_of_controllers() {
        /// Test case: active, bootstrapped, silent voter count, expected codes, expected messages.
        type Row = (
            bool,
            bool,
            usize,
            &'static [&'static str],
            &'static [&'static str],
        );
        let rows: [Row; 5] = [
            (true, true, 0, &[], &[]),
            (
                false,
                true,
                1,
                &["NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE"],
                &["an election is under way", "wait: "],
            ),
            (
                true,
                true,
                1,
                &["CONTROLLERS_UNREACHABLE"],
                &["as long as a majority answers"],
            ),
            (
                false,
                true,
                2,
                &["NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE"],
                &["2 of 3 controllers do not answer", "until a majority is up"],
            ),
            (
                false,
                false,
                1,
                &["NO_ACTIVE_CONTROLLER", "CONTROLLERS_UNREACHABLE"],
                &[
                    "all 3 controllers are up",
                    "not by a majority",
                    "start all 3",
                    "all of them once",
                ],
            ),
        ];
        for (in_office, founded, silent, codes, parts) in rows {
            let silent: Vec<String> = (0..silent).map(|id| format!("controller-{id}")).collect();
            let reasons = of_quorum(in_office, founded, 3, silent);
            let found: Vec<_> = reasons.iter().map(|reason| &reason.code).collect();
            assert_eq!(found, codes, "{reasons:?}");
            let text: String = reasons
                .iter()
                .map(|reason| format!("{} {} ", reason.cause, reason.cure))
                .collect();
            for part in parts {
                assert!(text.contains(part), "{part:?} is missing in {text}");
            }
        }
    }
}
