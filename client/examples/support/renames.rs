//! Applies a user's two renames to a database whose first write is slow.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use kuorum_client::{ConsumerRecord, OrderedProcessor};
use tokio::sync::Notify;

use super::{Result, lock, processed, text, wait_until};

/// The values of the records at offsets 0 and 1.
pub const NAMES: [&str; 2] = ["Budi", "Joko"];

#[derive(Debug)]
pub struct Outcome {
    /// The offset that the consumer would commit while the first write is still in progress.
    pub committed: i64,
    /// How many writes had finished at the time of that commit.
    pub writes_at_commit: usize,
    /// The names in the order in which the database stored them.
    pub writes: Vec<String>,
}

/// A fake database whose write of the record at offset 0 blocks until `finish_first` is notified. A
/// fixed delay would be unreliable, because a busy machine could change the order of the writes.
#[derive(Debug, Default)]
struct Database {
    writes: Mutex<Vec<String>>,
    finish_first: Notify,
}

async fn rename(database: Arc<Database>, record: ConsumerRecord) {
    if record.offset == 0 {
        database.finish_first.notified().await;
    }
    lock(&database.writes).push(text(&record));
}

/// Gives each record to a task of its own, as a plain thread pool does.
pub async fn in_thread_pool(records: [ConsumerRecord; 2]) -> Result<Outcome> {
    let database = Arc::<Database>::default();
    let committed = records[1].offset + 1;
    let [first, second] = records.map(|record| tokio::spawn(rename(Arc::clone(&database), record)));
    // A naive consumer commits as soon as it has handed the records to tasks, so a crash now would
    // lose the unfinished ones.
    let writes_at_commit = lock(&database.writes).len();
    second.await?;
    database.finish_first.notify_one();
    first.await?;
    let writes = lock(&database.writes).clone();
    Ok(Outcome {
        committed,
        writes_at_commit,
        writes,
    })
}

/// Gives the records to an `OrderedProcessor`, which pins each key to one worker.
pub async fn in_ordered_processor(records: [ConsumerRecord; 2]) -> Result<Outcome> {
    let database = Arc::<Database>::default();
    let shared = Arc::clone(&database);
    let mut processor = OrderedProcessor::builder().process(move |record| {
        let write = rename(Arc::clone(&shared), record);
        async move {
            write.await;
            Ok::<(), Infallible>(())
        }
    })?;
    let handle = processor.handle();
    let run = tokio::spawn(async move { processor.handle_all(records).await });
    wait_until("the workers have both records", || {
        handle.status().values().any(|status| status.waiting == 2)
    })
    .await?;
    let (committed, writes_at_commit) = (processed(&handle), lock(&database.writes).len());
    database.finish_first.notify_one();
    run.await??;
    let writes = lock(&database.writes).clone();
    Ok(Outcome {
        committed,
        writes_at_commit,
        writes,
    })
}
