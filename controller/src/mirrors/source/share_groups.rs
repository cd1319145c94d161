//! Reads the start offsets and settings of a source's share groups.

use std::collections::BTreeMap;

use kuorum_metadata::mirror_offsets::GroupOffset;
use kuorum_metadata::mirror_offsets::source_groups::SourceGroup;
use kuorum_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kuorum_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponseGroup,
};
use kuorum_protocol::messages::list_groups::ListedGroup;
use kuorum_protocol::{ApiKey, ErrorCode, Offset};

use super::{Source, SourceError};

const GROUPS_PER_REQUEST: usize = 100;
/// The resource type of a group in DescribeConfigs.
const GROUP_RESOURCE: i8 = 32;
/// The `config_source` of a built-in default.
const DEFAULT: i8 = 5;

/// Every setting that the source knows for a group, with `None` for a built-in default.
pub(crate) type GroupSettings = BTreeMap<String, Option<String>>;

impl Source {
    /// Returns the share groups that `broker` has listed, with their start offsets. A partition
    /// that a group has not begun to read has the offset −1.
    pub(super) async fn share_groups_at(
        &self,
        broker: i32,
        listed: &[ListedGroup],
    ) -> Result<Vec<SourceGroup>, SourceError> {
        let mut groups = Vec::from_iter(listed.iter().map(|it| SourceGroup {
            name: it.group_id.clone(),
            has_members: !["Empty", "Dead"].contains(&it.group_state.as_str()),
            is_share: true,
            ..SourceGroup::default()
        }));
        // The early access release in Kafka 4.0 does not reveal start offsets.
        if self
            .link(broker)
            .await?
            .version(ApiKey::DescribeShareGroupOffsets)
            .is_err()
        {
            return Ok(groups);
        }
        for chunk in groups.chunks_mut(GROUPS_PER_REQUEST) {
            let mut request = DescribeShareGroupOffsetsRequest::default();
            for group in &*chunk {
                request.groups.push(DescribeShareGroupOffsetsRequestGroup {
                    group_id: group.name.clone(),
                    topics: None,
                });
            }
            let described = self.call(broker, &request).await?.groups;
            for group in chunk {
                let Some(found) = described.iter().find(|it| it.group_id == group.name) else {
                    let why = format!("it did not report the offsets of group {}", group.name);
                    return Err(SourceError::Failed(why));
                };
                group.offsets = start_offsets(found)?;
            }
        }
        Ok(groups)
    }

    /// Returns the settings of `groups`, or the reason why those of a group cannot be read.
    pub(crate) async fn group_settings(
        &self,
        groups: &[String],
    ) -> Result<BTreeMap<String, Result<GroupSettings, SourceError>>, SourceError> {
        let mut found = BTreeMap::new();
        for chunk in groups.chunks(GROUPS_PER_REQUEST) {
            let mut request = DescribeConfigsRequest::default();
            for name in chunk {
                request.resources.push(DescribeConfigsResource {
                    resource_type: GROUP_RESOURCE,
                    resource_name: name.clone(),
                    configuration_keys: None,
                });
            }
            for result in self.ask_any(&request).await?.results {
                let checked =
                    SourceError::check(result.error_code, || "describe its settings".to_owned());
                let settings = result.configs.into_iter();
                let settings =
                    settings.map(|it| (it.name, it.value.filter(|_| it.config_source != DEFAULT)));
                found.insert(result.resource_name, checked.map(|()| settings.collect()));
            }
        }
        Ok(found)
    }
}

fn start_offsets(
    group: &DescribeShareGroupOffsetsResponseGroup,
) -> Result<Vec<GroupOffset>, SourceError> {
    let action = || format!("read the offsets of group {}", group.group_id);
    let exists = |code: i16| match ErrorCode::from(code) {
        // It was deleted since the group was listed.
        ErrorCode::GroupIdNotFound | ErrorCode::UnknownTopicOrPartition => Ok(false),
        _ => SourceError::check(code, action).map(|()| true),
    };
    exists(group.error_code)?;
    let mut offsets = Vec::new();
    for topic in &group.topics {
        for partition in &topic.partitions {
            if exists(partition.error_code)? {
                offsets.push(GroupOffset {
                    topic: topic.topic_name.clone(),
                    partition: partition.partition_index,
                    offset: Offset(partition.start_offset).max(Offset::UNKNOWN),
                    ..GroupOffset::default()
                });
            }
        }
    }
    Ok(offsets)
}
