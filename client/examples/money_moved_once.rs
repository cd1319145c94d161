//! Money moves between two accounts of a real table, once, however often the event is delivered.
//! Needs no broker: `cargo run -p kuorum-client --example money_moved_once --features sqlite`

use std::error::Error;
use std::io::{self, Write};
use std::time::Duration;

use kuorum_client::sqlx::{self, SqliteConnection, SqlitePool};
use kuorum_client::{DedupError, DedupStore, EventId, Source, SqliteStore};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Use one connection, because each connection has its own in-memory database.
    let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    run(pool.connect("sqlite::memory:").await?, &mut io::stdout()).await
}

async fn run(pool: SqlitePool, out: &mut impl Write) -> Result<(), Box<dyn Error>> {
    sqlx::raw_sql(
        "CREATE TABLE accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL CHECK (balance >= 0));
         INSERT INTO accounts VALUES ('user_10', 80000), ('user_20', 0)",
    )
    .execute(&pool)
    .await?;
    let day = Duration::from_secs(24 * 3600);
    let store = SqliteStore::open(pool.clone(), "transfers", day).await?;

    // `transfer-2` is delivered three times but must be booked once. `transfer-3` exceeds the
    // balance.
    let events = [
        ("transfer-1", 20_000),
        ("transfer-2", 50_000),
        ("transfer-2", 50_000),
        ("transfer-2", 50_000),
        ("transfer-3", 50_000),
    ];
    for (name, amount) in events {
        // Spawn a task, as a processor would, so that the handler may run on any thread.
        let outcome = tokio::spawn(handle(store.clone(), EventId::new(name)?, amount)).await?;
        match outcome {
            Ok(done) => writeln!(out, "{name}: done {done:?}")?,
            Err(DedupError::Effect(_)) => writeln!(out, "{name}: refused, and nothing of it kept")?,
            Err(error) => return Err(error.into()),
        }
    }
    let accounts: Vec<(String, i64)> =
        sqlx::query_as("SELECT name, balance FROM accounts ORDER BY name")
            .fetch_all(&pool)
            .await?;
    for (name, balance) in accounts {
        writeln!(out, "{name}: {balance}")?;
    }
    Ok(())
}

async fn handle(
    store: SqliteStore,
    id: EventId,
    amount: i64,
) -> Result<kuorum_client::Done, DedupError> {
    store
        .once(&id, Source::Group, async |transaction| {
            add(transaction, "user_20", amount).await?;
            add(transaction, "user_10", -amount).await
        })
        .await
}

async fn add(
    connection: &mut SqliteConnection,
    name: &str,
    amount: i64,
) -> Result<(), sqlx::Error> {
    sqlx::query("UPDATE accounts SET balance = balance + $1 WHERE name = $2")
        .bind(amount)
        .bind(name.to_owned())
        .execute(connection)
        .await?;
    Ok(())
}
