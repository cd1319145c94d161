//! Chooses the groups that get metric series when there are too many for all. Does no I/O.
//!
//! Invariant: a group without members never displaces a group with members.

use std::cmp::Reverse;

use kuorum_metadata::rpc::health::Omission;

use super::Survey;
use super::report::Report;

/// The maximum number of consumer groups with their own series, and also of share groups.
const MAX_GROUPS: usize = 10_000;
/// The maximum number of (group, partition) pairs that get their own metric series. Further pairs
/// count only in the per-topic totals.
pub const MAX_PARTITIONS: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupKind {
    Consumer,
    Share,
}

/// The groups of one kind, the most important first.
#[derive(Debug)]
pub struct Selection<'a> {
    pub exported: Vec<&'a Report>,
    pub omitted: Vec<&'a Report>,
}

impl Survey {
    /// Returns the groups with members by name, and then the others by their last commit, newest
    /// first. Consumers that assign partitions themselves commit without being members.
    pub(super) fn by_priority(&self) -> Vec<&Report> {
        let mut groups = Vec::from_iter(self.groups.values());
        groups.sort_by_key(|group| {
            let summary = &group.summary;
            (summary.members == 0).then_some(Reverse(summary.last_commit_ms))
        });
        groups
    }

    /// Selects the groups for a scrape. If it is for one `topic`, that topic's readers come first.
    pub fn select(&self, kind: GroupKind, topic: Option<&str>) -> Selection<'_> {
        let mut exported = self.by_priority();
        exported.retain(|group| group.summary.share.is_some() == (kind == GroupKind::Share));
        if let Some(topic) = topic {
            exported
                .sort_by_cached_key(|group| group.partitions.iter().all(|at| at.topic != topic));
        }
        let omitted = exported.split_off(exported.len().min(MAX_GROUPS));
        Selection { exported, omitted }
    }

    /// Describes what a scrape of all topics leaves out.
    pub fn series_omissions(&self) -> Vec<Omission> {
        let consumers = self.select(GroupKind::Consumer, None);
        let shares = self.select(GroupKind::Share, None);
        let omitted = || consumers.omitted.iter().chain(&shares.omitted);
        let live = omitted().filter(|group| group.summary.members > 0).count();
        let partitions: usize = consumers
            .exported
            .iter()
            .map(|group| group.partitions.len())
            .sum();
        let omissions = [
            Omission::of(live, "group(s) with members have no metrics", true),
            Omission::of(
                omitted().count() - live,
                "group(s) without members have no metrics",
                false,
            ),
            Omission::of(
                partitions.saturating_sub(MAX_PARTITIONS),
                "partition(s) of groups count only in the metrics per topic",
                false,
            ),
        ];
        omissions.into_iter().flatten().collect()
    }
}
