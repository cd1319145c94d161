//! Builds the part of the health report that covers one coordinator's groups. Does no I/O.

use std::collections::BTreeMap;

use kuorum_admin_api::{GroupPartition, ShareProgress};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::health::HealthCode;
use kuorum_metadata::image::configs::TRANSACTION_STATE;
use kuorum_metadata::record::ConfigResource;
use kuorum_metadata::rpc::health::GroupNote;
use kuorum_metadata::rpc::internal::CoordinatorPage;

use super::Survey;
use super::report::Report;

impl Survey {
    /// Returns the share-partitions that have a problem. The problems are a blocked key, a delivery
    /// error, a dead-letter error, a full window of in-flight records, and an unknown state.
    pub fn share_problems(&self) -> CoordinatorPage<(String, GroupPartition)> {
        let is_fine = |share: &ShareProgress| {
            share.in_flight.is_some()
                && share.blocked_keys == 0
                && share.dead_letter_error.is_none()
                && share.delivery_error.is_none()
                && share.full_window.is_none()
        };
        let groups = self.by_priority().into_iter();
        let groups = groups.filter(|group| group.summary.share.is_some());
        let partitions =
            groups.flat_map(|group| group.partitions.iter().map(|at| (&group.summary.name, at)));
        let problems = partitions.filter(|(_, at)| !at.share.as_ref().is_some_and(is_fine));
        let items = problems.map(|(name, at)| {
            let mut at = at.clone();
            at.share
                .iter_mut()
                .for_each(|share| share.blocked.truncate(1));
            (name.clone(), at)
        });
        CoordinatorPage {
            items: items.collect(),
            partitions: self.partitions.clone(),
            unreachable_brokers: self.silent.iter().copied().collect(),
        }
    }

    /// Returns the findings about the groups, beginning with the groups that have members.
    pub fn notes(&self, image: &MetadataImage) -> Vec<GroupNote> {
        let groups = self.by_priority().into_iter();
        groups.flat_map(|group| notes_on(group, image)).collect()
    }
}

fn notes_on(group: &Report, image: &MetadataImage) -> Vec<GroupNote> {
    let (summary, mut notes) = (&group.summary, Vec::new());
    let mut note = |code: HealthCode, topic: Option<&str>, detail: String| {
        notes.push(GroupNote {
            code: code.name().to_owned(),
            group: summary.name.clone(),
            topic: topic.map(str::to_owned),
            detail,
        });
    };
    if let Some(why) = summary.stuck.clone().filter(|_| summary.share.is_none()) {
        note(HealthCode::StuckGroups, None, why);
    }
    for (topic, offsets) in &group.never_committed {
        note(
            HealthCode::GroupNeverCommitted,
            Some(topic),
            format!("{offsets} offset(s) wait"),
        );
    }
    let mut topics = BTreeMap::<&str, Vec<&GroupPartition>>::new();
    for at in &group.partitions {
        topics.entry(&at.topic).or_default().push(at);
    }
    let is_ordered = summary.share.as_ref().is_some_and(|share| share.ordered);
    for (topic, partitions) in topics {
        let expired: i64 = partitions.iter().filter_map(|at| at.expired_offsets).sum();
        if expired > 0 {
            note(
                HealthCode::GroupRecordsExpired,
                Some(topic),
                format!("{expired} offset(s)"),
            );
        }
        let shares = || partitions.iter().filter_map(|at| at.share.as_ref());
        let locks: u64 = shares().map(|share| share.expired_locks).sum();
        if locks > 0 {
            note(
                HealthCode::ShareLocksExpiring,
                Some(topic),
                format!("{locks} lock(s)"),
            );
        }
        let discarded: u64 = shares().map(|share| share.discarded).sum();
        if discarded > 0 {
            note(
                HealthCode::ShareRecordsDiscarded,
                Some(topic),
                format!("{discarded} record(s)"),
            );
        }
        let policy = is_ordered.then(|| image.effective_topic_value(topic, "cleanup.policy"));
        if let Some(policy) = policy.flatten().filter(|policy| policy.contains("compact")) {
            note(
                HealthCode::ShareTopicCompacted,
                Some(topic),
                format!("cleanup.policy={policy}"),
            );
        }
    }
    if is_ordered && image.topic(TRANSACTION_STATE).is_some() {
        let configs = image.configs_of(&ConfigResource::Group(summary.name.clone()));
        let isolation = configs.and_then(|configs| configs.get("share.isolation.level"));
        if isolation.is_none_or(|level| level != "read_committed") {
            note(
                HealthCode::ShareReadsAborted,
                None,
                "read_uncommitted".to_owned(),
            );
        }
    }
    notes
}
