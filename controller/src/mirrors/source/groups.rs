//! Reads a source's groups and their committed offsets.

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_metadata::mirror_offsets::GroupOffset;
use kuorum_protocol::messages::describe_groups::DescribeGroupsRequest;
use kuorum_protocol::messages::list_groups::{ListGroupsRequest, ListedGroup};
use kuorum_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use kuorum_protocol::{ApiKey, ErrorCode, Offset};

use super::{Source, SourceError};

/// The first version of OffsetFetch that takes several groups (Kafka 3.0).
const BATCHED_OFFSET_FETCH: i16 = 8;
const GROUPS_PER_REQUEST: usize = 200;
/// The number of requests in flight to one coordinator.
const IN_FLIGHT: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceGroup {
    pub name: String,
    pub has_members: bool,
    pub offsets: Vec<GroupOffset>,
    /// The topics for which an unfinished transaction may still change the group's offsets.
    pub unstable_topics: Vec<String>,
}

impl SourceGroup {
    /// Adds one partition of an OffsetFetch response.
    fn add(&mut self, offset: GroupOffset, error_code: i16) -> Result<(), SourceError> {
        if error_code == ErrorCode::UnstableOffsetCommit.code() {
            self.unstable_topics.push(offset.topic);
            return Ok(());
        }
        self.check(error_code)?;
        if offset.offset.0 >= 0 {
            self.offsets.push(offset);
        }
        Ok(())
    }

    fn check(&self, error_code: i16) -> Result<(), SourceError> {
        // The group may have been deleted since it was listed, and then has no offsets.
        if error_code == ErrorCode::GroupIdNotFound.code() {
            return Ok(());
        }
        SourceError::check(error_code, || {
            format!("read the offsets of group {}", self.name)
        })
    }
}

impl Source {
    /// Lists the groups of every type that the login may describe.
    pub(crate) async fn list_groups(&self) -> Result<Vec<ListedGroup>, SourceError> {
        self.retrying(|| async {
            let brokers = self.brokers().into_iter();
            let lists: Vec<_> = brokers.map(|broker| self.list_groups_at(broker)).collect();
            Ok(try_join_all(lists).await?.concat())
        })
        .await
    }

    /// Returns the matching consumer groups with their committed offsets, which never include those
    /// of an unfinished transaction. If `require_stable` is true, a partition that such a
    /// transaction may still change is reported as unstable instead.
    pub(crate) async fn groups(
        &self,
        matches: &(dyn Fn(&str) -> bool + Sync),
        require_stable: bool,
    ) -> Result<Vec<SourceGroup>, SourceError> {
        self.retrying(|| async {
            let brokers = self.brokers().into_iter();
            let groups = brokers.map(|broker| self.groups_at(broker, matches, require_stable));
            let groups: Vec<_> = groups.collect();
            Ok(try_join_all(groups).await?.into_iter().flatten().collect())
        })
        .await
    }

    async fn list_groups_at(&self, broker: i32) -> Result<Vec<ListedGroup>, SourceError> {
        let response = self.call(broker, &ListGroupsRequest::default()).await?;
        SourceError::check(response.error_code, || "list groups".to_owned())?;
        Ok(response.groups)
    }

    /// A broker lists the groups that it coordinates, so it also has their offsets.
    async fn groups_at(
        &self,
        broker: i32,
        matches: &(dyn Fn(&str) -> bool + Sync),
        require_stable: bool,
    ) -> Result<Vec<SourceGroup>, SourceError> {
        let mut listed = self.list_groups_at(broker).await?;
        listed.retain(|group| commits_offsets(group) && matches(&group.group_id));
        self.add_states(broker, &mut listed).await?;
        let version = self.link(broker).await?.version(ApiKey::OffsetFetch)?;
        let is_batched = version >= BATCHED_OFFSET_FETCH;
        let chunks = listed.chunks(if is_batched { GROUPS_PER_REQUEST } else { 1 });
        let fetches = chunks.map(|it| self.fetch_offsets(broker, it, is_batched, require_stable));
        let fetches: Vec<_> = fetches.collect();
        stream::iter(fetches).buffered(IN_FLIGHT).try_concat().await
    }

    /// Asks for the groups' states if they were not listed, as before Kafka 2.6.
    async fn add_states(&self, broker: i32, listed: &mut [ListedGroup]) -> Result<(), SourceError> {
        if listed.iter().all(|it| !it.group_state.is_empty()) {
            return Ok(());
        }
        let request = DescribeGroupsRequest {
            groups: listed.iter().map(|it| it.group_id.clone()).collect(),
            ..DescribeGroupsRequest::default()
        };
        let response = self.call(broker, &request).await?;
        for described in response.groups {
            let name = described.group_id;
            SourceError::check(described.error_code, || format!("describe group {name}"))?;
            if let Some(group) = listed.iter_mut().find(|it| it.group_id == name) {
                group.group_state = described.group_state;
            }
        }
        Ok(())
    }

    async fn fetch_offsets(
        &self,
        broker: i32,
        listed: &[ListedGroup],
        is_batched: bool,
        require_stable: bool,
    ) -> Result<Vec<SourceGroup>, SourceError> {
        let mut request = OffsetFetchRequest {
            require_stable,
            ..OffsetFetchRequest::default()
        };
        for group in listed {
            let group_id = group.group_id.clone();
            match is_batched {
                true => request.groups.push(OffsetFetchRequestGroup {
                    group_id,
                    topics: None,
                    ..OffsetFetchRequestGroup::default()
                }),
                false => (request.group_id, request.topics) = (group_id, None),
            }
        }
        let response = self.call(broker, &request).await?;

        // The two layouts of the response have the same fields in different types.
        macro_rules! read {
            ($group:ident, $response:expr) => {{
                $group.check($response.error_code)?;
                for topic in &$response.topics {
                    for partition in &topic.partitions {
                        let offset = GroupOffset {
                            topic: topic.name.clone(),
                            partition: partition.partition_index,
                            offset: Offset(partition.committed_offset),
                            metadata: partition.metadata.clone().unwrap_or_default(),
                        };
                        $group.add(offset, partition.error_code)?;
                    }
                }
            }};
        }
        let mut groups = Vec::with_capacity(listed.len());
        for listed in listed {
            let mut group = SourceGroup {
                name: listed.group_id.clone(),
                has_members: !["Empty", "Dead"].contains(&listed.group_state.as_str()),
                ..SourceGroup::default()
            };
            match response.groups.iter().find(|it| it.group_id == group.name) {
                Some(response) => read!(group, response),
                None if !is_batched => read!(group, response),
                None => {
                    let why = format!("it did not report the offsets of group {}", group.name);
                    return Err(SourceError::Failed(why));
                }
            }
            groups.push(group);
        }
        Ok(groups)
    }
}

/// Whether the group is of a kind that commits offsets. Share groups and the groups of Kafka Connect's
/// workers are not. A group that has only ever been used to commit offsets has no protocol type.
fn commits_offsets(group: &ListedGroup) -> bool {
    ["", "consumer", "streams"].contains(&group.protocol_type.as_str())
}
