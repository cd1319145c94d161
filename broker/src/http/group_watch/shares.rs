//! Reports on share groups.
//!
//! Start offsets, blocked keys and due letters come from the stored state, so they are known with
//! no member connected, and even without a leader. Leaders add what they keep only in memory.

pub(super) mod live;
mod progress;
pub(super) mod stalled;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_admin_api::{
    AssignedTopic, Group, GroupDetail, GroupMember, GroupPartition, ShareProgress,
};
use kuorum_coordinator::group::share::{ShareGroup, assignor};
use kuorum_coordinator::share::settings::ShareSettings;
use kuorum_coordinator::share::state::ShareKey;
use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::group::ORDERING;
use kuorum_metadata::record::ConfigResource;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, LeaderEpoch, TopicId};
use tokio::time::{Instant, timeout_at};

use super::GroupWatch;
use super::leaders::OffsetsQuery;
use super::report::Report;
use crate::coordinators::group_configs::share_settings;
use live::LiveQuery;
use progress::Stored;

/// How long to wait for the share coordinators when building a report on share groups. The time
/// allows for a new TLS connection, on which a request takes four round trips.
const STATE_TIMEOUT: Duration = Duration::from_millis(700);
/// The time that is added to [`STATE_TIMEOUT`] for each requested share-partition.
const TIMEOUT_PER_STATE: Duration = Duration::from_micros(200);
/// How often leaders are told to load the share-partitions that have dead letters due.
const LETTER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new share group may take to initialize its share state, including the time to create
/// `__share_group_state`.
const INITIALIZATION_TIME: Duration = Duration::from_secs(15);

impl GroupWatch {
    /// Returns a share group, if this broker coordinates one with that name.
    pub(super) fn share_group(&self, name: &str) -> Option<ShareGroup> {
        let found = self
            .coordinators
            .act(name, |shard, _, _| shard.share_group(name).cloned());
        found.ok().flatten()
    }

    pub(super) async fn describe_share(&self, name: &str, group: ShareGroup) -> GroupDetail {
        let member_details = members(&self.leaders.metadata.image(), &group);
        let (mut reports, silent) = self
            .share_reports_with(&[(name.to_owned(), group)], true)
            .await;
        let report = reports.pop().expect("each group has a report");
        GroupDetail {
            group: report.summary,
            protocol: assignor::NAME.to_owned(),
            member_details,
            partitions: report.partitions,
            omitted_partitions: 0,
            unreachable_brokers: silent.iter().map(|broker| broker.0).collect(),
            filtered: false,
        }
    }

    /// Returns a report for each group, and the leaders that did not respond.
    pub(super) async fn share_reports(
        &self,
        groups: &[(String, ShareGroup)],
    ) -> (Vec<Report>, BTreeSet<BrokerId>) {
        self.share_reports_with(groups, false).await
    }

    /// Builds the reports of the share groups in `groups`. If `keys` is true, each report also
    /// includes the record keys whose delivery is blocked by a failed record.
    async fn share_reports_with(
        &self,
        groups: &[(String, ShareGroup)],
        keys: bool,
    ) -> (Vec<Report>, BTreeSet<BrokerId>) {
        let image = self.leaders.metadata.image();
        self.track_uninitialized();
        let mut wanted = Vec::new();
        for (index, (name, group)) in groups.iter().enumerate() {
            for (topic_id, partitions) in group.initialized() {
                let Some(topic) = image.topic_by_id(topic_id) else {
                    continue;
                };
                for partition in partitions {
                    wanted.push((index, &topic.name, ShareKey::new(name, topic_id, partition)));
                }
            }
        }
        wanted.sort();
        let deadline = Instant::now() + STATE_TIMEOUT + TIMEOUT_PER_STATE * wanted.len() as u32;
        let reads = Vec::from_iter(wanted.iter().map(|(_, _, key)| self.stored(key, deadline)));
        let states = join_all(reads).await;
        let (mut of_logs, mut of_memory) = (Vec::new(), Vec::new());
        for ((_, topic, key), stored) in wanted.iter().zip(&states) {
            of_logs.push(OffsetsQuery {
                next: stored.as_ref().and_then(|it| it.start),
                ..OffsetsQuery::new(topic, key.partition)
            });
            let is_active = stored.as_ref().is_some_and(|it| it.is_active);
            of_memory.push(LiveQuery::new(key, is_active).with_keys(keys));
        }
        let (logs, live) = tokio::join!(self.leaders.ask(&of_logs), self.ask_live(&of_memory));
        let now = self.clock.wall();
        let mut partitions =
            Vec::from_iter(groups.iter().map(|(name, _)| self.overdue(&image, name)));
        let found = states.into_iter().zip(logs.places).zip(live);
        for ((index, topic, key), ((stored, log), live)) in wanted.iter().zip(found) {
            let retention = retention_ms(&image, topic);
            let at = progress::partition(topic, key.partition, stored, log, live, retention, now);
            partitions[*index].push(at);
        }
        let reports = groups
            .iter()
            .zip(partitions)
            .map(|((name, group), partitions)| {
                let configs = image.configs_of(&ConfigResource::Group(name.clone()));
                let ordered = configs
                    .and_then(|it| it.get(ORDERING))
                    .is_some_and(|it| it == "key");
                let lags = || partitions.iter().filter_map(|at| at.lag);
                let summary = Group {
                    name: name.clone(),
                    state: group.state().name().to_owned(),
                    coordinator: None,
                    kind: Some("share".to_owned()),
                    protocol_type: "share".to_owned(),
                    members: group.members().count(),
                    generation: group.epoch(),
                    rebalances: 0,
                    lag: lags().next().map(|_| lags().sum()),
                    lag_estimated: false,
                    lag_ms: partitions.iter().filter_map(|at| at.lag_ms).max(),
                    unknown_partitions: partitions.len() - lags().count(),
                    last_commit_ms: None,
                    stuck: progress::stuck(&partitions),
                    share: Some(progress::totals(&partitions, ordered)),
                };
                Report {
                    summary,
                    partitions,
                    never_committed: BTreeMap::new(),
                }
            });
        (reports.collect(), logs.silent)
    }

    /// Records when each share group was first seen without initialized share state for a topic.
    fn track_uninitialized(&self) {
        let (now, mut lacking) = (self.clock.now().monotonic, BTreeMap::new());
        self.coordinators.for_each_loaded(|shard| {
            for (name, group) in shard.share_groups() {
                let topics = uninitialized(group).into_iter();
                lacking.extend(topics.map(|id| ((name.to_owned(), id), now)));
            }
        });
        let mut known = self.uninitialized.lock();
        for (key, since) in &mut lacking {
            *since = known.get(key).copied().unwrap_or(now);
        }
        *known = lacking;
    }

    /// Returns the partitions whose share state for `group` is still not initialized after
    /// `INITIALIZATION_TIME`.
    fn overdue(&self, image: &MetadataImage, group: &str) -> Vec<GroupPartition> {
        let (now, known) = (self.clock.now().monotonic, self.uninitialized.lock());
        let topics = known
            .range((group.to_owned(), TopicId::ZERO)..)
            .take_while(|(key, _)| key.0 == group);
        let overdue = topics.filter(|(_, since)| now.since(**since) >= INITIALIZATION_TIME);
        let mut partitions = Vec::new();
        for topic in overdue.filter_map(|(key, _)| image.topic_by_id(key.1)) {
            let error = "the group's state in __share_group_state is not created yet";
            partitions.extend(topic.partitions.keys().map(|index| GroupPartition {
                topic: topic.name.clone(),
                partition: *index,
                share: Some(ShareProgress {
                    in_flight: Some(0),
                    delivery_error: Some(error.to_owned()),
                    ..ShareProgress::default()
                }),
                ..GroupPartition::default()
            }));
        }
        partitions
    }

    /// Reads a stored state without fencing its leader. Returns `None` if that fails.
    async fn stored(&self, key: &ShareKey, deadline: Instant) -> Option<Stored> {
        let read = self.share_state.load(key, LeaderEpoch::UNKNOWN);
        match timeout_at(deadline, read).await.ok()? {
            Ok(state) => Some(Stored::new(&state, &self.share_settings(&key.group))),
            // The state has just been deleted.
            Err(ErrorCode::InvalidRequest | ErrorCode::UnknownTopicOrPartition) => {
                Some(Stored::default())
            }
            Err(_) => None,
        }
    }

    fn share_settings(&self, group: &str) -> ShareSettings {
        share_settings(&self.config.share, &self.leaders.metadata.image(), group)
    }

    /// Periodically looks in this broker's share coordinator for share-partitions that still have
    /// records to dead-letter, and asks their partition leaders to load them. Otherwise a leader
    /// that has not loaded such a share-partition would write no dead letters until a member
    /// fetches.
    pub(super) async fn resume_letters(&self) {
        loop {
            self.clock.sleep(LETTER_CHECK_INTERVAL).await;
            self.track_uninitialized();
            let mut due = Vec::new();
            self.share_state.shards.for_each_loaded(|shard| {
                for (key, state) in shard.states() {
                    if !state.ranges.is_empty()
                        && state.owes_letters(&self.share_settings(&key.group))
                    {
                        due.push(LiveQuery::new(key, true));
                    }
                }
            });
            self.ask_live(&due).await;
        }
    }
}

/// Returns the subscribed topics whose partitions cannot be assigned, because their share state is
/// not initialized.
fn uninitialized(group: &ShareGroup) -> Vec<TopicId> {
    let subscribed = group.subscriptions();
    let topics = group.state_topics();
    let awaited =
        topics.filter(|(_, it)| it.initialized.is_empty() && subscribed.contains(&it.name));
    awaited.map(|(id, _)| *id).collect()
}

/// Returns how long a topic keeps its records, or `None` if it does not delete them by age.
fn retention_ms(image: &MetadataImage, topic: &str) -> Option<i64> {
    let value = |name| image.effective_topic_value(topic, name);
    let millis: i64 = value("retention.ms")?.parse().ok()?;
    (millis >= 0 && value("cleanup.policy")?.contains("delete")).then_some(millis)
}

fn members(image: &MetadataImage, group: &ShareGroup) -> Vec<GroupMember> {
    let members = group.members().map(|(id, member, current)| {
        let assigned = current
            .assigned
            .iter()
            .filter_map(|(topic_id, partitions)| {
                Some(AssignedTopic {
                    topic: image.topic_by_id(*topic_id)?.name.clone(),
                    partitions: partitions.iter().copied().collect(),
                })
            });
        GroupMember {
            member_id: id.to_owned(),
            instance_id: None,
            client_id: member.client_id.clone(),
            client_host: member.client_host.trim_start_matches('/').to_owned(),
            kind: Some("share".to_owned()),
            assignment: Some(assigned.collect()),
        }
    });
    members.collect()
}
