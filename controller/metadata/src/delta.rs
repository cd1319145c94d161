//! Describes what changed between two metadata images, so that code that keeps state derived from
//! the metadata can update only the affected parts.
//!
//! A delta only names the topics, partitions, brokers and so on that changed. Read their new values
//! from the newer image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kuorum_protocol::{BrokerId, PartitionIndex, TopicId};
use kuorum_security::ScramMechanism;

use crate::image::TopicImage;
use crate::record::ConfigResource;

/// Identifies the topics, partitions, brokers and configs that were changed by one or more entries
/// of the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataDelta {
    /// Topics that did not exist before. Their partitions are in `partitions_changed` too.
    pub topics_created: BTreeSet<TopicId>,
    /// Deleted topics, with their last state.
    pub topics_removed: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Partitions that were created or changed and still exist.
    pub partitions_changed: BTreeSet<(TopicId, PartitionIndex)>,
    /// The human-readable cause of each partition's latest leader or leader epoch change. A delta
    /// computed by comparing two images, instead of by applying records, has no causes.
    pub leader_causes: BTreeMap<(TopicId, PartitionIndex), String>,
    /// Brokers that registered, changed state or were unregistered.
    pub brokers_changed: BTreeSet<BrokerId>,
    /// The resources that had a config value set or removed.
    pub configs_changed: BTreeSet<ConfigResource>,
    /// Whether a feature level was finalized.
    pub features_changed: bool,
    /// Whether another controller became active.
    pub controller_changed: bool,
    /// Whether a block of producer ids was handed out.
    pub producer_ids_changed: bool,
    /// Whether an ACL was created or deleted.
    pub acls_changed: bool,
    /// Whether a quota was set or removed.
    pub quotas_changed: bool,
    /// Whether a mirror, or the mirror state of a topic or partition, changed.
    pub mirrors_changed: bool,
    /// Existing partitions whose remote log or pending restore changed.
    pub archives_changed: BTreeSet<(TopicId, PartitionIndex)>,
    /// Whether the URL of the archive, or of inherited objects, changed.
    pub archive_locations_changed: bool,
    /// The SCRAM credentials that were set or deleted, by user and mechanism.
    pub credentials_changed: BTreeSet<(String, ScramMechanism)>,
    /// Those of `credentials_changed` that were deleted, even if they were then set again.
    /// Connections that authenticated with them must be closed.
    pub credentials_removed: BTreeSet<(String, ScramMechanism)>,
}

impl MetadataDelta {
    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Merges a later delta into this one. A topic that this delta creates and the later one
    /// deletes appears only as removed.
    pub fn merge(&mut self, later: Self) {
        self.topics_created.extend(later.topics_created);
        self.partitions_changed.extend(later.partitions_changed);
        self.leader_causes.extend(later.leader_causes);
        self.archives_changed.extend(later.archives_changed);
        for (topic_id, topic) in later.topics_removed {
            self.forget_topic(topic_id, topic);
        }
        self.brokers_changed.extend(later.brokers_changed);
        self.configs_changed.extend(later.configs_changed);
        self.features_changed |= later.features_changed;
        self.controller_changed |= later.controller_changed;
        self.producer_ids_changed |= later.producer_ids_changed;
        self.acls_changed |= later.acls_changed;
        self.quotas_changed |= later.quotas_changed;
        self.mirrors_changed |= later.mirrors_changed;
        self.archive_locations_changed |= later.archive_locations_changed;
        self.credentials_changed.extend(later.credentials_changed);
        self.credentials_removed.extend(later.credentials_removed);
    }

    /// Marks a topic as removed and drops its other changes from the delta.
    pub(crate) fn forget_topic(&mut self, topic_id: TopicId, topic: Arc<TopicImage>) {
        self.topics_created.remove(&topic_id);
        self.partitions_changed.retain(|(id, _)| *id != topic_id);
        self.leader_causes.retain(|(id, _), _| *id != topic_id);
        self.archives_changed.retain(|(id, _)| *id != topic_id);
        self.topics_removed.insert(topic_id, topic);
    }
}
