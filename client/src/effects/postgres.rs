//! A deduplication store backed by PostgreSQL.

use std::ops::{Deref, DerefMut};
use std::time::Duration;

use kuorum_protocol::TopicId;
use kuorum_transport::Clock;

use super::ledger::{Positions, forgotten_with, partitions, weigh};
use super::sql::{FORMAT, ids, sql_store, topic_ids_of};
use super::{DedupError, DedupStore, Done, EventId, Source};
use crate::consumer::TopicPartition;

sql_store! {
    /// A deduplication store in a PostgreSQL database, next to the application's own tables. Clones
    /// and separate processes can share it.
    ///
    /// Once its tables exist, a role needs only `SELECT`, `INSERT`, `UPDATE` and `DELETE` on
    /// `kuorum_store`, `kuorum_events` and `kuorum_positions`.
    ///
    /// ```no_run
    /// # async fn example(record: kuorum_client::ConsumerRecord) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use kuorum_client::{DedupStore, EventId, PostgresStore, Source, sqlx};
    ///
    /// let pool = sqlx::PgPool::connect("postgres://bank@localhost/bank").await?;
    /// let week = Duration::from_secs(7 * 24 * 3600);
    /// let store = PostgresStore::open(pool, "bookings", week).await?;
    /// store.once(&EventId::of(&record)?, Source::Group, async |transaction| {
    ///     let sql = "UPDATE accounts SET balance = balance - 50000 WHERE name = 'user_10'";
    ///     sqlx::query(sql).execute(&mut **transaction).await.map(drop)
    /// }).await?;
    /// # Ok(())
    /// # }
    /// ```
    PostgresStore, PostgresTransaction on sqlx::Postgres {
        // Under `READ COMMITTED`, a transaction that inserts the same event id as a concurrent one
        // waits for it and then sees the duplicate. At a stricter isolation level it would fail
        // instead.
        begin: "BEGIN ISOLATION LEVEL READ COMMITTED",
        // Concurrent `CREATE TABLE` statements conflict, so take a lock first. Use `to_regclass` to
        // skip the statement if the table exists, because even `CREATE TABLE IF NOT EXISTS` needs
        // the privilege to create tables.
        format: "
            SELECT pg_advisory_xact_lock(hashtext('kuorum_store'));
            DO $$ BEGIN
                IF to_regclass('kuorum_store') IS NULL THEN
                    CREATE TABLE IF NOT EXISTS kuorum_store (format BIGINT NOT NULL);
                END IF;
            EXCEPTION WHEN insufficient_privilege THEN
                RAISE insufficient_privilege USING MESSAGE = SQLERRM
                    || ': there is no table kuorum_store in the search path;'
                    || ' open the store once with a role that may create tables';
            END $$",
        // Create the tables only if they are missing. They can exist even though `kuorum_store` is
        // empty, which happens if the database was restored from a schema-only dump.
        tables: "
            DO $$ BEGIN IF to_regclass('kuorum_events') IS NULL THEN
            CREATE TABLE kuorum_events (
                group_id TEXT NOT NULL, event_id TEXT NOT NULL, done_at BIGINT NOT NULL,
                PRIMARY KEY (group_id, event_id)
            );
            CREATE INDEX kuorum_events_by_time ON kuorum_events (group_id, done_at);
            CREATE TABLE kuorum_positions (
                group_id TEXT NOT NULL, topic TEXT NOT NULL, partition_index INTEGER NOT NULL,
                next_offset BIGINT NOT NULL,
                PRIMARY KEY (group_id, topic, partition_index)
            );
            END IF; END $$",
        note: "
            INSERT INTO kuorum_events (group_id, event_id, done_at)
            SELECT $1, id, $2 FROM unnest($3::text[]) WITH ORDINALITY AS noted (id, place) ORDER BY place
            ON CONFLICT DO NOTHING RETURNING event_id",
        with std::convert::identity,
        forget: "
            DELETE FROM kuorum_events WHERE group_id = $1 AND event_id IN (
                SELECT event_id FROM kuorum_events WHERE group_id = $1 AND done_at < $2
                ORDER BY done_at LIMIT $3 FOR UPDATE SKIP LOCKED
            )",
    }
}
