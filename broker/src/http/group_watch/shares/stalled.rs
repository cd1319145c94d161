//! Finds the members of share groups that send heartbeats but have stopped fetching, because their
//! application hangs. Their partitions would otherwise go unread while other members are idle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::http::group_watch::GroupWatch;

/// The route that reports which members are fetching. The POST body is an array of group ids, and
/// the response lists the fetching members of each group. Only brokers call this route.
pub(crate) const PATH_FETCHING: &str = "/internal/v1/groups/fetching-members";
/// A member is stalled once it has not fetched in two consecutive intervals.
const INTERVAL: Duration = Duration::from_secs(5);

type Members = BTreeMap<String, BTreeSet<String>>;

impl GroupWatch {
    pub(in crate::http::group_watch) async fn find_stalled_members(&self) {
        let mut previous = Members::new();
        loop {
            self.clock.sleep(INTERVAL).await;
            let quiet = self.quiet_members().await;
            for (group, members) in &quiet {
                let before = previous.remove(group).unwrap_or_default();
                let stalled = members & &before;
                // The error can be ignored: if the group has moved, its new coordinator finds the
                // stalled members itself.
                let _ = self.coordinators.act(group, |shard, _, _| {
                    shard.set_stalled_members(group, stalled)
                });
            }
            previous = quiet;
        }
    }

    /// Returns, for each group, the members that have not fetched from any broker in the last
    /// interval. If a broker does not respond, the members that fetch from it may be listed
    /// wrongly. That is harmless, because their partitions only get additional members.
    async fn quiet_members(&self) -> Members {
        let mut quiet = Members::new();
        self.coordinators.for_each_loaded(|shard| {
            for (name, group) in shard
                .share_groups()
                .filter(|(_, group)| group.has_divided_partitions())
            {
                quiet.insert(
                    name.to_owned(),
                    group.members().map(|(id, ..)| id.to_owned()).collect(),
                );
            }
        });
        if quiet.is_empty() {
            return quiet;
        }
        let (groups, image) = (
            Vec::from_iter(quiet.keys().cloned()),
            self.leaders.metadata.image(),
        );
        let others = image
            .brokers()
            .filter(|broker| !broker.fenced && broker.id != self.leaders.me);
        let requests = others.map(|broker| {
            self.leaders
                .post(&image, broker.id, PATH_FETCHING, &groups, Duration::ZERO)
        });
        let responses: Vec<Option<Vec<Vec<String>>>> = join_all(Vec::from_iter(requests)).await;
        for response in responses
            .into_iter()
            .flatten()
            .chain([self.fetching_members(&groups)])
        {
            for (members, fetching) in quiet.values_mut().zip(response) {
                for member in fetching {
                    members.remove(&member);
                }
            }
        }
        quiet
    }

    /// Returns each group's members that have fetched from this broker in the last interval.
    pub(crate) fn fetching_members(&self, groups: &[String]) -> Vec<Vec<String>> {
        let now = Instant::now();
        let since = now.checked_sub(INTERVAL).unwrap_or(now);
        groups
            .iter()
            .map(|group| self.share_sessions.fetching_members(group, since))
            .collect()
    }
}
