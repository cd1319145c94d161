//! Consumer groups and share groups, which only their coordinators know.

use std::collections::BTreeMap;

use kuorum_admin_api::{
    Group, GroupDetail, GroupPartition, MAX_PAGE_SIZE, OffsetReset, ResetOffsets,
};
use kuorum_metadata::MetadataImage;
use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_metadata::rpc::internal::{
    GroupRequest, ListQuery, PATH_DELETE_GROUP, PATH_DESCRIBE_GROUP, PATH_GROUPS, PATH_RESET_GROUP,
    PATH_UNBLOCK_KEYS, UnblockAction, UnblockRequest,
};
use kuorum_metadata::rpc::{HEADER_CLUSTER_ID, RpcError};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::{BrokerId, Offset};
use serde::Serialize;

use super::BrokerClient;
use super::coordinated::{CHANGE_TIMEOUT, Coordinated, Merged};

impl Coordinated for Group {
    const TOPIC: &str = CONSUMER_OFFSETS;
    const LIST_PATH: &str = PATH_GROUPS;
    const DESCRIBE_PATH: &str = PATH_DESCRIBE_GROUP;
    const KIND: &str = "group";
    const NOT_FOUND: ErrorCode = ErrorCode::GroupIdNotFound;

    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> i64 {
        self.generation.into()
    }

    fn set_coordinator(&mut self, broker: BrokerId) {
        self.coordinator = Some(broker.0);
    }
}

#[derive(Serialize)]
struct Reset<'a> {
    group: &'a str,
    #[serde(flatten)]
    reset: &'a ResetOffsets,
}

impl BrokerClient {
    /// Fetches the groups of all coordinators.
    pub async fn all_groups(&self, image: &MetadataImage) -> Merged<Group> {
        self.groups_of(image, None).await
    }

    /// Fetches the groups that consume `topic`, or all groups if it is `None`.
    pub async fn groups_of(&self, image: &MetadataImage, topic: Option<String>) -> Merged<Group> {
        let mut all = Merged::default();
        let mut query = ListQuery {
            limit: Some(MAX_PAGE_SIZE),
            topic,
            ..ListQuery::default()
        };
        loop {
            let merged: Merged<Group> = self.coordinated(image, &query).await;
            // A coordinator that returned a full page may have more groups. Count each
            // coordinator's groups and note the last name that it returned. The next query
            // continues after the lowest such name among the full pages, so that no group is
            // skipped.
            let mut pages: BTreeMap<Option<i32>, (usize, &String)> = BTreeMap::new();
            for (name, group) in &merged.items {
                let page = pages.entry(group.coordinator).or_insert((0, name));
                *page = (page.0 + 1, name);
            }
            let full = pages
                .into_values()
                .filter(|(count, _)| *count >= MAX_PAGE_SIZE);
            let next = full.map(|(_, last)| last).min().cloned();
            all.items.extend(merged.items);
            all.unreachable.extend(merged.unreachable);
            all.missing.extend(merged.missing);
            match next {
                Some(after) if after > query.after => query.after = after,
                _ => return all,
            }
        }
    }

    /// Describes a group through its coordinator.
    ///
    /// # Errors
    /// GROUP_ID_NOT_FOUND, or an error such as COORDINATOR_NOT_AVAILABLE if the coordinator cannot
    /// respond.
    pub async fn group(&self, image: &MetadataImage, group: &str) -> Result<GroupDetail, RpcError> {
        let request = GroupRequest {
            group: group.to_owned(),
        };
        let (coordinator, mut detail): (_, GroupDetail) =
            self.described::<Group, _>(image, group, &request).await?;
        detail.group.set_coordinator(coordinator);
        Ok(detail)
    }

    /// Resets the offsets of a group without members, or previews the reset.
    ///
    /// # Errors
    /// The coordinator's error, or REQUEST_TIMED_OUT if the outcome is unknown.
    pub async fn reset_group(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        group: &str,
        reset: &ResetOffsets,
    ) -> Result<Vec<OffsetReset>, RpcError> {
        let reset = Reset { group, reset };
        self.changed::<Group, _>(image, cluster_id, group, PATH_RESET_GROUP, &reset)
            .await
    }

    /// Asks a partition's leader to retry or skip the blocked record at `offset`, or all of them.
    /// Returns their number.
    ///
    /// # Errors
    /// LEADER_NOT_AVAILABLE, or REQUEST_TIMED_OUT if the outcome is unknown.
    pub async fn unblock_keys(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        group: &str,
        at: &GroupPartition,
        offset: Option<i64>,
        action: UnblockAction,
    ) -> Result<u64, RpcError> {
        let name = format!("{}-{}", at.topic, at.partition);
        let topic = image.topic(&at.topic);
        let leader = topic.and_then(|it| image.broker(it.partition(at.partition)?.leader?));
        let Some((topic, leader)) = topic.zip(leader) else {
            let message = format!("{name} has no leader");
            return Err(RpcError::new(ErrorCode::LeaderNotAvailable, message));
        };
        let body = UnblockRequest {
            group: group.to_owned(),
            topic_id: topic.id,
            partition: at.partition,
            offset: offset.map(Offset),
            action,
        };
        let request = self.client.post(leader, PATH_UNBLOCK_KEYS).json(&body);
        let request = request.header(HEADER_CLUSTER_ID, cluster_id);
        self.reply(request, CHANGE_TIMEOUT).await.unwrap_or_else(|| {
            let message = format!(
                "the leader of {name} did not respond: the change may have been applied, so check \
                 before retrying"
            );
            Err(RpcError::new(ErrorCode::RequestTimedOut, message))
        })
    }

    /// Deletes a group without members.
    ///
    /// # Errors
    /// As [`Self::reset_group`].
    pub async fn delete_group(
        &self,
        image: &MetadataImage,
        cluster_id: &str,
        group: &str,
    ) -> Result<(), RpcError> {
        let request = GroupRequest {
            group: group.to_owned(),
        };
        self.changed::<Group, _>(image, cluster_id, group, PATH_DELETE_GROUP, &request)
            .await
    }
}
