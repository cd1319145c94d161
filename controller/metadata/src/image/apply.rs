//! Applies metadata records to the image.
//!
//! Invariant: applying never fails. Every node ignores records that refer to unknown entities. The
//! only check is on the batch's controller epoch.

use std::sync::Arc;

use imbl::OrdMap;
use kuorum_protocol::{BrokerEpoch, BrokerId, ControllerEpoch, TopicId};

use super::{
    BrokerImage, MetadataImage, PartitionImage, ProducerIdsImage, SalvageReplayImage,
    SalvageReplayedImage, TopicImage,
};
use crate::delta::MetadataDelta;
use crate::record::{
    BrokerEvent, ConfigResource, MetadataRecord, PartitionChange, PartitionRecord, RecordBatch,
    RegisterBroker,
};

/// The text that is given as the cause of the leader change when a newly created partition gets its
/// first leader.
const CREATED: &str = "partition created";

/// How many deleted topic ids the image remembers. If a broker misses more deletions than this, it
/// cannot tell that the oldest of those topics were deleted, so it leaves their logs on disk.
const MAX_DELETED_TOPICS: usize = 10_000;

/// The result of applying a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[allow(clippy::large_enum_variant, reason = "a batch is rarely skipped")]
pub enum Applied {
    /// All its records were applied.
    Done(MetadataDelta),
    /// The batch came from a deposed controller and changed nothing.
    Skipped {
        /// The current controller epoch.
        current: ControllerEpoch,
    },
}

impl MetadataImage {
    /// Applies one committed entry of the metadata log, unless it came from a deposed controller.
    ///
    /// A batch is accepted if it has the current controller epoch or starts a later one. If two
    /// batches start the same epoch, the first in the log wins.
    pub fn apply_batch(&mut self, offset: i64, batch: &RecordBatch) -> Applied {
        let current = self.controller_epoch;
        if !Self::accepts(current, batch) {
            self.offset = self.offset.max(offset);
            return Applied::Skipped { current };
        }
        Applied::Done(self.apply_records(offset, &batch.records))
    }

    #[cfg_attr(feature = "mutations", without(DeposedControllerDecides => true))]
    fn accepts(current: ControllerEpoch, batch: &RecordBatch) -> bool {
        let decided_under = batch.controller_epoch;
        match epoch_opened_by(batch) {
            Some(opened) => opened == decided_under && opened > current,
            None => decided_under == current && current > ControllerEpoch(0),
        }
    }

    /// Applies the records of one log entry without checking the controller epoch. Brokers use this
    /// for entries streamed from the controller, which has already done that check.
    pub fn apply_records(&mut self, offset: i64, records: &[MetadataRecord]) -> MetadataDelta {
        let mut delta = MetadataDelta::default();
        for record in records {
            self.apply(offset, record, &mut delta);
        }
        self.offset = self.offset.max(offset);
        delta
    }

    /// Applies one record of the entry at `offset` and notes in `delta` what it touched.
    pub fn apply(&mut self, offset: i64, record: &MetadataRecord, delta: &mut MetadataDelta) {
        self.offset = self.offset.max(offset);
        match record {
            MetadataRecord::FeatureLevel { name, level } => {
                self.features.insert(name.clone(), *level);
                delta.features_changed = true;
            }
            MetadataRecord::ControllerEpoch {
                epoch,
                controller_id,
            } => {
                self.controller_epoch = *epoch;
                self.controller_id = Some(*controller_id);
                delta.controller_changed = true;
                self.end_closures(delta);
            }
            MetadataRecord::Part { .. } => {}
            MetadataRecord::RegisterBroker(register) => {
                self.register_broker(offset, register);
                delta.brokers_changed.insert(register.broker_id);
            }
            MetadataRecord::UnregisterBroker {
                broker_id,
                broker_epoch,
            } => {
                if self.has_incarnation(*broker_id, *broker_epoch) {
                    self.brokers.remove(broker_id);
                    delta.brokers_changed.insert(*broker_id);
                }
            }
            MetadataRecord::BrokerRegistrationChange {
                broker_id,
                broker_epoch,
                fenced,
                in_controlled_shutdown,
                online_directories,
                cause: _,
            } => {
                if !self.has_incarnation(*broker_id, *broker_epoch) {
                    return;
                }
                let Some(broker) = self.brokers.get_mut(broker_id) else {
                    return;
                };
                let broker = Arc::make_mut(broker);
                broker.fenced = fenced.unwrap_or(broker.fenced);
                broker.in_controlled_shutdown =
                    in_controlled_shutdown.unwrap_or(broker.in_controlled_shutdown);
                if let Some(directories) = online_directories {
                    broker.directories.clone_from(directories);
                }
                delta.brokers_changed.insert(*broker_id);
            }
            MetadataRecord::BrokerDrain {
                broker_id,
                draining,
            } => {
                if let Some(broker) = self.brokers.get_mut(broker_id) {
                    Arc::make_mut(broker).draining = *draining;
                    delta.brokers_changed.insert(*broker_id);
                }
            }
            MetadataRecord::BrokerDecommission {
                broker_id,
                decommissioning,
            } => {
                if let Some(broker) = self.brokers.get_mut(broker_id) {
                    Arc::make_mut(broker).decommissioning = *decommissioning;
                    delta.brokers_changed.insert(*broker_id);
                }
            }
            MetadataRecord::BrokerFormerRack { broker_id, rack } => {
                if let Some(broker) = self.brokers.get_mut(broker_id) {
                    Arc::make_mut(broker).former_rack.clone_from(rack);
                    delta.brokers_changed.insert(*broker_id);
                }
            }
            MetadataRecord::Topic { name, topic_id } => {
                let topic = TopicImage {
                    name: name.clone(),
                    id: *topic_id,
                    partitions: OrdMap::new(),
                };
                self.topics.insert(*topic_id, Arc::new(topic));
                self.topic_ids.insert(name.clone(), *topic_id);
                delta.topics_created.insert(*topic_id);
            }
            MetadataRecord::Recovery { pending } => self.recovery = *pending,
            MetadataRecord::RemoveTopic { topic_id } | MetadataRecord::ForgetTopic { topic_id } => {
                if matches!(record, MetadataRecord::RemoveTopic { .. }) {
                    self.deleted_topics.push_back(*topic_id);
                }
                if self.deleted_topics.len() > MAX_DELETED_TOPICS
                    && let Some(oldest) = self.deleted_topics.pop_front()
                {
                    self.archive.forget_closures(oldest);
                }
                let Some(topic) = self.topics.remove(topic_id) else {
                    return;
                };
                self.topic_ids.remove(&topic.name);
                let resource = ConfigResource::Topic(topic.name.clone());
                if self.configs.remove(&resource).is_some() {
                    delta.configs_changed.insert(resource);
                }
                for (index, partition) in &topic.partitions {
                    self.remove_load(&partition.replicas);
                    self.replace_waiver(partition.waived_rack.as_ref(), None);
                    self.balancer_moves.remove(&(*topic_id, *index));
                }
                self.forget_replays_into(*topic_id);
                self.archive.remove_topic(&topic);
                delta.mirrors_changed |= self.mirrors.remove_topic(*topic_id);
                delta.forget_topic(*topic_id, topic);
            }
            MetadataRecord::Partition(partition) => {
                let Some(topic) = self.topics.get_mut(&partition.topic_id) else {
                    return;
                };
                let image = Arc::new(PartitionImage::from(partition));
                let before = Arc::make_mut(topic)
                    .partitions
                    .insert(partition.partition, image);
                if let Some(before) = before {
                    self.remove_load(&before.replicas);
                    self.replace_waiver(before.waived_rack.as_ref(), None);
                    self.balancer_moves
                        .remove(&(partition.topic_id, partition.partition));
                }
                self.add_load(&partition.replicas);
                self.replace_waiver(None, partition.waived_rack.as_ref());
                let key = (partition.topic_id, partition.partition);
                delta.partitions_changed.insert(key);
                delta.leader_causes.insert(key, CREATED.to_owned());
            }
            MetadataRecord::PartitionChange(change) => {
                let Some(topic) = self.topics.get_mut(&change.topic_id) else {
                    return;
                };
                if !topic.partitions.contains_key(&change.partition) {
                    return;
                }
                let Some(partition) = Arc::make_mut(topic).partitions.get_mut(&change.partition)
                else {
                    return;
                };
                let partition = Arc::make_mut(partition);
                let before = (change.replicas.as_ref()).map(|_| partition.replicas.clone());
                let waived_before = partition.waived_rack.clone();
                partition.change(change);
                let goal = change.balancer_goal.filter(|_| partition.is_reassigning());
                if let (Some(before), Some(replicas)) = (before, &change.replicas) {
                    self.remove_load(&before);
                    self.add_load(replicas);
                }
                if let Some(waived) = &change.waived_rack {
                    self.replace_waiver(waived_before.as_ref(), waived.as_ref());
                }
                let key = (change.topic_id, change.partition);
                if let Some(goal) = goal {
                    self.balancer_moves.insert(key, goal);
                } else if change.adding_replicas.is_some() {
                    self.balancer_moves.remove(&key);
                }
                delta.partitions_changed.insert(key);
                if change.leader.is_some() || change.leader_epoch.is_some() {
                    delta.leader_causes.insert(key, change.cause.clone());
                }
            }
            MetadataRecord::Config {
                resource,
                name,
                value,
            } => {
                self.set_config(resource, name, value.as_deref());
                delta.configs_changed.insert(resource.clone());
            }
            MetadataRecord::ProducerIds {
                broker_id,
                broker_epoch,
                next_producer_id,
            } => {
                self.producer_ids = Some(ProducerIdsImage {
                    broker_id: *broker_id,
                    broker_epoch: *broker_epoch,
                    next: *next_producer_id,
                });
                delta.producer_ids_changed = true;
            }
            MetadataRecord::RecordsDeleted { .. }
            | MetadataRecord::GroupRebalanced { .. }
            | MetadataRecord::ProducerFenced { .. }
            | MetadataRecord::Annotation(_)
            | MetadataRecord::CommandDecided { .. }
            | MetadataRecord::RequestedBy { .. } => {}
            MetadataRecord::Acl(acl) => {
                self.acls.insert(acl);
                self.mirror_access.release_acl(acl);
                delta.acls_changed = true;
            }
            MetadataRecord::RemoveAcl(acl) => {
                self.acls.remove(acl);
                self.mirror_access.release_acl(acl);
                delta.acls_changed = true;
            }
            MetadataRecord::ScramCredential(set) => {
                let credentials = Arc::make_mut(self.scram.entry(set.user.clone()).or_default());
                credentials.insert(set.mechanism, set.credential.clone());
                delta
                    .credentials_changed
                    .insert((set.user.clone(), set.mechanism));
            }
            MetadataRecord::ScramSaltKey { key } => {
                self.scram_salt_key = Some(Arc::new(key.clone()))
            }
            MetadataRecord::RemoveScramCredential { user, mechanism } => {
                let Some(credentials) = self.scram.get_mut(user).map(Arc::make_mut) else {
                    return;
                };
                if credentials.remove(mechanism).is_none() {
                    return;
                }
                if credentials.is_empty() {
                    self.scram.remove(user);
                }
                delta.credentials_changed.insert((user.clone(), *mechanism));
                delta.credentials_removed.insert((user.clone(), *mechanism));
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                self.quotas.set(entity, *key, *value);
                self.mirror_access.release_quota(entity, *key);
                delta.quotas_changed = true;
            }
            MetadataRecord::MirrorLink(link) => {
                self.mirrors.set_link(link);
                delta.mirrors_changed = true;
            }
            MetadataRecord::RemoveMirrorLink { name } => {
                self.mirrors.remove_link(name);
                self.mirror_access.remove_mirror(name);
                self.mirror_groups.remove(name);
                delta.mirrors_changed = true;
            }
            MetadataRecord::MirrorTopic(topic) => {
                if self.topics.contains_key(&topic.topic_id) {
                    self.mirrors.set_topic(topic);
                    delta.mirrors_changed = true;
                }
            }
            MetadataRecord::FormerMirror(former) => {
                if self.topics.contains_key(&former.topic_id) {
                    self.mirrors.set_former(former);
                    delta.mirrors_changed = true;
                }
            }
            MetadataRecord::MirrorGroup(group) => self.mirror_groups.set(group),
            MetadataRecord::MirrorOffsetsCopied { mirror, as_of } => {
                self.mirror_groups.set_copied(mirror, *as_of);
            }
            MetadataRecord::MirrorAccess {
                mirror,
                fact,
                holds,
            } => self.mirror_access.set(mirror, fact, *holds),
            MetadataRecord::MirrorEpoch(epoch) => {
                self.mirrors.add_epoch(epoch);
                delta.mirrors_changed = true;
            }
            MetadataRecord::MirrorRejoin(rejoin) => {
                self.mirrors.rejoin(rejoin);
                delta.mirrors_changed = true;
            }
            MetadataRecord::MirrorStop(stop) => {
                self.mirrors.stop(stop);
                delta.mirrors_changed = true;
            }
            MetadataRecord::MirrorOpened(opened) => {
                self.mirrors.open(opened);
                delta.mirrors_changed = true;
            }
            MetadataRecord::ArchiveLocation { prefix, url } => {
                self.archive.set_location(prefix, url.clone());
                delta.archive_locations_changed = true;
            }
            MetadataRecord::RemoteLog {
                topic_id,
                partition,
                log,
            } => self.set_remote_log((*topic_id, *partition), log.as_ref(), delta),
            MetadataRecord::PendingRestore {
                topic_id,
                partition,
                pending,
            } => self.set_pending_restore((*topic_id, *partition), pending.as_ref(), delta),
            MetadataRecord::RestoredLog {
                topic_id,
                partition,
                log,
            } => self.set_restored_log((*topic_id, *partition), *log),
            MetadataRecord::TopicClosure {
                topic_id,
                holder,
                closed,
            } => self.set_closure(*topic_id, *holder, *closed, delta),
            MetadataRecord::TopicRestore(restore) => self.set_topic_restore(restore),
            MetadataRecord::BrokerEvent(event) => {
                if self.is_new_report(event)
                    && let Some(broker) = self.brokers.get_mut(&event.broker_id)
                {
                    Arc::make_mut(broker).last_report = event.number;
                }
            }
            MetadataRecord::SalvageReplay {
                item,
                target,
                partition,
                producer_id,
                records,
                history,
                acknowledged,
                stopped,
            } => {
                if !self.topics.contains_key(target) {
                    return;
                }
                let replay = SalvageReplayImage {
                    partition: *partition,
                    producer_id: *producer_id,
                    records: *records,
                    history: history.clone(),
                    acknowledged: *acknowledged,
                    stopped: *stopped,
                    replayed: None,
                };
                self.salvage_replays.insert((item.clone(), *target), replay);
            }
            MetadataRecord::SalvageReplayed {
                item,
                target,
                records,
                at,
            } => {
                if let Some(replay) = self.salvage_replays.get_mut(&(item.clone(), *target)) {
                    replay.acknowledged = *records;
                    replay.replayed = Some(SalvageReplayedImage {
                        records: *records,
                        at: *at,
                    });
                }
            }
        }
    }

    /// Adds a partition's replicas to the per-broker load counts.
    fn add_load(&mut self, replicas: &[BrokerId]) {
        for (position, replica) in replicas.iter().enumerate() {
            let load = self.loads.entry(*replica).or_default();
            load.replicas += 1;
            load.preferred += usize::from(position == 0);
        }
    }

    /// Removes a partition's replicas from the per-broker load counts.
    fn remove_load(&mut self, replicas: &[BrokerId]) {
        for (position, replica) in replicas.iter().enumerate() {
            let load = self.loads.entry(*replica).or_default();
            load.replicas -= 1;
            load.preferred -= usize::from(position == 0);
            if load.replicas == 0 {
                self.loads.remove(replica);
            }
        }
    }

    /// Removes the state of every replay of salvaged records (saved from truncation after an
    /// unclean election) that writes to a deleted topic.
    fn forget_replays_into(&mut self, topic_id: TopicId) {
        let gone: Vec<(String, TopicId)> = self
            .salvage_replays
            .keys()
            .filter(|(_, target)| *target == topic_id)
            .cloned()
            .collect();
        for key in gone {
            self.salvage_replays.remove(&key);
        }
    }

    fn has_incarnation(&self, id: BrokerId, epoch: BrokerEpoch) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|broker| broker.epoch == epoch)
    }

    /// Whether an event that a broker reported is new: it carries the broker's current epoch, and
    /// its sequence number has not been recorded yet.
    pub fn is_new_report(&self, event: &BrokerEvent) -> bool {
        self.broker(event.broker_id).is_some_and(|broker| {
            broker.epoch == event.broker_epoch && broker.last_report < event.number
        })
    }

    fn register_broker(&mut self, offset: i64, register: &RegisterBroker) {
        let before = self.brokers.get(&register.broker_id);
        let broker = BrokerImage {
            id: register.broker_id,
            incarnation_id: register.incarnation_id,
            epoch: register.broker_epoch.unwrap_or(BrokerEpoch(offset)),
            listeners: register.listeners.clone(),
            http: register.http.clone(),
            rack: register.rack.clone(),
            former_rack: before.and_then(|before| before.former_rack.clone()),
            directories: register.directories.clone(),
            fenced: register.fenced,
            in_controlled_shutdown: register.in_controlled_shutdown,
            draining: before.is_some_and(|before| before.draining),
            decommissioning: before.is_some_and(|before| before.decommissioning),
            version: register.version.clone(),
            last_report: register.last_report,
            replica_limit: register.replica_limit,
            features: register.features.clone(),
        };
        self.brokers.insert(register.broker_id, Arc::new(broker));
    }

    fn set_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        let mut values = self.configs.get(resource).cloned().unwrap_or_default();
        match value {
            Some(value) => values.insert(name.to_owned(), value.to_owned()),
            None => values.remove(name),
        };
        if values.is_empty() {
            self.configs.remove(resource);
        } else {
            self.configs.insert(resource.clone(), values);
        }
    }
}

/// If the batch makes a controller active, returns the controller epoch that it starts.
fn epoch_opened_by(batch: &RecordBatch) -> Option<ControllerEpoch> {
    batch.records.iter().find_map(|record| match record {
        MetadataRecord::ControllerEpoch { epoch, .. } => Some(*epoch),
        _ => None,
    })
}

impl PartitionImage {
    pub fn change(&mut self, change: &PartitionChange) {
        self.partition_epoch = change.partition_epoch;
        if let Some(leader_epoch) = change.leader_epoch {
            self.leader_epoch = leader_epoch;
        }
        if let Some(leader) = change.leader {
            self.leader = leader;
        }
        if let Some(state) = change.leader_recovery_state {
            self.leader_recovery_state = state;
        }
        if change.last_unclean_epoch.is_some() {
            self.last_unclean_epoch = change.last_unclean_epoch;
        }
        replace(&mut self.isr, change.isr.as_ref());
        replace(&mut self.replicas, change.replicas.as_ref());
        replace(&mut self.directories, change.directories.as_ref());
        replace(&mut self.elr, change.elr.as_ref());
        replace(&mut self.last_known_elr, change.last_known_elr.as_ref());
        replace(&mut self.unfilled, change.unfilled.as_ref());
        let (isr, replicas) = (&self.isr, &self.replicas);
        self.unfilled
            .retain(|replica| replicas.contains(replica) && !isr.contains(replica));
        replace(&mut self.adding_replicas, change.adding_replicas.as_ref());
        replace(
            &mut self.removing_replicas,
            change.removing_replicas.as_ref(),
        );
        replace(
            &mut self.original_replicas,
            change.original_replicas.as_ref(),
        );
        if let Some(rack) = &change.waived_rack {
            self.waived_rack.clone_from(rack);
        }
        self.spread_reduced = change.spread_reduced.unwrap_or(self.spread_reduced);
    }
}

fn replace<T: Clone>(target: &mut Vec<T>, with: Option<&Vec<T>>) {
    if let Some(with) = with {
        target.clone_from(with);
    }
}

impl From<&PartitionRecord> for PartitionImage {
    fn from(record: &PartitionRecord) -> Self {
        Self {
            replicas: record.replicas.clone(),
            directories: record.directories.clone(),
            isr: record.isr.clone(),
            leader: record.leader,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            leader_recovery_state: record.leader_recovery_state,
            elr: record.elr.clone(),
            last_known_elr: record.last_known_elr.clone(),
            unfilled: record.unfilled.clone(),
            last_unclean_epoch: record.last_unclean_epoch,
            adding_replicas: record.adding_replicas.clone(),
            removing_replicas: record.removing_replicas.clone(),
            original_replicas: record.original_replicas.clone(),
            waived_rack: record.waived_rack.clone(),
            spread_reduced: record.spread_reduced,
        }
    }
}
