//! A user is renamed to Budi and then to Joko. An unordered worker pool makes two mistakes: it
//! stores the older name last, and it commits offsets before the records are processed. An
//! `OrderedProcessor` then handles the same two records correctly.
//!
//! Needs no broker: `cargo run -p kuorum-client --example budi_and_joko`
//!
//! The client code is in `support/renames.rs`, which `make tour` runs too.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use kuorum_client::ConsumerRecord;

use crate::support::Result;
use crate::support::renames::{NAMES, Outcome, in_ordered_processor, in_thread_pool};

/// The log of one partition.
fn log() -> [ConsumerRecord; 2] {
    let record = |offset, name| ConsumerRecord::new("user-actions", 0, offset, name);
    [record(0, NAMES[0]), record(1, NAMES[1])].map(|record| record.with_key("user_10"))
}

fn show(consumer: &str, outcome: &Outcome) {
    let (offset, writes) = (outcome.committed, outcome.writes_at_commit);
    let name = outcome.writes.last().map_or("nothing", String::as_str);
    println!("{consumer} commits offset {offset} after {writes} writes; the user is called {name}");
}

// Use a single thread, so that the worker pool's tasks cannot start before the example commits its
// offset. The commit is then premature in every run.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let outcome = in_thread_pool(log()).await?;
    show("a pool that takes whatever comes", &outcome);
    let outcome = in_ordered_processor(log()).await?;
    show("an OrderedProcessor", &outcome);
    Ok(())
}
