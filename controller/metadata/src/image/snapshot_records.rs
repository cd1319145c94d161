//! Converts an image to and from records, for snapshots and for comparing nodes.
//!
//! Invariant: `from_records(to_records())` yields the same image. The record order is fixed, so
//! equal images encode to equal bytes.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use kuorum_protocol::{PartitionIndex, TopicId};
use kuorum_security::ScramMechanism;

use super::{BrokerImage, MetadataImage, PartitionImage};
use crate::delta::MetadataDelta;
use crate::record::{
    MetadataRecord, PartitionChange, PartitionRecord, RegisterBroker, UserCredential,
};

impl MetadataImage {
    /// Returns the records that rebuild this image from an empty one.
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (name, level) in &self.features {
            records.push(MetadataRecord::FeatureLevel {
                name: name.clone(),
                level: *level,
            });
        }
        if let Some(controller_id) = self.controller_id {
            records.push(MetadataRecord::ControllerEpoch {
                epoch: self.controller_epoch,
                controller_id,
            });
        }
        if self.recovery.is_some() {
            let pending = self.recovery;
            records.push(MetadataRecord::Recovery { pending });
        }
        for broker in self.brokers.values() {
            records.push(MetadataRecord::RegisterBroker(registration(broker)));
            if broker.draining {
                records.push(MetadataRecord::BrokerDrain {
                    broker_id: broker.id,
                    draining: true,
                });
            }
            if broker.former_rack.is_some() {
                records.push(MetadataRecord::BrokerFormerRack {
                    broker_id: broker.id,
                    rack: broker.former_rack.clone(),
                });
            }
            if broker.decommissioning {
                records.push(MetadataRecord::BrokerDecommission {
                    broker_id: broker.id,
                    decommissioning: true,
                });
            }
        }
        for topic_id in self.deleted_topics.iter().copied() {
            records.push(MetadataRecord::RemoveTopic { topic_id });
        }
        for (topic_id, topic) in &self.topics {
            records.push(MetadataRecord::Topic {
                name: topic.name.clone(),
                topic_id: *topic_id,
            });
            for (index, partition) in &topic.partitions {
                records.push(MetadataRecord::Partition(
                    partition.to_record(*topic_id, *index),
                ));
                if let Some(goal) = self.balancer_goal(*topic_id, *index) {
                    records.push(MetadataRecord::PartitionChange(PartitionChange {
                        balancer_goal: Some(goal),
                        ..PartitionChange::of(*topic_id, *index, partition.partition_epoch, "")
                    }));
                }
            }
        }
        for (resource, values) in &self.configs {
            for (name, value) in values {
                records.push(MetadataRecord::Config {
                    resource: resource.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                });
            }
        }
        if let Some(ids) = self.producer_ids {
            records.push(MetadataRecord::ProducerIds {
                broker_id: ids.broker_id,
                broker_epoch: ids.broker_epoch,
                next_producer_id: ids.next,
            });
        }
        for ((item, target), replay) in &self.salvage_replays {
            records.push(MetadataRecord::SalvageReplay {
                item: item.clone(),
                target: *target,
                partition: replay.partition,
                producer_id: replay.producer_id,
                records: replay.records,
                history: replay.history.clone(),
                acknowledged: replay.acknowledged,
                stopped: replay.stopped,
            });
            if let Some(replayed) = replay.replayed {
                records.push(MetadataRecord::SalvageReplayed {
                    item: item.clone(),
                    target: *target,
                    records: replayed.records,
                    at: replayed.at,
                });
            }
        }
        records.extend(self.acls.iter().cloned().map(MetadataRecord::Acl));
        for (user, credentials) in &self.scram {
            for (mechanism, credential) in credentials.iter() {
                records.push(MetadataRecord::ScramCredential(UserCredential {
                    user: user.clone(),
                    mechanism: *mechanism,
                    credential: credential.clone(),
                }));
            }
        }
        let key = self.scram_salt_key().cloned();
        records.extend(key.map(|key| MetadataRecord::ScramSaltKey { key }));
        for (entity, values) in self.quotas.iter() {
            for (key, value) in values {
                records.push(MetadataRecord::ClientQuota {
                    entity: entity.clone(),
                    key: *key,
                    value: Some(*value),
                });
            }
        }
        records.extend(self.mirrors.to_records());
        records.extend(self.mirror_access.records());
        records.extend(self.mirror_groups.to_records());
        self.archive.write_records(&mut records);
        records
    }

    /// The image that a snapshot's records build, as of `offset`.
    pub fn from_records(offset: i64, records: &[MetadataRecord]) -> Self {
        let mut image = Self::default();
        let mut delta = MetadataDelta::default();
        for record in records {
            image.apply(offset, record, &mut delta);
        }
        image.offset = offset;
        image
    }

    /// Computes what changed between `earlier` and this image by comparing them. This is for code
    /// that has not seen the metadata log entries between the two.
    pub fn changed_since(&self, earlier: &Self) -> MetadataDelta {
        let mut delta = MetadataDelta {
            features_changed: self.features != earlier.features,
            controller_changed: self.controller_epoch != earlier.controller_epoch,
            producer_ids_changed: self.producer_ids != earlier.producer_ids,
            acls_changed: self.acls != earlier.acls,
            quotas_changed: self.quotas != earlier.quotas,
            mirrors_changed: self.mirrors != earlier.mirrors,
            ..MetadataDelta::default()
        };
        self.compare_archives(earlier, &mut delta);
        for (topic_id, topic) in &earlier.topics {
            if !self.topics.contains_key(topic_id) {
                delta.topics_removed.insert(*topic_id, Arc::clone(topic));
            }
        }
        for (topic_id, topic) in &self.topics {
            let before = earlier.topics.get(topic_id);
            if before.is_none() {
                delta.topics_created.insert(*topic_id);
            }
            for (index, partition) in &topic.partitions {
                if before.and_then(|before| before.partitions.get(index)) != Some(partition) {
                    delta.partitions_changed.insert((*topic_id, *index));
                }
            }
        }
        for (id, broker) in self.brokers.iter().chain(&earlier.brokers) {
            if self.brokers.get(id) != Some(broker) || earlier.brokers.get(id) != Some(broker) {
                delta.brokers_changed.insert(*id);
            }
        }
        for (resource, values) in self.configs.iter().chain(&earlier.configs) {
            if self.configs.get(resource) != Some(values)
                || earlier.configs.get(resource) != Some(values)
            {
                delta.configs_changed.insert(resource.clone());
            }
        }
        for change in earlier.scram.diff(&self.scram) {
            let (DiffItem::Add(user, _)
            | DiffItem::Remove(user, _)
            | DiffItem::Update { old: (user, _), .. }) = change;
            for mechanism in ScramMechanism::ALL {
                let credential = self.scram_credential(user, mechanism);
                if credential != earlier.scram_credential(user, mechanism) {
                    delta.credentials_changed.insert((user.clone(), mechanism));
                    if credential.is_none() {
                        delta.credentials_removed.insert((user.clone(), mechanism));
                    }
                }
            }
        }
        delta
    }

    /// Returns a 64-bit FNV-1a hash of the image's contents, excluding its offset. Nodes that have
    /// applied the same metadata log entries get the same hash.
    pub fn digest(&self) -> u64 {
        let mut digest = 0xcbf2_9ce4_8422_2325_u64;
        for record in self.to_records() {
            // Leave the list of deleted topics out of the digest. Snapshots of older releases omit
            // that list, so after an upgrade it can differ between nodes that agree on everything
            // else.
            if matches!(record, MetadataRecord::RemoveTopic { .. }) {
                continue;
            }
            let line = serde_json::to_vec(&record).expect("records serialize to JSON");
            for byte in line.into_iter().chain(*b"\n") {
                digest = (digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        digest
    }
}

impl PartitionImage {
    /// The record that creates this partition as it is now.
    pub fn to_record(&self, topic_id: TopicId, partition: PartitionIndex) -> PartitionRecord {
        PartitionRecord {
            topic_id,
            partition,
            replicas: self.replicas.clone(),
            directories: self.directories.clone(),
            isr: self.isr.clone(),
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            leader_recovery_state: self.leader_recovery_state,
            elr: self.elr.clone(),
            last_known_elr: self.last_known_elr.clone(),
            unfilled: self.unfilled.clone(),
            last_unclean_epoch: self.last_unclean_epoch,
            adding_replicas: self.adding_replicas.clone(),
            removing_replicas: self.removing_replicas.clone(),
            original_replicas: self.original_replicas.clone(),
            waived_rack: self.waived_rack.clone(),
            spread_reduced: self.spread_reduced,
        }
    }
}

fn registration(broker: &BrokerImage) -> RegisterBroker {
    RegisterBroker {
        broker_id: broker.id,
        incarnation_id: broker.incarnation_id,
        broker_epoch: Some(broker.epoch),
        listeners: broker.listeners.clone(),
        http: broker.http.clone(),
        rack: broker.rack.clone(),
        directories: broker.directories.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        version: broker.version.clone(),
        last_report: broker.last_report,
        replica_limit: broker.replica_limit,
        features: broker.features.clone(),
    }
}
