//! Counts what retention would delete under other limits.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use kuorum_metadata::rpc::inspection::{RetentionCount, RetentionLimits};
use kuorum_protocol::Timestamp;
use kuorum_replication::archive::Retention;
use kuorum_transport::coop::consume_budget;
use tokio::time::{Instant, timeout_at};

use super::batches::ARCHIVE_TIMEOUT;
use crate::api::services::BrokerServices;
use crate::replicas::archive::reader::CONCURRENT_READS;
use crate::replicas::hosted::Hosted;

/// Counts over the partitions of `topics` that this broker leads. One whose manifest cannot be read
/// is left out, like an offline one.
pub(super) async fn count(services: &BrokerServices, topics: &[RetentionLimits]) -> RetentionCount {
    let (image, deadline) = (services.metadata.image(), Instant::now() + ARCHIVE_TIMEOUT);
    let mut replicas = Vec::new();
    for (at, limits) in topics.iter().enumerate() {
        let topic = image.topic_by_id(limits.topic_id);
        let indexes = topic.iter().flat_map(|topic| topic.partitions.keys());
        let hosted = indexes.filter_map(|index| services.replicas.get(limits.topic_id, *index));
        replicas.extend(hosted.filter(|it| !it.hangs()).map(|it| (it, at)));
    }
    let counts = stream::iter(replicas).map(|(hosted, at)| async move {
        let count = timeout_at(deadline, count_one(services, &hosted, &topics[at]));
        count.await.ok().flatten().unwrap_or_default()
    });
    let mut counts = counts.buffer_unordered(CONCURRENT_READS);
    let mut total = RetentionCount::default();
    while let Some(count) = counts.next().await {
        total.partitions += count.partitions;
        total.records += count.records;
        total.bytes += count.bytes;
        total.total_bytes += count.total_bytes;
        consume_budget().await;
    }
    total
}

async fn count_one(
    services: &BrokerServices,
    hosted: &Arc<Hosted>,
    limits: &RetentionLimits,
) -> Option<RetentionCount> {
    let now = services.clock.now();
    let (start, total_bytes, manifest) = hosted.with(|partition, _| {
        let applies = partition.is_tiered() && partition.has_own_retention();
        let manifest = partition
            .remote_log()
            .filter(|_| applies)
            .and_then(|it| it.manifest.clone());
        partition
            .is_leader()
            .then(|| (partition.log_start(), partition.total_bytes(), manifest))
    })?;
    let (mut end, mut bytes) = (start, 0_u64);
    if let Some(manifest) = manifest {
        let limit = limits.bytes.map_or(u64::MAX, i64::unsigned_abs);
        let mut retention = Retention {
            cutoff: limits.ms.map(|it| Timestamp(now.wall.0.saturating_sub(it))),
            excess_bytes: total_bytes.saturating_sub(limit),
        };
        let store = services.archive.store();
        let manifest = store.manifest(&manifest).await.ok()?;
        let first_kept = manifest.find(&store, |it| {
            if retention.deletes(it.bytes, it.retention_timestamp) && it.end > end {
                (end, bytes) = (it.end, bytes + it.bytes);
            }
            it.end > end
        });
        first_kept.await.ok()?;
    }
    hosted.with(|partition, _| {
        let (log, until) = (partition.log(), partition.high_watermark());
        // A segment expires only after all records before it.
        let ms = limits.ms.filter(|_| end >= log.start_offset());
        if partition.has_own_retention()
            && let Some(deletion) = log.would_delete(ms, limits.bytes, now, until)
        {
            let kept = log.size_bytes() - deletion.bytes;
            end = end.max(deletion.end);
            bytes = bytes.max(total_bytes.saturating_sub(kept));
        }
    });
    Some(RetentionCount {
        partitions: 1,
        records: (end.0 - start.0).unsigned_abs(),
        bytes,
        total_bytes,
    })
}
