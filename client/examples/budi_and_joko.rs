//! A user is renamed to Budi and then to Joko. An unordered worker pool ends with Budi, and commits
//! before the records are processed. An `OrderedProcessor` then handles the same two records
//! correctly.
//!
//! Needs no broker: `cargo run -p kuorum-client --example budi_and_joko`

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use kuorum_client::{ConsumerRecord, OrderedProcessor};
use parking_lot::Mutex;

/// The user's database row, and how often it was written.
#[derive(Default)]
struct Users {
    name: String,
    writes: u32,
}

/// The database takes longer for the first write than for the second.
async fn rename(users: Arc<Mutex<Users>>, record: ConsumerRecord) -> Result<(), Infallible> {
    let takes = if record.offset == 0 { 100 } else { 20 };
    tokio::time::sleep(Duration::from_millis(takes)).await;
    let mut users = users.lock();
    users.name = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
    users.writes += 1;
    Ok(())
}

/// The log of one partition.
fn log() -> Vec<ConsumerRecord> {
    let record = |offset, name| ConsumerRecord::new("user-actions", 0, offset, name);
    vec![
        record(0, "Budi").with_key("user_10"),
        record(1, "Joko").with_key("user_10"),
    ]
}

async fn pool_that_takes_whatever_comes() -> Result<(), Box<dyn Error>> {
    let users = Arc::<Mutex<Users>>::default();
    let tasks: Vec<_> = log()
        .into_iter()
        .map(|record| tokio::spawn(rename(Arc::clone(&users), record)))
        .collect();
    // A naive consumer commits as soon as it has handed the records to tasks. Neither record is
    // processed yet, so a crash now would lose both.
    let (committed, writes) = (tasks.len(), users.lock().writes);
    for task in tasks {
        task.await??;
    }
    let name = users.lock().name.clone();
    println!(
        "a pool that takes whatever comes commits offset {committed} after {writes} writes; the user is called {name}"
    );
    Ok(())
}

async fn ordered_processor() -> Result<(), Box<dyn Error>> {
    let users = Arc::<Mutex<Users>>::default();
    let table = Arc::clone(&users);
    let mut processor =
        OrderedProcessor::builder().process(move |record| rename(Arc::clone(&table), record))?;
    let handle = processor.handle();
    let run = tokio::spawn(async move { processor.handle_all(log()).await });
    tokio::time::sleep(Duration::from_millis(50)).await;
    let writes = users.lock().writes;
    let frontier: i64 = handle.status().values().filter_map(|at| at.frontier).sum();
    run.await??;
    let name = users.lock().name.clone();
    println!(
        "an OrderedProcessor commits offset {frontier} after {writes} writes; the user is called {name}"
    );
    Ok(())
}

// A simulated clock, so that the race ends the same way on a busy machine.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    pool_that_takes_whatever_comes().await?;
    ordered_processor().await
}
