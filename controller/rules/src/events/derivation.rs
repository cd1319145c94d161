//! Derives events from the records of one log entry.
//!
//! The records are applied one by one to a copy of the image. There is no other input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kuorum_metadata::delta::MetadataDelta;
use kuorum_metadata::image::MetadataImage;
use kuorum_metadata::record::{
    Actor, BrokerEventKind, ConfigResource, DeletedRecords, DeletionReason, MetadataRecord,
    PartitionChange,
};
use kuorum_protocol::{BrokerEpoch, BrokerId, PartitionIndex, Timestamp, TopicId};

use super::differences::differences;
use super::{Event, EventId, EventKind, MAX_EVENTS_PER_ENTRY, mirrors};

/// Returns the events caused by one entry of the metadata log. `before` is the image before the
/// entry, `offset` is the entry's offset, and `at` is the time at which the controller created it.
pub fn derive(
    before: &MetadataImage,
    offset: i64,
    at: Timestamp,
    records: &[MetadataRecord],
) -> Vec<Event> {
    derive_spanning(before, offset, offset, at, records)
}

/// Like [`derive()`], for a batch of records that was split across the metadata log entries from
/// `first_offset` to `offset`. Event ids are built from entry offsets, so each entry has a fixed
/// range of ids. If the events do not fit into the last entry's range, the ranges of the earlier
/// entries are used too.
pub fn derive_spanning(
    before: &MetadataImage,
    first_offset: i64,
    offset: i64,
    at: Timestamp,
    records: &[MetadataRecord],
) -> Vec<Event> {
    let registering = records.iter().filter_map(|record| match record {
        MetadataRecord::RegisterBroker(broker) => Some(broker.broker_id),
        _ => None,
    });
    let mut derivation = Derivation {
        image: before.clone(),
        delta: MetadataDelta::default(),
        offset,
        found: Vec::new(),
        created: BTreeMap::new(),
        grown: BTreeMap::new(),
        registering: registering.collect(),
    };
    // Informational records (those that do not change the image) are serialized apart from the
    // others, so their original position in the entry is lost. Process them last, so that every
    // node derives the events in the same order.
    let (informational, decided): (Vec<_>, Vec<_>) =
        records.iter().partition(|record| record.is_informational());
    let mut actors = vec![None; decided.len()];
    for record in &informational {
        if let MetadataRecord::RequestedBy {
            actor,
            count,
            first: Some(first),
        } = record
            && let Some(requested) = actors.get_mut(*first..first.saturating_add(*count))
        {
            requested.fill(Some(actor));
        }
    }
    for (index, record) in decided.into_iter().chain(informational).enumerate() {
        let earlier = derivation.found.len();
        derivation.step(record);
        for event in &mut derivation.found[earlier..] {
            event.actor = actors.get(index).copied().flatten().cloned();
        }
    }
    let mut found = derivation.found;
    let ids = MAX_EVENTS_PER_ENTRY * (1 + (offset - first_offset) as usize);
    if found.len() > ids {
        let missing = found.len() - (ids - 1);
        found.truncate(ids - 1);
        found.push(PendingEvent::of(
            "one metadata entry had too many events to list",
            EventKind::Gap { missing },
        ));
    }
    let base = offset + 1 - found.len().div_ceil(MAX_EVENTS_PER_ENTRY) as i64;
    found
        .into_iter()
        .enumerate()
        .map(|(position, found)| Event {
            id: EventId::new(
                base + (position / MAX_EVENTS_PER_ENTRY) as i64,
                position % MAX_EVENTS_PER_ENTRY + 1,
            ),
            at,
            topic: found.topic,
            topic_id: found.topic_id,
            partition: found.partition,
            broker: found.broker,
            cause: found.cause,
            actor: found.actor,
            what: found.what,
        })
        .collect()
}

/// An event before it has its id and time.
struct PendingEvent {
    topic: Option<String>,
    topic_id: Option<TopicId>,
    partition: Option<PartitionIndex>,
    broker: Option<BrokerId>,
    cause: String,
    actor: Option<Actor>,
    what: EventKind,
}

impl PendingEvent {
    fn of(cause: &str, what: EventKind) -> Self {
        Self {
            topic: None,
            topic_id: None,
            partition: None,
            broker: None,
            cause: cause.to_owned(),
            actor: None,
            what,
        }
    }

    fn about_broker(self, broker: BrokerId) -> Self {
        Self {
            broker: Some(broker),
            ..self
        }
    }

    fn about_topic(self, topic: &str, topic_id: Option<TopicId>) -> Self {
        Self {
            topic: Some(topic.to_owned()),
            topic_id,
            ..self
        }
    }

    fn about_partition(
        self,
        image: &MetadataImage,
        id: TopicId,
        partition: PartitionIndex,
    ) -> Self {
        Self {
            topic: image.topic_by_id(id).map(|topic| topic.name.clone()),
            topic_id: Some(id),
            partition: Some(partition),
            ..self
        }
    }
}

/// State for deriving the events of one metadata log entry from its records.
struct Derivation {
    /// The image before the current record.
    image: MetadataImage,
    delta: MetadataDelta,
    offset: i64,
    found: Vec<PendingEvent>,
    /// For each topic that the current metadata log entry creates, the index of its `TopicCreated`
    /// event in the list `found`. `grown` does the same for `PartitionsAdded` events.
    created: BTreeMap<TopicId, usize>,
    grown: BTreeMap<TopicId, usize>,
    /// The brokers that register in the current metadata log entry.
    registering: BTreeSet<BrokerId>,
}

impl Derivation {
    fn step(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::PartitionChange(change) => return self.partition_change(change),
            MetadataRecord::Partition(partition) => {
                self.partition(partition.topic_id, partition.replicas.len());
            }
            MetadataRecord::Config {
                resource: ConfigResource::Topic(topic),
                ..
            } if topic == kuorum_metadata::record::CLUSTER_METADATA => {}
            MetadataRecord::Config {
                resource,
                name,
                value,
            } => self.config(resource, name, value.as_ref()),
            MetadataRecord::Topic { name, topic_id } => {
                self.created.insert(*topic_id, self.found.len());
                let what = EventKind::TopicCreated {
                    partitions: 0,
                    replication_factor: 0,
                    configs: BTreeMap::new(),
                };
                let found =
                    PendingEvent::of("topic created", what).about_topic(name, Some(*topic_id));
                self.found.push(found);
            }
            MetadataRecord::RemoveTopic { topic_id } | MetadataRecord::ForgetTopic { topic_id } => {
                if let Some(topic) = self.image.topic_by_id(*topic_id) {
                    let what = EventKind::TopicDeleted {
                        partitions: topic.partitions.len(),
                    };
                    let found = PendingEvent::of("topic deleted", what)
                        .about_topic(&topic.name, Some(*topic_id));
                    self.found.push(found);
                }
            }
            MetadataRecord::RegisterBroker(_)
            | MetadataRecord::UnregisterBroker { .. }
            | MetadataRecord::BrokerRegistrationChange { .. }
            | MetadataRecord::BrokerDecommission { .. }
            | MetadataRecord::BrokerFormerRack { .. }
            | MetadataRecord::BrokerDrain { .. } => self.broker(record),
            MetadataRecord::SalvageReplay {
                item,
                target,
                partition,
                ..
            } => {
                let known = self.image.salvage_replay(item, *target);
                if known.is_none() && self.image.topic_by_id(*target).is_some() {
                    let what = EventKind::SalvageReplayStarted { item: item.clone() };
                    self.replay(*target, *partition, what);
                }
            }
            MetadataRecord::SalvageReplayed {
                item,
                target,
                records,
                ..
            } => {
                if let Some(replay) = self.image.salvage_replay(item, *target) {
                    let what = EventKind::SalvageReplayed {
                        item: item.clone(),
                        records: *records,
                    };
                    self.replay(*target, replay.partition, what);
                }
            }
            MetadataRecord::BrokerEvent(event) => {
                if self.image.is_new_report(event) {
                    let (cause, what) = reported(&event.what, event.at);
                    let found = PendingEvent::of(cause, what)
                        .about_partition(&self.image, event.topic_id, event.partition)
                        .about_broker(event.broker_id);
                    self.found.push(found);
                }
            }
            MetadataRecord::RecordsDeleted {
                broker_id,
                deletion,
            } => {
                let what = EventKind::RecordsDeleted {
                    first_offset: deletion.first_offset,
                    end_offset: deletion.end_offset,
                    bytes: deletion.bytes,
                    reason: deletion.reason,
                    newest_timestamp_ms: deletion.newest,
                    happened_at_ms: deletion.at,
                };
                let found = PendingEvent::of(&why_deleted(deletion), what)
                    .about_partition(&self.image, deletion.topic_id, deletion.partition)
                    .about_broker(*broker_id);
                self.found.push(found);
            }
            MetadataRecord::GroupRebalanced {
                broker_id,
                rebalance,
            } => {
                let what = EventKind::GroupRebalanced {
                    group: rebalance.group.clone(),
                    generation: rebalance.generation,
                    members: rebalance.members,
                    happened_at_ms: rebalance.at,
                };
                let found = PendingEvent::of(&rebalance.cause, what)
                    .about_partition(&self.image, rebalance.topic_id, rebalance.partition)
                    .about_broker(*broker_id);
                self.found.push(found);
            }
            MetadataRecord::ProducerFenced { broker_id, fenced } => {
                let transactional_id = fenced.transactional_id.clone();
                let (producer_id, producer_epoch) = (fenced.producer_id, fenced.producer_epoch);
                let happened_at_ms = fenced.at;
                let what = match fenced.timeout_ms {
                    Some(timeout_ms) => EventKind::TransactionTimedOut {
                        transactional_id,
                        producer_id,
                        producer_epoch,
                        timeout_ms,
                        happened_at_ms,
                    },
                    None => EventKind::ProducerFenced {
                        transactional_id,
                        producer_id,
                        producer_epoch,
                        happened_at_ms,
                    },
                };
                let found = PendingEvent::of(&fenced.cause, what)
                    .about_partition(&self.image, fenced.topic_id, fenced.partition)
                    .about_broker(*broker_id);
                self.found.push(found);
            }
            MetadataRecord::ControllerEpoch {
                epoch,
                controller_id,
            } => {
                let what = EventKind::ControllerChanged {
                    controller_id: *controller_id,
                    controller_epoch: *epoch,
                    previous_controller_id: self.image.controller_id(),
                };
                self.found
                    .push(PendingEvent::of("controller became active", what));
            }
            MetadataRecord::FeatureLevel { name, level } => {
                let what = EventKind::FeatureFinalized {
                    name: name.clone(),
                    level: *level,
                    previous_level: self.image.feature(name),
                };
                self.found.push(PendingEvent::of("feature finalized", what));
            }
            MetadataRecord::Annotation(annotation) => {
                let what = EventKind::Annotation {
                    text: annotation.text.clone(),
                    controller: annotation.controller,
                    happened_at_ms: annotation.at,
                };
                let topic = annotation
                    .topic
                    .as_deref()
                    .and_then(|name| self.image.topic(name));
                self.found.push(PendingEvent {
                    topic: annotation.topic.clone(),
                    topic_id: topic.map(|topic| topic.id),
                    broker: annotation.broker,
                    ..PendingEvent::of("noted by an operator", what)
                });
            }
            MetadataRecord::Acl(acl) => self.requested(EventKind::AclCreated(acl.clone())),
            MetadataRecord::RemoveAcl(acl) => self.requested(EventKind::AclDeleted(acl.clone())),
            MetadataRecord::ScramCredential(set) => self.requested(EventKind::ScramCredentialSet {
                user: set.user.clone(),
                mechanism: set.mechanism,
                iterations: set.credential.iterations,
            }),
            MetadataRecord::RemoveScramCredential { user, mechanism } => {
                self.requested(EventKind::ScramCredentialDeleted {
                    user: user.clone(),
                    mechanism: *mechanism,
                });
            }
            MetadataRecord::ClientQuota { entity, key, value } => {
                self.requested(EventKind::QuotaChanged {
                    entity: entity.clone(),
                    key: *key,
                    value: *value,
                    previous_value: self.image.quotas().get(entity, *key),
                })
            }
            MetadataRecord::MirrorLink(_)
            | MetadataRecord::RemoveMirrorLink { .. }
            | MetadataRecord::MirrorTopic(_)
            | MetadataRecord::MirrorGroup(_)
            | MetadataRecord::MirrorRejoin(_)
            | MetadataRecord::MirrorStop(_)
            | MetadataRecord::MirrorOpened(_) => self.mirror(record),
            MetadataRecord::ProducerIds { .. }
            | MetadataRecord::Recovery { .. }
            | MetadataRecord::Part { .. }
            | MetadataRecord::FormerMirror(_)
            | MetadataRecord::ScramSaltKey { .. }
            | MetadataRecord::MirrorAccess { .. }
            | MetadataRecord::MirrorEpoch(_)
            | MetadataRecord::MirrorOffsetsCopied { .. }
            | MetadataRecord::ArchiveLocation { .. }
            | MetadataRecord::RemoteLog { .. }
            | MetadataRecord::PendingRestore { .. }
            | MetadataRecord::TopicRestore(_)
            | MetadataRecord::TopicClosure { .. }
            | MetadataRecord::RestoredLog { .. }
            | MetadataRecord::CommandDecided { .. }
            | MetadataRecord::RequestedBy { .. } => {}
        }
        self.apply(record);
    }

    fn mirror(&mut self, record: &MetadataRecord) {
        let Some(event) = mirrors::event(&self.image, record) else {
            return;
        };
        let topic = event.topic_id.and_then(|id| self.image.topic_by_id(id));
        self.found.push(PendingEvent {
            topic: topic.map(|topic| topic.name.clone()),
            topic_id: event.topic_id,
            partition: event.partition,
            ..PendingEvent::of(&event.cause, event.what)
        });
    }

    fn requested(&mut self, what: EventKind) {
        self.found
            .push(PendingEvent::of("changed on request", what));
    }

    fn apply(&mut self, record: &MetadataRecord) {
        self.image.apply(self.offset, record, &mut self.delta);
    }

    /// Accounts for a newly created partition by updating the partition count in the `TopicCreated`
    /// or `PartitionsAdded` event of its topic.
    fn partition(&mut self, topic_id: TopicId, replicas: usize) {
        let Some(topic) = self.image.topic_by_id(topic_id) else {
            return;
        };
        if let Some(position) = self.created.get(&topic_id) {
            if let EventKind::TopicCreated {
                partitions,
                replication_factor,
                ..
            } = &mut self.found[*position].what
            {
                *partitions += 1;
                *replication_factor = replicas;
            }
            return;
        }
        let before = topic.partitions.len();
        let position = *self.grown.entry(topic_id).or_insert_with(|| {
            let what = EventKind::PartitionsAdded {
                partitions: before,
                previous_partitions: before,
            };
            let found =
                PendingEvent::of("partitions added", what).about_topic(&topic.name, Some(topic_id));
            self.found.push(found);
            self.found.len() - 1
        });
        if let EventKind::PartitionsAdded { partitions, .. } = &mut self.found[position].what {
            *partitions += 1;
        }
    }

    /// Handles a config record. The initial configs of a new topic become part of its
    /// `TopicCreated` event.
    fn config(&mut self, resource: &ConfigResource, name: &str, value: Option<&String>) {
        let topic = match resource {
            ConfigResource::Topic(topic) => Some(topic),
            _ => None,
        };
        let topic_id = topic
            .and_then(|topic| self.image.topic(topic))
            .map(|topic| topic.id);
        if let Some(position) = topic_id.and_then(|id| self.created.get(&id))
            && let EventKind::TopicCreated { configs, .. } = &mut self.found[*position].what
        {
            configs.extend(value.map(|value| (name.to_owned(), value.clone())));
            return;
        }
        let previous_value = self
            .image
            .configs_of(resource)
            .and_then(|values| values.get(name))
            .cloned();
        if previous_value.as_ref() == value {
            return;
        }
        let cause = match resource {
            ConfigResource::ControllerFile => "set in the nodes' config files",
            _ => "changed on request",
        };
        let what = EventKind::ConfigChanged {
            resource: resource.clone(),
            name: name.to_owned(),
            value: value.cloned(),
            previous_value,
        };
        let mut found = PendingEvent::of(cause, what);
        if let Some(topic) = topic {
            found = found.about_topic(topic, topic_id);
        }
        if let ConfigResource::Broker(broker) = resource {
            found = found.about_broker(*broker);
        }
        self.found.push(found);
    }

    fn replay(&mut self, target: TopicId, partition: PartitionIndex, what: EventKind) {
        let found = PendingEvent::of("requested by an operator", what).about_partition(
            &self.image,
            target,
            partition,
        );
        self.found.push(found);
    }

    fn broker(&mut self, record: &MetadataRecord) {
        let mut push = |broker, cause: &str, what| {
            self.found
                .push(PendingEvent::of(cause, what).about_broker(broker));
        };
        match record {
            MetadataRecord::RegisterBroker(broker) => {
                let known = self.image.broker(broker.broker_id);
                let cause = match known {
                    None => "first registration",
                    Some(known) if known.incarnation_id == broker.incarnation_id => {
                        "registered again"
                    }
                    Some(_) => "broker restarted",
                };
                let what = EventKind::BrokerRegistered {
                    broker_epoch: broker.broker_epoch.unwrap_or(BrokerEpoch(self.offset)),
                    incarnation_id: broker.incarnation_id,
                    previous_broker_epoch: known.map(|known| known.epoch),
                    version: broker.version.clone(),
                };
                push(broker.broker_id, cause, what);
                // Below the feature level of racks, a controller may run a release that cannot read
                // this event in a snapshot.
                if let Some(known) = known.filter(|known| known.rack != broker.rack)
                    && self.image.supports_racks()
                {
                    let what = EventKind::BrokerRackChanged {
                        rack: broker.rack.clone(),
                        previous_rack: known.rack.clone(),
                        unconfirmed: known.former_rack.is_some(),
                    };
                    push(broker.broker_id, cause, what);
                }
            }
            // If the broker registers in the same entry, it has returned to its former rack, and
            // its registration yields the event.
            MetadataRecord::BrokerFormerRack {
                broker_id,
                rack: None,
            } if !self.registering.contains(broker_id) => {
                let known = self.image.broker(*broker_id);
                let racks = known.and_then(|it| it.rack.clone().zip(it.former_rack.clone()));
                if let Some((rack, former_rack)) = racks {
                    let what = EventKind::BrokerRackConfirmed { rack, former_rack };
                    push(*broker_id, "requested by an operator", what);
                }
            }
            MetadataRecord::UnregisterBroker {
                broker_id,
                broker_epoch,
            } => {
                let known = self.image.broker(*broker_id);
                if known.is_some_and(|known| known.epoch == *broker_epoch) {
                    let broker_epoch = *broker_epoch;
                    let what = EventKind::BrokerUnregistered { broker_epoch };
                    push(*broker_id, "broker unregistered", what);
                }
            }
            MetadataRecord::BrokerDecommission {
                broker_id,
                decommissioning,
            } => {
                let known = self.image.broker(*broker_id);
                if known.is_some_and(|known| known.decommissioning != *decommissioning) {
                    let what = match decommissioning {
                        true => EventKind::DecommissionStarted,
                        false => EventKind::DecommissionCancelled,
                    };
                    push(*broker_id, "requested by an operator", what);
                }
            }
            MetadataRecord::BrokerDrain {
                broker_id,
                draining,
            } => {
                let known = self.image.broker(*broker_id);
                if known.is_some_and(|known| known.draining != *draining) {
                    let what = match draining {
                        true => EventKind::DrainStarted,
                        false => EventKind::DrainEnded,
                    };
                    push(*broker_id, "requested by an operator", what);
                }
            }
            MetadataRecord::BrokerRegistrationChange {
                broker_id,
                broker_epoch,
                fenced,
                in_controlled_shutdown,
                online_directories,
                cause,
            } => {
                let known = self.image.broker(*broker_id);
                let Some(known) = known.filter(|known| known.epoch == *broker_epoch) else {
                    return;
                };
                let broker_epoch = *broker_epoch;
                if *in_controlled_shutdown == Some(true) && !known.in_controlled_shutdown {
                    let what = EventKind::ControlledShutdownStarted { broker_epoch };
                    push(*broker_id, cause, what);
                }
                if let Some(online) = online_directories {
                    let mut offline = known.directories.clone();
                    offline.retain(|directory| !online.contains(directory));
                    let online = online.clone();
                    if !offline.is_empty() {
                        let what = EventKind::LogDirectoriesOffline {
                            broker_epoch,
                            offline,
                            online,
                        };
                        push(*broker_id, "log directory offline", what);
                    }
                }
                match (*fenced, known.fenced) {
                    (Some(true), false) => {
                        push(*broker_id, cause, EventKind::BrokerFenced { broker_epoch });
                    }
                    (Some(false), true) => {
                        let cause = "sending heartbeats and caught up with the metadata log";
                        push(
                            *broker_id,
                            cause,
                            EventKind::BrokerUnfenced { broker_epoch },
                        );
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Applies a partition change record and adds the events that it causes. They are found by
    /// comparing the partition's state before and after the change, not by inspecting the record's
    /// fields.
    fn partition_change(&mut self, change: &PartitionChange) {
        let (id, index) = (change.topic_id, change.partition);
        let before = self.image.partition(id, index).map(Arc::clone);
        self.apply(&MetadataRecord::PartitionChange(change.clone()));
        let after = self.image.partition(id, index);
        let (Some(before), Some(after)) = (before, after) else {
            return;
        };
        for what in differences(&before, after) {
            let found =
                PendingEvent::of(&change.cause, what).about_partition(&self.image, id, index);
            self.found.push(found);
        }
    }
}

/// Describes why retention deleted records, with a hint if their timestamps appear to use the wrong
/// unit.
fn why_deleted(deletion: &DeletedRecords) -> String {
    match deletion.reason {
        DeletionReason::Time => match deletion.newest.and_then(Timestamp::wrong_unit) {
            Some(unit) => format!(
                "older than retention.ms by their own timestamps, which look like {unit}: they must be milliseconds \
                 since 1970"
            ),
            None => "older than retention.ms".to_owned(),
        },
        DeletionReason::Size => "more than retention.bytes".to_owned(),
        DeletionReason::StartMoved => "below the log start offset".to_owned(),
    }
}

/// Converts an event that a broker reported into its cause text and its `EventKind`.
fn reported(what: &BrokerEventKind, happened_at: Timestamp) -> (&str, EventKind) {
    match what {
        BrokerEventKind::ReplicaTruncated {
            from,
            to,
            epoch,
            leader_epoch,
            unclean,
        } => (
            match unclean {
                true => "written before an unclean election whose leader did not have it",
                false => "the leader does not have it",
            },
            EventKind::ReplicaTruncated {
                from: *from,
                to: *to,
                records: from.0 - to.0,
                epoch: *epoch,
                leader_epoch: *leader_epoch,
                unclean: *unclean,
                happened_at_ms: happened_at,
            },
        ),
        BrokerEventKind::ReplicaRestarted {
            from,
            to,
            leader_epoch,
        } => (
            "the leader's log start offset is above this replica's log end offset",
            EventKind::ReplicaRestarted {
                from: *from,
                to: *to,
                leader_epoch: *leader_epoch,
                happened_at_ms: happened_at,
            },
        ),
        BrokerEventKind::SalvageSetAside {
            item,
            first_offset,
            end_offset,
            bytes,
            complete,
        } => (
            "possibly acknowledged, and not known to be in the log that was elected",
            EventKind::SalvageSetAside {
                item: item.clone(),
                first_offset: *first_offset,
                end_offset: *end_offset,
                bytes: *bytes,
                complete: *complete,
                happened_at_ms: happened_at,
            },
        ),
        BrokerEventKind::SalvageFailed { reason } => (
            reason,
            EventKind::SalvageFailed {
                happened_at_ms: happened_at,
            },
        ),
        BrokerEventKind::ShareRecordsExpired { group, records } => (
            "retention or DeleteRecords moved the log start",
            EventKind::ShareRecordsExpired {
                group: group.clone(),
                records: *records,
                happened_at_ms: happened_at,
            },
        ),
        BrokerEventKind::SalvageDeleted {
            item,
            records,
            reason,
        } => (
            reason,
            EventKind::SalvageDeleted {
                item: item.clone(),
                records: *records,
                happened_at_ms: happened_at,
            },
        ),
    }
}
