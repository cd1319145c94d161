//! Asks a share group's coordinator, on any broker, who is in the group and what it reads.

use std::collections::BTreeSet;
use std::time::Duration;

use kuorum_metadata::image::configs::CONSUMER_OFFSETS;
use kuorum_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use kuorum_protocol::messages::share_group_describe::ShareGroupDescribeRequest;
use kuorum_protocol::{BrokerId, ErrorCode};

use super::ShareGroups;
use crate::coordinators::Coordinators;
use crate::coordinators::groups::Groups;

/// Long enough for a coordinator to fail over.
const TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Duration = Duration::from_millis(100);

/// What a change of a share group's settings affects. It is empty if there is no such group.
#[derive(Debug, Default)]
pub struct Usage {
    pub members: usize,
    /// The topics that members subscribe to, or in which the group has state.
    pub topics: BTreeSet<String>,
}

impl ShareGroups {
    /// Returns `None` if the group's coordinator does not answer.
    pub async fn usage(&self, group: &str) -> Option<Usage> {
        let attempts = async {
            loop {
                match self.try_usage(group).await {
                    Some(usage) => return usage,
                    None => tokio::time::sleep(BACKOFF).await,
                }
            }
        };
        tokio::time::timeout(TIMEOUT, Box::pin(attempts)).await.ok()
    }

    async fn try_usage(&self, group: &str) -> Option<Usage> {
        let image = self.groups.metadata.image();
        let index = Coordinators::<Groups>::partition_of(&image, group);
        let Some(index) = index.filter(|_| image.share_version() > 0) else {
            return Some(Usage::default());
        };
        let coordinator = image.topic(CONSUMER_OFFSETS)?.partition(index)?.leader?;
        if coordinator != self.groups.me {
            return self.remote_usage(coordinator, group).await;
        }
        let found = self.groups.act(group, |shard, _, _| {
            let group = shard.share_group(group)?;
            let stored = group
                .state_topics()
                .filter_map(|it| image.topic_by_id(*it.0));
            let names = stored.map(|it| &it.name).chain(group.subscriptions());
            Some(Usage {
                members: group.members().count(),
                topics: names.cloned().collect(),
            })
        });
        Some(found.ok()?.unwrap_or_default())
    }

    async fn remote_usage(&self, coordinator: BrokerId, group: &str) -> Option<Usage> {
        let request = ShareGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            include_authorized_operations: false,
        };
        let response = self.peers.ask(coordinator, 1, &request, TIMEOUT).await;
        let described = response.ok()?.groups.pop()?;
        match ErrorCode::from(described.error_code) {
            ErrorCode::None => {}
            ErrorCode::GroupIdNotFound => return Some(Usage::default()),
            _ => return None,
        }
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: group.to_owned(),
                topics: None,
            }],
        };
        let response = self.peers.ask(coordinator, 0, &request, TIMEOUT).await;
        let offsets = response
            .ok()?
            .groups
            .pop()
            .filter(|it| it.error_code == 0)?;
        let members = described.members.len();
        let subscribed = described
            .members
            .into_iter()
            .flat_map(|it| it.subscribed_topic_names);
        let stored = offsets.topics.into_iter().map(|it| it.topic_name);
        Some(Usage {
            members,
            topics: subscribed.chain(stored).collect(),
        })
    }
}
