//! ListPartitionReassignments (API 46): the ongoing reassignments. Tools also call it when
//! describing a topic.

use std::collections::BTreeMap;

use kuorum_metadata::image::MetadataImage;
use kuorum_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment,
};

use super::view;
use crate::api::context::ClusterAccess;

/// Responds from the latest metadata image.
pub async fn list_partition_reassignments(
    cx: &ClusterAccess<'_>,
    request: ListPartitionReassignmentsRequest,
    _version: i16,
) -> ListPartitionReassignmentsResponse {
    build_response(&cx.metadata.image(), &request)
}

fn build_response(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let asked_for = |topic: &str, index: i32| match &request.topics {
        None => true,
        Some(topics) => topics
            .iter()
            .any(|asked| asked.name == topic && asked.partition_indexes.contains(&index)),
    };
    let mut moving: BTreeMap<&str, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for (topic, index, partition) in image.partitions() {
        let idle = partition.adding_replicas.is_empty() && partition.removing_replicas.is_empty();
        if idle || !asked_for(&topic.name, index) {
            continue;
        }
        moving
            .entry(&topic.name)
            .or_default()
            .push(OngoingPartitionReassignment {
                partition_index: index,
                replicas: view::numbers(&partition.replicas),
                adding_replicas: view::numbers(&partition.adding_replicas),
                removing_replicas: view::numbers(&partition.removing_replicas),
            });
    }
    ListPartitionReassignmentsResponse {
        topics: moving
            .into_iter()
            .map(|(name, partitions)| OngoingTopicReassignment {
                name: name.to_owned(),
                partitions,
            })
            .collect(),
        ..Default::default()
    }
}
