//! Kafka protocol requests about share groups, which the consumer groups' requests do not find.

use std::collections::BTreeMap;

use kuorum_admin_api::GroupPartition;
use kuorum_client::{ClientError, TopicPartition};
use kuorum_protocol::ErrorCode;
use kuorum_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use kuorum_protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use kuorum_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use kuorum_protocol::messages::share_group_describe::ShareGroupDescribeRequest;

use super::{Brokers, empty, has_members_now, refused};
use crate::failure::Failure;

impl Brokers {
    /// Returns a share group's coordinator id, state and members, without their assignments.
    /// `None` if there is no such share group.
    pub(crate) async fn describe_share(
        &self,
        group: &str,
    ) -> Result<Option<(i32, DescribedGroup)>, Failure> {
        let request = ShareGroupDescribeRequest {
            group_ids: vec![group.to_owned()],
            include_authorized_operations: false,
        };
        let cluster = self.consumer.cluster();
        let asked = cluster.ask_coordinator(group, &request, self.deadline, |response| {
            ErrorCode::from(response.groups.first().map_or(0, |group| group.error_code))
        });
        let (coordinator, response) = match asked.await {
            Err(ClientError::UnsupportedApi { .. }) => return Ok(None),
            result => result?,
        };
        let found = response.groups.into_iter().next().ok_or_else(empty)?;
        match ErrorCode::from(found.error_code) {
            ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => return Ok(None),
            _ => refused(found.error_code, || format!("group {group}"))?,
        }
        let members = found.members.into_iter().map(|it| DescribedGroupMember {
            member_id: it.member_id,
            client_id: it.client_id,
            client_host: it.client_host,
            ..DescribedGroupMember::default()
        });
        let described = DescribedGroup {
            group_id: found.group_id,
            group_state: found.group_state,
            members: members.collect(),
            ..DescribedGroup::default()
        };
        Ok(Some((coordinator, described)))
    }

    /// Returns a share group's start offset and lag in each of its partitions.
    pub(crate) async fn share_offsets(&self, group: &str) -> Result<Vec<GroupPartition>, Failure> {
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: group.to_owned(),
                topics: None,
            }],
        };
        let cluster = self.consumer.cluster();
        let asked = cluster.ask_coordinator(group, &request, self.deadline, |response| {
            ErrorCode::from(response.groups.first().map_or(0, |group| group.error_code))
        });
        let found = asked.await?.1.groups.into_iter().next().ok_or_else(empty)?;
        refused(found.error_code, || format!("offsets of group {group}"))?;
        let mut partitions = Vec::new();
        for topic in found.topics {
            for at in topic.partitions {
                let (topic, partition) = (topic.topic_name.clone(), at.partition_index);
                refused(at.error_code, || {
                    format!("group {group} in {topic}-{partition}")
                })?;
                partitions.push(GroupPartition {
                    topic,
                    partition,
                    committed_offset: (at.start_offset >= 0).then_some(at.start_offset),
                    lag: (at.lag >= 0).then_some(at.lag),
                    ..GroupPartition::default()
                });
            }
        }
        partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(partitions)
    }

    /// Sets the start offsets of an empty share group. Returns the errors by partition.
    pub(crate) async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, Failure> {
        let mut topics: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for (at, offset) in offsets {
            let partitions = topics.entry(at.topic.to_string()).or_default();
            partitions.push(AlterShareGroupOffsetsRequestPartition {
                partition_index: at.partition,
                start_offset: *offset,
            });
        }
        let topic = |(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
        };
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.to_owned(),
            topics: topics.into_iter().map(topic).collect(),
        };
        let cluster = self.consumer.cluster();
        let asked = cluster.ask_coordinator(group, &request, self.deadline, |response| {
            ErrorCode::from(response.error_code)
        });
        let (_, response) = asked.await?;
        if response.error_code == ErrorCode::NonEmptyGroup.code() {
            return Err(has_members_now(group));
        }
        refused(response.error_code, || format!("offsets of group {group}"))?;
        let mut errors = BTreeMap::new();
        for topic in response.responses {
            for at in topic.partitions.iter().filter(|at| at.error_code != 0) {
                let name = TopicPartition::new(topic.topic_name.as_str(), at.partition_index);
                errors.insert(name, ErrorCode::from(at.error_code));
            }
        }
        Ok(errors)
    }
}
