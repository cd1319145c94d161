//! DescribeQuorum (API 55): the controllers, and the brokers that follow their log, as the active
//! controller sees them.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::rpc::{QuorumReply, QuorumVoter};
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionDataResponse,
    ReplicaState, TopicData, TopicDataResponse,
};
use uuid::Uuid;

use crate::api::context::ClusterAccess;
use crate::api::handlers::forward;

/// The topic name of the metadata log, which has one partition.
const CLUSTER_METADATA: &str = "__cluster_metadata";
/// The forwarding timeout, since the request has none.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Requests the state of the quorum from the active controller.
pub async fn describe_quorum(
    cx: &ClusterAccess<'_>,
    request: DescribeQuorumRequest,
    _version: i16,
) -> DescribeQuorumResponse {
    match cx
        .services()
        .controllers
        .describe_quorum(FORWARD_TIMEOUT)
        .await
    {
        Ok(quorum) => build_response(&cx.metadata.image(), &request.topics, &quorum),
        Err(error) => {
            let failed = forward::failed(&error);
            DescribeQuorumResponse {
                error_code: failed.error,
                error_message: failed.message,
                ..Default::default()
            }
        }
    }
}

fn build_response(
    image: &MetadataImage,
    asked: &[TopicData],
    quorum: &QuorumReply,
) -> DescribeQuorumResponse {
    let topics = asked.iter().map(|topic| TopicDataResponse {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| match partition.partition_index {
                0 if topic.topic_name == CLUSTER_METADATA => described(quorum),
                index => PartitionDataResponse {
                    partition_index: index,
                    error_code: ErrorCode::UnknownTopicOrPartition.code(),
                    error_message: Some(format!("only {CLUSTER_METADATA}-0 has a quorum")),
                    ..Default::default()
                },
            })
            .collect(),
    });
    let topics: Vec<_> = topics.collect();
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let is_described = partitions.any(|partition| partition.error_code == ErrorCode::None.code());
    DescribeQuorumResponse {
        nodes: match is_described {
            true => nodes(image, quorum),
            false => Vec::new(),
        },
        topics,
        ..Default::default()
    }
}

fn described(quorum: &QuorumReply) -> PartitionDataResponse {
    let controller = |voter: &QuorumVoter| ReplicaState {
        replica_id: node_id(voter.id),
        replica_directory_id: voter.directory_id.0,
        log_end_offset: voter.log_end_offset,
        // Unlike in Kafka, controller voters do not fetch from their leader. Report the time when
        // the voter was last known to be caught up instead.
        last_fetch_timestamp: voter.caught_up_at.0,
        last_caught_up_timestamp: voter.caught_up_at.0,
    };
    let observers = quorum.observers.iter().map(|observer| ReplicaState {
        replica_id: observer.id.0,
        replica_directory_id: Uuid::nil(),
        log_end_offset: observer.log_end_offset,
        last_fetch_timestamp: observer.heard_at.0,
        last_caught_up_timestamp: observer.caught_up_at.0,
    });
    PartitionDataResponse {
        leader_id: node_id(quorum.leader),
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: quorum.high_watermark,
        current_voters: quorum.voters.iter().map(controller).collect(),
        observers: quorum
            .learners
            .iter()
            .map(controller)
            .chain(observers)
            .collect(),
        ..Default::default()
    }
}

/// Returns the listeners of each node id. A controller and a broker may share an id; the listener
/// names distinguish them.
fn nodes(image: &MetadataImage, quorum: &QuorumReply) -> Vec<Node> {
    let mut nodes: BTreeMap<i32, Vec<Listener>> = BTreeMap::new();
    for voter in quorum.voters.iter().chain(&quorum.learners) {
        let listeners = nodes.entry(node_id(voter.id)).or_default();
        let address = voter.address.rsplit_once(':');
        listeners.extend(address.and_then(|(host, port)| {
            Some(Listener {
                name: "CONTROLLER".to_owned(),
                host: host.to_owned(),
                port: port.parse().ok()?,
            })
        }));
    }
    for observer in &quorum.observers {
        let listeners = nodes.entry(observer.id.0).or_default();
        let known = image.broker(observer.id).into_iter();
        listeners.extend(
            known
                .flat_map(|broker| &broker.listeners)
                .map(|listener| Listener {
                    name: listener.name.clone(),
                    host: listener.host.clone(),
                    port: listener.port,
                }),
        );
    }
    let node = |(node_id, listeners)| Node { node_id, listeners };
    nodes.into_iter().map(node).collect()
}

fn node_id(controller: u64) -> i32 {
    i32::try_from(controller).unwrap_or(i32::MAX)
}
