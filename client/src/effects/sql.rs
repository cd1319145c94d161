//! Code shared by the SQLite and PostgreSQL stores: transaction steps and error classification.
//!
//! Invariant: a transaction inserts its event ids first, so that a concurrent transaction with the
//! same id waits for it.

use super::{BoxError, DedupError, EventId, Source};

/// The storage format version. Increase it when older releases could not read the data.
pub(super) const FORMAT: i64 = 1;

/// Returns the distinct event ids, sorted.
pub(super) fn ids(events: &[(EventId, Source)]) -> Vec<String> {
    let mut ids: Vec<String> = events.iter().map(|(id, _)| id.to_string()).collect();
    // Sort the ids, so that all transactions lock their rows in the same order and cannot deadlock.
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Returns the special `group_id` under which a group's topic ids are saved in the table
/// `kuorum_positions`. Each 128-bit id takes two rows. Topic ids have no table of their own,
/// because an application's database role typically lacks the privilege to create tables.
pub(super) fn topic_ids_of(group: &str) -> String {
    format!("{group}\u{1f}topic-ids")
}

/// Defines a store for a sqlx database. The dialect-specific statements are arguments.
macro_rules! sql_store {
    (
        $(#[$doc:meta])*
        $store:ident, $transaction:ident on $database:ty {
            begin: $begin:expr, format: $format:expr, tables: $tables:expr,
            note: $note:expr, with $ids:expr, forget: $forget:expr,
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $store {
            pool: sqlx::Pool<$database>,
            group: String,
            retention: Duration,
            clock: Clock,
        }

        impl $store {
            /// Opens the store in the pool's database, creating its tables if needed. `group`
            /// separates applications that process the same events. Event ids are kept for
            /// `retention`.
            ///
            /// # Errors
            /// If the database cannot be reached, or a newer version has written the tables.
            pub async fn open(
                pool: sqlx::Pool<$database>,
                group: &str,
                retention: Duration,
            ) -> Result<Self, DedupError> {
                let mut transaction = pool.begin_with($begin).await?;
                sqlx::raw_sql($format).execute(&mut *transaction).await?;
                let found: Option<i64> = sqlx::query_scalar("SELECT max(format) FROM kuorum_store")
                    .fetch_one(&mut *transaction)
                    .await?;
                if let Some(found) = found.filter(|found| *found > FORMAT) {
                    let known = FORMAT;
                    return Err(DedupError::Newer { found, known });
                }
                if found.is_none() {
                    sqlx::raw_sql($tables).execute(&mut *transaction).await?;
                    sqlx::query("INSERT INTO kuorum_store (format) VALUES ($1)")
                        .bind(FORMAT)
                        .execute(&mut *transaction)
                        .await?;
                }
                transaction.commit().await?;
                Ok(Self {
                    pool,
                    group: group.to_owned(),
                    retention,
                    clock: Clock::system(),
                })
            }

            /// Sets the clock used to expire event ids.
            #[must_use]
            pub fn with_clock(self, clock: Clock) -> Self {
                Self { clock, ..self }
            }

            async fn position(
                &self,
                connection: &mut <$database as sqlx::Database>::Connection,
                partition: &TopicPartition,
            ) -> Result<Option<i64>, DedupError> {
                let position = sqlx::query_scalar(
                    "SELECT next_offset FROM kuorum_positions
                     WHERE group_id = $1 AND topic = $2 AND partition_index = $3",
                )
                .bind(self.group.clone())
                .bind(partition.topic.to_string())
                .bind(partition.partition)
                .fetch_optional(connection);
                Ok(position.await?)
            }

            async fn move_position(
                &self,
                connection: &mut <$database as sqlx::Database>::Connection,
                partition: &TopicPartition,
                position: i64,
            ) -> Result<(), DedupError> {
                let moved = sqlx::query(
                    "INSERT INTO kuorum_positions (group_id, topic, partition_index, next_offset)
                     VALUES ($1, $2, $3, $4)
                     ON CONFLICT (group_id, topic, partition_index)
                     DO UPDATE SET next_offset = excluded.next_offset
                     WHERE excluded.next_offset > kuorum_positions.next_offset",
                )
                .bind(self.group.clone())
                .bind(partition.topic.to_string())
                .bind(partition.partition)
                .bind(position)
                .execute(connection);
                moved.await?;
                Ok(())
            }
        }

        /// The transaction passed to an effect. Pass `&mut **transaction` to sqlx as the
        /// connection.
        ///
        /// ```
        /// # use kuorum_client::*;
        #[doc = concat!("async fn pay(transaction: &mut ", stringify!($transaction), ")")]
        ///     -> sqlx::Result<()>
        /// {
        ///     let sql = "UPDATE orders SET paid = true WHERE id = 7";
        ///     sqlx::query(sql).execute(&mut **transaction).await.map(drop)
        /// }
        /// ```
        // This wrapper type has no lifetime parameter, because that would keep the compiler from
        // proving that the future of an application's handler is `Send`.
        #[derive(Debug)]
        pub struct $transaction(sqlx::Transaction<'static, $database>);

        impl Deref for $transaction {
            type Target = <$database as sqlx::Database>::Connection;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }

        impl DerefMut for $transaction {
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut self.0
            }
        }

        impl DedupStore for $store {
            type Transaction = $transaction;

            async fn begin(
                &self,
                events: &[(EventId, Source)],
            ) -> Result<(Self::Transaction, Vec<Done>), DedupError> {
                let mut transaction = self.pool.begin_with($begin).await?;
                let now = self.clock.now().wall.0;
                let new: Vec<String> = sqlx::query_scalar($note)
                    .bind(self.group.clone())
                    .bind(now)
                    .bind($ids(ids(events)))
                    .fetch_all(&mut *transaction)
                    .await?;

                let mut positions = Positions::new();
                for partition in partitions(events) {
                    if let Some(position) = self.position(&mut transaction, partition).await? {
                        positions.insert(partition.clone(), position);
                    }
                }
                let (done, moved) = weigh(events, new.into_iter().collect(), &positions)?;
                for (partition, position) in moved {
                    self.move_position(&mut transaction, &partition, position)
                        .await?;
                }

                let retention = i64::try_from(self.retention.as_millis()).unwrap_or(i64::MAX);
                sqlx::query($forget)
                    .bind(self.group.clone())
                    .bind(now.saturating_sub(retention))
                    .bind(i64::try_from(forgotten_with(events.len())).unwrap_or(i64::MAX))
                    .execute(&mut *transaction)
                    .await?;
                Ok(($transaction(transaction), done))
            }

            async fn commit(&self, mut transaction: Self::Transaction) -> Result<(), DedupError> {
                // After a failed statement, PostgreSQL turns COMMIT into a rollback without
                // reporting an error. Run a trivial query first, which fails in that state.
                // Otherwise an effect that ignored a failed statement would appear to be committed.
                sqlx::query("SELECT 1").execute(&mut *transaction).await?;
                Ok(transaction.0.commit().await?)
            }

            async fn positions(&self) -> Result<Positions, DedupError> {
                let rows: Vec<(String, i32, i64)> = sqlx::query_as(
                    "SELECT topic, partition_index, next_offset FROM kuorum_positions
                     WHERE group_id = $1",
                )
                .bind(self.group.clone())
                .fetch_all(&self.pool)
                .await?;
                let rows = rows.into_iter();
                Ok(rows
                    .map(|(topic, index, offset)| (TopicPartition::new(topic, index), offset))
                    .collect())
            }

            async fn forget_position(&self, partition: &TopicPartition) -> Result<(), DedupError> {
                sqlx::query(
                    "DELETE FROM kuorum_positions
                     WHERE group_id = $1 AND topic = $2 AND partition_index = $3",
                )
                .bind(self.group.clone())
                .bind(partition.topic.to_string())
                .bind(partition.partition)
                .execute(&self.pool)
                .await?;
                Ok(())
            }

            async fn topic_id(&self, topic: &str) -> Result<Option<TopicId>, DedupError> {
                let halves: Vec<i64> = sqlx::query_scalar(
                    "SELECT next_offset FROM kuorum_positions
                     WHERE group_id = $1 AND topic = $2 ORDER BY partition_index",
                )
                .bind(topic_ids_of(&self.group))
                .bind(topic.to_owned())
                .fetch_all(&self.pool)
                .await?;
                let [high, low] = halves[..] else {
                    return Ok(None);
                };
                let id = uuid::Uuid::from_u64_pair(high.cast_unsigned(), low.cast_unsigned());
                Ok(Some(TopicId(id)))
            }

            async fn save_topic_id(&self, topic: &str, id: TopicId) -> Result<(), DedupError> {
                let (high, low) = id.0.as_u64_pair();
                sqlx::query(
                    "INSERT INTO kuorum_positions (group_id, topic, partition_index, next_offset)
                     VALUES ($1, $2, 0, $3), ($1, $2, 1, $4)
                     ON CONFLICT (group_id, topic, partition_index)
                     DO UPDATE SET next_offset = excluded.next_offset",
                )
                .bind(topic_ids_of(&self.group))
                .bind(topic.to_owned())
                .bind(high.cast_signed())
                .bind(low.cast_signed())
                .execute(&self.pool)
                .await?;
                Ok(())
            }
        }
    };
}
pub(super) use sql_store;

/// The class of a database error, which selects the `DedupError` variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Full,
    Unreachable,
    Busy,
    Other,
}

/// Classifies an error code: a five-character PostgreSQL SQLSTATE, or a SQLite number whose low
/// byte is the primary result code.
fn kind(code: &str) -> Kind {
    if code.len() == 5 {
        return match code {
            "53100" => Kind::Full,
            // Serialization failure, deadlock, lock timeout, statement timeout.
            "40001" | "40P01" | "55P03" | "57014" => Kind::Busy,
            // Administrator shutdown, crash shutdown, still starting up, too many connections.
            "57P01" | "57P02" | "57P03" | "53300" => Kind::Unreachable,
            code if code.starts_with("08") => Kind::Unreachable,
            _ => Kind::Other,
        };
    }
    match code.parse::<i32>().map(|code| code & 0xff) {
        Ok(13) => Kind::Full,
        Ok(5 | 6) => Kind::Busy,
        Ok(14) => Kind::Unreachable,
        _ => Kind::Other,
    }
}

impl From<sqlx::Error> for DedupError {
    fn from(error: sqlx::Error) -> Self {
        use sqlx::Error;
        let kind = match &error {
            Error::Database(error) => error.code().map_or(Kind::Other, |code| kind(&code)),
            Error::Io(_)
            | Error::Tls(_)
            | Error::PoolTimedOut
            | Error::PoolClosed
            | Error::WorkerCrashed => Kind::Unreachable,
            _ => Kind::Other,
        };
        let error = BoxError::from(error);
        match kind {
            Kind::Full => Self::Full(error),
            Kind::Unreachable => Self::Unreachable(error),
            Kind::Busy => Self::Busy(error),
            Kind::Other => Self::Store(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_what_to_do() {
        let rows = [
            ("53100", Kind::Full),
            ("13", Kind::Full),
            ("08006", Kind::Unreachable),
            ("57P01", Kind::Unreachable),
            ("14", Kind::Unreachable),
            ("40P01", Kind::Busy),
            ("5", Kind::Busy),
            ("517", Kind::Busy),
            ("23505", Kind::Other),
            ("1555", Kind::Other),
            ("11", Kind::Other),
        ];
        for (code, expected) in rows {
            assert_eq!(kind(code), expected, "{code}");
        }
    }
}
