//! Topic creation and deletion.
//!
//! Invariant: each requested topic gets its own result, and a rejected topic does not affect the
//! others.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::Refusal;
use kuorum_metadata::command::{
    CreateTopicResult, CreateTopics, DeleteTopicResult, DeleteTopics, NewTopic, Outcome,
    TopicSelector,
};
use kuorum_metadata::image::configs::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, replication_factor_key,
};
use kuorum_metadata::image::{MetadataImage, PartitionImage, TopicImage};
use kuorum_metadata::record::{CLUSTER_METADATA, ConfigResource, MetadataRecord, PartitionRecord};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};

use super::configs;
use super::placement::Placer;
use super::racks::RackSettings;
use super::{Decision, Random, floor, mirrored_topics, reassignment, waivers};

/// Maximum topic name length. Directory names consist of topic and partition, and file systems
/// limit them to 255 bytes.
const NAME_LIMIT: usize = 249;

/// The largest batch in `__share_group_state`. An ordered group's full window takes about half of
/// it, with the most locks and the longest member ids.
const SHARE_STATE_BYTES: i64 = 8 * 1024 * 1024;

/// Maximum number of metadata records that one admin command may generate, so that it cannot
/// monopolize the controller.
pub const MAX_RECORDS_PER_COMMAND: usize = 10_000;

/// Handles CreateTopics. The initial ISR of each new partition consists of its replicas on active
/// brokers, and the first of those replicas is the leader.
pub fn create(
    image: &MetadataImage,
    request: &CreateTopics,
    random: &mut Random,
) -> Decision<Vec<CreateTopicResult>> {
    create_checked(image, request, random, |_, _| Ok(()))
}

/// Like [`create`], but also enforces the `topic.floor.*` minimums, which apply to clients'
/// requests.
pub fn create_above_floor(
    image: &MetadataImage,
    request: &CreateTopics,
    random: &mut Random,
) -> Decision<Vec<CreateTopicResult>> {
    create_checked(image, request, random, |name, plan| {
        floor::check_new(
            image,
            name,
            plan.replicas.first().map_or(0, Vec::len),
            &plan.configs,
        )
    })
}

fn create_checked(
    image: &MetadataImage,
    request: &CreateTopics,
    random: &mut Random,
    check: impl Fn(&str, &Plan) -> Result<(), Refusal>,
) -> Decision<Vec<CreateTopicResult>> {
    let mut names: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *names.entry(&topic.name).or_default() += 1;
    }
    let mut placer = Placer::new(image, random);
    let mut taken = Names::of(image);
    let mut records = Vec::new();
    let mut response = Vec::new();
    for topic in &request.topics {
        let budget = MAX_RECORDS_PER_COMMAND - records.len();
        let planned = if names.get(topic.name.as_str()) > Some(&1) {
            Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("the request names topic {} twice", topic.name),
            ))
        } else {
            taken
                .admit(&topic.name)
                .and_then(|()| plan(image, topic, &mut placer, budget))
                .and_then(|plan| check(&topic.name, &plan).map(|()| plan))
        };
        match planned {
            Err(refusal) => response.push(refused(topic, refusal)),
            Ok(plan) => {
                taken.add(&topic.name);
                let topic_id = if request.validate_only {
                    TopicId::ZERO
                } else {
                    fresh_topic_id(image, random)
                };
                response.push(CreateTopicResult {
                    name: topic.name.clone(),
                    topic_id,
                    outcome: Outcome::ok(),
                    num_partitions: plan.replicas.len() as i32,
                    replication_factor: plan.replicas.first().map_or(0, Vec::len) as i16,
                    configs: plan.configs.clone(),
                });
                if !request.validate_only {
                    records.extend(plan.records(image, &topic.name, topic_id));
                }
            }
        }
    }
    Decision { records, response }
}

/// A topic that passed validation and has its replicas placed, but has no topic id yet.
struct Plan {
    replicas: Vec<Vec<BrokerId>>,
    configs: BTreeMap<String, String>,
    racks: RackSettings,
}

impl Plan {
    fn records(
        self,
        image: &MetadataImage,
        name: &str,
        topic_id: TopicId,
    ) -> impl Iterator<Item = MetadataRecord> {
        let topic = MetadataRecord::Topic {
            name: name.to_owned(),
            topic_id,
        };
        let resource = ConfigResource::Topic(name.to_owned());
        let configs = self
            .configs
            .into_iter()
            .map(move |(name, value)| MetadataRecord::Config {
                resource: resource.clone(),
                name,
                value: Some(value),
            });
        let partitions = self
            .replicas
            .into_iter()
            .enumerate()
            .map(move |(index, replicas)| {
                new_partition(
                    image,
                    (topic_id, index as PartitionIndex),
                    &self.racks,
                    replicas,
                )
            });
        std::iter::once(topic).chain(configs).chain(partitions)
    }
}

fn plan(
    image: &MetadataImage,
    topic: &NewTopic,
    placer: &mut Placer,
    budget: usize,
) -> Result<Plan, Refusal> {
    let configs = initial_configs(image, topic)?;
    let left = budget.saturating_sub(1 + configs.len());
    let racks = RackSettings::of_new(image, &configs);
    let mut trial = placer.trial(&topic.name, racks.clone());
    let replicas = if topic.assignments.is_empty() {
        automatic(image, topic, &mut trial, left)?
    } else {
        manual(image, topic, &mut trial, left)?
    };
    for (index, assignment) in (0..).zip(&replicas) {
        racks.check_assignment(image, (&topic.name, index), assignment)?;
    }
    *placer = trial;
    Ok(Plan {
        replicas,
        configs,
        racks,
    })
}

fn initial_configs(
    image: &MetadataImage,
    topic: &NewTopic,
) -> Result<BTreeMap<String, String>, Refusal> {
    let mut given: BTreeMap<String, String> = internal_configs(image, &topic.name);
    let mut seen = BTreeSet::new();
    for (name, value) in &topic.configs {
        if !seen.insert(name) {
            return Err(Refusal::new(
                ErrorCode::InvalidConfig,
                format!("the request sets {name} twice"),
            ));
        }
        let Some(value) = value else {
            return Err(Refusal::new(
                ErrorCode::InvalidConfig,
                format!("no value was given for {name}"),
            ));
        };
        given.insert(name.clone(), value.clone());
    }
    configs::topic_values(image, &topic.name, &given)
}

/// Returns the configs that an internal topic must have, whatever the request asks for.
pub(super) fn internal_configs(image: &MetadataImage, name: &str) -> BTreeMap<String, String> {
    let shared = |key: &str| image.cluster_value(key).unwrap_or_default();
    let configs = match name {
        CONSUMER_OFFSETS => vec![
            ("acks.durability", "flushed".to_owned()),
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", shared("offsets.topic.segment.bytes")),
        ],
        TRANSACTION_STATE => vec![
            ("acks.durability", "flushed".to_owned()),
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "uncompressed".to_owned()),
            (
                "min.insync.replicas",
                shared("transaction.state.log.min.isr"),
            ),
            (
                "segment.bytes",
                shared("transaction.state.log.segment.bytes"),
            ),
        ],
        SHARE_GROUP_STATE => {
            let segment = image.cluster_number("share.coordinator.state.topic.segment.bytes");
            vec![
                ("acks.durability", "flushed".to_owned()),
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("max.message.bytes", SHARE_STATE_BYTES.to_string()),
                (
                    "min.insync.replicas",
                    shared("share.coordinator.state.topic.min.isr"),
                ),
                ("segment.bytes", segment.max(SHARE_STATE_BYTES).to_string()),
            ]
        }
        _ => Vec::new(),
    };
    let named = configs
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value));
    named.collect()
}

/// Returns the config key that holds a topic's default partition count.
pub(super) fn partitions_key(image: &MetadataImage, topic: &str) -> &'static str {
    const SHARE: &str = "share.coordinator.state.topic.num.partitions";
    match topic {
        SHARE_GROUP_STATE if image.cluster_value(SHARE).is_some() => SHARE,
        CONSUMER_OFFSETS | SHARE_GROUP_STATE => "offsets.topic.num.partitions",
        TRANSACTION_STATE => "transaction.state.log.num.partitions",
        _ => "num.partitions",
    }
}

fn automatic(
    image: &MetadataImage,
    topic: &NewTopic,
    placer: &mut Placer,
    budget: usize,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    let factor_key = replication_factor_key(&topic.name);
    let factor = match topic.replication_factor {
        -1 => image.default_replication_factor(&topic.name),
        factor if factor > 0 => i64::from(factor),
        factor => {
            return Err(Refusal::new(
                ErrorCode::InvalidReplicationFactor,
                format!("a partition has at least one replica, not {factor}"),
            ));
        }
    };
    let partitions = match topic.num_partitions {
        -1 => image.cluster_number(partitions_key(image, &topic.name)),
        partitions if partitions > 0 => i64::from(partitions),
        partitions => {
            return Err(Refusal::new(
                ErrorCode::InvalidPartitions,
                format!("a topic has at least one partition, not {partitions}"),
            ));
        }
    };
    check_budget(partitions as usize, budget)?;
    let mut placed = placer.place_all(partitions as usize, factor as usize);
    if let Err(refusal) = &mut placed
        && refusal.code == ErrorCode::InvalidReplicationFactor
        && topic.replication_factor == -1
    {
        refusal.message = format!("{} ({factor_key}={factor})", refusal.message);
    }
    placed
}

pub(super) fn check_budget(partitions: usize, budget: usize) -> Result<(), Refusal> {
    if partitions <= budget {
        return Ok(());
    }
    Err(Refusal::new(
        ErrorCode::PolicyViolation,
        format!(
            "a request may make at most {MAX_RECORDS_PER_COMMAND} changes, one per partition; split it"
        ),
    ))
}

fn manual(
    image: &MetadataImage,
    topic: &NewTopic,
    placer: &mut Placer,
    budget: usize,
) -> Result<Vec<Vec<BrokerId>>, Refusal> {
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "with assignments, the number of partitions and the replication factor must be -1",
        ));
    }
    check_budget(topic.assignments.len(), budget)?;
    let by_index: BTreeMap<PartitionIndex, &Vec<BrokerId>> = topic
        .assignments
        .iter()
        .map(|(index, replicas)| (*index, replicas))
        .collect();
    let complete = by_index.len() == topic.assignments.len()
        && by_index
            .keys()
            .copied()
            .eq(0..topic.assignments.len() as i32);
    if !complete {
        return Err(Refusal::new(
            ErrorCode::InvalidReplicaAssignment,
            "the partitions of an assignment must be 0, 1, 2 … without gap or repetition",
        ));
    }
    let replicas: Vec<Vec<BrokerId>> = by_index.into_values().cloned().collect();
    let factor = replicas.first().map_or(0, Vec::len);
    for assignment in &replicas {
        check_assignment(image, assignment, factor)?;
        placer.take(assignment)?;
    }
    Ok(replicas)
}

/// Validates the replicas that a client chose for one partition. They must be `factor` distinct,
/// registered brokers, and at least one of those brokers must be active.
pub(super) fn check_assignment(
    image: &MetadataImage,
    replicas: &[BrokerId],
    factor: usize,
) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse("an assignment needs at least one replica".to_owned());
    }
    if replicas.len() != factor {
        return refuse(format!(
            "all partitions of a topic must have the same number of replicas: {factor}, not {}",
            replicas.len()
        ));
    }
    let distinct: BTreeSet<&BrokerId> = replicas.iter().collect();
    if distinct.len() != replicas.len() {
        return refuse("an assignment names a broker twice".to_owned());
    }
    if let Some(unknown) = replicas.iter().find(|id| image.broker(**id).is_none()) {
        return refuse(format!("broker {unknown} is not registered"));
    }
    if !replicas.iter().any(|replica| image.is_active(*replica)) {
        return refuse("none of the brokers of an assignment is alive".to_owned());
    }
    Ok(())
}

/// Looks up a partition by topic name and index.
pub(super) fn partition<'a>(
    image: &'a MetadataImage,
    name: &str,
    index: PartitionIndex,
) -> Result<(&'a TopicImage, &'a PartitionImage), Refusal> {
    image
        .topic(name)
        .and_then(|topic| Some((&**topic, &**topic.partition(index)?)))
        .ok_or_else(|| {
            Refusal::new(
                ErrorCode::UnknownTopicOrPartition,
                format!("there is no partition {name}-{index}"),
            )
        })
}

/// Builds the record for a new partition. Its active replicas form the ISR, except those in a
/// waived rack, and the first of them leads.
///
/// Each replica's log directory is left unassigned until its broker reports it, even if the broker
/// has only one directory. If it were assigned now, a broker that restarts before creating the log
/// would appear to have lost it.
pub(super) fn new_partition(
    image: &MetadataImage,
    (topic_id, partition): (TopicId, PartitionIndex),
    racks: &RackSettings,
    replicas: Vec<BrokerId>,
) -> MetadataRecord {
    let waived_rack = waivers::for_new_partition(image, racks.required(replicas.len()), &replicas);
    let is_waived =
        |id| waived_rack.is_some() && image.confirmed_rack(id) == waived_rack.as_deref();
    let isr: Vec<BrokerId> = replicas
        .iter()
        .copied()
        .filter(|replica| image.is_active(*replica) && !is_waived(*replica))
        .collect();
    let is_out = |replica: &&BrokerId| !isr.contains(replica);
    MetadataRecord::Partition(PartitionRecord {
        unfilled: replicas.iter().filter(is_out).copied().collect(),
        leader: isr
            .iter()
            .find(|member| {
                image
                    .broker(**member)
                    .is_some_and(|broker| !broker.draining)
            })
            .or(isr.first())
            .copied(),
        isr,
        waived_rack,
        ..PartitionRecord::of(topic_id, partition, replicas)
    })
}

fn fresh_topic_id(image: &MetadataImage, random: &mut Random) -> TopicId {
    loop {
        let id = TopicId(random.uuid());
        if image.topic_by_id(id).is_none() {
            return id;
        }
    }
}

fn refused(topic: &NewTopic, refusal: Refusal) -> CreateTopicResult {
    CreateTopicResult {
        name: topic.name.clone(),
        topic_id: TopicId::ZERO,
        outcome: refusal.into(),
        num_partitions: -1,
        replication_factor: -1,
        configs: BTreeMap::new(),
    }
}

/// The topic names in use, for detecting duplicates and collisions between `.` and `_`.
struct Names<'a> {
    image: &'a MetadataImage,
    new: BTreeSet<String>,
}

impl<'a> Names<'a> {
    fn of(image: &'a MetadataImage) -> Self {
        Self {
            image,
            new: BTreeSet::new(),
        }
    }

    fn add(&mut self, name: &str) {
        self.new.insert(name.to_owned());
    }

    fn admit(&self, name: &str) -> Result<(), Refusal> {
        check_name(name)?;
        if self.image.topic(name).is_some() || self.new.contains(name) {
            return Err(Refusal::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }
        match self.colliding("", name) {
            None => Ok(()),
            Some(other) => Err(Refusal::new(
                ErrorCode::InvalidTopicException,
                format!(
                    "topic {name} would share its metrics with topic {other}: . and _ are the same there"
                ),
            )),
        }
    }

    /// Finds an existing topic name that equals `prefix` followed by `rest`, treating `.` and `_`
    /// in `rest` as interchangeable. The search follows only prefixes of existing names, so its
    /// cost does not grow with the number of topics.
    fn colliding(&self, prefix: &str, rest: &str) -> Option<String> {
        let Some((word, rest)) = rest.split_once(['.', '_']) else {
            let name = format!("{prefix}{rest}");
            return (self.image.topic(&name).is_some() || self.new.contains(&name)).then_some(name);
        };
        ['.', '_'].into_iter().find_map(|separator| {
            let prefix = format!("{prefix}{word}{separator}");
            let existing = self.image.first_topic_name_from(&prefix);
            let new = self.new.range(prefix.clone()..).next();
            let mut next = existing.into_iter().chain(new.map(String::as_str));
            let exists = next.any(|name| name.starts_with(&prefix));
            exists.then(|| self.colliding(&prefix, rest))?
        })
    }
}

/// Validates a topic name.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(ErrorCode::InvalidTopicException, message));
    if name.is_empty() {
        return refuse("a topic's name cannot be empty".to_owned());
    }
    if name == "." || name == ".." {
        return refuse(format!("a topic cannot be called {name}"));
    }
    if name.len() > NAME_LIMIT {
        return refuse(format!(
            "a topic's name has at most {NAME_LIMIT} characters, not {}",
            name.len()
        ));
    }
    let is_legal =
        |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-');
    if !name.chars().all(is_legal) {
        return refuse(format!(
            "topic name '{name}' contains characters other than ASCII letters, digits, '.', '_' and '-'"
        ));
    }
    if name == CLUSTER_METADATA {
        return refuse(format!("{name} is reserved for the metadata log"));
    }
    Ok(())
}

/// Deletes topics, by name or by id, with their configuration.
pub fn delete(image: &MetadataImage, request: &DeleteTopics) -> Decision<Vec<DeleteTopicResult>> {
    let allowed = image.cluster_value("delete.topic.enable").as_deref() != Some("false");
    let find = |selector: &TopicSelector| match selector {
        TopicSelector::Name(name) => image.topic(name),
        TopicSelector::Id(id) => image.topic_by_id(*id),
    };
    let mut named: BTreeMap<TopicId, usize> = BTreeMap::new();
    for topic in request.topics.iter().filter_map(find) {
        *named.entry(topic.id).or_default() += 1;
    }
    let mut gone: BTreeSet<TopicId> = BTreeSet::new();
    let mut records = Vec::new();
    let mut response = Vec::new();
    for selector in &request.topics {
        let found = find(selector);
        let outcome = match found {
            _ if !allowed => Refusal::new(
                ErrorCode::TopicDeletionDisabled,
                "delete.topic.enable is false",
            )
            .into(),
            None => missing(selector).into(),
            // Reject a topic that the request names twice, because one of the entries may be a typo
            // for another topic.
            Some(topic) if named[&topic.id] > 1 => Refusal::new(
                ErrorCode::InvalidRequest,
                format!("the request names topic {} twice", topic.name),
            )
            .into(),
            Some(topic) => match mirrored_topics::check_deletion(image, topic) {
                Err(refusal) => refusal.into(),
                Ok(()) => {
                    gone.insert(topic.id);
                    records.push(MetadataRecord::RemoveTopic { topic_id: topic.id });
                    Outcome::ok()
                }
            },
        };
        response.push(DeleteTopicResult {
            name: match (found, selector) {
                (Some(topic), _) => Some(topic.name.clone()),
                (None, TopicSelector::Name(name)) => Some(name.clone()),
                (None, TopicSelector::Id(_)) => None,
            },
            topic_id: match (found, selector) {
                (Some(topic), _) => topic.id,
                (None, TopicSelector::Id(id)) => *id,
                (None, TopicSelector::Name(_)) => TopicId::ZERO,
            },
            outcome,
        });
    }
    let lifted = reassignment::forget_throttled(image, &gone, &records);
    records.extend(lifted);
    records.extend(mirrored_topics::release(image, &gone));
    Decision { records, response }
}

fn missing(selector: &TopicSelector) -> Refusal {
    match selector {
        TopicSelector::Name(name) => Refusal::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("there is no topic {name}"),
        ),
        TopicSelector::Id(id) => Refusal::new(
            ErrorCode::UnknownTopicId,
            format!("there is no topic with id {id}"),
        ),
    }
}
