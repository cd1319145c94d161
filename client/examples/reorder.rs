//! A producer sends batch A (1, 2) and batch B (3, 4). A proxy refuses A's first try with a
//! retriable error. The settings decide whether B overtakes A.
//!
//! Needs a cluster in `KUORUM_BOOTSTRAP`: `cargo run -p kuorum-client --example reorder`
//!
//! The client code is in `support/retries.rs`, which `make tour` runs too.

#![allow(clippy::print_stdout, reason = "an example shows what it does")]

mod support;

use crate::support::retries::{REORDER_SETTINGS, send_with_refused_batch};
use crate::support::{Brokers, Result, unique};

// With a single thread, both batches are ready before the producer's task sends the first.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let brokers = Brokers::from_env()?;
    for settings @ (idempotence, in_flight) in REORDER_SETTINGS {
        let batches = send_with_refused_batch(&brokers, &unique("reorder"), settings).await?;
        println!("enable.idempotence={idempotence}, {in_flight} in flight");
        println!("  answers: {}", batches.answers);
        println!("  the log: {}", batches.log.join(","));
    }
    Ok(())
}
