//! A deduplication store backed by SQLite.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use kuorum_protocol::TopicId;
use kuorum_transport::Clock;

use super::ledger::{Positions, forgotten_with, partitions, weigh};
use super::sql::{FORMAT, ids, sql_store, topic_ids_of};
use super::{DedupError, DedupStore, Done, EventId, Source};
use crate::consumer::TopicPartition;

/// Encodes ids as a JSON array. Ids have no control characters, so only `\` and `"` need escaping.
fn json(ids: Vec<String>) -> String {
    let quoted = ids.into_iter().map(|id| {
        let id = id.replace('\\', "\\\\").replace('"', "\\\"");
        format!("\"{id}\"")
    });
    format!("[{}]", quoted.collect::<Vec<_>>().join(","))
}

sql_store! {
    /// A deduplication store in a SQLite database, next to the application's own tables. Clones
    /// share it.
    ///
    /// ```no_run
    /// # async fn example(record: kuorum_client::ConsumerRecord) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use kuorum_client::{DedupStore, EventId, Source, SqliteStore, sqlx};
    ///
    /// let pool = sqlx::SqlitePool::connect("sqlite://bank.db?mode=rwc").await?;
    /// let week = Duration::from_secs(7 * 24 * 3600);
    /// let store = SqliteStore::open(pool, "bookings", week).await?;
    /// store.once(&EventId::of(&record)?, Source::Group, async |transaction| {
    ///     let sql = "UPDATE accounts SET balance = balance - 50000 WHERE name = 'user_10'";
    ///     sqlx::query(sql).execute(&mut **transaction).await.map(drop)
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Commits are durable if `PRAGMA synchronous` is `FULL`, which is SQLite's default.
    SqliteStore, SqliteTransaction on sqlx::Sqlite {
        // Take the write lock up front. If a SQLite transaction reads first and then finds another
        // writer active, it fails instead of waiting.
        begin: "BEGIN IMMEDIATE",
        format: "CREATE TABLE IF NOT EXISTS kuorum_store (format INTEGER NOT NULL)",
        tables: "
            CREATE TABLE kuorum_events (
                group_id TEXT NOT NULL, event_id TEXT NOT NULL, done_at INTEGER NOT NULL,
                PRIMARY KEY (group_id, event_id)
            ) WITHOUT ROWID;
            CREATE INDEX kuorum_events_by_time ON kuorum_events (group_id, done_at);
            CREATE TABLE kuorum_positions (
                group_id TEXT NOT NULL, topic TEXT NOT NULL, partition_index INTEGER NOT NULL,
                next_offset INTEGER NOT NULL,
                PRIMARY KEY (group_id, topic, partition_index)
            ) WITHOUT ROWID",
        note: "
            INSERT INTO kuorum_events (group_id, event_id, done_at)
            SELECT $1, value, $2 FROM json_each($3) WHERE true
            ON CONFLICT DO NOTHING RETURNING event_id",
        with json,
        forget: "
            DELETE FROM kuorum_events WHERE group_id = $1 AND event_id IN (
                SELECT event_id FROM kuorum_events WHERE group_id = $1 AND done_at < $2 ORDER BY done_at LIMIT $3
            )",
    }
}
