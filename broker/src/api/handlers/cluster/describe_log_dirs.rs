//! DescribeLogDirs (API 35, KIP-113): the replicas and free space in this broker's log directories.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use kuorum_protocol::DirectoryId;
use kuorum_protocol::error_code::ErrorCode;
use kuorum_protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::api::context::ClusterAccess;

/// Responds with the current sizes of the local replicas.
pub async fn describe_log_dirs(
    cx: &ClusterAccess<'_>,
    request: DescribeLogDirsRequest,
    _version: i16,
) -> DescribeLogDirsResponse {
    let wanted: Option<HashSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.topic.as_str(), *index))
            })
            .collect()
    });
    let mut found: BTreeMap<DirectoryId, BTreeMap<String, Vec<DescribeLogDirsPartition>>> =
        BTreeMap::new();
    for hosted in cx.services().replicas.all() {
        if wanted
            .as_ref()
            .is_some_and(|wanted| !wanted.contains(&(&*hosted.topic, hosted.index)))
        {
            continue;
        }
        let (size, lag) = hosted.with(|partition, _| {
            let log = partition.log();
            (
                log.size_bytes(),
                partition.high_watermark().0 - log.end_offset().0,
            )
        });
        let topics = found.entry(hosted.directory).or_default();
        topics
            .entry(hosted.topic.to_string())
            .or_default()
            .push(DescribeLogDirsPartition {
                partition_index: hosted.index,
                partition_size: i64::try_from(size).unwrap_or(i64::MAX),
                offset_lag: lag.max(0),
                is_future_key: false,
            });
    }
    let offline = cx.membership.offline_directories();
    // Iterate over the configured paths, to include directories that failed to open at startup.
    let results = cx.config.log_dirs.iter().map(|path| {
        let opened = cx
            .services()
            .replicas
            .log_dirs()
            .directory_at(&path.display().to_string());
        let error = match opened {
            Some((directory, true)) if !offline.contains(&directory) => ErrorCode::None,
            _ => ErrorCode::KafkaStorageError,
        };
        let (total_bytes, usable_bytes) = disk_space(path);
        let topics = opened
            .and_then(|(directory, _)| found.remove(&directory))
            .unwrap_or_default()
            .into_iter()
            .map(|(name, mut partitions)| {
                partitions.sort_unstable_by_key(|partition| partition.partition_index);
                DescribeLogDirsTopic { name, partitions }
            });
        DescribeLogDirsResult {
            error_code: error.code(),
            log_dir: path.display().to_string(),
            topics: topics.collect(),
            total_bytes,
            usable_bytes,
            is_cordoned: false,
        }
    });
    DescribeLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

/// Returns the total and usable bytes of a directory's file system; −1 if unknown.
fn disk_space(path: &Path) -> (i64, i64) {
    let Ok(stat) = rustix::fs::statvfs(path) else {
        return (-1, -1);
    };
    let bytes =
        |blocks: u64| i64::try_from(blocks.saturating_mul(stat.f_frsize)).unwrap_or(i64::MAX);
    (bytes(stat.f_blocks), bytes(stat.f_bavail))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestBroker, Topic};

    #[tokio::test]
    async fn a_directory_that_did_not_open_is_reported_offline() {
        let broker = TestBroker::with(&[Topic::default()]).await;
        let request = DescribeLogDirsRequest { topics: None };
        let cx = broker.client();
        let cluster = cx
            .cluster(crate::api::authorizer::Operation::Describe)
            .unwrap();
        let response = describe_log_dirs(&cluster, request, 4).await;
        let [data, gone] = response.results.as_slice() else {
            panic!("{response:?}");
        };
        assert!(gone.log_dir.ends_with("/gone"), "{gone:?}");
        assert_eq!(gone.error_code, ErrorCode::KafkaStorageError.code());
        assert!(gone.topics.is_empty(), "{gone:?}");
        assert!(data.log_dir.ends_with("/data"), "{data:?}");
        assert_eq!(data.error_code, ErrorCode::None.code());
        assert_eq!(data.topics[0].name, "orders");
        assert!(data.total_bytes > 0, "{data:?}");
    }
}
