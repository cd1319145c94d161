//! Which groups follow each mirror's source, and how recent their offsets are.
//!
//! Invariant: this state belongs to one mirror, and is deleted with it.

use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;
use kuorum_protocol::{Offset, PartitionIndex, Timestamp, TopicId};

use super::MetadataImage;
use crate::mirror::{MirrorGroup, MirrorLink, RejoinStep, Switch};
use crate::record::MetadataRecord;

/// By the mirror's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MirrorGroups {
    groups: OrdMap<String, OrdMap<String, MirrorGroup>>,
    copied: OrdMap<String, Timestamp>,
}

impl MetadataImage {
    /// Whether the mirror selects the group, and neither was promoted or failed over.
    pub fn group_follows(&self, link: &MirrorLink, group: &str) -> bool {
        link.ended.is_none()
            && link.groups.matches(group)
            && self.group_switch(link, group).is_none()
    }

    /// The promotion or failover that named the group.
    #[cfg_attr(feature = "mutations", without(MirrorIgnoresGroupOwner => None))]
    pub fn group_switch(&self, link: &MirrorLink, group: &str) -> Option<Switch> {
        self.mirror_groups.get(link, group)?.switch
    }

    /// The groups that a promotion or failover named, by name.
    pub fn switched_groups(&self, link: &MirrorLink) -> Vec<(&str, Switch)> {
        let groups = self.mirror_groups.groups.get(&link.name).into_iter();
        let groups = groups.flat_map(OrdMap::values);
        groups
            .filter_map(|it| Some((it.group.as_str(), it.switch?)))
            .collect()
    }

    /// See [`MirrorGroup::term`].
    #[cfg_attr(feature = "mutations", without(MirrorKeepsRehearsal => link.created_at))]
    pub fn group_term(&self, link: &MirrorLink, group: &str) -> Timestamp {
        let group = self.mirror_groups.get(link, group);
        group.map_or(link.created_at, |it| it.term)
    }

    /// The groups' offsets are at least as recent as this.
    pub fn offsets_copied_at(&self, link: &MirrorLink) -> Option<Timestamp> {
        self.mirror_groups.copied.get(&link.name).copied()
    }

    /// The [`MirrorGroup::term`] to store with a commit on a mirror's topic. A switched topic gives
    /// a term below all others, so that the commit is replaced if the topic ever follows again.
    pub fn mirror_term(&self, group: &str, topic: &str) -> Option<Timestamp> {
        Some(match self.link_and_switch(topic)? {
            (link, None) => self.group_term(link, group),
            (_, Some(_)) => Timestamp::NONE,
        })
    }

    /// Whether both the topic and the group follow a mirror's source.
    pub fn copies_offsets(&self, group: &str, topic: &str) -> bool {
        matches!(self.link_and_switch(topic), Some((link, None)) if self.group_follows(link, group))
    }

    /// The span of time that counts towards the retention of a selected group's offsets. Each round
    /// renews those that the source has, so they age only up to the last round. After a switch they
    /// get their full retention.
    pub fn offset_retention_span(&self, group: &str, topic: &str) -> Option<Range<Timestamp>> {
        let (link, switch) = self.link_and_switch(topic)?;
        let span = match self.group_switch(link, group).or(switch) {
            Some(switch) => switch.at..Timestamp(i64::MAX),
            None => link.created_at..self.offsets_copied_at(link).unwrap_or(link.created_at),
        };
        link.groups.matches(group).then_some(span)
    }

    /// Returns the first offset at which a fail-back or recopy has replaced the partition's
    /// records, and when.
    pub fn replaced_from(
        &self,
        id: TopicId,
        partition: PartitionIndex,
    ) -> Option<(Offset, Timestamp)> {
        let rejoin = self.mirror_topic(id)?.rejoin(partition)?;
        match rejoin.step {
            RejoinStep::Joined(it) if !rejoin.same_history => Some((it.end, it.compared_at)),
            _ => None,
        }
    }

    /// Whether [`Self::replaced_from`] differs from an earlier image's for any partition.
    pub fn has_replaced_records_since(&self, earlier: &Self) -> bool {
        self.mirrored_topics().any(|(topic, mirrored)| {
            let id = topic.id;
            earlier
                .mirror_topic(id)
                .is_none_or(|it| !Arc::ptr_eq(it, mirrored))
                && (topic.partitions.keys())
                    .any(|it| self.replaced_from(id, *it) != earlier.replaced_from(id, *it))
        })
    }

    fn link_and_switch(&self, topic: &str) -> Option<(&MirrorLink, Option<Switch>)> {
        let mirrored = self.mirror_topic(self.topic(topic)?.id)?;
        Some((&**self.mirror(&mirrored.mirror)?, mirrored.switch))
    }
}

impl MirrorGroups {
    fn get(&self, link: &MirrorLink, group: &str) -> Option<&MirrorGroup> {
        self.groups.get(&link.name)?.get(group)
    }

    pub(super) fn set(&mut self, group: &MirrorGroup) {
        let groups = self.groups.entry(group.mirror.clone()).or_default();
        groups.insert(group.group.clone(), group.clone());
    }

    pub(super) fn set_copied(&mut self, mirror: &str, as_of: Timestamp) {
        self.copied.insert(mirror.to_owned(), as_of);
    }

    pub(super) fn remove(&mut self, mirror: &str) {
        self.groups.remove(mirror);
        self.copied.remove(mirror);
    }

    pub(super) fn to_records(&self) -> Vec<MetadataRecord> {
        let groups = self.groups.values().flat_map(OrdMap::values).cloned();
        let copied =
            self.copied
                .iter()
                .map(|(mirror, as_of)| MetadataRecord::MirrorOffsetsCopied {
                    mirror: mirror.clone(),
                    as_of: *as_of,
                });
        groups
            .map(MetadataRecord::MirrorGroup)
            .chain(copied)
            .collect()
    }
}
