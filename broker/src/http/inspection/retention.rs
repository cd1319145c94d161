//! Counts what retention would delete under other limits.

use kuorum_metadata::rpc::inspection::{RetentionCount, RetentionLimits};

use crate::api::services::BrokerServices;

/// Counts over the partitions of `topics` that this broker leads.
pub(super) fn count(services: &BrokerServices, topics: &[RetentionLimits]) -> RetentionCount {
    let (image, now) = (services.metadata.image(), services.clock.now());
    let mut count = RetentionCount::default();
    for limits in topics {
        let topic = image.topic_by_id(limits.topic_id);
        let indexes = topic.iter().flat_map(|topic| topic.partitions.keys());
        let replicas = indexes.filter_map(|index| services.replicas.get(limits.topic_id, *index));
        for hosted in replicas.filter(|hosted| !hosted.hangs()) {
            hosted.with(|partition, _| {
                if !partition.is_leader() {
                    return;
                }
                let (log, until) = (partition.log(), partition.high_watermark());
                count.partitions += 1;
                count.total_bytes += log.size_bytes();
                if partition.has_own_retention()
                    && let Some(deletion) = log.would_delete(limits.ms, limits.bytes, now, until)
                {
                    let records = deletion.end.0 - log.start_offset().0;
                    count.records += u64::try_from(records).unwrap_or(0);
                    count.bytes += deletion.bytes;
                }
            });
        }
    }
    count
}
