//! Converts a topic's effective configuration into settings for the log, replication and salvage.
//!
//! This is only a translation. The effective value of every key comes from the metadata image.

use std::time::Duration;

use kuorum_metadata::MetadataImage;
use kuorum_metadata::config_def::{self, TopicConfig};
use kuorum_metadata::image::{INTEGRITY_LEVEL, KUORUM_VERSION};
use kuorum_replication::archive::ArchiveSettings;
use kuorum_replication::{Durability, ReplicationSettings};
use kuorum_storage::{LogConfig, TimestampType};

use crate::partition::SalvagePolicy;

/// The settings of a topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    pub log: LogConfig,
    pub terms: ReplicationSettings,
    pub salvage: SalvagePolicy,
    pub archive: ArchiveSettings,
}

impl TopicSettings {
    /// The settings of `topic` as the image has them.
    pub fn of(image: &MetadataImage, topic: &str, replica_lag_time_max: Duration) -> Self {
        let config = image.effective_topic_config(topic);
        let has_level = image.feature(KUORUM_VERSION) >= INTEGRITY_LEVEL;
        Self {
            log: LogConfig {
                index_checksums: has_level,
                journal: has_level && durability(config.acks_durability) == Durability::Flushed,
                ..log_config(&config)
            },
            archive: ArchiveSettings::of(image, topic),
            salvage: SalvagePolicy {
                enable: config.salvage_enable,
                item_bytes: config.salvage_retention_bytes.map(i64::unsigned_abs),
            },
            terms: ReplicationSettings {
                min_insync_replicas: config.min_insync_replicas,
                durability: durability(config.acks_durability),
                replica_lag_time_max,
                ..ReplicationSettings::default()
            },
        }
    }
}

fn durability(configured: config_def::Durability) -> Durability {
    match configured {
        config_def::Durability::Flushed => Durability::Flushed,
        config_def::Durability::PageCache => Durability::PageCache,
    }
}

fn log_config(config: &TopicConfig) -> LogConfig {
    LogConfig {
        segment_bytes: u64::try_from(config.segment_bytes).unwrap_or(0),
        // For a compacted topic, roll the active segment at least every `max.compaction.lag.ms`,
        // because records in the active segment are never compacted.
        segment_ms: match config.cleanup_policy.compact {
            true => config.segment_ms.min(config.max_compaction_lag_ms),
            false => config.segment_ms,
        },
        segment_index_bytes: u64::try_from(config.segment_index_bytes).unwrap_or(0),
        index_interval_bytes: u64::try_from(config.index_interval_bytes).unwrap_or(0),
        max_message_bytes: usize::try_from(config.max_message_bytes).unwrap_or(0),
        retention_ms: config.retention_ms,
        retention_bytes: config.retention_bytes,
        timestamp_type: match config.message_timestamp_type {
            config_def::TimestampType::CreateTime => TimestampType::CreateTime,
            config_def::TimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        flush_messages: config.flush_messages,
        flush_ms: config.flush_ms,
        compact: config.cleanup_policy.compact,
        min_dirty_ppm: (config.min_cleanable_dirty_ratio * 1e6) as u32,
        min_compaction_lag_ms: config.min_compaction_lag_ms,
        max_compaction_lag_ms: config.max_compaction_lag_ms,
        delete_retention_ms: config.delete_retention_ms,
        delete: config.cleanup_policy.delete,
        file_delete_delay_ms: Some(config.file_delete_delay_ms),
        ..LogConfig::default()
    }
}
