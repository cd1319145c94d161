//! AlterReplicaLogDirs (API 34): chooses the log directories in which this broker creates replicas
//! (KIP-113).

use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use crate::api::context::ClusterAccess;

/// Tells the replica manager which log directory each partition should use. The response has no
/// field for an error message, so the reason for an error appears only in the broker's log.
pub async fn alter_replica_log_dirs(
    cx: &ClusterAccess<'_>,
    request: AlterReplicaLogDirsRequest,
    _version: i16,
) -> AlterReplicaLogDirsResponse {
    let mut requested = Vec::new();
    for dir in request.dirs {
        for topic in dir.topics {
            let name = topic.name;
            let entry = |index| (name.clone(), index, dir.path.clone());
            requested.extend(topic.partitions.into_iter().map(entry));
        }
    }
    let placed = cx.services().replicas.place(requested.clone()).await;
    let mut results: Vec<AlterReplicaLogDirTopicResult> = Vec::new();
    for ((topic, partition_index, _), placed) in requested.into_iter().zip(placed) {
        let partition = AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: placed.err().unwrap_or(ErrorCode::None).code(),
        };
        match results.last_mut() {
            Some(last) if last.topic_name == topic => last.partitions.push(partition),
            _ => results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic,
                partitions: vec![partition],
            }),
        }
    }
    AlterReplicaLogDirsResponse {
        results,
        ..Default::default()
    }
}
