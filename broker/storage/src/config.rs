//! Kafka's storage-related topic configs as typed values. The caller validates them.

pub use kuorum_protocol::record::TimestampType;

/// The storage side of a topic's configuration. `Default` is Kafka's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it would exceed this.
    pub segment_bytes: u64,
    /// `segment.ms`: a segment is rolled when its first record is this old, in milliseconds.
    pub segment_ms: i64,
    /// `segment.index.bytes`: a segment is rolled when its offset index is this big.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`: bytes of log between two index entries.
    pub index_interval_bytes: u64,
    /// `max.message.bytes`: the largest batch that a leader accepts.
    pub max_message_bytes: usize,
    /// `retention.ms`. `None` means no time limit.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`. `None` means no size limit.
    pub retention_bytes: Option<i64>,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `flush.messages`: the number of records after which a flush is due, regardless of `acks`.
    pub flush_messages: i64,
    /// `flush.ms`: age of the oldest unflushed record after which a flush is due.
    pub flush_ms: i64,
    /// Whether `cleanup.policy` includes `compact`, which keeps the latest record of each key.
    pub compact: bool,
    /// `min.cleanable.dirty.ratio` in millionths: the uncompacted share of a log above which
    /// compaction is due.
    pub min_dirty_ppm: u32,
    /// `min.compaction.lag.ms`: the minimum time before a record can be compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: compaction is due once an uncompacted record is older than this.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long a tombstone is kept after compaction has removed its key's
    /// earlier records.
    pub delete_retention_ms: i64,
    /// Whether `cleanup.policy` includes `delete`, which enables retention.
    pub delete: bool,
    /// `producer.id.expiration.ms`: an idempotent producer's state expires after this long without
    /// a write.
    pub producer_id_expiration_ms: i64,
    /// Whether disk space for a segment is allocated ahead of the writes, in steps that double from
    /// 64 KiB to 16 MiB.
    pub preallocate: bool,
    /// `file.delete.delay.ms`: how long the files of deleted segments are kept. `None` while the
    /// topic's settings are unknown: kept files then stay, and no more are added.
    pub file_delete_delay_ms: Option<i64>,
    /// Whether producer snapshots hold the checksums of the aborted transaction indexes, which
    /// releases before `kuorum.version` 4 cannot read.
    /// Also whether compaction lists its segments in `compacted-segments`.
    pub index_checksums: bool,
    /// Whether small appends are flushed through the log directory's journal.
    pub journal: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1024 * 1024 * 1024,
            segment_ms: 7 * 24 * 60 * 60 * 1000,
            segment_index_bytes: 10 * 1024 * 1024,
            index_interval_bytes: 4096,
            max_message_bytes: 1024 * 1024 + 12,
            retention_ms: Some(7 * 24 * 60 * 60 * 1000),
            retention_bytes: None,
            timestamp_type: TimestampType::CreateTime,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            compact: false,
            min_dirty_ppm: 500_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 60 * 60 * 1000,
            delete: true,
            producer_id_expiration_ms: 24 * 60 * 60 * 1000,
            preallocate: true,
            file_delete_delay_ms: None,
            index_checksums: false,
            journal: false,
        }
    }
}
