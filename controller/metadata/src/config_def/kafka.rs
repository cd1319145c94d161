//! Lists the broker settings that Apache Kafka 4.4 can change at runtime.
//!
//! Tools that were written for Kafka rely on this list. They expect an error if they change any
//! other setting. They also omit the other settings from an AlterConfigs request, which must repeat
//! every value that is to be kept.

use super::unused;

/// The settings that Kafka can change at runtime, limited to those that have an effect in Kuorum or
/// supply the default of a topic setting.
const DYNAMIC: &str = "\
    compression.gzip.level compression.lz4.level compression.type compression.zstd.level \
    errors.deadletterqueue.auto.create.topics.enable errors.deadletterqueue.topic.name.prefix \
    follower.replication.throttled.rate leader.replication.throttled.rate log.cleaner.backoff.ms \
    log.cleaner.dedupe.buffer.size log.cleaner.delete.retention.ms \
    log.cleaner.io.max.bytes.per.second log.cleaner.max.compaction.lag.ms \
    log.cleaner.min.cleanable.ratio log.cleaner.min.compaction.lag.ms log.cleaner.threads \
    log.cleanup.policy log.flush.interval.messages log.flush.interval.ms log.index.interval.bytes \
    log.index.size.max.bytes log.local.retention.bytes log.local.retention.ms \
    log.message.timestamp.after.max.ms log.message.timestamp.before.max.ms \
    log.message.timestamp.type log.preallocate log.remote.copy.lag.bytes log.remote.copy.lag.ms \
    log.retention.bytes log.retention.ms log.roll.jitter.ms log.roll.ms log.segment.bytes \
    log.segment.delete.delay.ms max.connection.creation.rate max.connections.per.ip \
    max.connections.per.ip.overrides max.decompressed.message.bytes message.max.bytes \
    min.insync.replicas num.replica.fetchers producer.id.expiration.ms \
    remote.list.offsets.request.timeout.ms remote.log.manager.copy.max.bytes.per.second \
    remote.log.manager.fetch.max.bytes.per.second replica.alter.log.dirs.io.max.bytes.per.second \
    transaction.partition.verification.enable unclean.leader.election.enable";

/// Whether Kafka allows `name` to be set at runtime as a cluster-wide broker default.
pub fn is_dynamic_in_kafka(name: &str) -> bool {
    DYNAMIC.split(' ').any(|known| known == name)
        || unused::DYNAMIC_KEYS.iter().any(|key| key.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_def::cluster_key;

    #[test]
    fn every_listed_name_is_a_dynamic_setting() {
        for name in DYNAMIC.split(' ') {
            assert_eq!(cluster_key(name).map(|key| key.name), Some(name));
        }
    }
}
