//! Effects, ids and positions in an embedded sled database, which is the application's own small
//! key-value store.
//! Law: one transaction at a time, and `Ok` means synced.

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

/// What is written. Another number when older versions could not read it.
const FORMAT: u32 = 1;
/// The largest key or value: sled rewrites a whole page of them at a time.
const LARGEST: usize = 32 * 1024;

/// The first byte of a key says what it is.
mod kind {
    pub(super) const DATA: u8 = b'd';
    pub(super) const FORMAT: u8 = b'f';
    /// The id of an event; the time when it was done.
    pub(super) const ID: u8 = b'i';
    pub(super) const POSITION: u8 = b'p';
    /// That time and the id.
    pub(super) const TIME: u8 = b't';
    /// The name of a topic; the id that its positions belong to.
    pub(super) const TOPIC: u8 = b'u';
}

/// Effects in a directory of this process alone. Clones share it.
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

/// What an effect reads and writes. Nothing is written before all of it.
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
    /// Opens the store in a directory, which is made if it is not there. Event ids are kept for
    /// `retention`.
    ///
    /// # Errors
    /// If another process has it open, or it cannot be read.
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

    /// The same by another clock.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// What effects have written under a key.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, DedupError> {
        Ok(self.db.get(data(key.as_ref()))?.map(|value| value.to_vec()))
    }

    /// Notes events in a transaction, and forgets some old ones.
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
        // The next one may begin: it is synced no earlier than this one.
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
    /// What is under a key, as this transaction has left it.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, DedupError> {
        let key = data(key.as_ref());
        match self.changes.get(&key) {
            Some(changed) => Ok(changed.clone()),
            None => Ok(self.db.get(key)?.map(|value| value.to_vec())),
        }
    }

    /// Puts a value under a key, in place of what was there.
    ///
    /// # Errors
    /// If one of them is larger than 32 KiB.
    pub fn insert(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
    ) -> Result<(), DedupError> {
        let (key, value) = (key.as_ref(), value.into());
        let size = key.len().max(value.len());
        if size > LARGEST {
            return Err(DedupError::TooLarge {
                size,
                limit: LARGEST,
            });
        }
        self.changes.insert(data(key), Some(value));
        Ok(())
    }

    /// Removes what is under a key.
    pub fn remove(&mut self, key: impl AsRef<[u8]>) {
        self.changes.insert(data(key.as_ref()), None);
    }
}

/// Runs where waiting for a disk harms nobody. sled panics where it meets damage.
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
        None => return Err(damaged("it is no store of effects")),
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
