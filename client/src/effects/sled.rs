//! A deduplication store backed by an embedded sled database, which also serves as the
//! application's key-value store.
//!
//! Invariant: transactions run one at a time, and a successful commit has been synced to disk.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kuorum_protocol::TopicId;
use kuorum_sled::{Changes, Database};
use kuorum_transport::Clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

use super::ledger::{Positions, forgotten_with, partitions, weigh};
use super::{BoxError, DedupError, DedupStore, Done, EventId, Source};
use crate::consumer::TopicPartition;

/// The storage format version. Increase it when older releases could not read the data.
const FORMAT: u32 = 1;
/// The maximum size of a key or value, limited because sled rewrites a whole page at a time.
const MAX_VALUE_LEN: usize = 32 * 1024;

/// The first byte of each key, which identifies the kind of row.
mod kind {
    pub(super) const DATA: u8 = b'd';
    pub(super) const FORMAT: u8 = b'f';
    /// Maps an event id to the time at which it was processed.
    pub(super) const ID: u8 = b'i';
    pub(super) const POSITION: u8 = b'p';
    /// Indexes event ids by processing time, for expiry.
    pub(super) const TIME: u8 = b't';
    /// Key prefix of the rows that map a topic name to the id that the topic had when its offsets
    /// were stored. Used to detect a deleted and recreated topic.
    pub(super) const TOPIC: u8 = b'u';
}

/// A deduplication store in a local directory that only one process can open. Clones share it.
///
/// ```no_run
/// # async fn example(record: kuorum_client::ConsumerRecord) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use kuorum_client::{DedupError, DedupStore, EventId, SledStore, Source};
///
/// let week = Duration::from_secs(7 * 24 * 3600);
/// let store = SledStore::open("orders-state", week).await?;
/// store.once(&EventId::of(&record)?, Source::in_order(&record), async |transaction| {
///     let orders = transaction.get("orders")?.map_or(0, |count| count[0]);
///     transaction.insert("orders", [orders + 1])
/// }).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct SledStore {
    db: Arc<Database>,
    retention: Duration,
    clock: Clock,
    turn: Arc<Semaphore>,
}

/// The key-value transaction passed to an effect. Writes are buffered and applied atomically on
/// commit.
///
/// ```
/// # use kuorum_client::*;
/// # async fn example(transaction: &mut SledTransaction) -> Result<(), ordered::BoxError> {
/// if let Some(order) = transaction.get("open/7")? {
///     transaction.insert("paid/7", order)?;
///     transaction.remove("open/7");
/// }
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct SledTransaction {
    db: Arc<Database>,
    changes: Changes,
    turn: OwnedSemaphorePermit,
}

impl SledStore {
    /// Opens the store in the directory `path`, creating it if needed. Event ids are kept for
    /// `retention`.
    ///
    /// # Errors
    /// If the store is open elsewhere and is not closed within five seconds, or if it cannot be
    /// read.
    pub async fn open(path: impl Into<PathBuf>, retention: Duration) -> Result<Self, DedupError> {
        let path = path.into();
        let db = blocking(move || open(&path)).await?;
        Ok(Self {
            db: Arc::new(db),
            retention,
            clock: Clock::system(),
            turn: Arc::new(Semaphore::new(1)),
        })
    }

    /// Sets the clock used to expire event ids.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Returns the value that the application has committed under a key while processing events.
    ///
    /// # Errors
    ///
    /// If the database cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, DedupError> {
        Ok(self.db.get(data(key.as_ref()))?.map(|value| value.to_vec()))
    }

    /// Adds the ids of `events` to `transaction`, which marks them as processed, and deletes some
    /// ids that are past their retention. Returns for each event whether it is new or a duplicate.
    fn note(
        &self,
        transaction: &mut SledTransaction,
        events: &[(EventId, Source)],
    ) -> Result<Vec<Done>, DedupError> {
        let now = self.clock.now().wall.0;
        let mut new = HashSet::new();
        for (id, _) in events {
            let key = row(kind::ID, &[id.as_str().as_bytes()]);
            if self.db.get(&key)?.is_none() && new.insert(id.to_string()) {
                let at = now.to_be_bytes();
                let by_time = row(kind::TIME, &[&at, id.as_str().as_bytes()]);
                transaction.changes.insert(key, Some(at.to_vec()));
                transaction.changes.insert(by_time, Some(Vec::new()));
            }
        }
        let mut positions = Positions::new();
        for partition in partitions(events) {
            if let Some(position) = self.db.get(position_key(partition))? {
                positions.insert(partition.clone(), number(&position)?);
            }
        }
        let (done, moved) = weigh(events, new, &positions)?;
        for (partition, position) in moved {
            let position = position.to_be_bytes().to_vec();
            transaction
                .changes
                .insert(position_key(&partition), Some(position));
        }

        let retention = i64::try_from(self.retention.as_millis()).unwrap_or(i64::MAX);
        let oldest = now.saturating_sub(retention).max(0).to_be_bytes();
        let old = row(kind::TIME, &[])..row(kind::TIME, &[&oldest]);
        for (by_time, _) in self.db.range(old, forgotten_with(events.len()))? {
            let by_time = by_time.to_vec();
            let id = by_time.get(1 + oldest.len()..).unwrap_or_default();
            transaction.changes.insert(row(kind::ID, &[id]), None);
            transaction.changes.insert(by_time, None);
        }
        Ok(done)
    }

    fn write(&self, transaction: SledTransaction) -> Result<(), DedupError> {
        let SledTransaction { changes, turn, .. } = transaction;
        self.db.apply(changes)?;
        // Let the next transaction start before this one is synced. That is safe, because the next
        // transaction cannot become durable before this one does.
        drop(turn);
        Ok(self.db.sync()?)
    }
}

impl DedupStore for SledStore {
    type Transaction = SledTransaction;

    async fn begin(
        &self,
        events: &[(EventId, Source)],
    ) -> Result<(SledTransaction, Vec<Done>), DedupError> {
        let turn = Arc::clone(&self.turn).acquire_owned().await;
        let turn = turn.map_err(|closed| DedupError::Store(closed.into()))?;
        let (store, events) = (self.clone(), events.to_vec());
        blocking(move || {
            let mut transaction = SledTransaction {
                db: Arc::clone(&store.db),
                changes: Changes::new(),
                turn,
            };
            let done = store.note(&mut transaction, &events)?;
            Ok((transaction, done))
        })
        .await
    }

    async fn commit(&self, transaction: SledTransaction) -> Result<(), DedupError> {
        let store = self.clone();
        blocking(move || store.write(transaction)).await
    }

    async fn positions(&self) -> Result<Positions, DedupError> {
        let store = self.clone();
        blocking(move || {
            let rows = store.db.scan_prefix([kind::POSITION])?;
            rows.iter()
                .map(|(key, position)| Ok((partition(key)?, number(position)?)))
                .collect()
        })
        .await
    }

    async fn forget_position(&self, partition: &TopicPartition) -> Result<(), DedupError> {
        let (mut transaction, _) = self.begin(&[]).await?;
        transaction.changes.insert(position_key(partition), None);
        self.commit(transaction).await
    }

    async fn topic_id(&self, topic: &str) -> Result<Option<TopicId>, DedupError> {
        let (db, key) = (Arc::clone(&self.db), row(kind::TOPIC, &[topic.as_bytes()]));
        let id = blocking(move || Ok(db.get(key)?)).await?;
        let id = id.map(|id| Uuid::from_slice(&id).map(TopicId)).transpose();
        id.map_err(|_| damaged("a topic id cannot be read"))
    }

    async fn save_topic_id(&self, topic: &str, id: TopicId) -> Result<(), DedupError> {
        let (db, key) = (Arc::clone(&self.db), row(kind::TOPIC, &[topic.as_bytes()]));
        let id = id.0.as_bytes().to_vec();
        blocking(move || Ok(db.write([(key, Some(id))].into())?)).await
    }
}

impl SledTransaction {
    /// Returns the value under a key, including this transaction's own writes.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, DedupError> {
        let key = data(key.as_ref());
        match self.changes.get(&key) {
            Some(changed) => Ok(changed.clone()),
            None => Ok(self.db.get(key)?.map(|value| value.to_vec())),
        }
    }

    /// Stores a value under a key, replacing any previous value.
    ///
    /// # Errors
    /// If the key or the value is larger than 32 KiB.
    pub fn insert(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
    ) -> Result<(), DedupError> {
        let (key, value) = (key.as_ref(), value.into());
        let size = key.len().max(value.len());
        if size > MAX_VALUE_LEN {
            return Err(DedupError::TooLarge {
                size,
                limit: MAX_VALUE_LEN,
            });
        }
        self.changes.insert(data(key), Some(value));
        Ok(())
    }

    /// Removes a key.
    pub fn remove(&mut self, key: impl AsRef<[u8]>) {
        self.changes.insert(data(key.as_ref()), None);
    }
}

/// Runs disk I/O on the blocking pool. sled panics on corrupt data, so panics are returned as
/// errors.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DedupError> + Send + 'static,
) -> Result<T, DedupError> {
    let outcome = tokio::task::spawn_blocking(work).await;
    outcome.unwrap_or_else(|panic| Err(DedupError::Store(panic.into())))
}

fn open(path: &Path) -> Result<Database, DedupError> {
    let db = Database::open(path, sled::Config::new())?;
    let key = [kind::FORMAT];
    match db.get(key)? {
        Some(found) => {
            let found = number(&found)?;
            let known = i64::from(FORMAT);
            if found > known {
                return Err(DedupError::Newer { found, known });
            }
        }
        None if db.range(.., 1)?.is_empty() => {
            let format = i64::from(FORMAT).to_be_bytes();
            db.write([(key.to_vec(), Some(format.to_vec()))].into())?;
        }
        None => return Err(damaged("it is not a deduplication store")),
    }
    Ok(db)
}

fn row(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = vec![kind];
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

fn data(key: &[u8]) -> Vec<u8> {
    row(kind::DATA, &[key])
}

fn position_key(at: &TopicPartition) -> Vec<u8> {
    row(
        kind::POSITION,
        &[&at.partition.to_be_bytes(), at.topic.as_bytes()],
    )
}

fn partition(key: &[u8]) -> Result<TopicPartition, DedupError> {
    let parts = key.get(1..).and_then(|key| key.split_first_chunk());
    let topic = parts.and_then(|(_, topic)| std::str::from_utf8(topic).ok());
    match (parts, topic) {
        (Some((index, _)), Some(topic)) => {
            Ok(TopicPartition::new(topic, i32::from_be_bytes(*index)))
        }
        _ => Err(damaged("a partition cannot be read")),
    }
}

fn number(bytes: &[u8]) -> Result<i64, DedupError> {
    let bytes = bytes
        .try_into()
        .map_err(|_| damaged("a number cannot be read"))?;
    Ok(i64::from_be_bytes(bytes))
}

fn damaged(what: &str) -> DedupError {
    DedupError::Store(BoxError::from(what))
}

impl From<io::Error> for DedupError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full(error.into()),
            _ => Self::Store(error.into()),
        }
    }
}

impl From<sled::Error> for DedupError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(error) => error.into(),
            error => Self::Store(error.into()),
        }
    }
}
