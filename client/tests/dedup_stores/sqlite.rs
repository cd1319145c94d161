use std::path::Path;
use std::time::Duration;

use kuorum_client::sqlx;
use kuorum_client::sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePool};
use kuorum_client::{
    DedupError, DedupStore, Done, EventId, Source, SqliteStore, SqliteTransaction,
};
use kuorum_transport::Clock;

use crate::contract::Bed;

pub struct SqliteBed(SqlitePool);

impl Bed for SqliteBed {
    const KIND: &'static str = "sqlite";
    type Store = SqliteStore;

    async fn new(place: &Path, test_name: &str) -> Self {
        let options = SqliteConnectOptions::new()
            .filename(place.join(test_name).with_extension("db"))
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal);
        let pool = SqlitePool::connect_with(options).await.unwrap();
        let table = "CREATE TABLE IF NOT EXISTS words (word TEXT NOT NULL)";
        sqlx::query(table).execute(&pool).await.unwrap();
        Self(pool)
    }

    async fn open(&self, clock: Clock, retention: Duration) -> Result<SqliteStore, DedupError> {
        let store = SqliteStore::open(self.0.clone(), "tests", retention).await?;
        Ok(store.with_clock(clock))
    }

    async fn write(transaction: &mut SqliteTransaction, word: &str) -> Result<(), DedupError> {
        let insert = sqlx::query("INSERT INTO words VALUES ($1)").bind(word.to_owned());
        insert.execute(&mut **transaction).await?;
        Ok(())
    }

    async fn count(&self, _: &SqliteStore, word: &str) -> i64 {
        let count = sqlx::query_scalar("SELECT count(*) FROM words WHERE word = $1");
        let count = count.bind(word.to_owned()).fetch_one(&self.0);
        count.await.unwrap()
    }

    async fn make_newer(&self) {
        let update = sqlx::query("UPDATE kuorum_store SET format = 2");
        update.execute(&self.0).await.unwrap();
    }
}

pub async fn a_full_store_says_so(place: &Path) {
    let bed = SqliteBed::new(place, "full").await;
    let minute = Duration::from_secs(60);
    let store = bed.open(Clock::seeded(1), minute).await.unwrap();
    let id = EventId::random();
    for (pages, expected) in [
        ("PRAGMA max_page_count = 1", None),
        ("PRAGMA max_page_count = 9999", Some(Done::Now)),
    ] {
        let effect = async |transaction: &mut SqliteTransaction| {
            sqlx::query(pages).execute(&mut **transaction).await?;
            let large = sqlx::query("INSERT INTO words VALUES (zeroblob(100000))");
            large.execute(&mut **transaction).await.map(drop)
        };
        match store.once(&id, Source::Group, effect).await {
            Ok(done) => assert_eq!(Some(done), expected),
            Err(DedupError::Full(_)) => assert_eq!(None, expected),
            Err(error) => panic!("{error}"),
        }
    }
}
