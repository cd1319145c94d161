//! Decides which topics a recovered cluster has, and with which settings.
//!
//! Invariant: logs are grouped by topic id, never by name. If several topics had the same name, the
//! operator chooses one, and the logs of the others stay on disk unused.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_metadata::Refusal;
use kuorum_metadata::image::configs::replication_factor_key;
use kuorum_metadata::image::{MetadataImage, TopicImage, is_internal_topic};
use kuorum_metadata::mirror::{MirrorStop, StopReason};
use kuorum_metadata::record::{CLUSTER_METADATA, ConfigResource, MetadataRecord, Recovery};
use kuorum_metadata::rpc::inventory::{Inventory, LogReport, StrayReport};
use kuorum_protocol::{BrokerId, LeaderEpoch, PartitionIndex, TopicId};

use super::list;
use super::partitions::{self, Copies, PartitionPlan};
use super::remote_logs::RemoteLogPlan;
use crate::placement::Placer;
use crate::racks::RackSettings;
use crate::restore;
use crate::topics::{internal_configs, partitions_key};

/// The topic settings that the recovery plan shows to the operator, because they determine when
/// records are deleted and when writes are acknowledged.
const SHOWN_SETTINGS: [&str; 4] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "min.insync.replicas",
];
/// The maximum number of empty partitions that a recovery creates to fill gaps in a topic's
/// partition numbers.
const MAX_GAPS: usize = 10_000;

/// What a recovery does with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The topic is in the restored metadata and stays there.
    Keep,
    /// Only the brokers have the topic, so it is added to the metadata.
    Adopt,
    /// The topic is left out of the metadata. Any logs of it stay on disk unused, as strays.
    Drop,
    /// The metadata records the topic's deletion, so its remaining logs are deleted.
    Delete,
    /// Several topics had this name, and the operator has not chosen one yet.
    Undecided,
    /// The topic's records come from the archive.
    Restore,
    /// The restore point lacks the topic's records, so it starts empty.
    Empty,
}

/// A topic after the recovery.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicPlan {
    pub name: String,
    pub id: TopicId,
    pub action: Action,
    /// Empty unless the topic is kept or adopted.
    pub partitions: Vec<PartitionPlan>,
    remote_logs: Vec<RemoteLogPlan>,
    /// The settings that the recovery sets.
    overrides: BTreeMap<String, String>,
    /// The values that the most important settings will have.
    pub settings: BTreeMap<String, String>,
    /// Notes for the operator about this topic, excluding those about single partitions.
    pub differences: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Planned {
    pub topics: Vec<TopicPlan>,
    pub restore: BTreeMap<BrokerId, Vec<StrayReport>>,
    pub blockers: Vec<String>,
}

/// The logs that were found on the brokers for each partition of one topic.
type Found<'a> = BTreeMap<PartitionIndex, Copies<'a>>;

/// Decides what the cluster recovery does with each topic that is in the restored metadata or has a
/// log on a broker. The topics are ordered by name.
pub(super) fn plan(
    image: &MetadataImage,
    recovery: Recovery,
    inventories: &BTreeMap<BrokerId, &Inventory>,
    missing: &[BrokerId],
    chosen: &[TopicId],
) -> Planned {
    let mut planned = Planned::default();
    let mut names: BTreeMap<TopicId, &str> = BTreeMap::new();
    for (name, topics) in by_name(image, inventories) {
        // A topic that is in the backup but has no log on any broker must have been deleted after
        // the backup was taken. That conclusion holds only if every broker has reported all its
        // logs.
        let may_exist = |id: &TopicId| {
            (!topics[id].is_empty() || !missing.is_empty()) && !image.was_deleted(*id)
        };
        let mut candidates: Vec<TopicId> = topics.keys().copied().filter(may_exist).collect();
        if candidates.iter().any(|id| chosen.contains(id)) {
            candidates.retain(|id| chosen.contains(id));
        }
        if candidates.len() > 1 {
            planned.blockers.push(format!(
                "several topics were named {name} ({}): choose the current one with --topic-id",
                list(&candidates)
            ));
        }
        for (id, found) in &topics {
            if let Some(other) = names.insert(*id, name) {
                planned.blockers.push(format!(
                    "the logs of {other} and {name} have the same topic id: move the copy out of \
                     log.dirs and restart its broker"
                ));
            }
            let action = match (candidates.contains(id), candidates.len()) {
                (true, 1) if image.topic_by_id(*id).is_some() => Action::Keep,
                (true, 1) => Action::Adopt,
                (true, _) => Action::Undecided,
                (false, _) if image.was_deleted(*id) => Action::Delete,
                (false, _) => Action::Drop,
            };
            let mut topic = TopicPlan::new(name, *id, action, found);
            if matches!(action, Action::Keep | Action::Adopt) {
                let filled = topic.plan_partitions(image, found, missing);
                planned.blockers.extend(filled.err());
                topic.plan_settings(image, recovery, found);
                for (broker, stray) in found.values().flat_map(|copies| &copies.strays) {
                    let strays = planned.restore.entry(*broker).or_default();
                    strays.push(StrayReport::clone(stray));
                }
            }
            planned.topics.push(topic);
        }
    }
    for id in chosen.iter().filter(|id| !names.contains_key(id)) {
        let blocker = format!("--topic-id {id} names no known topic");
        planned.blockers.push(blocker);
    }
    planned
}

/// Groups the partition logs that the brokers reported by topic name, and then by topic id. A topic
/// in the restored metadata gets an entry even if no broker reported a log for it.
fn by_name<'a>(
    image: &'a MetadataImage,
    inventories: &BTreeMap<BrokerId, &'a Inventory>,
) -> BTreeMap<&'a str, BTreeMap<TopicId, Found<'a>>> {
    let mut names: BTreeMap<&str, BTreeMap<TopicId, Found<'_>>> = BTreeMap::new();
    for topic in image.topics() {
        let topics = names.entry(&topic.name).or_default();
        topics.insert(topic.id, Found::new());
    }
    for (broker, &inventory) in inventories {
        for log in &inventory.logs {
            let topics = names.entry(&log.topic).or_default();
            let found = topics.entry(log.topic_id).or_default();
            let copies = found.entry(log.partition).or_default();
            copies.logs.insert(*broker, log);
        }
    }
    for (broker, &inventory) in inventories {
        let strays = inventory.strays.iter();
        for stray in strays.filter(|stray| !image.was_deleted(stray.topic_id)) {
            let topics = names.entry(&stray.topic).or_default();
            let found = topics.entry(stray.topic_id).or_default();
            let copies = found.entry(stray.partition).or_default();
            let was_in_use = copies.logs.values().any(|log| !log.restored);
            let larger = copies
                .strays
                .get(broker)
                .filter(|it| it.bytes >= stray.bytes);
            if !was_in_use && larger.is_none() && !copies.logs.contains_key(broker) {
                copies.strays.insert(*broker, stray);
            }
        }
    }
    names.remove(CLUSTER_METADATA);
    names
}

fn logs<'a>(found: &'a Found<'_>) -> impl Iterator<Item = &'a LogReport> {
    let logs = found.values().flat_map(|copies| copies.logs.values());
    logs.map(|log| &**log)
}

/// Describes a topic's logs, so that the operator can tell topics of the same name apart.
fn describe(found: &Found<'_>, what_happens: &str) -> String {
    let (mut in_use, mut stray) = (BTreeSet::<BrokerId>::new(), BTreeSet::<BrokerId>::new());
    let mut bytes = 0_u64;
    for copies in found.values() {
        in_use.extend(copies.logs.keys());
        stray.extend(copies.strays.keys());
        let sizes = copies.logs.values().map(|log| log.bytes);
        let sizes = sizes.chain(copies.strays.values().map(|stray| stray.bytes));
        bytes = bytes.saturating_add(sizes.max().unwrap_or(0));
    }
    let mut parts = vec![format!("{} partition(s), {bytes} bytes", found.len())];
    for (what, brokers) in [("logs", in_use), ("stray logs", stray)] {
        if !brokers.is_empty() {
            parts.push(format!("{what} on broker {}", list(brokers)));
        }
    }
    let newest = logs(found).filter_map(|log| log.last_time).max();
    parts.extend(newest.map(|time| format!("newest timestamp {}", time.0)));
    format!("{what_happens} ({})", parts.join(", "))
}

impl TopicPlan {
    fn new(name: &str, id: TopicId, action: Action, found: &Found<'_>) -> Self {
        let difference = match (action, found.is_empty()) {
            (Action::Keep | Action::Restore | Action::Empty, _) => None,
            (Action::Drop, true) => Some("no log was found, so it is dropped".to_owned()),
            (_, true) => Some("no log was found, but a missing broker may have one".to_owned()),
            (Action::Adopt, _) => Some(describe(found, "is not in the metadata, and is adopted")),
            (Action::Drop, _) => Some(describe(found, "was not chosen: its logs become strays")),
            (Action::Delete, _) => Some(describe(found, "was deleted: its last logs are removed")),
            (Action::Undecided, _) => Some(describe(found, "shares its name with another topic")),
        };
        Self {
            name: name.to_owned(),
            id,
            action,
            partitions: Vec::new(),
            remote_logs: Vec::new(),
            overrides: BTreeMap::new(),
            settings: BTreeMap::new(),
            differences: Vec::from_iter(difference),
        }
    }

    /// Plans a topic of a cluster that is restored from the archive onto that many `brokers`. Also
    /// returns why it cannot be placed, if so.
    pub(super) fn restored(
        image: &MetadataImage,
        topic: &TopicImage,
        placer: &mut Placer,
        brokers: usize,
    ) -> (Self, Option<Refusal>) {
        let origin = image.topic_restore(topic.id);
        let action = match origin.is_some_and(|it| !it.ranges.is_empty()) {
            true => Action::Restore,
            false => Action::Empty,
        };
        let mut plan = Self::new(&topic.name, topic.id, action, &Found::new());
        let notes = origin
            .into_iter()
            .flat_map(|it| it.missing.iter().chain(&it.notes));
        plan.differences.extend(notes.cloned());
        plan.show_settings(image);
        let factor = restore::replication_factor(topic, brokers, &mut plan.differences);
        *placer = placer.trial(&topic.name, RackSettings::of(image, &topic.name));
        let placed = placer.place_all(topic.partitions.len(), factor);
        for (index, replicas) in (0..).zip(placed.iter().flatten()) {
            let end = image.pending_restore(topic.id, index).map(|it| it.end);
            let partition =
                PartitionPlan::restored(index, replicas.clone(), end.unwrap_or_default());
            plan.partitions.push(partition);
        }
        (plan, placed.err())
    }

    /// Plans the recovery of each partition of this topic, from index 0 to the highest index found
    /// in the restored metadata or on a broker. An error prevents the recovery from being carried
    /// out, and its text is shown to the operator.
    fn plan_partitions(
        &mut self,
        image: &MetadataImage,
        found: &Found<'_>,
        missing: &[BrokerId],
    ) -> Result<(), String> {
        let name = &self.name;
        let recorded = image
            .topic_by_id(self.id)
            .map_or(0, |it| it.partitions.len());
        let last = found.last_key_value().map(|(index, _)| *index);
        let count = last.map_or(0, |last| last.unsigned_abs() as usize + 1);
        let count = count.max(recorded);
        if count > recorded + found.len() + MAX_GAPS {
            return Err(format!(
                "there is a log of {name}-{}, but none of most partitions below it: move it out \
                 of log.dirs and restart its broker",
                count - 1
            ));
        }
        let mut fallback = missing.to_vec();
        if let Some(sibling) = found.values().next().filter(|_| missing.is_empty()) {
            fallback.extend(sibling.logs.keys().chain(sibling.strays.keys()));
        }
        let none = Copies::default();
        for index in (0..=PartitionIndex::MAX).take(count) {
            let known = image.partition(self.id, index);
            let replicas = known.map_or(&[][..], |known| &known.replicas[..]);
            let copies = found.get(&index).unwrap_or(&none);
            let mut partition = partitions::plan(index, replicas, copies, missing, &fallback);
            let logs: Vec<_> = copies.logs.values().copied().collect();
            let remote = RemoteLogPlan::new(image, self.id, index, &logs);
            partition.differences.extend(remote.gap(&logs));
            self.remote_logs.push(remote);
            self.partitions.push(partition);
        }
        if recorded > 0 && count > recorded {
            let difference = format!("has {count} partitions, instead of {recorded}");
            self.differences.push(difference);
        }
        if self.action == Action::Adopt {
            self.compare_with_defaults(image, missing);
        }
        Ok(())
    }

    /// For a topic rebuilt from the brokers' logs alone, adds a note if the cluster defaults
    /// suggest that it had more partitions or replicas than were found.
    fn compare_with_defaults(&mut self, image: &MetadataImage, missing: &[BrokerId]) {
        let key = partitions_key(image, &self.name);
        let is_default = self.partitions.len() as i64 == image.cluster_number(key);
        if is_internal_topic(&self.name) && !is_default {
            self.differences.push(format!(
                "its partition count is not that of {key}: if partitions are missing, groups or \
                 transactional ids will not find their state"
            ));
        } else if !missing.is_empty() {
            let difference = "a missing broker may have further partitions and replicas of it";
            self.differences.push(difference.to_owned());
        }
        let factors = self.partitions.iter().map(|it| it.replicas.len());
        let fewest = factors.min().unwrap_or(0);
        let key = replication_factor_key(&self.name);
        if (fewest as i64) < image.default_replication_factor(&self.name) {
            let difference = format!("a partition has only {fewest} replica(s), fewer than {key}");
            self.differences.push(difference);
        }
    }

    fn plan_settings(&mut self, image: &MetadataImage, recovery: Recovery, found: &Found<'_>) {
        let unlimited = |key: &str| (key.to_owned(), "-1".to_owned());
        if self.action == Action::Adopt && is_internal_topic(&self.name) {
            self.overrides = internal_configs(image, &self.name);
        } else if self.action == Action::Adopt {
            // The topic's original settings are unknown, so use settings under which no records are
            // deleted or compacted.
            let policy = ("cleanup.policy".to_owned(), "delete".to_owned());
            self.overrides = [
                policy,
                unlimited("retention.ms"),
                unlimited("retention.bytes"),
            ]
            .into();
        } else {
            for (key, value) in self.limits_exceeded(image, recovery, found) {
                self.overrides.extend([unlimited(key)]);
                self.differences.push(format!(
                    "{key}={value} would delete records at once, and may have been raised since. \
                     It becomes -1: set it again afterwards"
                ));
            }
        }
        if self.has_remote_records()
            && (self.action == Action::Adopt || !image.topic_archive(&self.name).tiering)
        {
            // Tiering may have been turned on since, and turning it off can delete records.
            self.overrides
                .insert("remote.storage.enable".to_owned(), "true".to_owned());
            let difference = "its oldest records are in the archive, so remote.storage.enable \
                              becomes true. If it had local.retention.*, set that again afterwards";
            self.differences.push(difference.to_owned());
        }
        self.show_settings(image);
    }

    fn show_settings(&mut self, image: &MetadataImage) {
        // For a topic that is rebuilt from the brokers' logs, look up settings under the empty
        // topic name, which yields the cluster defaults. A lookup under the real name could find
        // the settings of an older topic of that name, which the recovery drops.
        let name = match self.action {
            Action::Adopt => "",
            _ => &self.name,
        };
        for key in SHOWN_SETTINGS {
            let value = self.overrides.get(key).cloned();
            let value = value.or_else(|| image.effective_topic_value(name, key));
            self.settings.extend(value.map(|it| (key.to_owned(), it)));
        }
    }

    fn has_remote_records(&self) -> bool {
        self.remote_logs
            .iter()
            .any(RemoteLogPlan::has_remote_records)
    }

    /// Returns the retention settings in the restored metadata that would make a broker delete a
    /// log segment of this topic right away, as names and values. The age of a stray log (an unused
    /// log kept on disk) is unknown until the log is opened, so such a log is assumed to exceed the
    /// limits. So are records that only the archive holds.
    fn limits_exceeded(
        &self,
        image: &MetadataImage,
        recovery: Recovery,
        found: &Found<'_>,
    ) -> Vec<(&'static str, i64)> {
        let config = image.effective_topic_config(&self.name);
        if !config.cleanup_policy.delete {
            return Vec::new();
        }
        let has_strays = found.values().any(|copies| !copies.strays.is_empty());
        let any = |is_due: &dyn Fn(&LogReport) -> bool| {
            has_strays
                || self.has_remote_records()
                || logs(found).any(|log| log.restored || is_due(log))
        };
        let by_time = config.retention_ms.filter(|limit| {
            let horizon = recovery.started_at.0.saturating_sub(*limit);
            any(&|log| log.first_segment_time.is_some_and(|time| time.0 < horizon))
        });
        let by_size = config.retention_bytes.filter(|limit| {
            let rest = |log: &LogReport| log.bytes.saturating_sub(log.first_segment_bytes);
            any(&|log| log.bytes > 0 && rest(log) >= limit.unsigned_abs())
        });
        let by_time = by_time.map(|limit| ("retention.ms", limit));
        let by_size = by_size.map(|limit| ("retention.bytes", limit));
        by_time.into_iter().chain(by_size).collect()
    }

    /// Appends the records that carry out this plan.
    pub(super) fn write_records(
        &self,
        image: &MetadataImage,
        epoch: LeaderEpoch,
        records: &mut Vec<MetadataRecord>,
    ) {
        let topic_id = self.id;
        match self.action {
            Action::Adopt => records.push(MetadataRecord::Topic {
                name: self.name.clone(),
                topic_id,
            }),
            Action::Drop if image.topic_by_id(topic_id).is_some() => {
                records.push(MetadataRecord::ForgetTopic { topic_id });
            }
            Action::Keep
            | Action::Drop
            | Action::Delete
            | Action::Undecided
            | Action::Restore
            | Action::Empty => {}
        }
        for (name, value) in &self.overrides {
            records.push(MetadataRecord::Config {
                resource: ConfigResource::Topic(self.name.clone()),
                name: name.clone(),
                value: Some(value.clone()),
            });
        }
        let partitions = self.partitions.iter();
        records.extend(partitions.map(|partition| partition.record(image, topic_id, epoch)));
        for remote in &self.remote_logs {
            remote.write_records(image, topic_id, records);
        }
        let Some(mirrored) = image.mirror_topic(topic_id) else {
            return;
        };
        for partition in self.partitions.iter().map(|it| it.index) {
            if mirrored.reads_source(partition) {
                records.push(MetadataRecord::MirrorStop(MirrorStop {
                    topic_id,
                    partition,
                    reason: StopReason::ClusterRecovered,
                    detail: "the cluster was recovered from older metadata, so the log may hold \
                             records that did not come from the source"
                        .to_owned(),
                }));
            }
        }
    }
}
